//! Builds the run record, from which every report is rendered.

use std::collections::BTreeSet;
use std::time::Instant;

use starling_crdt::base::id::ChangeHash;

use super::planted;
use super::run::Run;
use crate::checks::application::note_final_values;
use crate::checks::delays::MissedSummary;
use crate::checks::expectations::not_as_expected;
use crate::checks::fleet::Fleet;
use crate::checks::fleet::faults::dies;
use crate::checks::fleet::retention::RetentionLog;
use crate::record::coverage::{Coverage, Period};
use crate::record::{
    FaultRecord, FaultSpan, NodeRecord, Propagation, Quantile, RECORD_VERSION, RunRecord, Timings, Writes,
};
use crate::scenario::load::digest;
use crate::scenario::{FaultKind, formatting, word};
use crate::world::faults;
use crate::world::queue::Time;

/// The reported quantiles of delivery latency.
const QUANTILES: [f64; 14] = [0.01, 0.05, 0.1, 0.25, 0.5, 0.6, 0.7, 0.8, 0.9, 0.95, 0.98, 0.99, 0.999, 1.0];

impl Run<'_> {
    /// Builds the record of the finished run.
    pub(super) fn summarise(mut self, scenario_toml: String, began: Instant) -> RunRecord {
        note_final_values(&mut self.fleet, &mut self.journal, &self.checks.acknowledgements);
        self.fleet.oracle.delays.sort_unstable();
        put_twins_on_sides(&mut self.fleet);
        let now = self.fleet.world.now();
        // A convergence time requires both equal final states and a reached convergence target.
        let goal = self.fleet.oracle.goal;
        let caught_up =
            self.fleet.converged.and(goal).and_then(|goal| Some(goal.reached?.saturating_sub(goal.since)));
        let MissedSummary { missed, total: missed_total, waits } =
            self.checks.delays.missed(&self.fleet, &self.checks.receipts);
        let propagation = propagation(&self.fleet);
        let expectations = self.expectations(caught_up, &propagation);
        let not_met = expectations.iter().filter(|judged| !judged.held);
        self.findings.violations.extend(not_met.map(|judged| not_as_expected(judged, now)));
        let coverage = coverage(&self.fleet);
        let record = RunRecord {
            version: RECORD_VERSION,
            scenario: self.fleet.scenario.name.clone(),
            summary: self.fleet.scenario.summary.clone(),
            scenario_digest: digest(&scenario_toml),
            scenario_toml,
            seed: self.fleet.seed,
            binary: env!("CARGO_PKG_VERSION").to_owned(),
            planted: planted().map(str::to_owned),
            trace_hash: self.fleet.world.trace_hash(),
            replay: format!("starling sim run {} --seed {}", self.fleet.scenario.name, self.fleet.seed),
            verdict: self.findings.verdict(),
            nodes: node_records(&self.fleet),
            faults: [
                fault_records(&self.fleet),
                self.checks.revocations.revocation_records(&self.fleet),
                retention_records(&self.fleet),
                self.commands.command_records(&self.fleet),
            ]
            .concat(),
            timings: Timings {
                virtual_us: now,
                healed_us: goal.map_or(now, |goal| goal.since),
                convergence_us: caught_up,
                events: self.fleet.world.events(),
                real_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
            },
            properties: self.findings.counts(),
            undecided: self.findings.undecided,
            violations: self.findings.violations,
            expectations,
            bands: self.fleet.bands,
            writes: Writes {
                lost_with_disks: self.fleet.oracle.ledger.lost_with_disks()
                    + self.checks.pruning.lost_with_disks(),
                ..self.tally.counts
            },
            lag: self.samples.lag,
            divergence: self.samples.divergence,
            propagation,
            bytes: self.samples.bytes,
            resources: self.samples.resources,
            missed,
            missed_total,
            waits,
            ..RunRecord::default()
        };
        let ledger = &self.fleet.oracle.ledger;
        self.journal.finish(record, coverage, |document, hash| {
            let change = hash.parse().ok().and_then(|ChangeHash(hash)| ledger.change(document, &hash));
            let dependencies = change.into_iter().flat_map(|(.., entry)| &entry.dependencies);
            dependencies.map(|hash| ChangeHash(*hash).to_string()).collect()
        })
    }
}

/// The policy with its effects, and the operator's actions, for the run record.
fn retention_records(fleet: &Fleet<'_>) -> Vec<FaultRecord> {
    let RetentionLog { prunes, power_cuts, archives, actions, .. } = &fleet.retention;
    let policy = fleet.scenario.retention.iter().map(|retention| {
        let changes = archives.iter().flat_map(|archive| &archive.changes);
        let hidden = changes.filter(|change| change.listed.is_some()).count();
        let replaced: usize = archives.iter().map(|archive| archive.replaced.len()).sum();
        let words = format!(
            "retention {} (baselines installed: {prunes}, power cuts: {power_cuts}, changes hidden: {hidden}, \
             bases replaced: {replaced})",
            retention.period
        );
        let nodes = retention.keepers(fleet.scenario).into_iter().map(|node| node as u32).collect();
        let span = FaultSpan { from_us: retention.at.0, to_us: fleet.world.now(), nodes };
        FaultRecord::action("retention", words, span)
    });
    policy.chain(actions.iter().cloned()).collect()
}

fn coverage(fleet: &Fleet<'_>) -> Coverage {
    let period = |from_us, to_us: Time| Period { from_us, to_us: to_us.min(fleet.world.now()) };
    let mut played = Vec::from_iter(
        fleet.bands.iter().map(|band| (band.fault as usize, period(band.from_us, band.to_us))),
    );
    for (index, fault) in fleet.faults.iter().enumerate() {
        if !matches!(fault.kind, FaultKind::Partition(_)) {
            played.extend(fault.spans.iter().map(|span| (index, period(span.from_us, span.to_us))));
        }
    }
    Coverage { transport: fleet.scenario.transport, ..Coverage::new(fleet.scenario, played) }
}

/// Adds each clone to its original's side in the recorded partitions.
fn put_twins_on_sides(fleet: &mut Fleet<'_>) {
    for twin in fleet.plans.len()..fleet.world.nodes().len() {
        let node = fleet.world.position_of(twin) as u32;
        let sides = fleet.bands.iter_mut().flat_map(|band| &mut band.sides);
        sides.filter(|side| side.contains(&node)).for_each(|side| side.push(twin as u32));
    }
}

fn node_records(fleet: &Fleet<'_>) -> Vec<NodeRecord> {
    let charged = |is_meant: &dyn Fn(usize, usize) -> bool| -> u64 {
        let meant = fleet.offences.iter().filter(|((by, of), _)| is_meant(*by, *of));
        meant.map(|(_, count)| count).sum()
    };
    let records = fleet.world.nodes().iter().enumerate().map(|(index, node)| {
        let group = fleet.plans.get(index).map(|plan| plan.group);
        NodeRecord {
            name: node.name.clone(),
            group: group.map_or("twins".to_owned(), |group| group.name.clone()),
            role: group.map_or(String::new(), |group| word(group.role)),
            behaviour: group.map_or("honest".to_owned(), |group| word(group.behaviour)),
            starts: node.starts,
            disk_full_us: fleet.harm.filled.get(&index).copied(),
            offences_seen: charged(&|by, _| by == index),
            offences_done: charged(&|_, of| of == index),
        }
    });
    records.collect()
}

fn fault_records(fleet: &Fleet<'_>) -> Vec<FaultRecord> {
    let now = fleet.world.now();
    let faults = fleet.faults.iter().enumerate();
    faults
        .map(|(number, fault)| {
            let (mut spans, mut outages) = (fault.spans.clone(), fault.outages.clone());
            spans.iter_mut().chain(&mut outages).for_each(|span| span.to_us = span.to_us.min(now));
            if dies(&fault.kind) {
                outages.extend(spans.iter().flat_map(|span| outages_in(fleet, span)));
            }
            FaultRecord {
                kind: fault.kind.name().to_owned(),
                words: fault_words(fleet, number),
                drawn: fault.drawn,
                occurrences: fault.spans.len() as u64,
                fired: fault.fired,
                counted: faults::counted(&fault.kind).to_owned(),
                spans,
                outages,
            }
        })
        .collect()
}

/// A crash waits for a disk operation, so each node goes down at its own time.
fn outages_in(fleet: &Fleet<'_>, span: &FaultSpan) -> Vec<FaultSpan> {
    let outage = |node: &u32| {
        let mut ends = fleet.world.node(*node as usize).ends.iter().copied();
        let from_us = ends.find(|at| (span.from_us..=span.to_us).contains(at)).unwrap_or(span.from_us);
        FaultSpan { from_us, to_us: span.to_us, nodes: vec![*node] }
    };
    span.nodes.iter().map(outage).collect()
}

/// Formats a fault's targets as ` at node-1, node-2`. Empty for a partition or a fleet-wide fault.
fn target_words(fleet: &Fleet<'_>, number: usize) -> String {
    let fault = &fleet.faults[number];
    let struck = fault.occurrences.iter().flat_map(|occurrence| occurrence.nodes.iter().copied());
    let struck: BTreeSet<usize> = struck.collect();
    let is_cut = matches!(fault.kind, FaultKind::Partition(_));
    if let Some([one, other]) = fault.occurrences.first().map(|first| &first.sides[..]).filter(|_| !is_cut) {
        return format!(" between {} and {}", fleet.named(one), fleet.named(other));
    }
    if is_cut || struck.is_empty() || struck.len() == fleet.plans.len() {
        return String::new();
    }
    format!(" at {}", fleet.named(&struck.into_iter().collect::<Vec<_>>()))
}

/// Describes a fault, its targets and any kills that fell back to a power cut.
fn fault_words(fleet: &Fleet<'_>, number: usize) -> String {
    let fault = &fleet.faults[number];
    let sides = fault.occurrences.first().map(|first| first.sides.clone()).unwrap_or_default();
    let words = describe_occurrence(fleet, number, &sides);
    let target_words = target_words(fleet, number);
    let waited = formatting::time(fleet.world.kill_wait());
    let unmet = fault.unmet;
    match fault.kind {
        FaultKind::KillInIo { step } if unmet > 0 && unmet == fault.fired => {
            format!("power cut{target_words}: disk operation {step} did not come in time ({waited} at most)")
        }
        FaultKind::KillInIo { .. } | FaultKind::TornWrite if unmet > 0 => {
            let times = formatting::pluralise(unmet, "time");
            format!(
                "{words}{target_words}; {times} no such operation came in time ({waited} at most) and the power was cut"
            )
        }
        _ => words + &target_words,
    }
}

fn propagation(fleet: &Fleet<'_>) -> Propagation {
    let missing = fleet.honest_running().into_iter().map(|node| fleet.oracle.ledger.missing(node)).sum();
    distribution(&fleet.oracle.delays, missing)
}

/// Describes one occurrence of a fault, with the given partition sides.
pub(super) fn describe_occurrence(fleet: &Fleet<'_>, fault: usize, sides: &[Vec<usize>]) -> String {
    faults::describe(&fleet.faults[fault].kind, sides, |nodes| fleet.named(nodes))
}

/// The distribution of sorted delivery times.
pub(crate) fn distribution(delays: &[u64], missing: u64) -> Propagation {
    let points = QUANTILES.iter().filter_map(|share| {
        let place = ((delays.len() as f64 * share).ceil() as usize).clamp(1, delays.len().max(1)) - 1;
        delays.get(place).map(|us| Quantile { share: *share, us: *us })
    });
    Propagation { arrivals: delays.len() as u64, missing, points: points.collect() }
}
