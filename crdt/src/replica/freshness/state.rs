//! The state machine for how far a node can rely on its copy of a space: *waiting* for a sync, *assumed* complete
//! because the fleet seems new, or *current*. A member's *claim* is its report of its own state.

use super::claim::Claim;
use crate::planted::is_planted;
use crate::replica::interface::freshness::{CopyState, WaitReason};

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
}
