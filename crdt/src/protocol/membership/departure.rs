//! Distinguishes members that have left for good from those that are expected back.
//!
//! Only an ephemeral member can be gone: after a final leave announcement, or once it has been absent for the time that
//! its bootstrap secret sets. [`Presence::members`] then omits it, and so does all that waits for, counts or reports on
//! members. It keeps its rights, and any contact ends the state.

use std::collections::BTreeSet;

use super::{HEARTBEATS_MISSED, Heartbeat, MemberRecord, Presence, Reason, Seen, State};
use crate::base::id::AuthorKey;
use crate::base::time::{Moment, Now};
use crate::charter::ephemeral::Terms;

/// The heartbeat intervals in final leave announcements. The field is signed.
pub(super) const DRAINED_PERIOD: u32 = u32::MAX;
pub(super) const LEFT_SPACE_PERIOD: u32 = u32::MAX - 1;

/// The kind of a leave announcement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Departure {
    /// The node stops, and may return with changes that nobody else has.
    Temporary,
    /// An ephemeral node stops, and has nothing more to deliver.
    Drained,
    /// The node has deleted its copy of the space.
    LeftSpace,
}

impl Heartbeat {
    pub(super) fn is_final(&self) -> bool {
        self.leaving && [DRAINED_PERIOD, LEFT_SPACE_PERIOD].contains(&self.period_ms)
    }
}

impl MemberRecord {
    pub(crate) fn is_ephemeral(&self) -> bool {
        self.gone_after.is_some()
    }

    pub(crate) fn has_left_for_good(&self) -> bool {
        self.has_left_with(DRAINED_PERIOD) || self.has_left_space()
    }

    pub(crate) fn has_left_space(&self) -> bool {
        self.has_left_with(LEFT_SPACE_PERIOD)
    }

    fn has_left_with(&self, period_ms: u32) -> bool {
        self.state == State::Left && self.heartbeat.as_ref().is_some_and(|last| last.period_ms == period_ms)
    }
}

impl Presence {
    pub(crate) fn is_ephemeral(&self) -> bool {
        self.is_ephemeral
    }

    pub(crate) fn is_gone(&self, member: AuthorKey) -> bool {
        !self.expected.contains(&member) && self.members.contains_key(&member)
    }

    /// The members that are expected to have the data: those that are not written off or gone, and have not left the space.
    pub(crate) fn remaining(&self) -> impl Iterator<Item = AuthorKey> {
        let remains = |member, seen: &MemberRecord| {
            matches!(seen.state, State::Alive | State::Suspect)
                || (!seen.has_left_space() && self.write_off(member).is_none())
        };
        self.members().filter(move |(member, seen)| remains(*member, seen)).map(|(member, _)| member)
    }

    pub(crate) fn has_gone_members(&self) -> bool {
        self.expected.len() < self.members.len()
    }

    /// Every member but this node, including those that are gone.
    pub(crate) fn all_members(&self) -> impl Iterator<Item = (AuthorKey, &MemberRecord)> {
        self.members.iter().map(|(author, sighting)| (*author, sighting))
    }

    /// Takes the members that have gone or returned since the last call.
    pub(crate) fn take_gone_changes(&mut self) -> BTreeSet<AuthorKey> {
        std::mem::take(&mut self.gone_changes)
    }

    pub(crate) fn set_all_terms(&mut self, now: Now, terms: impl Fn(AuthorKey) -> Option<Terms>) {
        for member in Vec::from_iter(self.members.keys().copied().chain([self.own])) {
            self.set_terms(now, member, terms(member));
        }
    }

    /// Sets whether a member, which may be this node, is ephemeral.
    pub(crate) fn set_terms(&mut self, now: Now, member: AuthorKey, terms: Option<Terms>) {
        if member == self.own {
            self.is_ephemeral = terms.is_some();
        }
        let Some(sighting) = self.members.get_mut(&member) else { return };
        sighting.gone_after = terms.map(|terms| terms.gone_after);
        // Otherwise each new host would wait anew for all that ever joined. Its neighbours tell it which still run.
        if let Some(terms) = terms.filter(|_| sighting.reason == Reason::NeverHeard) {
            sighting.since = Seen::from_wall(now, terms.joined);
        }
        self.update_gone(now.monotonic, member);
    }

    /// Dates the absence of an ephemeral member by a heartbeat that a neighbour passed on, and not by its arrival here.
    pub(super) fn date_absence(&mut self, now: Moment, member: AuthorKey) {
        let Some(sighting) = self.members.get_mut(&member).filter(|seen| seen.gone_after.is_some()) else {
            return;
        };
        let age = sighting.heard.map(|heard| heard.age(now)).unwrap_or_default();
        let before = match sighting.state {
            State::Left => age,
            State::Away => age.saturating_sub(sighting.period() * HEARTBEATS_MISSED),
            State::Alive | State::Suspect => return,
        };
        sighting.since = Seen { at: now, before };
        self.update_gone(now, member);
    }

    /// Decides whether a member is gone, and if it is only absent so far, schedules the next look.
    pub(super) fn update_gone(&mut self, now: Moment, member: AuthorKey) {
        let Some(sighting) = self.members.get_mut(&member) else { return };
        let is_absent = matches!(sighting.state, State::Away | State::Left);
        let left = sighting
            .gone_after
            .filter(|_| is_absent)
            .map(|time| time.saturating_sub(sighting.since.age(now)));
        let is_gone = left.is_some_and(|left| left.as_millis() == 0 || sighting.has_left_for_good());
        if is_absent {
            sighting.deadline = left.filter(|_| !is_gone).map(|left| now + left);
            self.deadlines.ensure_scheduled(member, sighting);
        }
        let has_changed = if is_gone { self.expected.remove(&member) } else { self.expected.insert(member) };
        self.gone_changes.extend(has_changed.then_some(member));
    }

    /// Makes every further heartbeat a leave announcement, so that no member relies on this node's copy.
    pub(crate) fn begin_drain(&mut self) {
        self.departure = Some(Departure::Temporary);
    }

    /// Records that a member that stays has all of this node's changes.
    pub(crate) fn on_drained(&mut self) {
        if self.is_ephemeral {
            self.departure = Some(Departure::Drained);
        }
    }

    /// The announcement for a node that stops now.
    pub(crate) fn departure(&self) -> Departure {
        self.departure.unwrap_or(Departure::Temporary)
    }
}
