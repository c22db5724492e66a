//! Copies a document's changes into its archive after every commit that touches it, before the node can prune them.

use starling_crdt::replica::IncidentKind;
use starling_crdt::store::tables::OVERDUE;
use starling_crdt::view::QuarantinedChange;

use super::Pruning;
use super::erased::check_settling;
use super::views::{check_expiry, check_twin};
use crate::checks::findings::Checked;
use crate::checks::fleet::Fleet;
use crate::checks::fleet::retention::Stored;
use crate::checks::oracle::archive::Changes;
use crate::checks::properties::exceptions::Exception;
use crate::checks::properties::{Finding, Property, retention};
use crate::checks::revocations::Revocations;
use crate::checks::signatures::check_stored_signatures;
use crate::checks::winners::Winners;

impl Pruning {
    pub(crate) fn archive(
        &mut self,
        fleet: &mut Fleet<'_>,
        revocations: &Revocations,
        winners: &Winners,
        node: usize,
        document: usize,
        stored: &Stored,
    ) -> Checked {
        let mut checked = Checked::default();
        let now = fleet.world.now();
        let name = fleet.name_of(document);
        let archive = &mut fleet.retention.archives[document];
        let mut held = Changes::new();
        let mut left = Vec::from_iter(&stored.changes);
        let known = archive.changes.len();
        // Rows are not in causal order.
        for _ in &stored.changes {
            left.retain(|bytes| archive.add(bytes, node, now).map(|number| held.insert(number)).is_none());
        }
        let Some(view) = archive.numbers(&stored.heads).map(|heads| archive.past(heads)) else {
            checked.undecided.push(format!("a change to {name} was pruned before it was recorded"));
            return checked;
        };
        for number in held.union(&view) {
            let change = &mut archive.changes[*number];
            if !change.held.contains_key(&node) && change.author != node && change.born > 0 {
                fleet.oracle.delays.push(now - change.born);
            }
            change.held.entry(node).or_insert(now);
        }
        view.iter().for_each(|number| _ = archive.changes[*number].shown.entry(node).or_insert(now));
        for deletion in
            archive.select(|change| stored.exists && change.deletes && change.shown.contains_key(&node))
        {
            if retention::undoes(archive, &view, deletion) {
                self.undone.entry((document, deletion, node)).or_insert(now);
            }
        }
        if let Some(before) = archive.views.get(&node).filter(|before| !before.is_subset(&view)) {
            fleet.retention.replaced_views.insert((node, document), before.clone());
        }
        archive.views.insert(node, view);
        let expiry = (known..archive.changes.len()).find(|number| archive.changes[*number].is_expiry);
        let settling = Changes::from_iter(
            (known..archive.changes.len()).filter(|number| archive.changes[*number].settles),
        );
        let base = stored.base.as_ref().and_then(|heads| archive.numbers(heads));
        archive.current_bases.insert(node, base.clone().unwrap_or_default());
        if let Some(base) = base.filter(|base| archive.bases.insert(base.clone())) {
            let revoked = revocations.known_as_revoked(fleet, node);
            let archive = &mut fleet.retention.archives[document];
            for number in archive.past(base) {
                let change = &mut archive.changes[number];
                change.is_pruned_unaware.get_or_insert(!revoked.contains(&change.author));
            }
            if fleet.is_honest(node) {
                check_twin(fleet, winners, &mut checked, node, document);
            }
        }
        if let Some(expiry) = expiry {
            check_expiry(fleet, revocations, &mut checked, node, document, expiry);
        }
        if !settling.is_empty() {
            check_settling(fleet, &mut checked, node, document, &settling);
        }
        check_stored_signatures(fleet, &mut checked, node, &name, &stored.actors);
        note_hidden(fleet, node, document, &stored.hidden);
        checked.count(Property::NoResurrection);
        // Nodes drop a deleted document at different times.
        let heads = stored.heads.iter().filter(|_| stored.exists).map(|head| head.0);
        fleet.oracle.ledger.show(node, name.as_str(), heads.collect());
        checked
    }
}

pub(crate) fn note_incident(
    fleet: &Fleet<'_>,
    revocations: &Revocations,
    node: usize,
    kind: &IncidentKind,
) -> Checked {
    let mut checked = Checked::default();
    match kind {
        IncidentKind::WithdrawnPrune(_) if fleet.is_honest(node) && !revocations.has_revocations() => {
            checked.report(Finding::at(
                Property::PruningUnnoticed,
                node,
                "withdrew a prune, although nobody was revoked",
            ));
        }
        IncidentKind::RefusedPrune(_, name) => checked.report(
            Finding::at(Property::PruningUnnoticed, node, "refused an honest baseline")
                .in_document(name.as_str()),
        ),
        _ => {}
    }
    checked
}

fn note_hidden(fleet: &mut Fleet<'_>, node: usize, document: usize, hidden: &[QuarantinedChange]) {
    if hidden.is_empty() {
        return;
    }
    let mut erasures = fleet.retention.archives[document].erasures.iter();
    let awaits_erasure = erasures.any(|erasure| fleet.has_statement(node, erasure.statement) == Some(false))
        && fleet.exceptions.has(Exception::ErasedOverdue);
    let archive = &mut fleet.retention.archives[document];
    let now = fleet.world.now();
    for kept in hidden {
        if let Some(head) = archive.base_head(&kept.change) {
            archive.replace_base(head);
        }
        for number in archive.named_by(&kept.change) {
            let change = &mut archive.changes[number];
            change.listed.get_or_insert(now);
            change.is_late = fleet.oracle.hostile.contains(&change.author);
            change.is_erased |= awaits_erasure && kept.code.as_deref() == Some(OVERDUE);
        }
    }
}
