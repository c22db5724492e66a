//! Requests between peers: anti-entropy, write confirmation, comparison and one-way notices.
//!
//! [`sessions`] sends sync requests, and [`server`] is the serving side.
//!
//! Peers compare a space by two fingerprints: a hash of all its items, and one of all its statements.

pub(super) mod compare;
mod lag;
pub(super) mod notices;
pub(super) mod pacing;
pub(super) mod routes;
pub(super) mod server;
pub(super) mod sessions;
mod slots;
pub(super) mod waits;
