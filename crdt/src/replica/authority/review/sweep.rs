//! The *sweep*: a background scan for the documents in which a revocation or a fork may hide or restore changes. It
//! scans one page per step, so as not to delay writes.
//!
//! This file also looks up an actor's cutoff in a document.

use std::ops::Bound;
use std::sync::Arc;

use super::state::{Cached, Cursor};
use crate::base::id::{Actor, DocumentName};
use crate::charter::Cutoff;
use crate::history::delta::Delta;
use crate::history::{ItemKey, Source};
use crate::replica::state::space::Space;
use crate::store::tables::named_key;
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix};

/// Items or quarantine rows scanned in one step.
const PAGE_ITEMS: usize = 2_048;
impl Space {
    /// Returns the point after which a removal excludes an actor's changes to a document.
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
            // An actor that only a base names has no incarnation here, until it writes again.
            let Some(incarnation) = self.incarnation(store, actor)? else { return Ok(None) };
            // A store repair can lose statements. The sweep after they are fetched again re-evaluates this.
            let cached = match self.charter.warrant(incarnation.author(), incarnation.tips()) {
                Ok(warrant) if self.charter.limits(&warrant, 0) => Cached::Limited(Arc::new(warrant)),
                Ok(_) => Cached::Unlimited(incarnation.author()),
                Err(_) => Cached::Unknown,
            };
            self.review.remember(actor, cached);
        }
        let Some(warrant) = self.review.warrant(actor).flatten() else { return Ok(None) };
        let source = Source { store, space: self.index, name: document };
        let cutoff = self.retention.cutoff(&self.charter, &warrant, source, actor)?;
        let Some(mut cutoff) = cutoff else { return Ok(None) };
        cutoff.seq = cutoff.seq.max(self.retention.last_pruned(self.index, store, document, actor)?);
        Ok(Some(cutoff))
    }

    /// Like [`Self::cutoff`], for a delta that is about to be stored and must not count as already shown.
    pub(crate) fn cutoff_before_storing(
        &mut self,
        store: &dyn StoreRead,
        delta: &Delta,
    ) -> Result<Option<Cutoff>, StoreError> {
        let cutoff = self.cutoff(store, &delta.document, delta.actor)?;
        if let Some(cutoff) = cutoff {
            self.retention.freeze_cutoff(ItemKey::of(&delta.document, delta.actor), cutoff);
        }
        Ok(cutoff)
    }

    /// Returns true if a removal accepts none of a delta's changes.
    pub(crate) fn is_late(&mut self, store: &dyn StoreRead, delta: &Delta) -> Result<bool, StoreError> {
        let writer = self.writer(delta.actor).and_then(|writer| writer.unstored.as_ref());
        let cutoff = match writer {
            Some(new) => self.charter.warrant(new.author(), new.tips()).ok().and_then(|warrant| {
                self.charter.cutoff(&warrant, &delta.document, ItemKey::of(&delta.document, delta.actor))
            }),

            None => self.cutoff(store, &delta.document, delta.actor)?,
        };
        Ok(cutoff.is_some_and(|cutoff| cutoff.seq < delta.first_seq))
    }

    pub(super) fn scan(
        &mut self,
        store: &dyn StoreRead,
        now: crate::base::time::Moment,
    ) -> Result<(), StoreError> {
        match self.review.cursor.take() {
            Some(Cursor::Items(from)) => self.scan_items(store, from),
            Some(Cursor::Quarantine(from)) => self.scan_quarantine(store, &from),
            None => {
                self.review.retry(now);
                Ok(())
            }
        }
    }

    fn scan_items(&mut self, store: &dyn StoreRead, from: ItemKey) -> Result<(), StoreError> {
        let next = self.items.range(from, None).nth(PAGE_ITEMS).map(|(key, _)| key);
        self.review.cursor = Some(next.map_or_else(|| Cursor::Quarantine(self.index.all()), Cursor::Items));
        let page: Vec<_> = self
            .items
            .range(from, next)
            .map(|(_, item)| (item.document(), item.actor, item.tip.seq))
            .collect();
        let mut scanned = Ok(());
        for (document, actor, seq) in page {
            if self.forks.affects(&document) {
                self.review.queue.insert(document.clone());
            }
            match self.cutoff(store, &document, actor) {
                Ok(Some(cutoff)) if cutoff.seq < seq => {
                    self.review.queue.insert(document);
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
