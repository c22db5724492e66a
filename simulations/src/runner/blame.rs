//! Establishes which fault caused a violation, by repeating the run without it.
//!
//! A fault that was merely active nearby is a suspect. The record names it only if the violation disappears without it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::checks::properties::Property;
use crate::record::{RunRecord, Waited};
use crate::report::descriptions;
use crate::scenario::Scenario;

/// Extra runs for one failing run. Suspects beyond these are not blamed.
const RERUNS_MAX: usize = 3;

/// Replaces the suspected faults in `record` with those that `run_without` confirms.
pub(super) fn verify<E>(
    record: &mut RunRecord,
    run_without: impl Fn(u32) -> Result<RunRecord, E>,
) -> Result<(), E> {
    let mut causes: BTreeMap<String, BTreeSet<u32>> = BTreeMap::new();
    for suspect in suspects(record) {
        let control = run_without(suspect)?;
        for violation in &record.violations {
            if control.violations.iter().all(|other| other.name != violation.name) {
                causes.entry(violation.name.clone()).or_default().insert(suspect);
            }
        }
    }
    for violation in &mut record.violations {
        let mut faults = causes.get(&violation.name).into_iter().flatten().copied();
        (violation.fault, violation.other_faults) = (faults.next(), faults.collect());
    }
    blame_lost_writes(record, causes.get(Property::Liveness.name()).and_then(BTreeSet::first).copied());
    Ok(())
}

/// The scenario with links that lose nothing, if its `[network]` sets any loss.
pub(super) fn without_loss(scenario: &Scenario) -> Option<Scenario> {
    let mut lossless = scenario.clone();
    let network = &mut lossless.network;
    for shape in network.links.iter_mut().map(|link| &mut link.shape).chain([&mut network.all]) {
        shape.loss = shape.loss.map(|_| 0.0);
        shape.burst = None;
    }
    (lossless != *scenario).then_some(lossless)
}

/// Blames the links' loss, and no fault, for each violation that a run without it lacks.
pub(super) fn verify_loss(record: &mut RunRecord, lossless: &RunRecord) {
    for violation in &mut record.violations {
        if lossless.violations.iter().all(|other| other.name != violation.name) {
            (violation.fault, violation.other_faults) = (None, Vec::new());
            violation.words.push_str(descriptions::WITHOUT_LOSS);
        }
    }
}

/// The faults to test by rerunning: first those active near a violation, then those that can lose writes, then the
/// most recent.
fn suspects(record: &RunRecord) -> Vec<u32> {
    let mut fired: Vec<_> =
        (0..).zip(&record.faults).filter(|(_, fault)| fault.fired > 0 && !fault.is_action()).collect();
    fired.sort_by_key(|(index, fault)| {
        let near = record.violations.iter().position(|violation| violation.fault == Some(*index));
        let loses = record.writes.lost_with_disks > 0 && fault.replaces_disk();
        (near.unwrap_or(usize::MAX), !loses, Reverse(fault.spans.last().map(|span| span.to_us)))
    });
    fired.truncate(if record.violations.is_empty() { 0 } else { RERUNS_MAX });
    fired.into_iter().map(|(index, _)| index).collect()
}

/// Writes that never arrived violate liveness, so they share its cause.
fn blame_lost_writes(record: &mut RunRecord, fault: Option<u32>) {
    record
        .missed
        .iter_mut()
        .filter(|missed| missed.until_us.is_none())
        .for_each(|missed| missed.fault = fault);
    let mut lost: BTreeMap<u32, u64> = BTreeMap::new();
    for waited in record.waits.iter_mut().filter(|waited| waited.never > 0) {
        *lost.entry(waited.node).or_default() += std::mem::take(&mut waited.never);
    }
    record.waits.retain(|waited| waited.late > 0);
    for (node, never) in lost {
        match record.waits.iter_mut().find(|waited| (waited.node, waited.fault) == (node, fault)) {
            Some(waited) => waited.never = never,
            None => record.waits.push(Waited { node, fault, never, ..Waited::default() }),
        }
    }
    record
        .waits
        .sort_by_key(|waited| (Reverse((waited.never, waited.longest_us)), waited.node, waited.fault));
}
