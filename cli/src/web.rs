//! The loopback HTTP server of the web console and the lab.
//!
//! Every path starts with a secret, which keeps out other users of the host and other sites in the browser.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

use crate::terminal::failure::Failure;

/// Maximum open connections. Further ones wait, and an idle one is closed after 30 seconds.
const CONNECTIONS_MAX: usize = 64;
/// Pause after a failed `accept`, such as for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) const HTML: &str = "text/html; charset=utf-8";
pub(crate) const STYLE: &str = "text/css; charset=utf-8";
pub(crate) const SCRIPT: &str = "text/javascript; charset=utf-8";
pub(crate) const JSON: &str = "application/json";

/// An embedded file: its path after the secret, its media type and its text.
pub(crate) type File = (&'static str, &'static str, &'static str);

/// The files that every page uses.
const SHARED_FILES: &[File] = &[
    ("style.css", STYLE, include_str!("console/style.css")),
    ("icon.svg", "image/svg+xml", include_str!("console/icon.svg")),
    ("api.js", SCRIPT, include_str!("console/api.js")),
    ("dom.js", SCRIPT, include_str!("console/dom.js")),
];

const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
];

pub(crate) type Reply = Response<Full<Bytes>>;

/// The pages and routes behind the secret.
pub(crate) trait Site {
    /// The command that prints the URL.
    const COMMAND: &'static str;

    /// Answers a request that has the secret. `path` is what follows it.
    async fn respond(&self, path: &str, request: Request<Incoming>) -> Reply;
}

pub(crate) struct Server {
    listener: TcpListener,
    url: String,
    /// `/SECRET/`
    root: String,
}

impl Server {
    /// Listens on loopback. Port 0 chooses a free one.
    pub(crate) async fn bind(port: u16) -> Result<Self, Failure> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|error| {
            Failure::failed(format!("cannot listen on 127.0.0.1:{port}"))
                .caused_by(&error)
                .next("choose another --port, or omit it")
        })?;
        let mut secret = [0; 16];
        getrandom::fill(&mut secret)
            .map_err(|error| Failure::failed("cannot make a secret").because(error.to_string()))?;
        let root = format!("/{:032x}/", u128::from_be_bytes(secret));
        let url = format!("http://{}{root}", listener.local_addr()?);
        Ok(Self { listener, url, root })
    }

    /// The secret URL, which ends in a slash.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    pub(crate) async fn serve(&self, site: &impl Site) -> Infallible {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((stream, _)) => connections.push(self.serve_connection(stream, site)),
                    Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
                },
                Some(()) = connections.next() => {}
            }
        }
    }

    async fn serve_connection<S: Site>(&self, stream: TcpStream, site: &S) {
        let service = service_fn(|request: Request<Incoming>| async move {
            let reply = match self.strip_secret(request.uri().path()).map(str::to_owned) {
                Some(path) => site.respond(&path, request).await,
                None => error(StatusCode::FORBIDDEN, &format!("open the URL that `{}` printed", S::COMMAND)),
            };
            Ok::<_, Infallible>(reply)
        });
        let connection =
            http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
        // A browser may close a connection at any time.
        connection.await.ok();
    }

    /// Checks the path's secret in constant time and returns the rest of the path.
    fn strip_secret<'a>(&self, path: &'a str) -> Option<&'a str> {
        let (root, rest) = path.split_at_checked(self.root.len())?;
        (root.bytes().zip(self.root.bytes()).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0)
            .then_some(rest)
    }
}

/// The response for a path that names one of `files` or a shared file.
pub(crate) fn file(files: &[File], path: &str) -> Option<Reply> {
    let (_, kind, text) = files.iter().chain(SHARED_FILES).find(|(name, ..)| *name == path)?;
    Some(response(StatusCode::OK, kind, *text))
}

pub(crate) fn error(status: StatusCode, detail: &str) -> Reply {
    let code = if status == StatusCode::FORBIDDEN { "not-allowed" } else { "failed" };
    response(status, JSON, json!({ "status": status.as_u16(), "code": code, "detail": detail }).to_string())
}

pub(crate) fn response(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Reply {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
