//! The last commit of this node that each member is known to have held in full.
//!
//! That is a fact about the past, so it satisfies no wait: the member's disk may be gone since.

use std::time::Duration;

use super::{Presence, Seen};
use crate::base::id::AuthorKey;
use crate::base::time::{Moment, Now, WallTime};

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Held {
    /// The commit, and the time of the evidence.
    commit: Option<(u64, Seen)>,
    /// The last fingerprint of this node's statements that the member has shown since it was last out of contact.
    pub(super) statements: Option<[u8; 8]>,
}

impl Presence {
    /// Records that a member has all changes and statements that this node had at `commit`.
    pub(crate) fn on_held(&mut self, now: Moment, member: AuthorKey, commit: u64) {
        if let Some(seen) = self.members.get_mut(&member)
            && seen.held.commit.is_none_or(|(known, _)| known <= commit)
        {
            seen.held.commit = Some((commit, now.into()));
            seen.modified = true;
        }
    }

    /// Records that a member has the statements that this node had with this fingerprint.
    pub(crate) fn on_statements_held(&mut self, member: AuthorKey, fingerprint: [u8; 8]) {
        self.members.entry(member).and_modify(|seen| seen.held.statements = Some(fingerprint));
    }

    pub(crate) fn holds_statements(&self, member: AuthorKey, fingerprint: [u8; 8]) -> bool {
        self.member(member).is_some_and(|seen| seen.held.statements == Some(fingerprint))
    }

    /// Forgets what a member held, because it has lost data.
    pub(crate) fn forget_held(&mut self, member: AuthorKey) {
        if self.members.get_mut(&member).is_some_and(|seen| std::mem::take(&mut seen.held).commit.is_some()) {
            self.dirty.insert(member);
        }
    }

    /// The commit that a member held, and the age of the evidence.
    pub(crate) fn held(&self, now: Moment, member: AuthorKey) -> Option<(u64, Duration)> {
        self.member(member)?.held.commit.map(|(commit, at)| (commit, at.age(now)))
    }

    /// The last commit that a member held which is expected to keep its copy; 0 if there is none.
    pub(crate) fn confirmed_commit(&self) -> u64 {
        let lasting = self.members().filter(|(member, seen)| {
            !seen.is_ephemeral() && !seen.has_left_space() && self.write_off(*member).is_none()
        });
        lasting.filter_map(|(_, seen)| Some(seen.held.commit?.0)).max().unwrap_or(0)
    }

    /// The record to store for a member.
    pub(crate) fn held_record(&self, now: Now, member: AuthorKey) -> Option<(u64, WallTime)> {
        self.held(now.monotonic, member).map(|(commit, age)| (commit, super::memory::wall_of(now, age)))
    }

    /// Restores a record of [`Self::held_record`].
    pub(crate) fn remember_held(&mut self, now: Now, member: AuthorKey, (commit, at): (u64, WallTime)) {
        // If the clock was set back, the evidence must still not look like an answer that has just arrived.
        let at = Seen::from_wall(now, at.min(WallTime(now.wall.0.saturating_sub(1_000))));
        self.members.entry(member).and_modify(|seen| seen.held.commit = Some((commit, at)));
    }
}
