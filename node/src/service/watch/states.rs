//! Decides when the events that a feed has sent form a *state*: the documents as of one commit of the node.
//!
//! While the node lacks a part of another node's transaction, no state is announced, for up to the hold time. The
//! states after that are *partial*, until the rest arrives.

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime};

use starling_api::{Code, duration, feed::HOLD_MAX};
use starling_crdt::base::id::SpaceId;
use starling_crdt::base::time::WallTime;
use starling_crdt::store::Incomplete;
use starling_crdt::view::{ReadFault, Reader};

use super::Watch;
use crate::service::{ServiceError, refused};

/// Intervals at which a feed looks for the missing parts, which may have names outside its prefix.
const HOLDING_PERIOD: Duration = Duration::from_millis(100);
const PARTIAL_PERIOD: Duration = Duration::from_secs(1);

pub(super) enum Verdict {
    /// The last state still holds.
    Unchanged,
    /// The store has moved on, so the feed must read from it before it can tell.
    Behind,
    Hold {
        has_begun: bool,
    },
    State {
        is_partial: bool,
    },
}

pub(super) struct States {
    hold: Duration,
    /// True if events have been sent since the last state.
    is_due: bool,
    /// The spaces of those that concern documents. `None` before the first state, which concerns all.
    changed: Option<BTreeSet<SpaceId>>,
    /// The spaces that made the last state partial.
    partial: BTreeSet<SpaceId>,
    holding_since: Option<Instant>,
    /// The feed no longer waits for the transactions whose first part had arrived by then.
    given_up: Option<WallTime>,
}

/// Reads a space's row. One that the node has left has no incomplete transaction.
pub(super) fn read_incomplete(reader: &Reader, space: SpaceId) -> Result<Incomplete, ServiceError> {
    match reader.space(space) {
        Err(ReadFault::UnknownSpace(_)) => Ok(Incomplete::default()),
        found => Ok(Incomplete::read(reader.store(), found?.index)?),
    }
}

impl States {
    pub(super) fn new(hold: &str) -> Result<Self, ServiceError> {
        let hold =
            duration::parse(hold).map_err(|error| refused(Code::BadRequest, format!("hold: {error}")))?;
        if hold > HOLD_MAX {
            return Err(refused(
                Code::BadRequest,
                format!("hold must be at most {}", duration::exact(HOLD_MAX)),
            ));
        }
        Ok(Self {
            hold,
            is_due: true,
            changed: None,
            partial: BTreeSet::new(),
            holding_since: None,
            given_up: None,
        })
    }

    /// Records an event for a document of this space, or else for an expiring entry.
    pub(super) fn on_event(&mut self, space: Option<SpaceId>) {
        self.is_due = true;
        self.changed.iter_mut().for_each(|changed| changed.extend(space));
    }

    /// The time after which [`Self::decide`] must be called again, even without an event.
    pub(super) fn period(&self) -> Option<Duration> {
        self.holding_since.map(|_| HOLDING_PERIOD).or((!self.partial.is_empty()).then_some(PARTIAL_PERIOD))
    }

    /// Call it when every change up to the watch's commit has been sent.
    pub(super) fn decide(&mut self, watch: &mut Watch) -> Result<Verdict, ServiceError> {
        let mut at_commit = watch.incomplete.take().unwrap_or_default();
        if !self.is_due && self.partial.is_empty() {
            return Ok(Verdict::Unchanged);
        }
        let changed =
            self.changed.clone().map_or_else(|| watch.spaces.list().map(BTreeSet::from_iter), Ok)?;
        let mut partial = BTreeSet::new();
        let mut latest = None;
        for &space in changed.union(&self.partial) {
            let row =
                at_commit.remove(&space).map_or_else(|| read_incomplete(watch.node.reader(), space), Ok)?;
            if row.commit > watch.reached {
                return Ok(Verdict::Behind);
            }
            let since = row
                .actors
                .values()
                .filter(|parts| parts.overlaps(&watch.prefix))
                .map(|parts| parts.since)
                .max();
            partial.extend(since.map(|_| space));
            latest = latest.max(since.filter(|_| changed.contains(&space)));
        }
        // The wall clock counts across connections and restarts. The other bounds the wait if that clock is set back.
        if latest.is_some_and(|since| age(since) < self.hold)
            && latest > self.given_up
            && self.holding_since.is_none_or(|since| since.elapsed() < self.hold)
        {
            let has_begun = self.holding_since.is_none();
            self.holding_since.get_or_insert_with(Instant::now);
            return Ok(Verdict::Hold { has_begun });
        }
        self.given_up = if partial.is_empty() { None } else { self.given_up.max(latest) };
        self.holding_since = None;
        self.changed = Some(BTreeSet::new());
        let is_partial = !partial.is_empty();
        let was_partial = !std::mem::replace(&mut self.partial, partial).is_empty();
        let is_new = std::mem::take(&mut self.is_due) || is_partial != was_partial;
        Ok(if is_new { Verdict::State { is_partial } } else { Verdict::Unchanged })
    }
}

fn age(since: WallTime) -> Duration {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .saturating_sub(Duration::from_millis(since.0.unsigned_abs()))
}
