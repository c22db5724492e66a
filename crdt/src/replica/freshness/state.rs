//! The state machine for how far a node can rely on its copy of a space: *waiting* for a sync, *assumed* complete
//! because the fleet seems new, or *current*. A member's *claim* is its report of its own state.

use super::claim::Claim;
use crate::planted::is_planted;

/// How far a node can rely on its copy of a space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyState {
    /// It awaits a sync.
    Waiting(WaitReason),
    /// It takes the fleet for new, without evidence. It does not wait, and confirms nobody.
    Assumed,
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

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// The node has no seed, or is one of its seeds.
    MayBeFirst,
    /// It got a secret that replaces another.
    SecretReplaced,
    /// A member made this claim.
    Heard(Claim),
    /// A complete sync with a member has ended.
    Synced { theirs: Claim, is_seed: bool },
    /// Every seed has answered, and the node has synced with every known member, of which there is one.
    ComparedAll { has_met_restored: bool },
    /// The space has no other node and no open invite.
    Closed,
    /// An operator declared the copy current, or the node created the space.
    Declared,
}

impl Default for CopyState {
    fn default() -> Self {
        Self::Waiting(WaitReason::Founding)
    }
}

impl CopyState {
    pub(super) fn after(self, event: Event) -> Self {
        use CopyState::{Assumed, Current, Waiting};
        use Event::{Closed, ComparedAll, Declared, Heard, MayBeFirst, SecretReplaced, Synced};
        use WaitReason::{Behind, Founding, Joined, Lost, Restored};

        match (self, event) {
            (_, Declared | Synced { theirs: Claim::Current, .. }) => Current,
            (Assumed, Synced { theirs: Claim::Assumed, .. }) if is_planted("assumed-host-confirms") => {
                Current
            }

            (Waiting(Founding), MayBeFirst) => Assumed,
            (Waiting(Founding | Joined), Synced { theirs: Claim::Assumed, .. }) => Assumed,
            (Waiting(Founding | Joined), Synced { theirs: Claim::Starting, is_seed: true }) => Assumed,

            (Waiting(Founding) | Assumed, SecretReplaced) => Waiting(Joined),
            (
                Waiting(Founding | Joined) | Assumed,
                Heard(Claim::Current | Claim::Restored | Claim::Behind),
            ) => Waiting(Behind),

            // No member is current, so nobody has more than all of them together.
            (Waiting(Joined | Restored) | Assumed, ComparedAll { .. }) => Current,
            // Empty hosts know only each other. A backup also knows the members that have the data.
            (Waiting(Behind | Lost), ComparedAll { has_met_restored: true }) => Current,
            (Waiting(Restored), Closed) => Current,

            _ => self,
        }
    }

    /// The reason why the node waits, if it does.
    #[must_use]
    pub fn wait_reason(self) -> Option<WaitReason> {
        if let Self::Waiting(reason) = self { Some(reason) } else { None }
    }
}
