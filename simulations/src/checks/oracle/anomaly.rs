//! The anomalies that the simulator's test oracle can find in a store, such as a fork or a missing dependency.
//!
//! None may ever appear on an honest node.

use super::ledger::{Actor, Document};

/// An anomaly in one actor's chain of changes at a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Anomaly {
    /// Two different changes have the same actor and sequence number.
    Forked {
        /// The node that owns the actor.
        author: usize,
        /// The actor, if known.
        actor: Option<Actor>,
        /// The document.
        document: Document,
        /// The sequence number.
        seq: u64,
    },
    /// A node's frontier moved backwards.
    Shrunk {
        /// The document.
        document: Document,
        /// The earlier sequence number.
        from: u64,
        /// The current sequence number.
        to: u64,
    },
    /// A node's frontier includes a change of its own that is not in its store.
    Hollow {
        /// The document.
        document: Document,
        /// Sequence number of the missing change.
        seq: u64,
    },
    /// A node holds a change but lacks one of its dependencies.
    Bare {
        /// The document.
        document: Document,
        /// Sequence number of the change.
        seq: u64,
    },
    /// A node holds a change that its claimed author never made.
    Foreign {
        /// The document.
        document: Document,
    },
}
