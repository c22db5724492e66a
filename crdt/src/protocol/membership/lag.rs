//! A member's replication lag, as the last sync or wait measured it. It tells writes in flight from a member that is
//! behind, which counts and fingerprints cannot.

use std::time::Duration;

use super::{Presence, State};
use crate::base::id::AuthorKey;
use crate::base::time::Moment;

/// Highest lag at which the missing changes count as in flight.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(2);
/// Longest sync session that still shows that two nodes keep up with each other. It takes several round trips.
const SYNC_TIME_MAX: Duration = Duration::from_secs(5);
/// Time for which a measurement describes the present. A connected member's figure stands until the next sync.
const FRESH_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Lag {
    /// The last figure and its time.
    measured: Option<(Duration, Moment)>,
    /// The last time at which the member and this node differed only by writes in flight.
    kept_up_at: Option<Moment>,
    /// True if the last sync session left this node without some of the member's changes.
    is_ahead: bool,
}

impl Lag {
    /// Records the age of the oldest change that the member lacks.
    pub(crate) fn measure(&mut self, now: Moment, lag: Duration) {
        self.measured = Some((lag, now));
        self.kept_up_at.take_if(|_| lag > IN_FLIGHT_MAX);
    }

    /// Records that the member has everything that this node had at `since`, which bounds its lag.
    pub(crate) fn on_confirmed(&mut self, now: Moment, since: Moment) {
        let figures = [self.measured.filter(|(_, at)| *at >= since), Some((now.since(since), now))];
        self.measured = figures.into_iter().flatten().find(|(lag, _)| *lag <= IN_FLIGHT_MAX);
    }

    /// Records that this node has everything that the member had at `since`.
    pub(crate) fn on_fetched(&mut self, now: Moment, since: Moment) {
        self.is_ahead = false;
        let is_close = self.measured.is_some_and(|(lag, _)| lag <= IN_FLIGHT_MAX);
        self.kept_up_at = (is_close && now.since(since) <= SYNC_TIME_MAX).then_some(now);
    }

    /// Records that this node has not received all that the member had.
    pub(crate) fn on_unfetched(&mut self) {
        self.kept_up_at = None;
        self.is_ahead = true;
    }

    /// Records that both nodes have the same changes and statements.
    pub(crate) fn on_equal(&mut self, now: Moment) {
        self.measure(now, Duration::ZERO);
        self.on_fetched(now, now);
    }

    /// Records that a sync session which began at `since` has left a difference, so that earlier good results are void.
    pub(crate) fn on_unconfirmed(&mut self, since: Moment) {
        self.kept_up_at = None;
        self.measured.take_if(|(lag, at)| *at < since && *lag <= IN_FLIGHT_MAX);
    }
}

/// A member's lag as it is reported.
pub(crate) struct LagReport {
    pub(crate) member: AuthorKey,
    pub(crate) lag: Duration,
    pub(crate) keeps_up: bool,
    pub(crate) is_ahead: bool,
}

impl Presence {
    pub(crate) fn update_lag(&mut self, member: AuthorKey, update: impl FnOnce(&mut Lag)) {
        self.members.entry(member).and_modify(|sighting| update(&mut sighting.lag));
    }

    /// The lag of each member that is alive and has a figure from after it became so.
    pub(crate) fn lags(&self, now: Moment) -> impl Iterator<Item = LagReport> {
        let is_fresh = move |at: Moment| now.since(at) <= FRESH_FOR;
        self.members().filter(|(_, seen)| seen.state == State::Alive).filter_map(move |(member, seen)| {
            let (lag, at) = seen.lag.measured.filter(|(_, at)| now.since(*at) <= seen.since.age(now))?;
            let keeps_up = seen.lag.kept_up_at.is_some_and(is_fresh);
            (is_fresh(at) || self.is_connected(member)).then_some(LagReport {
                member,
                lag,
                keeps_up,
                is_ahead: seen.lag.is_ahead,
            })
        })
    }
}
