//! The state of one space's sweep: its position, its queue of documents to review, and cached warrants.
//!
//! An actor's warrant determines which removals apply to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::findings::Findings;
use crate::base::id::{Actor, AuthorKey, DocumentName};
use crate::base::time::Moment;
use crate::charter::Warrant;
use crate::history::ItemKey;
use crate::replica::maintenance::background::RetryTimer;

/// Maximum number of cached warrants. The cache is cleared when full.
const WARRANTS_MAX: usize = 65_536;

/// The position of a sweep.
#[derive(Clone)]
pub(super) enum Cursor {
    /// Scanning items from this key, for changes past a cutoff.
    Items(ItemKey),
    /// Scanning quarantine rows from this key, for changes that may be restored.
    Quarantine(Vec<u8>),
}

/// The effect of the removals on one actor.
pub(super) enum Cached {
    /// No removal limits this author's actor.
    Unlimited(AuthorKey),
    Limited(Arc<Warrant>),
    /// Its incarnation cites a missing statement.
    Unknown,
}

/// Sweep state. It is not persisted, so the sweep runs again after a restart.
#[derive(Default)]
pub(crate) struct Review {
    warrants: BTreeMap<Actor, Cached>,
    pub(super) cursor: Option<Cursor>,
    /// Documents found by the last page of the sweep and not yet reviewed.
    pub(super) queue: BTreeSet<DocumentName>,
    retry: RetryTimer,
    pub(crate) findings: Findings,
}

impl Review {
    /// Clears the cached warrants and starts a new sweep.
    pub(crate) fn restart(&mut self) {
        self.restart_for(|_| true);
    }

    /// Like [`Self::restart`], after removals that can limit only the authors for which `is_affected` returns true.
    pub(crate) fn restart_for(&mut self, is_affected: impl Fn(&AuthorKey) -> bool) {
        self.warrants.retain(|_, cached| matches!(cached, Cached::Unlimited(author) if !is_affected(author)));
        // The sweep would miss a document whose late changes are no longer late.
        self.queue.extend(self.findings.documents().cloned());
        self.cursor = Some(Cursor::Items(ItemKey::LOWEST));
        self.retry = RetryTimer::default();
    }

    /// Starts the sweep again after a failure.
    pub(super) fn retry(&mut self, now: Moment) {
        let retry = self.retry;
        self.restart();
        self.retry = retry;
        self.retry.take_due(now);
    }

    /// Returns the time at which the sweep continues. Until this is `None`, any document may need a review.
    pub(crate) fn wakeup(&self, now: Moment) -> Option<Moment> {
        if self.is_sweeping() { Some(now) } else { self.retry.wakeup() }
    }

    pub(crate) fn is_sweeping(&self) -> bool {
        self.cursor.is_some() || !self.queue.is_empty()
    }

    pub(crate) fn retry_later(&mut self, now: Moment) {
        self.retry.fail(now);
    }

    pub(super) fn warrant(&self, actor: Actor) -> Option<Option<Arc<Warrant>>> {
        self.warrants.get(&actor).map(|cached| match cached {
            Cached::Limited(warrant) => Some(warrant.clone()),
            Cached::Unlimited(_) | Cached::Unknown => None,
        })
    }

    pub(crate) fn forget(&mut self, actor: Actor) {
        self.warrants.remove(&actor);
    }

    pub(super) fn remember(&mut self, actor: Actor, warrant: Cached) {
        if self.warrants.len() >= WARRANTS_MAX {
            self.warrants.clear();
        }
        self.warrants.insert(actor, warrant);
    }
}
