//! The HTTP client with which `starling lab` subcommands control the running lab.

use std::error::Error;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::header::HOST;
use hyper::{Method, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use starling_api::ExitCode as Exit;
use tokio::net::TcpStream;

use super::refusal::Refusal;
use super::report::Report;
use crate::remote::lab_directory::{Directory, Presence};
use crate::signals::runtime;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::output::note;

/// Timeout of a request, in addition to any wait that it asks for. It allows for a slow start of a node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
/// Several times the status of the largest lab.
const RESPONSE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Interval between checks whether the lab has stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Remote {
    url: String,
}

impl Remote {
    pub(super) fn find(directory: &Directory) -> Result<Self, Failure> {
        match directory.presence()? {
            Presence::Serving { url } => Ok(Self { url }),
            Presence::Busy => {
                Err(Failure::new(Exit::TryLater, "lab-starting", "the lab is still starting")
                    .next("try again"))
            }
            Presence::Absent => Err(Failure::new(Exit::Unreachable, "no-lab", "no lab is running")
                .because(format!("none is recorded in {}", directory.path().display()))
                .next("start one with `starling lab up`")),
        }
    }

    pub(super) fn status(&self) -> Result<Report, Failure> {
        self.call(Method::GET, "status", &Value::Null)
    }

    pub(super) fn post(&self, route: &str, body: &Value) -> Result<Report, Failure> {
        self.call(Method::POST, route, body)
    }

    fn call(&self, method: Method, route: &str, body: &Value) -> Result<Report, Failure> {
        let unreachable = |error: &dyn Error| {
            Failure::new(Exit::Unreachable, "unreachable", "the lab does not answer")
                .caused_by(error)
                .next("check it with `starling lab status`")
        };
        let wait = Duration::from_millis(body["timeout_ms"].as_u64().unwrap_or_default());
        let exchange =
            async { tokio::time::timeout(REQUEST_TIMEOUT + wait, self.exchange(method, route, body)).await? };
        let (status, bytes) = runtime()?.block_on(exchange).map_err(|error| unreachable(&*error))?;
        if status.is_success() {
            return serde_json::from_slice(&bytes).map_err(|error| unreachable(&error));
        }
        Err(serde_json::from_slice::<Refusal>(&bytes).map_or_else(|error| unreachable(&error), Failure::from))
    }

    async fn exchange(
        &self,
        method: Method,
        route: &str,
        body: &Value,
    ) -> Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>> {
        let url: Uri = format!("{}api/{route}", self.url).parse()?;
        let port = url.port_u16().ok_or("the recorded URL has no port")?;
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        let request =
            Request::builder().method(method).uri(url.path()).header(HOST, format!("127.0.0.1:{port}"));
        let (head, body) = sender.send_request(request.body(Full::new(body))?).await?.into_parts();
        Ok((head.status, Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes()))
    }
}

/// Stops the lab, and waits until it has released its lock, which is the last thing that it does.
pub(super) fn down(directory: &Directory) -> Outcome {
    if matches!(directory.presence()?, Presence::Absent) {
        note("no lab is running");
        return Ok(Exit::Done);
    }
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let mut is_asked = false;
    while Instant::now() < deadline {
        match directory.presence()? {
            Presence::Absent => return Ok(Exit::Done),
            Presence::Serving { url } if !is_asked => {
                // The lab may exit before it answers, so only the lock shows the result.
                let _ = Remote { url }.post("down", &Value::Null);
                is_asked = true;
            }
            Presence::Serving { .. } | Presence::Busy => std::thread::sleep(POLL_INTERVAL),
        }
    }
    Err(Failure::failed("the lab did not stop")
        .next("kill its `starling lab` process; the nodes then stop too"))
}
