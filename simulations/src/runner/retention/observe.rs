//! Copies every committed change into the archives: the unpruned histories that the retention checks compare with.
//!
//! It reads each document after every commit that touches it, so that its changes are archived before a node prunes
//! them.
//!
//! An archive numbers a document's changes. A node's *view* is the changes behind its heads, and its *twin* is the
//! document that they build without pruning.
//! In `harm`, a node is `destroyed` from the loss of its disk until its next start, then `bare` until it has the
//! initial documents again, and `unsound` while bit rot may keep its store from opening.

use std::collections::BTreeSet;

use starling_crdt::base::id::{Actor, ChangeHash, DocumentName};
use starling_crdt::replica::IncidentKind;
use starling_crdt::store::Table;
use starling_crdt::store::tables::{DeltaRecord, OVERDUE, delta_key, record};
use starling_crdt::view::{KeptOut, ReadFault};

use crate::checks::oracle;
use crate::checks::oracle::archive::Changes;
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::checks::properties::exceptions::Exception;
use crate::checks::properties::retention;
use crate::runner::run::Run;
use crate::world::queue::Time;

/// The kinds of retention row that a prune writes: the header, the marker of an unfinished one, blobs and bases.
const PRUNE_ROWS: [u8; 4] = [0, 2, 5, 6];

/// One document in one store.
struct Stored {
    changes: Vec<Vec<u8>>,
    actors: BTreeSet<Actor>,
    heads: Vec<ChangeHash>,
    exists: bool,
    base: Option<Vec<ChangeHash>>,
    hidden: Vec<KeptOut>,
}

impl Run<'_> {
    /// Reads every document of a node that has just started.
    pub(in crate::runner) fn observe_start(&mut self, node: usize) {
        self.harm.unsound.remove(&node);
        if self.harm.destroyed.remove(&node) {
            self.harm.bare.insert(node);
        }
        self.retention.incidents.retain(|(of, _), _| *of != node);
        self.end_erase_commands(node);
        self.observe_all(node);
    }

    pub(super) fn observe_all(&mut self, node: usize) {
        let held = Vec::from_iter(
            (0..self.retention.archives.len()).filter(|document| self.replicates(node, *document)),
        );
        self.retention.unread.extend(held.into_iter().map(|document| (node, document)));
        self.observe_step(node);
    }

    /// Collects a node's reports, and reads the documents that it has written.
    pub(in crate::runner) fn observe_step(&mut self, node: usize) {
        let reports = self.world.take_reports(node);
        self.note_erasures(node);
        for (space, status) in reports.statuses {
            self.follow_erasure_warnings(node, &status.pending_erasures);
            self.retention.statuses.insert((node, space), status);
        }
        let written = reports.keys.iter().flat_map(|key| self.retention.names.in_key(key));
        self.retention.unread.extend(written.map(|document| (node, document)));
        self.retention.prunes += reports.prunes.len() as u64;
        self.retention
            .installed
            .extend(reports.prunes.into_iter().map(|(space, prune)| ((node, space), prune)));
        for (space, incidents) in reports.incidents {
            incidents.iter().for_each(|incident| self.note_incident(node, &incident.kind));
            self.retention.incidents.insert((node, space), incidents);
        }
        let unread = Vec::from_iter(self.retention.unread.range((node, 0)..(node + 1, 0)).map(|pair| pair.1));
        for &document in &unread {
            // A store that has just failed is read after a later step.
            if let Some(stored) = self.stored(node, &self.name_of(document)) {
                self.retention.unread.remove(&(node, document));
                self.archive(node, document, &stored);
            }
        }
        if !unread.is_empty() {
            self.note_progress(node);
        }
        let index_bytes = self.oracle.space_index().all().len();
        let mut kinds =
            reports.keys.iter().filter_map(|key| key.strip_prefix(b"retention/")?.get(index_bytes));
        if kinds.any(|kind| PRUNE_ROWS.contains(kind)) {
            self.maybe_cut_power(node);
        }
    }

    fn note_incident(&mut self, node: usize, kind: &IncidentKind) {
        match kind {
            IncidentKind::WithdrawnPrune(_) if self.is_honest(node) && self.revocations.is_empty() => {
                self.find(Finding::at(
                    Property::PruningUnnoticed,
                    node,
                    "withdrew a prune, although nobody was revoked",
                ));
            }
            IncidentKind::RefusedPrune(_, name) => self.find(
                Finding::at(Property::PruningUnnoticed, node, "refused an honest baseline")
                    .in_document(name.as_str()),
            ),
            _ => {}
        }
    }

    fn note_progress(&mut self, node: usize) {
        let mut initial = (0..self.retention.names.short_lived.start)
            .filter(|document| self.replicates(node, *document))
            .map(|document| &self.retention.archives[document]);
        if initial.all(|archive| archive.views.get(&node).is_some_and(|view| !view.is_empty()))
            && self.harm.bare.remove(&node)
        {
            self.harm.note(node, self.world.now());
        }
        if let Some(goal) = self.oracle.goal.filter(|goal| goal.reached.is_none()) {
            self.set_goal(goal.since);
        }
        self.maybe_converged();
    }

    fn stored(&self, node: usize, name: &DocumentName) -> Option<Stored> {
        let reader = self.world.node(node).reader()?;
        let space = self.space_id(name.as_str());
        let (heads, exists) = match reader.document(space, name) {
            Ok(record) => (record.heads, !record.deleted),
            Err(ReadFault::UnknownDocument(_)) => (Vec::new(), false),
            Err(_) => return None,
        };
        let prefix = self.oracle.index_of(reader.store(), name.as_str()).document_rows(name);
        let (mut changes, mut actors) = (Vec::new(), BTreeSet::new());
        for (key, row) in oracle::rows(reader.store(), Table::Deltas, &prefix).ok()? {
            let delta = record::<DeltaRecord>(&row, "delta record").ok()?;
            actors.extend(delta_key(&key).map(|(actor, _)| actor));
            changes.extend(delta.changes.into_iter().take(delta.admitted as usize).map(Vec::from));
        }
        let base = reader.pruned(space, name).ok()?.map(|base| base.heads);
        let hidden = reader.kept_out(space, Some(name), None).ok()?.map(|found| found.changes);
        Some(Stored {
            changes,
            actors,
            exists: exists && !heads.is_empty(),
            heads,
            base,
            hidden: hidden.unwrap_or_default(),
        })
    }

    fn archive(&mut self, node: usize, document: usize, stored: &Stored) {
        let now = self.world.now();
        let name = self.name_of(document);
        let archive = &mut self.retention.archives[document];
        let mut held = Changes::new();
        let mut left = Vec::from_iter(&stored.changes);
        let known = archive.changes.len();
        // Rows are not in causal order.
        for _ in &stored.changes {
            left.retain(|bytes| archive.add(bytes, node, now).map(|number| held.insert(number)).is_none());
        }
        let Some(view) = archive.numbers(&stored.heads).map(|heads| archive.past(heads)) else {
            return self
                .findings
                .undecided
                .push(format!("a change to {name} was pruned before it was recorded"));
        };
        for number in held.union(&view) {
            let change = &mut archive.changes[*number];
            if !change.held.contains_key(&node) && change.author != node && change.born > 0 {
                self.oracle.delays.push(now - change.born);
            }
            change.held.entry(node).or_insert(now);
        }
        view.iter().for_each(|number| _ = archive.changes[*number].shown.entry(node).or_insert(now));
        for deletion in
            archive.select(|change| stored.exists && change.deletes && change.shown.contains_key(&node))
        {
            if retention::undoes(archive, &view, deletion) {
                self.retention.undone.entry((document, deletion, node)).or_insert(now);
            }
        }
        if let Some(before) = archive.views.get(&node).filter(|before| !before.is_subset(&view)) {
            self.retention.replaced_views.insert((node, document), before.clone());
        }
        archive.views.insert(node, view);
        let expiry = (known..archive.changes.len()).find(|number| archive.changes[*number].is_expiry);
        let settling = Changes::from_iter(
            (known..archive.changes.len()).filter(|number| archive.changes[*number].settles),
        );
        let base = stored.base.as_ref().and_then(|heads| archive.numbers(heads));
        archive.current_bases.insert(node, base.clone().unwrap_or_default());
        if let Some(base) = base.filter(|base| archive.bases.insert(base.clone())) {
            let revoked = self.known_as_revoked(node);
            let archive = &mut self.retention.archives[document];
            for number in archive.past(base) {
                let change = &mut archive.changes[number];
                change.is_pruned_unaware.get_or_insert(!revoked.contains(&change.author));
            }
            if self.is_honest(node) {
                self.check_twin(node, document);
            }
        }
        if let Some(expiry) = expiry {
            self.check_expiry(node, document, expiry);
        }
        if !settling.is_empty() {
            self.check_settling(node, document, &settling);
        }
        self.check_stored_signatures(node, &name, &stored.actors);
        self.note_hidden(node, document, &stored.hidden);
        self.count_check(Property::NoResurrection);
        // Nodes drop a deleted document at different times.
        let heads = stored.heads.iter().filter(|_| stored.exists).map(|head| head.0);
        self.oracle.ledger.show(node, name.as_str(), heads.collect());
    }

    fn note_hidden(&mut self, node: usize, document: usize, hidden: &[KeptOut]) {
        if hidden.is_empty() {
            return;
        }
        let mut erasures = self.retention.archives[document].erasures.iter();
        let awaits_erasure = erasures
            .any(|erasure| self.has_statement(node, erasure.statement) == Some(false))
            && self.exceptions.has(Exception::ErasedOverdue);
        let archive = &mut self.retention.archives[document];
        let now = self.world.now();
        for kept in hidden {
            if let Some(head) = archive.base_head(&kept.change) {
                archive.replace_base(head);
            }
            for number in archive.named_by(&kept.change) {
                let change = &mut archive.changes[number];
                change.listed.get_or_insert(now);
                change.is_late = self.oracle.hostile.contains(&change.author);
                change.is_erased |= awaits_erasure && kept.code.as_deref() == Some(OVERDUE);
            }
        }
    }

    /// The number of a document's shown changes that a node stores outside its base.
    pub(super) fn unpruned_changes(&self, node: usize, document: usize) -> usize {
        let stored = self.stored(node, &self.name_of(document)).filter(|stored| stored.exists);
        let archive = &self.retention.archives[document];
        let base =
            stored.as_ref().and_then(|stored| archive.numbers(stored.base.as_deref().unwrap_or_default()));
        base.zip(archive.views.get(&node))
            .map_or(0, |(base, view)| view.difference(&archive.past(base)).count())
    }

    /// The changes to a document that a node lists as overdue or quarantined.
    pub(super) fn listed(&self, node: usize, document: usize) -> Changes {
        let archive = &self.retention.archives[document];
        let hidden = self.stored(node, &self.name_of(document)).map(|stored| stored.hidden);
        hidden.into_iter().flatten().flat_map(|kept| archive.named_by(&kept.change)).collect()
    }

    /// Counts the changes made by `until` that a node has never had, although an honest node shows them.
    pub(in crate::runner) fn unreceived(&self, node: usize, until: Time) -> u64 {
        let held = self
            .retention
            .archives
            .iter()
            .enumerate()
            .filter(|(document, _)| self.replicates(node, *document));
        let missing = held.flat_map(|(_, archive)| {
            let is_shown = |number: &usize| {
                archive.views.iter().any(|(other, view)| view.contains(number) && self.is_honest(*other))
            };
            let lacked = archive.select(|change| change.born <= until && !change.held.contains_key(&node));
            lacked.into_iter().filter(is_shown)
        });
        missing.count() as u64
    }
}
