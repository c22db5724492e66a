//! Checks that honest nodes neither split nor lose edits after the forks of a scenario's `[[equivocate]]` tables.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::base::id::ChangeHash;
use starling_crdt::store::Table;
use starling_crdt::store::tables::{QuarantineRecord, REISSUED, record};

use super::findings::Checked;
use super::fleet::Fleet;
use super::oracle::chunk::Hash;
use super::properties::Property;
use super::properties::authority::Breach;
use crate::world::founding::document_name;
use crate::world::workload::PlannedWrite;

#[derive(Default)]
pub(crate) struct Forks {
    /// The changes of all branches, by document, each with its author.
    branches: BTreeMap<(u32, Hash), usize>,
    /// The acknowledged writes that depend on a branch, by number, each with its change and the branch's author.
    cut: BTreeMap<u64, (PlannedWrite, Hash, usize)>,
}

impl Forks {
    /// Records an acknowledged write if it depends on a fork branch, and returns true if so. Other nodes must then
    /// receive its re-issue instead of the original change.
    pub(crate) fn note_if_cut(&mut self, fleet: &Fleet<'_>, write: &PlannedWrite, heads: &[Hash]) -> bool {
        let author = self.branch_below(fleet, write.document, heads);
        self.cut.extend(author.map(|author| (write.number, (write.clone(), heads[0], author))));
        author.is_some()
    }

    /// The author of a branch among these changes or their ancestors.
    fn branch_below(&self, fleet: &Fleet<'_>, document: u32, heads: &[Hash]) -> Option<usize> {
        self.branches.first_key_value()?;
        let name = document_name(document);
        let mut open = heads.to_vec();
        let mut seen = BTreeSet::new();
        while let Some(hash) = open.pop() {
            if let Some(author) = self.branches.get(&(document, hash)) {
                return Some(*author);
            }
            let change = fleet.oracle.ledger.change(name.as_str(), &hash).filter(|_| seen.insert(hash));
            open.extend(change.iter().flat_map(|(_, _, entry)| &entry.dependencies));
        }
        None
    }

    /// Checks that no node shows a branch and that dependent writes were recovered. The liveness check covers
    /// agreement, and the idempotence check covers re-issued increments.
    pub(crate) fn check_forks(&self, fleet: &mut Fleet<'_>) -> Checked {
        let mut checked = Checked::default();
        for fork in &fleet.scenario.equivocate {
            let name = document_name(fork.document);
            for node in fleet.honest_running() {
                let heads =
                    fleet.oracle.ledger.holding(node).heads.get(name.as_str()).cloned().unwrap_or_default();
                checked.count(Property::Forks);
                if let Some(author) = self.branch_below(fleet, fork.document, &heads) {
                    checked.report(Breach::ShowsBranch.at(node, author).in_document(name.as_str()));
                }
            }
        }
        for (write, hash, author) in self.cut.clone().into_values() {
            checked.count(Property::Forks);
            if !fleet.loses_disk(write.node) && is_recovered(fleet, &write, hash) != Some(true) {
                checked.report(
                    Breach::LostEdit
                        .at(write.node, author)
                        .in_document(fleet.layout.name(write.document).as_str()),
                );
            }
        }
        checked
    }

    pub(crate) fn add_branch(&mut self, document: u32, author: usize, changes: impl Iterator<Item = Hash>) {
        self.branches.extend(changes.map(|change| ((document, change), author)));
    }

    /// Returns true if the write with this number depends on a branch.
    pub(crate) fn is_cut(&self, write: u64) -> bool {
        self.cut.contains_key(&write)
    }
}

fn is_recovered(fleet: &Fleet<'_>, write: &PlannedWrite, hash: Hash) -> Option<bool> {
    let key = fleet.oracle.space_index().quarantined(fleet.layout.name(write.document), ChangeHash(hash));
    let row = fleet.world.node(write.node).reader()?.store().value(Table::Quarantine, &key).ok()??;
    let row: QuarantineRecord = record(&row, "quarantine record").ok()?;
    Some(row.code? == REISSUED)
}
