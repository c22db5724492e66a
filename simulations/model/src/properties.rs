//! The safety properties that the charter model checker tests on every set of records.
//!
//! Where possible they are stated independently of the functions under test.
//!
//! This file checks that neither arrival order nor claimed times affect the result, that the clean set is causally
//! closed and never has both branches of a fork, that a fork's cut never rises, that no increment counts twice, and
//! that deletes take effect as specified. It also runs the properties in `outcome.rs`, `work.rs` and `recovery.rs`.

use super::charter::{Charter, Verdict};
use super::clean;
use super::families::Family;
use super::incremental::Incremental;
use super::records::{ChangeId, History, Known, Record};
use super::rules::Rules;
use super::set::Set;
use super::{document, forks, outcome, recovery, work};

/// The name of a violated property and a description of the violation.
pub type Failure = (&'static str, String);

/// A set of records to check.
pub struct Case<'c, 'h> {
    /// The charter of the history.
    pub charter: &'c Charter<'h>,
    /// The records held.
    pub known: Known,
    /// The honest keys.
    pub honest: Set,
}

/// A set of records with its evaluation results.
pub(super) struct Evaluated<'c, 'h> {
    pub(super) charter: &'c Charter<'h>,
    pub(super) history: &'h History,
    pub(super) known: Known,
    pub(super) honest: Set,
    pub(super) verdict: std::rc::Rc<Verdict>,
    pub(super) judgement: clean::Classification,
}

/// Checks every property of one set of records. Returns the number of arrival steps checked.
///
/// # Errors
///
/// The first property that does not hold.
pub fn check_set(case: &Case<'_, '_>) -> Result<usize, Failure> {
    let evaluated = Evaluated {
        charter: case.charter,
        history: case.charter.history,
        known: case.known,
        honest: case.honest,
        verdict: case.charter.evaluate(case.known.statements),
        judgement: clean::classify(case.charter, &case.known),
    };
    named("order_does_not_matter", order_does_not_matter(&evaluated))?;
    named("clean_is_closed_and_unforked", clean_is_closed_and_unforked(&evaluated))?;
    named("removed_gain_nothing", work::removed_gain_nothing(&evaluated))?;
    named("rights_never_widen", work::rights_never_widen(&evaluated))?;
    named("untouched_work_stays", work::untouched_work_stays(&evaluated))?;
    named("accepted_work_stays", work::accepted_work_stays(&evaluated))?;
    named("removals_end_as_stated", outcome::removals_end_as_stated(&evaluated))?;
    named("nearer_outlast_farther", outcome::nearer_outlast_farther(&evaluated))?;
    named("removed_keys_stay_out", outcome::removed_keys_stay_out(&evaluated))?;
    named("retired_keys_state_nothing", outcome::retired_keys_state_nothing(&evaluated))?;
    named("overruns_are_visible", outcome::overruns_are_visible(&evaluated))?;
    named("documents_exist_by_their_edits", documents_exist_by_their_edits(&evaluated))?;
    named("edits_count_once", edits_count_once(&evaluated))?;
    check_steps(&evaluated)
}

/// Checks the properties of a whole history. Returns the number of splits between two nodes that were tried.
///
/// # Errors
///
/// The first property that does not hold.
pub fn check_history(family: &Family, history: &History, rules: Rules) -> Result<usize, Failure> {
    named("no_clock", no_clock(history, rules))?;
    if family.recovers { recovery::check(family, history, rules) } else { Ok(0) }
}

pub(super) fn named(property: &'static str, result: Result<(), String>) -> Result<(), Failure> {
    result.map_err(|reason| (property, reason))
}

fn check_steps(evaluated: &Evaluated<'_, '_>) -> Result<usize, Failure> {
    let mut steps = 0;
    for (smaller, last) in last_arrivals(evaluated.history, &evaluated.known) {
        named("incremental_equals_scratch", step_equals_scratch(evaluated, smaller, last))?;
        named("cuts_only_fall", cuts_only_fall(evaluated, &smaller))?;
        named("joins_displace_no_joins", outcome::joins_displace_no_joins(evaluated, &smaller, last))?;
        steps += 1;
    }
    Ok(steps)
}

/// Every record that could have arrived last, paired with the set before its arrival.
fn last_arrivals(history: &History, known: &Known) -> Vec<(Known, Record)> {
    let statements = known
        .statements
        .iter()
        .map(|id| (Known { statements: known.statements.without(id), ..*known }, Record::Statement(id)));
    let changes = known
        .changes
        .iter()
        .map(|id| (Known { changes: known.changes.without(id), ..*known }, Record::Change(id)));
    let proofs = known
        .proofs
        .iter()
        .map(|id| (Known { proofs: known.proofs.without(id), ..*known }, Record::Proof(id)));
    let all = statements.chain(changes).chain(proofs);
    all.filter(|(smaller, _)| is_closed(history, smaller)).collect()
}

fn is_closed(history: &History, known: &Known) -> bool {
    let ready = |record: Record| !known.contains(record) || history.is_ready(known, record);
    history.records().all(ready)
}

fn step_equals_scratch(evaluated: &Evaluated<'_, '_>, smaller: Known, last: Record) -> Result<(), String> {
    let mut node = Incremental::at(evaluated.charter, smaller);
    node.take(evaluated.charter, last);
    if node.judgement == evaluated.judgement {
        return Ok(());
    }
    Err(format!("after {last:?} arrived: {:?}, from scratch: {:?}", node.judgement, evaluated.judgement))
}

/// Two nodes that receive the records in opposite orders, as far as dependencies allow, get the same result.
fn order_does_not_matter(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let forward: Vec<Record> =
        evaluated.history.records().filter(|record| evaluated.known.contains(*record)).collect();
    let backward: Vec<Record> = forward.iter().rev().copied().collect();
    let one = arrive(evaluated, &forward);
    let two = arrive(evaluated, &backward);
    if one.judgement == two.judgement {
        Ok(())
    } else {
        Err(format!("{:?} against {:?}", one.judgement, two.judgement))
    }
}

fn arrive(evaluated: &Evaluated<'_, '_>, preference: &[Record]) -> Incremental {
    let mut node = Incremental::default();
    let ready = |node: &Incremental, record: Record| {
        !node.known.contains(record) && evaluated.history.is_ready(&node.known, record)
    };
    while let Some(&next) = preference.iter().find(|&&record| ready(&node, record)) {
        node.take(evaluated.charter, next);
    }
    node
}

/// Invariants 4 and 6: the clean set is causally closed and never contains both branches of a fork.
fn clean_is_closed_and_unforked(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let clean = evaluated.judgement.clean;
    for id in clean.iter() {
        if !evaluated.history.changes[id].past.is_subset(clean) {
            return Err(format!("c{id} is clean without all it depends on"));
        }
        if clean.iter().any(|other| evaluated.history.are_siblings(id, other)) {
            return Err(format!("c{id} is clean together with its sibling"));
        }
    }
    Ok(())
}

/// The result does not depend on the times that records claim.
fn no_clock(history: &History, rules: Rules) -> Result<(), String> {
    let mut retimed = history.clone();
    retimed.statements.iter_mut().for_each(|statement| statement.time = 1000 - statement.time);
    retimed.changes.iter_mut().for_each(|change| change.time = 1000 - change.time);
    let all = history.all();
    let one = clean::classify(&Charter::new(history, rules), &all);
    let two = clean::classify(&Charter::new(&retimed, rules), &all);
    if one == two { Ok(()) } else { Err(format!("{one:?}, with other clocks {two:?}")) }
}

/// A known cut never rises.
fn cuts_only_fall(evaluated: &Evaluated<'_, '_>, smaller: &Known) -> Result<(), String> {
    let before = forks::raw_cuts(evaluated.charter, smaller);
    let after = forks::raw_cuts(evaluated.charter, &evaluated.known);
    match before.iter().find(|(run, cut)| after.get(run).is_none_or(|new| new > cut)) {
        Some((run, cut)) => Err(format!("the cut of {run:?} at {cut} became {:?}", after.get(run))),
        None => Ok(()),
    }
}

/// No increment is applied twice, even if it was re-issued and the original returned.
fn edits_count_once(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let changes = &evaluated.history.changes;
    let mut counted = Set::EMPTY;
    for id in evaluated.judgement.clean.iter().filter(|&id| evaluated.honest.contains(changes[id].author)) {
        let again = changes[id].effect.increments.intersection(counted);
        if !again.is_empty() {
            return Err(format!("c{id} counts {again:?} again"));
        }
        counted = counted.union(changes[id].effect.increments);
    }
    Ok(())
}

/// A document is deleted exactly if every edit is in the past of some delete.
fn documents_exist_by_their_edits(evaluated: &Evaluated<'_, '_>) -> Result<(), String> {
    let changes = &evaluated.history.changes;
    let documents: Set = evaluated.known.changes.iter().map(|id| changes[id].document).collect();
    for document in documents.iter() {
        let view = evaluated.judgement.clean.intersection(evaluated.history.of_document(document));
        let (deletes, edits): (Vec<_>, Vec<_>) = view.iter().partition(|&id| changes[id].effect.deletes);
        let deleted = |edit: &ChangeId| deletes.iter().any(|&delete| changes[delete].past.contains(*edit));
        let expected = !edits.iter().all(deleted);
        let shown = document::show(evaluated.charter, evaluated.judgement.clean, document);
        if shown.exists != expected {
            return Err(format!("document {document} is shown as existing: {}", shown.exists));
        }
    }
    Ok(())
}
