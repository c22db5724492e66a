//! The simulator's checkers for the invariants, called *properties* here and numbered as in
//! `docs/internals/architecture.md`.
//!
//! Each is a plain function of what the test oracle and the simulated world have observed. It shares no code with the
//! core, and has a test in which it fails. Properties 6 and 15 are tested with injected defects.

pub mod authenticity;
pub(crate) mod authority;
pub mod availability;
pub mod bounds;
pub mod closure;
pub(crate) mod confirmation;
pub mod convergence;
pub mod determinism;
pub mod durability;
pub(crate) mod entries;
pub(crate) mod exceptions;
pub mod firing;
pub(crate) mod health;
pub mod idempotence;
pub mod integrity;
pub mod isolation;
pub mod liveness;
pub(crate) mod membership;
pub(crate) mod merging;
pub mod panics;
pub mod quiescence;
pub(crate) mod recovery;
pub(crate) mod retention;
pub mod selffork;
pub(crate) mod separation;
pub mod sessions;
pub(crate) mod winners;

/// Number and name of every property, in numeric order.
pub const ALL: &[(u32, &str)] = &[
    (1, "convergence"),
    (2, "liveness"),
    (3, "no-acknowledged-write-lost"),
    (4, "causal-closure"),
    (5, "authenticity"),
    (authority::FORKS, "forks-do-not-split"),
    (7, "no-honest-node-forks-itself"),
    (8, "session-guarantees"),
    (9, "idempotence"),
    (10, "store-integrity"),
    (11, "bounded-resources"),
    (12, "one-bad-never-blocks-another"),
    (13, "availability"),
    (14, "quiescence"),
    (authority::REVOCATION, "revocation-holds"),
    (16, "no-panic"),
    (17, "determinism"),
    (18, "every-fault-fired"),
    (confirmation::NUMBER, "confirmations-succeed"),
    (membership::NUMBER, "accurate-membership"),
    (merging::NUMBER, "merges-keep-intent"),
    (entries::NUMBER, "entries-expire"),
    (recovery::KEPT, "confirmed-writes-stay"),
    (recovery::REPORTED, "nothing-hidden-silently"),
    (recovery::CURRENT, "no-action-on-stale-view"),
    (recovery::EXCLUDED, "removed-keys-read-nothing"),
    (retention::NO_RESURRECTION, "no-resurrection"),
    (retention::NO_SILENT_LOSS, "no-silent-loss"),
    (retention::EXACT_COUNTERS, "exact-counters"),
    (retention::TWIN, "equal-to-unpruned-twin"),
    (retention::UNNOTICED, "pruning-goes-unnoticed"),
    (retention::ERASURE, "erased-values-are-gone"),
    (separation::NUMBER, "spaces-stay-separate"),
    (retention::EXPIRY, "only-idle-documents-expire"),
    (recovery::FOLLOWED, "followers-keep-live-documents"),
    (recovery::REPAIRED, "warnings-can-be-repaired"),
    (retention::NO_FALSE_DELETION, "no-false-deletion"),
    (retention::FINISHES, "erasures-and-prunes-finish"),
];

/// A violation of a property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The property's number.
    pub property: u32,
    /// The node at which it was observed, if any.
    pub node: Option<usize>,
    /// The affected document, if any.
    pub document: Option<String>,
    /// Another node involved. Its name replaces `{other}` in `words`.
    pub other: Option<usize>,
    /// The hostile node that sent the invalid data, if known.
    pub sent_by: Option<usize>,
    /// Earliest time at which the violation may have occurred, if before its detection.
    pub since: Option<u64>,
    /// A one-sentence description.
    pub words: String,
}

impl Finding {
    /// A finding about the whole fleet.
    pub fn fleet(property: u32, words: impl Into<String>) -> Self {
        let words = words.into();
        Self { property, node: None, document: None, other: None, sent_by: None, since: None, words }
    }

    /// A finding at one node.
    pub fn at(property: u32, node: usize, words: impl Into<String>) -> Self {
        Self { node: Some(node), ..Self::fleet(property, words) }
    }

    /// Sets the affected document.
    #[must_use]
    pub fn in_document(mut self, document: &str) -> Self {
        self.document = Some(document.to_owned());
        self
    }

    /// Sets the other node involved.
    #[must_use]
    pub fn about(mut self, other: usize) -> Self {
        self.other = Some(other);
        self
    }

    /// Sets the hostile sender.
    #[must_use]
    pub fn sent_by(mut self, node: Option<usize>) -> Self {
        self.sent_by = node;
        self
    }

    /// Sets the earliest time at which the violation may have occurred.
    #[must_use]
    pub fn since(mut self, at: u64) -> Self {
        self.since = Some(at);
        self
    }
}

/// The name of a property.
pub fn name(number: u32) -> &'static str {
    ALL.iter().find(|(known, _)| *known == number).map_or("unknown", |(_, name)| name)
}
