//! The members of this node's spaces, shared by the parts of the network that serve members only.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock};

use libp2p::PeerId;
use starling_crdt::id::AuthorKey;

use super::peer;

/// The current members. Clones share the set, which is only ever replaced whole, so a poisoned lock is harmless.
#[derive(Debug, Clone, Default)]
pub(super) struct Members(Arc<RwLock<BTreeSet<PeerId>>>);

impl Members {
    pub(super) fn replace(&self, members: &[AuthorKey]) {
        let members = members.iter().map(peer::peer_id).collect();
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = members;
    }

    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).contains(peer)
    }
}
