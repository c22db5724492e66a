//! The invariants of `docs/internals/architecture.md` as the enum [`Property`], and the rules that check them.
//!
//! Each rule is a plain function of what the test oracle and the simulated world have observed. It shares no code with
//! the core, and has a test in which it fails. Properties 6 and 15 are tested with injected defects.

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

macro_rules! properties {
    ($($(#[$doc:meta])* $variant:ident = $number:literal, $name:literal;)*) => {
        /// An invariant. Reports and saved runs identify it by its number and name, so those never change.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Property {
            $($(#[$doc])* $variant = $number,)*
        }

        impl Property {
            /// Every property, in numeric order.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Its name in reports.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Its number in `docs/internals/architecture.md`.
            pub const fn number(self) -> u32 {
                self as u32
            }
        }
    };
}

properties! {
    /// Nodes that hold the same changes show the same documents.
    Convergence = 1, "convergence";
    /// Every acknowledged write reaches every honest member.
    Liveness = 2, "liveness";
    /// No acknowledged write is lost, except with its disk.
    Durability = 3, "no-acknowledged-write-lost";
    /// A node holds the dependencies of every change that it admits.
    CausalClosure = 4, "causal-closure";
    /// Every admitted change is signed by an author who may write it.
    Authenticity = 5, "authenticity";
    /// After a fork, honest nodes neither split nor lose their edits.
    Forks = 6, "forks-do-not-split";
    /// An honest node never signs two changes with one sequence number.
    NoSelfFork = 7, "no-honest-node-forks-itself";
    /// A node shows its own writes, and never moves backwards.
    SessionGuarantees = 8, "session-guarantees";
    /// A repeated request applies once.
    Idempotence = 9, "idempotence";
    /// A store opens, and its rows agree with each other.
    StoreIntegrity = 10, "store-integrity";
    /// Queues, memory and disk use stay within their limits.
    BoundedResources = 11, "bounded-resources";
    /// A hostile node blocks no honest one, and gets none penalised.
    Isolation = 12, "one-bad-never-blocks-another";
    /// A node that is not impaired answers local reads and writes.
    Availability = 13, "availability";
    /// Traffic is in proportion to the data that nodes lack.
    Quiescence = 14, "quiescence";
    /// No node builds on changes that it knows are revoked.
    Revocation = 15, "revocation-holds";
    /// No node panics or spins.
    NoPanic = 16, "no-panic";
    /// One seed gives one trace.
    Determinism = 17, "determinism";
    /// Every fault of the scenario takes effect.
    FaultsFired = 18, "every-fault-fired";
    /// A confirmation is true, and succeeds in a healthy fleet.
    Confirmations = 19, "confirmations-succeed";
    /// A healthy fleet shows no member as away.
    Membership = 20, "accurate-membership";
    /// Concurrent edits merge by the documented rules.
    Merges = 21, "merges-keep-intent";
    /// An entry is shown while it lives, and no longer.
    EntriesExpire = 24, "entries-expire";
    /// A confirmed write gives way only to a later one.
    ConfirmedWritesStay = 25, "confirmed-writes-stay";
    /// A node that hides a confirmed write warns of it.
    NothingHiddenSilently = 26, "nothing-hidden-silently";
    /// A node whose copy is stale is not ready, and runs no admin's command.
    NoStaleAction = 27, "no-action-on-stale-view";
    /// A removed key or secret reads nothing new.
    RemovedKeysReadNothing = 28, "removed-keys-read-nothing";
    /// A deleted document returns only through a write.
    NoResurrection = 29, "no-resurrection";
    /// Every write is shown, deleted, erased, or listed with a warning.
    NoSilentLoss = 30, "no-silent-loss";
    /// A counter is the sum of the increments in effect, each counted once.
    ExactCounters = 31, "exact-counters";
    /// Values, conflicts and heads are those of the unpruned history.
    EqualToUnpruned = 32, "equal-to-unpruned-twin";
    /// No baseline is refused or withdrawn, and nothing is overdue while the members stay in touch.
    PruningUnnoticed = 33, "pruning-goes-unnoticed";
    /// An erasure keeps the present value, and leaves earlier ones in no row.
    ErasedValuesGone = 34, "erased-values-are-gone";
    /// No node stores data of a space that it is not in.
    SpacesSeparate = 35, "spaces-stay-separate";
    /// A keeper deletes no document early, or while a member that it can reach has a newer change.
    OnlyIdleExpire = 36, "only-idle-documents-expire";
    /// A follower never drops a document that still exists.
    FollowersKeepDocuments = 37, "followers-keep-live-documents";
    /// A warning's own command repairs it.
    WarningsRepairable = 38, "warnings-can-be-repaired";
    /// No watcher sees a deletion that nobody made.
    NoFalseDeletion = 39, "no-false-deletion";
    /// Every erasure ends, and pruning catches up.
    PrunesFinish = 40, "erasures-and-prunes-finish";
}

/// A violation of a property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The violated property.
    pub property: Property,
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
    pub fn fleet(property: Property, words: impl Into<String>) -> Self {
        let words = words.into();
        Self { property, node: None, document: None, other: None, sent_by: None, since: None, words }
    }

    /// A finding at one node.
    pub fn at(property: Property, node: usize, words: impl Into<String>) -> Self {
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
