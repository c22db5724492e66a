//! Bearer authentication (RFC 6750), and the routes that manage tokens.

use axum::{
    extract::{Request, State},
    http::{StatusCode, header},
    middleware::Next,
    response::Response,
};
use starling_api::token::{CreateToken, Token, TokenList};

use super::answer::{JsonBody, JsonResponse, JsonResult, PathParams, ok};
use crate::service::{Service, ServiceError, unauthenticated};

/// Gives the request a service that is limited to its token's scope.
pub(super) async fn authenticate(
    State(service): State<Service>,
    mut request: Request,
    next: Next,
) -> Result<Response, ServiceError> {
    let header = request.headers_mut().remove(header::AUTHORIZATION);
    let (_, secret) = header
        .as_ref()
        .and_then(|value| value.to_str().ok()?.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        .ok_or_else(|| unauthenticated("this listener requires a bearer token"))?;
    request.extensions_mut().insert(service.authenticate(secret.trim())?);
    Ok(next.run(request).await)
}

pub(super) async fn create(service: Service, JsonBody(asked): JsonBody<CreateToken>) -> JsonResult<Token> {
    Ok(JsonResponse(StatusCode::CREATED, service.create_token(asked).await?))
}

pub(super) async fn list(service: Service) -> JsonResult<TokenList> {
    service.tokens().map(ok)
}

pub(super) async fn revoke(service: Service, PathParams(name): PathParams<String>) -> JsonResult<Token> {
    service.revoke_token(&name).await.map(ok)
}
