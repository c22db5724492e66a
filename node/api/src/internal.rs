//! Code that this crate shares with the CLI and the node. It is outside the compatibility guarantees.

pub mod backoff;
pub mod failover;
pub mod follow;
pub mod json;
pub mod secrets;
pub mod versions;

pub use crate::typed::SharedClient;
