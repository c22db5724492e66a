//! Batches as NDJSON: one write per line in, one result per line out.

mod lines;

use std::convert::Infallible;

use axum::{
    body::{Body, HttpBody as _},
    extract::Request,
    http::header,
    response::{IntoResponse as _, Response},
};
use futures::{StreamExt as _, stream};
use starling_api::document::{BatchResult, NDJSON_MEDIA_TYPE};
use starling_crdt::document::body;

use self::lines::Lines;
use super::{
    answer::{PathParams, QueryParams, UNBUFFERED, read_whole},
    input,
    limits::{BODY_TIME_MAX, LINE_BYTES_MAX},
};
use crate::service::{BatchItem, BatchOptions, Service, ServiceError};

/// Largest body that is read before the response begins: the longest line with its end.
const WHOLE_BYTES_MAX: usize = LINE_BYTES_MAX + 1;

/// The fields of `BatchQuery` and `AnnotationQuery`, `always` and `wins` for sets, and `replay_only`.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Query {
    first: Option<u64>,
    message: Option<String>,
    unit: Option<String>,
    #[serde(default)]
    always: bool,
    #[serde(default)]
    wins: bool,
    #[serde(default)]
    replay_only: bool,
}

pub(super) async fn run(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<Query>,
    request: Request,
) -> Result<Response, ServiceError> {
    let (parts, mut body) = request.into_parts();
    // A proxy may stop forwarding a request once the response begins, so a small one is read first.
    let is_whole = body.size_hint().exact().is_some_and(|bytes| bytes <= WHOLE_BYTES_MAX as u64);
    if is_whole {
        body = read_whole(Request::new(body), WHOLE_BYTES_MAX, BODY_TIME_MAX).await?.into();
    }
    let annotation = input::annotation(query.message, query.unit)?;
    let options = BatchOptions {
        request_id: input::request_id(&parts)?,
        first: query.first,
        annotation,
        always: query.always,
        wins: query.wins,
        replay_only: query.replay_only,
    };
    let lines = Lines::new(body.into_data_stream(), service.stopping()).into_stream();
    let mut batch = service.batch(&space, options, lines.map(decode))?;
    let headers = ([(header::CONTENT_TYPE, NDJSON_MEDIA_TYPE)], [UNBUFFERED]);
    // Caddy and Traefik can cut off a streamed response that begins right after the request, so its results are
    // collected too.
    let mut first = Vec::new();
    while is_whole && first.len() < WHOLE_BYTES_MAX {
        let Some(results) = batch.results().await else {
            return Ok((headers.0, headers.1, Body::from(first)).into_response());
        };
        first.extend(encode(&results));
    }
    let rest =
        stream::unfold(batch, |mut batch| async move { Some((encode(&batch.results().await?), batch)) });
    let results = stream::iter(is_whole.then_some(first)).chain(rest).map(Ok::<_, Infallible>);
    Ok((headers.0, headers.1, Body::from_stream(results)).into_response())
}

fn decode(line: Result<Vec<u8>, ServiceError>) -> BatchItem {
    match line.map(|line| (body::batch_line(&line), line.len())) {
        Ok(((_, Ok((document, edit))), bytes)) => BatchItem::Edit { document, edit, bytes },
        Ok(((document, Err(error)), _)) => BatchItem::Invalid { document, error: input::wrong_body(error) },
        Err(error) => BatchItem::Invalid { document: None, error },
    }
}

fn encode(results: &[BatchResult]) -> Vec<u8> {
    let mut text = Vec::new();
    for result in results {
        // A result holds only strings and numbers, so it always serializes.
        serde_json::to_writer(&mut text, result).ok();
        text.push(b'\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use starling_api::Code;
    use starling_crdt::document::Edit;

    use super::*;

    #[test]
    fn a_line_names_its_document_even_where_it_is_wrong() {
        let read = |text: &str| match decode(Ok(text.into())) {
            BatchItem::Edit { document, edit, .. } => (Some(document.to_string()), Ok(edit)),
            BatchItem::Invalid { document, error } => (document, Err(error.code())),
        };
        let a = || Some("a".to_owned());
        assert_eq!(read(r#"{"op":"delete","doc":"a"}"#), (a(), Ok(Edit::Remove)));
        assert_eq!(read(r#"{"op":"burn","doc":"a"}"#), (a(), Err(Code::BadRequest)));
        assert_eq!(read(r#"{"op":"put","doc":"a","value":1}"#), (a(), Err(Code::RootNotObject)));
        assert_eq!(
            read(r#"{"op":"delete","doc":"/a"}"#),
            (Some("/a".to_owned()), Err(Code::BadDocumentName))
        );
        assert_eq!(read(r#"{"op":"delete"}"#), (None, Err(Code::BadRequest)));
        assert_eq!(read("not json"), (None, Err(Code::BadJson)));
    }
}
