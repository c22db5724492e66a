//! Reads the documents and expiring entries of simulated nodes for the journal, which checks the scenario's assertions.

use std::collections::BTreeSet;

use serde_json::Value;
use starling_crdt::base::id::{ChangeHash, DocumentName};
use starling_crdt::document::{Document, Json};

use super::run::Run;
use super::scripted::Scripts;
use crate::checks::journal::{self, Journal, Version};
use crate::record::data::{Authored, Conflict, Step, display_conflicting};
use crate::scenario::Scenario;
use crate::scenario::layout::SHARED;

pub(super) struct Application {
    pub(super) journal: Journal,
    pub(super) scripts: Scripts,
    /// The initial documents, and those that a write names.
    pub(super) names: BTreeSet<DocumentName>,
    /// The most that the initial documents add to a store, or to a sync from nothing.
    pub(super) initial_bytes: u64,
}

impl Application {
    pub(super) fn new(scenario: &Scenario, initial: &[(DocumentName, Json)], seed: u64) -> Self {
        let writes = journal::plan(scenario, seed);
        let written = writes
            .iter()
            .filter(|write| write.operation.entry.is_none())
            .flat_map(|write| write.operation.documents());
        let bytes =
            |(name, value): &(DocumentName, Json)| 2_000 + 8 * (name.as_str().len() + value.to_text().len());
        Self {
            journal: Journal::new(scenario, &writes),
            names: initial.iter().map(|(name, _)| name).chain(written).cloned().collect(),
            initial_bytes: initial.iter().map(bytes).sum::<usize>() as u64,
            scripts: Scripts::new(writes),
        }
    }
}

fn json(value: &Json) -> Value {
    starling_api::internal::json::parse(&value.to_text()).unwrap_or_default()
}

fn entry(name: &str, value: Option<&str>) -> Version {
    Version {
        name: name.to_owned(),
        heads: Vec::new(),
        value: value.and_then(|text| starling_api::internal::json::parse(text).ok()),
    }
}

impl Run<'_> {
    /// The value that a `get` would return.
    pub(super) fn read_value(&self, node: usize, name: &DocumentName) -> Option<Value> {
        let document = self.version(node, name).and_then(|version| version.value);
        document.or_else(|| entry(name.as_str(), self.world.entry(node, name.as_str())).value)
    }

    /// Tells the journal which entries a node's last step has changed.
    pub(super) fn note_entries(&mut self, node: usize) {
        for (name, value) in self.world.take_entry_changes(node) {
            if self.application.journal.is_own() && self.is_honest(node) {
                self.application.journal.shown(self.world.now(), node, &entry(&name, value.as_deref()));
            }
        }
    }

    /// Tells the journal which nodes cannot be read although they may have a process.
    pub(super) fn note_pauses(&mut self) {
        if self.application.journal.is_own() {
            let is_paused = |node: &usize| {
                self.world.node(*node).is_paused() || !self.is_honest(*node) || self.has_bit_rot(*node)
            };
            let nodes = (0..self.world.nodes().len()).filter(is_paused).collect();
            self.application.journal.set_paused(self.world.now(), nodes);
        }
    }

    fn is_followed(&self, name: &DocumentName) -> bool {
        self.application.names.contains(name) || self.application.journal.asserts(name.as_str())
    }

    /// Tells the journal what a node shows now, if it follows that document.
    pub(super) fn note_value(&mut self, node: usize, name: &DocumentName) {
        let is_honest = self.is_honest(node);
        if self.is_followed(name)
            && (is_honest || self.is_to_be_revoked(node))
            && self.world.node(node).runs()
        {
            let absent = || Version { name: name.as_str().to_owned(), heads: Vec::new(), value: None };
            let version = self.version(node, name).unwrap_or_else(absent);
            let record = if is_honest { Journal::shown } else { Journal::add_to_timeline };
            record(&mut self.application.journal, self.world.now(), node, &version);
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
        for &node in &sound {
            for name in self.world.entry_names(node) {
                if self.application.journal.asserts(name) {
                    self.application.journal.shown(
                        self.world.now(),
                        node,
                        &entry(name, self.world.entry(node, name)),
                    );
                }
            }
        }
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
                    self.application.journal.shown(self.world.now(), node, &version);
                }
            }
            if let Some(&node) = members[space].first() {
                self.note_conflicts(node, &name);
            }
        }
        self.application.journal.end(self.world.now());
        let fates = self.account_for_writes();
        self.application.journal.account(fates);
        for ((document, _), _, change) in self.oracle.ledger.entries() {
            if let Some(at_us) = change.acknowledged.filter(|_| change.excused) {
                self.application.journal.lost(Step {
                    at_us,
                    node: change.author as u32,
                    text: document.clone(),
                });
            }
        }
    }

    fn note_conflicts(&mut self, node: usize, name: &DocumentName) {
        let read =
            |document: &Document| Some((document.existing_value(None).ok()??, document.conflicts().ok()?));
        let Some((value, conflicts)) = self.with_document(node, name, read).flatten() else { return };
        let author = |change: &ChangeHash| {
            let stored = self.oracle.ledger.change(name.as_str(), &change.0).map(|(.., entry)| entry.author);
            let author = self.retention.author(name, change).or(stored);
            author.map_or("another node", |author| &self.world.node(author).name).to_owned()
        };
        let listed = conflicts.iter().map(|conflict| {
            let values = conflict.values.iter().map(|one| Authored {
                value: display_conflicting(one.value.as_ref().map(json).as_ref()),
                author: author(&one.change),
            });
            let document = name.as_str().to_owned();
            let pointer = conflict.pointer.to_string();
            Conflict { document, pointer, values: values.collect() }
        });
        let listed = listed.collect();
        let omitted = conflicts.iter().map(|conflict| conflict.omitted as u64).sum();
        let value = json(&value);
        for conflict in &conflicts {
            let values = conflict.values.iter().filter(|one| one.value.is_some());
            let changes = values.map(|one| one.change.to_string());
            self.application.journal.rivals(&value, &conflict.pointer.to_string(), changes);
        }
        self.application.journal.remains(name.as_str(), &value, listed, omitted);
    }
}
