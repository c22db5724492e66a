//! Detailed reasons for refusing a local request, which the `Refusal` enum cannot gain without breaking compatibility.
//!
//! Each cause is encoded as a fixed string in a more general variant. Only this module writes or reads those strings.

use super::effect::Refusal;
use super::status::SpaceReport;
use crate::entry::{TOO_MANY_NAMES, TOO_MANY_PUTS};

/// The action in [`Refusal::NotAllowed`] when a removed node tries to write.
pub const WRITE_AFTER_REMOVAL: &str = "write: its membership in this space was revoked";
/// The reason that a member sends a revoked key which tries to join. The released protocol has no code for it.
pub(crate) const JOIN_OF_REVOKED_KEY: &str =
    "this key was revoked; only an admin's `starling grant` readmits it";
const WRITE_WHILE_LEAVING: &str = "write while it is leaving the space";
const WIN_IN_LIST: &str = "make a write to a list position win";
const NOTHING_TO_REPLAY: &str = "replay a request that it has not applied";
const OUTDATED_ERASURE: &str = "erasures of one document at once";
const TOO_MANY_SPACES: &str = "spaces";
const OVERDUE_HELD: &str = "deliver overdue edits that are held for a decision";
const OVERDUE_PENDING: &str = "deliver overdue edits that are not written again yet";
const OVERDUE_GIVEN_UP: &str = "deliver a write that was discarded or erased";

/// A specific cause of a [`Refusal`], from [`Refusal::specific_cause`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum RefusalCause {
    /// This node's membership in the space was revoked.
    Revoked,
    /// This node has reached its limit of expiring entries.
    TooManyEntries,
    /// Expiring entries are being put too often.
    TooManyEntryPuts,
    /// This node has reached its limit of spaces.
    TooManySpaces,
    /// A wait met an overdue edit that needs a person's decision.
    OverdueHeld,
    /// A wait ended before an overdue edit was written again.
    OverduePending,
    /// The write to confirm became overdue, and was discarded or erased.
    OverdueGivenUp,
    /// This node is handing over its last writes before it leaves the space.
    Leaving,
    /// Only a write to a field of a map can win.
    WinInList,
    /// The request asked only for a replay, and this node does not know its request ID.
    NothingToReplay,
    /// Another erasure has replaced a document since this one was planned.
    OutdatedErasure,
}

impl From<RefusalCause> for Refusal {
    fn from(cause: RefusalCause) -> Self {
        match cause {
            RefusalCause::Revoked => Self::NotAllowed { action: WRITE_AFTER_REMOVAL },
            RefusalCause::Leaving => Self::NotAllowed { action: WRITE_WHILE_LEAVING },
            RefusalCause::WinInList => Self::NotAllowed { action: WIN_IN_LIST },
            RefusalCause::NothingToReplay => Self::NotAllowed { action: NOTHING_TO_REPLAY },
            RefusalCause::OutdatedErasure => Self::TooMany { what: OUTDATED_ERASURE },
            RefusalCause::TooManyEntries => Self::TooMany { what: TOO_MANY_NAMES },
            RefusalCause::TooManyEntryPuts => Self::TooMany { what: TOO_MANY_PUTS },
            RefusalCause::TooManySpaces => Self::TooMany { what: TOO_MANY_SPACES },
            RefusalCause::OverdueHeld => Self::NotAllowed { action: OVERDUE_HELD },
            RefusalCause::OverduePending => Self::NotAllowed { action: OVERDUE_PENDING },
            RefusalCause::OverdueGivenUp => Self::NotAllowed { action: OVERDUE_GIVEN_UP },
        }
    }
}

impl Refusal {
    /// Returns the specific cause, if the variant alone does not give it.
    pub fn specific_cause(&self) -> Option<RefusalCause> {
        match self {
            Self::NotAllowed { action: WRITE_AFTER_REMOVAL } => Some(RefusalCause::Revoked),
            Self::TooMany { what: TOO_MANY_NAMES } => Some(RefusalCause::TooManyEntries),
            Self::TooMany { what: TOO_MANY_PUTS } => Some(RefusalCause::TooManyEntryPuts),
            Self::TooMany { what: TOO_MANY_SPACES } => Some(RefusalCause::TooManySpaces),
            Self::NotAllowed { action: OVERDUE_HELD } => Some(RefusalCause::OverdueHeld),
            Self::NotAllowed { action: OVERDUE_PENDING } => Some(RefusalCause::OverduePending),
            Self::NotAllowed { action: OVERDUE_GIVEN_UP } => Some(RefusalCause::OverdueGivenUp),
            Self::NotAllowed { action: WRITE_WHILE_LEAVING } => Some(RefusalCause::Leaving),
            Self::NotAllowed { action: WIN_IN_LIST } => Some(RefusalCause::WinInList),
            Self::NotAllowed { action: NOTHING_TO_REPLAY } => Some(RefusalCause::NothingToReplay),
            Self::TooMany { what: OUTDATED_ERASURE } => Some(RefusalCause::OutdatedErasure),
            _ => None,
        }
    }
}

impl SpaceReport {
    /// Returns true if the join was refused because this key was revoked, so that no ticket can admit it.
    pub fn needs_grant(&self) -> bool {
        self.join_refused.as_deref() == Some(JOIN_OF_REVOKED_KEY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_survives_its_refusal() {
        for cause in [
            RefusalCause::Revoked,
            RefusalCause::TooManyEntries,
            RefusalCause::TooManyEntryPuts,
            RefusalCause::TooManySpaces,
            RefusalCause::OverdueHeld,
            RefusalCause::OverduePending,
            RefusalCause::OverdueGivenUp,
            RefusalCause::Leaving,
            RefusalCause::WinInList,
            RefusalCause::OutdatedErasure,
            RefusalCause::NothingToReplay,
        ] {
            assert_eq!(Refusal::from(cause).specific_cause(), Some(cause));
        }
        assert_eq!(Refusal::NotAllowed { action: "write this document" }.specific_cause(), None);
    }
}
