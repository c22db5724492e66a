//! Routes that undo, revert and compare many documents.

use starling_api::{
    changes::AnnotationQuery,
    undo::{DiffPage, Revert, SpaceDiffQuery, Undo},
};

use super::{
    answer::{JsonBody, JsonResult, PathParams, QueryParams, ok},
    input,
};
use crate::service::Service;

pub(super) async fn undo(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<AnnotationQuery>,
    JsonBody(request): JsonBody<Undo>,
) -> JsonResult<DiffPage> {
    service.undo(&space, request, input::annotation(query.message, query.unit)?).await.map(ok)
}

pub(super) async fn revert(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<AnnotationQuery>,
    JsonBody(request): JsonBody<Revert>,
) -> JsonResult<DiffPage> {
    service.revert(&space, request, input::annotation(query.message, query.unit)?).await.map(ok)
}

pub(super) async fn diff(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<SpaceDiffQuery>,
) -> JsonResult<DiffPage> {
    service.space_diff(&space, query).await.map(ok)
}
