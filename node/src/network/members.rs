//! The network layer's copy of the member lists, which the driver updates.
//!
//! It is shared by the parts that serve members only, such as relaying and gossip routing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, RwLock};

use libp2p::PeerId;
use starling_crdt::base::id::{AuthorKey, Topic};
use starling_crdt::base::locks::{lock, unpoisoned};

use super::gossip::routing::TopicMembers;
use super::peer_id;

/// The current members. Clones share the set. No update can stop halfway, so a poisoned lock is harmless.
#[derive(Debug, Clone, Default)]
pub(crate) struct Members {
    all: Arc<RwLock<BTreeSet<PeerId>>>,
    by_topic: Arc<Mutex<Updates>>,
}

/// The updates that the network task has not taken yet.
#[derive(Debug, Default)]
pub(crate) struct Updates {
    /// The latest list for each topic.
    pub(crate) lists: Option<TopicMembers>,
    /// The keys that have changed since, each with whether it is a member.
    pub(crate) keys: BTreeMap<(Topic, AuthorKey), bool>,
}

impl Members {
    pub(crate) fn replace(&self, members: &[AuthorKey]) {
        let members = members.iter().map(peer_id::peer_id).collect();
        *unpoisoned(self.all.write()) = members;
    }

    pub(crate) fn contains(&self, peer: &PeerId) -> bool {
        unpoisoned(self.all.read()).contains(peer)
    }

    pub(crate) fn replace_by_topic(&self, members: TopicMembers) {
        let mut updates = lock(&self.by_topic);
        *updates = Updates { lists: Some(members), keys: BTreeMap::new() };
    }

    pub(crate) fn set(&self, topic: Topic, key: AuthorKey, is_here: bool, is_anywhere: bool) {
        lock(&self.by_topic).keys.insert((topic, key), is_here);
        let mut all = unpoisoned(self.all.write());
        if is_anywhere {
            all.insert(peer_id::peer_id(&key))
        } else {
            all.remove(&peer_id::peer_id(&key))
        };
    }

    pub(crate) fn take_by_topic(&self) -> Updates {
        std::mem::take(&mut lock(&self.by_topic))
    }
}
