//! The sync state of one connected peer: its session's task queue, the requests in flight, and the items not to request
//! from it for now, because they were rejected or another peer is sending them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::discovery::Discovery;
use super::failures::ConnectionHealth;
use super::pace::Pace;
use super::pulls::PullState;
use super::stall::Stall;
use super::{FETCHES_MAX, Goal, Goals, InFlight, Task};
use crate::base::address::Address;
use crate::base::feature::Release;
use crate::base::id::SpaceId;
use crate::base::limits::{FETCH_WANTS_MAX, REFUSED_ITEMS_MAX, SYNC_SESSIONS_MAX};
use crate::base::time::Moment;
use crate::charter::Label;
use crate::history::ItemKey;
use crate::replica::freshness::Answer;

/// Maximum number of offered items queued for fetching, per peer and space. The next reconciliation finds the rest.
const OFFERED_GOALS_MAX: usize = 65_536;
/// Time for which a rejected item is not requested from the same peer again. Otherwise the two sides of a fork would
/// exchange their branches in every session.
const REFUSED_TTL: Duration = Duration::from_secs(10 * 60);

/// Time for which an item is left to the peer that is already fetching it. Equal to the shell's request timeout.
/// It starts again while a fetch has lasted longer, which the shell allows only with progress, and only for minutes.
/// Without a limit, a peer could block an item by offering it and never sending it.
const DEFERRAL_TIMEOUT: Duration = Duration::from_secs(20);
/// Bytes of a response with new changes that also start that time again.
pub(super) const DELIVERY_BYTES_MIN: usize = 32 * 1024;
/// Age of a session up to which they do.
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// A peer whose round trip is this many times shorter probably has another link, and may take over.
const NEARER_FACTOR: u32 = 10;
/// Maximum number of deferred items per peer, enough for every fetch that can be in flight. Further items are not
/// deferred and may be fetched twice.
const DEFERRED_ITEMS_MAX: usize = SYNC_SESSIONS_MAX * FETCHES_MAX * FETCH_WANTS_MAX;

/// A connected peer.
pub(crate) struct Peer {
    pub(crate) address: Address,
    pub(crate) inbound: bool,
    pub(crate) since: Moment,
    pub(crate) round_trip: Option<Duration>,
    /// The version that the peer runs. Until it is known, nothing is synced.
    pub(crate) version: Option<Label>,
    /// True once a message has arrived on this connection.
    pub(crate) has_sent: bool,
    /// True if the peer is a member of at least one space.
    pub(crate) member: bool,
    pub(crate) discovery: Discovery,
    pub(crate) in_flight: BTreeMap<u64, InFlight>,
    /// Earliest time for the next confirmation request, after a "busy" response.
    pub(crate) confirm_not_before: Moment,
    pub(super) tasks: VecDeque<Task>,
    /// Start time of the next session.
    pub(super) due: Moment,
    pub(super) running: bool,
    /// Start time of the current or last session.
    pub(super) session_started_at: Moment,
    pub(super) failures: u32,
    pub(super) health: ConnectionHealth,
    /// Number of fetch responses that added changes to a history.
    pub(super) productive_fetches: u64,
    /// The time of the last large one.
    pub(super) delivered_at: Option<Moment>,
    pub(super) pace: Pace,
    /// True if the current session has found work to do.
    pub(super) found_work: bool,
    /// Consecutive sessions that found nothing, capped. The exponent of the idle backoff.
    pub(super) idle_sessions: u32,
    /// Spaces whose statements were already pushed to prove a membership or a removal.
    pub(super) pushed: BTreeSet<SpaceId>,
    /// Spaces in which that proof was too long to push, and is left for the peer to pull.
    pub(super) awaits_pull: BTreeSet<SpaceId>,
    pub(super) pull: PullState,
    /// Spaces of which the peer is a member, but that it does not greet in even after a push.
    pub(crate) lacking: BTreeSet<SpaceId>,
    /// Spaces in which this node's own join was pushed to the peer, a stranger.
    pub(super) introduced: BTreeSet<SpaceId>,
    /// Items rejected from this peer, with the highest rejected sequence number and the entry's expiry.
    pub(super) refused: BTreeMap<(SpaceId, ItemKey), (u64, Moment)>,
    /// Items deferred because they are being fetched from another peer, with the time of the first deferral.
    deferred: BTreeMap<(SpaceId, ItemKey), Moment>,
    /// Spaces whose sync is stalled: the items differ, but nothing can be fetched.
    pub(super) stalls: BTreeMap<SpaceId, Stall>,
    /// For each space, a checksum of the missing items in the peer's last offer.
    last_offers: BTreeMap<SpaceId, u128>,
    /// Spaces in which the peer is far behind, each with the earliest time of the next reconciliation.
    pub(super) far_behind: BTreeMap<SpaceId, Moment>,
    /// True until the first session on this connection completes. The peer starts one at the same time.
    pub(super) is_first_session: bool,
    /// The spaces that the current session syncs completely, as far as is known.
    pub(super) covered: BTreeMap<SpaceId, Answer>,
}

impl Peer {
    pub(crate) fn new(address: Address, inbound: bool, now: Moment) -> Self {
        Self {
            address,
            inbound,
            since: now,
            round_trip: None,
            version: None,
            has_sent: false,
            member: false,
            discovery: Discovery::default(),
            in_flight: BTreeMap::new(),
            confirm_not_before: now,
            tasks: VecDeque::new(),
            due: now,
            running: false,
            session_started_at: now,
            failures: 0,
            health: ConnectionHealth::default(),
            productive_fetches: 0,
            delivered_at: None,
            pace: Pace::default(),
            found_work: false,
            idle_sessions: 0,
            pushed: BTreeSet::new(),
            awaits_pull: BTreeSet::new(),
            pull: PullState::Idle,
            lacking: BTreeSet::new(),
            introduced: BTreeSet::new(),
            refused: BTreeMap::new(),
            deferred: BTreeMap::new(),
            stalls: BTreeMap::new(),
            last_offers: BTreeMap::new(),
            far_behind: BTreeMap::new(),
            is_first_session: true,
            covered: BTreeMap::new(),
        }
    }

    pub(crate) fn release(&self) -> Option<Release> {
        self.version.as_ref().map(|version| Release::of(version.as_str()))
    }

    /// Returns true if the peer is known to run a release that this one replicates with.
    pub(super) fn is_supported(&self) -> bool {
        self.release() >= Some(Release::PREVIOUS)
    }

    /// Returns the number of session requests in flight, and true if all of them are fetches.
    fn requests_in_flight(&self) -> (usize, bool) {
        let fetches =
            self.in_flight.values().filter(|in_flight| matches!(in_flight, InFlight::Fetch { .. })).count();
        let others =
            self.in_flight.values().filter(|in_flight| matches!(in_flight, InFlight::Task(_))).count();
        (fetches + others, others == 0)
    }

    /// Returns true if the session has a request in flight, or waits for its turn to pull statements.
    pub(super) fn is_waiting(&self) -> bool {
        self.requests_in_flight().0 > 0 || self.pull.waits_until().is_some()
    }

    /// Returns true if a fetch other than a retry is queued.
    pub(super) fn plans_fetch(&self) -> bool {
        self.tasks.iter().any(|task| matches!(task, Task::Fetch { .. } | Task::Round { .. }))
    }

    /// Returns true if fetches may be pipelined: only at the full response size, and not after a failure, which may
    /// have been a timeout on a slow link.
    pub(super) fn may_pipeline(&self) -> bool {
        self.failures == 0 && self.pace.is_at_max()
    }

    /// Removes the running session's next task, if nothing is in flight or it is a fetch that can be pipelined.
    pub(super) fn take_task(&mut self) -> Option<Task> {
        let (count, only_fetches) = self.requests_in_flight();
        let is_fetch = matches!(self.tasks.front(), Some(Task::Fetch { .. } | Task::List(_)));
        let is_pipelined = is_fetch && only_fetches && count < FETCHES_MAX && self.may_pipeline();
        if self.running && (count == 0 || is_pipelined) { self.tasks.pop_front() } else { None }
    }

    /// Records that the peer's changes for an item, up to `seq`, were rejected.
    pub(super) fn record_refused(&mut self, now: Moment, item: (SpaceId, ItemKey), seq: u64) {
        let known = self.refused.get(&item).filter(|(_, until)| now < *until);
        let seq = known.map_or(seq, |(known, _)| seq.max(*known));
        self.refused.insert(item, (seq, now + REFUSED_TTL));
        if self.refused.len() > REFUSED_ITEMS_MAX {
            let oldest = self.refused.iter().min_by_key(|(_, (_, until))| *until).map(|(item, _)| *item);
            oldest.and_then(|oldest| self.refused.remove(&oldest));
        }
    }

    /// Returns true if the peer's changes for an item, up to `seq`, were recently rejected.
    pub(super) fn is_refused(&self, now: Moment, item: (SpaceId, ItemKey), seq: u64) -> bool {
        self.refused.get(&item).is_some_and(|(refused, until)| seq <= *refused && now < *until)
    }

    /// Returns true if a large transfer from this peer is under way, so that `other` should not repeat it. Either a fetch
    /// has outlasted the shell's timeout, or large responses keep arriving and `other` is not much nearer.
    pub(super) fn is_delivering(&self, now: Moment, other: &Self) -> bool {
        let is_long = |request: &InFlight| matches!(request, InFlight::Fetch { at, .. } if now > *at + DEFERRAL_TIMEOUT);
        let is_farther =
            self.round_trip.zip(other.round_trip).is_some_and(|(own, other)| own > NEARER_FACTOR * other);
        let is_steady = self.delivered_at.is_some_and(|at| now <= at + DEFERRAL_TIMEOUT)
            && now < self.session_started_at + DELIVERY_TIME_MAX;
        self.in_flight.values().any(is_long) || (is_steady && !is_farther)
    }

    /// Returns true if an item that another peer is fetching should be deferred. If so, schedules a session with this
    /// peer for when the deferral expires. `is_arriving` is that peer's [`Self::is_delivering`].
    pub(super) fn defer(&mut self, now: Moment, item: (SpaceId, ItemKey), is_arriving: bool) -> bool {
        if is_arriving {
            self.deferred.remove(&item);
        }
        if self.deferred.len() >= DEFERRED_ITEMS_MAX && !self.deferred.contains_key(&item) {
            return false;
        }
        let until = *self.deferred.entry(item).or_insert(now) + DEFERRAL_TIMEOUT;
        if now < until {
            self.due = self.due.min(until);
        } else {
            self.deferred.remove(&item);
        }
        now < until
    }

    /// Drops the deferrals that expired before this session began. The session did not need those items, so other peers
    /// delivered them.
    pub(super) fn expire_deferrals(&mut self) {
        self.deferred.retain(|_, since| self.session_started_at < *since + DEFERRAL_TIMEOUT);
    }

    /// Returns true if a session has ended that pushed a proof in this space.
    pub(crate) fn has_pushed(&self, space: SpaceId) -> bool {
        self.pushed.contains(&space) && !self.is_first_session && !self.running && self.failures == 0
    }

    /// Lets the next session prove this node's membership of a space again.
    pub(super) fn forget_pushes(&mut self, space: SpaceId) {
        self.pushed.remove(&space);
        self.awaits_pull.remove(&space);
        self.introduced.remove(&space);
    }

    /// Clears the state for a space that this node is leaving, so that a rejoin fetches everything.
    pub(crate) fn forget_space(&mut self, space: SpaceId) {
        self.forget_pushes(space);
        self.discovery.probed.remove(&space);
        self.stalls.remove(&space);
        self.last_offers.remove(&space);
        self.far_behind.remove(&space);
        self.covered.remove(&space);
        self.refused.retain(|(space_id, _), _| *space_id != space);
        self.deferred.retain(|(space_id, _), _| *space_id != space);
    }

    /// Records the missing items of an offer. Returns true if they differ from those of the last one.
    pub(super) fn record_offer(&mut self, space: SpaceId, goals: &Goals) -> bool {
        let checksum = goals.iter().fold(0_u128, |sum, (item, Goal::Reach(seq) | Goal::ProveFork(seq))| {
            sum.wrapping_add(u128::from_be_bytes(item.0)).wrapping_add((*seq).into())
        });
        self.last_offers.insert(space, checksum) != Some(checksum)
    }

    /// Plans a fetch, merging it into the space's queued fetch if there is one. This bounds memory if a peer offers
    /// faster than it responds.
    pub(super) fn plan_fetch(&mut self, space: SpaceId, more: Goals) {
        let planned = self.tasks.iter_mut().find_map(|task| match task {
            Task::Fetch { space: planned, goals } if *planned == space => Some(goals),
            _ => None,
        });
        match planned {
            Some(goals) => {
                let capacity = OFFERED_GOALS_MAX.saturating_sub(goals.len());
                goals.extend(more.into_iter().take(capacity));
            }
            None => self.tasks.push_back(Task::Fetch { space, goals: more }),
        }
    }
}
