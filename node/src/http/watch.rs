//! Watches: changes of documents as Server-Sent Events, resumable at a position.

use std::convert::Infallible;

use axum::{
    body::{Body, Bytes},
    http::{HeaderName, HeaderValue, header, request::Parts},
    response::{IntoResponse as _, Response},
};
use futures::{Stream, StreamExt as _, stream};
use starling_api::{
    Code,
    document::{POSITION_HEADER, WatchQuery},
};
use starling_crdt::id::Position;
use tokio::time::timeout;

use super::{
    answer::{Asked, Names, header_text},
    limits::COMMENT_PERIOD,
};
use crate::service::{Event, Service, ServiceError, Watch, refused, report};

const COMMENT: Bytes = Bytes::from_static(b": still here\n\n");

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

pub(super) async fn watch(
    service: Service,
    Names(space): Names<String>,
    Asked(query): Asked<WatchQuery>,
    parts: Parts,
) -> Result<Response, ServiceError> {
    let since =
        header_text(&parts, &LAST_EVENT_ID)?.or(query.since).map(|text| position(&text)).transpose()?;
    let watcher = service.watch(&space, query.prefix.as_deref(), since)?;
    let began = watcher.began();
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
        (HeaderName::from_static(POSITION_HEADER), position_header(began)?),
    ];
    let start: Result<Bytes, Infallible> = Ok(beginning(began));
    Ok((headers, Body::from_stream(stream::iter([start]).chain(events(watcher)))).into_response())
}

fn position(text: &str) -> Result<Position, ServiceError> {
    text.parse().map_err(|_| refused(Code::BadPosition, format!("invalid position {text:?}")))
}

fn position_header(position: Position) -> Result<HeaderValue, ServiceError> {
    HeaderValue::try_from(position.to_string()).map_err(|error| refused(Code::Internal, error.to_string()))
}

/// Where the watch began, as an id without data: a client keeps it, tells nobody (WHATWG HTML, section 9.2.6), and
/// comes back with it when the connection breaks before the first event.
fn beginning(began: Position) -> Bytes {
    format!("id: {began}\n\n").into()
}

/// Ends when the node stops or leaves the space, or the watcher is too slow; its client comes back where it was.
fn events(watcher: Watch) -> impl Stream<Item = Result<Bytes, Infallible>> {
    stream::unfold(watcher, |mut watcher| async move {
        let bytes = match timeout(COMMENT_PERIOD, watcher.next()).await {
            Ok(Some(change)) => event(&change),
            Ok(None) => return None,
            Err(_) => COMMENT,
        };
        Some((Ok(bytes), watcher))
    })
}

/// The position goes with the last event of a commit: who resumes there has them all.
fn event(event: &Event) -> Bytes {
    // An event holds texts only, and such a thing always has a JSON form.
    let data = serde_json::to_string(&report::watch_event(&event.change)).unwrap_or_default();
    if event.completes {
        format!("id: {}\ndata: {data}\n\n", event.change.position).into()
    } else {
        format!("data: {data}\n\n").into()
    }
}
