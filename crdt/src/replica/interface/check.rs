//! A request for a freshness check, and the reasons for which it can fail.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::id::AuthorKey;

/// Age at which a confirmation no longer counts as recent.
pub const CONFIRMATION_AGE_MAX: Duration = Duration::from_secs(60 * 60);

/// Time without a member after which a node that has just started counts as caught up.
pub const ALONE_TIME: Duration = Duration::from_secs(10);
/// Time since the start after which it does in any case.
pub const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(5 * 60);

/// The evidence that a step needs. Each includes those before it. A sole member needs only the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Need {
    /// The node does not wait.
    Synced,
    /// A member has confirmed it in this run, within [`CONFIRMATION_AGE_MAX`].
    Recent,
    /// A member confirms it during the check.
    #[default]
    New,
}

impl Need {
    /// The need of a step that would destroy what these keepers have pruned, unless the node has installed it.
    #[must_use]
    pub fn of_keepers(keepers: &[AuthorKey], own: AuthorKey) -> Self {
        if keepers.iter().all(|keeper| *keeper == own) { Self::Recent } else { Self::New }
    }
}

/// A request for a check.
#[derive(Debug, Default)]
pub struct CheckRequest {
    /// The need.
    pub need: Need,
    /// The members that the step revokes. They need not answer.
    pub revoked: BTreeSet<AuthorKey>,
    /// If there are any, one of these members must complete a sync during the check.
    pub one_of: BTreeSet<AuthorKey>,
    /// Replies at once, and asks no member.
    pub is_instant: bool,
    /// The step names keepers, which is a repair for differing baselines, so those do not fail the check.
    pub names_keepers: bool,
    /// A hub's answer does not count while it is itself still fetching after a start.
    pub awaits_hubs: bool,
}

impl From<Need> for CheckRequest {
    fn from(need: Need) -> Self {
        Self { need, ..Self::default() }
    }
}

/// The reason why a check fails.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Shortfall {
    /// The node awaits a sync.
    Waiting,
    /// These members were connected, and did not finish a sync.
    Unanswered(Vec<AuthorKey>),
    /// None of the members that the request names could be reached.
    Unreachable,
    /// These members have another baseline, and changes that this node therefore cannot store.
    OtherBaseline(Vec<AuthorKey>),
    /// The quota has kept out changes.
    OverQuota,
    /// No confirmation is recent enough.
    Unconfirmed,
}
