//! Watches: changes of documents as Server-Sent Events, resumable at a position.

use std::convert::Infallible;

use axum::{
    body::{Body, Bytes},
    http::{HeaderName, HeaderValue, header, request::Parts},
    response::{IntoResponse as _, Response},
};
use futures::{Stream, StreamExt as _, future::ready, stream};
use starling_api::{
    Code,
    document::POSITION_HEADER,
    feed::{FeedQuery, NODE_HEADER, POSITION_EVENT, PRESENT_EVENT, SYNCED_EVENT, Update, WAITING_EVENT},
};
use starling_crdt::id::Position;
use tokio::time::timeout;

use super::{
    answer::{PathParams, QueryParams, UNBUFFERED, header_text},
    limits::COMMENT_PERIOD,
};
use crate::service::{Service, ServiceError, refused};

const COMMENT: Bytes = Bytes::from_static(b": still here\n\n");

/// Most events that are sent in one chunk of the body, if they are ready.
const CHUNK_EVENTS_MAX: usize = 64;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

pub(super) async fn watch(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(mut query): QueryParams<FeedQuery>,
    parts: Parts,
) -> Result<Response, ServiceError> {
    query.since = header_text(&parts, &LAST_EVENT_ID)?.or(query.since);
    let feed = service.follow(&space, &query)?;
    let (positions, markers) = (feed.positions, query.markers || query.initial || query.entries);
    let began = positions.text(feed.began);
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
        (HeaderName::from_static(POSITION_HEADER), header_value(&began)?),
        (HeaderName::from_static(NODE_HEADER), header_value(&feed.node.to_string())?),
        UNBUFFERED,
    ];
    let start = if markers { marker(POSITION_EVENT, &began) } else { beginning(&began) };
    let events = feed.updates.filter_map(move |(update, id)| {
        ready(match update {
            Update::Change(change) => {
                Some((event(id.map(|id| format!("id: {}\n", positions.text(id))), &change), id))
            }
            Update::Present(change) => {
                Some((event(Some(format!("event: {PRESENT_EVENT}\n")), &change), None))
            }
            Update::Waiting(waiting) => {
                Some((event(Some(format!("event: {WAITING_EVENT}\n")), &waiting), None))
            }
            _ => id.filter(|_| markers).map(|id| (marker(SYNCED_EVENT, &positions.text(id)), Some(id))),
        })
    });
    let events = stream::iter([(start, None)]).chain(events.ready_chunks(CHUNK_EVENTS_MAX).map(concatenate));
    let body = with_comments(events, feed.began, move |sent| feed.progress.beyond(sent));
    Ok((headers, Body::from_stream(body)).into_response())
}

/// Joins encoded events. The result has the last of their positions.
fn concatenate(events: Vec<(Bytes, Option<Position>)>) -> (Bytes, Option<Position>) {
    let bytes = Vec::from_iter(events.iter().map(|(bytes, _)| &bytes[..])).concat();
    (bytes.into(), events.iter().rev().find_map(|(_, id)| *id))
}

fn header_value(text: &str) -> Result<HeaderValue, ServiceError> {
    HeaderValue::try_from(text).map_err(|error| refused(Code::Internal, error.to_string()))
}

/// Encodes a position as an ID without data. A client stores it without dispatching an event (WHATWG HTML,
/// section 9.2.6), and resumes from it if the connection breaks before the next event.
fn beginning(began: &str) -> Bytes {
    format!("id: {began}\n\n").into()
}

/// Keeps an idle connection open, with a comment or with the later position that `beyond` returns.
fn with_comments(
    events: impl Stream<Item = (Bytes, Option<Position>)> + Unpin,
    began: Position,
    beyond: impl Fn(Position) -> Option<Position>,
) -> impl Stream<Item = Result<Bytes, Infallible>> {
    stream::unfold((events, began, beyond), |(mut events, sent, beyond)| async move {
        let (bytes, id) = match timeout(COMMENT_PERIOD, events.next()).await {
            Ok(event) => event?,
            Err(_) => beyond(sent)
                .map_or((COMMENT, None), |reached| (beginning(&reached.to_string()), Some(reached))),
        };
        Some((Ok(bytes), (events, id.unwrap_or(sent), beyond)))
    })
}

/// Encodes a named event that carries a position. It has data because some clients ignore the ID of an event without
/// any.
fn marker(name: &str, position: &str) -> Bytes {
    format!("event: {name}\nid: {position}\ndata: {{\"position\":\"{position}\"}}\n\n").into()
}

/// Encodes a change, after the line with its ID or name.
fn event(line: Option<String>, change: &impl serde::Serialize) -> Bytes {
    // Strings and JSON values always serialize.
    let data = serde_json::to_string(change).unwrap_or_default();
    format!("{}data: {data}\n\n", line.unwrap_or_default()).into()
}
