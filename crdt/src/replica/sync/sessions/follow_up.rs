//! Plans the next steps of a sync session after a reconciliation, a detected fork or a failure.
//!
//! A session's *coverage* of a space records whether it fetches everything that the peer has, which freshness checks
//! rely on. An item is *refused* if this node has fetched it from that peer and could not admit it.

use std::time::Duration;

use rand_chacha::rand_core::Rng;

use super::listing::BEHIND_OFFERS_MAX;
use super::stall::Fingerprints;
use super::{BUSY_DELAY, Goal, Goals, RETRY_DELAY, RETRY_DOUBLINGS_MAX, Sessions, Task};
use crate::base::backoff::Backoff;
use crate::base::id::{Actor, AuthorKey, DocumentName, SpaceId};
use crate::base::jitter::between;
use crate::base::time::Moment;
use crate::history::ItemKey;
use crate::protocol::sync::Reconciliation;
use crate::replica::state::step::Step;

impl Sessions<'_> {
    /// Aborts a session and schedules a retry, after `retry` or with exponential backoff.
    pub(crate) fn session_failed(&mut self, now: Moment, key: AuthorKey, retry: Option<Duration>) {
        let Some(peer) = self.state.peers.get_mut(&key) else { return };
        peer.running = false;
        peer.tasks.clear();
        peer.covered.clear();
        let doubled = Backoff::new(RETRY_DELAY, Duration::MAX).delay(peer.failures.min(RETRY_DOUBLINGS_MAX));
        peer.failures = peer.failures.saturating_add(1);
        let delay = retry.map_or(doubled, |retry| retry.clamp(BUSY_DELAY.0, BUSY_DELAY.1));
        peer.due = now + between(self.context.rng, delay, delay * 3 / 2);
    }

    pub(crate) fn push_task(&mut self, key: AuthorKey, task: Task) {
        if let Some(peer) = self.state.peers.get_mut(&key) {
            // Follow-up tasks run before those planned earlier.
            peer.tasks.push_front(task);
        }
    }

    /// Requests the next ranges or, once the reconciliation is done, plans its offers and fetches. One that a limit has
    /// ended is done but not complete. It began because the fingerprints differ, so nothing to fetch is a stall.
    pub(crate) fn continue_reconcile(
        &mut self,
        step: &Step<'_>,
        key: AuthorKey,
        space: SpaceId,
        fingerprints: Fingerprints,
        reconciliation: Box<Reconciliation>,
    ) {
        if !reconciliation.is_done() {
            self.push_task(key, Task::Reconcile { space, fingerprints, reconciliation });
            return;
        }
        let is_complete = reconciliation.is_complete();
        if !is_complete {
            self.state.leave_incomplete(key, space);
        }
        let Reconciliation { wants, offers, forked, .. } = *reconciliation;
        let now = step.now.monotonic;
        let held = self.context.spaces.get(&space).filter(|_| forked.is_empty());
        let began = self.state.peers.get(&key).map_or(now, |peer| peer.session_started_at);
        let lag = held.map(|held| self.state.arrivals.lag(began, &step.transaction, held, &offers));
        let forked: Vec<_> =
            forked.into_iter().filter_map(|item| Some((item, self.unproven_fork(space, item)?))).collect();
        let has_quota = !self.is_quota_exhausted(space);
        if let Some(coverage) = self.state.coverage(key, space) {
            coverage.lag = lag;
            coverage.is_partial |= !has_quota && !wants.is_empty();
            coverage.wanted.get_or_insert_default().extend(wants.clone());
        }
        let Some(peer) = self.state.peers.get(&key) else { return };
        let is_unstored = self.context.spaces.get(&space).map(|held| held.retention.unstored(now, key));
        let wants = wants.into_iter().filter(|(item, _)| has_quota || self.may_exceed_quota(space, *item));
        let wants = wants.filter(move |(item, seq)| {
            !peer.is_refused(now, (space, *item), *seq)
                && !is_unstored.as_ref().is_some_and(|test| test(*item))
        });
        let mut goals: Goals = wants.map(|(item, seq)| (item, Goal::Reach(seq))).collect();
        for (item, seq) in forked {
            if !peer.is_refused(now, (space, item), seq) {
                goals.insert(item, Goal::ProveFork(seq));
            }
        }
        // With a full quota, an incomplete reconciliation is a stall too: nothing more would be fetched.
        if goals.is_empty() && (is_complete || !has_quota) {
            self.record_stall(now, key, space, fingerprints);
        } else {
            self.clear_stall(key, space);
        }
        // A few offers make a peer that is far behind start a session, in which it lists the rest.
        let offers_max =
            if self.reconciled_far_behind(now, key, space) { BEHIND_OFFERS_MAX } else { usize::MAX };
        if !offers.is_empty() {
            let items = offers.into_iter().take(offers_max).map(|offer| offer.mine).collect();
            self.push_task(key, Task::Offer { space, items });
        }
        if !goals.is_empty() {
            self.push_task(key, Task::Fetch { space, goals });
        }
    }

    /// Returns the sequence number from which to fetch a forked item's other branch, or `None` if the fork is already
    /// proven there.
    fn unproven_fork(&mut self, space: SpaceId, item: ItemKey) -> Option<u64> {
        let space = self.context.spaces.get(&space)?;
        let item = space.items.item(item)?;
        match space.forks.cut(&item.document(), item.actor) {
            None => Some(item.tip.seq),
            // The branches diverge before the known cut. Random probes find the point in a logarithmic number of
            // rounds.
            Some(cut) => (item.tip.seq < cut).then(|| 1 + self.context.rng.next_u64() % item.tip.seq.max(1)),
        }
    }

    /// Plans a fetch of the peer's conflicting change at `seq`, which proves a fork.
    pub(crate) fn plan_fork_proof(
        &mut self,
        now: Moment,
        key: AuthorKey,
        space: SpaceId,
        document: &DocumentName,
        actor: Actor,
        seq: u64,
    ) {
        let item = ItemKey::of(document, actor);
        let is_quota_exhausted = self.is_quota_exhausted(space);
        if let Some(peer) = self.state.peers.get_mut(&key) {
            // The quota is still full, so a rejected proof would be rejected again.
            if is_quota_exhausted && peer.is_refused(now, (space, item), seq) {
                return;
            }
            peer.plan_fetch(space, Goals::from([(item, Goal::ProveFork(seq))]));
        }
        self.sync_soon(now, key);
    }
}
