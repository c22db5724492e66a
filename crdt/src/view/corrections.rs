//! Records which documents an older release may have shown with another value, at the same heads.
//!
//! Every commit rewrites the [`MetaRecord`]. This release adds its merge rules there, and a commit of an older one
//! drops them. So the row shows whether another release has written to the store since, also after a rollback.

use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use crate::base::id::ChangeHash;
use crate::document::SNAPSHOT_RULES;
use crate::store::cache::{self, Cache};
use crate::store::tables::{DocumentRecord, META_KEY, MetaRecord, SpaceIndex, Transaction, record};
use crate::store::{StoreError, StoreRead, Table};

/// A [`MetaRecord`] with the keys that release 0.8.0 has added.
#[derive(Clone, Copy, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct StoredMeta {
    #[n(0)]
    commit: u64,
    #[n(1)]
    arrival: u64,
    #[n(2)]
    #[cbor(default)]
    checked: u64,
    #[n(3)]
    rules: Option<u32>,
    #[n(4)]
    unexamined: Option<u64>,
}

impl StoredMeta {
    /// The row of a commit by this release. The documents up to the commit `unexamined` are still to be examined.
    #[must_use]
    pub fn new(MetaRecord { commit, arrival, checked }: MetaRecord, unexamined: u64) -> Self {
        let unexamined = Some(unexamined).filter(|commit| *commit > 0);
        Self { commit, arrival, checked, rules: Some(SNAPSHOT_RULES), unexamined }
    }
}

/// The last commit whose documents another release may have shown, and that this one has not examined; 0 if there is none.
pub(crate) fn unexamined(store: &dyn StoreRead) -> Result<u64, StoreError> {
    let Some(row) = store.value(Table::Meta, META_KEY)? else { return Ok(0) };
    let meta: StoredMeta = record(&row, "meta record")?;
    Ok(if meta.rules == Some(SNAPSHOT_RULES) { meta.unexamined.unwrap_or(0) } else { meta.commit })
}

fn key(space: SpaceIndex, heads: &[ChangeHash]) -> Vec<u8> {
    let digest = heads.iter().fold(Sha256::new(), |digest, head| digest.chain_update(head.0)).finalize();
    [Cache::Corrected.prefix(space).as_slice(), &digest].concat()
}

/// Records that the version with these heads may have had another value.
pub(crate) fn mark(transaction: &mut Transaction<'_>, space: SpaceIndex, heads: &[ChangeHash]) {
    let (key, value) = cache::seal(key(space, heads), &());
    transaction.put_bytes(Table::Meta, key, value);
}

/// Returns true if a client that knows a document's current heads may hold another value.
pub(crate) fn may_have_differed(
    store: &dyn StoreRead,
    space: SpaceIndex,
    record: &DocumentRecord,
) -> Result<bool, StoreError> {
    let is_unexamined = record.commit <= unexamined(store)?;
    Ok(is_unexamined || store.value(Table::Meta, &key(space, &record.heads))?.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec;

    #[test]
    fn older_releases_read_the_row_and_their_own_lacks_the_rules() {
        let meta = MetaRecord { commit: 6, arrival: 3, checked: 5 };
        let row = codec::encode(&StoredMeta { rules: Some(9), ..StoredMeta::new(meta, 2) });
        assert_eq!(row, [0xa5, 0, 6, 1, 3, 2, 5, 3, 9, 4, 2]);
        assert_eq!(record(&row, "meta record"), Ok(meta));
        assert_eq!(record::<StoredMeta>(&codec::encode(&meta), "meta record").unwrap().rules, None);
    }
}
