//! Access control: hides the changes that forks exclude, and the revocations in a space's *charter*, its signed
//! membership log.
//!
//! A *removal* is a revocation, the close of an invite or a key rotation. `charter.revision()` is zero until a space's
//! first removal, so `revision() > 0` means that the space has had one. `review` defines the terms for revocations
//! (*cutoff*, *late*, *sweep*), and `forks` those for forks (*cut*, *pin*, *recovery*).

pub(super) mod all_spaces;
pub(super) mod forks;
pub(super) mod gossip_key;
pub(super) mod readmit;
pub(super) mod review;
mod selection;
