//! The server of the web console (`starling ui`): embedded files, and a proxy for a fixed set of the node's `GET`
//! routes.
//!
//! It is served behind a secret URL. The node's token never reaches the browser.

use std::convert::Infallible;

use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use starling_api::Client;

use crate::terminal::failure::Failure;
use crate::web::{self, File, HTML, JSON, Reply, SCRIPT, Server, Site, error, response};

const FILES: &[File] = &[
    ("", HTML, include_str!("console/index.html")),
    ("app.js", SCRIPT, include_str!("console/app.js")),
    ("fleet.js", SCRIPT, include_str!("console/fleet.js")),
    ("members.js", SCRIPT, include_str!("console/members.js")),
    ("documents.js", SCRIPT, include_str!("console/documents.js")),
    ("folders.js", SCRIPT, include_str!("console/folders.js")),
    ("changes.js", SCRIPT, include_str!("console/changes.js")),
    ("command.js", SCRIPT, include_str!("console/command.js")),
    ("conflicts.js", SCRIPT, include_str!("console/conflicts.js")),
];

pub(crate) struct Console {
    server: Server,
    url: String,
    client: Client,
}

impl Console {
    /// Listens on loopback. The URL opens the space with this ID, or the first one.
    pub(crate) async fn bind(client: Client, space: Option<String>, port: u16) -> Result<Self, Failure> {
        let server = Server::bind(port).await?;
        let fragment = space.map(|id| format!("#space={id}")).unwrap_or_default();
        Ok(Self { url: format!("{}{fragment}", server.url()), server, client })
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    pub(crate) async fn serve(self) -> Infallible {
        self.server.serve(&self).await
    }
}

impl Site for Console {
    const COMMAND: &'static str = "starling ui";

    async fn respond(&self, file: &str, request: Request<Incoming>) -> Reply {
        if request.method() != Method::GET {
            return error(StatusCode::FORBIDDEN, "the console is read-only");
        }
        if let Some(reply) = web::file(FILES, file) {
            return reply;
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
