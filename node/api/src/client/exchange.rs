//! The client's HTTP request handling: one request and its response, with headers, timeouts and size limits.
//!
//! An error response is parsed as a problem document (RFC 9457).

use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{Client, ClientError, WriteOptions, connection::RequestBody};
use crate::document::{DocumentList, IDEMPOTENCY_HEADER};
use crate::internal::backoff::{RECONNECT, random};
use crate::{Code, NodeAddress, Problem, route};

/// Maximum size of a buffered response. It is far above the size of any document.
const ANSWER_BYTES_MAX: usize = 256 * 1024 * 1024;

impl Client {
    /// Creates a client for the repeats of a write that may have been applied. A node never applies those.
    pub(crate) fn for_replays(&self) -> Self {
        Self { replay_only: true, ..self.clone() }
    }

    pub(super) async fn read_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        let request = self.request(Method::GET, path)?;
        self.answer(request).await
    }

    pub(super) async fn send_json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let request = self.json_request(method, path, body)?;
        self.answer(request).await
    }

    pub(super) async fn answer<T: DeserializeOwned>(
        &self,
        request: Request<RequestBody>,
    ) -> Result<T, ClientError> {
        let (status, _, body) = self.exchange(request).await?;
        self.parse(status, &body)
    }

    pub(super) fn request(&self, method: Method, path: &str) -> Result<Request<RequestBody>, ClientError> {
        let host = match self.address() {
            NodeAddress::Unix(_) => "localhost".to_owned(),
            NodeAddress::Http { host, port } if host.contains(':') => format!("[{host}]:{port}"),
            NodeAddress::Http { host, port } => format!("{host}:{port}"),
        };
        let path = route::with_query(path, &[(route::ALLOW_STALE, self.allows_stale.then_some("true"))]);
        let mut request = Request::builder();
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization.header());
        }
        request
            .method(method)
            .uri(format!("{}{path}", self.base_path))
            .header(header::HOST, host)
            .body(RequestBody::empty())
            .map_err(|error| ClientError::BadRequest(error.to_string()))
    }

    pub(super) fn json_request(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Request<RequestBody>, ClientError> {
        let mut request = self.request(method, path)?;
        set_json(&mut request, to_json(body)?);
        Ok(request)
    }

    pub(super) fn write_request(
        &self,
        method: Method,
        path: &str,
        body: Option<Bytes>,
        options: &WriteOptions,
    ) -> Result<Request<RequestBody>, ClientError> {
        let base = options.base.as_ref().map(ToString::to_string);
        let if_heads = options.if_heads.as_ref().map(ToString::to_string);
        let confirm = options.confirm.map(|confirm| confirm.nodes.to_string());
        let timeout = options.confirm.map(|confirm| format!("{}ms", confirm.timeout.as_millis()));
        let parameters = [
            ("base", base.as_deref()),
            ("if_heads", if_heads.as_deref()),
            ("confirm", confirm.as_deref()),
            ("timeout", timeout.as_deref()),
            ("replay_only", self.replay_only.then_some("true")),
        ];
        let path = self.annotate(&route::with_query(path, &parameters));
        let mut request = self.request(method, &path)?;
        if let Some(body) = body {
            set_json(&mut request, body);
        }
        let headers = request.headers_mut();
        if let Some(etag) = &options.if_etag {
            headers.insert(header::IF_MATCH, header_value(etag)?);
        }
        if options.if_absent {
            headers.insert(header::IF_NONE_MATCH, header::HeaderValue::from_static("*"));
        }
        if let Some(id) = &options.request_id {
            headers.insert(IDEMPOTENCY_HEADER, header_value(id)?);
        }
        Ok(request)
    }

    /// Sends a write. The timeout is extended by the wait for confirmation.
    pub(super) async fn written<T: DeserializeOwned>(
        &self,
        request: Request<RequestBody>,
        options: &WriteOptions,
    ) -> Result<T, ClientError> {
        let waited = options.confirm.map_or(Duration::ZERO, |confirm| confirm.timeout);
        let limit = self.request_time_max.saturating_add(waited);
        let (status, _, body) = self.exchange_within(limit, request).await?;
        self.parse(status, &body)
    }

    pub(super) async fn exchange(
        &self,
        request: Request<RequestBody>,
    ) -> Result<(u16, header::HeaderMap, Bytes), ClientError> {
        self.exchange_within(self.request_time_max, request).await
    }

    /// Sends a request and reads the whole response.
    pub(super) async fn exchange_within(
        &self,
        limit: Duration,
        request: Request<RequestBody>,
    ) -> Result<(u16, header::HeaderMap, Bytes), ClientError> {
        let work = async {
            let response = self.send(request).await?;
            let (parts, body) = response.into_parts();
            let status = parts.status.as_u16();
            let body = self.collect(status, body).await?;
            if parts.status.is_success() || parts.status == StatusCode::NOT_MODIFIED {
                Ok((status, parts.headers, body))
            } else {
                Err(self.refusal(status, &body))
            }
        };
        tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(self.timed_out(limit)))
    }

    /// Opens a watch's stream.
    pub(super) async fn open_watch(
        &self,
        path: &str,
        last_event: Option<&str>,
    ) -> Result<Response<Incoming>, ClientError> {
        let mut request = self.request(Method::GET, path)?;
        let headers = request.headers_mut();
        headers.insert(header::ACCEPT, header::HeaderValue::from_static("text/event-stream"));
        if let Some(id) = last_event {
            headers.insert("last-event-id", header_value(id)?);
        }
        self.accepted(request).await
    }

    /// Sends a request with a streamed response, and returns once the node has accepted it.
    pub(super) async fn accepted(
        &self,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, ClientError> {
        let work = async {
            let response = self.send(request).await?;
            let status = response.status();
            if status.is_success() {
                return Ok(response);
            }
            let body = self.collect(status.as_u16(), response.into_body()).await?;
            Err(self.refusal(status.as_u16(), &body))
        };
        let limit = self.request_time_max;
        tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(self.timed_out(limit)))
    }

    async fn send(&self, request: Request<RequestBody>) -> Result<Response<Incoming>, ClientError> {
        self.check_path(&request.uri().path()[self.base_path.len()..]).await?;
        self.send_unchecked(request).await
    }

    /// Refuses a path that a proxy could turn into another by merging slashes, or resolving `.` and `..`. The path of a
    /// stored document passes once it has been seen to reach that document.
    async fn check_path(&self, path: &str) -> Result<(), ClientError> {
        let is_safe =
            |path: &str| !path.replace("%2F", "/").split('/').any(|part| matches!(part, "" | "." | ".."));
        if path.strip_prefix('/').is_none_or(is_safe) {
            return Ok(());
        }
        let read = async |path: String| {
            let request = self.clone().allow_stale().request(Method::GET, &path)?;
            let (parts, body) = self.send_unchecked(request).await?.into_parts();
            Ok::<_, ClientError>(parts.status.is_success().then_some(self.collect(200, body).await?))
        };
        let parts = Vec::from_iter(path.splitn(6, '/'));
        let document = match parts[..] {
            ["", "v1", "spaces", space, _, name] if is_safe(space) => {
                Some((space, name, name.replace("%2F", "/")))
            }
            _ => None,
        };
        // No stored name has an empty segment.
        if let Some((space, name, plain)) = &document
            && !plain.split('/').any(str::is_empty)
            && let Some(page) = read(format!("/v1/spaces/{space}/docs?limit=1&prefix={name}")).await?
            && let Some(first) = self.parse::<DocumentList>(200, &page)?.items.first()
            && route::encode_name(&first.name) == *plain
            && read(format!("/v1/spaces/{space}/docs/{name}?at={}", first.heads)).await?.is_some()
        {
            return Ok(());
        }
        let name = document.map_or(format!("a name in {path}"), |(.., plain)| format!("the name {plain:?}"));
        let detail = format!("{name} has an empty, `.` or `..` segment");
        let hint =
            "check for an unset variable; `starling batch` can delete a stored document with such a name";
        Err(Problem::new(Code::BadDocumentName, detail).with_hint(hint).into())
    }

    /// Sends a request, and again while a proxy's rate limit turns it away, for up to half of the request timeout.
    async fn send_unchecked(
        &self,
        mut request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, ClientError> {
        let began = tokio::time::Instant::now();
        let mut failures = 0;
        loop {
            let copy =
                matches!(self.address(), NodeAddress::Http { .. }).then(|| copy_of(&request)).flatten();
            let response = self.connections.send(request).await?;
            if response.status() != StatusCode::TOO_MANY_REQUESTS {
                return Ok(response);
            }
            failures += 1;
            let asked =
                response.headers().get(header::RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
            let pause = RECONNECT.pause(failures, random()).max(Duration::from_secs(asked.unwrap_or(0)));
            match copy.filter(|_| began.elapsed().saturating_add(pause) < self.request_time_max / 2) {
                Some(copy) => request = copy,
                None => return Ok(response),
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn collect(&self, status: u16, body: Incoming) -> Result<Bytes, ClientError> {
        match Limited::new(body, ANSWER_BYTES_MAX).collect().await {
            Ok(collected) => Ok(collected.to_bytes()),
            Err(error) => match error.downcast::<hyper::Error>() {
                Ok(source) => Err(self.connections.lost(*source)),
                Err(_) => Err(self.not_understood(status, "an oversized body".to_owned())),
            },
        }
    }

    fn refusal(&self, status: u16, body: &[u8]) -> ClientError {
        match serde_json::from_slice::<Problem>(body) {
            Ok(problem) => problem.into(),
            Err(_) => self.not_understood(status, "no problem document".to_owned()),
        }
    }

    pub(super) fn parse<T: DeserializeOwned>(&self, status: u16, body: &[u8]) -> Result<T, ClientError> {
        serde_json::from_slice(body)
            .map_err(|error| self.not_understood(status, format!("a body that cannot be read: {error}")))
    }

    pub(super) fn timed_out(&self, limit: Duration) -> ClientError {
        ClientError::TimedOut { address: self.address().clone(), seconds: limit.as_secs() }
    }

    pub(super) fn not_understood(&self, status: u16, what: String) -> ClientError {
        ClientError::NotUnderstood { address: self.address().clone(), status, what }
    }
}

/// Returns `None` for a streamed body.
fn copy_of(request: &Request<RequestBody>) -> Option<Request<RequestBody>> {
    let RequestBody::Whole(body) = request.body() else { return None };
    let mut copy = Request::new(RequestBody::Whole(body.clone()));
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.headers_mut() = request.headers().clone();
    Some(copy)
}

pub(super) fn to_json(body: &impl Serialize) -> Result<Bytes, ClientError> {
    serde_json::to_vec(body).map(Bytes::from).map_err(|error| ClientError::BadRequest(error.to_string()))
}

fn set_json(request: &mut Request<RequestBody>, body: Bytes) {
    let json = header::HeaderValue::from_static("application/json");
    request.headers_mut().insert(header::CONTENT_TYPE, json);
    *request.body_mut() = RequestBody::Whole(Some(body));
}

pub(super) fn header_value(text: &str) -> Result<header::HeaderValue, ClientError> {
    header::HeaderValue::from_str(text)
        .map_err(|_| ClientError::BadRequest(format!("{text:?} is not a valid header value")))
}
