//! Speeds up repeated puts of a large document, by comparing with the previous put instead of reading automerge.
//!
//! The change is the same either way.

use std::collections::{BTreeMap, BTreeSet};

use automerge::ObjId;

use super::{Slot, WriteResult, Writer};
use crate::base::id::ChangeHash;
use crate::document::index::Index;
use crate::document::json::Json;
use crate::document::read::Node;

type Fields = BTreeMap<String, Json>;

/// Most bytes of JSON for each map or list. Above it, parsing the text costs more than reading the document.
const BYTES_PER_OBJECT_MAX: usize = 256;

/// The value that a put gave the document.
#[derive(Debug)]
pub(in crate::document) struct LastPut {
    heads: Vec<ChangeHash>,
    /// Kept as text, because the parsed value is eight times as large, and would double the document's memory.
    text: Box<str>,
}

impl LastPut {
    /// Returns `None` for a document with few objects, which is read quickly anyway, and for one with concurrent writes,
    /// in which writing an equal value may resolve a conflict.
    pub(in crate::document) fn new(index: &Index, value: &Json) -> Option<Self> {
        if index.objects() <= 1 || index.has_races() || index.has_repeats() {
            return None;
        }
        let text = value.to_text();
        (text.len() <= BYTES_PER_OBJECT_MAX * index.objects())
            .then(|| Self { heads: index.heads(), text: text.into() })
    }

    /// The document's fields, unless it has changed since.
    pub(in crate::document) fn fields(&self, index: &Index) -> Option<Fields> {
        match (self.heads == index.heads()).then(|| Json::parse(&*self.text)) {
            Some(Ok(Json::Map(fields))) => Some(fields),
            _ => None,
        }
    }

    /// Estimated memory.
    pub(in crate::document) fn bytes(&self) -> usize {
        self.text.len()
    }
}

impl Writer<'_, '_> {
    /// Updates a map whose fields are known to be `old`, and reads only those that differ.
    pub(in crate::document) fn change_known_map(
        &mut self,
        maps: &[ObjId],
        old: &Fields,
        new: &Fields,
    ) -> WriteResult {
        let differing = old.keys().chain(new.keys().filter(|key| !old.contains_key(*key)));
        for key in BTreeSet::from_iter(differing.filter(|key| old.get(*key) != new.get(*key))) {
            let Some(wanted) = new.get(key) else {
                self.remove_member(maps, key)?;
                continue;
            };
            let current = self.view().member(maps, key)?;
            match (current.as_ref().map(|entry| &entry.node), old.get(key), wanted) {
                (Some(Node::Map(inner)), Some(Json::Map(old)), Json::Map(new)) => {
                    self.change_known_map(inner, old, new)?;
                }
                _ => {
                    let slot = Slot::Member { maps: maps.to_vec(), key: key.clone() };
                    self.change(&slot, current.as_ref(), current.as_ref(), wanted)?;
                }
            }
        }
        Ok(())
    }
}
