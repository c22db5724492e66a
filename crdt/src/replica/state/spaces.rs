//! The map of the spaces that this node holds, which also tracks the ones that have work to do.
//!
//! A hub has thousands, and a step concerns few. A space therefore *sleeps* until it is borrowed mutably or one of its
//! timers is due, and the work of each step visits only the spaces that are awake.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::space::Space;
use crate::replica::interface::refusal::Refusal;

use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::Moment;
use crate::charter::Label;
use crate::store::tables::SpaceIndex;

/// The spaces by ID, and the allocator of their store indexes.
#[derive(Default)]
pub(crate) struct Spaces {
    by_id: BTreeMap<SpaceId, Space>,
    /// This process never reuses an index, because caches are keyed by it.
    next_index: u32,
    /// The spaces that are awake, each with a flag that is set if it may have changed since the tick began.
    awake: BTreeMap<SpaceId, bool>,
    /// The other spaces, each with the time of its next timer.
    asleep: BTreeMap<SpaceId, Moment>,
    timers: BTreeSet<(Moment, SpaceId)>,
    /// The sum of the fingerprints of the spaces that are asleep.
    asleep_fingerprint: u64,
}

fn fingerprint(space: &Space) -> u64 {
    u64::from_be_bytes(space.charter.fingerprint()).wrapping_add(space.items.fingerprint())
}

impl Spaces {
    fn wake(&mut self, id: SpaceId) {
        if let Some((due, space)) = self.asleep.remove(&id).zip(self.by_id.get(&id)) {
            self.timers.remove(&(due, id));
            self.asleep_fingerprint = self.asleep_fingerprint.wrapping_sub(fingerprint(space));
        }
        if self.by_id.contains_key(&id) {
            self.awake.insert(id, true);
        }
    }

    /// Wakes every space, after a change outside them that their work depends on.
    pub(crate) fn wake_all(&mut self) {
        self.awake = self.by_id.keys().map(|id| (*id, true)).collect();
        (self.asleep, self.timers, self.asleep_fingerprint) = Default::default();
    }

    /// Wakes the spaces whose timers are due.
    pub(crate) fn begin_tick(&mut self, now: Moment) {
        while let Some((_, id)) = self.timers.first().copied().filter(|(due, _)| *due <= now) {
            self.wake(id);
        }
        self.awake.values_mut().for_each(|is_changed| *is_changed = false);
    }

    /// Lets the spaces sleep that the whole tick has seen in their present state, and that have no work before a timer.
    pub(crate) fn end_tick(&mut self, now: Moment) {
        self.awake.retain(|id, is_changed| {
            let Some(space) = self.by_id.get(id).filter(|_| !*is_changed) else { return true };
            let Some(due) = space.idle_until(now) else { return true };
            self.asleep.insert(*id, due);
            self.timers.insert((due, *id));
            self.asleep_fingerprint = self.asleep_fingerprint.wrapping_add(fingerprint(space));
            false
        });
    }

    /// The earliest timer of a space that is asleep.
    pub(crate) fn next_timer(&self) -> Option<Moment> {
        self.timers.first().map(|(due, _)| *due)
    }

    pub(crate) fn awake(&self) -> impl Iterator<Item = &Space> {
        self.awake.keys().filter_map(|id| self.by_id.get(id))
    }

    /// Borrows a space that is awake for one component's periodic work. It does not keep the space awake.
    pub(crate) fn for_tick(&mut self, id: &SpaceId) -> Option<&mut Space> {
        self.by_id.get_mut(id).filter(|_| self.awake.contains_key(id))
    }

    /// Like [`Self::for_tick`], for each space that is awake.
    pub(crate) fn each_awake(&mut self, mut work: impl FnMut(&mut Space)) {
        for id in self.awake.keys() {
            self.by_id.get_mut(id).into_iter().for_each(&mut work);
        }
    }

    /// Changes whenever the statements or items of any space do.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.awake().map(fingerprint).fold(self.asleep_fingerprint, u64::wrapping_add)
    }

    pub(crate) fn get_mut(&mut self, id: &SpaceId) -> Option<&mut Space> {
        self.wake(*id);
        self.by_id.get_mut(id)
    }

    pub(crate) fn entry(&mut self, id: SpaceId) -> Entry<'_, SpaceId, Space> {
        self.wake(id);
        self.by_id.entry(id)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Space> {
        self.wake_all();
        self.by_id.values_mut()
    }

    pub(crate) fn insert(&mut self, space: Space) {
        self.remove(&space.id);
        self.awake.insert(space.id, true);
        self.by_id.insert(space.id, space);
    }

    pub(crate) fn remove(&mut self, id: &SpaceId) -> Option<Space> {
        self.wake(*id);
        self.awake.remove(id);
        self.by_id.remove(id)
    }

    pub(crate) fn replace(&mut self, spaces: BTreeMap<SpaceId, Space>) {
        self.by_id = spaces;
        self.wake_all();
    }

    /// Looks up the space of a local request.
    pub(crate) fn require(&self, id: SpaceId) -> Result<&Space, Refusal> {
        self.get(&id).ok_or(Refusal::UnknownSpace(id))
    }

    pub(crate) fn require_mut(&mut self, id: SpaceId) -> Result<&mut Space, Refusal> {
        self.get_mut(&id).ok_or(Refusal::UnknownSpace(id))
    }

    /// Returns the space if `peer` is a member of it that this node does not refuse.
    pub(crate) fn shared_with(&self, peer: AuthorKey, id: SpaceId) -> Option<&Space> {
        self.get(&id).filter(|space| space.is_shared_with(peer))
    }

    pub(crate) fn by_index(&self, index: SpaceIndex) -> Option<&Space> {
        self.values().find(|space| space.index == index)
    }

    /// A node's name, from its heartbeat or else its charter. The space `first` is tried before the others.
    pub(crate) fn name_of(&self, key: AuthorKey, first: Option<SpaceId>) -> Option<Label> {
        first.and_then(|id| self.get(&id)).into_iter().chain(self.values()).find_map(|space| {
            let announced = space.presence.member(key).and_then(|sighting| sighting.heartbeat.as_ref());
            announced
                .map(|heartbeat| heartbeat.facts.name.clone())
                .or_else(|| space.charter.member(key)?.name)
        })
    }

    /// The spaces of which `key` is a member.
    pub(crate) fn of_member(&self, key: AuthorKey) -> impl Iterator<Item = &Space> {
        self.values().filter(move |space| space.charter.is_member(key))
    }

    /// Returns the index for a new space, or `None` if all are used up.
    pub(crate) fn allocate_index(&mut self) -> Option<SpaceIndex> {
        let next = self.next_index.checked_add(1)?;
        Some(SpaceIndex(std::mem::replace(&mut self.next_index, next)))
    }

    /// Keeps `allocate_index` above the held spaces and `others`.
    pub(crate) fn reserve_indexes(&mut self, others: impl Iterator<Item = SpaceIndex>) {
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
