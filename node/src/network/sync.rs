//! Carries anti-entropy requests and responses between peers. The core decides what they contain.

pub(super) mod framing;
pub(super) mod requests;
pub(super) mod upload_dedup;
