//! The oracle of a run that prunes or erases: each document's unpruned history, and the nodes' own reports.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::base::id::{Actor, ChangeHash, DocumentName, SpaceId};
use starling_crdt::replica::{Incident, Prune, RetentionStatus};
use starling_crdt::store::Table;
use starling_crdt::store::tables::{DeltaRecord, delta_key, record};
use starling_crdt::view::{QuarantinedChange, ReadFault};

use super::Fleet;
use super::names::Names;
use crate::checks::oracle;
use crate::checks::oracle::archive::{Archive, Changes};
use crate::checks::properties::exceptions::Exception;
use crate::record::FaultRecord;
use crate::scenario::formatting;
use crate::world::queue::Time;

/// What the oracle records in a run that prunes or erases.
#[derive(Default)]
pub(crate) struct RetentionLog {
    /// One for each document, by number. Empty unless the scenario prunes or erases.
    pub(crate) archives: Vec<Archive>,
    pub(crate) names: Names,
    /// The (node, document) pairs that were written and have not been read since.
    pub(crate) unread: BTreeSet<(usize, usize)>,
    /// The view that each (node, document) had before it last lost changes.
    pub(crate) replaced_views: BTreeMap<(usize, usize), Changes>,
    /// Each node's last report of its progress.
    pub(crate) statuses: BTreeMap<(usize, SpaceId), RetentionStatus>,
    /// The last baseline that each node has installed.
    pub(crate) installed: BTreeMap<(usize, SpaceId), Prune>,
    /// Each node's latest incidents.
    pub(crate) incidents: BTreeMap<(usize, SpaceId), Vec<Incident>>,
    /// The operator's erasures and readmissions.
    pub(crate) actions: Vec<FaultRecord>,
    pub(crate) prunes: u64,
    pub(crate) power_cuts: u64,
}

impl RetentionLog {
    /// Returns true if the scenario prunes or erases.
    pub(crate) fn is_on(&self) -> bool {
        !self.archives.is_empty()
    }

    /// Returns true if a node has stored this change at any time.
    pub(crate) fn has_held(&self, node: usize, name: &DocumentName, change: &ChangeHash) -> bool {
        self.names.number(name.as_str()).map(|document| &self.archives[document]).is_some_and(|archive| {
            archive.number(change).is_some_and(|number| archive.changes[number].held.contains_key(&node))
        })
    }

    pub(crate) fn archive(&self, document: &str) -> Option<&Archive> {
        Some(&self.archives[self.names.number(document)?])
    }

    pub(crate) fn archives(&self) -> impl Iterator<Item = (&DocumentName, &Archive)> {
        self.names.all.iter().zip(&self.archives)
    }

    /// The node that made a change.
    pub(crate) fn author(&self, name: &DocumentName, change: &ChangeHash) -> Option<usize> {
        let archive = &self.archives[self.names.number(name.as_str())?];
        Some(archive.changes[archive.number(change)?].author)
    }

    /// Records that a node's disk went back to `time`.
    pub(crate) fn roll_back(&mut self, node: usize, time: Time) {
        self.replaced_views.retain(|(of, _), _| *of != node);
        self.archives.iter_mut().for_each(|archive| archive.roll_back(node, time));
    }
}

/// One document in one store.
pub(crate) struct Stored {
    pub(crate) changes: Vec<Vec<u8>>,
    pub(crate) actors: BTreeSet<Actor>,
    pub(crate) heads: Vec<ChangeHash>,
    pub(crate) exists: bool,
    pub(crate) base: Option<Vec<ChangeHash>>,
    pub(crate) hidden: Vec<QuarantinedChange>,
}

impl Fleet<'_> {
    /// The client's write behind a change, which differs from it if the edit was overdue. `None` for a change that
    /// `readmit --force` may have written: that is a new write.
    pub(crate) fn first_written(&self, name: &DocumentName, change: ChangeHash) -> Option<ChangeHash> {
        let archive = &self.retention.archives[self.retention.names.number(name.as_str())?];
        let mut change = &archive.changes[archive.number(&change)?];
        while let Some(original) = change.repeats.first() {
            let may_be_forced = self.scenario.readmit.iter().any(|readmit| readmit.at.0 <= change.born);
            if may_be_forced || change.repeats.len() > 1 {
                return None;
            }
            change = &archive.changes[*original];
        }
        Some(ChangeHash(change.hash))
    }

    pub(crate) fn name_of(&self, document: usize) -> DocumentName {
        self.retention.names.all[document].clone()
    }

    /// Returns true if a node is a member of a document's space.
    pub(crate) fn replicates(&self, node: usize, document: usize) -> bool {
        self.oracle.ledger.replicates(node, self.retention.names.all[document].as_str())
    }

    /// Returns true if a node shows a workload document that does not stem from the initial one, because a host with
    /// an empty disk created it again. It lacks the fields that writes need.
    pub(crate) fn shows_bare_document(&self, node: usize, document: usize) -> bool {
        let Some(archive) = self.retention.archives.get(document) else { return false };
        let Some(view) = archive.views.get(&node) else { return false };
        let stems_from_initial = archive.effects(view.iter().copied()).contains(&0);
        let has_lost_disk =
            (0..self.plans.len()).any(|node| self.loses_disk(node) || self.joins_at(node).is_some());
        !stems_from_initial && has_lost_disk && self.exceptions.has(Exception::BareDocument)
    }

    /// Records that an operator has given up those of a document's changes that were listed as hidden.
    pub(crate) fn give_up(&mut self, document: usize, changes: &Changes) {
        for number in changes.iter().filter(|_| self.exceptions.has(Exception::GivenUp)) {
            let change = &mut self.retention.archives[document].changes[*number];
            change.is_erased |= change.listed.is_some();
        }
    }

    /// Records a dismissal on a node. It gives up no change that was written again there.
    pub(crate) fn note_dismissal(&mut self, node: usize) {
        for document in 0..self.retention.archives.len() {
            let archive = &self.retention.archives[document];
            let view = archive.views.get(&node).into_iter().flatten().copied();
            let unlisted = view.filter(|number| archive.changes[*number].listed.is_none());
            self.give_up(document, &(&archive.select(|_| true) - &archive.effects(unlisted)));
        }
    }

    /// Names a change by its author and time.
    pub(crate) fn describe(&self, document: usize, number: usize) -> String {
        let change = &self.retention.archives[document].changes[number];
        let author = &self.world.node(change.author).name;
        let at = formatting::time(change.born);
        format!("the {} by {author} at {at}", if change.deletes { "deletion" } else { "write" })
    }

    pub(crate) fn stored(&self, node: usize, name: &DocumentName) -> Option<Stored> {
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
        let hidden = reader.quarantined(space, Some(name), None).ok()?.map(|found| found.changes);
        Some(Stored {
            changes,
            actors,
            exists: exists && !heads.is_empty(),
            heads,
            base,
            hidden: hidden.unwrap_or_default(),
        })
    }

    /// The number of a document's shown changes that a node stores outside its base.
    pub(crate) fn unpruned_changes(&self, node: usize, document: usize) -> usize {
        let stored = self.stored(node, &self.name_of(document)).filter(|stored| stored.exists);
        let archive = &self.retention.archives[document];
        let base =
            stored.as_ref().and_then(|stored| archive.numbers(stored.base.as_deref().unwrap_or_default()));
        base.zip(archive.views.get(&node))
            .map_or(0, |(base, view)| view.difference(&archive.past(base)).count())
    }

    /// The changes to a document that a node lists as overdue or quarantined.
    pub(crate) fn listed(&self, node: usize, document: usize) -> Changes {
        let archive = &self.retention.archives[document];
        let hidden = self.stored(node, &self.name_of(document)).map(|stored| stored.hidden);
        hidden.into_iter().flatten().flat_map(|kept| archive.named_by(&kept.change)).collect()
    }
}
