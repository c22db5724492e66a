//! Conflicts: locations where concurrent writes left more than one value, in one document or a whole space.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use starling_api::{
    document::{Conflict, ConflictList, ConflictValue},
    past::{ConflictsPage, ConflictsQuery, DocumentConflict},
};
use starling_crdt::base::id::{AuthorKey, ChangeHash, DocumentName};
use starling_crdt::document;
use starling_crdt::view::Witness;

use super::{
    Inspected, Inspector, PAGE_BYTES_MAX, PAGE_DOCUMENTS_MAX, heads_of, load_problem, page_items,
    read_problem, store_problem, to_api_value,
};

impl Inspector<'_> {
    /// Returns the conflicts of one document, and the heads at which they were read.
    ///
    /// # Errors
    /// A problem if the document is unknown.
    pub fn conflicts(&mut self, name: &DocumentName) -> Inspected<ConflictList> {
        self.conflicts_of(name, &mut self.reader.witness(self.space).map_err(|fault| load_problem(&fault))?)
    }

    fn conflicts_of(&mut self, name: &DocumentName, witness: &mut Witness<'_>) -> Inspected<ConflictList> {
        let outcome = self.with_document(name, |document, _| {
            let found = document.conflicts().map_err(|error| read_problem(&error))?;
            let values = found.iter().flat_map(|conflict| &conflict.values);
            let changes: Vec<_> = values.filter_map(|value| document.change(&value.change)).collect();
            let winning = changes.iter().filter(|change| document.is_winning_write(&change.hash));
            let wins = winning.map(|change| change.hash.to_string()).collect();
            let list = ConflictList { heads: heads_of(&document.heads()), items: Vec::new(), wins };
            Inspected::Ok((found, changes, list))
        });
        let (found, changes, mut list) = outcome??;
        if found.is_empty() {
            return Ok(list);
        }
        // Check that the reported authors signed these changes. A keeper attests those of pruned changes.
        let authors = witness.authors(name, changes).map_err(|error| store_problem(&error))?;
        let reported = found.iter().map(|conflict| self.conflict(conflict, &authors, witness));
        list.items = reported.collect::<Inspected<_>>()?;
        Ok(list)
    }

    /// Returns one page of the conflicts in a space, sorted by document name.
    ///
    /// # Errors
    /// A problem if the store fails.
    pub fn space_conflicts(&mut self, query: &ConflictsQuery) -> Inspected<ConflictsPage> {
        let prefix = query.prefix.as_deref().unwrap_or_default();
        let listed = self.reader.list(self.space, prefix, query.after.as_deref(), PAGE_DOCUMENTS_MAX, false);
        let listed = listed.map_err(|fault| load_problem(&fault))?;
        let mut page = ConflictsPage { next: listed.next, ..ConflictsPage::default() };
        let witness = &mut self.reader.witness(self.space).map_err(|fault| load_problem(&fault))?;
        let mut page_bytes = 0;
        let began = Instant::now();
        for (name, _) in listed.documents {
            // A document with a single actor has no concurrent changes.
            if self.reader.actors(self.space, &name).map_err(|fault| load_problem(&fault))? < 2 {
                continue;
            }
            let found = self.if_still_listed(&name, |this| this.conflicts_of(&name, witness))?;
            page.wins.extend(found.wins);
            for conflict in found.items {
                let values = conflict.values.iter().filter_map(|value| value.value.as_ref());
                page_bytes += conflict.pointer.len();
                page_bytes += values.map(|value| value.to_string().len()).sum::<usize>();
                page.items.push(DocumentConflict { doc: name.to_string(), conflict });
            }
            let is_full = page.items.len() >= page_items(query.limit) || page_bytes >= PAGE_BYTES_MAX;
            if is_full || began.elapsed() >= self.page_time_max {
                page.next = Some(name.to_string());
                break;
            }
        }
        Ok(page)
    }

    fn conflict(
        &self,
        conflict: &document::Conflict,
        authors: &BTreeMap<ChangeHash, AuthorKey>,
        witness: &mut Witness<'_>,
    ) -> Inspected<Conflict> {
        let mut values = Vec::with_capacity(conflict.values.len());
        let mut hidden = BTreeSet::new();
        for (rank, value) in conflict.values.iter().enumerate() {
            let author = match authors.get(&value.change) {
                Some(author) => *author,
                None => witness.author(value.actor).map_err(|error| store_problem(&error))?,
            };
            // An author has several actors, which may have written the same version.
            if rank > 0 && !hidden.insert((author, value.value.as_ref().map(document::Json::to_text))) {
                continue;
            }
            values.push(ConflictValue {
                value: value.value.as_ref().map(to_api_value).transpose()?,
                actor: value.actor.to_string(),
                author: author.to_string(),
                author_name: self.names.get(&author).cloned(),
                change: Some(value.change.to_string()),
                shown: rank == 0,
            });
        }
        Ok(Conflict { pointer: conflict.pointer.to_string(), values, more: conflict.omitted as u64 })
    }
}
