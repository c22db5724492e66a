//! Watches: changes of documents as Server-Sent Events, resumable at a position.
//!
//! Changes are unnamed events. Two named events carry a position: `position` opens the stream, and `synced` says that
//! the watcher has caught up. A `present` event lists an expiring entry that was live at the start, and `waiting` says
//! why `synced` is delayed. With `hold`, `state` says that the changes so far form a state of the node, and `holding`
//! that the next one waits.

use std::{convert::Infallible, task::Poll};

use axum::{
    body::{Body, Bytes},
    http::{HeaderName, HeaderValue, header, request::Parts},
    response::{IntoResponse as _, Response},
};
use futures::{Stream, StreamExt as _, future::ready, stream};
use starling_api::{
    Code,
    document::POSITION_HEADER,
    feed::{
        CORRECTING_HEADER, Change, FeedQuery, HOLDING_EVENT, NODE_HEADER, POSITION_EVENT, PRESENT_EVENT,
        STATE_EVENT, SYNCED_EVENT, Update, WAITING_EVENT,
    },
};
use starling_crdt::base::id::Position;
use tokio::time::timeout;

use super::{
    answer::{PathParams, QueryParams, UNBUFFERED, header_text},
    limits::COMMENT_PERIOD,
};
use crate::service::{Service, ServiceError, Step, refused};

const COMMENT: Bytes = Bytes::from_static(b": still here\n\n");

/// Size at which a chunk of the body takes no further event.
const CHUNK_BYTES: usize = 64 * 1024;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

pub(super) async fn watch(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(mut query): QueryParams<FeedQuery>,
    parts: Parts,
) -> Result<Response, ServiceError> {
    query.since = header_text(&parts, &LAST_EVENT_ID)?.or(query.since);
    let feed = service.follow_text(&space, &query)?;
    let positions = feed.positions;
    let markers = query.markers || query.initial || query.entries || query.hold.is_some();
    let began = positions.text(feed.began);
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
        (HeaderName::from_static(POSITION_HEADER), header_value(&began)?),
        (HeaderName::from_static(NODE_HEADER), header_value(&feed.node.to_string())?),
        UNBUFFERED,
    ];
    let correcting = feed.is_correcting.then_some([(CORRECTING_HEADER, "true")]);
    let start = if markers { marker(POSITION_EVENT, &began, false) } else { beginning(&began) };
    let mut is_partial = false;
    let events = feed.updates.filter_map(move |Step { update, id, text }| {
        ready(match update {
            Update::Change(change) => {
                let line = id.map(|id| format!("id: {}\n", positions.text(id)));
                Some((
                    match text {
                        Some(text) => event_with_value(line, change, &text),
                        None => event(line, &change),
                    },
                    id,
                ))
            }
            Update::Present(change) => {
                Some((event(Some(format!("event: {PRESENT_EVENT}\n")), &change), None))
            }
            Update::Waiting(waiting) => {
                Some((event(Some(format!("event: {WAITING_EVENT}\n")), &waiting), None))
            }
            Update::Holding => Some((format!("event: {HOLDING_EVENT}\ndata: {{}}\n\n").into(), None)),
            Update::State(state) => {
                is_partial = state.partial;
                Some((marker(STATE_EVENT, &state.position.0, is_partial), id))
            }
            _ => id
                .filter(|_| markers)
                .map(|id| (marker(SYNCED_EVENT, &positions.text(id), is_partial), Some(id))),
        })
    });
    let events = stream::iter([(start, None)]).chain(chunks(events));
    let body = with_comments(events, feed.began, move |sent| feed.progress.beyond(sent));
    Ok((headers, correcting, Body::from_stream(body)).into_response())
}

/// Joins the encoded events that are ready. A chunk has the last of their positions.
fn chunks(
    events: impl Stream<Item = (Bytes, Option<Position>)> + Unpin,
) -> impl Stream<Item = (Bytes, Option<Position>)> + Unpin {
    let mut events = events.fuse();
    stream::poll_fn(move |context| {
        let Some((first, mut position)) = std::task::ready!(events.poll_next_unpin(context)) else {
            return Poll::Ready(None);
        };
        let mut chunk = Vec::from(first);
        while chunk.len() < CHUNK_BYTES
            && let Poll::Ready(Some((bytes, id))) = events.poll_next_unpin(context)
        {
            chunk.extend_from_slice(&bytes);
            position = id.or(position);
        }
        Poll::Ready(Some((chunk.into(), position)))
    })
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
fn marker(name: &str, position: &str, is_partial: bool) -> Bytes {
    let partial = if is_partial { r#","partial":true"# } else { "" };
    format!("event: {name}\nid: {position}\ndata: {{\"position\":\"{position}\"{partial}}}\n\n").into()
}

/// Encodes a change, after the line with its ID or name.
fn event(line: Option<String>, change: &impl serde::Serialize) -> Bytes {
    // Strings and JSON values always serialize.
    let data = serde_json::to_string(change).unwrap_or_default();
    format!("{}data: {data}\n\n", line.unwrap_or_default()).into()
}

/// Like [`event`], for a change whose value is already JSON text.
fn event_with_value(line: Option<String>, mut change: Change, value: &str) -> Bytes {
    change.value = Some(serde_json::Value::Null);
    let data = serde_json::to_string(&change).unwrap_or_default();
    // No name can match, because quotes inside strings are escaped.
    let (before, after) = data.split_once(r#","value":null"#).unwrap_or_default();
    [&line.unwrap_or_default(), "data: ", before, r#","value":"#, value, after, "\n\n"].concat().into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rendered_value_gives_the_same_event_as_a_parsed_one() {
        let value = json!({"a": "line\nbreak", "value": null});
        let name = r#"a","value":null,"#;
        let change = json!({
            "space": "s", "name": name, "heads": [], "author": "a", "position": "p", "deleted": false,
            "value": value, "space_name": name,
        });
        let change: Change = serde_json::from_value(change).expect("a change");
        assert_eq!(event(None, &change), event_with_value(None, change, &value.to_string()));
    }

    #[tokio::test]
    async fn chunks_are_bounded_by_bytes() {
        let events = stream::repeat((Bytes::from(vec![0; 40_000]), None)).take(5);
        let sizes: Vec<_> = chunks(events).map(|(chunk, _)| chunk.len()).collect().await;
        assert_eq!(sizes, [80_000, 80_000, 40_000]);
    }
}
