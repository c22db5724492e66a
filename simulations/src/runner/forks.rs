//! Injects the forks of a scenario's `[[equivocate]]` tables, and checks property 6: honest nodes neither split nor
//! lose edits.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::base::id::ChangeHash;
use starling_crdt::store::Table;
use starling_crdt::store::tables::{QuarantineRecord, REISSUED, record};

use super::run::{Agenda, Run};
use crate::checks::oracle::chunk::Hash;
use crate::checks::properties::Property;
use crate::checks::properties::authority::Breach;
use crate::world::founding::document_name;
use crate::world::workload::PlannedWrite;

#[derive(Default)]
pub(super) struct Forks {
    /// The changes of all branches, by document, each with its author.
    branches: BTreeMap<(u32, Hash), usize>,
    /// The acknowledged writes that depend on a branch, by number, each with its change and the branch's author.
    pub(super) cut: BTreeMap<u64, (PlannedWrite, Hash, usize)>,
}

impl Run<'_> {
    pub(super) fn plan_forks(&mut self) {
        for (event, fork) in self.scenario.equivocate.iter().enumerate() {
            self.oracle.hostile.extend(fork.by.candidates(self.scenario));
            self.put(fork.at.0, Agenda::Equivocate(event));
        }
    }

    pub(super) fn equivocate(&mut self, event: usize) {
        let fork = &self.scenario.equivocate[event];
        let author = fork.by.candidates(self.scenario)[0];
        let name = document_name(fork.document);
        for (branch, side) in fork.sides.iter().enumerate() {
            let Some(delta) =
                self.world.send_branch(author, &name, (event, branch), &side.candidates(self.scenario))
            else {
                self.findings.undecided.push(format!("equivocate {event} did not reach side {branch}"));
                continue;
            };
            self.oracle.ledger.forked.insert((name.to_string(), delta.delta().actor.0));
            self.forks
                .branches
                .extend(delta.chunks().iter().map(|chunk| ((fork.document, chunk.hash.0), author)));
        }
    }

    /// Records an acknowledged write if it depends on a fork branch, and returns true if so. Other nodes must then
    /// receive its re-issue instead of the original change.
    pub(super) fn note_if_cut(&mut self, write: &PlannedWrite, heads: &[Hash]) -> bool {
        let author = self.branch_below(write.document, heads);
        self.forks.cut.extend(author.map(|author| (write.number, (write.clone(), heads[0], author))));
        author.is_some()
    }

    /// The author of a branch among these changes or their ancestors.
    fn branch_below(&self, document: u32, heads: &[Hash]) -> Option<usize> {
        self.forks.branches.first_key_value()?;
        let name = document_name(document);
        let mut open = heads.to_vec();
        let mut seen = BTreeSet::new();
        while let Some(hash) = open.pop() {
            if let Some(author) = self.forks.branches.get(&(document, hash)) {
                return Some(*author);
            }
            let change = self.oracle.ledger.change(name.as_str(), &hash).filter(|_| seen.insert(hash));
            open.extend(change.iter().flat_map(|(_, _, entry)| &entry.dependencies));
        }
        None
    }

    /// Checks that no node shows a branch and that dependent writes were recovered. The liveness check covers
    /// agreement, and the idempotence check covers re-issued increments.
    pub(super) fn check_forks(&mut self) {
        for fork in &self.scenario.equivocate {
            let name = document_name(fork.document);
            for node in self.sound() {
                let heads =
                    self.oracle.ledger.holding(node).heads.get(name.as_str()).cloned().unwrap_or_default();
                self.count_check(Property::Forks);
                if let Some(author) = self.branch_below(fork.document, &heads) {
                    self.find(Breach::ShowsBranch.at(node, author).in_document(name.as_str()));
                }
            }
        }
        for (write, hash, author) in self.forks.cut.clone().into_values() {
            self.count_check(Property::Forks);
            if !self.loses_disk(write.node) && self.is_recovered(&write, hash) != Some(true) {
                self.find(
                    Breach::LostEdit
                        .at(write.node, author)
                        .in_document(self.layout.name(write.document).as_str()),
                );
            }
        }
    }

    fn is_recovered(&self, write: &PlannedWrite, hash: Hash) -> Option<bool> {
        let key = self.oracle.space_index().quarantined(self.layout.name(write.document), ChangeHash(hash));
        let row = self.world.node(write.node).reader()?.store().value(Table::Quarantine, &key).ok()??;
        let row: QuarantineRecord = record(&row, "quarantine record").ok()?;
        Some(row.code? == REISSUED)
    }
}
