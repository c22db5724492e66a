//! Garbage collection after a prune or an erasure: finds the blobs and incarnations that nothing refers to any more.

use std::collections::BTreeSet;

use crate::base::id::Actor;
use crate::history::Outline;
use crate::store::retention::{BlobId, Kind};
use crate::store::tables::{SpaceIndex, delta_key, frontier_key, record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};

#[derive(Debug, Default)]
pub(crate) struct Garbage {
    pub(crate) blobs: Vec<BlobId>,
    pub(crate) actors: BTreeSet<Actor>,
}

impl Garbage {
    /// `used` lists the blobs to keep besides the documents' bases.
    pub(crate) fn find(
        store: &dyn StoreRead,
        space: SpaceIndex,
        mut used: BTreeSet<BlobId>,
    ) -> Result<Self, StoreError> {
        let mut garbage = Self::default();
        Kind::Base.each(store, space, |_, row| {
            used.extend(record::<Outline>(row, "outline").into_iter().flat_map(|outline| outline.parts));
            Ok(())
        })?;
        Kind::Blob.each(store, space, |id, _| {
            garbage.blobs.extend(id.try_into().ok().map(BlobId).filter(|id| !used.contains(id)));
            Ok(())
        })?;
        let all = space.all();
        walk_prefix(store, Table::Incarnations, &all, |key, _| {
            garbage.actors.extend(Actor::from_slice(&key[all.len()..]));
            Ok(())
        })?;
        for table in [Table::Frontiers, Table::Forks] {
            walk_prefix(store, table, &all, |key, _| {
                let actor = if table == Table::Forks {
                    delta_key(key).map(|key| key.0)
                } else {
                    frontier_key(key).map(|key| key.1)
                };
                actor.map(|actor| garbage.actors.remove(&actor));
                Ok(())
            })?;
        }
        Ok(garbage)
    }
}
