//! Items that only connect Starling's own crates. The compatibility guarantees do not cover them.

pub use crate::backoff::Backoff;
pub use crate::identity::tables::accepts_with_new_table;
pub use crate::replica::freshness::{Confirmation, FreshnessReport, Source};
pub use crate::retention::replaced_base_hash;
pub use crate::view::preview::{Preview, preview_readmission};

/// The `what` of the `Refusal::TooMany` for an erasure that must be planned again.
pub const OUTDATED_ERASURE: &str = crate::retention::OUTDATED_ERASURE;

/// Returns true if any run of this store may have issued a position. A run adds a 64-bit offset to the store's ID.
#[must_use]
pub fn is_of_store(position: crate::id::Position, store: crate::id::StoreId) -> bool {
    u64::try_from(u128::from_be_bytes(position.store.0).wrapping_sub(u128::from_be_bytes(store.0))).is_ok()
}

/// Returns true if any statement that admitted `key` gave it this name, even one that was struck.
#[must_use]
pub fn has_had_name(charter: &crate::charter::Charter, key: crate::id::AuthorKey, name: &str) -> bool {
    charter.names_of(key).any(|known| known.as_str() == name)
}

/// Returns the name of each space by its ID, and of each current member by its key.
#[must_use]
pub fn names<S: crate::store::Store>(
    replica: &crate::replica::Replica<S>,
) -> std::collections::BTreeMap<[u8; 32], crate::charter::Label> {
    replica.names()
}
