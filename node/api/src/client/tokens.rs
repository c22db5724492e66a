//! Using and managing bearer tokens.

use std::path::Path;

use hyper::{Method, header::HeaderValue};

use super::{Client, ClientError};
use crate::{
    route,
    space::EXPIRES_NEVER,
    text,
    token::{CreateToken, LIFETIME_DEFAULT_S, Token, TokenList},
};

#[derive(Clone, Debug)]
pub(super) struct Authorization {
    given: HeaderValue,
    file: Option<Box<Path>>,
}

impl Authorization {
    pub(super) fn header(&self) -> HeaderValue {
        // A pipe can be read only once.
        let file = self.file.as_deref().filter(|file| file.is_file());
        let secret = file.and_then(|file| text::read_file(file, text::TOKEN_BYTES_MAX).ok());
        let renewed =
            secret.filter(|secret| !secret.trim().is_empty()).and_then(|secret| bearer(&secret).ok());
        renewed.unwrap_or_else(|| self.given.clone())
    }
}

fn bearer(secret: &str) -> Result<HeaderValue, ClientError> {
    let mut value = HeaderValue::try_from(format!("Bearer {}", secret.trim_start_matches('\u{feff}').trim()))
        .map_err(|_| ClientError::BadRequest("the token must be a single line of text".to_owned()))?;
    value.set_sensitive(true);
    Ok(value)
}

// Only for 0.8.0: there, no scope means the whole node, and no lifetime means never.
fn for_last_release(token: &CreateToken) -> serde_json::Value {
    let lifetime = token.expires_in_s.unwrap_or(LIFETIME_DEFAULT_S);
    serde_json::json!({
        "name": token.name, "role": token.role, "space": token.space, "spaces": token.spaces, "prefix": token.prefix,
        "expires_in_s": (lifetime < EXPIRES_NEVER).then_some(lifetime), "secret": token.secret,
    })
}

impl Client {
    /// Sends this token with every request. Surrounding white space is ignored.
    ///
    /// # Errors
    /// [`ClientError::BadRequest`] if it cannot be sent in a header.
    pub fn with_token(mut self, secret: &str) -> Result<Self, ClientError> {
        self.authorization = Some(Authorization { given: bearer(secret)?, file: None });
        Ok(self)
    }

    /// Reads this file before each request, so that a watch reconnects with a renewed token. The token that was given
    /// to [`Client::with_token`] is used while the file has none.
    ///
    /// The compatibility guarantees do not cover this method.
    #[doc(hidden)]
    #[must_use]
    pub fn renewing_token_from(mut self, file: &Path) -> Self {
        if let Some(authorization) = &mut self.authorization {
            authorization.file = Some(file.into());
        }
        self
    }

    /// Creates a token. Only this response contains its secret.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn create_token(&self, token: &CreateToken) -> Result<Token, ClientError> {
        match self.send_json(Method::POST, route::TOKENS, token).await {
            Err(ClientError::Refused(problem))
                if problem.unknown_field() == Some("whole_node") && token.has_scope() =>
            {
                self.send_json(Method::POST, route::TOKENS, &for_last_release(token)).await
            }
            answer => answer,
        }
    }

    /// Lists the node's tokens.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn tokens(&self) -> Result<TokenList, ClientError> {
        self.read_json(route::TOKENS).await
    }

    /// Revokes a token and ends its open watches.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn revoke_token(&self, name: &str) -> Result<Token, ClientError> {
        self.answer(self.request(Method::DELETE, &route::token(name))?).await
    }
}
