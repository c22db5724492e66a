//! Routes for peers.

use axum::http::StatusCode;
use starling_api::peer::{AddPeer, BlockPeer, PeerAdded, PeerList, RemovePeer};

use super::answer::{Answer, Answered, JsonBody, Names, QueryParams, ok};
use crate::service::{Service, ServiceError};

pub(super) async fn list(service: Service) -> Answered<PeerList> {
    service.peers().await.map(ok)
}

pub(super) async fn add(service: Service, JsonBody(asked): JsonBody<AddPeer>) -> Answered<PeerAdded> {
    Ok(Answer(StatusCode::ACCEPTED, service.add_peer(asked).await?))
}

pub(super) async fn remove(
    service: Service,
    QueryParams(query): QueryParams<RemovePeer>,
) -> Result<StatusCode, ServiceError> {
    service.remove_peer(query).await.map(|()| StatusCode::NO_CONTENT)
}

pub(super) async fn block(
    service: Service,
    Names(peer): Names<String>,
    JsonBody(asked): JsonBody<BlockPeer>,
) -> Result<StatusCode, ServiceError> {
    service.block_peer(&peer, asked).await.map(|()| StatusCode::NO_CONTENT)
}

pub(super) async fn unblock(
    service: Service,
    Names(peer): Names<String>,
) -> Result<StatusCode, ServiceError> {
    service.unblock_peer(&peer).await.map(|()| StatusCode::NO_CONTENT)
}
