//! Persistence of each member's state and last heartbeat across restarts.
//!
//! A member that was alive or suspect at shutdown is suspect after a restart, with the same time to respond as one
//! whose heartbeats stopped. Away and left members keep their state and its start time.

use minicbor::{Decode, Encode};

use super::{HEARTBEATS_MISSED, Presence, Reason, SUSPICION_TIMEOUT, Seen, State, VerifiedHeartbeat};
use crate::base::id::AuthorKey;
use crate::base::time::{Moment, Now, WallTime};

/// The stored state of a member.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct StoredMember {
    /// The membership state.
    #[n(0)]
    pub state: State,
    /// The reason for the state.
    #[n(1)]
    pub reason: Reason,
    /// Start time of the state, by this node's clock.
    #[n(2)]
    pub since: WallTime,
    /// Arrival time of the last heartbeat, by this node's clock.
    #[n(3)]
    pub heard: Option<WallTime>,
    /// The last heartbeat, encoded.
    #[cbor(n(4), with = "minicbor::bytes")]
    pub heartbeat: Option<Vec<u8>>,
    /// The member's clock minus this node's at that heartbeat, in milliseconds.
    #[n(5)]
    pub clock_offset_ms: Option<i64>,
}

impl Presence {
    /// Restores a member's stored state, unless newer information has already arrived. An invalid heartbeat is dropped.
    /// The record of a non-member is marked for deletion.
    pub fn restore(&mut self, now: Now, author: AuthorKey, record: StoredMember) {
        let Some(sighting) = self.members.get_mut(&author) else {
            self.dirty.insert(author);
            return;
        };
        if sighting.reason != Reason::NeverHeard {
            return;
        }
        let heartbeat = record.heartbeat.and_then(|bytes| VerifiedHeartbeat::from_bytes(&bytes).ok());
        let heartbeat =
            heartbeat.filter(|heartbeat| heartbeat.author == author && heartbeat.space == self.space);
        sighting.heard =
            record.heard.filter(|_| heartbeat.is_some()).map(|heard| Seen::from_wall(now, heard));
        sighting.summary = heartbeat.as_deref().map(super::roster::summary);
        sighting.heartbeat = heartbeat;
        sighting.clock_offset_ms = record.clock_offset_ms;
        match record.state {
            State::Alive | State::Suspect => {
                sighting.state = State::Suspect;
                sighting.reason = Reason::Remembered;
                sighting.former_neighbour = record.reason == Reason::Connected;
                let deadline = now.monotonic + (sighting.period() * HEARTBEATS_MISSED).max(SUSPICION_TIMEOUT);
                sighting.deadline = Some(deadline);
                self.deadlines.ensure_scheduled(author, sighting);
            }
            State::Away | State::Left => {
                sighting.state = record.state;
                sighting.reason = record.reason;
                sighting.since = Seen::from_wall(now, record.since);
            }
        }
        self.update_gone(now.monotonic, author);
    }

    /// Takes the member records to store, as selected by `everybody`. `None` means that a former member's record should
    /// be deleted.
    pub fn take_dirty(&mut self, now: Now, everybody: Everybody) -> Vec<(AuthorKey, Option<StoredMember>)> {
        self.has_new_version = false;
        let mut dirty = std::mem::take(&mut self.dirty);
        if everybody == Everybody::Too {
            let modified = self.members.iter().filter(|(_, sighting)| sighting.modified);
            dirty.extend(modified.map(|(author, _)| *author));
        }
        let stored = |author| {
            let sighting = self.members.get_mut(&author);
            (author, sighting.map(|sighting| record(now, sighting)))
        };
        dirty.into_iter().map(stored).collect()
    }

    /// Replaces this freshly loaded state with `before`, the state in memory before the reload. The store may have lost
    /// a commit, so all records are marked to be stored again.
    pub fn resume(&mut self, before: Self) {
        let gone = std::mem::replace(self, before);
        // The numbers of lost commits are used again.
        for (author, seen) in &mut self.members {
            seen.held = gone.members.get(author).map(|stored| stored.held).unwrap_or_default();
        }
        self.dirty.extend(gone.dirty);
        let stored = self.members.iter().filter(|(_, seen)| seen.reason != Reason::NeverHeard);
        self.dirty.extend(stored.map(|(author, _)| *author));
    }

    /// Makes this node's heartbeats continue above `floor`.
    pub(crate) fn raise_own_counter(&mut self, floor: u64) {
        self.schedule.counter = self.schedule.counter.max(floor);
    }

    /// Returns true if any state change has not been stored.
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }
}

/// Selects the member records to store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Everybody {
    /// Only members whose state changed.
    Not,
    /// Also members with any other update, such as a new heartbeat.
    Too,
}

fn record(now: Now, sighting: &mut super::MemberRecord) -> StoredMember {
    sighting.modified = false;
    let wall = |seen: Seen| wall_of(now, seen.age(now.monotonic));
    StoredMember {
        state: sighting.state,
        reason: sighting.reason,
        since: wall(sighting.since),
        heard: sighting.heard.map(wall),
        heartbeat: sighting.heartbeat.as_ref().map(|heartbeat| heartbeat.to_bytes()),
        clock_offset_ms: sighting.clock_offset_ms,
    }
}

pub(super) fn wall_of(now: Now, age: std::time::Duration) -> WallTime {
    WallTime(now.wall.0.saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX)))
}

impl Seen {
    /// Converts a stored wall-clock time. A time in the future counts as now.
    pub(super) fn from_wall(now: Now, wall: WallTime) -> Self {
        let before = u64::try_from(now.wall.0.saturating_sub(wall.0)).unwrap_or(0);
        Self { at: now.monotonic, before: std::time::Duration::from_millis(before) }
    }
}

impl From<Moment> for Seen {
    fn from(at: Moment) -> Self {
        Self { at, before: std::time::Duration::ZERO }
    }
}
