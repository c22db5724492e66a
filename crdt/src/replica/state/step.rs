//! The working state of one step: its transaction, pending changes and outputs.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{Actor, AuthorKey, DocumentName, SpaceId, Topic};
use crate::base::limits::{DELTA_BYTES_MAX, DELTA_CHANGES_MAX};
use crate::base::time::{Now, WallTime};
use crate::document::LocalChange;
use crate::history::chunk::ChangeChunk;
use crate::protocol::gossip::outgoing::Outgoing;
use crate::protocol::gossip::router::Routing;
use crate::replica::interface::input::RequestTicket;
use crate::replica::interface::output::{LogEvent, Metric, Output, Reply};
use crate::replica::interface::refusal::Refusal;
use crate::replica::retention::OverdueEvents;
use crate::store::tables::Transaction;
use crate::store::{StoreError, StoreRead};
use crate::view::DocumentKey;

/// The state that a step accumulates. None of it leaves the process before the commit.
pub(crate) struct Step<'s> {
    pub(crate) now: Now,
    /// The number this step's commit will have.
    pub(crate) commit: u64,
    pub(crate) transaction: Transaction<'s>,
    pub(crate) outputs: Vec<Output>,
    /// The deltas to gossip.
    pub(crate) outgoing: Vec<Outgoing>,
    /// Documents whose record must be rewritten.
    pub(crate) touched: BTreeMap<(SpaceId, DocumentName), Touch>,
    /// Unsigned local changes. Each document's changes become one delta at the end of the step.
    pub(crate) unsigned: BTreeMap<(SpaceId, DocumentName), UnsignedChanges>,
    /// Documents whose quarantine must be reviewed.
    pub(crate) unreviewed: BTreeSet<(SpaceId, DocumentName)>,
    /// The overdue edits that were saved or ended, until the waits have followed them.
    pub(crate) overdue: OverdueEvents,
    /// Number of rebuilds of each long document in this step.
    pub(crate) rebuilds: BTreeMap<DocumentKey, u32>,
    /// Documents created or deleted in this step.
    pub(crate) cold: Vec<DocumentKey>,
    /// Peers that sent data which this step stores or buffers. If the commit fails, the data is fetched from them
    /// again.
    pub(crate) source_peers: BTreeSet<AuthorKey>,
    /// Set to request a probe commit after a store failure.
    pub(crate) wants_probe: bool,
    /// Set if work failed halfway, so that the step must not commit.
    pub(crate) abort: Option<Refusal>,
    /// Original quarantine times of the changes that this step revalidates, by row key.
    pub(crate) quarantined_since: BTreeMap<Vec<u8>, WallTime>,
}

/// Author and time of a document's last change.
#[derive(Clone, Copy)]
pub(crate) struct Touch {
    pub(crate) author: AuthorKey,
    pub(crate) time: WallTime,
}

/// Consecutive unsigned local changes to one document.
pub(crate) struct UnsignedChanges {
    pub(crate) actor: Actor,
    pub(crate) changes: Vec<(ChangeChunk, Vec<u8>)>,
    bytes: usize,
}

impl UnsignedChanges {
    pub(crate) fn new(actor: Actor) -> Self {
        Self { actor, changes: Vec::new(), bytes: 0 }
    }

    /// Returns true if a change by `actor` of this size fits under the same signature.
    pub(crate) fn fits(&self, actor: Actor, bytes: usize) -> bool {
        self.actor == actor
            && (self.changes.is_empty()
                || (self.changes.len() < DELTA_CHANGES_MAX && self.bytes + bytes <= DELTA_BYTES_MAX))
    }

    pub(crate) fn push(&mut self, change: LocalChange) {
        self.bytes += change.bytes.len();
        self.changes.push((change.chunk, change.bytes));
    }
}

impl<'s> Step<'s> {
    pub(crate) fn new(now: Now, commit: u64, store: &'s dyn StoreRead) -> Self {
        Self {
            now,
            commit,
            transaction: Transaction::new(store),
            outputs: Vec::new(),
            outgoing: Vec::new(),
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

    /// Returns true if a space has local changes that are not among its items yet.
    pub(crate) fn has_unsigned(&self, space: SpaceId) -> bool {
        self.unsigned.keys().any(|(id, _)| *id == space)
    }

    /// Drops the event of each document that lost its history and was written again in this step. No reader saw it absent.
    pub(crate) fn drop_transient_removals(&mut self) {
        let mut removals = BTreeMap::new();
        let mut transient = BTreeSet::new();
        for (at, output) in self.outputs.iter().enumerate() {
            let Output::Changed(change) = output else { continue };
            let document = (change.space, &change.document);
            transient.extend(removals.remove(&document));
            removals.extend(change.heads.is_empty().then_some((document, at)));
        }
        let mut positions = 0..;
        self.outputs.retain(|_| positions.next().is_none_or(|at| !transient.contains(&at)));
    }

    pub(crate) fn reply(&mut self, ticket: RequestTicket, reply: Result<Reply, Refusal>) {
        self.outputs.push(Output::Reply { ticket, reply });
    }

    pub(crate) fn count(&mut self, what: Metric, by: u64) {
        if by > 0 {
            self.outputs.push(Output::Count { what, by });
        }
    }

    pub(crate) fn publish(&mut self, routing: Routing, topic: Topic, payload: Vec<u8>) {
        self.outputs.push(Output::Publish { topic, payload, routing, except: Vec::new() });
    }

    pub(crate) fn note(&mut self, note: LogEvent) {
        self.outputs.push(Output::LogEvent(note));
    }

    /// Runs one independent part of the step. A store error is reported and does not stop the other parts.
    pub(crate) fn attempt(&mut self, part: impl FnOnce(&mut Self) -> Result<(), StoreError>) {
        if let Err(error) = part(self) {
            self.note(LogEvent::StoreFault { error });
        }
    }

    pub(crate) fn touch(&mut self, space: SpaceId, document: &DocumentName, touch: Touch) {
        self.touched.insert((space, document.clone()), touch);
    }
}
