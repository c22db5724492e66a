//! Stores peer addresses and member states, at a limited rate, and restores them at startup.

use std::time::Duration;

use super::Peers;
use crate::base::address::Address;
use crate::base::id::AuthorKey;
use crate::base::time::{Moment, Now};
use crate::protocol::membership::Everybody;
use crate::replica::members::stored::store_held;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::store::tables::{record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};

/// Sustained interval between writes of peer addresses, so that flapping peers cause few commits.
const PEERS_STORED_EVERY: Duration = Duration::from_secs(2);
/// Writes allowed ahead of that rate, so that a new address is normally durable in the step that learns it.
const PEERS_STORED_BURST: u32 = 8;
/// Key in [`Table::Meta`] of this node's highest heartbeat counter. It is stored with the members' states.
const HEARTBEAT_KEY: &[u8] = b"heartbeat";
/// Upper bound on the heartbeats that a node sends within [`MEMBERS_STORED_EVERY`].
const HEARTBEATS_UNSTORED_MAX: u64 = 1_000;
/// Delay before peers and member states are written again after a failed commit. It is long because every further
/// failure reloads the store.
const REWRITE_DELAY: Duration = Duration::from_secs(60);
/// Interval between writes of all member records. State changes are written sooner, with the peers. After a crash, a
/// member's other data can be stale by this much.
const MEMBERS_STORED_EVERY: Duration = Duration::from_secs(600);

pub(super) struct WriteSchedule {
    /// Earliest time for the next write of changed peers.
    peers_at: Moment,
    /// Time at which the writes so far would have been due at the sustained rate.
    sustained_at: Moment,
    /// Time of the next write of all member states.
    members_at: Moment,
}

impl WriteSchedule {
    pub(super) fn new(now: Moment) -> Self {
        Self { peers_at: now, sustained_at: now, members_at: now + MEMBERS_STORED_EVERY }
    }
}

impl Peers {
    /// Restores the peers, the seeds and this node's heartbeat counter.
    pub(crate) fn restore(
        &mut self,
        store: &dyn StoreRead,
        now: Now,
        seeds: &[Address],
        spaces: &mut Spaces,
    ) -> Result<(), StoreError> {
        walk_prefix(store, Table::Peers, &[], |key, value| {
            if let Some(peer) = AuthorKey::from_slice(key) {
                self.connect.restore_stored(now, peer, record(value, "peer record")?);
            }
            Ok(())
        })?;
        self.load_seeds(store, now.monotonic, seeds, spaces)?;
        load_heartbeat_counter(spaces, store)
    }

    /// Writes the peers and member states that are due.
    pub(crate) fn persist(&mut self, step: &mut Step<'_>, spaces: &mut Spaces) {
        let now = step.now.monotonic;
        if now >= self.writes.members_at {
            self.writes.members_at = now + MEMBERS_STORED_EVERY;
            store_members(spaces, step, Everybody::Too);
        }
        if now >= self.writes.peers_at && self.has_unstored(spaces) {
            let sustained_at = self.writes.sustained_at.max(now) + PEERS_STORED_EVERY;
            self.writes.sustained_at = sustained_at;
            self.writes.peers_at = now + sustained_at.since(now + PEERS_STORED_EVERY * PEERS_STORED_BURST);
            self.store_peers(step);
            store_members(spaces, step, Everybody::Not);
        } else if spaces.awake().any(|space| space.presence.has_new_version()) {
            store_members(spaces, step, Everybody::Not);
        }
    }

    /// Writes all changed peers and all member states, before a shutdown.
    pub(crate) fn persist_all(&mut self, step: &mut Step<'_>, spaces: &mut Spaces) {
        self.store_peers(step);
        store_members(spaces, step, Everybody::Too);
    }

    /// Schedules a rewrite of the peers, because the failed commit may have lost them.
    pub(crate) fn commit_failed(&mut self, now: Moment) {
        self.connect.forget_stored();
        self.writes.peers_at = now + REWRITE_DELAY;
    }

    pub(crate) fn wakeup(&self, spaces: &Spaces) -> Option<Moment> {
        let write = self.has_unstored(spaces).then_some(self.writes.peers_at);
        self.connect.next_wakeup().into_iter().chain(write).chain(self.removed.wakeup()).min()
    }

    fn has_unstored(&self, spaces: &Spaces) -> bool {
        self.connect.has_changed() || spaces.awake().any(|space| space.presence.is_dirty())
    }

    /// Stores the peers that changed since the last write.
    fn store_peers(&mut self, step: &mut Step<'_>) {
        for peer in self.connect.take_changed() {
            self.store_peer(step, peer);
        }
    }

    pub(crate) fn store_peer(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        match self.connect.stored(step.now, peer) {
            Some(known) => step.transaction.put(Table::Peers, peer.0.to_vec(), &known),
            None => step.transaction.remove(Table::Peers, peer.0.to_vec()),
        }
    }
}

/// Stores member states and this node's heartbeat counter.
fn store_members(spaces: &mut Spaces, step: &mut Step<'_>, everybody: Everybody) {
    if everybody == Everybody::Too {
        spaces.wake_all();
    }
    spaces.each_awake(|space| {
        for (member, seen) in space.presence.take_dirty(step.now, everybody) {
            store_held(step, &space.presence, space.index, member);
            let key = space.index.sighting(member);
            match seen {
                Some(seen) => step.transaction.put(Table::Sightings, key, &seen),
                // Only its last heartbeat names a former member that did not join with a ticket, such as a founder.
                None if space.charter.node_or_former(member).is_some_and(|former| former.name.is_none()) => {}
                None => step.transaction.remove(Table::Sightings, key),
            }
        }
    });
    let counter = spaces.values().map(|space| space.presence.own_counter()).max();
    if let Some(counter) = counter.filter(|_| !step.transaction.is_empty()) {
        step.transaction.put(Table::Meta, HEARTBEAT_KEY.to_vec(), &counter);
    }
}

/// Resumes the heartbeat counter above the previous run's. Otherwise, if the clock was set back, peers would prefer the
/// old heartbeats. If the stored counter is unreadable, the node relies on its peers to correct it.
fn load_heartbeat_counter(spaces: &mut Spaces, store: &dyn StoreRead) -> Result<(), StoreError> {
    let row = store.value(Table::Meta, HEARTBEAT_KEY)?;
    if let Some(counter) = row.and_then(|row| record::<u64>(&row, "heartbeat counter").ok()) {
        let floor = counter.saturating_add(HEARTBEATS_UNSTORED_MAX);
        spaces.values_mut().for_each(|space| space.presence.raise_own_counter(floor));
    }
    Ok(())
}
