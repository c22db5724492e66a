//! Checks a run that prunes or erases against the archives, which are unpruned histories kept outside the nodes.
//!
//! `archiving` copies every commit into them. `views`, `counters` and `erased` compare the nodes with them, and
//! `finishing` checks that prunes and erasures end.

pub(crate) mod archiving;
pub(crate) mod counters;
pub(crate) mod erased;
pub(crate) mod finishing;
pub(crate) mod views;

use std::collections::BTreeMap;

use starling_crdt::base::id::{ChangeHash, DocumentName};
use starling_crdt::document::Edit;

use super::fleet::Fleet;
use crate::world::queue::Time;

/// The check of pruning and erasure.
#[derive(Default)]
pub(crate) struct Pruning {
    /// The first time at which a node showed a deletion undone, by (document, deletion, node).
    undone: BTreeMap<(usize, usize, usize), Time>,
    /// The last time at which each node was told to readmit.
    readmitted: BTreeMap<usize, Time>,
    /// The values written to short-lived documents, each with its document.
    values: Vec<(usize, String)>,
    /// The acknowledged edits of the scenario's own writes, each with its document and change.
    own_edits: Vec<(usize, ChangeHash, Edit)>,
    lost: usize,
    lost_with_disks: u64,
}

impl Pruning {
    /// Records an acknowledged edit of one of the scenario's own documents.
    pub(crate) fn note_own_edit(
        &mut self,
        fleet: &Fleet<'_>,
        name: &DocumentName,
        heads: &[ChangeHash],
        edit: &Edit,
    ) {
        let written = fleet.retention.names.number(name.as_str()).zip(heads.first());
        self.own_edits.extend(written.map(|(document, change)| (document, *change, edit.clone())));
    }

    pub(crate) fn note_readmission(&mut self, fleet: &Fleet<'_>, node: usize) {
        self.readmitted.insert(node, fleet.world.now());
    }

    pub(crate) fn note_short_lived_value(&mut self, document: usize, value: String) {
        self.values.push((document, value));
    }

    /// The number of writes that were lost silently.
    pub(crate) fn silently_lost(&self) -> usize {
        self.lost
    }

    /// The number of writes whose every copy was lost with a disk.
    pub(crate) fn lost_with_disks(&self) -> u64 {
        self.lost_with_disks
    }
}
