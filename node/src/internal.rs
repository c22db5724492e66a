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

/// The name under which the node of a data directory last ran.
#[must_use]
pub fn last_name(directory: &std::path::Path) -> Option<String> {
    crate::storage::sync_record::last_name(directory)
}
