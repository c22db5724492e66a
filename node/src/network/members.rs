//! The members of this node's spaces, shared by the parts of the network that serve members only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use libp2p::PeerId;
use starling_crdt::id::{AuthorKey, Topic};

use super::peer;
use super::topics::TopicMembers;

/// The current members. Clones share the set. No update can stop halfway, so a poisoned lock is harmless.
#[derive(Debug, Clone, Default)]
pub(super) struct Members {
    all: Arc<RwLock<BTreeSet<PeerId>>>,
    by_topic: Arc<Mutex<Updates>>,
}

/// The updates that the network task has not taken yet.
#[derive(Debug, Default)]
pub(super) struct Updates {
    /// The latest list for each topic.
    pub(super) lists: Option<TopicMembers>,
    /// The keys that have changed since, each with whether it is a member.
    pub(super) keys: BTreeMap<(Topic, AuthorKey), bool>,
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
        let mut updates = self.by_topic.lock().unwrap_or_else(PoisonError::into_inner);
        *updates = Updates { lists: Some(members), keys: BTreeMap::new() };
    }

    pub(super) fn set(&self, topic: Topic, key: AuthorKey, is_here: bool, is_anywhere: bool) {
        self.by_topic.lock().unwrap_or_else(PoisonError::into_inner).keys.insert((topic, key), is_here);
        let mut all = self.all.write().unwrap_or_else(PoisonError::into_inner);
        if is_anywhere {
            all.insert(peer::peer_id(&key))
        } else {
            all.remove(&peer::peer_id(&key))
        };
    }

    pub(super) fn take_by_topic(&self) -> Updates {
        std::mem::take(&mut self.by_topic.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
