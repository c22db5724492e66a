//! Tracks the documents that are stale here because the quota kept out their newer changes.
//!
//! Expiry skips these documents, and the stricter freshness checks fail while there are any. The list is stored.

mod recording;

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::base::id::{AuthorKey, DocumentName};
use crate::base::time::Moment;
use crate::history::{ItemKey, Items};
use crate::store::retention::Kind;
use crate::store::tables::{SpaceIndex, record};
use crate::store::{StoreError, StoreRead};

/// By [`ItemKey::document`]. It has at most one entry for each stored document, and mirrors the stored rows.
#[derive(Default)]
pub(crate) struct OverQuota(BTreeMap<[u8; 8], Missing>);

#[derive(Encode, Decode)]
struct Missing {
    #[n(0)]
    item: ItemKey,
    #[n(1)]
    seq: u64,
    /// A member that has the change.
    #[n(2)]
    holder: AuthorKey,
    #[cbor(skip)]
    since: Moment,
}

pub(super) fn lacks(items: &Items, (item, seq): (ItemKey, u64)) -> bool {
    items.item(item).is_none_or(|held| held.tip.seq < seq)
}

impl OverQuota {
    pub(crate) fn load(store: &dyn StoreRead, index: SpaceIndex) -> Result<Self, StoreError> {
        let mut found = BTreeMap::new();
        Kind::OverQuota.each(store, index, |_, row| {
            found.extend(
                record(row, "refused change").map(|missing: Missing| (missing.item.document(), missing)),
            );
            Ok(())
        })?;
        Ok(Self(found))
    }

    pub(crate) fn contains(&self, name: &DocumentName) -> bool {
        self.0.contains_key(&ItemKey::range_of(name).0.document())
    }

    /// The first halves of the documents' item keys.
    pub(crate) fn documents(&self) -> impl Iterator<Item = u64> {
        self.0.keys().map(|document| u64::from_be_bytes(*document))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_fixed() {
        let missing =
            Missing { item: ItemKey([1; 16]), seq: 2, holder: AuthorKey([3; 32]), since: Moment(4) };
        assert_eq!(
            crate::base::codec::encode(&missing),
            [&[0x83, 0x50][..], &[1; 16], &[2, 0x58, 32], &[3; 32]].concat()
        );
    }
}
