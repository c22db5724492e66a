//! Request and response types for the remote API's bearer tokens. A token is valid only on the node that created it.

use serde::{Deserialize, Serialize};

use crate::space::Role;

/// The lifetime of a token whose request states none: 90 days.
pub const LIFETIME_DEFAULT_S: u64 = 90 * 24 * 60 * 60;

/// A request for a new token. Its `Debug` form omits the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CreateToken {
    /// A unique name: up to 64 ASCII letters, digits, `.`, `_` and `-`, starting with a letter or digit.
    pub name: String,
    /// The holder's role.
    pub role: Role,
    /// Limits it to one space, by name or ID. Default: the node's only space. A node with none or several needs
    /// this, `spaces` or `whole_node`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub space: Option<String>,
    /// Limits it to the spaces whose names match this pattern, such as `shop-*`, also those added later.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub spaces: Option<String>,
    /// Covers all spaces, and node-wide requests such as the status and backups.
    // Only for 0.8.0: it is sent even if false, so that such a node refuses the request and does not misread it.
    #[serde(default)]
    pub whole_node: bool,
    /// Limits it to documents whose names start with this. It ends in `/`, or in `*` for plain text.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Its lifetime in seconds: 90 days if absent, and unlimited from 4294967295 on.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub expires_in_s: Option<u64>,
    /// A secret that another node generated, so that both accept it. Default: a new one.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub secret: Option<String>,
}

impl std::fmt::Debug for CreateToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreateToken")
            .field("name", &self.name)
            .field("role", &self.role)
            .finish_non_exhaustive()
    }
}

impl CreateToken {
    /// A token for the node's only space that expires in 90 days.
    #[must_use]
    pub fn new(name: impl Into<String>, role: Role) -> Self {
        Self {
            name: name.into(),
            role,
            space: None,
            spaces: None,
            whole_node: false,
            prefix: None,
            expires_in_s: None,
            secret: None,
        }
    }

    /// Returns true if it names a space, a pattern or the whole node.
    #[must_use]
    pub fn has_scope(&self) -> bool {
        self.space.is_some() || self.spaces.is_some() || self.whole_node
    }
}

/// A token. Its `Debug` form omits the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Token {
    /// Its unique name.
    pub name: String,
    /// The holder's role.
    pub role: Role,
    /// The ID of the space it is limited to.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub space: Option<String>,
    /// The pattern of the space names it is limited to.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub spaces: Option<String>,
    /// The document prefix it is limited to.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub prefix: Option<String>,
    /// Expiry time, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub expires: Option<String>,
    /// The value for `Authorization: Bearer`. Returned only when the token is created.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub secret: Option<String>,
}

impl Token {
    /// A token with no optional fields.
    #[must_use]
    pub fn new(name: String, role: Role) -> Self {
        Self { name, role, space: None, spaces: None, prefix: None, expires: None, secret: None }
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Token").field("name", &self.name).field("role", &self.role).finish_non_exhaustive()
    }
}

/// The tokens of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TokenList {
    /// Sorted by name. Expired tokens stay listed until they are revoked.
    pub items: Vec<Token>,
}
