//! Routes for status, health probes and metrics.

use axum::{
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

/// It ignores its parameters, since some probes add their own.
pub(super) async fn ready(service: Service) -> JsonResult<Health> {
    service.ready().await?;
    Ok(health().await)
}

pub(super) async fn metrics(service: Service) -> Result<Response, ServiceError> {
    Ok(([(header::CONTENT_TYPE, METRICS_MEDIA_TYPE)], service.metrics().await?).into_response())
}
