//! The failure detector's member states (alive, suspect, away and left), their reasons, and the record kept for each
//! member, a `MemberRecord`.

use std::time::Duration;

use minicbor::{Decode, Encode};

use super::health::Recoveries;
use super::schedule::HEARTBEAT_RATE;
use super::{HEARTBEAT_INTERVAL_MAX, HEARTBEAT_INTERVAL_MIN, VerifiedHeartbeat};
use crate::base::bucket::Bucket;
use crate::base::id::AuthorKey;
use crate::base::time::Moment;

/// The membership state of a member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
#[cbor(index_only)]
pub enum State {
    /// Connected, or recently heard from.
    #[n(0)]
    Alive,
    /// Possibly down. The member has a few seconds to refute this.
    #[n(1)]
    Suspect,
    /// Considered down until it is heard from again.
    #[n(2)]
    Away,
    /// The member announced that it is stopping or leaving the space.
    #[n(3)]
    Left,
}

impl State {
    /// The state's display name.
    pub fn name(self) -> &'static str {
        match self {
            State::Alive => "alive",
            State::Suspect => "suspect",
            State::Away => "away",
            State::Left => "left",
        }
    }
}

/// The reason for a member's state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub enum Reason {
    /// The member has never been heard from.
    #[n(0)]
    NeverHeard,
    /// The member is directly connected.
    #[n(1)]
    Connected,
    /// A heartbeat arrived.
    #[n(2)]
    Heard,
    /// The connection to the member broke.
    #[n(3)]
    ConnectionLost,
    /// The given neighbour reported the member lost.
    #[n(4)]
    ReportedLost(#[n(0)] AuthorKey),
    /// The member's heartbeats stopped.
    #[n(5)]
    Silent,
    /// The member sent a leave announcement.
    #[n(6)]
    Farewell,
    /// The member was up when this node stopped or lost its last connection, and has not been heard from since.
    #[n(7)]
    Remembered,
}

impl Reason {
    /// Stable code.
    pub fn code(self) -> &'static str {
        match self {
            Reason::NeverHeard => "never_heard",
            Reason::Connected => "connected",
            Reason::Heard => "heard",
            Reason::ConnectionLost => "connection_lost",
            Reason::ReportedLost(_) => "reported_lost",
            Reason::Silent => "silent",
            Reason::Farewell => "farewell",
            Reason::Remembered => "remembered",
        }
    }
}

/// A member's state changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateChange {
    /// The member.
    pub author: AuthorKey,
    /// The previous state.
    pub from: State,
    /// The new state.
    pub to: State,
    /// The reason for the new state.
    pub reason: Reason,
}

impl StateChange {
    /// Returns true for a transition between alive and suspect, in either direction.
    pub fn is_suspicion(&self) -> bool {
        let is_up = |state| matches!(state, State::Alive | State::Suspect);
        is_up(self.from) && is_up(self.to)
    }
}

/// The time of an observation, which may predate this process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Seen {
    /// Time of the observation, or at which this process learned of it.
    pub(super) at: Moment,
    /// Age of the observation at `at`.
    pub(super) before: Duration,
}

impl Seen {
    /// Time elapsed since the observation.
    pub fn age(&self, now: Moment) -> Duration {
        now.since(self.at) + self.before
    }
}

/// A node's replication progress in a space.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Progress {
    /// Fingerprint of the node's items.
    #[n(0)]
    pub(crate) fingerprint: u64,
    #[n(1)]
    pub(crate) documents: u64,
    #[n(2)]
    pub(crate) changes: u64,
}

/// The membership record of one member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberRecord {
    /// The membership state.
    pub state: State,
    /// Start time of the state.
    pub since: Seen,
    /// The reason for the state.
    pub reason: Reason,
    /// Arrival time of the last heartbeat.
    pub heard: Option<Seen>,
    /// The last heartbeat.
    pub heartbeat: Option<VerifiedHeartbeat>,
    /// The member's clock minus this node's when the last heartbeat arrived, in milliseconds. Transit delay makes the
    /// member's clock look slow.
    pub clock_offset_ms: Option<i64>,
    /// Time at which the current state times out.
    pub(super) deadline: Option<Moment>,
    /// The scheduled check time, at or before the deadline.
    pub(super) check_at: Option<Moment>,
    /// Set once the suspicion timeout has been restarted because this node was paused.
    pub(super) timeout_restarted: bool,
    /// Set if the record has changed in any way since it was last stored.
    pub(super) modified: bool,
    /// Time of the last counter correction sent to the member.
    pub(super) last_correction: Option<Moment>,
    pub(super) recoveries: Recoveries,
    /// Rate limiter for the member's heartbeats.
    pub(super) heartbeats: Bucket,
    /// The progress that the member has confirmed since its last heartbeat, and the time of that confirmation.
    pub(crate) confirmed: Option<(Progress, Moment)>,
    /// The items fingerprint in the member's greeting, if it differed from this node's and is newer than both the last
    /// heartbeat and `confirmed`.
    pub(crate) greeted: Option<u64>,
    /// A hash of the name, version and direct addresses in the last heartbeat. Nodes that skip most heartbeats compare
    /// these hashes to find the ones that they need.
    pub(super) summary: Option<u32>,
    /// Number of changes that the member has written or sent to this node since it last reported its progress.
    pub(crate) delivered: u64,
    pub(super) lag: super::lag::Lag,
    pub(super) held: super::held::Held,
    /// Time since which confirmation requests have gone unanswered.
    pub(super) unanswered_since: Option<Moment>,
    /// Set if a neighbour relayed the last heartbeat after comparing membership views. If that heartbeat also arrives
    /// by gossip, it must still be forwarded.
    pub(super) second_hand: bool,
    /// Set if the member was connected when this node stopped, and has not been heard from directly since.
    pub(super) former_neighbour: bool,
    /// Number of loss reports since the member's last heartbeat or connection.
    pub(super) loss_reports: u8,
    /// For a short-lived host, the absence after which it is no longer counted or waited for.
    pub(super) gone_after: Option<Duration>,
}

impl MemberRecord {
    /// Creates the record of a member with no heartbeat yet.
    pub(super) fn new(now: Moment, state: State, reason: Reason) -> Self {
        Self {
            state,
            since: now.into(),
            reason,
            heard: None,
            heartbeat: None,
            clock_offset_ms: None,
            deadline: None,
            check_at: None,
            timeout_restarted: false,
            modified: false,
            last_correction: None,
            confirmed: None,
            greeted: None,
            summary: None,
            delivered: 0,
            lag: Default::default(),
            held: Default::default(),
            unanswered_since: None,
            second_hand: false,
            former_neighbour: false,
            loss_reports: 0,
            gone_after: None,
            recoveries: Recoveries::default(),
            heartbeats: Bucket::full(now, HEARTBEAT_RATE),
        }
    }

    /// The highest heartbeat counter received, or 0.
    pub fn counter(&self) -> u64 {
        self.heartbeat.as_ref().map_or(0, |heartbeat| heartbeat.counter)
    }

    /// Returns true if no heartbeat with this or a higher counter has arrived by gossip.
    pub(crate) fn is_new_heartbeat(&self, counter: u64) -> bool {
        counter > self.counter() || (self.second_hand && counter == self.counter())
    }

    pub(super) fn store_heartbeat(&mut self, heartbeat: VerifiedHeartbeat, heard: Seen) {
        // Keep the confirmed progress if it may have overtaken this heartbeat: it shows more changes, and arrived at
        // most one minimum interval before the heartbeat was first received.
        self.confirmed = self.confirmed.filter(|(progress, at)| {
            progress.changes > heartbeat.facts.change_count
                && heard.at.since(*at) < heard.before + HEARTBEAT_INTERVAL_MIN
        });
        if self.confirmed.is_none()
            && self.heartbeat.as_ref().is_none_or(|last| last.counter != heartbeat.counter)
        {
            self.delivered = 0;
        }
        // The member has lost commits.
        if self.heartbeat.as_ref().is_some_and(|last| last.facts.commit > heartbeat.facts.commit) {
            self.held = Default::default();
        }
        self.summary = Some(super::roster::summary(&heartbeat));
        // A heartbeat that a neighbour passes on may be older than the greeting.
        self.greeted = self.greeted.filter(|_| !heard.before.is_zero());
        self.heartbeat = Some(heartbeat);
        self.heard = Some(heard);
        self.modified = true;
        self.second_hand = false;
        self.unanswered_since = None;
        self.loss_reports = 0;
    }

    /// The member's advertised heartbeat interval, clamped to the allowed range.
    pub(super) fn period(&self) -> Duration {
        let stated = self.heartbeat.as_ref().map_or(0, |heartbeat| heartbeat.period_ms);
        let stated = Duration::from_millis(u64::from(stated));
        stated.clamp(HEARTBEAT_INTERVAL_MIN, HEARTBEAT_INTERVAL_MAX)
    }
}
