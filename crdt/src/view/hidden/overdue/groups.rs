//! Groups the overdue edits that must be reapplied together.
//!
//! A *group* is written or held back as a whole: an edit with its undos, or several changes that make one edit. An
//! undo's ID names the last change that it reverses, however often either was written again. Its sequence ranges name
//! the others.

use std::collections::{BTreeMap, BTreeSet};

use super::{Entry, ShownEdits};
use crate::document::{EditId, SeqRange};

pub(super) fn link(entries: &mut [Entry<'_>], shown: &ShownEdits) {
    let mut by_id = BTreeMap::<EditId, Vec<usize>>::new();
    let mut by_seq = BTreeMap::new();
    for at in 0..entries.len() {
        if entries[at].is_done {
            continue;
        }
        link_by_ranges(entries, at, &by_seq);
        let id = entries[at].record.id;
        by_seq.insert((SeqRange::short(id.actor), id.seq), at);
        let parts = by_id.entry(entries[at].edit.id).or_default();
        parts.push(at);
        join(entries, parts[0], at);
    }
    by_id.retain(|_, parts| parts.iter().any(|at| !entries[*at].edit.annotation().undone.is_empty()));
    link_by_ids(entries, &by_id, shown);
    for at in 0..entries.len() {
        entries[at].reverses.clone().into_iter().for_each(|target| join(entries, target, at));
    }
    for at in 0..entries.len() {
        entries[at].group = first_of_group(entries, at);
    }
    mark_cancelled(entries);
}

/// `earlier` has the position of each earlier edit, by its short actor and sequence number.
fn link_by_ranges(entries: &mut [Entry<'_>], at: usize, earlier: &BTreeMap<(u64, u64), usize>) {
    let undone = entries[at].edit.annotation().undone;
    for range in undone.iter().filter(|range| range.first <= range.last) {
        let targets = earlier.range((range.actor, range.first)..=(range.actor, range.last));
        // The carrier of a deletion has no record.
        let covers = |(&(_, seq), &target): (&(u64, u64), &usize)| {
            seq - range.first <= u64::from(entries[target].edit.deletes())
        };
        if !targets.clone().next().is_some_and(covers) {
            entries[at].also_reverses.insert(*range);
        }
        entries[at].reverses.extend(targets.map(|(_, target)| *target));
    }
    let id = entries[at].record.id;
    let actor = SeqRange::short(id.actor);
    if let Some((_, &previous)) = earlier.range((actor, 0)..(actor, id.seq)).next_back()
        && !undone.is_empty()
        && entries[at].edit.removes()
        && entries[previous].edit.only_adds()
        && entries[previous].edit.annotation().undone == undone
    {
        entries[at].is_conditional = true;
        entries[previous].empties_counter = true;
        join(entries, previous, at);
    }
}

/// An undo of an edit that is not pruned cannot count twice, because no other undo of that edit is pruned either.
fn link_by_ids(entries: &mut [Entry<'_>], undos: &BTreeMap<EditId, Vec<usize>>, shown: &ShownEdits) {
    let undos_of = |id: EditId| id.undos().filter_map(|undo| undos.get(&undo)).flatten().copied();
    for (id, seqs) in &shown.changes {
        for undo in undos_of(*id) {
            entries[undo].may_count_twice = false;
            entries[undo].also_reverses.insert(*seqs);
        }
    }
    for target in 0..entries.len() {
        let is_overdue = !entries[target].is_done;
        for undo in undos_of(entries[target].edit.id).filter(|undo| is_overdue && *undo > target) {
            entries[undo].may_count_twice = false;
            entries[undo].reverses.insert(target);
        }
    }
}

/// Goes backwards, because an undo that is itself undone cancels nothing.
fn mark_cancelled(entries: &mut [Entry<'_>]) {
    for at in (0..entries.len()).rev() {
        let undo = &entries[at];
        let is_complete = !undo.reverses.is_empty()
            && undo.also_reverses.is_empty()
            && undo.edit.annotation().skipped.is_none()
            && undo.reverses.iter().all(|target| !entries[*target].may_count_twice);
        if is_complete && !undo.is_cancelled {
            for cancelled in &undo.reverses | &BTreeSet::from([at]) {
                entries[cancelled].is_cancelled = true;
            }
        }
    }
}

fn first_of_group(entries: &[Entry<'_>], mut at: usize) -> usize {
    while entries[at].group != at {
        at = entries[at].group;
    }
    at
}

fn join(entries: &mut [Entry<'_>], one: usize, other: usize) {
    let [one, other] = [one, other].map(|at| first_of_group(entries, at));
    entries[one.max(other)].group = one.min(other);
}
