//! Decides when a keeper prunes history.
//!
//! The keeper sets a mark on the changes that it holds. It prunes there one retention period later, once
//! every member has confirmed the mark or used up its grace period. Its clock also dates documents for expiry.
//!
//! A keeper measures every period in its own running time, never by a wall clock. A wrong clock therefore prunes and
//! expires nothing early, and time for which the keeper is stopped does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minicbor::{Decode, Encode};

use super::expiry::ages::{Ages, Sample};
use super::other_keepers::{DuePrune, KeeperAnswers};
use super::requests::rounds::Rounds;
use crate::base::id::AuthorKey;
use crate::base::time::Moment;
use crate::charter::RetentionPolicy;

/// Bounds on the interval between two checks of the schedule. Each saves the clock, so a kill loses at most one.
const CHECK_INTERVAL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(600));

/// The row of kind `Keeper`. Times are milliseconds of running time.
#[derive(Default, Encode, Decode)]
#[cbor(map)]
pub(super) struct KeeperRecord {
    #[n(0)]
    clock: u64,
    #[n(1)]
    mark: Option<Mark>,
    /// For each member that has not confirmed the mark, the time since which the keeper has waited for it.
    #[n(2)]
    waiting: BTreeMap<AuthorKey, u64>,
    /// The samples that all rules shared in 0.3.0. They move to `ages`.
    #[n(3)]
    samples: Vec<Sample>,
    #[n(4)]
    ages: Option<Ages>,
    #[n(5)]
    rounds: Option<Rounds>,
}

#[derive(Clone, Copy, Encode, Decode)]
pub(super) struct Mark {
    #[n(0)]
    pub(super) id: u64,
    /// The arrival number of the last delta before it.
    #[n(1)]
    pub(super) arrival: u64,
    #[n(2)]
    at: u64,
}

pub(super) struct Keeper {
    record: KeeperRecord,
    /// The moment at which the clock was last advanced.
    read_at: Moment,
    pub(super) check_at: Moment,
    /// The other keepers that must answer before a prune. They get no grace period.
    others: BTreeSet<AuthorKey>,
    /// The members whose grace period a write-off has ended.
    written_off: BTreeSet<AuthorKey>,
    pub(super) due: Option<DuePrune>,
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Keeper {
    pub(super) fn resume(record: KeeperRecord, now: Moment) -> Self {
        Self {
            record,
            read_at: now,
            check_at: now,
            others: BTreeSet::new(),
            written_off: BTreeSet::new(),
            due: None,
        }
    }

    pub(super) fn record(&self) -> &KeeperRecord {
        &self.record
    }

    pub(super) fn mark(&self) -> Option<Mark> {
        self.record.mark
    }

    pub(super) fn rounds(&mut self) -> &mut Rounds {
        self.record.rounds.get_or_insert_default()
    }

    pub(super) fn started_rounds(&self) -> Option<&Rounds> {
        self.record.rounds.as_ref()
    }

    pub(super) fn clock(&self, now: Moment) -> u64 {
        self.record.clock.saturating_add(millis(now.since(self.read_at)))
    }

    /// Advances the clock and schedules the next check. `commit` is the current one. Returns, for each expiry rule, the last
    /// commit that has reached its age.
    pub(super) fn advance(
        &mut self,
        now: Moment,
        commit: u64,
        policy: &RetentionPolicy,
        rank: u32,
    ) -> BTreeMap<String, u64> {
        let clock = self.clock(now);
        self.record.clock = clock;
        self.read_at = now;
        let shortest =
            policy.expiry().map(|(_, age)| age).chain(policy.period()).min().unwrap_or(policy.grace());
        self.check_at = now + (shortest / 16).clamp(CHECK_INTERVAL.0, CHECK_INTERVAL.1);

        let rules = policy.expiry().map(|(prefix, age)| (prefix.as_str().to_owned(), millis(age)));
        let ages = self.record.ages.get_or_insert_default();
        ages.set_rules(&rules.collect(), &std::mem::take(&mut self.record.samples));
        ages.advance((clock, commit), rank.into(), millis(8 * self.check_at.since(now)))
    }

    pub(super) fn set_mark(&mut self, now: Moment, id: u64, arrival: u64) {
        self.record.mark = Some(Mark { id, arrival, at: self.clock(now) });
        self.due = None;
    }

    pub(super) fn clear_mark(&mut self, now: Moment) {
        self.record.mark = None;
        self.check_at = now;
    }

    pub(super) fn on_answers(&mut self, now: Moment, answers: KeeperAnswers) {
        if let Some(due) = &mut self.due {
            due.on_answers(answers);
            self.check_at = now;
        }
    }

    /// Ends the periodic prunes, for a keeper that only erases.
    pub(super) fn stop_pruning(&mut self) {
        self.record.mark = None;
        self.record.waiting.clear();
        self.due = None;
    }

    /// Records the members that have not confirmed the mark, the other keepers that count, and the members whose grace
    /// period a write-off has ended.
    pub(super) fn wait_for(
        &mut self,
        now: Moment,
        members: BTreeSet<AuthorKey>,
        others: BTreeSet<AuthorKey>,
        written_off: BTreeSet<AuthorKey>,
    ) {
        self.others = others;
        self.written_off = written_off;
        let clock = self.clock(now);
        let since = &self.record.waiting;
        self.record.waiting =
            members.into_iter().map(|key| (key, since.get(&key).copied().unwrap_or(clock))).collect();
    }

    /// Stops the grace period of a member that has confirmed the mark.
    pub(super) fn confirm(&mut self, member: AuthorKey) {
        self.record.waiting.remove(&member);
    }

    /// The members that have not confirmed the mark or answered. Each that is no keeper has the rest of its grace period.
    pub(super) fn waiting(&self, now: Moment, grace: Duration) -> BTreeMap<AuthorKey, Option<Duration>> {
        let unconfirmed = self
            .grace_left(now, grace)
            .map(|(key, left)| (key, (!self.others.contains(&key)).then_some(left)));
        unconfirmed.chain(self.due.iter().flat_map(|due| &due.missing).map(|key| (*key, None))).collect()
    }

    fn grace_left(&self, now: Moment, grace: Duration) -> impl Iterator<Item = (AuthorKey, Duration)> {
        let left = move |since: u64| {
            grace.saturating_sub(Duration::from_millis(self.clock(now).saturating_sub(since)))
        };
        let waiting = self.record.waiting.iter();
        waiting.map(move |(key, since)| {
            (*key, if self.written_off.contains(key) { Duration::ZERO } else { left(*since) })
        })
    }

    /// The members whose grace period has ended, in a periodic prune or in an erasure.
    pub(super) fn absent(&self, now: Moment, grace: Duration) -> BTreeSet<AuthorKey> {
        let waiting = self.waiting(now, grace).into_iter();
        let absent = waiting.filter(|(_, left)| *left == Some(Duration::ZERO)).map(|(key, _)| key);
        absent
            .chain(self.record.rounds.iter().flat_map(|rounds| rounds.absent(self.clock(now), grace)))
            .collect()
    }

    /// The time until the mark is one retention old.
    pub(super) fn time_left(&self, now: Moment, period: Duration) -> Option<Duration> {
        Some(
            period
                .saturating_sub(Duration::from_millis(self.clock(now).saturating_sub(self.record.mark?.at))),
        )
    }

    /// Returns true if the keeper should prune. Each waits longer than those before it in the policy, so that normally
    /// only the first does.
    pub(super) fn is_due(
        &mut self,
        now: Moment,
        policy: &RetentionPolicy,
        rank: u32,
        has_confirmed: impl Fn(AuthorKey) -> bool,
    ) -> bool {
        let period = policy.period().unwrap_or(Duration::MAX);
        let waits = !crate::base::planted::is_planted("prune-without-waiting")
            && self.grace_left(now, policy.grace()).any(|(_, left)| !left.is_zero());
        if waits || self.time_left(now, period) != Some(Duration::ZERO) {
            self.due = None;
            return false;
        }
        let due = self.due.get_or_insert_with(|| DuePrune::new(now));
        let unconfirmed = BTreeSet::from_iter(self.others.iter().copied().filter(|key| !has_confirmed(*key)));
        if !unconfirmed.is_empty() {
            due.hold_for(unconfirmed);
            return false;
        }
        due.may_start(now, &self.others, (period / 2).min(6 * CHECK_INTERVAL.1) * rank)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec;
    use crate::charter::Prefix;

    #[test]
    fn the_ages_in_a_stored_record_carry_over() {
        let age = Duration::from_secs(5);
        let policy =
            RetentionPolicy::new(age, age, vec![AuthorKey([1; 32])], vec![(Prefix::new("a").unwrap(), age)])
                .unwrap();
        // At 6 s of running time, with commit 7 sampled at the start: as 0.3.0 stores it, and as 0.4.0 does.
        for row in [
            &b"\xa3\x00\x19\x17\x70\x02\xa0\x03\x81\x82\x00\x07"[..],
            b"\xa4\x00\x19\x17\x70\x02\xa0\x03\x80\x04\xa1\x61a\x82\x19\x13\x88\x81\x82\x00\x07",
        ] {
            let mut keeper = Keeper::resume(codec::decode(row, "keeper").unwrap(), Moment(0));
            assert_eq!(keeper.advance(Moment(400_000), 9, &policy, 0), [("a".to_owned(), 7)].into());
        }
    }
}
