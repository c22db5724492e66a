//! When this node sends its view of one space's members or its own progress, and to whom.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;

use crate::id::AuthorKey;
use crate::jitter::{between, shuffle};
use crate::presence::{Presence, State, own_beacon_period};
use crate::time::Moment;

/// Delay before the first view of a series, in which gossip often brings the same news.
const DELAY: Duration = Duration::from_millis(200);
/// Time between views, so that the second neighbour need not send what the first one did. It shrinks with a long queue.
const SPACING: Duration = Duration::from_millis(100);
/// Time in which a long queue is mostly worked off.
const SERIES_TIME: Duration = Duration::from_secs(1);
/// Neighbours asked for a second opinion.
const CHECK_PEERS: usize = 2;
/// Longest delay before they are asked.
const CHECK_DELAY_MAX: Duration = Duration::from_secs(2);
/// Least time between checks while a member is not alive. In a large space it is the heartbeat period.
const CHECK_PERIOD_MIN: Duration = Duration::from_secs(60);

/// Least time between two reports of fetched changes, each of which may start a sync at every neighbour.
const FETCHED_SPACING: Duration = Duration::from_secs(2);

/// Holds each connected member at most once.
#[derive(Default)]
pub(crate) struct ViewSchedule {
    neighbours: BTreeSet<AuthorKey>,
    queue: VecDeque<AuthorKey>,
    send_at: Moment,
    check_at: Option<Moment>,
    fetched_at: Option<Moment>,
    fetched_not_before: Moment,
}

impl ViewSchedule {
    /// A peer has accepted this node as a member. It gets a view once for each connection.
    pub(crate) fn on_greeting(&mut self, now: Moment, peer: AuthorKey) {
        if self.neighbours.insert(peer) {
            self.enqueue(now, peer);
            self.check_at.get_or_insert(now + CHECK_PERIOD_MIN);
        }
    }

    pub(crate) fn on_peer_down(&mut self, peer: AuthorKey) {
        self.neighbours.remove(&peer);
        self.queue.retain(|queued| *queued != peer);
    }

    /// Anti-entropy has brought changes that the other neighbours may lack too.
    pub(crate) fn on_fetched(&mut self, now: Moment) {
        self.fetched_at.get_or_insert(self.fetched_not_before.max(now + DELAY));
    }

    /// A commit failed, so what was fetched may be lost.
    pub(crate) fn reload(&mut self) {
        self.fetched_at = None;
    }

    /// The neighbours that are to hear of fetched changes now.
    pub(super) fn take_fetched(&mut self, now: Moment) -> BTreeSet<AuthorKey> {
        if self.fetched_at.take_if(|at| *at <= now).is_none() {
            return BTreeSet::new();
        }
        self.fetched_not_before = now + FETCHED_SPACING;
        self.neighbours.clone()
    }

    /// Gets a second opinion soon.
    pub(crate) fn check_soon(&mut self, now: Moment, rng: &mut ChaCha8Rng) {
        if !self.neighbours.is_empty() && self.check_at.is_none_or(|at| at > now + CHECK_DELAY_MAX) {
            self.check_at = Some(now + between(rng, CHECK_DELAY_MAX / 2, CHECK_DELAY_MAX));
        }
    }

    /// One neighbour has corrected this node, so the others are probably wrong as well.
    pub(super) fn spread(&mut self, now: Moment, source: AuthorKey) {
        for peer in self.neighbours.clone().into_iter().filter(|peer| *peer != source) {
            self.enqueue(now, peer);
        }
    }

    /// The neighbour that is to get a view now.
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
                self.check_at =
                    Some(now + own_beacon_period(presence.members().count()).max(CHECK_PERIOD_MIN));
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
        self.queue.front().map(|_| self.send_at).into_iter().chain(self.check_at).chain(self.fetched_at).min()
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
