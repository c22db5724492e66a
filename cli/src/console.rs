//! The web console's server: embedded files, and a proxy for a fixed set of the node's `GET` routes.
//!
//! Every path starts with a secret, which keeps out other users of the host and other sites in the browser. The node's
//! token never reaches the browser.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use starling_api::Client;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::failure::Failure;

/// Maximum open connections. Further ones wait, and an idle one is closed after 30 seconds.
const CONNECTIONS_MAX: usize = 64;
/// Pause after a failed `accept`, such as for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const SCRIPT: &str = "text/javascript; charset=utf-8";
const JSON: &str = "application/json";

const FILES: &[(&str, &str, &str)] = &[
    ("", "text/html; charset=utf-8", include_str!("console/index.html")),
    ("style.css", "text/css; charset=utf-8", include_str!("console/style.css")),
    ("icon.svg", "image/svg+xml", include_str!("console/icon.svg")),
    ("app.js", SCRIPT, include_str!("console/app.js")),
    ("api.js", SCRIPT, include_str!("console/api.js")),
    ("dom.js", SCRIPT, include_str!("console/dom.js")),
    ("fleet.js", SCRIPT, include_str!("console/fleet.js")),
    ("members.js", SCRIPT, include_str!("console/members.js")),
    ("documents.js", SCRIPT, include_str!("console/documents.js")),
    ("folders.js", SCRIPT, include_str!("console/folders.js")),
    ("changes.js", SCRIPT, include_str!("console/changes.js")),
    ("command.js", SCRIPT, include_str!("console/command.js")),
    ("conflicts.js", SCRIPT, include_str!("console/conflicts.js")),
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

pub(crate) struct Console {
    listener: TcpListener,
    url: String,
    site: Arc<Site>,
}

struct Site {
    client: Client,
    /// `/SECRET/`
    root: String,
}

impl Console {
    /// Listens on loopback. The URL opens the space with this ID, or the first one.
    pub(crate) async fn bind(client: Client, space: Option<String>, port: u16) -> Result<Self, Failure> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|error| {
            Failure::failed(format!("cannot listen on 127.0.0.1:{port}"))
                .caused_by(&error)
                .next("choose another --port, or omit it")
        })?;
        let mut secret = [0; 16];
        getrandom::fill(&mut secret)
            .map_err(|error| Failure::failed("cannot make a secret").because(error.to_string()))?;
        let root = format!("/{:032x}/", u128::from_be_bytes(secret));
        let fragment = space.map(|id| format!("#space={id}")).unwrap_or_default();
        let url = format!("http://{}{root}{fragment}", listener.local_addr()?);
        Ok(Self { listener, url, site: Arc::new(Site { client, root }) })
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    pub(crate) async fn serve(self) -> Infallible {
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let slot = slots.clone().acquire_owned().await;
            let Ok((stream, _)) = self.listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let site = self.site.clone();
            let service = service_fn(move |request| {
                let site = site.clone();
                async move { Ok::<_, Infallible>(site.respond(request).await) }
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(stream), service);
            tokio::spawn(async move {
                // A browser may close a connection at any time.
                connection.await.ok();
                drop(slot);
            });
        }
    }
}

impl Site {
    async fn respond(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let Some(file) = self.strip_secret(request.uri().path()) else {
            return error(StatusCode::FORBIDDEN, "open the URL that `starling ui` printed");
        };
        if request.method() != Method::GET {
            return error(StatusCode::FORBIDDEN, "the console is read-only");
        }
        if let Some((_, kind, text)) = FILES.iter().find(|(name, ..)| *name == file) {
            return response(StatusCode::OK, kind, *text);
        }
        // The API path is passed in the query string, where a browser does not resolve `..` in a document's name.
        let Some(path) = request.uri().query().filter(|path| file == "api" && is_proxied(path)) else {
            return error(StatusCode::NOT_FOUND, "the console has no such page");
        };
        match self.client.get_bytes(path).await {
            Ok(body) => response(StatusCode::OK, JSON, body),
            Err(failed) => match failed.problem() {
                Some(problem) => error(
                    StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_GATEWAY),
                    &problem.detail,
                ),
                None => error(StatusCode::BAD_GATEWAY, &failed.to_string()),
            },
        }
    }

    /// Checks the path's secret in constant time and returns the rest of the path.
    fn strip_secret<'a>(&self, path: &'a str) -> Option<&'a str> {
        let (root, rest) = path.split_at_checked(self.root.len())?;
        (root.bytes().zip(self.root.bytes()).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0)
            .then_some(rest)
    }
}

/// Returns true for the allowed routes. Not every `GET` is harmless: a backup contains the spaces' keys.
fn is_proxied(target: &str) -> bool {
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    match path.split('/').collect::<Vec<_>>()[..] {
        ["", "v1", "status" | "spaces" | "fleet"] => true,
        ["", "v1", "spaces", _, route] | ["", "v1", "spaces", _, route, _] => {
            ["members", "docs", "history", "diff", "blame", "conflicts", "charter"].contains(&route)
        }
        _ => false,
    }
}

fn error(status: StatusCode, detail: &str) -> Response<Full<Bytes>> {
    response(status, JSON, json!({ "detail": detail }).to_string())
}

fn response(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
