//! How a delta reached this node, and what became of it.

/// The way in which a delta reached this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// In the response to a fetch, so the sender still stored it during this session.
    Fetched,
    /// In any other way. After gossip or a wait for a dependency, the sender may have dropped it since.
    Other,
}

/// The outcome of receiving a delta.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DeltaOutcome {
    /// All its changes are in history, possibly from earlier.
    Whole,
    /// Some or all of its changes are waiting for a dependency.
    Waiting,
    /// The delta is invalid, and no honest node would have forwarded it.
    Refused(&'static str),
    /// One of its changes can never be admitted, but an honest node may have forwarded it. A node that admitted a
    /// prefix stores and serves the whole delta, and a node that saw the other branch of a fork first serves that
    /// branch.
    AuthorsFault,
    /// This node lacks the data to validate the delta.
    Unknown,
    /// The space's quota is used up, or the history is loading. The delta is fetched again later.
    Deferred,
}
