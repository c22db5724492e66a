//! Decides when to send each neighbour a membership view or a report of fetched changes. Each space has one schedule.
//!
//! Views go to one queued neighbour at a time, so that the neighbours do not all send the same corrections. A check
//! queues a few random neighbours.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;

use super::introductions::Introductions;
use crate::base::id::AuthorKey;
use crate::base::jitter::{between, shuffle};
use crate::base::time::Moment;
use crate::protocol::membership::{Presence, State, interval_for};

/// Delay before the first membership view is sent from an empty queue. Gossip often delivers the same information in
/// the meantime.
const DELAY: Duration = Duration::from_millis(200);
/// Interval between membership views, so that the second neighbour need not repeat the first one's reply. It is shorter
/// if the queue is long.
const SPACING: Duration = Duration::from_millis(100);
/// Approximate time to drain most of a long queue.
const SERIES_TIME: Duration = Duration::from_secs(1);
/// Number of random neighbours with which a check compares membership views.
const CHECK_PEERS: usize = 2;
/// Maximum delay before a requested check.
const CHECK_DELAY_MAX: Duration = Duration::from_secs(2);
/// Minimum interval between checks while a member is not alive. A large space uses its longer heartbeat interval.
const CHECK_PERIOD_MIN: Duration = Duration::from_secs(60);

/// Minimum interval between reports of fetched changes. Each report may start a sync at every neighbour.
const FETCHED_SPACING: Duration = Duration::from_secs(2);

/// The neighbours that are due a membership view. Each is queued at most once.
#[derive(Default)]
pub(crate) struct ViewSchedule {
    neighbours: BTreeSet<AuthorKey>,
    queue: VecDeque<AuthorKey>,
    send_at: Moment,
    check_at: Option<Moment>,
    fetched_at: Option<Moment>,
    fetched_not_before: Moment,
    introductions: Introductions,
}

impl ViewSchedule {
    pub(crate) fn introductions(&mut self) -> &mut Introductions {
        &mut self.introductions
    }

    pub(super) fn neighbours(&self) -> impl Iterator<Item = AuthorKey> {
        self.neighbours.iter().copied()
    }

    /// Records that a peer has accepted this node as a member. Queues one membership view per connection, and returns
    /// true if it did.
    pub(super) fn on_greeting(&mut self, now: Moment, peer: AuthorKey) -> bool {
        let is_new = self.neighbours.insert(peer);
        if is_new {
            self.enqueue(now, peer);
            self.check_at.get_or_insert(now + CHECK_PERIOD_MIN);
        }
        is_new
    }

    pub(crate) fn on_peer_down(&mut self, peer: AuthorKey) {
        self.neighbours.remove(&peer);
        self.introductions.on_peer_down(peer);
        self.queue.retain(|queued| *queued != peer);
    }

    /// Schedules a report that anti-entropy fetched changes, which other neighbours may also lack.
    pub(crate) fn on_fetched(&mut self, now: Moment) {
        self.fetched_at.get_or_insert(self.fetched_not_before.max(now + DELAY));
    }

    /// Cancels the pending report after a failed commit, which may have lost the fetched changes.
    pub(crate) fn reload(&mut self) {
        self.fetched_at = None;
    }

    /// Returns the neighbours to notify of fetched changes, if a report is due.
    pub(super) fn take_fetched(&mut self, now: Moment) -> Option<BTreeSet<AuthorKey>> {
        self.fetched_at.take_if(|at| *at <= now)?;
        self.fetched_not_before = now + FETCHED_SPACING;
        Some(self.neighbours.clone())
    }

    /// Schedules a comparison of membership views with a few random neighbours.
    pub(crate) fn check_soon(&mut self, now: Moment, rng: &mut ChaCha8Rng) {
        if !self.neighbours.is_empty() && self.check_at.is_none_or(|at| at > now + CHECK_DELAY_MAX) {
            self.check_at = Some(now + between(rng, CHECK_DELAY_MAX / 2, CHECK_DELAY_MAX));
        }
    }

    /// Queues every neighbour but `source`. That neighbour corrected this node, so the others are probably wrong too.
    pub(super) fn spread(&mut self, now: Moment, source: AuthorKey) {
        for peer in self.neighbours.clone().into_iter().filter(|peer| *peer != source) {
            self.enqueue(now, peer);
        }
    }

    /// Returns the neighbour that is due a membership view, if any.
    pub(super) fn take_due(
        &mut self,
        now: Moment,
        rng: &mut ChaCha8Rng,
        presence: &Presence,
    ) -> Option<AuthorKey> {
        if self.check_at.take_if(|at| *at <= now).is_some() {
            let mut peers: Vec<AuthorKey> = self.neighbours.iter().copied().collect();
            shuffle(rng, &mut peers);
            peers.iter().take(CHECK_PEERS).for_each(|peer| self.enqueue(now, *peer));
            if !peers.is_empty() && presence.members().any(|(_, seen)| seen.state != State::Alive) {
                self.check_at = Some(now + interval_for(presence.member_count()).max(CHECK_PERIOD_MIN));
            }
        }
        if self.send_at > now {
            return None;
        }
        let peer = self.queue.pop_front()?;
        self.send_at =
            now + SPACING.min(SERIES_TIME / u32::try_from(self.queue.len() + 1).unwrap_or(u32::MAX));
        Some(peer)
    }

    pub(crate) fn next_wakeup(&self) -> Option<Moment> {
        self.queue
            .front()
            .map(|_| self.send_at)
            .into_iter()
            .chain(self.check_at)
            .chain(self.fetched_at)
            .chain(self.introductions.wakeup())
            .min()
    }

    fn enqueue(&mut self, now: Moment, peer: AuthorKey) {
        if self.queue.is_empty() {
            self.send_at = now + DELAY;
        }
        if !self.queue.contains(&peer) {
            self.queue.push_back(peer);
        }
    }
}
