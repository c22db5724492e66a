//! The scenario tables that schedule something other than a fault or a write: revocations, forks, the retention policy,
//! erasures, readmissions and an admin's other commands.

use serde::Deserialize;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::charter::{Prefix, RetentionError, RetentionPolicy};

use super::{Scenario, Selector, Span};

/// A `[[revoke]]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Revoke {
    pub(crate) at: Span,
    pub(crate) by: Selector,
    pub(crate) member: Selector,
}

/// An `[[equivocate]]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Equivocate {
    pub(crate) at: Span,
    pub(crate) by: Selector,
    pub(crate) sides: Vec<Selector>,
    #[serde(default)]
    pub(crate) document: u32,
}

/// The `[retention]` table.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Retention {
    #[serde(default)]
    pub(crate) at: Span,
    pub(crate) period: Span,
    pub(crate) grace: Span,
    pub(super) keepers: Vec<Selector>,
    #[serde(default)]
    pub(crate) short_lived: u32,
    pub(crate) expire: Option<Span>,
    pub(super) expire_prefix: Option<String>,
    #[serde(default)]
    pub(crate) power_cuts: f64,
    /// Each keeper prunes without asking the others, so that rival baselines occur.
    #[serde(default)]
    pub(crate) old_keepers: bool,
}

impl Retention {
    /// The prefix of the short-lived documents.
    pub(crate) fn short_lived_prefix(&self) -> &'static str {
        if self.expire.is_some() { "expiring/" } else { "doc/" }
    }

    pub(crate) fn policy(&self, keepers: Vec<AuthorKey>) -> Result<RetentionPolicy, RetentionError> {
        let time = |span: Span| std::time::Duration::from_micros(span.0);
        let short_lived = (self.short_lived > 0).then(|| self.short_lived_prefix());
        let prefixes = short_lived.into_iter().chain(self.expire_prefix.as_deref());
        let rules = prefixes.filter_map(|prefix| Prefix::new(prefix).ok().zip(self.expire.map(time)));
        RetentionPolicy::new(time(self.period), time(self.grace), keepers, rules.collect())
    }

    /// The keepers, in order.
    pub(crate) fn keepers(&self, scenario: &Scenario) -> Vec<usize> {
        self.keepers.iter().flat_map(|keepers| keepers.candidates(scenario)).collect()
    }
}

/// An `[[erase]]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Erase {
    pub(crate) at: Span,
    pub(crate) by: Selector,
    pub(crate) document: Option<u32>,
    pub(crate) doc: Option<String>,
}

/// A `[[readmit]]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Readmit {
    pub(crate) at: Span,
    #[serde(default)]
    pub(crate) on: Selector,
}

/// A `[[command]]`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Command {
    pub(crate) at: Span,
    pub(crate) by: Selector,
    #[serde(flatten)]
    pub(crate) kind: CommandKind,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum CommandKind {
    SetKeepers { keepers: Vec<Selector> },
    AcceptPrune,
    WriteOff { member: Selector },
    Discard,
    Dismiss,
    Reissue,
}

impl CommandKind {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::SetKeepers { .. } => "set-keepers",
            Self::AcceptPrune => "accept-prune",
            Self::WriteOff { .. } => "write-off",
            Self::Discard => "discard",
            Self::Dismiss => "dismiss",
            Self::Reissue => "reissue",
        }
    }
}
