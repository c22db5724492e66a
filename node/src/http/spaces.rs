//! Routes for spaces and their members.

use axum::http::{StatusCode, request::Parts};
use starling_api::{
    Code, Problem,
    compare::{Compare, CompareQuery, ComparedList},
    member::{FullWait, MemberList, MemberQuery, WaitQuery, Waited},
    space::{
        CreateInvite, CreateSpace, Invite, Join, JoinState, Joined, LeaveQuery, Space, SpaceLeft, SpaceList,
    },
};

use super::{
    answer::{JsonBody, JsonResponse, JsonResult, PathParams, QueryParams, ok},
    input,
};
use crate::service::Service;

pub(super) async fn list(service: Service) -> JsonResult<SpaceList> {
    service.spaces().await.map(ok)
}

pub(super) async fn show(service: Service, PathParams(space): PathParams<String>) -> JsonResult<Space> {
    service.space(&space).await.map(ok)
}

pub(super) async fn create(
    service: Service,
    parts: Parts,
    JsonBody(request): JsonBody<CreateSpace>,
) -> JsonResult<Space> {
    if input::request_id(&parts)?.is_some() {
        let problem = Problem::new(Code::BadRequest, "creating a space does not support Idempotency-Key");
        return Err(problem
            .with_hint("remove the header; after a lost response, list the spaces before retrying")
            .into());
    }
    Ok(JsonResponse(StatusCode::CREATED, service.create_space(request).await?))
}

pub(super) async fn leave(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<LeaveQuery>,
) -> JsonResult<SpaceLeft> {
    service.leave_space(&space, query).await.map(ok)
}

pub(super) async fn invite(
    service: Service,
    PathParams(space): PathParams<String>,
    JsonBody(request): JsonBody<CreateInvite>,
) -> JsonResult<Invite> {
    Ok(JsonResponse(StatusCode::CREATED, service.invite(&space, request).await?))
}

pub(super) async fn join(service: Service, JsonBody(request): JsonBody<Join>) -> JsonResult<Joined> {
    let joined = service.join(request).await?;
    Ok(JsonResponse(
        if joined.state == JoinState::Joined { StatusCode::OK } else { StatusCode::ACCEPTED },
        joined,
    ))
}

pub(super) async fn members(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<MemberQuery>,
) -> JsonResult<MemberList> {
    service.members(&space, &query).await.map(ok)
}

pub(super) async fn wait(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<WaitQuery>,
    JsonBody(request): JsonBody<FullWait>,
) -> JsonResult<Waited> {
    let answer = service.wait(&space, request, query).await?;
    Ok(JsonResponse(if answer.satisfied { StatusCode::OK } else { StatusCode::ACCEPTED }, answer))
}

pub(super) async fn compare(
    service: Service,
    PathParams(space): PathParams<String>,
    QueryParams(query): QueryParams<CompareQuery>,
    JsonBody(request): JsonBody<Compare>,
) -> JsonResult<ComparedList> {
    service.compare(&space, query.prefix.as_deref(), request).await.map(ok)
}
