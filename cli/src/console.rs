//! The server of the web console (`starling ui`): embedded files, a proxy for a fixed set of the node's `GET`
//! routes, and the views that offer commands.
//!
//! It is served behind a secret URL. The node's token never reaches the browser.

mod views;

use std::convert::Infallible;

use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, StatusCode};
use serde_json::json;
use starling_api::{Client, ClientError};

use self::views::View;
use crate::terminal::failure::Failure;
use crate::terminal::suggest::NodeOptions;
use crate::web::{self, File, HTML, JSON, Reply, SCRIPT, Server, Site, error, response};

const FILES: &[File] = &[
    ("", HTML, include_str!("console/index.html")),
    ("app.js", SCRIPT, include_str!("console/app.js")),
    ("fleet.js", SCRIPT, include_str!("console/fleet.js")),
    ("members.js", SCRIPT, include_str!("console/members.js")),
    ("documents.js", SCRIPT, include_str!("console/documents.js")),
    ("folders.js", SCRIPT, include_str!("console/folders.js")),
    ("changes.js", SCRIPT, include_str!("console/changes.js")),
    ("holding.js", SCRIPT, include_str!("console/holding.js")),
    ("conflicts.js", SCRIPT, include_str!("console/conflicts.js")),
];

pub(crate) struct Console {
    server: Server,
    url: String,
    client: Client,
    options: NodeOptions,
}

impl Console {
    /// Listens on loopback. The URL opens the space with this ID, or the first one.
    pub(crate) async fn bind(
        client: Client,
        options: NodeOptions,
        space: Option<String>,
        port: u16,
    ) -> Result<Self, Failure> {
        let server = Server::bind(port).await?;
        let fragment = space.map(|id| format!("#space={id}")).unwrap_or_default();
        Ok(Self { url: format!("{}{fragment}", server.url()), server, client, options })
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    pub(crate) async fn serve(self) -> Infallible {
        self.server.serve(&self).await
    }

    /// Reads what a request asks for. Returns `None` if there is no such page.
    async fn read(&self, file: &str, query: &str) -> Option<Result<Bytes, ClientError>> {
        let view = || {
            let query = serde_urlencoded::from_str(query).ok()?;
            Some(View { client: &self.client, options: &self.options, query })
        };
        let read = match file {
            // The API path is passed in the query string, where a browser does not resolve `..` in a document's name.
            "api" if is_proxied(query) => return Some(self.client.get_bytes(query).await),
            "status" => self.client.status().await.map(|mut status| {
                status.warnings.iter_mut().for_each(|it| it.command = self.options.add_to(&it.command));
                json!(status)
            }),
            "history" => view()?.history().await,
            "changes" => view()?.changes().await,
            "conflicts" => view()?.conflicts().await,
            _ => return None,
        };
        Some(read.map(|value| value.to_string().into()))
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
        let Some(read) = self.read(file, request.uri().query().unwrap_or_default()).await else {
            return error(StatusCode::NOT_FOUND, "the console has no such page");
        };
        match read {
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
        ["", "v1", "spaces" | "fleet"] => true,
        ["", "v1", "spaces", _, route] | ["", "v1", "spaces", _, route, _] => {
            ["members", "docs", "history", "diff", "blame", "conflicts", "charter"].contains(&route)
        }
        _ => false,
    }
}
