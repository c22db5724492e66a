//! Routes for compaction, backup, verification and the log filter.

use axum::{
    body::Body,
    http::header,
    response::{IntoResponse as _, Response},
};
use starling_api::{
    keep::{BACKUP_MEDIA_TYPE, Compacted, Verification, Verify},
    status::LogLevel,
};

use super::answer::{JsonBody, JsonResult, UNBUFFERED, ok};
use crate::service::{Service, ServiceError};

pub(super) async fn compact(service: Service) -> JsonResult<Compacted> {
    service.compact().await.map(ok)
}

pub(super) async fn backup(service: Service) -> Result<Response, ServiceError> {
    let body = Body::from_stream(service.backup().await?);
    Ok(([(header::CONTENT_TYPE, BACKUP_MEDIA_TYPE)], [UNBUFFERED], body).into_response())
}

pub(super) async fn verify(
    service: Service,
    JsonBody(request): JsonBody<Verify>,
) -> JsonResult<Verification> {
    service.verify(request).await.map(ok)
}

pub(super) async fn log_level(service: Service) -> JsonResult<LogLevel> {
    service.log_level().map(ok)
}

pub(super) async fn set_log_level(
    service: Service,
    JsonBody(request): JsonBody<LogLevel>,
) -> JsonResult<LogLevel> {
    service.set_log_level(&request).map(ok)
}
