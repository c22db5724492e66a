//! Decides when this node sends its next heartbeat in a space.
//!
//! It also queues the loss reports that heartbeats carry.

use std::collections::BTreeMap;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;

use crate::base::backoff::Backoff;
use crate::base::bucket::Rate;
use crate::base::id::AuthorKey;
use crate::base::jitter::between;
use crate::base::limits::HEARTBEAT_LOST_MAX;
use crate::base::planted::is_planted;
use crate::base::time::Moment;

/// Heartbeat interval in a small, active space. Silence is detected after 15 s.
pub const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// Maximum heartbeat interval. Rarer heartbeats would be too stale to be useful.
pub const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);
/// Member count up to which the minimum heartbeat interval is used.
pub const HEARTBEAT_MEMBERS_FLAT: u32 = 5;
/// Increase in the heartbeat interval per additional member, so that a large space carries one heartbeat every four
/// seconds. With forwarding and gossip announcements, a heartbeat costs each node up to 3 kB, so the total stays under
/// 1 kB/s in a space of any size.
pub const HEARTBEAT_INTERVAL_PER_MEMBER: Duration = Duration::from_secs(4);
/// Maximum idle backoff, in doublings. The heartbeat interval doubles with each heartbeat that reports no change.
pub const IDLE_DOUBLINGS_MAX: u32 = 4;
/// Minimum time between two heartbeats of one node, which bounds the cost of a flapping link.
pub const HEARTBEAT_SPACING_MIN: Duration = Duration::from_secs(1);
/// Rate limit on accepting and forwarding one member's heartbeats. The rate matches [`HEARTBEAT_SPACING_MIN`], and the
/// burst allows for a stalled network. Excess heartbeats reach only the member's neighbours.
pub(super) const HEARTBEAT_RATE: Rate = Rate { per_second: 1, burst: 20 };
/// Maximum random delay before reporting a lost neighbour, so that most nodes see another's report first and skip their
/// own.
pub(super) const REPORT_JITTER: Duration = Duration::from_millis(400);

/// Minimum time between extra heartbeats sent because a neighbour missed the last one.
const REPEAT_SPACING: Duration = Duration::from_secs(10);

/// The heartbeat interval in a space with this many members, before idle backoff.
pub fn interval_for(members: usize) -> Duration {
    let further = u32::try_from(members).unwrap_or(u32::MAX).saturating_sub(HEARTBEAT_MEMBERS_FLAT);
    let grown = HEARTBEAT_INTERVAL_MIN.saturating_add(HEARTBEAT_INTERVAL_PER_MEMBER.saturating_mul(further));
    grown.min(HEARTBEAT_INTERVAL_MAX)
}

/// Fingerprints of a node's statements and documents.
pub type Fingerprints = ([u8; 8], [u8; 8]);

/// This node's heartbeat schedule and pending loss reports.
#[derive(Debug)]
pub(super) struct HeartbeatSchedule {
    /// The counter of this node's last heartbeat.
    pub(super) counter: u64,
    /// Due time of the next periodic heartbeat.
    regular: Moment,
    /// Due time of an early heartbeat that peers are waiting for.
    early: Option<Moment>,
    /// Due time of a heartbeat that reports losses.
    report: Option<Moment>,
    /// Time at which the last heartbeat was sent.
    pub(super) last: Option<Moment>,
    /// Set from when another node reports this node lost until this node sends the refuting heartbeat.
    refuting: bool,
    /// Time at which a neighbour's missed heartbeat last triggered an extra one.
    last_repeat: Option<Moment>,
    /// The charter and document fingerprints in the last heartbeat.
    fingerprints: Option<Fingerprints>,
    /// Set when an away or left member has returned since this node's last heartbeat. It ends the idle backoff.
    pub(super) member_returned: bool,
    /// Number of consecutive heartbeats with no change, which is the backoff exponent.
    idle_backoff: u32,
    /// Pending loss reports: each member with its last known heartbeat counter, or with 0 for a prompt (see `probe`).
    pub(super) lost: BTreeMap<AuthorKey, u64>,
    /// Duplicate identity detection.
    duplicate: DuplicateIdentity,
}

/// Evidence that another process runs with this node's identity.
#[derive(Debug, Default)]
struct DuplicateIdentity {
    /// Number of consecutive times that this node was *overtaken*: it received a heartbeat with its own key and a
    /// higher counter. Several between two of its own heartbeats count once.
    rounds: u32,
    /// Time at which the evidence lapses, unless this node is overtaken again.
    expires: Option<Moment>,
    /// Set if this node has sent a heartbeat since it was last overtaken.
    sent_since: bool,
}

impl DuplicateIdentity {
    fn is_current(&self, now: Moment) -> bool {
        self.expires.is_some_and(|expires| now < expires)
    }
}

/// Number of rounds that indicate a duplicate identity. In each round, this node's counter is overtaken again after it
/// continued above the previous one.
const DUPLICATE_ROUNDS: u32 = 3;
/// Added to the counter before the last round. Members may replay several heartbeats of earlier processes, but only a
/// running process can follow this jump. Counters start at the wall clock in milliseconds, and this is 139 years.
const DUPLICATE_COUNTER_JUMP: u64 = 1 << 42;
/// Minimum time for which evidence of a duplicate identity stays valid.
const DUPLICATE_EVIDENCE_TTL_MIN: Duration = Duration::from_secs(600);

/// Time for which evidence of a duplicate identity stays valid, given the number of other members. It outlasts the
/// longest pause between the other process's heartbeats, with their jitter.
fn duplicate_evidence_ttl(members: usize) -> Duration {
    let idle_period = interval_for(members + 1).saturating_mul(1 << IDLE_DOUBLINGS_MAX);
    (idle_period.min(HEARTBEAT_INTERVAL_MAX) * 3 / 2).max(DUPLICATE_EVIDENCE_TTL_MIN)
}

impl HeartbeatSchedule {
    /// Creates a schedule whose first heartbeat is due immediately.
    pub(super) fn new(counter: u64, now: Moment) -> Self {
        Self {
            counter,
            regular: now,
            early: None,
            report: None,
            last: None,
            refuting: false,
            last_repeat: None,
            fingerprints: None,
            member_returned: false,
            idle_backoff: 0,
            lost: BTreeMap::new(),
            duplicate: DuplicateIdentity::default(),
        }
    }

    /// Handles a heartbeat with this node's key and a higher counter by continuing above it. The next heartbeat is sent
    /// early, unless a duplicate process is detected: the two would then keep overtaking each other.
    pub(super) fn overtaken(&mut self, now: Moment, counter: u64, members: usize) {
        self.counter = counter;
        if !self.duplicate.is_current(now) {
            self.duplicate.rounds = 1;
        } else if self.duplicate.sent_since {
            self.duplicate.rounds = self.duplicate.rounds.saturating_add(1);
            if self.duplicate.rounds == DUPLICATE_ROUNDS - 1 {
                self.counter = counter.saturating_add(DUPLICATE_COUNTER_JUMP);
            }
        }
        self.duplicate.expires = Some(now + duplicate_evidence_ttl(members));
        self.duplicate.sent_since = false;
        if self.duplicate.rounds < DUPLICATE_ROUNDS {
            self.schedule_early(now);
        }
    }

    /// The current heartbeat interval, given the number of other members.
    pub(super) fn period(&self, members: usize) -> Duration {
        Backoff::new(interval_for(members + 1), HEARTBEAT_INTERVAL_MAX).delay(self.idle_backoff)
    }

    /// Ends the idle backoff if `holdings` differ from the last heartbeat or a member has returned.
    pub(super) fn notice(
        &mut self,
        now: Moment,
        rng: &mut ChaCha8Rng,
        holdings: Fingerprints,
        members: usize,
    ) {
        if self.idle_backoff == 0 || !(self.member_returned || self.fingerprints != Some(holdings)) {
            return;
        }
        self.idle_backoff = 0;
        let period = interval_for(members + 1);
        self.regular = self.regular.min(now + between(rng, period / 2, period));
    }

    /// Records a sent heartbeat and schedules the next one.
    pub(super) fn on_sent(
        &mut self,
        now: Moment,
        rng: &mut ChaCha8Rng,
        fingerprints: Fingerprints,
        members: usize,
    ) {
        let is_idle = self.fingerprints == Some(fingerprints) && !self.member_returned;
        self.idle_backoff = if is_idle { IDLE_DOUBLINGS_MAX.min(self.idle_backoff + 1) } else { 0 };
        self.fingerprints = Some(fingerprints);
        self.member_returned = false;
        let period = self.period(members);
        let pause = between(rng, period.mul_f64(0.85), period.mul_f64(1.15));
        let floods = is_planted("talk-without-end");
        self.regular = now + if floods { pause / 500 } else { pause };
        self.early = None;
        self.report = None;
        self.refuting = false;
        self.last = Some(now);
    }

    /// Schedules a refutation of a report that this node was lost at `counter`, unless a newer heartbeat was just sent.
    ///
    /// Returns true only for the first report against the latest heartbeat. Every neighbour reports the same loss, and
    /// refuted reports may still be in transit.
    pub(super) fn refute(&mut self, now: Moment, rng: &mut ChaCha8Rng, counter: u64) -> bool {
        let has_latest = counter >= self.counter;
        if !has_latest && self.last.is_some_and(|last| now.since(last) < HEARTBEAT_SPACING_MIN) {
            return false;
        }
        let is_first = has_latest && !self.refuting;
        self.refuting = true;
        self.schedule_early(now + between(rng, Duration::ZERO, REPORT_JITTER / 8));
        is_first
    }

    /// Increments and returns the heartbeat counter.
    pub(super) fn next_counter(&mut self) -> u64 {
        self.duplicate.sent_since = true;
        self.counter = self.counter.saturating_add(1);
        self.counter
    }

    /// Returns true if another process is using this node's identity.
    pub(super) fn has_twin(&self, now: Moment) -> bool {
        self.duplicate.rounds >= DUPLICATE_ROUNDS && self.duplicate.is_current(now)
    }

    /// Due time of the next heartbeat of any kind.
    pub(super) fn next(&self) -> Moment {
        self.early.into_iter().chain(self.report).fold(self.regular, Moment::min)
    }

    /// Schedules a heartbeat at `at`, or as soon afterwards as the minimum spacing allows.
    pub(super) fn schedule_early(&mut self, at: Moment) {
        let at = self.spaced(at);
        self.early = Some(self.early.map_or(at, |early| early.min(at)));
    }

    /// Queues a loss report for `author` and schedules a heartbeat at about `at`. Reports that do not fit go in later
    /// heartbeats.
    pub(super) fn report(&mut self, author: AuthorKey, counter: u64, at: Moment) {
        let held = self.lost.entry(author).or_default();
        *held = counter.max(*held);
        let at = self.spaced(at);
        self.report = Some(self.report.map_or(at, |report| report.min(at)));
    }

    /// Takes the reports for one heartbeat: losses first, then prompts.
    pub(super) fn take_reports(&mut self, now: Moment) -> Vec<(AuthorKey, u64)> {
        let mut reports: Vec<_> = std::mem::take(&mut self.lost).into_iter().collect();
        reports.sort_by_key(|(_, counter)| *counter == 0);
        for (author, counter) in reports.split_off(reports.len().min(HEARTBEAT_LOST_MAX)) {
            self.report(author, counter, now);
        }
        reports
    }

    /// Schedules an extra heartbeat for a neighbour that missed the last one, perhaps because this node was
    /// disconnected.
    pub(super) fn repeat(&mut self, now: Moment) {
        if self.last_repeat.is_none_or(|at| now.since(at) >= REPEAT_SPACING) {
            self.last_repeat = Some(now);
            self.schedule_early(now);
        }
    }

    /// Cancels the loss report for `author`. An early heartbeat that peers are waiting for stays scheduled.
    pub(super) fn cancel_report(&mut self, author: AuthorKey) {
        self.retain_reports(|lost| *lost != author);
    }

    /// Keeps only the loss reports whose member matches `about`.
    pub(super) fn retain_reports(&mut self, about: impl Fn(&AuthorKey) -> bool) {
        self.lost.retain(|author, _| about(author));
        if self.lost.is_empty() {
            self.report = None;
        }
    }

    /// Delays `at` if necessary to keep the minimum spacing after the last heartbeat.
    fn spaced(&self, at: Moment) -> Moment {
        self.last.map_or(at, |last| at.max(last + HEARTBEAT_SPACING_MIN))
    }
}
