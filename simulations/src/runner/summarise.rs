//! Builds the run record, from which every report is rendered.
//!
//! A *band* is an interval in which a partition was active. A *twin* is a clone of a node, and follows the scenario's
//! nodes (`plans`) in the world's list. The oracle's *goal* is reached when every honest node has the writes that were
//! acknowledged before the last fault ended.

use std::collections::BTreeSet;

use starling_crdt::base::id::ChangeHash;

use super::missed::MissedSummary;
use super::naming;
use super::planted;
use super::run::Run;
use crate::checks::expectations::not_as_expected;
use crate::record::coverage::{Coverage, Period};
use crate::record::{
    FaultRecord, FaultSpan, NodeRecord, Propagation, Quantile, RECORD_VERSION, RunRecord, Timings, Writes,
};
use crate::scenario::formatting;
use crate::scenario::load::digest;
use crate::scenario::{FaultKind, word};
use crate::world::faults;
use crate::world::queue::Time;

/// The reported quantiles of delivery latency.
const QUANTILES: [f64; 14] = [0.01, 0.05, 0.1, 0.25, 0.5, 0.6, 0.7, 0.8, 0.9, 0.95, 0.98, 0.99, 0.999, 1.0];

/// Describes one occurrence of a fault, with the given partition sides.
pub(super) fn span_words(run: &Run<'_>, fault: usize, sides: &[Vec<usize>]) -> String {
    faults::words(&run.faults[fault].kind, sides, |nodes| run.named(nodes))
}

/// The distribution of sorted delivery times.
pub(crate) fn distribution(delays: &[u64], missing: u64) -> Propagation {
    let points = QUANTILES.iter().filter_map(|share| {
        let place = ((delays.len() as f64 * share).ceil() as usize).clamp(1, delays.len().max(1)) - 1;
        delays.get(place).map(|us| Quantile { share: *share, us: *us })
    });
    Propagation { arrivals: delays.len() as u64, missing, points: points.collect() }
}

impl Run<'_> {
    /// Builds the record of the finished run.
    pub(super) fn summarise(mut self, scenario_toml: String) -> RunRecord {
        self.note_final_values();
        self.oracle.delays.sort_unstable();
        self.put_twins_on_sides();
        let now = self.world.now();
        // A convergence time requires both equal final states and a reached convergence target.
        let goal = self.oracle.goal;
        let caught_up =
            self.converged.and(goal).and_then(|goal| Some(goal.reached?.saturating_sub(goal.since)));
        let MissedSummary { missed, total: missed_total, waits } = self.missed();
        let propagation = self.propagation();
        let expectations = self.expectations(caught_up, &propagation);
        let not_met = expectations.iter().filter(|judged| !judged.held);
        self.findings.violations.extend(not_met.map(|judged| not_as_expected(judged, now)));
        let coverage = self.coverage();
        let record = RunRecord {
            version: RECORD_VERSION,
            scenario: self.scenario.name.clone(),
            summary: self.scenario.summary.clone(),
            scenario_digest: digest(&scenario_toml),
            scenario_toml,
            seed: self.seed,
            binary: env!("CARGO_PKG_VERSION").to_owned(),
            planted: planted().map(str::to_owned),
            trace_hash: self.world.trace_hash(),
            replay: format!("starling sim run {} --seed {}", self.scenario.name, self.seed),
            verdict: self.findings.verdict(),
            nodes: self.node_records(),
            faults: [
                self.fault_records(),
                self.revocation_records(),
                self.retention_records(),
                self.command_records(),
            ]
            .concat(),
            timings: Timings {
                virtual_us: now,
                healed_us: goal.map_or(now, |goal| goal.since),
                convergence_us: caught_up,
                events: self.world.events(),
                real_us: u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX),
            },
            properties: self.findings.counts(),
            undecided: self.findings.undecided,
            violations: self.findings.violations,
            expectations,
            bands: self.bands,
            writes: Writes {
                lost_with_disks: self.oracle.ledger.lost_with_disks() + self.retention.lost_with_disks,
                ..self.clients.counts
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
        let ledger = &self.oracle.ledger;
        self.application.journal.finish(record, coverage, |document, hash| {
            let change = hash.parse().ok().and_then(|ChangeHash(hash)| ledger.change(document, &hash));
            let dependencies = change.into_iter().flat_map(|(.., entry)| &entry.dependencies);
            dependencies.map(|hash| ChangeHash(*hash).to_string()).collect()
        })
    }

    fn coverage(&self) -> Coverage {
        let period = |from_us, to_us: Time| Period { from_us, to_us: to_us.min(self.world.now()) };
        let mut played = Vec::from_iter(
            self.bands.iter().map(|band| (band.fault as usize, period(band.from_us, band.to_us))),
        );
        for (index, fault) in self.faults.iter().enumerate() {
            if !matches!(fault.kind, FaultKind::Partition(_)) {
                played.extend(fault.spans.iter().map(|span| (index, period(span.from_us, span.to_us))));
            }
        }
        Coverage { transport: self.scenario.transport, ..Coverage::new(self.scenario, played) }
    }

    /// Adds each clone to its original's side in the recorded partitions.
    fn put_twins_on_sides(&mut self) {
        for twin in self.plans.len()..self.world.nodes().len() {
            let node = self.world.stands_at(twin) as u32;
            let sides = self.bands.iter_mut().flat_map(|band| &mut band.sides);
            sides.filter(|side| side.contains(&node)).for_each(|side| side.push(twin as u32));
        }
    }

    fn node_records(&self) -> Vec<NodeRecord> {
        let charged = |is_meant: &dyn Fn(usize, usize) -> bool| -> u64 {
            let meant = self.offences.iter().filter(|((by, of), _)| is_meant(*by, *of));
            meant.map(|(_, count)| count).sum()
        };
        let records = self.world.nodes().iter().enumerate().map(|(index, node)| {
            let group = self.plans.get(index).map(|plan| plan.group);
            NodeRecord {
                name: node.name.clone(),
                group: group.map_or("twins".to_owned(), |group| group.name.clone()),
                role: group.map_or(String::new(), |group| word(group.role)),
                behaviour: group.map_or("honest".to_owned(), |group| word(group.behaviour)),
                starts: node.starts,
                disk_full_us: self.harm.filled.get(&index).copied(),
                offences_seen: charged(&|by, _| by == index),
                offences_done: charged(&|_, of| of == index),
            }
        });
        records.collect()
    }

    fn fault_records(&self) -> Vec<FaultRecord> {
        let now = self.world.now();
        let faults = self.faults.iter().enumerate();
        faults
            .map(|(number, fault)| {
                let (mut spans, mut outages) = (fault.spans.clone(), fault.outages.clone());
                spans.iter_mut().chain(&mut outages).for_each(|span| span.to_us = span.to_us.min(now));
                if super::strike::dies(&fault.kind) {
                    outages.extend(spans.iter().flat_map(|span| self.outages_in(span)));
                }
                FaultRecord {
                    kind: fault.kind.name().to_owned(),
                    words: self.fault_words(number),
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
    fn outages_in(&self, span: &FaultSpan) -> Vec<FaultSpan> {
        let outage = |node: &u32| {
            let mut ends = self.world.node(*node as usize).ends.iter().copied();
            let from_us = ends.find(|at| (span.from_us..=span.to_us).contains(at)).unwrap_or(span.from_us);
            FaultSpan { from_us, to_us: span.to_us, nodes: vec![*node] }
        };
        span.nodes.iter().map(outage).collect()
    }

    /// Formats a set of nodes, using group names for complete groups.
    pub(super) fn named(&self, nodes: &[usize]) -> String {
        let fleet = self.world.nodes().iter().enumerate().map(|(index, node)| {
            let group = self.plans.get(index).map(|plan| plan.group.name.as_str());
            (node.name.as_str(), group.unwrap_or_default())
        });
        naming::named(nodes, &fleet.collect::<Vec<_>>())
    }

    /// Formats a fault's targets as ` at node-1, node-2`. Empty for a partition or a fleet-wide fault.
    fn target_words(&self, number: usize) -> String {
        let fault = &self.faults[number];
        let struck = fault.occurrences.iter().flat_map(|occurrence| occurrence.nodes.iter().copied());
        let struck: BTreeSet<usize> = struck.collect();
        let is_cut = matches!(fault.kind, FaultKind::Partition(_));
        if let Some([one, other]) =
            fault.occurrences.first().map(|first| &first.sides[..]).filter(|_| !is_cut)
        {
            return format!(" between {} and {}", self.named(one), self.named(other));
        }
        if is_cut || struck.is_empty() || struck.len() == self.plans.len() {
            return String::new();
        }
        format!(" at {}", self.named(&struck.into_iter().collect::<Vec<_>>()))
    }

    /// Describes a fault, its targets and any kills that fell back to a power cut.
    fn fault_words(&self, number: usize) -> String {
        let fault = &self.faults[number];
        let sides = fault.occurrences.first().map(|first| first.sides.clone()).unwrap_or_default();
        let words = span_words(self, number, &sides);
        let target_words = self.target_words(number);
        let waited = formatting::time(self.world.kill_wait());
        let unmet = fault.unmet;
        match fault.kind {
            FaultKind::KillInIo { step } if unmet > 0 && unmet == fault.fired => {
                format!(
                    "power cut{target_words}: disk operation {step} did not come in time ({waited} at most)"
                )
            }
            FaultKind::KillInIo { .. } | FaultKind::TornWrite if unmet > 0 => {
                let times = formatting::several(unmet, "time");
                format!(
                    "{words}{target_words}; {times} no such operation came in time ({waited} at most) and the power was cut"
                )
            }
            _ => words + &target_words,
        }
    }

    fn propagation(&self) -> Propagation {
        let missing = self.sound().into_iter().map(|node| self.oracle.ledger.missing(node)).sum();
        distribution(&self.oracle.delays, missing)
    }
}
