//! Queries for the valid changes that a removal, a fork, a prune or an erasure hides, which `readmit` can restore.

mod overdue;
pub(crate) mod preview;
mod rows;

use std::collections::{BTreeMap, BTreeSet};

use super::{ReadFault, Reader};
use crate::base::id::{AuthorKey, ChangeHash, DocumentName, SpaceId};
use crate::document::Document;
use crate::history::incarnation::Incarnation;
use crate::history::{Source, chunks_up_to, frontier};
use crate::store::Table;
use crate::store::tables::record;

pub(crate) use overdue::{Choice, OverdueEdits, Rewritten, ShownEdits};
pub(crate) use rows::{Cause, Hidden, quarantine_rows};

/// A valid change that is not shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HiddenChange {
    /// Its hash.
    pub change: ChangeHash,
    /// Its author.
    pub author: AuthorKey,
    /// True if a fork hides it.
    pub is_cut: bool,
    /// True if the history that it needs was pruned or erased.
    pub is_overdue: bool,
}

impl Reader {
    /// Returns the first document under `prefix` and after `after` that has quarantined or overdue changes.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn next_quarantined(
        &self,
        space: SpaceId,
        prefix: &str,
        after: Option<&DocumentName>,
    ) -> Result<Option<DocumentName>, ReadFault> {
        Ok(Hidden::next_document(self.store(), self.space(space)?.index, prefix, after)?)
    }

    /// A copy of a document on which to try edits. An overdue edit can outlive its document, which is then empty.
    pub(super) fn present(&self, space: SpaceId, name: &DocumentName) -> Result<Document, ReadFault> {
        if (Source { store: self.store(), space: self.space(space)?.index, name }).record()?.is_none() {
            return Ok(Document::new());
        }
        Ok(self.recent(space, name, |view, _| view.document().without_size_limit(), |_| true)?.0)
    }

    /// Lists a document's hidden changes that `is_selected` accepts, in causal order. The hidden changes that a selected
    /// late change depends on are included, because they return with it.
    ///
    /// # Errors
    /// [`ReadFault`].
    pub fn hidden(
        &self,
        space: SpaceId,
        name: &DocumentName,
        is_selected: impl Fn(&HiddenChange) -> bool,
    ) -> Result<Vec<HiddenChange>, ReadFault> {
        let index = self.space(space)?.index;
        let snapshot = self.store().snapshot()?;
        let store = &*snapshot;
        let mut overdue = Vec::new();
        let mut rows = BTreeMap::new();
        for Hidden { change, cause, author, .. } in Hidden::all(Source { store, space: index, name })? {
            match (cause, author) {
                (Cause::Overdue, Some(writer)) => overdue.push(HiddenChange {
                    change,
                    author: writer.author,
                    is_cut: false,
                    is_overdue: true,
                }),
                (Cause::Removal | Cause::Fork, _) => drop(rows.insert(change, cause == Cause::Fork)),
                _ => {}
            }
        }
        overdue.retain(&is_selected);
        if rows.is_empty() {
            return Ok(overdue);
        }
        let tips = frontier(store, index, name)?;
        let mut authors = BTreeMap::new();
        for actor in tips.keys() {
            // An actor that only the base names has no incarnation, and no hidden change.
            if let Some(row) = store.value(Table::Incarnations, &index.incarnation(*actor))? {
                authors.insert(*actor, record::<Incarnation>(&row, "incarnation")?.author);
            }
        }
        let shown = Source { store, space: index, name }.shown(&tips)?;
        let shown = shown.into_iter().map(|(actor, tip)| (actor, tip.seq)).collect();
        let mut hidden = Vec::new();
        let mut needed = BTreeSet::new();
        for chunk in chunks_up_to(store, index, name, &tips, &shown, &|_| true)?.into_iter().rev() {
            let (Some(&is_cut), Some(&author)) = (rows.get(&chunk.hash), authors.get(&chunk.actor)) else {
                continue;
            };
            let change = HiddenChange { change: chunk.hash, author, is_cut, is_overdue: false };
            if needed.contains(&chunk.hash) || is_selected(&change) {
                hidden.push(change);
                needed.extend(chunk.dependencies.into_iter().filter(|_| !is_cut));
            }
        }
        overdue.extend(hidden.into_iter().rev());
        Ok(overdue)
    }
}
