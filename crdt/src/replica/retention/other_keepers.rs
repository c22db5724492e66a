//! Prevents rival prunes: a keeper prunes only once every other keeper has answered since the prune fell due.
//!
//! The answers come from a wait (`sync::waits`) that also compares statements, so a returning keeper first learns of its
//! own removal. A standby asks twice, before and after the delay for its rank. Otherwise all keepers would prune at once
//! when a partition ends.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::id::AuthorKey;
use crate::base::time::Moment;
use crate::protocol::membership::Presence;
use crate::replica::maintenance::background::RetryTimer;

/// Returns true if a keeper is written off or gone, or has left the space.
pub(super) fn has_departed(presence: &Presence, keeper: AuthorKey) -> bool {
    presence.write_off(keeper).is_some()
        || presence.is_gone(keeper)
        || presence.member(keeper).is_some_and(|seen| seen.has_left_space())
}

/// The end of a wait for the other keepers.
pub(crate) struct KeeperAnswers {
    pub(crate) asked_at: Moment,
    pub(crate) answered: BTreeSet<AuthorKey>,
    pub(crate) has_timed_out: bool,
}

/// The progress of a prune that is due.
pub(super) struct DuePrune {
    pub(super) since: Moment,
    /// The keepers that hold it up.
    pub(super) missing: BTreeSet<AuthorKey>,
    /// The keepers to ask, until the wait has started.
    request: Option<BTreeSet<AuthorKey>>,
    /// Each result counts for one check only.
    answers: Option<KeeperAnswers>,
    /// The moment since which only this keeper's rank has delayed the prune.
    ready_since: Option<Moment>,
    retry: RetryTimer,
}

impl DuePrune {
    pub(super) fn new(since: Moment) -> Self {
        Self {
            since,
            missing: BTreeSet::new(),
            request: None,
            answers: None,
            ready_since: None,
            retry: RetryTimer::default(),
        }
    }

    pub(super) fn take_request(&mut self) -> Option<BTreeSet<AuthorKey>> {
        self.request.take()
    }

    pub(super) fn on_answers(&mut self, answers: KeeperAnswers) {
        self.answers = Some(answers).filter(|answers| answers.asked_at >= self.since);
    }

    /// Records keepers that need not be asked yet, because they have not joined or not confirmed the mark.
    pub(super) fn hold_for(&mut self, keepers: BTreeSet<AuthorKey>) {
        *self = Self { missing: keepers, ..Self::new(self.since) };
    }

    /// Returns true if the prune may start now.
    pub(super) fn may_start(
        &mut self,
        now: Moment,
        others: &BTreeSet<AuthorKey>,
        rank_delay: Duration,
    ) -> bool {
        self.missing.retain(|keeper| others.contains(keeper));
        let asked_at = match self.answers.take() {
            _ if others.is_empty() => now,
            Some(answers) => {
                self.missing = others - &answers.answered;
                if answers.has_timed_out {
                    self.retry.fail(now);
                }
                answers.asked_at
            }
            None => {
                self.retry.take_due(now);
                let is_time = self.retry.wakeup().is_none()
                    && self.ready_since.is_none_or(|since| now >= since + rank_delay);
                self.request = is_time.then(|| others.clone());
                return false;
            }
        };
        self.ready_since = self.missing.is_empty().then(|| self.ready_since.unwrap_or(now));
        self.ready_since.is_some_and(|since| asked_at.since(since) >= rank_delay)
    }
}
