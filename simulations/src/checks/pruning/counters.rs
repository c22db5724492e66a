//! Checks at the end of a run that a counter is the sum of the increments in effect, each counted once.

use std::collections::BTreeSet;

use starling_crdt::base::id::ChangeHash;
use starling_crdt::document::{Edit, Json, Pointer};

use super::Pruning;
use super::views::{RECONNECT, report_failure};
use crate::checks::clients::Clients;
use crate::checks::findings::Checked;
use crate::checks::fleet::Fleet;
use crate::checks::oracle::archive::Archive;
use crate::checks::oracle::contents::Contents;
use crate::checks::properties::exceptions::Exception;
use crate::checks::properties::{Property, retention};
use crate::world::workload::PlannedEdit;

/// A counter that only increments have changed.
struct Counter {
    pointer: Pointer,
    initial: i64,
    /// The acknowledged increments: each one's change and amount.
    increments: Vec<(usize, i64)>,
    /// The sum of the increments that may have been applied too.
    perhaps: i64,
}

impl Pruning {
    pub(crate) fn check_counters(
        &self,
        fleet: &Fleet<'_>,
        clients: &Clients,
        checked: &mut Checked,
        node: usize,
        document: usize,
        value: Option<&Json>,
    ) {
        for counter in
            workload_counter(fleet, clients, document).into_iter().chain(self.own_counters(fleet, document))
        {
            self.check_counter(fleet, checked, node, document, &counter, value);
        }
    }

    /// The counters of the scenario's initial data. There is none if the document was replaced, deleted, or had a write
    /// without a reply.
    fn own_counters(&self, fleet: &Fleet<'_>, document: usize) -> Vec<Counter> {
        let archive = &fleet.retention.archives[document];
        let own = self.own_edits.iter().filter(|(of, ..)| *of == document);
        let edits: Option<Vec<_>> =
            own.map(|(_, change, edit)| Some((archive.number(change)?, edit))).collect();
        let edits = edits.unwrap_or_default();
        let known = BTreeSet::from_iter(edits.iter().map(|(number, _)| *number));
        if &archive.select(|change| change.is_write || change.deletes) - &known != [0].into() {
            return Vec::new();
        }
        let counter = |steps: &[String]| {
            let pointer = steps.iter().fold(Pointer::root(), |pointer, step| pointer.child(step));
            let mut increments = Vec::new();
            for (number, edit) in &edits {
                match edit {
                    Edit::Increment { pointer: at, by } => {
                        increments.extend((*at == pointer).then_some((*number, *by)))
                    }
                    Edit::Set { pointer: at, .. } | Edit::Unset { pointer: at }
                        if !steps.starts_with(at.steps()) => {}
                    _ => return None,
                }
            }
            Some(Counter { initial: count_after(archive, 0, &pointer)?, pointer, increments, perhaps: 0 })
        };
        let pointers = BTreeSet::from_iter(edits.iter().filter_map(|(_, edit)| match edit {
            Edit::Increment { pointer, .. } => Some(pointer.steps()),
            _ => None,
        }));
        pointers.into_iter().filter_map(counter).collect()
    }

    /// Checks a counter against the increments in the view. Also checks that `readmit` left out no increment that was
    /// listed well before it.
    fn check_counter(
        &self,
        fleet: &Fleet<'_>,
        checked: &mut Checked,
        node: usize,
        document: usize,
        counter: &Counter,
        value: Option<&Json>,
    ) {
        let Counter { pointer, initial, increments, perhaps } = counter;
        let archive = &fleet.retention.archives[document];
        let effects = archive.effects(archive.views.get(&node).into_iter().flatten().copied());
        // Readmitting a replaced base sets the counter.
        let is_set = |number: &usize| {
            archive.replaced.keys().any(|head| archive.changes[*number].repeats.contains(head))
        };
        // A node that lost its request IDs applies a retry again.
        let may_repeat = fleet.scenario.workload.retries > 0.0
            && (0..fleet.plans.len()).any(|node| fleet.loses_disk(node));
        let is_lost =
            archive.changes.iter().all(|change| !change.held.keys().any(|holder| fleet.is_honest(*holder)));
        if may_repeat || (is_lost && fleet.exceptions.has(Exception::EveryCopyLost)) {
            return;
        }
        let sets = Vec::from_iter(effects.iter().copied().filter(is_set));
        let replaced =
            archive.past(sets.iter().flat_map(|set| archive.changes[*set].dependencies.iter().copied()));
        let forced = sets
            .iter()
            .filter(|set| !replaced.contains(set))
            .map(|set| count_after(archive, *set, pointer).unwrap_or(0));
        let counted = &effects - &archive.effects(archive.past(sets.iter().copied()));
        let sure: i64 =
            increments.iter().filter(|(number, _)| counted.contains(number)).map(|(_, by)| by).sum();
        // A document that was created again after every copy was lost need not have the counter.
        let is_recreated = !effects.contains(&0) && fleet.exceptions.has(Exception::EveryCopyLost);
        // Nor need a readmitted value, which replaces the document.
        let is_set_without = sets.iter().any(|set| count_after(archive, *set, pointer).is_none());
        let is_bare = sure == 0 && (is_recreated || is_set_without);
        let shown = value.and_then(|value| count_at(value, pointer)).or(is_bare.then_some(0));
        // Any of the values that were forced concurrently may win.
        let starts = forced.chain(sets.is_empty().then_some(if effects.contains(&0) { *initial } else { 0 }));
        let miscount = starts.map(|start| retention::miscount(shown, start + sure, *perhaps)).min().flatten();
        let readmitted = self.readmitted.get(&node).copied().filter(|_| !fleet.loses_disk(node));
        let is_left = |number: &usize| {
            let change = &archive.changes[*number];
            increments.iter().any(|(increment, _)| increment == number)
                && !effects.contains(number)
                && change
                    .listed
                    .zip(readmitted)
                    .is_some_and(|(listed, at)| listed + RECONNECT < at && change.held.get(&node) < Some(&at))
        };
        let left = fleet.listed(node, document).into_iter().find(is_left);
        let left = left.map(|number| format!("did not readmit {}", fleet.describe(document, number)));
        report_failure(fleet, checked, Property::ExactCounters, node, document, miscount.or(left));
    }
}

fn workload_counter(fleet: &Fleet<'_>, clients: &Clients, document: usize) -> Option<Counter> {
    let archive = &fleet.retention.archives[document];
    let perhaps = clients.uncertain_increments(document as u32)?;
    let writes = fleet.writes.iter().filter(|write| write.document as usize == document && !write.repeats);
    let increments = Vec::from_iter(writes.filter_map(|write| {
        let PlannedEdit::Counter(by) = write.what else { return None };
        let head = ChangeHash(*clients.acknowledged_heads(write.number)?.first()?);
        Some((archive.number(&head)?, by))
    }));
    Some(Counter { pointer: Pointer::root().child("counter"), initial: 0, increments, perhaps })
}

fn count_at(value: &Json, pointer: &Pointer) -> Option<i64> {
    let found = pointer.steps().iter().try_fold(value, |value, step| match value {
        Json::Map(fields) => fields.get(step),
        _ => None,
    });
    if let Json::Counter(count) = found? { Some(*count) } else { None }
}

/// The count that the author of a change saw after it.
fn count_after(archive: &Archive, change: usize, pointer: &Pointer) -> Option<i64> {
    count_at(&Contents::of(&archive.twin(&archive.past([change]))).value?, pointer)
}
