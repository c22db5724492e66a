//! An index of the charter's requests for erasure.
//!
//! A request is *pending* until the installed ledger lists it as *answered*, and *open* until this node has applied the
//! answer. It names its documents by hash. The changes that it lists as hidden are in no base, so the answer drops them.

use std::collections::{BTreeMap, BTreeSet};

use super::Ledger;
use crate::base::id::{Actor, AuthorKey, DocumentName, StatementId};
use crate::charter::Charter;
use crate::history::{ItemKey, Items};
use crate::store::retention::ChangeId;

/// The first half of a document's item keys.
pub(crate) type DocumentKey = u64;

pub(crate) fn document_key(name: &DocumentName) -> DocumentKey {
    key_of(ItemKey::range_of(name).0)
}

/// The first eight bytes of a request's ID.
pub(crate) fn short_id(request: StatementId) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| request.0[at]))
}

fn key_of(item: ItemKey) -> DocumentKey {
    u64::from_be_bytes(item.document())
}

/// A document's name, if this node has any change to it.
pub(crate) fn name_of(items: &Items, document: DocumentKey) -> Option<DocumentName> {
    let (key, first) = items.range(ItemKey((u128::from(document) << 64).to_be_bytes()), None).next()?;
    (key_of(key) == document).then(|| first.document())
}

/// An open request.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) id: StatementId,
    pub(crate) is_answered: bool,
    /// The node that planned it.
    pub(crate) node: AuthorKey,
    pub(crate) documents: BTreeSet<DocumentKey>,
    /// The last change of each item that this node showed.
    shown: BTreeMap<ItemKey, u64>,
    /// The documents that a request which cites it names.
    replaced: BTreeSet<DocumentKey>,
}

impl Request {
    pub(crate) fn lists(&self, name: &DocumentName, change: ChangeId) -> bool {
        self.shown.get(&ItemKey::of(name, change.actor)).is_some_and(|last| change.seq <= *last)
    }

    /// Returns true if it lists a change that is not among `items`, and no later request has replaced that list.
    pub(crate) fn lists_unknown_change(&self, items: &Items) -> bool {
        self.listed().any(|(item, last)| items.item(item).is_none_or(|held| held.tip.seq < last))
    }

    /// The last change of each item that it lists, except in the documents whose lists a later request has replaced.
    pub(crate) fn listed(&self) -> impl Iterator<Item = (ItemKey, u64)> {
        let shown = self.shown.iter().map(|(item, last)| (*item, *last));
        shown.filter(|(item, _)| !self.replaced.contains(&key_of(*item)))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Requests {
    /// The standing requests, oldest first.
    pub(crate) all: Vec<StatementId>,
    pub(crate) open: Vec<Request>,
    /// For each item with hidden changes that an answered request lists: the change before them, and the last of them.
    hidden: BTreeMap<ItemKey, (u64, u64)>,
}

impl Requests {
    pub(crate) fn of(
        charter: &Charter,
        ledger: Option<&Ledger>,
        is_open: impl Fn(StatementId) -> bool,
    ) -> Self {
        let mut index = Self::default();
        for (id, request, entries) in charter.erasure_requests() {
            let is_answered = ledger.is_some_and(|ledger| ledger.answered.contains(&id));
            let entries = Vec::from_iter(entries.copied());
            for entry in entries.iter().filter(|entry| is_answered && entry.last_shown() < entry.seq) {
                let (shown, last) = index.hidden.entry(entry.item).or_insert((u64::MAX, 0));
                (*shown, *last) = (entry.last_shown().min(*shown), entry.seq.max(*last));
            }
            index.all.push(id);
            if index.open.is_empty() && !is_open(id) {
                continue;
            }
            let documents = BTreeSet::from_iter(entries.iter().map(|entry| key_of(entry.item)));
            let tips = [id];
            let cites = charter.past_of(&tips);
            for earlier in index.open.iter_mut().filter(|it| cites.as_ref().is_some_and(|cites| cites(it.id)))
            {
                earlier.replaced.extend(&earlier.documents & &documents);
            }
            if is_open(id) {
                let shown = entries
                    .into_iter()
                    .map(|it| (it.item, it.last_shown()))
                    .filter(|(_, last)| *last > 0)
                    .collect();
                index.open.push(Request {
                    id,
                    is_answered,
                    node: request.node,
                    documents,
                    shown,
                    replaced: BTreeSet::new(),
                });
            }
        }
        index
    }

    pub(crate) fn pending(&self) -> impl Iterator<Item = &Request> {
        self.open.iter().filter(|request| !request.is_answered)
    }

    /// The open requests for a document.
    pub(crate) fn naming(&self, name: &DocumentName) -> impl Iterator<Item = &Request> {
        let key = (!self.open.is_empty()).then(|| document_key(name));
        self.open.iter().filter(move |request| key.is_some_and(|key| request.documents.contains(&key)))
    }

    /// The last of an actor's hidden changes to a document that were erased; 0 if there is none.
    pub(crate) fn last_hidden(&self, name: &DocumentName, actor: Actor) -> u64 {
        self.hidden_of(name, actor).1
    }

    /// Returns true if a change was erased while it was hidden.
    pub(crate) fn was_hidden(&self, name: &DocumentName, change: ChangeId) -> bool {
        let (shown, last) = self.hidden_of(name, change.actor);
        shown < change.seq && change.seq <= last
    }

    fn hidden_of(&self, name: &DocumentName, actor: Actor) -> (u64, u64) {
        let item = (!self.hidden.is_empty()).then(|| ItemKey::of(name, actor));
        item.and_then(|item| self.hidden.get(&item)).copied().unwrap_or_default()
    }
}
