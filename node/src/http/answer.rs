//! Extractors that turn a request into typed values or a problem, and JSON responses.

use std::time::Duration;

use axum::{
    body::{Body, Bytes},
    extract::{FromRequest, FromRequestParts, Path, Query, Request},
    http::{HeaderName, HeaderValue, Method, StatusCode, Uri, header, request::Parts},
    response::{IntoResponse, Response},
};
use futures::StreamExt as _;
use http_body_util::BodyExt as _;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use starling_api::route::ALLOW_STALE;
use starling_api::{Code, Problem, problem::PROBLEM_MEDIA_TYPE};

use super::limits::{BODY_BYTES_MAX, BODY_TIME_MAX, DRAIN_BYTES_MAX, DRAIN_TIME_MAX};
use crate::service::{Service, ServiceError, refused};

/// The header that makes nginx pass a streamed response on as it arrives.
pub(super) const UNBUFFERED: (HeaderName, HeaderValue) =
    (HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no"));

/// `Retry-After` for a busy node, in seconds.
const RETRY_BUSY: HeaderValue = HeaderValue::from_static("1");
/// `Retry-After` for a full disk or quota, in seconds. It is longer because an operator must free space first.
const RETRY_FULL: HeaderValue = HeaderValue::from_static("60");

/// The media types that `PATCH` accepts, sent with status 415 (RFC 5789, section 3.1).
const ACCEPT_PATCH: HeaderValue =
    HeaderValue::from_static("application/merge-patch+json, application/json-patch+json");

/// Extracts the service scoped to this request's caller. The listener adds it to the request.
///
/// It consumes the parameter `allow_stale`, which every route accepts, so it must precede `QueryParams`.
impl<S: Send + Sync> FromRequestParts<S> for Service {
    type Rejection = ServiceError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ServiceError> {
        let service: Self =
            parts.extensions.remove().ok_or_else(|| refused(Code::Internal, "the request has no caller"))?;
        Ok(if take_allow_stale(&mut parts.uri) { service.allow_stale() } else { service })
    }
}

/// Removes `allow_stale` from the query and returns its value. An invalid value stays, and is rejected with the rest.
fn take_allow_stale(uri: &mut Uri) -> bool {
    let Some(query) = uri.query().filter(|query| query.contains(ALLOW_STALE)) else { return false };
    let mut is_allowed = false;
    let mut others = Vec::new();
    for pair in query.split('&') {
        match pair.split_once('=').map(|(name, value)| (name, value.parse())) {
            Some((ALLOW_STALE, Ok(value))) => is_allowed = value,
            _ => others.push(pair),
        }
    }
    if let Ok(rest) = format!("{}?{}", uri.path(), others.join("&")).parse() {
        *uri = rest;
    }
    is_allowed
}

/// The body of an error response. It has three more fields than a problem inside a result.
#[derive(Serialize)]
struct ProblemBody<'a> {
    #[serde(flatten)]
    problem: &'a Problem,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    joining: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<&'a str>,
}

/// The response carries the problem as an extension, for the log and metrics.
impl IntoResponse for ServiceError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        // A problem contains only strings and numbers, so serialisation cannot fail.
        let body = ProblemBody {
            problem: &self.0,
            joining: self.0.joining,
            line: self.0.line,
            rule: self.0.rule.as_deref(),
        };
        let body = serde_json::to_vec(&body).unwrap_or_default();
        let mut response = (status, body).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_MEDIA_TYPE));
        let retry = match status {
            StatusCode::SERVICE_UNAVAILABLE => Some(RETRY_BUSY),
            StatusCode::INSUFFICIENT_STORAGE => Some(RETRY_FULL),
            _ => None,
        };
        if let Some(seconds) = retry {
            headers.insert(header::RETRY_AFTER, seconds);
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            // A client without a token must not keep one of the listener's connections.
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        if status == StatusCode::UNSUPPORTED_MEDIA_TYPE {
            headers.insert(HeaderName::from_static("accept-patch"), ACCEPT_PATCH);
        }
        response.extensions_mut().insert(*self.0);
        response
    }
}

/// A JSON response.
pub(super) struct JsonResponse<T>(pub(super) StatusCode, pub(super) T);

/// The return type of a JSON handler.
pub(super) type JsonResult<T> = Result<JsonResponse<T>, ServiceError>;

/// A JSON response with status 200.
pub(super) fn ok<T>(value: T) -> JsonResponse<T> {
    JsonResponse(StatusCode::OK, value)
}

impl<T: Serialize> IntoResponse for JsonResponse<T> {
    fn into_response(self) -> Response {
        match serde_json::to_vec(&self.1) {
            Ok(body) => json(self.0, body),
            Err(error) => refused(Code::Internal, format!("cannot encode the response as JSON: {error}"))
                .into_response(),
        }
    }
}

/// A response whose body is already JSON text.
pub(super) fn json(status: StatusCode, text: impl Into<Body>) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], text.into()).into_response()
}

/// The variable parts of a path, percent-decoded.
pub(super) struct PathParams<T>(pub(super) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for PathParams<T> {
    type Rejection = ServiceError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ServiceError> {
        match Path::from_request_parts(parts, state).await {
            Ok(Path(names)) => Ok(Self(names)),
            Err(rejection) => Err(refused(Code::BadRequest, rejection.body_text())),
        }
    }
}

/// The query parameters. Unknown parameters are rejected.
pub(super) struct QueryParams<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for QueryParams<T> {
    type Rejection = ServiceError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ServiceError> {
        match Query::from_request_parts(parts, state).await {
            Ok(Query(asked)) => Ok(Self(asked)),
            Err(rejection) => Err(refused(Code::BadRequest, rejection.body_text())),
        }
    }
}

/// A complete request body, read within the size limit and timeout.
pub(super) struct BufferedBody(pub(super) Bytes);

impl<S: Send + Sync> FromRequest<S> for BufferedBody {
    type Rejection = ServiceError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ServiceError> {
        // RFC 9110, 14.5: a partial body must not be stored as if it were complete.
        let is_partial =
            request.method() == Method::PUT && request.headers().contains_key(header::CONTENT_RANGE);
        let body = read_whole(request, BODY_BYTES_MAX, BODY_TIME_MAX).await?;
        if is_partial {
            return Err(refused(Code::BadRequest, "Content-Range is not supported; send the whole document"));
        }
        Ok(Self(body))
    }
}

/// Discards the rest of a rejected body, up to a limit. A client that is still sending when the connection closes would
/// lose the response.
async fn drain(body: Body) {
    let rest = async {
        let mut stream = body.into_data_stream();
        let mut drained = 0;
        while let Some(Ok(bytes)) = stream.next().await {
            drained += bytes.len();
            if drained > DRAIN_BYTES_MAX {
                break;
            }
        }
    };
    // A client that has stopped sending is waiting for the response.
    tokio::time::timeout(DRAIN_TIME_MAX, rest).await.ok();
}

/// Discards the body of a request that is refused unread.
pub(super) async fn discard(request: Request) {
    // A client that sent `Expect` has not sent the body yet. Draining would prompt it to.
    if !request.headers().contains_key(header::EXPECT) {
        drain(request.into_body()).await;
    }
}

/// Reads a whole body. Returns `None` as soon as it exceeds `bytes_max`, leaving the rest to be drained.
async fn gather(body: &mut Body, bytes_max: usize) -> Result<Option<Bytes>, axum::Error> {
    let mut whole = Vec::new();
    while let Some(frame) = body.frame().await {
        if let Ok(bytes) = frame?.into_data() {
            if whole.len() + bytes.len() > bytes_max {
                return Ok(None);
            }
            whole.extend_from_slice(&bytes);
        }
    }
    Ok(Some(whole.into()))
}

pub(super) async fn read_whole(
    request: Request,
    bytes_max: usize,
    time_max: Duration,
) -> Result<Bytes, ServiceError> {
    let too_large = || {
        let problem = Problem::new(Code::BodyTooLarge, format!("the body is longer than {bytes_max} bytes"));
        ServiceError::from(
            problem
                .with_hint("split it; `starling batch` and `starling import` write many documents at once"),
        )
    };
    let announced = request.headers().get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok());
    if announced.and_then(|text| text.parse::<u64>().ok()).is_some_and(|length| length > bytes_max as u64) {
        discard(request).await;
        return Err(too_large());
    }
    let mut body = request.into_body();
    match tokio::time::timeout(time_max, gather(&mut body, bytes_max)).await {
        Ok(Ok(Some(bytes))) => Ok(bytes),
        Ok(Ok(None)) => {
            drain(body).await;
            Err(too_large())
        }
        Ok(Err(error)) => Err(refused(Code::BadRequest, format!("the request body is incomplete: {error}"))),
        Err(_) => {
            let seconds = time_max.as_secs();
            Err(refused(Code::RequestTimeout, format!("the body did not arrive within {seconds} s")))
        }
    }
}

/// A JSON body, deserialised as `T`.
pub(super) struct JsonBody<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = ServiceError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ServiceError> {
        let BufferedBody(bytes) = BufferedBody::from_request(request, state).await?;
        parse_json(&bytes).map(Self)
    }
}

/// Deserialises JSON. An empty body counts as an empty object.
pub(super) fn parse_json<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, ServiceError> {
    let text = if bytes.is_empty() { b"{}" } else { bytes };
    serde_json::from_slice(text).map_err(|error| {
        let code = if error.is_data() { Code::BadRequest } else { Code::BadJson };
        refused(code, error.to_string())
    })
}

/// Returns the value of a header that may appear only once, or `None` if it is absent.
pub(super) fn header_text(parts: &Parts, name: &HeaderName) -> Result<Option<String>, ServiceError> {
    let mut values = parts.headers.get_all(name).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    match value.to_str() {
        Ok(text) if values.next().is_none() => Ok(Some(text.to_owned())),
        Ok(_) => Err(refused(Code::BadRequest, format!("the header {name} appears more than once"))),
        Err(_) => Err(refused(Code::BadRequest, format!("the header {name} is not plain text"))),
    }
}

/// Returns a list header with its lines joined (RFC 9110, section 5.3), or `None` if it is absent.
pub(super) fn header_list(parts: &Parts, name: &HeaderName) -> Result<Option<String>, ServiceError> {
    let lines: Result<Vec<&str>, _> = parts.headers.get_all(name).iter().map(HeaderValue::to_str).collect();
    let lines =
        lines.map_err(|_| refused(Code::BadRequest, format!("the header {name} is not plain text")))?;
    Ok((!lines.is_empty()).then(|| lines.join(", ")))
}

#[cfg(test)]
mod tests {
    use starling_api::space::CreateSpace;

    use super::*;

    fn post(body: Body) -> Request {
        Request::post("/").body(body).expect("a request")
    }

    async fn code_of(request: Request, bytes_max: usize) -> Result<Bytes, Code> {
        read_whole(request, bytes_max, Duration::from_millis(50)).await.map_err(|refused| refused.0.code)
    }

    #[tokio::test]
    async fn a_body_over_the_limit_is_refused_whether_announced_or_not() {
        assert_eq!(code_of(post(Body::from("12345")), 5).await, Ok(Bytes::from("12345")));
        assert_eq!(code_of(post(Body::from("123456")), 5).await, Err(Code::BodyTooLarge));
        let mut announced =
            post(Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>()));
        announced.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from_static("6"));
        assert_eq!(code_of(announced, 5).await, Err(Code::BodyTooLarge));
    }

    #[tokio::test]
    async fn a_body_that_breaks_off_or_never_comes_is_refused() {
        let broken = futures::stream::iter([Err::<Bytes, _>(std::io::Error::other("gone"))]);
        assert_eq!(code_of(post(Body::from_stream(broken)), 5).await, Err(Code::BadRequest));
        let silent = futures::stream::pending::<Result<Bytes, std::io::Error>>();
        assert_eq!(code_of(post(Body::from_stream(silent)), 5).await, Err(Code::RequestTimeout));
    }

    #[test]
    fn invalid_json_and_a_wrong_shape_have_different_codes() {
        let code = |text: &str| parse_json::<CreateSpace>(text.as_bytes()).map_err(|refused| refused.0.code);
        assert_eq!(code(r#"{"name":"a"}"#), Ok(CreateSpace { name: "a".into() }));
        assert_eq!(code(r#"{"name":"a""#), Err(Code::BadJson));
        assert_eq!(code("{nope}"), Err(Code::BadJson));
        assert_eq!(code(r#"{"nmae":"a"}"#), Err(Code::BadRequest));
        assert_eq!(code(""), Err(Code::BadRequest));
    }

    #[test]
    fn busy_and_full_responses_have_retry_after() {
        let response = refused(Code::Busy, "many requests").into_response();
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.headers()[header::RETRY_AFTER], "1");
        assert_eq!(response.headers()[header::CONTENT_TYPE], PROBLEM_MEDIA_TYPE);
        let response = refused(Code::StorageFull, "no room").into_response();
        assert_eq!(response.headers()[header::RETRY_AFTER], "60");
        let response = refused(Code::UnknownSpace, "none").into_response();
        assert!(!response.headers().contains_key(header::RETRY_AFTER));
    }
}
