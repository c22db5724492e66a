//! The state of one space's gossip key rotation.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::id::AuthorKey;
use crate::seal::EpochKey;
use crate::time::Moment;

/// A rotated key as it is stored.
#[derive(Encode, Decode)]
#[cbor(map)]
pub(super) struct KeyRecord {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(super) covers: [u8; 32],
    #[n(1)]
    pub(super) key: EpochKey,
}

#[derive(Default)]
pub(crate) struct Rotation {
    /// The hash of the removals that the current key covers. `None` while the ticket's key is in use.
    pub(super) covers: Option<[u8; 32]>,
    pub(super) is_stored: bool,
    /// When the current key was last sent to each connected member.
    pub(super) sent: BTreeMap<AuthorKey, Moment>,
}
