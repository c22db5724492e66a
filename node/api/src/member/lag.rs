//! The verdict on how a member's data compares with a node's.

use serde::{Deserialize, Serialize};

use super::{Member, MemberState};

/// Highest lag that writes in flight explain. The compatibility guarantees do not cover it.
#[doc(hidden)]
pub const IN_FLIGHT_MAX_MS: u64 = 2_000;

/// How a member's data compares with this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Lag {
    /// The verdict.
    pub state: LagState,
    /// The age of the oldest change that it lacks, in milliseconds, if a sync or wait has measured that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ms: Option<u64>,
    /// Without a measurement, the difference in the number of changes at its last report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<u64>,
}

/// The verdicts on a member's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LagState {
    /// It differs by no more than writes in flight.
    InSync,
    /// It lacks changes that this node has.
    Behind,
    /// It has changes that this node lacks.
    Ahead,
    /// It differs in a way that the counts do not show.
    #[serde(other)]
    Differs,
}

impl Lag {
    /// Judges a member by its other fields and the node's own number of changes.
    #[doc(hidden)]
    #[must_use]
    pub fn judge(member: &Member, own_changes: Option<u64>) -> Option<Self> {
        let ms = member.lag_ms.filter(|lag| *lag > IN_FLIGHT_MAX_MS);
        let surplus = |a: Option<u64>, b: Option<u64>| a?.checked_sub(b?);
        let behind = member.changes_behind.or(surplus(own_changes, member.changes));
        let (state, ms, changes) = match (behind, surplus(member.changes, own_changes)) {
            _ if member.keeps_up || member.in_sync == Some(true) => (LagState::InSync, None, None),
            // A leaf does not follow this member, so its last report may be of any age.
            _ if member.state == MemberState::Unknown => return None,
            _ if ms.is_some() => (LagState::Behind, ms, None),
            _ if member.ahead => (LagState::Ahead, None, None),
            _ if member.in_sync.is_none() => return None,
            (Some(1..), _) => (LagState::Behind, None, behind),
            // A prune or an erasure lowers the count of this node first.
            (_, ahead @ Some(1..)) if member.state == MemberState::Alive => (LagState::Ahead, None, ahead),
            _ => (LagState::Differs, None, None),
        };
        Some(Self { state, ms, changes })
    }
}
