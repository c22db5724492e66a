//! The simulator's event types: those that it schedules internally, and the observations that it reports to the
//! scenario runner.

use std::sync::Arc;

use starling_crdt::base::id::AuthorKey;
use starling_crdt::protocol::connect::DialTarget;
use starling_crdt::protocol::gossip::router::Control;
use starling_crdt::protocol::membership::StateChange;
use starling_crdt::replica::{DocumentChange, LogEvent, Output, Refusal, Reply, Verdict};

use super::gossip::Header;
use super::queue::Time;

/// A scheduled event.
pub(super) enum Event {
    /// A process's timer fires.
    Wake { node: usize, process: u64 },
    /// A process handles its queued inputs.
    Step { node: usize, process: u64 },
    /// A step's effects are released.
    Release { node: usize, process: u64, effects: Vec<Output> },
    /// A frame arrives.
    Arrive { connection: u64, way: usize, parcel: Parcel },
    /// An unanswered dial retransmits its first packet.
    DialRetransmit { node: usize, process: u64, dial: Box<Dial> },
    /// A dial reaches its destination, or finds none.
    Dialled { node: usize, process: u64, dial: Box<Dial> },
    /// A dial times out.
    DialFailed { node: usize, process: u64, target: Box<DialTarget> },
    /// A request times out.
    AskTimeout { node: usize, process: u64, peer: AuthorKey, id: u64, sent_at: super::queue::Time },
    /// The timer of a process's gossip router fires.
    GossipTick { node: usize, process: u64 },
    /// One end of a connection retransmits what a partition has dropped.
    Retransmit { connection: u64, way: usize, since: Time },
    /// A blocked connection times out.
    Silence { connection: u64, cut: u64 },
    /// A process learns that its connection is gone.
    Lost { node: usize, process: u64, peer: AuthorKey, connection: u64 },
    /// An action that the caller scheduled.
    Agenda(u64),
}

/// A dial in progress. Boxed in events to keep them small, since dials are rare.
pub(super) struct Dial {
    pub(super) target: DialTarget,
    /// The key that the remote node must have, if known.
    pub(super) expected: Option<AuthorKey>,
    /// The node at the dialled address, if any.
    pub(super) to: Option<usize>,
    /// Time at which the first packet was sent.
    pub(super) started: Time,
}

/// A frame sent over a connection.
#[derive(Clone)]
pub(super) enum Parcel {
    /// A gossip message. With `again`, it is delivered even if the receiver has already seen it.
    Gossip { message: Header, again: bool },
    /// Message IDs, requests, prunes and grafts.
    Control(Box<Control>),
    /// A request.
    Ask { id: u64, body: Arc<[u8]> },
    /// A response.
    Answer { id: u64, body: Arc<[u8]> },
    /// A frame that was corrupted in transit.
    Damaged,
}

/// An event reported to the runner.
#[derive(Debug)]
pub enum Observation {
    /// A process started.
    Started {
        /// The node.
        node: usize,
    },
    /// A process could not start.
    NotStarted {
        /// The node.
        node: usize,
        /// The error message.
        why: String,
    },
    /// A process ended.
    Ended {
        /// The node.
        node: usize,
    },
    /// The core panicked.
    Panicked {
        /// The node.
        node: usize,
        /// The panic message.
        words: String,
    },
    /// The core is in a busy loop: its timer keeps firing without progress.
    Spins {
        /// The node.
        node: usize,
    },
    /// A local request was answered.
    Replied {
        /// The node.
        node: usize,
        /// The request's ticket.
        ticket: u64,
        /// The reply.
        reply: Result<Reply, Refusal>,
    },
    /// A document changed.
    Changed {
        /// The node.
        node: usize,
        /// The document and its new heads.
        change: DocumentChange,
    },
    /// A node accepted or ignored a gossiped delta.
    Taken {
        /// The receiving node.
        node: usize,
        /// The node that sent it.
        from: usize,
        /// The gossip message's number.
        message: u32,
        /// Accept means that the delta is in history. Ignore means that it may be waiting for dependencies.
        verdict: Verdict,
    },
    /// A node recorded a protocol violation by a peer.
    Offence {
        /// The reporting node.
        node: usize,
        /// The accused peer.
        peer: AuthorKey,
    },
    /// A member's state changed at a node, including to suspect.
    Member {
        /// The observing node.
        node: usize,
        /// The state change.
        change: StateChange,
    },
    /// A node emitted a note for its log.
    Noted {
        /// The node.
        node: usize,
        /// The note.
        note: LogEvent,
    },
    /// A fault took effect.
    Fired {
        /// The fault's index.
        fault: usize,
    },
    /// A step completed.
    Stepped {
        /// The node.
        node: usize,
        /// Number of inputs consumed.
        inputs: usize,
        /// Number of effects produced.
        effects: usize,
    },
}

/// A timestamped observation.
#[derive(Debug)]
pub struct Seen {
    /// The virtual time.
    pub at: Time,
    /// The observation.
    pub what: Observation,
}
