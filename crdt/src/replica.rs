//! The replica: the deterministic state machine of one node. It turns inputs into outputs, in one transaction per step.
//!
//! A step applies its inputs in order to one store transaction, commits with one fsync, and only then returns its
//! outputs. Nothing leaves the process before it is durable. Time, randomness and nonces are arguments, so equal inputs
//! give equal outputs.
//!
//! A failed commit may or may not be durable. The replica then reloads its state from the store, and the next local
//! write starts a new incarnation. Until a commit succeeds, requests from peers run in a separate transaction.
//!
//! Sockets and threads belong to the *shell*, the program that drives the replica. [`MessageValidator`] checks incoming
//! messages before the step, on any thread: it decrypts and decodes them and verifies their signatures.
//!
//! # Source layout
//! `core` owns the components and drives them: start there. It has a folder for each job, such as `writing`, `receiving`
//! and `answering`. Seven folders hold the components, and none of them imports `core`:
//!
//! - `documents`: the cache, background loads, stored values, request IDs and expiring entries.
//! - `sync`: anti-entropy, waits for confirmation, and comparisons.
//! - `members`: connections and failure detection.
//! - `authority`: revocations, forks and readmission.
//! - `freshness`: decides whether this node's copy is current.
//! - `maintenance`: compaction and purging.
//! - `retention`: pruning, expiry and erasure.
//!
//! Three more modules connect them:
//!
//! - `interface`: inputs, outputs, reports and settings. It imports no component.
//! - `state`: the spaces, and the working state of one step.
//! - `status`: builds the reports on the node and its spaces.
//!
//! [`MessageValidator`]: crate::protocol::gossip::MessageValidator

mod authority;
mod core;
mod documents;
pub(crate) mod freshness;
pub(crate) mod interface;
mod maintenance;
mod members;
mod retention;
mod state;
mod status;
mod stored;
mod sync;

use self::core::Core;
use crate::base::time::Moment;
use crate::store::Store;

pub use core::NonceSource;
pub use documents::cache::Memory;
pub use documents::loads::job::Load;
pub use freshness::SeedHost;
pub use interface::check::{
    ALONE_TIME, CATCH_UP_TIME_MAX, CONFIRMATION_AGE_MAX, CheckRequest, Need, Shortfall,
};
pub use interface::comparison::*;
pub use interface::freshness::{CopyState, FreshnessReport, WaitReason};
pub use interface::input::*;
pub use interface::load::LoadResult;
pub use interface::options::Options;
pub use interface::output::*;
pub use interface::part::Part;
pub use interface::recovery::{Affected, AwaitedSync, Incident, IncidentKind, Recovery};
pub use interface::refusal::*;
pub use interface::request::{Confirmation, LocalRequest, Nodes, WriteOptions, WriteRequest};
pub use interface::request::{OwnWrites, Subject, WaitRequest};
pub use interface::retention::{ErasureStatus, PendingErasure, Prune, RetentionStatus, Usage};
pub use interface::selection::{Selected, Selection};
pub use interface::status::*;
pub use maintenance::purge::finish_leaving;
pub use stored::{confirmed_commit, has_added_seeds, stored_names};

/// The state machine of one node, and its store.
pub struct Replica<S: Store> {
    store: S,
    core: Core,
    /// Set when memory may differ from the store. The state must be reloaded before the next step.
    stale: bool,
    /// Set after a delayed reload. The next step subscribes to all topics again.
    reloaded: bool,
    /// Earliest time for the next empty commit that probes whether a failed store has recovered.
    probe_at: Moment,
    /// No timer runs before this, because the last step has failed.
    timers_after: Moment,
    pacing: sync::pacing::Pacing,
}
