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

use super::answer::{Answered, JsonBody, ok};
use crate::service::{Service, ServiceError};

pub(super) async fn compact(service: Service) -> Answered<Compacted> {
    service.compact().await.map(ok)
}

pub(super) async fn backup(service: Service) -> Result<Response, ServiceError> {
    let body = Body::from_stream(service.backup().await?);
    Ok(([(header::CONTENT_TYPE, BACKUP_MEDIA_TYPE)], body).into_response())
}

pub(super) async fn verify(service: Service, JsonBody(asked): JsonBody<Verify>) -> Answered<Verification> {
    service.verify(asked).await.map(ok)
}

pub(super) async fn log_level(service: Service) -> Answered<LogLevel> {
    service.log_level().map(ok)
}

pub(super) async fn set_log_level(
    service: Service,
    JsonBody(asked): JsonBody<LogLevel>,
) -> Answered<LogLevel> {
    service.set_log_level(&asked).map(ok)
}
