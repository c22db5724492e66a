//! Access control: hides the changes that forks and revocations exclude.
//!
//! `charter.revision()` is zero until a space's first removal, so `revision() > 0` means that the space has had one.

pub(super) mod all_spaces;
pub(super) mod forks;
pub(super) mod gossip_key;
pub(super) mod readmit;
pub(super) mod review;
mod selection;
