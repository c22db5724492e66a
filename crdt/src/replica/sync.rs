//! Requests between peers: anti-entropy, write confirmation, comparison and one-way notices.
//!
//! [`sessions`] sends sync requests, and [`server`] is the serving side.
//!
//! An *item* stands for one actor's changes to one document, and holds their last sequence number and hash. A
//! *fingerprint* is a hash of all of a space's items, or of all its statements. A *neighbour* is a connected member.

pub(super) mod compare;
mod lag;
pub(super) mod notices;
pub(super) mod pacing;
pub(super) mod routes;
pub(super) mod server;
pub(super) mod sessions;
mod slots;
pub(super) mod waits;
