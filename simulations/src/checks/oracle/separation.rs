//! Checks property 35 on a simulated node: searches its store for rows of spaces of which it is not a member.

use std::collections::BTreeSet;

use starling_crdt::base::id::SpaceId;
use starling_crdt::store::tables::{SpaceRecord, named_key, record};
use starling_crdt::store::{StoreRead, Table};

use super::rows;
use crate::checks::properties::{Finding, separation};

/// Checks that every space, row and document in a node's store belongs to one of its `spaces`.
///
/// # Errors
/// A message if the store is unreadable.
pub(crate) fn check(
    node: usize,
    store: &dyn StoreRead,
    spaces: &BTreeSet<SpaceId>,
    is_own_document: impl Fn(&str) -> bool,
) -> Result<Option<Finding>, String> {
    let found = |what: &str| separation::stores(node, what);
    let mut prefixes = BTreeSet::new();
    for (id, value) in rows(store, Table::Spaces, &[])? {
        if !id.try_into().is_ok_and(|id| spaces.contains(&SpaceId(id))) {
            return Ok(Some(found("the key")));
        }
        let space: SpaceRecord = record(&value, "space record").map_err(|error| error.to_string())?;
        prefixes.insert(space.index.0.to_be_bytes());
    }
    for table in Table::OF_SPACES {
        for (key, _) in rows(store, table, &[])? {
            if !key.first_chunk().is_some_and(|index| prefixes.contains(index)) {
                return Ok(Some(found(table.name())));
            }
            if table == Table::Deltas
                && let Some((document, _)) = named_key(&key).filter(|(name, _)| !is_own_document(name))
            {
                return Ok(Some(found("changes").in_document(document)));
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use starling_crdt::base::codec::encode;
    use starling_crdt::base::id::{DocumentName, StoreId};
    use starling_crdt::store::tables::SpaceIndex;
    use starling_crdt::store::{MemoryStore, Store, WriteBatch};

    use super::*;

    #[test]
    fn a_foreign_space_row_or_document_is_found() {
        let own = SpaceId([1; 32]);
        let space =
            SpaceRecord { index: SpaceIndex(3), genesis: Vec::new(), epoch_key: [0; 32], ticket: None };
        let delta = |index, name| SpaceIndex(index).document_rows(&DocumentName::new(name).unwrap());
        for (table, key, expected) in [
            (Table::Deltas, delta(3, "own"), None),
            (Table::Deltas, delta(3, "other"), Some("changes")),
            (Table::Statements, SpaceIndex(4).all(), Some("statements")),
            (Table::Spaces, vec![2; 32], Some("the key")),
        ] {
            let mut store = MemoryStore::new(StoreId([0; 16]));
            let mut batch = WriteBatch::default();
            batch.put(Table::Spaces, own.0.to_vec(), encode(&space));
            batch.put(table, key, Vec::new());
            store.commit(&batch).unwrap();
            let found = check(0, &store, &BTreeSet::from([own]), |name| name == "own").unwrap();
            let expected = expected.map(|what| format!("stores {what} of a space that it is not in"));
            assert_eq!(found.map(|found| found.words), expected);
        }
    }
}
