//! The working state of one step: its transaction, pending changes and effects.

use std::collections::{BTreeMap, BTreeSet};

use super::effect::{Counted, Effect, Note, Refusal, Reply};
use super::event::Action;
use super::input::RequestTicket;
use super::retention::OverdueEvents;
use crate::chunk::ChangeChunk;
use crate::document::LocalChange;
use crate::id::{Actor, AuthorKey, DocumentName, SpaceId, Topic};
use crate::limits::{DELTA_BYTES_MAX, DELTA_CHANGES_MAX};
use crate::store::tables::Transaction;
use crate::store::{StoreError, StoreRead};
use crate::time::{Now, WallTime};
use crate::view::DocumentKey;

/// The state that a step accumulates. None of it leaves the process before the commit.
pub(super) struct Step<'s> {
    pub(super) now: Now,
    /// The number this step's commit will have.
    pub(super) commit: u64,
    pub(super) transaction: Transaction<'s>,
    pub(super) effects: Vec<Effect>,
    /// Released before the effects, and dropped if the commit fails.
    pub(super) actions: Vec<Action>,
    /// Documents whose record must be rewritten.
    pub(super) touched: BTreeMap<(SpaceId, DocumentName), Touch>,
    /// Unsigned local changes. Each document's changes become one delta at the end of the step.
    pub(super) unsigned: BTreeMap<(SpaceId, DocumentName), UnsignedChanges>,
    /// Documents whose quarantine must be reviewed.
    pub(super) unreviewed: BTreeSet<(SpaceId, DocumentName)>,
    /// The overdue edits that were saved or ended, until the waits have followed them.
    pub(super) overdue: OverdueEvents,
    /// Number of rebuilds of each long document in this step.
    pub(super) rebuilds: BTreeMap<DocumentKey, u32>,
    /// Documents created or deleted in this step.
    pub(super) cold: Vec<DocumentKey>,
    /// Peers that sent data which this step stores or buffers. If the commit fails, the data is fetched from them
    /// again.
    pub(super) source_peers: BTreeSet<AuthorKey>,
    /// Set to request a probe commit after a store failure.
    pub(super) wants_probe: bool,
    /// Set if work failed halfway, so that the step must not commit.
    pub(super) abort: Option<Refusal>,
    /// Original quarantine times of the changes that this step revalidates, by row key.
    pub(super) quarantined_since: BTreeMap<Vec<u8>, WallTime>,
}

/// Author and time of a document's last change.
#[derive(Clone, Copy)]
pub(super) struct Touch {
    pub(super) author: AuthorKey,
    pub(super) time: WallTime,
}

/// Consecutive unsigned local changes to one document.
pub(super) struct UnsignedChanges {
    pub(super) actor: Actor,
    pub(super) changes: Vec<(ChangeChunk, Vec<u8>)>,
    bytes: usize,
}

impl UnsignedChanges {
    pub(super) fn new(actor: Actor) -> Self {
        Self { actor, changes: Vec::new(), bytes: 0 }
    }

    /// Returns true if a change by `actor` of this size fits under the same signature.
    pub(super) fn fits(&self, actor: Actor, bytes: usize) -> bool {
        self.actor == actor
            && (self.changes.is_empty()
                || (self.changes.len() < DELTA_CHANGES_MAX && self.bytes + bytes <= DELTA_BYTES_MAX))
    }

    pub(super) fn push(&mut self, change: LocalChange) {
        self.bytes += change.bytes.len();
        self.changes.push((change.chunk, change.bytes));
    }
}

impl<'s> Step<'s> {
    pub(super) fn new(now: Now, commit: u64, store: &'s dyn StoreRead) -> Self {
        Self {
            now,
            commit,
            transaction: Transaction::new(store),
            effects: Vec::new(),
            actions: Vec::new(),
            touched: BTreeMap::new(),
            unsigned: BTreeMap::new(),
            unreviewed: BTreeSet::new(),
            overdue: OverdueEvents::new(),
            cold: Vec::new(),
            rebuilds: BTreeMap::new(),
            source_peers: BTreeSet::new(),
            wants_probe: false,
            abort: None,
            quarantined_since: BTreeMap::new(),
        }
    }

    pub(super) fn reply(&mut self, ticket: RequestTicket, reply: Result<Reply, Refusal>) {
        self.effects.push(Effect::Reply { ticket, reply });
    }

    /// Replies to a request that failed to start. One that started gets its reply in a later step.
    pub(super) fn reply_if_refused(&mut self, ticket: RequestTicket, started: Result<(), Refusal>) {
        if let Err(refusal) = started {
            self.reply(ticket, Err(refusal));
        }
    }

    pub(super) fn count(&mut self, what: Counted, by: u64) {
        if by > 0 {
            self.effects.push(Effect::Count { what, by });
        }
    }

    /// Publishes a payload that must not wait for the repair of a gossip tree.
    pub(crate) fn flood(&mut self, topic: Topic, payload: Vec<u8>) {
        self.actions.push(Action::Flood(payload.clone()));
        self.effects.push(Effect::Publish { topic, payload });
    }

    pub(super) fn note(&mut self, note: Note) {
        self.effects.push(Effect::Note(note));
    }

    /// Runs one independent part of the step. A store error is reported and does not stop the other parts.
    pub(super) fn attempt(&mut self, part: impl FnOnce(&mut Self) -> Result<(), StoreError>) {
        if let Err(error) = part(self) {
            self.note(Note::StoreFault { error });
        }
    }

    pub(super) fn touch(&mut self, space: SpaceId, document: &DocumentName, touch: Touch) {
        self.touched.insert((space, document.clone()), touch);
    }
}
