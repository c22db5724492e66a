//! Timer-driven work: heartbeats, dials, sync sessions, cache eviction and store maintenance.
//!
//! An idle node sleeps: a component requests a wake-up only while it has work pending.
//!
//! A tick visits only the spaces that are awake (see `state::spaces`).

use super::{Core, SyncParts};
use crate::base::time::Moment;
use crate::replica::authority::{forks, review};
use crate::replica::interface::output::LogEvent;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::replica::{freshness, retention};
use crate::store::StoreError;

impl Core {
    /// Runs all work that is due.
    pub(crate) fn tick(&mut self, step: &mut Step<'_>) {
        let now = step.now.monotonic;
        self.spaces.begin_tick(now);
        step.attempt(|step| self.admit_unblocked(step));
        self.sweep_tick(step);
        self.rekey_tick(step);
        step.attempt(|step| self.forks_tick(step));
        for space in self.membership().tick(step) {
            self.merge_tips(step, space);
        }
        if let Some(memberships) = self.peers.update_members(step, &self.spaces, self.anti_entropy.peers()) {
            crate::replica::authority::all_spaces::refusals::update(&mut self.spaces);
            memberships.into_iter().for_each(|(peer, count)| self.set_memberships(peer, count));
        }
        self.peers.tick(step, &mut self.rng, &self.spaces);
        self.peers.removed.tick(step, &self.spaces, self.anti_entropy.peers());
        self.server.tick(step, &self.spaces, &mut self.peers);
        let changed = freshness::tick::tick(
            step,
            self.identity.key(),
            &mut self.spaces,
            &mut self.anti_entropy,
            &mut self.peers,
        );
        self.sessions().sync_holders(changed);
        self.raising_tick(step);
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
        step.attempt(|step| {
            self.compaction.tick(
                step,
                &self.spaces,
                self.arrival,
                &self.anti_entropy,
                self.documents.values(),
                self.loads.is_enabled(),
            )
        });
        self.validation_tick(step);
        step.attempt(|step| self.documents.values().tick(step, &self.spaces, &mut self.loads));
        for correction in self.documents.values().corrections.take() {
            let Ok(mut writer) = self.document_writer(correction.space) else { continue };
            if let Err(error) = correction.report(&mut writer, step) {
                self.documents.values().corrections.skip();
                step.note(LogEvent::StoreFault { error });
            }
        }
        self.peers.persist(step, &mut self.spaces);
        // Documents loaded in this step count as used, so none that it still needs is evicted.
        self.documents.drop_idle(now);
        step.attempt(|step| self.request_ids.tick(step));
        // Heartbeats and gossip keys need another tick once the store is certain again.
        if !self.commit_uncertain {
            self.spaces.end_tick(now);
        }
    }

    /// Continues one space's sweep, which applies removals and forks to each document.
    fn sweep_tick(&mut self, step: &mut Step<'_>) {
        let now = step.now.monotonic;
        if self.sweep_wakeup().is_none_or(|due| due > now) {
            return;
        }
        let is_due = |space: &&Space| space.review.wakeup(now).is_some_and(|due| due <= now);
        let due = self.spaces.awake().find(is_due).map(|space| space.id);
        if let Some(mut writer) = due.and_then(|id| self.document_writer(id).ok()) {
            review::sweep_page(&mut writer, step);
        }
    }

    /// Sends pending fork proofs, and recovers at most one document per space.
    fn forks_tick(&mut self, step: &mut Step<'_>) -> Result<(), StoreError> {
        let now = self.now;
        let forked = self.spaces.awake().filter(|space| !space.forks.is_empty());
        for id in Vec::from_iter(forked.map(|space| space.id)) {
            let Some(space) = self.spaces.get_mut(&id) else { continue };
            space.send_proofs(step, &mut self.notices)?;
            for document in space.forks.take_newly_forked() {
                self.sessions().resync_document(now, id, &document);
            }
            if self.anti_entropy.after_backoff(now) <= now
                && let Ok(mut writer) = self.document_writer(id)
                && let Some(document) = forks::recover_next(&mut writer, step)?
            {
                self.sessions().resync_document(now, id, &document);
            }
        }
        Ok(())
    }

    /// Runs the retention work that is due, and schedules the sessions that it requests.
    fn retention_tick(&mut self, step: &mut Step<'_>) {
        let now = step.now.monotonic;
        if self.retention_wakeup().is_none_or(|due| due > now) {
            return;
        }
        let asks_keepers = self.waits.asks_keepers();
        let is_due = |space: &&Space| space.retention.wakeup(now).is_some_and(|due| due <= now);
        for id in Vec::from_iter(self.spaces.awake().filter(is_due).map(|space| space.id)) {
            if let Ok(mut writer) = self.document_writer(id)
                && let Some(peer) = retention::tick(&mut writer, step, asks_keepers)
            {
                self.sessions().sync_now(now, peer);
            }
            let Some(space) = self.spaces.get_mut(&id) else { continue };
            let must_resync = space.retention.take_resync();
            let needs_liveness = space.retention.take_liveness_request();
            if let Some(keepers) = space.retention.take_keeper_request() {
                self.waits.ask_keepers(now, id, keepers, self.peers.policy());
            }
            for peer in space.retention.announce(
                &space.charter,
                &space.presence,
                now,
                self.anti_entropy.peers().keys().copied(),
            ) {
                self.sessions().sync_soon(now, peer);
            }
            if needs_liveness && self.peers.policy().is_leaf() {
                self.membership().request_liveness(id, 0);
            }
            if must_resync {
                self.sessions().resync(now, id, |_| true);
            }
        }
    }

    fn sweep_wakeup(&self) -> Option<Moment> {
        self.store_work_wakeup(|space| space.review.wakeup(self.now))
    }

    fn retention_wakeup(&self) -> Option<Moment> {
        self.store_work_wakeup(|space| space.retention.wakeup(self.now))
    }

    /// Returns the earliest `wakeup` of any space that is awake, delayed while the store is failing.
    fn store_work_wakeup(&self, wakeup: impl Fn(&Space) -> Option<Moment>) -> Option<Moment> {
        self.spaces.awake().filter_map(wakeup).min().map(|due| self.anti_entropy.after_backoff(due))
    }

    /// Returns the earliest time at which a component has work due.
    pub(crate) fn next_wakeup(&self) -> Moment {
        let presence = self.spaces.awake().filter_map(|space| space.presence.next_wakeup());
        presence
            .chain(self.spaces.next_timer())
            .chain(self.peers.wakeup(&self.spaces))
            .chain(self.anti_entropy.wakeup(&self.spaces).filter(|_| !self.spaces.is_empty()))
            .chain(self.waits.wakeup(self.now, &self.spaces, self.anti_entropy.peers()))
            .chain(self.spaces.awake().filter_map(|space| space.views.next_wakeup()))
            .chain(self.spaces.awake().any(|space| space.routes.has_unanswered()).then_some(self.now))
            .chain(self.peers.raising.wakeup())
            .chain(self.comparisons.wakeup())
            .chain(self.entries.wakeup())
            .chain(self.compaction.wakeup(self.now, self.arrival, &self.anti_entropy))
            .chain(self.documents.wakeup())
            .chain(self.purge.wakeup(&self.anti_entropy))
            .chain(self.sweep_wakeup())
            .chain(self.store_work_wakeup(|space| space.forks.wakeup()))
            .chain(self.retention_wakeup())
            .chain(self.store_work_wakeup(|space| space.freshness.wakeup()))
            .chain(self.server.has_fetches().then_some(self.now))
            .chain(self.request_ids.wakeup())
            .fold(Moment(u64::MAX), Moment::min)
    }
}
