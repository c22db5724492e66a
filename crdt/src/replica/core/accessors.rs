//! The settings and figures of a replica, which the shell uses between steps.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::id::{AuthorKey, SpaceId};
use crate::charter::Label;
use crate::protocol::gossip::MessageValidator;
use crate::replica::Replica;
use crate::replica::documents::cache::Memory;
use crate::replica::documents::loads::job::Load;
use crate::replica::freshness::SeedHost;
use crate::replica::interface::recovery::AwaitedSync;
use crate::store::{Store, StoreRead};

impl<S: Store> Replica<S> {
    /// Returns the estimated memory use in bytes, excluding the store.
    pub fn memory(&self) -> Memory {
        self.core.documents.memory()
    }

    /// Sets the memory budget in bytes for the replica's own built documents. The default is half of
    /// [`crate::base::limits::DOCUMENTS_BYTES_MAX`].
    ///
    /// History indexes take about half as much memory. Their budget is half of `bytes_max` or
    /// [`crate::base::limits::HISTORIES_BYTES_MAX`], whichever is larger.
    pub fn set_memory_budget(&mut self, bytes_max: usize) {
        self.core.documents.set_budget(bytes_max);
    }

    /// Sets the memory budget in bytes for history indexes. Call it after [`Self::set_memory_budget`], which also sets it.
    pub fn bound_histories(&mut self, bytes_max: usize) {
        self.core.documents.set_histories_budget(bytes_max);
    }

    /// Returns the estimated bytes of the sync items, which stay in memory: one for each document and actor.
    pub fn index_bytes(&self) -> u64 {
        self.core.spaces.values().map(|space| space.items.approximate_bytes()).sum()
    }

    /// Gives this run's commits positions that no copy of the store shares; see [`crate::store::Timeline`].
    /// Call it once after opening, with a random nonce.
    pub fn begin_run(&mut self, nonce: u32) {
        let last_commit = self.core.last_commit();
        self.core.timeline.begin_run(last_commit, nonce);
    }

    /// Makes this a leaf, which connects to its hubs only and follows no other member's liveness. Call it once
    /// after opening.
    pub fn set_leaf(&mut self) {
        self.core.peers.set_leaf();
        self.core.anti_entropy.set_leaf();
    }

    /// Makes a keeper prune without asking the others. Tests use it to make rival baselines.
    pub fn prune_without_other_keepers(&mut self) {
        self.core.waits.skip_keepers();
    }

    /// Reports a change of one member as [`Output::Member`](crate::replica::Output::Member), in place of the lists of
    /// all members.
    pub fn report_single_members(&mut self) {
        self.core.peers.report_single_members();
    }

    /// Like [`Self::set_leaf`], and also starts periodic syncs and redials less often.
    pub fn set_metered(&mut self) {
        self.set_leaf();
        self.core.peers.set_metered();
        self.core.anti_entropy.set_metered();
    }

    /// Like [`LocalRequest::AwaitSync`](crate::replica::LocalRequest::AwaitSync), for a stored space. Call it after
    /// opening, so that it precedes every peer's request.
    pub fn await_sync(&mut self, space: SpaceId, awaited: AwaitedSync) {
        self.core.spaces.entry(space).and_modify(|space| space.freshness.begin(self.core.now, awaited));
    }

    /// Groups the configured seeds by host. Without this call, each is a host of its own.
    pub fn set_seed_hosts(&mut self, hosts: Vec<SeedHost>) {
        self.core.peers.set_seed_hosts(hosts);
    }

    /// Takes the slow document loads, to run on other threads. After the first call, the shell must call this after
    /// every step. If it is never called, steps load documents inline.
    pub fn take_loads(&mut self) -> Vec<Load> {
        self.core.loads.take()
    }

    /// Returns the number of existing documents and the number of changes, summed over all spaces.
    pub fn held(&self) -> (u64, u64) {
        self.core.spaces.values().fold((0, 0), |(documents, changes), space| {
            (documents + space.totals.documents, changes + space.totals.changes)
        })
    }

    /// The name of each space and member. A name from a heartbeat takes precedence over one from a charter.
    pub fn names(&self) -> BTreeMap<[u8; 32], Label> {
        let mut names = BTreeMap::from([(self.key().0, self.core.options.name.clone())]);
        for space in self.core.spaces.values() {
            names.insert(space.charter.space().0, space.charter.genesis().name().clone());
            for (key, sighting) in space.presence.members() {
                if let Some(heartbeat) = &sighting.heartbeat {
                    names.insert(key.0, heartbeat.facts.name.clone());
                } else if !names.contains_key(&key.0) {
                    names.extend(space.charter.member(key).and_then(|member| Some((key.0, member.name?))));
                }
            }
        }
        names
    }

    /// The last commit of this replica that a member is known to have held.
    pub fn held_commit(&self, space: crate::base::id::SpaceId, member: AuthorKey) -> Option<u64> {
        Some(self.core.spaces.get(&space)?.presence.held(self.core.now, member)?.0)
    }

    /// The number of connected peers, without removed nodes that are about to be disconnected.
    pub fn peer_count(&self) -> usize {
        self.core.peers.removed.count_others(self.core.anti_entropy.peers())
    }

    /// The spaces from which this node was removed.
    pub fn revoked_spaces(&self) -> impl Iterator<Item = SpaceId> {
        self.core.spaces.values().filter(|space| space.charter.is_removed(self.key())).map(|space| space.id)
    }

    /// This node's key.
    pub fn key(&self) -> AuthorKey {
        self.core.identity.key()
    }

    /// Returns the stateless validator for incoming messages, which can run on any thread.
    pub fn validator(&self) -> MessageValidator {
        self.core.validator.clone()
    }

    /// Returns a read handle that other threads can use while the replica commits.
    pub fn store_reader(&self) -> Arc<dyn StoreRead> {
        self.store.reader()
    }

    /// The store.
    pub fn store(&self) -> &S {
        &self.store
    }
}
