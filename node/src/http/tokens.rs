//! Bearer authentication (RFC 6750), and the routes that manage tokens.

use axum::{
    extract::Request,
    http::{HeaderMap, StatusCode, header},
};
use starling_api::{
    Code, route,
    token::{CreateToken, Token, TokenList},
};
use tokio::{sync::watch, time::sleep};

use super::{
    answer::{JsonBody, JsonResponse, JsonResult, PathParams, ok},
    guard,
    limits::LAPSE_TIME_MAX,
};
use crate::service::{Service, ServiceError, unauthenticated};

/// The caller of the latest request on a connection, if it had a token. A proxy may use one connection for many tokens.
#[derive(Clone)]
pub(super) struct LatestCaller(watch::Sender<Option<Service>>);

impl LatestCaller {
    pub(super) fn none() -> Self {
        Self(watch::Sender::new(None))
    }

    fn set(&self, caller: Option<Service>) {
        let has_token = caller.is_some();
        self.0.send_if_modified(|latest| std::mem::replace(latest, caller).is_some() || has_token);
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

/// What a listener serves to a request that has no token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WithoutToken {
    Everything,
    /// `/healthz` and `/readyz`, as on the monitoring listener.
    Probes,
    Nothing,
}

/// Gives the request the service of its caller. A token limits it to that token's scope and allowance, on every listener.
/// The request counts towards the allowance until the result is dropped.
pub(super) fn authenticate(
    service: &Service,
    without_token: WithoutToken,
    request: &mut Request,
) -> Result<Option<impl Sized + use<>>, ServiceError> {
    let token = bearer_token(request.headers());
    let has_token = token.is_some();
    let caller = match (token, without_token) {
        (Some(secret), WithoutToken::Everything) => service.authenticate(secret).map_err(needless_token),
        (Some(secret), _) => service.authenticate(secret),
        (None, WithoutToken::Everything) => Ok(service.clone()),
        (None, WithoutToken::Probes) if [route::HEALTH, route::READY].contains(&request.uri().path()) => {
            Ok(service.read_only())
        }
        (None, _) => Err(unauthenticated("this listener requires a bearer token")),
    }?;
    request.headers_mut().remove(header::AUTHORIZATION);
    if let Some(connection) = request.extensions().get::<guard::Connection>() {
        connection.caller.set(has_token.then(|| caller.clone()));
    }
    let permits = (has_token && guard::is_limited(request)).then(|| caller.begin_request()).transpose()?;
    request.extensions_mut().insert(caller);
    Ok(permits)
}

/// Returns the token that a request sends. A malformed one is returned as empty, so that it never counts as no token.
/// Basic credentials are for a proxy in front of the node.
fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    headers.get_all(header::AUTHORIZATION).iter().find_map(|value| {
        match value.to_str().unwrap_or_default().split_once(' ') {
            Some((scheme, _)) if scheme.eq_ignore_ascii_case("basic") => None,
            Some((scheme, secret)) if scheme.eq_ignore_ascii_case("bearer") => Some(secret.trim()),
            _ => Some(""),
        }
    })
}

/// The caller may not know that its environment holds a token, such as one for another node.
fn needless_token(error: ServiceError) -> ServiceError {
    let hint =
        "pass a token of this node, or none: check --token-file, STARLING_TOKEN_FILE and STARLING_TOKEN";
    match error.into_problem() {
        problem if problem.code == Code::NotAllowed => problem.with_hint(hint).into(),
        problem => problem.into(),
    }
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
