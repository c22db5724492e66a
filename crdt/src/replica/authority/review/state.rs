//! One space's progress in applying its charter's removals to its documents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::charter::Warrant;
use crate::history::ItemKey;
use crate::id::{Actor, DocumentName};
use crate::time::Moment;

/// Actors whose warrants are cached. Past it the cache starts over.
const WARRANTS_MAX: usize = 65_536;
/// Delay before a sweep that met a store error is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Where a sweep looks next for documents to review.
#[derive(Clone)]
pub(super) enum Cursor {
    /// Items from this key on, for changes past a cutoff.
    Items(ItemKey),
    /// Quarantine rows from this key on, for changes that may return.
    Quarantine(Vec<u8>),
}

/// Nothing here is stored: a start sweeps again.
#[derive(Default)]
pub(crate) struct Review {
    /// `None` for an actor that no removal limits.
    warrants: BTreeMap<Actor, Option<Arc<Warrant>>>,
    pub(super) cursor: Option<Cursor>,
    /// Found by the last page of the sweep.
    pub(crate) queue: BTreeSet<DocumentName>,
    retry_at: Option<Moment>,
}

impl Review {
    /// Forgets what followed from the earlier removals and starts a sweep.
    pub(crate) fn restart(&mut self) {
        self.warrants.clear();
        self.cursor = Some(Cursor::Items(ItemKey::LOWEST));
        self.retry_at = None;
    }

    /// When the sweep continues. Until this is `None`, any document may be out of date.
    pub(crate) fn wakeup(&self, now: Moment) -> Option<Moment> {
        if self.cursor.is_some() || !self.queue.is_empty() { Some(now) } else { self.retry_at }
    }

    pub(crate) fn retry_later(&mut self, now: Moment) {
        self.retry_at = Some(now + RETRY_DELAY);
    }

    pub(super) fn warrant(&self, actor: Actor) -> Option<Option<Arc<Warrant>>> {
        self.warrants.get(&actor).cloned()
    }

    pub(super) fn remember(&mut self, actor: Actor, warrant: Option<Arc<Warrant>>) {
        if self.warrants.len() >= WARRANTS_MAX {
            self.warrants.clear();
        }
        self.warrants.insert(actor, warrant);
    }
}
