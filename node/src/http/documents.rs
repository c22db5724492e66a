//! Routes that list and read documents.

use std::sync::Arc;

use axum::{
    body::Bytes,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse as _, Response},
};
use starling_api::{
    Code,
    document::{AUTOMERGE_MEDIA_TYPE, HEADS_HEADER, ReadFormat, ReadQuery},
    listing::ListingQuery,
};
use starling_crdt::base::id::ChangeHash;
use starling_crdt::replica::EntityTag;

use super::{
    answer::{JsonResult, PathParams, QueryParams, json, ok},
    input,
    limits::HEADS_HEADER_BYTES_MAX,
};
use crate::service::{
    Service, ServiceError,
    read::{Selection, TextPage},
    refused, report,
};

pub(super) async fn list(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<ListingQuery>,
) -> JsonResult<TextPage> {
    service.list_text(&space, query).await.map(ok)
}

pub(super) async fn read(
    service: Service,
    PathParams((space, name)): PathParams<(String, String)>,
    QueryParams(query): QueryParams<ReadQuery>,
    parts: Parts,
) -> Result<Response, ServiceError> {
    let selection = Selection::parse(query.at.as_deref(), query.pointer.as_deref())?;
    if query.at.is_none()
        && query.format != Some(ReadFormat::Automerge)
        && let Some(value) = service.entry(&space, &name, selection.pointer.as_ref())?
    {
        // An expiring entry has no entity tag, so only `*` matches it.
        let is_known = evaluate_preconditions(&parts, &[], || false)?.is_some();
        return Ok(if is_known {
            StatusCode::NOT_MODIFIED.into_response()
        } else {
            json(StatusCode::OK, value.to_text())
        });
    }
    // The same heads may have had another value under an older release.
    let is_corrected = || service.may_have_had_other_value(&space, &name);
    let is_whole = query.at.is_none() && query.pointer.is_none();
    if is_whole {
        // The heads are known without building the document, and there is no version or pointer that could be missing.
        let heads = match service.heads(&space, &name) {
            Err(error) if error.code() == Code::Joining => {
                // This names what the node waits for now.
                return Err(service.require_first_sync(&space).await.err().unwrap_or(error));
            }
            heads => heads?,
        };
        if let Some(answer) = evaluate_preconditions(&parts, &heads, is_corrected)? {
            return Ok(answer);
        }
    }
    if query.format == Some(ReadFormat::Automerge) {
        if !is_whole {
            let detail = "format=automerge returns the whole current document and cannot be combined with at or pointer";
            return Err(refused(Code::BadRequest, detail));
        }
        let found = service.automerge_file(&space, &name).await?;
        let kind = [(header::CONTENT_TYPE, AUTOMERGE_MEDIA_TYPE)];
        return Ok((kind, heads_headers(&found.heads), found.bytes).into_response());
    }
    let found = service.get_text(&space, &name, selection).await?;
    if let Some(answer) = evaluate_preconditions(&parts, &found.heads, is_corrected)? {
        return Ok(answer);
    }
    let mut response = json(StatusCode::OK, Bytes::from_owner(Arc::<[u8]>::from(found.text)));
    response.headers_mut().extend(heads_headers(&found.heads));
    Ok(response)
}

/// Evaluates If-Match and If-None-Match (RFC 9110, section 13.2). Returns the 304 response if it replaces the value.
fn evaluate_preconditions(
    parts: &Parts,
    heads: &[ChangeHash],
    is_corrected: impl FnOnce() -> bool,
) -> Result<Option<Response>, ServiceError> {
    let tag = EntityTag::of(heads);
    if !input::if_match_passes(parts, tag)? {
        return Err(refused(
            Code::PreconditionFailed,
            "the document has none of the entity tags in If-Match",
        ));
    }
    let is_known = input::if_none_match_matches(parts, tag)? && !is_corrected();
    Ok(is_known.then(|| (StatusCode::NOT_MODIFIED, heads_headers(heads)).into_response()))
}

/// Builds the `ETag` header and, unless there are too many heads, the heads header. Hex digits are valid in any header.
pub(super) fn heads_headers(heads: &[ChangeHash]) -> HeaderMap {
    let tag = format!("\"{}\"", EntityTag::of(heads));
    let heads = report::heads(heads).to_string();
    let fits = heads.len() <= HEADS_HEADER_BYTES_MAX;
    let heads_header = fits.then_some((HeaderName::from_static(HEADS_HEADER), heads));
    let texts = [(header::ETAG, tag)].into_iter().chain(heads_header);
    texts.filter_map(|(name, text)| Some((name, HeaderValue::try_from(text).ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_heads_than_a_header_holds_are_left_out_and_the_tag_stays() {
        let headers = |count: u8| heads_headers(&(0..count).map(|n| ChangeHash([n; 32])).collect::<Vec<_>>());
        let few = headers(2);
        let many = headers(200);
        assert!(few.contains_key(header::ETAG) && few.contains_key(HEADS_HEADER), "{few:?}");
        assert!(many.contains_key(header::ETAG) && !many.contains_key(HEADS_HEADER), "{many:?}");
    }
}
