//! Properties 6 and 15: forks and revocations.
//!
//! - 6: a fork does not split honest nodes or lose their edits.
//! - 15: a node that knows a revocation neither builds on the changes it excludes nor shares anything with the revoked
//!   key.

use super::Finding;
use super::Property;

/// A violation of either property at an honest node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Breach {
    ShowsBranch,
    LostEdit,
    BuiltOnLate,
    ShowsLate,
    DroppedAccepted,
    Uninformed,
    Leaked,
}

impl Breach {
    /// The finding at `node`, about the equivocating or revoked node `other`.
    pub(crate) fn at(self, node: usize, other: usize) -> Finding {
        let (property, words) = match self {
            Self::ShowsBranch => (Property::Forks, "still shows one branch of the fork by {other}"),
            Self::LostEdit => {
                (Property::Forks, "did not recover its own write that depended on the fork by {other}")
            }
            Self::BuiltOnLate => {
                (Property::Revocation, "wrote on top of a late change by {other}, whose revocation it knew")
            }
            Self::ShowsLate => {
                (Property::Revocation, "shows a late change by the revoked {other} that no member built on")
            }
            Self::DroppedAccepted => {
                (Property::Revocation, "quarantines a change by {other} that its revocation accepted")
            }
            Self::Uninformed => (Property::Revocation, "never learned of the revocation of {other}"),
            Self::Leaked => (
                Property::Revocation,
                "made a write that {other} received after every member knew its revocation",
            ),
        };
        Finding::at(property, node, words).about(other)
    }
}
