//! Records which node and document versions a follower's copy comes from.
//!
//! `starling sync` saves it with its files, so that it also notices a failover after a restart.

use std::collections::{BTreeMap, VecDeque};

use crate::Heads;
use crate::feed::Change;
use serde::{Deserialize, Serialize};

use super::failover::DELETIONS_MAX;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Versions {
    /// The key of the node that all of them come from.
    pub node: Option<String>,
    /// The heads of each document, and whether they are a deletion.
    pub documents: BTreeMap<String, (Heads, bool)>,
    /// The names of the deletions, oldest first.
    deletions: VecDeque<String>,
}

impl Versions {
    pub fn is_live(&self, name: &str) -> bool {
        self.documents.get(name).is_some_and(|(_, is_deleted)| !is_deleted)
    }

    pub fn record(&mut self, name: &str, change: &Change) {
        if self.documents.remove(name).is_some_and(|(_, is_deleted)| is_deleted) {
            self.deletions.retain(|other| other != name);
        }
        if change.heads.is_empty() {
            return;
        }
        self.documents.insert(name.to_owned(), (change.heads.clone(), change.deleted));
        self.deletions.extend(change.deleted.then(|| name.to_owned()));
        if self.deletions.len() > DELETIONS_MAX
            && let Some(oldest) = self.deletions.pop_front()
        {
            self.documents.remove(&oldest);
        }
    }
}
