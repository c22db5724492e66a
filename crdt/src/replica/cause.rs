//! Refusal causes that have no variant of their own in the released [`Refusal`].
//!
//! Each cause is encoded as a fixed string in a more general variant. Only this module writes or reads those strings.

use super::effect::Refusal;
use super::status::SpaceReport;
use crate::entry::{TOO_MANY_NAMES, TOO_MANY_PUTS};

/// The action in [`Refusal::NotAllowed`] when a removed node tries to write.
pub const WRITE_AFTER_REMOVAL: &str = "write: its membership in this space was revoked";
/// The reason that a member sends a revoked key which tries to join. The released protocol has no code for it.
pub(super) const JOIN_OF_REVOKED_KEY: &str =
    "this key was revoked; only an admin's `starling grant` readmits it";
const TOO_MANY_SPACES: &str = "spaces";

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
}

impl From<RefusalCause> for Refusal {
    fn from(cause: RefusalCause) -> Self {
        match cause {
            RefusalCause::Revoked => Self::NotAllowed { action: WRITE_AFTER_REMOVAL },
            RefusalCause::TooManyEntries => Self::TooMany { what: TOO_MANY_NAMES },
            RefusalCause::TooManyEntryPuts => Self::TooMany { what: TOO_MANY_PUTS },
            RefusalCause::TooManySpaces => Self::TooMany { what: TOO_MANY_SPACES },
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
        ] {
            assert_eq!(Refusal::from(cause).specific_cause(), Some(cause));
        }
        assert_eq!(Refusal::NotAllowed { action: "write this document" }.specific_cause(), None);
    }
}
