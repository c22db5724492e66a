//! Failure detection from write confirmations: records the progress that members report, and probes those that do not
//! answer.
//!
//! The probe is a *prompt*: a report that the member is lost, with heartbeat counter 0. It makes the member send a
//! heartbeat without making it suspect.

use std::time::Duration;

use super::{HEARTBEAT_SPACING_MIN, Presence, Progress, Reason, State, StateChange};
use crate::base::id::AuthorKey;
use crate::base::limits::HEARTBEAT_LOST_MAX;
use crate::base::time::Moment;

/// Time for which a member may leave requests unanswered before it is suspected. It equals the longest connection
/// timeout, so that a neighbour of the member normally reports it first.
const UNANSWERED_MAX: Duration = Duration::from_secs(30);

impl Presence {
    /// Records the progress that a member has reported.
    pub(crate) fn on_progress(&mut self, now: Moment, author: AuthorKey, progress: Progress) {
        let Some(sighting) = self.members.get_mut(&author) else { return };
        sighting.confirmed = Some((progress, now));
        sighting.delivered = 0;
        sighting.greeted = None;
        // The member was only slow. Cancel the prompt, which would make it send a heartbeat to the whole fleet.
        if sighting.unanswered_since.take().is_some() && self.schedule.lost.get(&author) == Some(&0) {
            self.schedule.cancel_report(author);
        }
    }

    /// Records a neighbour's items fingerprint that differs from this node's, unless a report has just arrived that may
    /// have overtaken it.
    pub(crate) fn on_other_fingerprint(&mut self, now: Moment, author: AuthorKey, fingerprint: u64) {
        let Some(sighting) = self.members.get_mut(&author) else { return };
        let ages =
            [sighting.heard.map(|heard| heard.age(now)), sighting.confirmed.map(|(_, at)| now.since(at))];
        if ages.into_iter().flatten().all(|age| age >= HEARTBEAT_SPACING_MIN) {
            sighting.greeted = Some(fingerprint);
        }
    }

    /// Records that this node has admitted changes which their author and their sender therefore hold too.
    pub(crate) fn on_delivered(&mut self, author: AuthorKey, sender: AuthorKey, changes: u64) {
        for holder in [Some(author), (sender != author).then_some(sender)].into_iter().flatten() {
            self.members.entry(holder).and_modify(|sighting| sighting.delivered += changes);
        }
    }

    /// Handles a member that has not acknowledged a confirmation request in time, by prompting it and eventually
    /// suspecting it.
    pub(crate) fn on_unanswered(&mut self, now: Moment, author: AuthorKey) -> Option<StateChange> {
        let sighting = self.members.get_mut(&author)?;
        let since = *sighting.unanswered_since.get_or_insert(now);
        if now.since(since) >= UNANSWERED_MAX && sighting.state == State::Alive {
            return self.suspect_and_report(now, author, Reason::Silent);
        }
        self.prompt(now, author);
        None
    }

    /// Suspects a member and reports it lost. If the member is connected, or this node's next heartbeat is full of loss
    /// reports, only prompts it: a delayed report would leave it too little time to refute.
    pub(super) fn suspect_and_report(
        &mut self,
        now: Moment,
        author: AuthorKey,
        reason: Reason,
    ) -> Option<StateChange> {
        let losses = self.schedule.lost.values().filter(|counter| **counter > 0).count();
        if self.is_connected(author) || losses >= HEARTBEAT_LOST_MAX {
            self.prompt(now, author);
            return None;
        }
        let counter = self.member(author)?.counter();
        self.schedule.report(author, counter, now);
        self.set_state(author, now, State::Suspect, reason)
    }

    /// Prompts a member for a heartbeat. No node suspects the member because of a prompt.
    fn prompt(&mut self, now: Moment, author: AuthorKey) {
        self.schedule.report(author, 0, now);
    }
}
