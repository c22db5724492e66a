//! An index of a charter's erasures.
//!
//! After an erasure, a document accepts only actors whose incarnation cites it. The changes that it lists are dropped.
//! Any others from before it are overdue.

use std::collections::BTreeMap;

use crate::charter::Charter;
use crate::history::ItemKey;
use crate::id::{Actor, DocumentName, StatementId};

#[derive(Clone, Debug, Default)]
pub(crate) struct Erasures {
    /// The standing erasures, oldest first, each with the height of its issuer's baseline.
    all: Vec<(StatementId, u64)>,
    /// The position of each document's last erasure, by [`ItemKey::document`].
    documents: BTreeMap<[u8; 8], usize>,
    items: BTreeMap<ItemKey, u64>,
}

impl Erasures {
    pub(crate) fn of(charter: &Charter) -> Self {
        let mut index = Self::default();
        for (id, erasure, entries) in charter.erasures() {
            for entry in entries {
                index.documents.insert(entry.item.document(), index.all.len());
                let last = index.items.entry(entry.item).or_default();
                *last = entry.seq.max(*last);
            }
            index.all.push((id, erasure.height));
        }
        index
    }

    pub(crate) fn ids(&self) -> impl DoubleEndedIterator<Item = StatementId> {
        self.all.iter().map(|(id, _)| *id)
    }

    /// A document's last erasure.
    pub(crate) fn last(&self, name: &DocumentName) -> Option<StatementId> {
        self.find(name).map(|(id, _)| id)
    }

    /// The height of the baseline that the issuer of the document's last erasure had installed.
    pub(super) fn height(&self, name: &DocumentName) -> u64 {
        self.find(name).map_or(0, |(_, height)| height)
    }

    fn find(&self, name: &DocumentName) -> Option<(StatementId, u64)> {
        if self.all.is_empty() {
            return None;
        }
        self.all.get(*self.documents.get(&ItemKey::range_of(name).0.document())?).copied()
    }

    /// The last of an actor's changes to a document that an erasure lists; 0 if there is none.
    pub(crate) fn listed(&self, name: &DocumentName, actor: Actor) -> u64 {
        if self.all.is_empty() { 0 } else { self.items.get(&ItemKey::of(name, actor)).copied().unwrap_or(0) }
    }
}
