//! Routes that put, patch, delete or apply an operation to one document.
//!
//! In each handler, `place` is the space and the document name from the path. Among the query parameters, `unit` is an
//! ID under which several writes can be undone together. `holder` is the start time of the calling process, which keeps
//! it from overwriting a later process's expiring entry. `always` records a set even if it repeats the current value,
//! and `declarative` makes equal concurrent splices or JSON Patches count once. `replay_only` writes nothing, and asks for
//! the answer to an earlier request with the same `Idempotency-Key`.

use axum::{
    http::{HeaderMap, HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse as _, Response},
};
use starling_api::{
    Code,
    document::{
        JSON_PATCH_MEDIA_TYPE, MERGE_PATCH_MEDIA_TYPE, REPLAYED_HEADER, WriteQuery, WriteResponse, Written,
    },
    duration,
};
use starling_crdt::{
    document::{
        Annotation, Edit,
        body::{self, Operation},
    },
    replica::Condition,
};

use super::{
    answer::{BufferedBody, JsonResponse, PathParams, QueryParams, header_text},
    documents::heads_headers,
    input,
};
use crate::service::{Confirm, Service, ServiceError, WriteOptions, WriteOutcome, refused, report};

/// The fields of [`WriteQuery`] and `AnnotationQuery`, the merge options, and the TTL and holder of an expiring entry.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Query {
    base: Option<String>,
    if_heads: Option<String>,
    confirm: Option<String>,
    timeout: Option<String>,
    ttl: Option<String>,
    holder: Option<u64>,
    message: Option<String>,
    unit: Option<String>,
    #[serde(default)]
    always: bool,
    #[serde(default)]
    wins: bool,
    #[serde(default)]
    declarative: bool,
    #[serde(default)]
    replay_only: bool,
}

impl Query {
    /// Separates the options that [`WriteQuery`] lacks. A put must take its `ttl` first.
    fn split(self) -> Result<(WriteQuery, WriteOptions), ServiceError> {
        let Self {
            base,
            if_heads,
            confirm,
            timeout,
            ttl,
            holder,
            message,
            unit,
            always,
            wins,
            declarative,
            replay_only,
        } = self;
        if ttl.is_some() {
            return Err(refused(Code::BadRequest, "ttl is only valid with PUT"));
        }
        if holder.is_some() {
            return Err(refused(Code::BadRequest, "holder is only valid with ttl"));
        }
        let options = WriteOptions {
            annotation: input::annotation(message, unit)?,
            replay_only,
            always: always || wins,
            wins,
            declarative,
            ..WriteOptions::default()
        };
        Ok((WriteQuery { base, if_heads, confirm, timeout }, options))
    }
}

pub(super) async fn put(
    service: Service,
    PathParams(place): PathParams<(String, String)>,
    QueryParams(mut query): QueryParams<Query>,
    parts: Parts,
    BufferedBody(sent): BufferedBody,
) -> Result<Response, ServiceError> {
    let value = body::whole_document(&sent).map_err(input::wrong_body)?;
    let ttl = query.ttl.take();
    let holder = query.holder.take_if(|_| ttl.is_some());
    let (query, options) = query.split()?;
    if let Some(ttl) = ttl {
        if options.always || !can_apply_to_entry(&query, &parts)? {
            return Err(refused(
                Code::BadRequest,
                "ttl cannot be combined with always, wins, base, confirm or a precondition",
            ));
        }
        if options.annotation != Annotation::default() || options.replay_only {
            return Err(refused(
                Code::BadRequest,
                "an expiring entry has no history, so it takes no message, unit or replay_only",
            ));
        }
        let ttl = duration::parse(&ttl).map_err(|error| refused(Code::BadRequest, error.to_string()))?;
        let written = service.put_entry_as(holder, &place.0, &place.1, &value, ttl).await?;
        let status = if written.created { StatusCode::CREATED } else { StatusCode::OK };
        return Ok(JsonResponse(status, written).into_response());
    }
    let base = input::heads(query.base.as_deref())?;
    write(&service, place, (&query, options), &parts, Edit::Put { value, base }).await
}

pub(super) async fn patch(
    service: Service,
    PathParams(place): PathParams<(String, String)>,
    QueryParams(query): QueryParams<Query>,
    parts: Parts,
    BufferedBody(sent): BufferedBody,
) -> Result<Response, ServiceError> {
    let (query, options) = query.split()?;
    input::without_base(&query)?;
    let edit = match PatchKind::of(&parts)? {
        PatchKind::Merge => body::merge_patch(&sent),
        PatchKind::Json => body::json_patch(&sent),
    };
    let edit = edit.map_err(input::wrong_body)?;
    write(&service, place, (&query, options), &parts, edit).await
}

pub(super) async fn delete(
    service: Service,
    PathParams(place): PathParams<(String, String)>,
    QueryParams(query): QueryParams<Query>,
    parts: Parts,
) -> Result<Response, ServiceError> {
    let replay_only = query.replay_only;
    let (query, options) = query.split()?;
    input::without_base(&query)?;
    if !options.always
        && !replay_only
        && can_apply_to_entry(&query, &parts)?
        && let Some(written) = service.remove_entry(&place.0, &place.1).await?
    {
        return Ok(JsonResponse(StatusCode::OK, written).into_response());
    }
    write(&service, place, (&query, options), &parts, Edit::Remove).await
}

pub(super) async fn operate(
    service: Service,
    PathParams(place): PathParams<(String, String)>,
    QueryParams(query): QueryParams<Query>,
    parts: Parts,
    BufferedBody(sent): BufferedBody,
) -> Result<Response, ServiceError> {
    let (query, options) = query.split()?;
    input::without_base(&query)?;
    let edit = match body::operation(&sent).map_err(input::wrong_body)? {
        Operation::Edit(edit) => edit,
        Operation::Revert { to } => Edit::Revert { to: service.revert_target(&place.0, &place.1, to).await? },
    };
    write(&service, place, (&query, options), &parts, edit).await
}

async fn write(
    service: &Service,
    (space, name): (String, String),
    (query, options): (&WriteQuery, WriteOptions),
    parts: &Parts,
    edit: Edit,
) -> Result<Response, ServiceError> {
    let options = WriteOptions {
        confirm: Confirm::from_query(query)?,
        condition: input::condition(parts, query)?,
        request_id: input::request_id(parts)?,
        ..options
    };
    let unseen = may_include_unseen_changes(&edit, &options.condition);
    let WriteOutcome { written, confirmed, base, counter, is_replay } =
        service.write(&space, &name, edit, options).await?;
    let status = match &confirmed {
        Some(confirmed) if !confirmed.satisfied => StatusCode::ACCEPTED,
        _ if written.created => StatusCode::CREATED,
        _ => StatusCode::OK,
    };
    let mut answer = WriteResponse::from(Written { value: counter, confirmed, ..report::written(&written) });
    answer.base = base.as_deref().map(report::heads);
    let mut headers = heads_headers(&written.heads);
    if unseen {
        headers.remove(header::ETAG);
    }
    Ok((headers, replay_headers(is_replay), JsonResponse(status, answer)).into_response())
}

/// Marks the response to a request that an earlier one with the same `Idempotency-Key` has answered.
pub(super) fn replay_headers(is_replay: bool) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if is_replay {
        headers.insert(REPLAYED_HEADER, HeaderValue::from_static("true"));
    }
    headers
}

/// Returns true if the request can apply to an expiring entry, which has no heads to compare or confirm.
fn can_apply_to_entry(query: &WriteQuery, parts: &Parts) -> Result<bool, ServiceError> {
    Ok(*query == WriteQuery::default() && input::condition(parts, query)? == Condition::default())
}

/// Returns true if the result may include concurrent changes since the base, which the client has not seen. The
/// response then omits the entity tag: a write conditional on that tag would succeed and undo those changes.
fn may_include_unseen_changes(edit: &Edit, condition: &Condition) -> bool {
    matches!(edit, Edit::Put { base, .. } if base.is_some() && *base != condition.heads)
}

/// The format of a `PATCH` body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PatchKind {
    Merge,
    Json,
}

impl PatchKind {
    fn of(parts: &Parts) -> Result<Self, ServiceError> {
        let given = header_text(parts, &header::CONTENT_TYPE)?.unwrap_or_default();
        let essence = given.split(';').next().unwrap_or_default().trim();
        if essence.eq_ignore_ascii_case(MERGE_PATCH_MEDIA_TYPE) {
            Ok(Self::Merge)
        } else if essence.eq_ignore_ascii_case(JSON_PATCH_MEDIA_TYPE) {
            Ok(Self::Json)
        } else {
            let given = if essence.is_empty() { "nothing".to_owned() } else { format!("{essence:?}") };
            let detail = format!(
                "Content-Type must be {MERGE_PATCH_MEDIA_TYPE} or {JSON_PATCH_MEDIA_TYPE}; got {given}"
            );
            Err(refused(Code::UnsupportedMediaType, detail))
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    #[test]
    fn the_media_type_selects_the_patch_format() {
        let kind = |text: &str| {
            let request = Request::patch("/").header("content-type", text).body(()).expect("a request");
            PatchKind::of(&request.into_parts().0).map_err(|refused| refused.0.code)
        };
        assert_eq!(kind("application/merge-patch+json"), Ok(PatchKind::Merge));
        assert_eq!(kind("Application/JSON-Patch+JSON; charset=utf-8"), Ok(PatchKind::Json));
        for other in ["application/json", "", "text/plain", "application/json-patch"] {
            assert_eq!(kind(other), Err(Code::UnsupportedMediaType), "{other}");
        }
        let silent = Request::patch("/").body(()).expect("a request").into_parts().0;
        assert!(PatchKind::of(&silent).is_err());
    }
}
