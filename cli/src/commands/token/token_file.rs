//! `starling token --file`: edits a file of declared tokens without a node.

use std::path::Path;

use starling_api::internal::secrets::shown_path;
use starling_api::token::{CreateToken, Token, TokenList};
use starling_crdt::base::id::SpaceId;
use starling_node::internal::{TokenFile, declare_token, read_bootstrap};

use crate::terminal::failure::Failure;

pub(crate) fn create(file: &Path, request: CreateToken) -> Result<Token, Failure> {
    Ok(declare_token(&TokenFile(file), request)?)
}

pub(crate) fn list(file: &Path) -> Result<TokenList, Failure> {
    file.metadata()
        .map_err(|error| Failure::usage(format!("cannot read {}", shown_path(file))).caused_by(&error))?;
    let mut list = TokenList::default();
    list.items = TokenFile(file).list()?;
    Ok(list)
}

pub(crate) fn revoke(file: &Path, name: &str) -> Result<Token, Failure> {
    Ok(TokenFile(file).remove(name)?)
}

/// The ID of a token's space. A name alone is refused, because another space could take it.
pub(crate) fn space_id(selected: Option<&str>, bootstrap: Option<&Path>) -> Result<String, Failure> {
    let id = match bootstrap {
        Some(path) => Some(read_bootstrap(path).map_err(Failure::usage)?.ticket().genesis.space_id()),
        None => selected.and_then(|text| text.parse::<SpaceId>().ok()),
    };
    id.map(|id| id.to_string()).ok_or_else(|| {
        Failure::usage("cannot tell which space the token is for")
            .because("without a node, a space's name cannot be looked up")
            .next("give its secret with --bootstrap FILE, or its whole ID with --space")
    })
}
