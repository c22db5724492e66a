//! Routes for transactions and validation rules.

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, request::Parts};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::value::RawValue;
use starling_api::Code;
use starling_api::document::WriteQuery;
use starling_api::internal::json::masked;
use starling_api::transaction::{BYTES_MAX, Committed, RuleList};
use starling_crdt::document::body::TransactionLine;

use super::answer::{JsonResponse, JsonResult, PathParams, QueryParams, ok, parse_json, read_whole};
use super::input;
use super::limits::{BODY_BYTES_MAX, BODY_TIME_MAX};
use super::writes::replay_headers;
use crate::service::{Confirm, Service, ServiceError, WriteOptions, refused};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TransactionQuery {
    /// Wait until this many other members, `all` or the `reachable` ones have every write.
    confirm: Option<String>,
    /// The timeout of `confirm`, such as `5s`.
    timeout: Option<String>,
    /// The message of every change.
    message: Option<String>,
    /// The ID under which the writes can be undone. Default: a new one.
    unit: Option<String>,
    /// Write nothing: answer as before if this node has applied the `Idempotency-Key`, and otherwise with 412.
    #[serde(default)]
    replay_only: bool,
}

/// The lines stay text, because the core has its own rules for numbers, depth and repeated keys.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body<'a> {
    #[serde(borrow)]
    writes: Vec<&'a RawValue>,
}

fn lines(sent: &[u8]) -> Result<Vec<&str>, ServiceError> {
    let text = str::from_utf8(sent).map_err(|error| refused(Code::BadJson, error.to_string()))?;
    let masked = masked(text);
    let Body { writes } = parse_json(masked.as_bytes())?;
    let range = |line: &RawValue| masked.substr_range(line.get()).expect("a line borrows from the body");
    Ok(writes.into_iter().map(|line| &text[range(line)]).collect())
}

pub(super) async fn run(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<TransactionQuery>,
    parts: Parts,
    request: Request,
) -> Result<(HeaderMap, JsonResponse<Committed>), ServiceError> {
    // A link that is fast enough for the largest write is fast enough for the largest transaction.
    let sent =
        read_whole(request, BYTES_MAX, BODY_TIME_MAX * BYTES_MAX.div_ceil(BODY_BYTES_MAX) as u32).await?;
    let TransactionQuery { confirm, timeout, message, unit, replay_only } = query;
    let query = WriteQuery { confirm, timeout, ..WriteQuery::default() };
    let options = WriteOptions {
        confirm: Confirm::from_query(&query)?,
        condition: input::condition(&parts, &query)?,
        request_id: input::request_id(&parts)?,
        annotation: input::annotation(message, unit)?,
        replay_only,
        ..WriteOptions::default()
    };
    let writes = lines(&sent)?;
    for (index, line) in writes.iter().enumerate() {
        service.check_line_size(&space, line).await.map_err(|error| error.at_index(index))?;
    }
    let lines = (0..writes.len())
        .map(|index| TransactionLine::parse(writes[index].as_bytes()).map_err(input::wrong_body));
    let (committed, is_replay) = service.transact(&space, lines, options).await?;
    let is_confirmed = committed.confirmed.as_ref().is_none_or(|confirmed| confirmed.satisfied);
    let status = if is_confirmed { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok((replay_headers(is_replay), JsonResponse(status, committed)))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RulesQuery {
    /// Only rules that can apply to a document whose name starts with this.
    prefix: Option<String>,
}

pub(super) async fn rules(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<RulesQuery>,
) -> JsonResult<RuleList> {
    service.rules(&space, query.prefix.as_deref()).await.map(ok)
}
