//! A mesh of nodes on the current release, driven by the commands of `docs/concepts/merging.md`.

use std::time::Duration;

use starling_crdt::base::id::{ChangeHash, SpaceId};
use starling_crdt::document::{Annotation, Document, Edit, Json};
use starling_crdt::replica::{CopyState, FreshnessReport, WaitReason};
use starling_crdt::replica::{LocalRequest, WriteOptions};
use starling_crdt::view::ChangeFilter;
use starling_testkit::mesh::Mesh;

use super::annotated;
use crate::retention::load_store;

/// The period and the grace period of a retention, in seconds.
const RETENTION: [u64; 2] = [20, 40];

pub(super) struct Fleet {
    pub(super) mesh: Mesh,
    pub(super) space: SpaceId,
}

impl Fleet {
    pub(super) fn new(nodes: u8) -> Self {
        let mut mesh = Mesh::new(nodes, 1);
        let mut fleet = Self { space: mesh.shared_space(), mesh };
        fleet.heal();
        fleet
    }

    pub(super) fn with_keepers(nodes: u8, keepers: &[usize]) -> Self {
        let mut fleet = Self::new(nodes);
        fleet.mesh.set_retention(fleet.space, RETENTION, keepers);
        fleet.wait(1);
        fleet
    }

    /// One node on a store that 0.8.0 wrote beside older members. `d0` to `d3` are the stories of `undo::MARKED` by the
    /// rules of 0.5.0, and `words` is a merge of texts by the rules of 0.4.0.
    pub(super) fn with_unmarked_changes() -> Self {
        let mut fleet = Self::new(1);
        load_store(&mut fleet.mesh, concat!(env!("CARGO_MANIFEST_DIR"), "/tests/unmarked_store.txt"));
        fleet
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        self.mesh.run(Duration::from_secs(seconds));
    }

    pub(super) fn wait_for_prune(&mut self) {
        self.wait(5 * RETENTION[1]);
    }

    /// Delivers the writes so far, then cuts every link.
    pub(super) fn split(&mut self) {
        self.wait(1);
        (1..self.mesh.nodes.len()).for_each(|node| self.mesh.partition(&Vec::from_iter(0..node), &[node]));
    }

    pub(super) fn reconnect(&mut self) {
        self.mesh.heal();
        self.mesh.connect_all();
    }

    /// Lengthens the retention, so that nothing more is pruned.
    pub(super) fn stop_pruning(&mut self) {
        self.mesh.set_retention(self.space, [100_000, 100_000], &[0]);
    }

    /// Keeps every node from writing its overdue edits again, until [`Self::restart`]: each awaits a sync that no member
    /// can give it.
    pub(super) fn postpone_overdue_edits(&mut self) {
        for node in 0..self.mesh.nodes.len() {
            self.mesh.restart(node);
            let lost = FreshnessReport { state: CopyState::Waiting(WaitReason::Lost), ..Default::default() };
            self.mesh.nodes[node].replica.await_sync(self.space, lost.awaited(false));
        }
    }

    pub(super) fn restart(&mut self) {
        (0..self.mesh.nodes.len()).for_each(|node| self.mesh.restart(node));
    }

    /// Discards the first overdue edit of a document.
    pub(super) fn discard(&mut self, node: usize, name: &str) {
        let change = self.mesh.quarantined(node, self.space, name)[0].change;
        let discard =
            LocalRequest::DiscardOverdue { space: self.space, document: name.parse().unwrap(), change };
        self.mesh.request(node, discard).unwrap();
    }

    pub(super) fn heal(&mut self) {
        self.reconnect();
        self.wait(15);
    }

    pub(super) fn write(
        &mut self,
        node: usize,
        name: &str,
        edit: Edit,
        options: impl Into<WriteOptions>,
    ) -> ChangeHash {
        self.mesh.write_annotated(node, (self.space, name), (edit, options), None).expect(name).heads[0]
    }

    pub(super) fn run(&mut self, node: usize, name: &str, text: &str) -> ChangeHash {
        let (edit, annotation) = annotated(text);
        self.write(node, name, edit, annotation)
    }

    pub(super) fn document(&self, node: usize, name: &str) -> Document {
        let view = self.mesh.nodes[node]
            .reader
            .view(self.space, &name.parse().unwrap(), |view, _| view.document().clone());
        view.map(|(document, _)| document).unwrap_or_default()
    }

    pub(super) fn value(&self, node: usize, name: &str) -> Option<Json> {
        self.document(node, name).existing_value(None).unwrap()
    }

    /// The pointers of the open conflicts.
    pub(super) fn listed(&self, name: &str) -> Vec<String> {
        self.document(0, name).conflicts().unwrap().iter().map(|open| open.pointer.to_string()).collect()
    }

    /// The value that all nodes show, or `none`.
    #[track_caller]
    pub(super) fn shown(&self, name: &str) -> String {
        let value = self.value(0, name);
        (1..self.mesh.nodes.len())
            .for_each(|node| assert_eq!(self.value(node, name), value, "{name} on {node}"));
        value.map_or_else(|| "none".to_owned(), |value| value.to_text())
    }

    pub(super) fn quarantined(&self, node: usize, name: &str) -> Vec<String> {
        self.mesh.quarantined(node, self.space, name).into_iter().map(|change| change.reason).collect()
    }

    /// Undoes changes as the service does, in the unit with this ID. Returns the places that were left alone.
    pub(super) fn undo(&mut self, node: usize, name: &str, filter: &ChangeFilter, unit: &str) -> Vec<String> {
        let reader = &self.mesh.nodes[node].reader;
        let own = self.mesh.nodes[node].key;
        let selected = reader.undoable(
            self.space,
            &name.parse().unwrap(),
            (filter, own),
            &mut reader.witness(self.space).unwrap(),
        );
        let document = self.document(node, name);
        let annotation = Annotation::default().with_unit(unit).unwrap();
        let undo = document.undo(&selected.unwrap().expect("a change matches"), Some(&annotation)).unwrap();
        if undo.needs_record || undo.value != document.existing_value(None).unwrap() {
            let options = WriteOptions::for_undo(&undo);
            let edit =
                undo.value.map_or(Edit::Remove, |value| Edit::Put { value, base: Some(document.heads()) });
            self.write(node, name, edit, options);
        }
        let mut skipped = Vec::from_iter(
            undo.skipped.iter().chain(undo.kept.iter().map(|kept| &kept.pointer)).map(ToString::to_string),
        );
        skipped.extend(undo.is_partial.then(|| self.undo(node, name, filter, unit)).into_iter().flatten());
        skipped
    }
}
