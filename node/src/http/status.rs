//! Routes for status, health probes and metrics.

use axum::{
    extract::RawQuery,
    http::header,
    response::{IntoResponse as _, Response},
};
use starling_api::{
    fleet::Fleet,
    status::{Health, Status},
};

use super::answer::{JsonResponse, JsonResult, ok};
use crate::monitoring::metrics::METRICS_MEDIA_TYPE;
use crate::service::{Service, ServiceError};

pub(super) async fn status(service: Service) -> JsonResult<Status> {
    service.status().await.map(ok)
}

pub(super) async fn fleet(service: Service) -> JsonResult<Fleet> {
    service.fleet().await.map(ok)
}

pub(super) async fn health() -> JsonResponse<Health> {
    ok(Health { status: "ok".to_owned() })
}

pub(super) async fn ready(service: Service, RawQuery(query): RawQuery) -> JsonResult<Health> {
    // Other parameters are ignored, since some probes add their own.
    let asks = |check: &str| {
        let mut pairs = query.iter().flat_map(|query| query.split('&'));
        pairs.any(|pair| {
            pair.split_once('=').map_or(pair == check, |(name, value)| name == check && value != "false")
        })
    };
    if asks("confirmed") {
        service.confirmed().await?;
    } else if asks("synced") {
        service.synced().await?;
    } else if asks("joined") {
        service.joined().await?;
    } else {
        service.ready().await?;
    }
    if asks("fresh") {
        service.fresh().await?;
    }
    Ok(health().await)
}

pub(super) async fn metrics(service: Service) -> Result<Response, ServiceError> {
    Ok(([(header::CONTENT_TYPE, METRICS_MEDIA_TYPE)], service.metrics().await?).into_response())
}
