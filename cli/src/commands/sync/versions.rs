//! Records which node and document versions the files of `starling sync` come from.
//!
//! The record is saved with the files, so that a failover to a node that is behind is also noticed after a restart.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use starling_api::Heads;
use starling_api::feed::Change;

use crate::commands::watch::failover::DELETIONS_MAX;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Versions {
    /// The key of the node that all of them come from.
    pub(super) node: Option<String>,
    /// The heads of each document, and whether they are a deletion.
    pub(super) documents: BTreeMap<String, (Heads, bool)>,
    /// The names of the deletions, oldest first.
    deletions: VecDeque<String>,
}

impl Versions {
    pub(super) fn is_live(&self, name: &str) -> bool {
        self.documents.get(name).is_some_and(|(_, is_deleted)| !is_deleted)
    }

    pub(super) fn record(&mut self, name: &str, change: &Change) {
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
