//! Finds the documents that a removal affects, a page per step so that writes are not held up.

use std::ops::Bound;
use std::sync::Arc;

use super::state::Cursor;
use crate::charter::Cutoff;
use crate::history::ItemKey;
use crate::id::{Actor, DocumentName, SpaceId};
use crate::replica::core::Core;
use crate::replica::documents::validation::store_error;
use crate::replica::effect::Note;
use crate::replica::space::Space;
use crate::replica::step::Step;
use crate::store::tables::named_key;
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix};
use crate::time::Moment;

/// Items or quarantine rows scanned in one step.
const PAGE_ITEMS: usize = 2_048;
/// Documents reviewed in one step. Each may have its history loaded and verified.
const PAGE_DOCUMENTS: usize = 64;
/// Changes after which a step reviews no further document.
const PAGE_CHANGES: u64 = 2_000;

impl Core {
    pub(crate) fn sweep_wakeup(&self) -> Option<Moment> {
        let due = self.spaces.values().filter_map(|space| space.review.wakeup(self.now)).min();
        due.map(|due| self.repair.after_backoff(due))
    }

    pub(crate) fn sweep_tick(&mut self, step: &mut Step<'_>) {
        let now = step.now.monotonic;
        if self.sweep_wakeup().is_none_or(|due| due > now) {
            return;
        }
        let is_due = |space: &&mut Space| space.review.wakeup(now).is_some_and(|due| due <= now);
        let Some(space) = self.spaces.values_mut().find(is_due) else { return };
        let scanned = if space.review.queue.is_empty() { space.scan(&step.transaction) } else { Ok(()) };
        let id = space.id;
        if let Err(error) = scanned.and(self.review_queued(step, id)) {
            step.note(Note::StoreFault { error });
            self.spaces.entry(id).and_modify(|space| space.review.retry_later(now));
        }
    }

    fn review_queued(&mut self, step: &mut Step<'_>, id: SpaceId) -> Result<(), StoreError> {
        let mut changes = 0;
        for _ in 0..PAGE_DOCUMENTS {
            let space = self.spaces.get_mut(&id).filter(|_| changes < PAGE_CHANGES);
            let Some(document) = space.and_then(|space| space.review.queue.pop_first()) else { break };
            if !self.has_history(step, id, &document)? {
                // It is queued again when it is loaded.
                continue;
            }
            self.review(step, id, &document).map_err(store_error)?;
            if let Some(space) = self.spaces.get_mut(&id).filter(|space| space.forks.affects(&document)) {
                // A restart may have interrupted its recovery, or a new pin may need the other branch.
                space.forks.recover(self.now, &document, []);
            }
            changes += self.loaded_history(id, &document).map_or(0, |history| history.changes());
        }
        Ok(())
    }
}

impl Space {
    /// Where an actor's changes to a document stop standing.
    pub(crate) fn cutoff(
        &mut self,
        store: &dyn StoreRead,
        document: &DocumentName,
        actor: Actor,
    ) -> Result<Option<Cutoff>, StoreError> {
        if self.charter.revision() == 0 {
            return Ok(None);
        }
        if self.review.warrant(actor).is_none() {
            let warrant = self.incarnation(store, actor)?.and_then(|incarnation| {
                let (author, charter) = (incarnation.author(), &self.charter);
                // A store repair can lose statements; the sweep after their return decides again.
                charter.warrant(author, incarnation.tips()).ok().filter(|warrant| charter.limits(warrant, 0))
            });
            self.review.remember(actor, warrant.map(Arc::new));
        }
        let warrant = self.review.warrant(actor).flatten();
        Ok(warrant.and_then(|warrant| self.charter.cutoff(&warrant, document, ItemKey::of(document, actor))))
    }

    fn scan(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        match self.review.cursor.take() {
            Some(Cursor::Items(from)) => self.scan_items(store, from),
            Some(Cursor::Quarantine(from)) => self.scan_quarantine(store, &from),
            None => {
                self.review.restart();
                Ok(())
            }
        }
    }

    fn scan_items(&mut self, store: &dyn StoreRead, from: ItemKey) -> Result<(), StoreError> {
        let next = self.items.range(from, None).nth(PAGE_ITEMS).map(|(key, _)| key);
        self.review.cursor = Some(next.map_or_else(|| Cursor::Quarantine(self.index.all()), Cursor::Items));
        let page: Vec<_> = self.items.range(from, next).map(|(_, item)| item.clone()).collect();
        let mut scanned = Ok(());
        for item in page {
            if self.forks.affects(&item.document) {
                self.review.queue.insert((*item.document).clone());
            }
            match self.cutoff(store, &item.document, item.actor) {
                Ok(Some(cutoff)) if cutoff.seq < item.tip.seq => {
                    self.review.queue.insert((*item.document).clone());
                }
                Ok(_) => {}
                Err(error) => scanned = Err(error),
            }
        }
        scanned
    }

    fn scan_quarantine(&mut self, store: &dyn StoreRead, from: &[u8]) -> Result<(), StoreError> {
        let end = after_prefix(&self.index.all());
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut rows =
            store.rows(Table::Quarantine, KeyRange { start: Bound::Included(from), end }, PAGE_ITEMS)?;
        if rows.len() == PAGE_ITEMS {
            self.review.cursor = rows.pop().map(|(key, _)| Cursor::Quarantine(key));
        }
        self.review
            .queue
            .extend(rows.iter().filter_map(|(key, _)| DocumentName::new(named_key(key)?.0).ok()));
        Ok(())
    }
}
