//! Timer-driven work: heartbeats, dials, sync sessions, cache eviction and store maintenance.
//!
//! An idle node sleeps: a component requests a wake-up only while it has work pending.

use super::core::{Core, SyncParts};
use super::step::Step;
use super::sync::first_sync;
use crate::time::Moment;

impl Core {
    /// Runs all work that is due.
    pub(super) fn tick(&mut self, step: &mut Step<'_>) {
        let now = step.now.monotonic;
        self.spaces.begin_tick(now);
        step.attempt(|step| self.admit_unblocked(step));
        self.sweep_tick(step);
        self.rekey_tick(step);
        step.attempt(|step| self.forks_tick(step));
        self.membership().tick(step);
        if let Some(memberships) = self.peers.update_members(step, &self.spaces) {
            for peer in Vec::from_iter(self.anti_entropy.peers().keys().copied()) {
                self.set_memberships(peer, memberships.get(&peer).copied().unwrap_or(0));
            }
        }
        self.peers.tick(step, &mut self.rng);
        self.server.tick(step, &self.spaces, &mut self.peers);
        let changed = first_sync::tick(
            step,
            self.identity.key(),
            &mut self.spaces,
            &mut self.anti_entropy,
            &self.peers,
        );
        self.sessions().sync_holders_soon(changed);
        self.retention_tick(step);
        self.sessions().reset_idle_backoff(now);
        step.attempt(|step| self.sessions().start_due(step));
        self.wait_tick(step);
        let (comparisons, mut context) = self.comparing(step);
        comparisons.tick(step, &mut context);
        self.entries.tick(step.now, &self.spaces, &mut self.notices);
        self.membership().send_membership_views(step);
        let is_well_connected = self.peers.policy().is_well_connected();
        let SyncParts { notices, mut sessions, .. } = self.sync_parts();
        notices.send(step, &mut sessions, is_well_connected);
        step.attempt(|step| self.purge.tick(step, &self.anti_entropy));
        step.attempt(|step| self.compaction.tick(step, &self.spaces, self.arrival, &self.anti_entropy));
        self.validation_tick(step);
        self.peers.persist(step, &mut self.spaces);
        // Documents loaded in this step count as used, so none that it still needs is evicted.
        self.documents.drop_idle(now);
        step.attempt(|step| self.request_ids.tick(step));
        // Heartbeats and gossip keys need another tick once the store is certain again.
        if !self.commit_uncertain {
            self.spaces.end_tick(now);
        }
    }

    /// Returns the earliest time at which a component has work due.
    pub(super) fn next_wakeup(&self) -> Moment {
        let presence = self.spaces.awake().filter_map(|space| space.presence.next_wakeup());
        presence
            .chain(self.spaces.next_timer())
            .chain(self.peers.wakeup(&self.spaces))
            .chain(self.waits.next_liveness_request())
            .chain(self.anti_entropy.wakeup(&self.spaces).filter(|_| !self.spaces.is_empty()))
            .chain(self.waits.wakeup(self.anti_entropy.peers()))
            .chain(self.spaces.awake().filter_map(|space| space.views.next_wakeup()))
            .chain(self.spaces.awake().any(|space| space.routes.has_unanswered()).then_some(self.now))
            .chain(self.comparisons.wakeup())
            .chain(self.entries.wakeup())
            .chain(self.compaction.wakeup(self.now, self.arrival, &self.anti_entropy))
            .chain(self.documents.wakeup())
            .chain(self.purge.wakeup(&self.anti_entropy))
            .chain(self.sweep_wakeup())
            .chain(self.forks_wakeup())
            .chain(self.retention_wakeup())
            .chain(self.server.has_fetches().then_some(self.now))
            .chain(self.request_ids.wakeup())
            .fold(Moment(u64::MAX), Moment::min)
    }
}
