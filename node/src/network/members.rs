//! The members of this node's spaces, shared by the parts of the network that serve members only.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use libp2p::PeerId;
use starling_crdt::id::AuthorKey;

use super::peer;
use super::topics::TopicMembers;

/// The current members. Clones share the set, which is only ever replaced whole, so a poisoned lock is harmless.
#[derive(Debug, Clone, Default)]
pub(super) struct Members {
    all: Arc<RwLock<BTreeSet<PeerId>>>,
    /// The latest list for each topic, until the network task takes it.
    by_topic: Arc<Mutex<Option<TopicMembers>>>,
}

impl Members {
    pub(super) fn replace(&self, members: &[AuthorKey]) {
        let members = members.iter().map(peer::peer_id).collect();
        *self.all.write().unwrap_or_else(PoisonError::into_inner) = members;
    }

    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        self.all.read().unwrap_or_else(PoisonError::into_inner).contains(peer)
    }

    pub(super) fn replace_by_topic(&self, members: TopicMembers) {
        *self.by_topic.lock().unwrap_or_else(PoisonError::into_inner) = Some(members);
    }

    pub(super) fn take_by_topic(&self) -> Option<TopicMembers> {
        self.by_topic.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}
