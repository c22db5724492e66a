//! Reads which spaces a store holds, and the number of its last commit.

use std::collections::BTreeMap;

use starling_crdt::base::id::SpaceId;
use starling_crdt::base::limits::SPACES_MAX;
use starling_crdt::charter::Genesis;
use starling_crdt::store::tables::{META_KEY, MetaRecord, SpaceRecord, record};
use starling_crdt::store::{KeyRange, StoreError, StoreRead, Table};

/// 0 for a new store.
pub(crate) fn last_commit(store: &dyn StoreRead) -> Result<u64, StoreError> {
    let meta: Option<MetaRecord> =
        store.value(Table::Meta, META_KEY)?.map(|value| record(&value, "meta record")).transpose()?;
    Ok(meta.map_or(0, |meta| meta.commit))
}

/// The name of each space. Those in `known` are not decoded again.
pub(crate) fn space_names(
    store: &dyn StoreRead,
    known: &BTreeMap<SpaceId, String>,
) -> Result<BTreeMap<SpaceId, String>, StoreError> {
    let mut present = BTreeMap::new();
    for (key, value) in store.rows(Table::Spaces, KeyRange::ALL, SPACES_MAX)? {
        let id = SpaceId::from_slice(&key)
            .ok_or_else(|| StoreError::Corrupt("a key of the spaces is malformed".to_owned()))?;
        let name = match known.get(&id) {
            Some(name) => name.clone(),
            None => {
                let stored: SpaceRecord = record(&value, "space record")?;
                let genesis: Genesis = record(&stored.genesis, "genesis")?;
                genesis.name().as_str().to_owned()
            }
        };
        present.insert(id, name);
    }
    Ok(present)
}
