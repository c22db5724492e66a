//! Requests between peers: anti-entropy, write confirmation, comparison and one-way notices.
//!
//! [`sessions`] sends sync requests, and [`responses`] applies their results. [`requests`] is the serving side.

pub(super) mod compare;
pub(super) mod confirm;

pub(super) mod notices;
pub(super) mod requests;
pub(super) mod responses;
pub(super) mod server;
pub(super) mod sessions;
pub(super) mod waits;
