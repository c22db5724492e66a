//! The one middleware of every request: origin checks, concurrency limits, authentication, metrics and logging.

use std::{net::IpAddr, panic::AssertUnwindSafe, sync::Arc, time::Instant};

use axum::{
    extract::{MatchedPath, Request, State},
    http::{HeaderMap, HeaderName, Uri, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use futures::FutureExt as _;
use starling_api::{Code, Problem, route};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::answer::discard;
use super::limits::{CONNECTIONS_MAX, REQUESTS_MAX};
use super::tokens::{LatestCaller, WithoutToken, authenticate};
use crate::monitoring::metrics::Metrics;
use crate::service::{Service, ServiceError, refused};

/// The policy, request limiter and metrics of one listener.
pub(super) struct Guard {
    metrics: Metrics,
    requests: Semaphore,
    /// The service of the API's callers. The monitoring listener has none.
    service: Option<Service>,
    without_token: WithoutToken,
    /// True on the port that needs no token. A browser can reach loopback TCP, and no page of another origin may use
    /// that port, even one served from another local port.
    pub(super) rejects_cross_origin: bool,
}

impl Guard {
    pub(super) fn new(metrics: Metrics, service: Option<Service>, without_token: WithoutToken) -> Self {
        Self {
            metrics,
            requests: Semaphore::new(REQUESTS_MAX),
            service,
            without_token,
            rejects_cross_origin: false,
        }
    }

    /// Runs a request's handler, unless the request is refused.
    async fn run(&self, mut request: Request, next: Next) -> Result<Response, ServiceError> {
        if self.rejects_cross_origin {
            check_origin(request.uri(), request.headers())?;
        }
        let _slot = is_limited(&request).then(|| self.slot(&request)).transpose()?;
        let service = self.service.as_ref().filter(|_| request.extensions().get::<MatchedPath>().is_some());
        let _permits = match service.map(|service| authenticate(service, self.without_token, &mut request)) {
            Some(Err(error)) => {
                discard(request).await;
                return Err(error);
            }
            permits => permits,
        };
        Ok(next.run(request).await)
    }

    /// Acquires a request slot, which is held until the permit is dropped.
    fn slot(&self, request: &Request) -> Result<SemaphorePermit<'_>, ServiceError> {
        if request.extensions().get::<Connection>().is_some_and(|connection| connection.is_excess) {
            return Err(refused(
                Code::Busy,
                format!("the limit of {CONNECTIONS_MAX} connections is reached"),
            ));
        }
        let full =
            |_| refused(Code::Busy, format!("the limit of {REQUESTS_MAX} concurrent requests is reached"));
        self.requests.try_acquire().map_err(full)
    }
}

/// The connection of a request, among its extensions.
#[derive(Clone)]
pub(super) struct Connection {
    /// True if it exceeds the connection limit.
    pub(super) is_excess: bool,
    pub(super) caller: LatestCaller,
}

/// Runs, counts and logs one request. A panic in the handler becomes a problem response and fails only that request.
pub(super) async fn handle(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    let started = Instant::now();
    let matched = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let route = known_route(matched);
    let method = request.method().clone();
    let answered = AssertUnwindSafe(guard.run(request, next)).catch_unwind().await;
    let failed = |_| Err(refused(Code::Internal, "the handler of this request failed"));
    let response = answered.unwrap_or_else(failed).into_response();
    let status = response.status().as_u16();
    guard.metrics.http_request(route, status);
    let micros = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
    match response.extensions().get::<Problem>() {
        // A failed readiness probe is a normal response and does not indicate overload.
        Some(problem) if route == route::READY => {
            tracing::debug!(event = "request_answered", %method, route, status, micros, detail = problem.detail, "not ready");
        }
        Some(problem) if status >= 500 && problem.code != Code::Joining => {
            if let Code::Busy | Code::TooManyWatchers = problem.code {
                guard.metrics.busy(&problem.detail);
            }
            tracing::warn!(event = "request_failed", %method, route, status, micros, code = %problem.code, detail = problem.detail, "request failed");
        }
        Some(problem) if status == 404 || problem.code == Code::Joining => {
            tracing::debug!(event = "request_refused", %method, route, status, micros, code = %problem.code, detail = problem.detail, "request refused");
        }
        Some(problem) => {
            tracing::info!(event = "request_refused", %method, route, status, micros, code = %problem.code, detail = problem.detail, "request refused");
        }
        None => {
            tracing::debug!(event = "request_answered", %method, route, status, micros, "request answered")
        }
    }
    response
}

/// Returns true if the request counts towards concurrency limits. Health checks and metrics do not.
pub(super) fn is_limited(request: &Request) -> bool {
    let matched = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    !matched.is_some_and(|matched| [route::HEALTH, route::READY, route::METRICS].contains(&matched))
}

/// Returns the route's static pattern, so that client input never becomes a metric label.
fn known_route(matched: Option<&str>) -> &'static str {
    route::ALL.iter().find(|known| Some(**known) == matched).copied().unwrap_or("other")
}

/// The relation between the requesting page's origin and the target (W3C Fetch Metadata).
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

fn check_origin(uri: &Uri, headers: &HeaderMap) -> Result<(), ServiceError> {
    let text = |name| headers.get(name).map(|value: &header::HeaderValue| value.to_str().unwrap_or_default());
    // Checking the host defeats DNS rebinding, in which a page's own name resolves to loopback.
    let host = uri.authority().map(axum::http::uri::Authority::as_str).or_else(|| text(header::HOST));
    if !host.is_some_and(is_loopback) {
        let given = host.unwrap_or("nothing");
        let detail = format!("the Host header is {given:?}, but this listener only serves loopback names");
        return Err(Problem::new(Code::ForeignHost, detail).with_hint("use http://127.0.0.1:PORT").into());
    }
    if let Some(origin) = text(header::ORIGIN) {
        let authority = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        if !authority.zip(host).is_some_and(|(page, host)| page.eq_ignore_ascii_case(host)) {
            return Err(refused(Code::ForeignOrigin, format!("pages of {origin:?} may not use this API")));
        }
    }
    // Embedded resources and navigations have no Origin header, but do have this one.
    if let Some(site @ ("cross-site" | "same-site")) = text(SEC_FETCH_SITE) {
        return Err(refused(Code::ForeignOrigin, format!("a {site} page may not use this API")));
    }
    Ok(())
}

/// Returns true if `HOST` or `HOST:PORT` is a loopback name or address.
fn is_loopback(authority: &str) -> bool {
    let (host, port) = match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, "")) => (host, None),
        // Text after the bracket that lacks a colon is replaced by an invalid port, so that the check fails.
        Some((host, port)) => (host, Some(port.strip_prefix(':').unwrap_or("x"))),
        None => authority.split_once(':').map_or((authority, None), |(host, port)| (host, Some(port))),
    };
    let port_is_fine = port.is_none_or(|port| port.parse::<u16>().is_ok());
    let host_is_fine =
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    port_is_fine && host_is_fine
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_known_in_every_spelling_and_nothing_else_is() {
        for good in
            ["127.0.0.1", "127.0.0.1:4711", "127.9.9.9", "[::1]", "[::1]:4711", "localhost", "LocalHost:80"]
        {
            assert!(is_loopback(good), "{good}");
        }
        for bad in [
            "",
            "example.org",
            "127.0.0.1.example.org",
            "localhost.example.org",
            "10.0.0.1:4711",
            "[::]",
            "[::1",
            "::1:80x",
            "[::1]x",
            "127.0.0.1:",
            "localhost:80:80",
            "user@localhost",
            "localhost/",
        ] {
            assert!(!is_loopback(bad), "{bad}");
        }
    }

    fn check(uri: &str, headers: &[(&'static str, &str)]) -> Result<(), Code> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, value.parse().expect("a value"));
        }
        check_origin(&uri.parse().expect("a path"), &map).map_err(|refused| refused.0.code)
    }

    #[test]
    fn a_web_page_of_another_origin_is_refused() {
        let host = ("host", "127.0.0.1:4711");
        assert_eq!(check("/", &[host]), Ok(()));
        assert_eq!(check("/", &[host, ("origin", "http://127.0.0.1:4711")]), Ok(()));
        assert_eq!(check("http://localhost/", &[]), Ok(()));
        for origin in [
            "https://example.org",
            "null",
            "http://localhost.example.org",
            "file://",
            "http://127.0.0.1:3000",
        ] {
            assert_eq!(check("/", &[host, ("origin", origin)]), Err(Code::ForeignOrigin), "{origin}");
        }
        for (site, expected) in [
            ("none", Ok(())),
            ("same-origin", Ok(())),
            ("same-site", Err(Code::ForeignOrigin)),
            ("cross-site", Err(Code::ForeignOrigin)),
        ] {
            assert_eq!(check("/", &[host, ("sec-fetch-site", site)]), expected, "{site}");
        }
        assert_eq!(check("/", &[]), Err(Code::ForeignHost));
        assert_eq!(check("/", &[("host", "evil.example:4711")]), Err(Code::ForeignHost));
        assert_eq!(check("http://evil.example/", &[host]), Err(Code::ForeignHost));
    }

    #[test]
    fn a_label_is_always_one_of_the_routes() {
        assert_eq!(known_route(Some("/v1/status")), route::STATUS);
        assert_eq!(known_route(Some("/v1/status/x")), "other");
        assert_eq!(known_route(None), "other");
    }
}
