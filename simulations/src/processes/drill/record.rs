//! Converts the observations of a drill into an ordinary run record, so that the usual reports apply.
//!
//! The operator's actions are listed after the faults.

use super::ledger::{Ledger, Standing};
use crate::checks::properties::Property;
use crate::checks::properties::recovery::Write;
use crate::processes::judge::{self, Acknowledged, Delivery, Observed};
use crate::record::coverage::{FaultTable, Period};
use crate::record::{FaultRecord, FaultSpan, RunRecord, SAMPLES_MAX};
use crate::scenario::drill::{Arrival, Kind, Step};
use crate::scenario::formatting::time;
use crate::scenario::{Scenario, word};
use crate::world::queue::Time;

/// A step that the operator began, and when it ended.
pub(super) struct Taken {
    pub(super) step: Step,
    pub(super) from: Time,
    pub(super) to: Time,
}

pub(super) fn record(
    scenario: &Scenario,
    simulated: &RunRecord,
    mut observed: Observed,
    actions: &[Taken],
    ledger: &mut Ledger,
) -> RunRecord {
    let end = ledger.clock.now();
    let acknowledged = ledger.writes.values().filter(|write| write.acknowledged.is_some());
    let (late, honest): (Vec<&Write>, Vec<&Write>) = acknowledged.partition(|write| write.is_late);
    let deliveries: Vec<Delivery> = honest.iter().filter_map(|write| delivery(ledger, write)).collect();
    observed.writes.asked = ledger.writes.len() as u64;
    observed.writes.acknowledged = (late.len() + honest.len()) as u64;
    observed.writes.refused = observed.writes.asked - observed.writes.acknowledged;
    observed.writes.lost_with_disks = (honest.len() - deliveries.len()) as u64;
    observed.healthy_writes = ledger.writes.values().filter(|write| !write.is_late).count() as u64;
    observed.healthy_acknowledged = honest.len() as u64;

    let mut record = judge::outline(simulated, &observed);
    record.faults.extend((0..actions.len()).map(|index| action(&actions[index..], &ledger.names, end)));
    let healed = actions.last().map_or(0, |last| last.to).max(ledger.healed).min(end);
    record.timings.virtual_us = end;
    record.timings.healed_us = healed;
    judge::add_delays(&mut record, &observed.hubs, &deliveries);
    let samples = ledger.samples.iter().step_by(ledger.samples.len() / SAMPLES_MAX + 1);
    judge::add_curves(&mut record, &samples.cloned().collect::<Vec<_>>(), &deliveries);
    if record.propagation.missing == 0 {
        // An upgrade waits until the members agree, so the time since its end alone would hide how long that took.
        let only_upgrades_follow =
            actions.iter().all(|it| it.to <= ledger.healed || it.step.kind == Kind::Upgrade);
        record.timings.healed_us = if only_upgrades_follow { ledger.healed.min(healed) } else { healed };
        judge::add_convergence(&mut record, &deliveries);
        let after_faults = record.timings.convergence_us;
        record.timings.healed_us = healed;
        judge::add_convergence(&mut record, &deliveries);
        record.timings.convergence_us = record.timings.convergence_us.max(after_faults);
    }
    let mut findings = std::mem::take(&mut ledger.findings);
    findings.undecided.append(&mut observed.findings.undecided);
    findings.count_checks(Property::NoPanic, record.nodes.len() as u64);
    if !honest.iter().any(|write| write.is_confirmed) {
        findings.undecided.push("no write was confirmed".into());
    }
    record.expectations = judge::expectations(&scenario.expect, &record, &observed, &deliveries);
    judge::conclude(scenario, record, findings)
}

/// Warns of the scenario's actions that were due during a fault, and ended only after it.
pub(super) fn delayed_actions(actions: &[Taken], faults: &[FaultTable], names: &[String]) -> Vec<String> {
    let warning = |Taken { step, to, .. }: &Taken| {
        let is_passed =
            |period: &Period| (period.from_us..period.to_us).contains(&step.at.0) && *to > period.to_us;
        let number = 1 + faults.iter().position(|fault| fault.actual.iter().any(is_passed))?;
        let (action, due, end) = (describe(*step, names), time(step.at.0), time(*to));
        Some(format!(
            "{action} was due at {due}, during [[fault]] {number}, but ended only after that fault, at {end}"
        ))
    };
    actions.iter().filter(|action| !action.step.is_drawn).filter_map(warning).collect()
}

/// The arrivals of a write. `None` if it was never confirmed and no member has it.
fn delivery(ledger: &Ledger, write: &Write) -> Option<Delivery> {
    let at = write.acknowledged?;
    let hosts = &ledger.hosts[..ledger.names.len()];
    let is_anywhere = ledger.members().iter().any(|node| write.is_in(&hosts[*node].view, &ledger.writes));
    let arrivals = hosts.iter().enumerate().map(|(node, host)| {
        let first = host.arrivals.get(&write.number).copied();
        if host.standing == Standing::Stolen {
            return first.or(Some(at));
        }
        let first = if node == write.author { Some(at) } else { first };
        first.filter(|_| write.is_in(&host.view, &ledger.writes))
    });
    (write.is_confirmed || is_anywhere).then(|| Delivery {
        number: write.number,
        write: Acknowledged { node: write.author, at, document: write.document.clone(), heads: Vec::new() },
        arrivals: arrivals.collect(),
    })
}

/// The record of the first of `actions`. A revocation lasts until its host has been replaced.
fn action(actions: &[Taken], names: &[String], end: Time) -> FaultRecord {
    let Taken { step, from, mut to } = actions[0];
    if step.kind == Kind::Revoke {
        let replaces = |later: &&Taken| (later.step.kind, later.step.on) == (Kind::Replace, step.on);
        to = actions.iter().find(replaces).map_or(end, |later| later.to);
    }
    let span = FaultSpan { from_us: from, to_us: to, nodes: vec![step.on as u32] };
    FaultRecord { drawn: step.is_drawn, ..FaultRecord::action(&word(step.kind), describe(step, names), span) }
}

pub(super) fn describe(step: Step, names: &[String]) -> String {
    let what = word(step.kind).replace('-', " ");
    let on = &names[step.on];
    let by = &names[step.by];
    match step.kind {
        Kind::Revoke => format!("{what} {on} at {by}"),
        Kind::Isolate => format!("isolate {on}, {}", word(step.state)),
        Kind::Heal if step.then != Arrival::Nothing => format!("heal, then {}", word(step.then)),
        Kind::Heal | Kind::Outlast => what,
        Kind::Reissue => format!("{what} the secret at {by}"),
        _ if step.rotates => format!("{what} {on}, then rotate its key"),
        _ if step.is_spare => format!("{what} {on} with a spare"),
        _ => format!("{what} {on}"),
    }
}
