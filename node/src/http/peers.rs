//! Routes for peers.

use axum::http::StatusCode;
use starling_api::peer::{AddPeer, BlockPeer, PeerAdded, PeerList, RemovePeer};

use super::answer::{JsonBody, JsonResponse, JsonResult, PathParams, QueryParams, ok};
use crate::service::{Service, ServiceError};

pub(super) async fn list(service: Service) -> JsonResult<PeerList> {
    service.peers().await.map(ok)
}

pub(super) async fn add(service: Service, JsonBody(request): JsonBody<AddPeer>) -> JsonResult<PeerAdded> {
    Ok(JsonResponse(StatusCode::ACCEPTED, service.add_peer(request).await?))
}

pub(super) async fn remove(
    service: Service,
    QueryParams(query): QueryParams<RemovePeer>,
) -> Result<StatusCode, ServiceError> {
    service.remove_peer(query).await.map(|()| StatusCode::NO_CONTENT)
}

pub(super) async fn block(
    service: Service,
    PathParams(peer): PathParams<String>,
    JsonBody(request): JsonBody<BlockPeer>,
) -> Result<StatusCode, ServiceError> {
    service.block_peer(&peer, request).await.map(|()| StatusCode::NO_CONTENT)
}

pub(super) async fn unblock(
    service: Service,
    PathParams(peer): PathParams<String>,
) -> Result<StatusCode, ServiceError> {
    service.unblock_peer(&peer).await.map(|()| StatusCode::NO_CONTENT)
}
