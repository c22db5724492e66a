//! The web page and HTTP API that control the test fleet of `starling lab`.
//!
//! The API injects faults, and reads and writes documents. It runs no commands.
//!
//! Every URL path starts with a secret, which the server checks and removes before a request arrives here.

use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::{HOST, HeaderMap, ORIGIN};
use hyper::{Method, Request, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use starling_simulations::processes::{Lab, NodeChange};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::documents;
use super::refusal::Refusal;
use super::report::Report;
use crate::signals::Signals;
use crate::terminal::failure::Failure;
use crate::web::{self, File, HTML, JSON, Reply, SCRIPT, STYLE, Server, Site};

/// Twice a node's limit for one write.
const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Timeout for receiving a request's body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

const FILES: &[File] = &[
    ("", HTML, include_str!("../../console/lab.html")),
    ("lab.css", STYLE, include_str!("../../console/lab.css")),
    ("lab.js", SCRIPT, include_str!("../../console/lab.js")),
    ("lab-map.js", SCRIPT, include_str!("../../console/lab-map.js")),
    ("lab-copies.js", SCRIPT, include_str!("../../console/lab-copies.js")),
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cut {
    a: String,
    #[serde(default = "all")]
    b: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Heal {
    #[serde(default = "all")]
    a: String,
    #[serde(default = "all")]
    b: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Slow {
    a: String,
    b: String,
    delay_ms: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    nodes: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wait {
    timeout_ms: u64,
}

fn all() -> String {
    "all".to_owned()
}

pub(super) struct Api<'a, 'lab> {
    lab: &'a Lab<'lab>,
    server: Server,
    down: Notify,
}

impl<'a, 'lab> Api<'a, 'lab> {
    pub(super) async fn bind(lab: &'a Lab<'lab>, port: u16) -> Result<Self, Failure> {
        Ok(Self { lab, server: Server::bind(port).await?, down: Notify::new() })
    }

    pub(super) async fn report(&self) -> Report {
        Report { url: self.server.url().to_owned(), status: self.lab.status().await }
    }

    /// Serves requests until a signal or a request ends the lab.
    pub(super) async fn serve(&self, signals: &mut Signals) {
        tokio::select! {
            never = self.server.serve(self) => match never {},
            () = self.down.notified() => {}
            () = signals.received() => {}
        }
    }

    async fn route(&self, path: &str, request: Request<Incoming>) -> Result<Value, Refusal> {
        match (request.method(), path.strip_prefix("api/")) {
            (&Method::GET, Some("status")) => Ok(json!(self.report().await)),
            (&Method::GET, Some("documents")) => Ok(documents::names(self.lab).await),
            (&Method::GET, Some("document")) => documents::copies(self.lab, request.uri().query()).await,
            (&Method::POST, Some("write")) => documents::write(self.lab, body(request).await?).await,
            (&Method::POST, Some("down")) => {
                self.down.notify_one();
                Ok(json!({}))
            }
            (&Method::POST, Some(route)) => {
                self.control(route, request).await?;
                Ok(json!(self.report().await))
            }
            _ => Err(unknown_route()),
        }
    }

    async fn control(&self, route: &str, request: Request<Incoming>) -> Result<(), Refusal> {
        let lab = self.lab;
        match route {
            "cut" => body(request).await.map(|Cut { a, b }| lab.cut(&a, &b))??,
            "heal" => body(request).await.map(|Heal { a, b }| lab.heal(&a, &b))??,
            "slow" => {
                let Slow { a, b, delay_ms } = body(request).await?;
                lab.slow(&a, &b, Duration::from_millis(delay_ms))?;
            }
            "kill" => self.change(request, NodeChange::Kill).await?,
            "start" => self.change(request, NodeChange::Start).await?,
            "pause" => self.change(request, NodeChange::Pause).await?,
            "resume" => self.change(request, NodeChange::Resume).await?,
            "wait" => {
                let Wait { timeout_ms } = body(request).await?;
                lab.wait_until_agreed(Duration::from_millis(timeout_ms)).await?;
            }
            _ => return Err(unknown_route()),
        }
        Ok(())
    }

    async fn change(&self, request: Request<Incoming>, change: NodeChange) -> Result<(), Refusal> {
        let Selection { nodes } = body(request).await?;
        Ok(self.lab.change(&nodes, change).await?)
    }
}

impl Site for Api<'_, '_> {
    const COMMAND: &'static str = "starling lab status";

    async fn respond(&self, path: &str, request: Request<Incoming>) -> Reply {
        let result = if !is_local(request.headers()) {
            Err(Refusal::new(
                StatusCode::FORBIDDEN,
                "not-allowed",
                "the lab refuses requests from other sites",
            ))
        } else if let Some(reply) = web::file(FILES, path).filter(|_| request.method() == Method::GET) {
            return reply;
        } else {
            self.route(path, request).await
        };
        let (status, body) = match result {
            Ok(body) => (StatusCode::OK, body),
            Err(refusal) => {
                (StatusCode::from_u16(refusal.status).unwrap_or(StatusCode::BAD_GATEWAY), json!(refusal))
            }
        };
        web::response(status, JSON, body.to_string())
    }
}

/// Returns false if a browser sent the request for another site, even one that has learned the secret. Any port is
/// accepted, because `ssh -L` may change it.
fn is_local(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    ["127.0.0.1", "localhost", "[::1]"].contains(&name)
        && headers.get(ORIGIN).is_none_or(|origin| *origin == format!("http://{host}"))
}

fn unknown_route() -> Refusal {
    Refusal::new(StatusCode::NOT_FOUND, "unknown-route", "the lab has no route with this method and path")
}

/// Decodes a JSON body. An empty one counts as `{}`.
async fn body<T: DeserializeOwned>(request: Request<Incoming>) -> Result<T, Refusal> {
    let received = timeout(BODY_TIMEOUT, Limited::new(request.into_body(), BODY_BYTES_MAX).collect()).await;
    let Ok(Ok(received)) = received else {
        return Err(Refusal::bad_request(format!("the body is incomplete or over {BODY_BYTES_MAX} bytes")));
    };
    let bytes = received.to_bytes();
    let invalid = |error: &dyn std::fmt::Display| Refusal::bad_request(format!("invalid body: {error}"));
    let text =
        str::from_utf8(if bytes.is_empty() { b"{}" } else { &bytes }).map_err(|error| invalid(&error))?;
    serde_json::from_value(crate::import::strict_json(text).map_err(|error| invalid(&error))?)
        .map_err(|error| invalid(&error))
}
