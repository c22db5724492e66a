//! Routes for spaces and their members.

use axum::http::{StatusCode, request::Parts};
use starling_api::{
    Code, Problem,
    compare::{Compare, ComparedList},
    member::{MemberList, Wait, Waited},
    space::{
        CreateInvite, CreateSpace, Invite, Join, JoinState, Joined, LeaveQuery, Space, SpaceLeft, SpaceList,
    },
};

use super::{
    answer::{Answer, Answered, JsonBody, Names, QueryParams, ok},
    input,
};
use crate::service::Service;

pub(super) async fn list(service: Service) -> Answered<SpaceList> {
    service.spaces().await.map(ok)
}

pub(super) async fn show(service: Service, Names(space): Names<String>) -> Answered<Space> {
    service.space(&space).await.map(ok)
}

pub(super) async fn create(
    service: Service,
    parts: Parts,
    JsonBody(asked): JsonBody<CreateSpace>,
) -> Answered<Space> {
    if input::request_id(&parts)?.is_some() {
        let problem = Problem::new(Code::BadRequest, "creating a space does not support Idempotency-Key");
        return Err(problem
            .with_hint("remove the header; after a lost response, list the spaces before retrying")
            .into());
    }
    Ok(Answer(StatusCode::CREATED, service.create_space(asked).await?))
}

pub(super) async fn leave(
    service: Service,
    Names(space): Names<String>,
    QueryParams(query): QueryParams<LeaveQuery>,
) -> Answered<SpaceLeft> {
    service.leave_space(&space, query).await.map(ok)
}

pub(super) async fn invite(
    service: Service,
    Names(space): Names<String>,
    JsonBody(asked): JsonBody<CreateInvite>,
) -> Answered<Invite> {
    Ok(Answer(StatusCode::CREATED, service.invite(&space, asked).await?))
}

pub(super) async fn join(service: Service, JsonBody(asked): JsonBody<Join>) -> Answered<Joined> {
    let joined = service.join(asked).await?;
    Ok(Answer(if joined.state == JoinState::Joined { StatusCode::OK } else { StatusCode::ACCEPTED }, joined))
}

pub(super) async fn members(service: Service, Names(space): Names<String>) -> Answered<MemberList> {
    service.members(&space).await.map(ok)
}

pub(super) async fn wait(
    service: Service,
    Names(space): Names<String>,
    JsonBody(asked): JsonBody<Wait>,
) -> Answered<Waited> {
    let waited = service.wait(&space, asked).await?;
    Ok(Answer(if waited.satisfied { StatusCode::OK } else { StatusCode::ACCEPTED }, waited))
}

pub(super) async fn compare(
    service: Service,
    Names(space): Names<String>,
    JsonBody(asked): JsonBody<Compare>,
) -> Answered<ComparedList> {
    service.compare(&space, asked).await.map(ok)
}
