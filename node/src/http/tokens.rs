//! Bearer authentication (RFC 6750), and the routes that manage tokens.

use axum::{
    extract::{Request, State},
    http::{StatusCode, header},
    middleware::Next,
    response::Response,
};
use starling_api::token::{CreateToken, Token, TokenList};
use tokio::{sync::watch, time::sleep};

use super::{
    answer::{JsonBody, JsonResponse, JsonResult, PathParams, discard, ok},
    guard,
    limits::LAPSE_TIME_MAX,
};
use crate::service::{Service, ServiceError, unauthenticated};

/// The caller of the latest authenticated request on a connection. A proxy may use one connection for many tokens.
#[derive(Clone)]
pub(super) struct LatestCaller(watch::Sender<Option<Service>>);

impl LatestCaller {
    pub(super) fn none() -> Self {
        Self(watch::Sender::new(None))
    }

    /// Completes when the connection must be closed, because the caller's token lapsed a grace period ago. This ends
    /// every kind of request, including one whose client has stopped sending or reading.
    pub(super) async fn lapsed(&self) {
        let mut latest = self.0.subscribe();
        loop {
            let caller = latest.borrow_and_update().clone();
            let grace_ended = async {
                caller?.lapsed().await;
                sleep(LAPSE_TIME_MAX).await;
                Some(())
            };
            tokio::select! {
                biased;
                _ = latest.changed() => {}
                Some(()) = grace_ended => return,
            }
        }
    }
}

/// Gives the request a service that is limited to its token's scope, and counts it against the token's allowance.
pub(super) async fn authenticate(
    State(service): State<Service>,
    mut request: Request,
    next: Next,
) -> Result<Response, ServiceError> {
    let header = request.headers_mut().remove(header::AUTHORIZATION);
    let caller = header
        .as_ref()
        .and_then(|value| value.to_str().ok()?.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        .ok_or_else(|| unauthenticated("this listener requires a bearer token"))
        .and_then(|(_, secret)| service.authenticate(secret.trim()));
    let admitted = caller.and_then(|caller| {
        if let Some(LatestCaller(latest)) = request.extensions().get() {
            latest.send_replace(Some(caller.clone()));
        }
        Ok((guard::is_limited(&request).then(|| caller.begin_request()).transpose()?, caller))
    });
    let (_permits, caller) = match admitted {
        Ok(admitted) => admitted,
        Err(error) => {
            discard(request).await;
            return Err(error);
        }
    };
    request.extensions_mut().insert(caller);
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
