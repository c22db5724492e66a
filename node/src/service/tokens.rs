//! Creating, listing and revoking API tokens.

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::Timestamp;
use starling_api::{
    Code, Problem, prefix,
    space::{EXPIRES_NEVER, Role},
    token::{CreateToken, LIFETIME_DEFAULT_S, Token, TokenList},
};
use starling_crdt::base::id::SpaceId;
use starling_crdt::charter::{Label, Prefix};

use super::token_store::declared::TokenFile;
use super::{Service, ServiceError, access::Target, backend::random, refused};

const NAME_BYTES_MAX: usize = 64;
const SECRET_PREFIX: &str = "starling-token-";
const SECRET_BYTES: usize = 32;

impl Service {
    /// Creates a token. Only this result contains its secret.
    pub async fn create_token(&self, mut request: CreateToken) -> Result<Token, ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        let names = node.space_names()?;
        if !request.has_scope() {
            request.space = Some(only_space(&names)?.to_string());
        }
        let (mut token, secret) = prepare(request)?;
        let exact = token.spaces.take_if(|pattern| names.values().any(|name| name == pattern));
        if let Some(space) = token.space.take().or(exact) {
            token.space = Some(self.space(&space).await?.id);
        }
        let owner = node.clone();
        node.run_blocking(move |_| {
            owner.host.tokens.insert(token.clone(), &secret)?;
            tracing::info!(event = "token_created", name = token.name, role = %token.role, "API token created");
            token.secret = Some(secret);
            Ok(token)
        })
        .await?
    }

    /// The node's tokens, without their secrets.
    pub fn tokens(&self) -> Result<TokenList, ServiceError> {
        let mut list = TokenList::default();
        list.items = self.authorize(Role::Admin, Target::Node)?.host.tokens.list()?;
        Ok(list)
    }

    /// Revokes a token. Its open requests end. If the revocation cannot be stored, the call fails, but the token
    /// stays disabled and the node retries until it stops.
    pub async fn revoke_token(&self, name: &str) -> Result<Token, ServiceError> {
        let node = self.authorize(Role::Admin, Target::Node)?;
        let owner = node.clone();
        let name = name.to_owned();
        node.run_blocking(move |_| owner.host.tokens.revoke(&name, owner.host.stopping.clone())).await?
    }
}

/// Adds a token to a file, and returns it with its secret. The request must have a scope, and name a
/// space by its whole ID.
pub fn declare_token(file: &TokenFile<'_>, request: CreateToken) -> Result<Token, ServiceError> {
    let (mut token, secret) = prepare(request)?;
    file.insert(token.clone(), &secret)?;
    token.secret = Some(secret);
    Ok(token)
}

fn only_space(names: &BTreeMap<SpaceId, String>) -> Result<SpaceId, ServiceError> {
    if let [only] = Vec::from_iter(names.keys())[..] {
        return Ok(*only);
    }
    let detail = format!("the token needs a scope, because this node has {} spaces", names.len());
    Err(Problem::new(Code::BadRequest, detail).with_hint("set `space`, `spaces` or `whole_node`").into())
}

/// Validates a request, and returns the token and its secret. The space is not resolved.
fn prepare(request: CreateToken) -> Result<(Token, String), ServiceError> {
    let mut token = Token::new(valid_name(request.name)?, request.role);
    let scopes = [request.space.is_some(), request.spaces.is_some(), request.whole_node];
    if scopes.into_iter().filter(|is_given| *is_given).count() != 1 {
        return Err(refused(Code::BadRequest, "a token has only one of `space`, `spaces` and `whole_node`"));
    }
    if let Some(pattern) = &request.spaces {
        Label::new(pattern).map_err(|error| refused(Code::BadSpaceName, error.to_string()))?;
    }
    token.prefix = prefix::parse_optional(request.prefix.as_deref())?;
    if let Some(prefix) = &token.prefix {
        Prefix::new(prefix).map_err(|error| refused(Code::BadRequest, error.to_string()))?;
    }
    token.space = request.space;
    token.spaces = request.spaces;
    token.expires = match request.expires_in_s.unwrap_or(LIFETIME_DEFAULT_S) {
        EXPIRES_NEVER.. => None,
        seconds => Some(expiry(seconds)?),
    };
    Ok((token, request.secret.map_or_else(new_secret, valid_secret)?))
}

fn new_secret() -> Result<String, ServiceError> {
    let mut bytes = [0; SECRET_BYTES];
    random(&mut bytes)?;
    Ok(format!("{SECRET_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes)))
}

/// Refuses passwords, because the stored hash is fast and protects only a random secret.
fn valid_secret(secret: String) -> Result<String, ServiceError> {
    let bytes = secret.strip_prefix(SECRET_PREFIX).and_then(|text| URL_SAFE_NO_PAD.decode(text).ok());
    if bytes.is_some_and(|bytes| bytes.len() == SECRET_BYTES) {
        return Ok(secret);
    }
    let problem = Problem::new(Code::BadRequest, "the secret is not one that a node generated");
    Err(problem.with_hint("use the output of `starling token create` on the first node").into())
}

fn valid_name(name: String) -> Result<String, ServiceError> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if is_plain && name.len() <= NAME_BYTES_MAX && name.starts_with(char::is_alphanumeric) {
        return Ok(name);
    }
    let rule = "ASCII letters, digits, `.`, `_` and `-`, starting with a letter or digit";
    Err(refused(Code::BadRequest, format!("a token name has up to {NAME_BYTES_MAX} {rule}")))
}

fn expiry(seconds: u64) -> Result<String, ServiceError> {
    let time = Timestamp::now().checked_add(Duration::from_secs(seconds));
    time.map(|time| format!("{time:.3}"))
        .map_err(|_| refused(Code::BadRequest, "the token's lifetime is too long"))
}
