//! Membership and failure detection, based on heartbeats.
//!
//! Every node sends a periodic heartbeat ([`Heartbeat`]) in each of its spaces. Each other member is in one of four
//! states:
//!
//! - *Alive* while it is directly connected or its heartbeats arrive.
//! - *Suspect* once its connection breaks, its heartbeats stop or a *loss report* names it. A node adds a loss report
//!   to its own heartbeat when it loses a neighbour. As in serf and foca, a node that is reported lost refutes the
//!   report with an immediate heartbeat.
//! - *Away* if nothing refutes the suspicion within [`SUSPICION_TIMEOUT`].
//! - *Left* after it announces that it is leaving, until it sends another heartbeat or a greeting.
//!
//! Timeouts use only the receiver's monotonic clock. A replayed or older heartbeat changes nothing. The heartbeat
//! interval grows with the number of members, which keeps the total heartbeat rate about constant. The interval also
//! doubles, up to a limit, while nothing changes. State is kept only for members and connected peers. A member is never
//! forgotten for being away.
//!
//! The caller transports heartbeats and detects dead connections. It must report a silent connection as down within a
//! few seconds.

mod deadlines;
mod departure;
mod health;
mod heartbeat;
mod held;
mod introductions;
mod lag;
mod memory;
mod older;
mod probe;
mod roster;
mod schedule;
mod state;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;

pub(crate) use departure::Departure;
pub use heartbeat::{Heartbeat, HeartbeatError, LossReport, NodeFacts, VerifiedHeartbeat};
pub use memory::{Everybody, StoredMember};
pub use roster::Roster;
pub use schedule::{
    Fingerprints, HEARTBEAT_INTERVAL_MAX, HEARTBEAT_INTERVAL_MIN, HEARTBEAT_INTERVAL_PER_MEMBER,
    HEARTBEAT_MEMBERS_FLAT, HEARTBEAT_SPACING_MIN, IDLE_DOUBLINGS_MAX, interval_for,
};
pub use state::{MemberRecord, Progress, Reason, Seen, State, StateChange};
pub(crate) use view::{Liveness, ShortKey};
pub use view::{RelayedHeartbeat, View};

use self::deadlines::Deadlines;
use self::health::Health;
use self::schedule::{HEARTBEAT_RATE, HeartbeatSchedule, REPORT_JITTER};
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::identity::{Identity, Signature};
use crate::base::jitter::between;
use crate::base::time::{Moment, Now, WallTime};
use crate::charter::{Label, WriteOff, WriteOffs};

/// Heartbeat intervals of silence after which a member is suspect. Two lost heartbeats are tolerated.
pub const HEARTBEATS_MISSED: u32 = 3;
/// Base suspicion timeout: the time that a suspect has to refute the suspicion.
///
/// It is long enough for a refutation, which takes a few round trips, and short enough that every node marks a dead
/// member as away within ten seconds. The timeout is longer if this node was paused or reported lost, or if the member
/// recently recovered from suspicion.
pub const SUSPICION_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum counter gap between one author's heartbeats that is attributed to reordering in transit.
const REORDERING_MAX: u64 = 16;
/// Number of unrefuted loss reports after which a neighbour sends no more. Connections time out seconds apart, and each
/// report goes to the whole fleet. One would be enough if gossip were reliable.
const LOSS_REPORTS_ENOUGH: u8 = 3;

/// The membership state and failure detector of one space.
#[derive(Debug)]
pub struct Presence {
    space: SpaceId,
    own: AuthorKey,
    schedule: HeartbeatSchedule,
    last_sent: Option<VerifiedHeartbeat>,
    /// True if this node is itself a member.
    belongs: bool,
    members: BTreeMap<AuthorKey, MemberRecord>,
    /// The members that are not gone (see `departure`).
    expected: BTreeSet<AuthorKey>,
    /// The members that have gone or returned since the caller last took this set.
    gone_changes: BTreeSet<AuthorKey>,
    /// True if this node is an ephemeral member.
    is_ephemeral: bool,
    /// Set once this node has begun to stop.
    departure: Option<Departure>,
    /// The admins' write-offs of absent members.
    write_offs: WriteOffs,
    connected: BTreeSet<AuthorKey>,
    /// The connected peers that are refused because their release is below the space's minimum, with their versions.
    /// They do not count as `connected`.
    refused: BTreeMap<AuthorKey, Label>,
    /// Time at which a connection last closed, even to a non-member: the peer may have just been revoked.
    last_loss: Option<Moment>,
    deadlines: Deadlines,
    /// Lengthens the suspicion timeout after signs that this node itself is at fault.
    health: Health,
    /// Members whose stored record must be written or deleted promptly: after a state change other than between alive
    /// and suspect, a first or relayed heartbeat, or a removal. Other updates only set `modified` on the member's record.
    dirty: BTreeSet<AuthorKey>,
    /// True if one of them has a new version. A member on the previous release holds back the minimum, so it is stored
    /// without delay.
    has_new_version: bool,
    /// The number of heartbeats that this run has signed.
    signed: u64,
}

impl Presence {
    /// Creates a state with no members. The first heartbeat is due immediately.
    ///
    /// `counter` must exceed every counter that this author has used: pass the wall clock in milliseconds, or the last
    /// stored counter plus one if that is higher.
    pub fn new(space: SpaceId, own: AuthorKey, counter: u64, now: Moment) -> Self {
        Self {
            space,
            own,
            schedule: HeartbeatSchedule::new(counter, now),
            last_sent: None,
            belongs: false,
            members: BTreeMap::new(),
            expected: BTreeSet::new(),
            gone_changes: BTreeSet::new(),
            is_ephemeral: false,
            departure: None,
            write_offs: WriteOffs::default(),
            connected: BTreeSet::new(),
            refused: BTreeMap::new(),
            last_loss: None,
            deadlines: Deadlines::default(),
            health: Health::default(),
            dirty: BTreeSet::new(),
            has_new_version: false,
            signed: 0,
        }
    }

    /// Replaces the set of members. New members are away unless they are connected.
    pub fn set_members(&mut self, now: Moment, members: impl IntoIterator<Item = AuthorKey>) {
        let members: BTreeSet<AuthorKey> = members.into_iter().collect();
        let gone = self.members.keys().copied().chain([self.own]).filter(|author| !members.contains(author));
        Vec::from_iter(gone).into_iter().for_each(|author| self.remove_member(author));
        members.into_iter().for_each(|author| self.add_member(now, author));
    }

    /// Removes a member, which may be this node itself.
    pub(crate) fn remove_member(&mut self, author: AuthorKey) {
        self.belongs &= author != self.own;
        if let Some(sighting) = self.members.remove(&author) {
            self.dirty.insert(author);
            self.expected.remove(&author);
            self.deadlines.cancel(author, &sighting);
            self.schedule.cancel_report(author);
        }
    }

    /// Adds a member, which may be this node itself.
    pub fn add_member(&mut self, now: Moment, author: AuthorKey) {
        if author == self.own {
            self.belongs = true;
            return;
        }
        let (state, reason) = if self.connected.contains(&author) {
            (State::Alive, Reason::Connected)
        } else {
            (State::Away, Reason::NeverHeard)
        };
        self.members.entry(author).or_insert_with(|| {
            self.expected.insert(author);
            MemberRecord::new(now, state, reason)
        });
    }

    /// Applies a heartbeat for this space. Heartbeats from non-members or with a stale counter are ignored.
    ///
    /// A heartbeat with this node's own key and a higher counter comes from an earlier process whose clock was ahead.
    /// This node then continues above that counter.
    pub fn on_heartbeat(
        &mut self,
        now: Moment,
        rng: &mut ChaCha8Rng,
        heartbeat: VerifiedHeartbeat,
    ) -> Vec<StateChange> {
        let author = heartbeat.author;
        if author == self.own && heartbeat.space == self.space && heartbeat.counter > self.schedule.counter {
            self.schedule.overtaken(now, heartbeat.counter, self.expected.len());
        }
        let Some(sighting) = self.members.get_mut(&author) else {
            return Vec::new();
        };
        if heartbeat.space != self.space || !sighting.is_new_heartbeat(heartbeat.counter) {
            return Vec::new();
        }
        let leaving = heartbeat.leaving;
        let lost = heartbeat.lost.clone();
        if sighting.is_new_version(&heartbeat) {
            self.has_new_version = true;
            self.dirty.insert(author);
        }
        sighting.store_heartbeat(heartbeat, now.into());
        sighting.former_neighbour = false;
        self.schedule.cancel_report(author);
        let connected = self.connected.contains(&author);
        // Update the sender's own state first, then apply its reports about other members.
        let own = if leaving {
            self.set_state(author, now, State::Left, Reason::Farewell)
        } else if connected {
            self.set_state(author, now, State::Alive, Reason::Connected)
        } else {
            self.set_state(author, now, State::Alive, Reason::Heard)
        };
        let mut changes: Vec<StateChange> = own.into_iter().collect();
        for lost in lost {
            changes.extend(self.on_report(now, rng, author, lost));
        }
        changes
    }

    /// Records the clock offset between this node and the author of the last applied heartbeat.
    pub fn on_clock(&mut self, author: AuthorKey, theirs: WallTime, own: WallTime) {
        if let Some(sighting) = self.members.get_mut(&author) {
            sighting.clock_offset_ms = Some(theirs.0.saturating_sub(own.0));
        }
    }

    /// Records a connection to `author`. This does not clear the left state, because the node may have left only this
    /// space.
    pub fn on_peer_up(&mut self, now: Moment, author: AuthorKey) -> Option<StateChange> {
        if self.refuses(author) {
            return None;
        }
        self.connected.insert(author);
        self.schedule.cancel_report(author);
        let sighting = self.members.get_mut(&author)?;
        sighting.loss_reports = 0;
        if sighting.state == State::Left {
            return None;
        }
        self.set_state(author, now, State::Alive, Reason::Connected)
    }

    /// Records that `author` listed this space in a `Hello`, on a connection of age `connected`. Only a node that has
    /// the space lists it, so a member in the left state becomes alive, provided that the connection is newer than its
    /// leave announcement.
    pub fn on_greeting(
        &mut self,
        now: Moment,
        author: AuthorKey,
        connected: Duration,
    ) -> Option<StateChange> {
        let seen = self.member(author)?;
        let is_back = seen.state == State::Left && connected < seen.since.age(now);
        if is_back { self.set_state(author, now, State::Alive, Reason::Connected) } else { None }
    }

    /// Records that the last connection to `author` closed. An alive member becomes suspect, and an early heartbeat
    /// reports the loss unless enough other nodes have.
    pub fn on_peer_down(
        &mut self,
        now: Moment,
        rng: &mut ChaCha8Rng,
        author: AuthorKey,
    ) -> Option<StateChange> {
        self.connected.remove(&author);
        self.last_loss = Some(now);
        let sighting = self.members.get_mut(&author)?;
        sighting.held.statements = None;
        if sighting.state != State::Alive {
            return None;
        }
        if sighting.loss_reports < LOSS_REPORTS_ENOUGH {
            self.schedule.report(
                author,
                sighting.counter(),
                now + between(rng, Duration::ZERO, REPORT_JITTER),
            );
        }
        self.set_state(author, now, State::Suspect, Reason::ConnectionLost)
    }

    /// Applies expired timeouts: alive members become suspect, and suspects become away. If this node was paused, it
    /// could not receive refutations, so each suspect's timeout restarts once.
    pub fn tick(&mut self, now: Moment) -> Vec<StateChange> {
        let mut changes = Vec::new();
        let was_paused = self.deadlines.next().is_some_and(|due| Health::was_paused(now, due));
        if was_paused {
            self.health.penalise(now);
        }
        while let Some((at, author)) = self.deadlines.take(now) {
            let Some(sighting) = self.members.get_mut(&author) else { continue };
            if !self.deadlines.is_expired(at, author, sighting) {
                continue;
            }
            let state = sighting.state;
            let reason = sighting.reason;
            // Other nodes may not know that a neighbour from before this node's restart is gone, so report it.
            if state == State::Alive && std::mem::take(&mut sighting.former_neighbour) {
                self.schedule.report(author, sighting.counter(), now);
            }
            changes.extend(match state {
                State::Suspect if was_paused && !std::mem::replace(&mut sighting.timeout_restarted, true) => {
                    let deadline = now + self.health.suspicion_timeout(now, &sighting.recoveries);
                    sighting.deadline = Some(deadline);
                    self.deadlines.ensure_scheduled(author, sighting);
                    None
                }
                State::Alive => self.set_state(author, now, State::Suspect, Reason::Silent),
                State::Suspect => self.set_state(author, now, State::Away, reason),
                State::Away | State::Left => {
                    self.update_gone(now, author);
                    None
                }
            });
        }
        changes
    }

    /// Ends the heartbeat backoff if `holdings` differ from the last heartbeat or a member has returned. The next
    /// heartbeat is then due within the space's base interval, with jitter so that nodes do not all send at once.
    pub fn reset_backoff(&mut self, now: Moment, rng: &mut ChaCha8Rng, holdings: Fingerprints) {
        self.schedule.notice(now, rng, holdings, self.expected.len());
    }

    /// Returns true if this node's next heartbeat is due.
    pub fn heartbeat_due(&self, now: Moment) -> bool {
        self.schedule.next() <= now
    }

    /// Schedules an early heartbeat, for a peer that has not received one from this node yet.
    pub fn schedule_heartbeat(&mut self, now: Moment, rng: &mut ChaCha8Rng) {
        self.schedule.schedule_early(now + between(rng, Duration::ZERO, REPORT_JITTER));
    }

    /// Builds this node's next heartbeat and schedules the following one.
    pub fn heartbeat(
        &mut self,
        now: Now,
        rng: &mut ChaCha8Rng,
        identity: &Identity,
        facts: NodeFacts,
    ) -> VerifiedHeartbeat {
        let fingerprints = (facts.statements, facts.documents);
        self.schedule.on_sent(now.monotonic, rng, fingerprints, self.expected.len());
        self.sign_heartbeat(now, identity, facts, self.departure)
    }

    /// Returns true if another process is sending heartbeats in this space with this node's identity.
    pub fn has_duplicate_identity(&self, now: Moment) -> bool {
        self.schedule.has_twin(now)
    }

    /// Builds the leave announcement, this node's last heartbeat before it stops.
    pub fn announce_leave(&mut self, now: Now, identity: &Identity, facts: NodeFacts) -> VerifiedHeartbeat {
        self.sign_heartbeat(now, identity, facts, Some(Departure::Temporary))
    }

    /// Time of the next [`Self::tick`] or heartbeat. A non-member sends no heartbeats.
    pub fn next_wakeup(&self) -> Option<Moment> {
        self.deadlines.next().into_iter().chain(self.belongs.then(|| self.schedule.next())).min()
    }

    /// Returns a stored heartbeat to send back to the author of `heartbeat`, if the stored counter is well above the new
    /// one. `heartbeat` must have come directly from its author.
    ///
    /// The author's clock was set back, and its heartbeats are ignored until it continues above the stored counter.
    /// Each member gets at most one correction per minimum heartbeat interval.
    pub fn correction(&mut self, now: Moment, heartbeat: &VerifiedHeartbeat) -> Option<&VerifiedHeartbeat> {
        let sighting = self.members.get_mut(&heartbeat.author)?;
        let is_recent = sighting.last_correction.is_some_and(|at| now.since(at) < HEARTBEAT_INTERVAL_MIN);
        let held = sighting.heartbeat.as_ref()?;
        if is_recent || held.counter <= heartbeat.counter.saturating_add(REORDERING_MAX) {
            return None;
        }
        sighting.last_correction = Some(now);
        Some(held)
    }

    /// Charges one heartbeat to a member's rate limit. Returns false if the limit is exceeded or `author` is not a
    /// member.
    pub fn charge_heartbeat(&mut self, now: Moment, author: AuthorKey) -> bool {
        let sighting = self.members.get_mut(&author);
        sighting.is_some_and(|sighting| sighting.heartbeats.take(now, HEARTBEAT_RATE, 1).is_ok())
    }

    /// Every member but this node, ordered by key. Short-lived hosts that are gone are omitted.
    pub fn members(&self) -> impl Iterator<Item = (AuthorKey, &MemberRecord)> {
        self.expected.iter().filter_map(|author| Some((*author, self.members.get(author)?)))
    }

    /// Number of other members that are not gone.
    pub(crate) fn member_count(&self) -> usize {
        self.expected.len()
    }

    pub(crate) fn set_write_offs(&mut self, write_offs: WriteOffs) {
        self.write_offs = write_offs;
    }

    /// A member's write-off, unless it has been heard from since. The admin's node may have missed its last heartbeats.
    pub(crate) fn write_off(&self, member: AuthorKey) -> Option<&WriteOff> {
        let write_off = self.write_offs.of(member)?;
        let seen = self.members.get(&member)?;
        let is_heard = seen
            .heartbeat
            .as_ref()
            .is_some_and(|last| last.counter > write_off.counter && last.time > write_off.time);
        (!is_heard && !self.connected.contains(&member)).then_some(write_off)
    }

    /// Looks up a member.
    pub fn member(&self, author: AuthorKey) -> Option<&MemberRecord> {
        self.members.get(&author)
    }

    /// Returns true if this node is itself a member. A joining node is not until a member approves its join.
    pub fn is_own_member(&self) -> bool {
        self.belongs
    }

    /// Returns true if `author` is connected.
    pub fn is_connected(&self, author: AuthorKey) -> bool {
        self.connected.contains(&author)
    }

    /// Time at which this node lost its last connection, if no member is connected.
    pub(crate) fn isolated_since(&self) -> Option<Moment> {
        self.last_loss.filter(|_| !self.connected.iter().any(|peer| self.members.contains_key(peer)))
    }

    /// The counter of this node's last heartbeat.
    pub(crate) fn own_counter(&self) -> u64 {
        self.schedule.counter
    }

    /// This node's current heartbeat interval.
    pub fn heartbeat_interval(&self) -> Duration {
        self.schedule.period(self.expected.len())
    }

    pub(crate) fn sign_heartbeat(
        &mut self,
        now: Now,
        identity: &Identity,
        facts: NodeFacts,
        departure: Option<Departure>,
    ) -> VerifiedHeartbeat {
        self.signed += 1;
        let counter = self.schedule.next_counter();
        let lost = self.schedule.take_reports(now.monotonic);
        // Reserved values of `period_ms` mark a leave announcement as final: an ephemeral node has nothing more to
        // deliver (`Drained`), or the node has deleted the space.
        let heartbeat = Heartbeat {
            space: self.space,
            author: self.own,
            counter,
            facts,
            period_ms: match departure {
                Some(Departure::Drained) => departure::DRAINED_PERIOD,
                Some(Departure::LeftSpace) => departure::LEFT_SPACE_PERIOD,
                _ => u32::try_from(self.heartbeat_interval().as_millis()).unwrap_or(u32::MAX),
            },
            leaving: departure.is_some(),
            lost: lost.into_iter().map(|(author, counter)| LossReport { author, counter }).collect(),
            time: now.wall,
            signature: Signature([0; Signature::LEN]),
        };
        self.last_sent.insert(VerifiedHeartbeat::sign(heartbeat, identity)).clone()
    }

    /// Applies one loss report from the heartbeat of `reporter`.
    fn on_report(
        &mut self,
        now: Moment,
        rng: &mut ChaCha8Rng,
        reporter: AuthorKey,
        lost: LossReport,
    ) -> Option<StateChange> {
        if lost.author == self.own {
            // Either the link is bad or this node was slow to respond, so its own suspicions may be false too.
            if self.schedule.refute(now, rng, lost.counter) {
                self.health.penalise(now);
            }
            return None;
        }
        if self.schedule.lost.get(&lost.author).is_some_and(|counter| *counter <= lost.counter) {
            // Another node reported the loss first, so this node's report is redundant.
            self.schedule.cancel_report(lost.author);
        }
        let sighting = self.members.get_mut(&lost.author)?;
        let unrefuted = sighting.state == State::Alive && sighting.counter() <= lost.counter;
        // A report with counter 0 is only a prompt for a heartbeat (see `probe`), and does not count as a loss.
        sighting.loss_reports = sighting.loss_reports.saturating_add(u8::from(unrefuted && lost.counter > 0));
        if !unrefuted || self.connected.contains(&lost.author) {
            return None;
        }
        self.set_state(lost.author, now, State::Suspect, Reason::ReportedLost(reporter))
    }

    /// Sets a member's state and deadline. Returns a change only if the state differs.
    fn set_state(
        &mut self,
        author: AuthorKey,
        now: Moment,
        to: State,
        reason: Reason,
    ) -> Option<StateChange> {
        let connected = self.connected.contains(&author);
        let sighting = self.members.get_mut(&author)?;
        sighting.deadline = match to {
            State::Alive if !connected => Some(now + sighting.period() * HEARTBEATS_MISSED),
            State::Suspect => Some(now + self.health.suspicion_timeout(now, &sighting.recoveries)),
            State::Alive | State::Away | State::Left => None,
        };
        self.deadlines.ensure_scheduled(author, sighting);
        let from = std::mem::replace(&mut sighting.state, to);
        // A state assumed at startup, not observed, does not count as a recovery from suspicion.
        let was_seen = !matches!(sighting.reason, Reason::NeverHeard | Reason::Remembered);
        sighting.reason = reason;
        if from == to {
            // A second leave announcement may be the final one.
            self.dirty.extend((to == State::Left).then_some(author));
            self.update_gone(now, author);
            return None;
        }
        sighting.modified = true;
        sighting.since = now.into();
        sighting.timeout_restarted = false;
        sighting.unanswered_since = None;
        sighting.second_hand &= matches!(to, State::Alive | State::Left);
        if to == State::Alive && was_seen && from != State::Left {
            sighting.recoveries.record(now);
        }
        // A returning member may have missed or forgotten this node's last heartbeat.
        self.schedule.member_returned |= matches!((from, to), (State::Away | State::Left, State::Alive));
        let change = StateChange { author, from, to, reason };
        if !change.is_suspicion() {
            self.dirty.insert(author);
        }
        self.update_gone(now, author);
        Some(change)
    }
}

#[cfg(test)]
mod tests;
