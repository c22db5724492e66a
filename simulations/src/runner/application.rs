//! Makes the scenario's own writes in virtual time, and reads the documents for the journal.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use starling_crdt::document::{Document, Json};
use starling_crdt::id::{ChangeHash, DocumentName};
use starling_crdt::replica::{Condition, LocalRequest, Refusal, Reply, Write};

use super::run::{Agenda, Run};
use crate::journal::{self, Journal, OwnWrite, Version};
use crate::record::data::{Authored, Conflict, display_conflicting};
use crate::scenario::extensions::Extensions;
use crate::scenario::layout::SHARED;
use crate::scenario::{FaultKind, Scenario};
use crate::world::queue::Time;

pub(super) struct Application {
    pub(super) journal: Journal,
    writes: Vec<OwnWrite>,
    /// The initial documents, and those that a write names.
    pub(super) names: BTreeSet<DocumentName>,
    /// The most that the initial documents add to a store, or to a sync from nothing.
    pub(super) initial_bytes: u64,
    /// The writes that wait for a reply, by ticket.
    pending: BTreeMap<u64, usize>,
}

impl Application {
    pub(super) fn new(
        scenario: &Scenario,
        extensions: &Extensions,
        initial: &[(DocumentName, Json)],
        seed: u64,
    ) -> Self {
        let writes = journal::plan(scenario, extensions, seed);
        let written = writes.iter().map(|write| &write.operation.document);
        let bytes =
            |(name, value): &(DocumentName, Json)| 2_000 + 8 * (name.as_str().len() + value.to_text().len());
        Self {
            journal: Journal::new(scenario, extensions),
            names: initial.iter().map(|(name, _)| name).chain(written).cloned().collect(),
            initial_bytes: initial.iter().map(bytes).sum::<usize>() as u64,
            writes,
            pending: BTreeMap::new(),
        }
    }

    pub(super) fn unanswered(&self) -> u64 {
        self.pending.len() as u64
    }
}

fn json(value: &Json) -> Value {
    serde_json::from_str(&value.to_text()).unwrap_or_default()
}

impl Run<'_> {
    pub(super) fn plan_own_writes(&mut self) {
        for index in 0..self.application.writes.len() {
            self.put(self.application.writes[index].at, Agenda::OwnWrite(index));
        }
    }

    pub(super) fn write_own(&mut self, index: usize) {
        let own = self.application.writes[index].clone();
        let (node, operation) = (own.node, &own.operation);
        // A crash waits for a step of a commit, but a real process would be gone at once.
        let has_crashed = self
            .faults
            .iter()
            .any(|fault| fault.kind == FaultKind::Crash && fault.holds_down(node, self.world.now()));
        if !self.is_honest(node) || has_crashed {
            return;
        }
        if operation.condition.is_some() && self.world.node(node).runs() {
            let value = self.version(node, &operation.document).and_then(|version| version.value);
            if !self.application.journal.allows(&own, value.as_ref()) {
                return;
            }
        }
        let (space, document, edit) =
            (self.founding.space, operation.document.clone(), operation.edit.clone());
        let write = Write { space, document, edit, condition: Condition::default(), request_id: None };
        self.clients.counts.asked += 1;
        match self.world.submit(node, LocalRequest::Write(Box::new(write))) {
            Some(ticket) => drop(self.application.pending.insert(ticket, index)),
            None => self.clients.counts.unanswered += 1,
        }
    }

    pub(super) fn own_write_replied(&mut self, at: Time, ticket: u64, reply: &Result<Reply, Refusal>) {
        let Some(index) = self.application.pending.remove(&ticket) else { return };
        let write = self.application.writes[index].clone();
        self.clients.fair.0 += u64::from(!self.is_harmed(write.node));
        match reply {
            Ok(Reply::Written(written)) => {
                self.clients.counts.acknowledged += 1;
                self.clients.fair.1 += u64::from(!self.is_harmed(write.node));
                self.application.journal.accepted(&write);
                if written.changed {
                    for head in &written.heads {
                        self.oracle.ledger.acknowledge(write.operation.document.as_str(), &head.0, at);
                    }
                    let heads = written.heads.iter().map(ToString::to_string).collect();
                    self.application.journal.acknowledged(at, &write, heads);
                }
            }
            Ok(_) => {}
            Err(refusal) => {
                self.clients.counts.refused += 1;
                self.application.journal.refused(&write, &refusal.to_string());
            }
        }
    }

    fn is_followed(&self, name: &DocumentName) -> bool {
        self.application.names.contains(name) || self.application.journal.asserts(name.as_str())
    }

    /// Tells the journal what a node shows now, if it follows that document.
    pub(super) fn note_value(&mut self, node: usize, name: &DocumentName) {
        if self.is_followed(name) && self.is_honest(node) && self.world.node(node).runs() {
            let absent = || Version { name: name.as_str().to_owned(), heads: Vec::new(), value: None };
            let version = self.version(node, name).unwrap_or_else(absent);
            self.application.journal.shown(self.world.now(), node, &version);
        }
    }

    fn with_document<T>(&self, node: usize, name: &DocumentName, read: impl Fn(&Document) -> T) -> Option<T> {
        let reader = self.world.node(node).reader().filter(|_| !self.has_bit_rot(node))?;
        Some(reader.view(self.space_id(name.as_str()), name, |view, _| read(view.document())).ok()?.0)
    }

    fn version(&self, node: usize, name: &DocumentName) -> Option<Version> {
        self.with_document(node, name, |document| Version {
            name: name.as_str().to_owned(),
            heads: document.heads().iter().map(ToString::to_string).collect(),
            value: document.existing_value(None).ok().flatten().as_ref().map(json),
        })
    }

    /// Gives the journal the final documents and their conflicts.
    pub(super) fn note_final_values(&mut self) {
        let mut sound = self.sound();
        sound.retain(|node| !self.has_bit_rot(*node));
        let workload = self.layout.spaces.iter().flat_map(|space| space.documents());
        let workload = workload.map(|number| self.layout.name(number).clone());
        let members = Vec::from_iter((0..self.spaces.len()).map(|space| self.members_among(space, &sound)));
        for name in Vec::from_iter(self.application.names.iter().cloned().chain(workload)) {
            let space = if self.application.names.contains(&name) {
                SHARED
            } else {
                self.layout.space_of(name.as_str())
            };
            for &node in members[space].iter().filter(|_| self.is_followed(&name)).collect::<Vec<_>>() {
                if let Some(version) = self.version(node, &name) {
                    self.application.journal.shown_last(self.world.now(), node, &version);
                }
            }
            if let Some(&node) = members[space].first() {
                self.note_conflicts(node, &name);
            }
        }
    }

    fn note_conflicts(&mut self, node: usize, name: &DocumentName) {
        let read =
            |document: &Document| Some((document.existing_value(None).ok()??, document.conflicts().ok()?));
        let Some((value, conflicts)) = self.with_document(node, name, read).flatten() else { return };
        let author = |change: &ChangeHash| match self.oracle.ledger.change(name.as_str(), &change.0) {
            Some((_, _, entry)) => self.world.node(entry.author).name.clone(),
            None => "another node".to_owned(),
        };
        let listed = conflicts.iter().map(|conflict| {
            let values = conflict.values.iter().map(|one| Authored {
                value: display_conflicting(one.value.as_ref().map(json).as_ref()),
                author: author(&one.change),
            });
            let (document, pointer) = (name.as_str().to_owned(), conflict.pointer.to_string());
            Conflict { document, pointer, values: values.collect() }
        });
        let (listed, omitted) =
            (listed.collect(), conflicts.iter().map(|conflict| conflict.omitted as u64).sum());
        self.application.journal.remains(name.as_str(), &json(&value), listed, omitted);
    }
}
