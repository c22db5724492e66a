//! Routes that administer membership.

use starling_api::charter::{
    CharterChange, CharterExport, CharterPage, CharterQuery, Grant, InviteList, LateChanges, LateQuery,
    Readmit, Revoke, Statements, Submitted,
};

use super::answer::{Answered, JsonBody, Names, QueryParams, ok};
use crate::service::Service;

pub(super) async fn log(
    service: Service,
    Names(space): Names<String>,
    QueryParams(query): QueryParams<CharterQuery>,
) -> Answered<CharterPage> {
    service.charter(&space, query).await.map(ok)
}

pub(super) async fn invites(service: Service, Names(space): Names<String>) -> Answered<InviteList> {
    service.invites(&space).await.map(ok)
}

pub(super) async fn revoke(
    service: Service,
    Names(space): Names<String>,
    JsonBody(asked): JsonBody<Revoke>,
) -> Answered<CharterChange> {
    service.revoke(&space, asked).await.map(ok)
}

pub(super) async fn grant(
    service: Service,
    Names(space): Names<String>,
    JsonBody(asked): JsonBody<Grant>,
) -> Answered<CharterChange> {
    service.grant(&space, asked).await.map(ok)
}

pub(super) async fn submit(
    service: Service,
    Names(space): Names<String>,
    JsonBody(asked): JsonBody<Statements>,
) -> Answered<Submitted> {
    service.submit_statements(&space, asked).await.map(ok)
}

pub(super) async fn late_changes(
    service: Service,
    Names(space): Names<String>,
    QueryParams(query): QueryParams<LateQuery>,
) -> Answered<LateChanges> {
    service.late_changes(&space, query).await.map(ok)
}

pub(super) async fn readmit(
    service: Service,
    Names(space): Names<String>,
    JsonBody(asked): JsonBody<Readmit>,
) -> Answered<Readmit> {
    service.readmit(&space, asked).await.map(ok)
}

pub(super) async fn export(service: Service, Names(space): Names<String>) -> Answered<CharterExport> {
    service.export_charter(&space).await.map(ok)
}
