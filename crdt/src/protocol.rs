//! The messages between nodes, and the state machines for gossip, membership, dialling and rate limits.

pub mod admission;
pub mod connect;
pub mod entry;
pub mod gossip;
pub mod membership;
pub mod rate_limit;
pub mod sync;
