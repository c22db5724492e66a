//! Records of when this node received each charter statement, used to reject the joins that followed a stolen secret.
//!
//! Joins with a bootstrap secret do not cite each other, and the joining host chooses their time. Only the order of
//! arrival shows which ones came after a theft. Statements that arrive in a node's first sync have no such record.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::base::id::StatementId;
use crate::base::time::WallTime;
use crate::store::tables::{SpaceIndex, first_seen_key, record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};

/// The arrival of a statement on this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
#[non_exhaustive]
pub struct FirstSeen {
    /// The commit that stored it.
    #[n(0)]
    pub commit: u64,
    /// This node's clock at that time.
    #[n(1)]
    pub time: WallTime,
}

/// Reads the recorded arrivals of a space's statements. Damaged rows are skipped.
///
/// # Errors
/// [`StoreError`] if the store cannot be read.
pub fn first_seen(
    store: &dyn StoreRead,
    index: SpaceIndex,
) -> Result<BTreeMap<StatementId, FirstSeen>, StoreError> {
    let prefix = first_seen_key(&index.all());
    let mut found = BTreeMap::new();
    walk_prefix(store, Table::Meta, &prefix, |key, row| {
        found.extend(StatementId::from_slice(&key[prefix.len()..]).zip(record(row, "arrival record").ok()));
        Ok(())
    })?;
    Ok(found)
}
