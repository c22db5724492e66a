//! Routes that administer membership and retention.

use starling_api::charter::{
    CharterChange, CharterExport, CharterPage, CharterQuery, Grant, InviteList, LateChanges, LateQuery,
    Readmit, Revoke, Statements, Submitted,
};
use starling_api::recovery::{Dismiss, Dismissed, ReadmitAll, ReadmitPage};
use starling_api::retention::{Erase, Erasure, Retention, RetentionChange, SetRetention};

use super::answer::{JsonBody, JsonResult, PathParams, QueryParams, ok};
use crate::service::Service;

pub(super) async fn log(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<CharterQuery>,
) -> JsonResult<CharterPage> {
    service.charter(&space, query).await.map(ok)
}

pub(super) async fn invites(
    service: Service,
    PathParams(space): PathParams<String>,
) -> JsonResult<InviteList> {
    service.invites(&space).await.map(ok)
}

pub(super) async fn revoke(
    service: Service,
    PathParams(space): PathParams<String>,
    JsonBody(request): JsonBody<Revoke>,
) -> JsonResult<CharterChange> {
    service.revoke(&space, request).await.map(ok)
}

pub(super) async fn grant(
    service: Service,
    PathParams(space): PathParams<String>,
    JsonBody(request): JsonBody<Grant>,
) -> JsonResult<CharterChange> {
    service.grant(&space, request).await.map(ok)
}

pub(super) async fn submit(
    service: Service,
    PathParams(space): PathParams<String>,
    JsonBody(request): JsonBody<Statements>,
) -> JsonResult<Submitted> {
    service.submit_statements(&space, request).await.map(ok)
}

pub(super) async fn late_changes(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<LateQuery>,
) -> JsonResult<LateChanges> {
    service.late_changes(&space, query).await.map(ok)
}

pub(super) async fn readmit(
    service: Service,
    PathParams(space): PathParams<String>,
    JsonBody(request): JsonBody<Readmit>,
) -> JsonResult<Readmit> {
    service.readmit(&space, request).await.map(ok)
}

pub(super) async fn readmit_all(
    service: Service,
    PathParams(space): PathParams<String>,
    JsonBody(request): JsonBody<ReadmitAll>,
) -> JsonResult<ReadmitPage> {
    service.readmit_all(&space, request).await.map(ok)
}

pub(super) async fn dismiss(
    service: Service,
    PathParams(space): PathParams<String>,
    JsonBody(request): JsonBody<Dismiss>,
) -> JsonResult<Dismissed> {
    service.dismiss(&space, request).await.map(ok)
}

pub(super) async fn export(
    service: Service,
    PathParams(space): PathParams<String>,
    axum::extract::RawQuery(query): axum::extract::RawQuery,
) -> JsonResult<CharterExport> {
    // This route has always ignored other parameters.
    if query.is_some_and(|query| query.split('&').any(|pair| pair == "check=true")) {
        service.check_charter(&space).await?;
    }
    service.export_charter(&space).await.map(ok)
}

pub(super) async fn retention(
    service: Service,
    PathParams(space): PathParams<String>,
) -> JsonResult<Retention> {
    service.retention(&space).await.map(ok)
}

pub(super) async fn set_retention(
    service: Service,
    PathParams(space): PathParams<String>,
    JsonBody(request): JsonBody<SetRetention>,
) -> JsonResult<RetentionChange> {
    service.set_retention(&space, request).await.map(ok)
}

pub(super) async fn erase(
    service: Service,
    PathParams(space): PathParams<String>,
    JsonBody(request): JsonBody<Erase>,
) -> JsonResult<Erasure> {
    service.erase(&space, request).await.map(ok)
}
