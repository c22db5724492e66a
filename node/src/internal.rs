//! Items that only connect Starling's own crates. The compatibility guarantees do not cover them.

pub use crate::config::allocator::configure_allocator;
pub use crate::service::{token_store::declared::TokenFile, tokens::declare_token};

/// Reads and verifies a bootstrap secret.
///
/// # Errors
/// The reason, which names the file and never quotes it.
pub fn read_bootstrap(path: &std::path::Path) -> Result<crate::bootstrap::Bootstrap, String> {
    crate::bootstrap::Bootstrap::read(path)
}

/// Verifies and loads the charter that a node has exported.
#[must_use]
pub fn exported_charter(
    export: &starling_api::charter::CharterExport,
) -> Option<starling_crdt::charter::Charter> {
    let template = starling_crdt::charter::Ticket::parse(&export.template).ok()?;
    crate::bootstrap::decode_charter(&template, export.statements.iter().map(String::as_str))
}

/// The name under which the node of a data directory last ran.
#[must_use]
pub fn last_name(directory: &std::path::Path) -> Option<String> {
    crate::storage::sync_record::last_name(directory)
}

/// Counts the unconfirmed documents of a space in the store of the stopped node `own`, if it can be read.
#[must_use]
pub fn unconfirmed(
    reader: &starling_crdt::view::Reader,
    space: starling_crdt::base::id::SpaceId,
    own: starling_crdt::base::id::AuthorKey,
) -> Option<starling_api::status::Unconfirmed> {
    let commit = starling_crdt::replica::confirmed_commit(reader, space, own).ok()?;
    crate::service::held::unconfirmed(reader, space, commit).ok()
}

/// Returns true if a stopped node's copy of a space has not synced since it was made or restored.
#[must_use]
pub fn awaits_sync(
    directory: &std::path::Path,
    reader: &starling_crdt::view::Reader,
    space: starling_crdt::base::id::SpaceId,
) -> bool {
    crate::storage::sync_record::awaits_sync(directory, reader, space)
}
