//! Loads or creates the identity in a data directory, whether or not its node is running.

use std::path::Path;

use starling_api::ExitCode as Exit;
use starling_crdt::base::id::AuthorKey;
use starling_node::identity::{self, IdentityError};

use super::store_path;
use crate::terminal::failure::Failure;

/// Returns the identity's public key, or `None` if there is no identity yet.
pub(crate) fn known(directory: &Path) -> Result<Option<AuthorKey>, Failure> {
    Ok(identity::load(directory).map_err(refused)?.map(|identity| identity.key()))
}

/// Returns the identity's public key, creating the directory and identity if needed. Fails if a store exists without an
/// identity.
pub(crate) fn known_or_made(directory: &Path) -> Result<AuthorKey, Failure> {
    if known(directory)?.is_none() && store_path(directory).exists() {
        return Err(gone());
    }
    identity::load_or_make(directory).map(|identity| identity.key()).map_err(refused)
}

/// Returns the failure for a store without an identity. A new key would make it a different node.
pub(crate) fn gone() -> Failure {
    Failure::new(Exit::NotFound, "no-identity", "the data directory has a store but no identity.pem").next(
        "restore identity.pem from a backup; otherwise `starling up` creates a new identity, which \
         needs a ticket",
    )
}

/// Returns the libp2p peer ID of a key.
pub(crate) fn peer_id(key: &AuthorKey) -> String {
    starling_node::network::address::peer_id_text(key)
}

pub(crate) fn refused(error: IdentityError) -> Failure {
    let exit = match error {
        IdentityError::OpenToOthers { .. } => Exit::NotAllowed,
        _ => Exit::Failed,
    };
    Failure::new(exit, "identity-unusable", "cannot load this node's identity").caused_by(&error)
}
