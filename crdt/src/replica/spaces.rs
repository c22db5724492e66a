//! The spaces that this node holds.

use std::collections::BTreeMap;

use super::effect::Refusal;
use super::space::Space;

use crate::id::{AuthorKey, SpaceId};
use crate::store::tables::SpaceIndex;

/// The spaces by ID, and the allocator of their store indexes.
#[derive(Default)]
pub(super) struct Spaces {
    by_id: BTreeMap<SpaceId, Space>,
    /// This process never reuses an index, because caches are keyed by it.
    next_index: u32,
}

impl Spaces {
    /// Looks up the space of a local request.
    pub(super) fn require(&self, id: SpaceId) -> Result<&Space, Refusal> {
        self.get(&id).ok_or(Refusal::UnknownSpace(id))
    }

    pub(super) fn require_mut(&mut self, id: SpaceId) -> Result<&mut Space, Refusal> {
        self.get_mut(&id).ok_or(Refusal::UnknownSpace(id))
    }

    /// Returns the space if `peer` is a member of it.
    pub(super) fn shared_with(&self, peer: AuthorKey, id: SpaceId) -> Option<&Space> {
        self.get(&id).filter(|space| space.charter.is_member(peer))
    }

    pub(super) fn by_index(&self, index: SpaceIndex) -> Option<&Space> {
        self.values().find(|space| space.index == index)
    }

    /// The spaces of which `key` is a member.
    pub(super) fn of_member(&self, key: AuthorKey) -> impl Iterator<Item = &Space> {
        self.values().filter(move |space| space.charter.is_member(key))
    }

    /// Returns the index for a new space, or `None` if all are used up.
    pub(super) fn allocate_index(&mut self) -> Option<SpaceIndex> {
        let next = self.next_index.checked_add(1)?;
        Some(SpaceIndex(std::mem::replace(&mut self.next_index, next)))
    }

    /// Keeps `allocate_index` above the held spaces and `others`.
    pub(super) fn reserve_indexes(&mut self, others: impl Iterator<Item = SpaceIndex>) {
        let used = self.values().map(|space| space.index).chain(others);
        self.next_index = used.map(|index| index.0.saturating_add(1)).fold(self.next_index, u32::max);
    }
}

impl std::ops::Deref for Spaces {
    type Target = BTreeMap<SpaceId, Space>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl std::ops::DerefMut for Spaces {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.by_id
    }
}
