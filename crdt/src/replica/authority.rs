//! Access control: charter statements, and the consequences of revocations and forks.

pub(super) mod admission;
pub(super) mod forks;
pub(super) mod gossip_key;
pub(super) mod readmit;
pub(super) mod review;
pub(super) mod statements;
