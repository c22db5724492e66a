//! The failure detector's timer queue, which holds the time at which each member's state must next be checked.

use std::collections::BTreeSet;

use super::MemberRecord;
use crate::base::id::AuthorKey;
use crate::base::time::Moment;

/// The next check time of each member. Most deadlines are postponed long before they expire, so entries are updated
/// lazily and may be earlier than the deadline.
#[derive(Debug, Default)]
pub(super) struct Deadlines(BTreeSet<(Moment, AuthorKey)>);

impl Deadlines {
    /// The earliest check time.
    pub(super) fn next(&self) -> Option<Moment> {
        self.0.first().map(|(at, _)| *at)
    }

    /// Pops the earliest check that is due, with its scheduled time.
    pub(super) fn take(&mut self, now: Moment) -> Option<(Moment, AuthorKey)> {
        self.next().filter(|at| *at <= now)?;
        self.0.pop_first()
    }

    /// Returns true if the member's deadline had expired at its check time `at`. A postponed deadline is rescheduled.
    pub(super) fn is_expired(&mut self, at: Moment, author: AuthorKey, sighting: &mut MemberRecord) -> bool {
        sighting.check_at = sighting.deadline.filter(|deadline| *deadline > at);
        self.0.extend(sighting.check_at.map(|later| (later, author)));
        sighting.check_at.is_none() && sighting.deadline.is_some()
    }

    /// Schedules a check of the member no later than its deadline.
    pub(super) fn ensure_scheduled(&mut self, author: AuthorKey, sighting: &mut MemberRecord) {
        if let Some(deadline) = sighting.deadline
            && sighting.check_at.is_none_or(|check_at| deadline < check_at)
        {
            if let Some(later) = sighting.check_at.replace(deadline) {
                self.0.remove(&(later, author));
            }
            self.0.insert((deadline, author));
        }
    }

    /// Drops the check of a member.
    pub(super) fn cancel(&mut self, author: AuthorKey, sighting: &MemberRecord) {
        if let Some(at) = sighting.check_at {
            self.0.remove(&(at, author));
        }
    }
}
