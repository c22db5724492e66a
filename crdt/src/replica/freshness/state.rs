//! The state machine for how far a node can rely on its copy of a space, which is either current or waiting for a sync.

use super::claim::Claim;
use crate::base::planted::is_planted;
use crate::replica::interface::freshness::{CopyState, WaitReason};

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// It got a secret that replaces another.
    SecretReplaced,
    /// A member made this claim.
    Heard(Claim),
    /// A complete sync with a member has ended.
    Synced(Claim),
    /// Every seed has answered, and the node has synced with every known member, of which there is one.
    ComparedAll { has_met_restored: bool },
    /// The space has no other node and no open invite.
    Closed,
    /// An operator declared the copy current, or the node created the space.
    Declared,
}

impl CopyState {
    pub(super) fn after(self, event: Event) -> Self {
        use CopyState::{Current, Waiting};
        use Event::{Closed, ComparedAll, Declared, Heard, SecretReplaced, Synced};
        use WaitReason::{Behind, Founding, Joined, Lost, Restored};

        match (self, event) {
            (_, Declared | Synced(Claim::Current)) => Current,
            (Waiting(Founding), Synced(Claim::Waiting)) if is_planted("new-host-confirms") => Current,

            (Waiting(Founding), SecretReplaced) => Waiting(Joined),
            (Waiting(Founding | Joined), Heard(Claim::Current | Claim::Restored | Claim::Behind)) => {
                Waiting(Behind)
            }

            // No member is current, so nobody has more than all of them together.
            (Waiting(Founding | Joined | Restored), ComparedAll { .. }) => Current,
            // Empty hosts know only each other. A backup also knows the members that have the data.
            (Waiting(Behind | Lost), ComparedAll { has_met_restored: true }) => Current,
            (Waiting(Restored), Closed) => Current,

            _ => self,
        }
    }
}
