//! Cross-origin access for web pages (CORS).

use std::time::Duration;

use axum::{
    Router,
    http::{HeaderName, Method, header},
};
use starling_api::document::IDEMPOTENCY_HEADER;
use tower_http::cors::{AllowOrigin, Any, CorsLayer};

use crate::config::Origins;

/// Time for which a browser may reuse the answer to a preflight request.
const PREFLIGHT_AGE: Duration = Duration::from_secs(600);

/// Lets the pages of these origins call the routes. A preflight request carries no token, so it is answered first.
pub(super) fn allow(routes: Router, origins: &Origins) -> Router {
    if origins.0.is_empty() {
        return routes;
    }
    let cors = CorsLayer::new()
        .allow_origin(AllowOrigin::list(origins.0.iter().filter_map(|origin| origin.parse().ok())))
        .allow_methods([Method::GET, Method::PUT, Method::POST, Method::PATCH, Method::DELETE])
        .allow_headers([
            header::AUTHORIZATION,
            header::CONTENT_TYPE,
            header::IF_MATCH,
            header::IF_NONE_MATCH,
            HeaderName::from_static(IDEMPOTENCY_HEADER),
            HeaderName::from_static("last-event-id"),
        ])
        .expose_headers(Any)
        .max_age(PREFLIGHT_AGE);
    routes.layer(cors)
}
