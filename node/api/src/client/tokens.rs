//! Using and managing bearer tokens.

use hyper::{Method, header::HeaderValue};

use super::{Client, ClientError};
use crate::{
    route,
    token::{CreateToken, Token, TokenList},
};

impl Client {
    /// Sends this token with every request. Surrounding white space is ignored.
    ///
    /// # Errors
    /// [`ClientError::BadRequest`] if it cannot be sent in a header.
    pub fn with_token(mut self, secret: &str) -> Result<Self, ClientError> {
        let mut value = HeaderValue::try_from(format!("Bearer {}", secret.trim()))
            .map_err(|_| ClientError::BadRequest("the token must be a single line of text".to_owned()))?;
        value.set_sensitive(true);
        self.authorization = Some(value);
        Ok(self)
    }

    /// Creates a token. Only this response contains its secret.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn create_token(&self, token: &CreateToken) -> Result<Token, ClientError> {
        self.send_json(Method::POST, route::TOKENS, token).await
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
