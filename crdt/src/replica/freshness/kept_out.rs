//! Tracks the documents that are stale here because the quota kept out their newer changes.
//!
//! Expiry skips these documents, and the stricter freshness checks fail while there are any. The list is stored.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};

use crate::base::id::{AuthorKey, DocumentName};
use crate::base::time::Moment;
use crate::history::{ItemKey, Items};
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::retention::Kind;
use crate::store::tables::{SpaceIndex, record};
use crate::store::{StoreError, StoreRead, Table};

/// By [`ItemKey::document`]. It has at most one entry for each stored document, and mirrors the stored rows.
#[derive(Default)]
pub(crate) struct KeptOut(BTreeMap<[u8; 8], Missing>);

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

impl KeptOut {
    pub(crate) fn load(store: &dyn StoreRead, index: SpaceIndex) -> Result<Self, StoreError> {
        let mut found = BTreeMap::new();
        Kind::KeptOut.each(store, index, |_, row| {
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

impl Space {
    /// Records that the quota kept out a change that `holder` has.
    pub(crate) fn keep_out(&mut self, step: &mut Step<'_>, holder: AuthorKey, (item, seq): (ItemKey, u64)) {
        let document = item.document();
        let first = self.items.range(item.first_of_document(), None).next();
        if first.is_some_and(|(key, _)| key.document() == document)
            && lacks(&self.items, (item, seq))
            && self.kept_out.0.get(&document).is_none_or(|known| !lacks(&self.items, (known.item, known.seq)))
        {
            let missing = Missing { item, seq, holder, since: step.now.monotonic };
            step.transaction.put(Table::Meta, Kind::KeptOut.key(self.index, &document), &missing);
            self.kept_out.0.insert(document, missing);
        }
    }

    /// Forgets the changes that have arrived, or that nobody offers any more. In a comparison that `began` then, `peer`
    /// was `ahead` in these documents.
    pub(super) fn review_kept_out(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        began: Moment,
        ahead: &BTreeSet<[u8; 8]>,
    ) {
        self.kept_out.0.retain(|document, missing| {
            let is_settled = !lacks(&self.items, (missing.item, missing.seq))
                || (missing.holder == peer && missing.since <= began && !ahead.contains(document))
                || !self.charter.is_member(missing.holder)
                || self.presence.write_off(missing.holder).is_some();
            if is_settled {
                step.transaction.remove(Table::Meta, Kind::KeptOut.key(self.index, document));
            }
            !is_settled
        });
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
