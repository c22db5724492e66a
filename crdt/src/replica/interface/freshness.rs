//! The report on how up to date this node's copy of a space is, from which readiness checks and watches are answered.
//!
//! The shell stores part of it and passes that back after a restart.

use super::recovery::AwaitedSync;
use crate::base::id::AuthorKey;
use crate::base::time::WallTime;

/// The state of a node's copy of a space in this run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FreshnessReport {
    /// The shell stores this and the next three fields.
    pub state: CopyState,
    /// See [`AwaitedSync::replaced_key`].
    pub replaced_key: Option<AuthorKey>,
    /// True from a join until the node has caught up with the members that it found, current or not.
    pub is_joining: bool,
    /// True if the copy is current on the node's own word, until a member or an operator confirms it. A node that
    /// created the space may have taken a lost space's name.
    pub is_created: bool,
    /// True if the join was refused, or the node is revoked.
    pub is_refused: bool,
    /// True if the node knows that it has lost its rights. Its copy is then no longer updated.
    pub is_revoked: bool,
    /// The member and the end of the last complete sync with a current member.
    pub confirmed: Option<(AuthorKey, WallTime)>,
    /// True once the node has synced with any member or needs no sync, and does not wait.
    pub has_synced: bool,
    /// True if the quota kept changes out in the last sync.
    pub is_full: bool,
}

impl FreshnessReport {
    /// Returns true from a join or a restore until the first sync has ended. What the copy lacks may exist elsewhere.
    #[must_use]
    pub fn awaits_first_sync(&self) -> bool {
        self.is_joining || self.state != CopyState::Current
    }

    /// Returns true if a follower may drop what this copy lacks. `replaces_other` if its state is from another store.
    #[must_use]
    pub fn is_complete(&self, replaces_other: bool) -> bool {
        !self.awaits_first_sync() && (self.is_confirmed() || !replaces_other)
    }

    /// Returns true if the copy is current on more than this node's own word.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.state == CopyState::Current && !self.is_created
    }

    /// The stored fields, for a new run or a join. `has_secret` if the node has a bootstrap secret for the space.
    #[must_use]
    pub fn awaited(&self, has_secret: bool) -> AwaitedSync {
        let Self { state, replaced_key, is_joining, is_created, .. } = *self;
        AwaitedSync { is_restored: false, replaced_key, state, is_joining, is_created, has_secret }
    }
}

/// How far a node can rely on its copy of a space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyState {
    /// It awaits a sync.
    Waiting(WaitReason),
    /// It has caught up since it joined or was restored.
    Current,
}

/// The reason why a node awaits a sync.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitReason {
    /// It joined with the secret from `space init`, so the fleet may be new.
    Founding,
    /// It joined with a ticket or a later secret.
    Joined,
    /// It knows that the fleet has data: a member said so, or it has held the space before.
    Behind,
    /// Its store was restored or copied.
    Restored,
    /// Its store was lost, and it has joined again.
    Lost,
}

impl Default for CopyState {
    fn default() -> Self {
        Self::Waiting(WaitReason::Founding)
    }
}

impl CopyState {
    /// The reason why the node waits, if it does.
    #[must_use]
    pub fn wait_reason(self) -> Option<WaitReason> {
        if let Self::Waiting(reason) = self { Some(reason) } else { None }
    }
}
