//! Access control: charter statements, and the consequences of revocations and forks.
//!
//! `review` defines the terms for revocations (*cutoff*, *late*, *sweep*), and `forks` those for forks (*cut*, *pin*,
//! *recovery*). `charter.revision()` is zero until a space's first removal, so `revision() > 0` means that the space
//! has had one.

pub(super) mod admission;
pub(super) mod all_spaces;
pub(super) mod forks;
pub(super) mod gossip_key;
pub(super) mod readmit;
pub(super) mod review;
pub(crate) mod selection;
pub(super) mod statements;
