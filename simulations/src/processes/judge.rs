//! Checks the observations of a run on real processes and builds its run record, using the simulator's properties and
//! definitions.
//!
//! A *sighting* records that a node showed certain heads of a document at a certain time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::application::Contents;
use super::arrivals::{Arrivals, Sighting};
use super::played::Played;
use super::support;
use crate::checks::expectations::not_as_expected;
use crate::checks::expectations::{at_least, at_most};
use crate::checks::findings::Findings;
use crate::checks::properties::Property;
use crate::checks::properties::{Finding, durability, firing, liveness};
use crate::checks::suspects::cut_between;
use crate::record::{Divergence, Expectation, MISSED_MAX, Missed, RunRecord, Timings, Writes};
use crate::report::descriptions;
use crate::runner::summarise::distribution;
use crate::scenario::{Expect, Scenario, Span};
use crate::world::queue::{SECOND, Time};

/// The observations of a run.
#[derive(Default)]
pub(super) struct Observed {
    /// The version of the nodes' program.
    pub(super) version: String,
    pub(super) findings: Findings,
    pub(super) writes: Writes,
    /// Writes sent to nodes that no fault affected, and how many of those succeeded.
    pub(super) healthy_writes: u64,
    pub(super) healthy_acknowledged: u64,
    /// By the write's number.
    pub(super) acknowledged: BTreeMap<u64, Acknowledged>,
    pub(super) sightings: Vec<Sighting>,
    /// The running state of each node at each sample time.
    pub(super) running: Vec<(Time, Vec<bool>)>,
    pub(super) played: Played,
    /// Effects of each fault.
    pub(super) fired: BTreeMap<usize, u64>,
    /// Protocol violations seen, by node and start.
    pub(super) offences: BTreeMap<(usize, u64), u64>,
    /// The nodes that can be dialled.
    pub(super) hubs: Vec<usize>,
    pub(super) starts: Vec<u64>,
    pub(super) bytes: u64,
    pub(super) idle_rate: Option<f64>,
}

impl Observed {
    /// Adds the scenario's own writes to those of the workload.
    pub(super) fn add_writes(&mut self, counts: Writes, acknowledged: Vec<Acknowledged>) {
        self.writes.asked += counts.asked;
        self.writes.acknowledged += counts.acknowledged;
        self.writes.refused += counts.refused;
        self.healthy_writes += counts.acknowledged + counts.refused;
        self.healthy_acknowledged += counts.acknowledged;
        let first = self.acknowledged.last_key_value().map_or(1, |(last, _)| last + 1);
        self.acknowledged.extend((first..).zip(acknowledged));
    }
}

/// A write that its node acknowledged.
pub(super) struct Acknowledged {
    pub(super) node: usize,
    pub(super) at: Time,
    pub(super) document: String,
    pub(super) heads: Vec<String>,
}

/// A write, and when it reached each node that still has it at the end.
pub(super) struct Delivery {
    pub(super) number: u64,
    pub(super) write: Acknowledged,
    pub(super) arrivals: Vec<Option<Time>>,
}

/// The record of a real run. Only the scenario and its schedule come from `simulated`.
pub(super) fn record(
    scenario: &Scenario,
    simulated: &RunRecord,
    mut observed: Observed,
    contents: &Contents,
) -> RunRecord {
    let mut record = outline(simulated, &observed);
    let end = record.timings.virtual_us;
    let deliveries = deliveries(&mut observed, contents, end);
    add_delays(&mut record, &observed.hubs, &deliveries);
    add_curves(&mut record, &observed.running, &deliveries);
    let behind = liveness::check(&settled(&record, contents, &deliveries));
    if behind.is_empty() {
        add_convergence(&mut record, &deliveries);
    }
    record.expectations = expectations(&scenario.expect, &record, &observed, &deliveries);

    let mut findings = observed.findings;
    let lost = deliveries.iter().filter_map(|delivery| durability::check(&delivery.fate(contents)));
    for finding in differing_values(contents).into_iter().chain(behind).chain(lost) {
        findings.add(finding, end, |node| simulated.node_name(node as u32));
    }
    let documents = contents.nodes.values().map(Vec::len).sum();
    for (property, checks) in [
        (Property::Convergence, documents),
        (Property::Liveness, 1),
        (Property::Durability, deliveries.len()),
        (Property::NoPanic, record.nodes.len()),
    ] {
        findings.count_checks(property, checks as u64);
    }
    if scenario.workload.rate > 0.0 && deliveries.is_empty() {
        findings.undecided.push("no write was acknowledged".into());
    }
    conclude(scenario, record, findings)
}

/// Sets the convergence time of a run in which every write arrived.
pub(super) fn add_convergence(record: &mut RunRecord, deliveries: &[Delivery]) {
    let healed = record.timings.healed_us;
    let before_heal = deliveries.iter().filter(|delivery| delivery.write.at <= healed);
    let last = before_heal.flat_map(|delivery| delivery.arrivals.iter().flatten()).max();
    record.timings.convergence_us = Some(last.map_or(0, |last| last.saturating_sub(healed)));
}

/// Adds the faults that never fired and the failed expectations to the findings, and gives the verdict.
pub(super) fn conclude(scenario: &Scenario, record: RunRecord, mut findings: Findings) -> RunRecord {
    let end = record.timings.virtual_us;
    let requested =
        record.faults.iter().zip(0..).filter(|(fault, index)| !fault.drawn && !scenario.is_optional(*index));
    let requested = requested.map(|(fault, _)| (fault.kind.as_str(), fault.fired));
    findings.count_checks(Property::FaultsFired, scenario.faults.len() as u64);
    findings
        .undecided
        .extend(firing::check(requested).into_iter().chain(support::unmeasured(&scenario.expect)));
    findings.violations.extend(
        record.expectations.iter().filter(|judged| !judged.held).map(|judged| not_as_expected(judged, end)),
    );
    RunRecord {
        verdict: findings.verdict(),
        properties: findings.counts(),
        undecided: findings.undecided,
        violations: findings.violations,
        ..record
    }
}

/// The fleet, the schedule and the counters.
pub(super) fn outline(simulated: &RunRecord, observed: &Observed) -> RunRecord {
    let RunRecord {
        version,
        scenario,
        summary,
        scenario_toml,
        scenario_digest,
        seed,
        mut nodes,
        mut faults,
        bands,
        timings,
        ..
    } = simulated.clone();
    for (index, node) in nodes.iter_mut().enumerate() {
        let offences = observed.offences.range((index, 0)..(index + 1, 0)).map(|(_, count)| count).sum();
        node.starts = observed.starts[index];
        node.offences_seen = offences;
        node.offences_done = 0;
    }
    for (index, fault) in faults.iter_mut().enumerate() {
        fault.fired = observed.fired.get(&index).copied().unwrap_or(0);
    }
    let writes = observed.writes;
    RunRecord {
        version,
        scenario,
        summary,
        scenario_toml,
        scenario_digest,
        seed,
        nodes,
        faults,
        bands,
        binary: observed.version.clone(),
        writes: Writes { unanswered: writes.asked - writes.acknowledged - writes.refused, ..writes },
        timings: Timings { convergence_us: None, events: observed.sightings.len() as u64, ..timings },
        ..RunRecord::default()
    }
}

fn deliveries(observed: &mut Observed, contents: &Contents, end: Time) -> Vec<Delivery> {
    let last = contents.nodes.iter().flat_map(|(node, documents)| {
        documents.iter().map(move |document| Sighting {
            at: end,
            node: *node,
            document: document.name.clone(),
            heads: document.heads.clone(),
        })
    });
    let last: Vec<Sighting> = last.collect();
    let seen = Arrivals::new(&contents.graph, &observed.sightings);
    let kept = Arrivals::new(&contents.graph, &last);
    let deliveries = std::mem::take(&mut observed.acknowledged).into_iter().map(|(number, write)| {
        let arrivals = (0..observed.starts.len()).map(|node| {
            let at_end = kept.time(node, &write.document, &write.heads)?;
            Some(if node == write.node {
                write.at
            } else {
                seen.time(node, &write.document, &write.heads).unwrap_or(at_end)
            })
        });
        Delivery { number, arrivals: arrivals.collect(), write }
    });
    deliveries.collect()
}

impl Delivery {
    fn is_missing(&self, node: usize, at: Time) -> bool {
        self.write.at <= at && self.arrivals[node].is_none_or(|arrival| arrival > at)
    }

    fn fate(&self, contents: &Contents) -> durability::Fate {
        let author = self.write.node;
        durability::Fate {
            number: self.number,
            author,
            document: self.write.document.clone(),
            acknowledged: self.write.at,
            at_author: self.arrivals[author].is_some(),
            holders: self.arrivals.iter().flatten().count(),
            // A node that is down cannot be read, and already violates liveness.
            excused: !contents.nodes.contains_key(&author),
        }
    }
}

/// Adds the latency distribution, and the writes that were late or lost.
pub(super) fn add_delays(record: &mut RunRecord, hubs: &[usize], deliveries: &[Delivery]) {
    let mut delays = Vec::new();
    for Delivery { number, write, arrivals } in deliveries {
        for (node, until_us) in arrivals.iter().copied().enumerate().filter(|(node, _)| *node != write.node) {
            if record.is_revoked(node, write.at) {
                continue;
            }
            delays.extend(until_us.map(|at| at.saturating_sub(write.at)));
            if until_us.is_none_or(|at| at > write.at + SECOND) {
                let fault = until_us.and_then(|_| obstacle(record, hubs, node, write));
                record.missed.push(Missed {
                    node: node as u32,
                    author: write.node as u32,
                    document: write.document.clone(),
                    write: *number,
                    since_us: write.at,
                    until_us,
                    fault,
                    received: None,
                });
            }
        }
    }
    delays.sort_unstable();
    let lost = record.missed.iter().filter(|missed| missed.until_us.is_none()).count();
    record.propagation = distribution(&delays, lost as u64);
    record.waits = descriptions::waits(record);
    record.missed_total = record.missed.len() as u64;
    record.missed.sort_by_key(|missed| Reverse(missed.until_us.unwrap_or(Time::MAX) - missed.since_us));
    record.missed.truncate(MISSED_MAX);
}

/// The fault that separated a node from a write's author, or affected either or every hub, when the write was made.
fn obstacle(record: &RunRecord, hubs: &[usize], node: usize, write: &Acknowledged) -> Option<u32> {
    cut_between(&record.bands, (node, Some(write.node)), (write.at, write.at + SECOND)).or_else(|| {
        let fault = record.faults.iter().position(|fault| {
            let mut active =
                fault.spans.iter().filter(|span| span.from_us <= write.at + SECOND && write.at <= span.to_us);
            fault.kind != "partition"
                && active.any(|span| {
                    let affects = |node: &usize| span.nodes.contains(&(*node as u32));
                    affects(&node) || affects(&write.node) || hubs.iter().all(affects)
                })
        });
        fault.map(|fault| fault as u32)
    })
}

pub(super) fn add_curves(record: &mut RunRecord, samples: &[(Time, Vec<bool>)], deliveries: &[Delivery]) {
    record.lag.missing = vec![Vec::new(); record.nodes.len()];
    for (at_us, running) in samples {
        let mut states = BTreeSet::new();
        let mut missing = 0;
        let revoked: Vec<bool> = (0..running.len()).map(|node| record.is_revoked(node, *at_us)).collect();
        for (node, row) in record.lag.missing.iter_mut().enumerate() {
            let lacks: Vec<u64> = deliveries
                .iter()
                .filter(|delivery| delivery.is_missing(node, *at_us))
                .map(|delivery| delivery.number)
                .collect();
            // The record uses -1 for a node that is down.
            row.push(if running[node] { lacks.len() as i64 } else { -1 });
            if running[node] && !revoked[node] {
                missing += lacks.len() as u64;
                states.insert(lacks);
            }
        }
        record.lag.at_us.push(*at_us);
        record.divergence.push(Divergence { at_us: *at_us, states: states.len() as u64, missing });
    }
}

fn settled(record: &RunRecord, contents: &Contents, deliveries: &[Delivery]) -> liveness::Settled {
    let lacks =
        |node: usize| deliveries.iter().filter(|delivery| delivery.arrivals[node].is_none()).count() as u64;
    let states: BTreeSet<Vec<_>> = contents
        .nodes
        .values()
        .map(|documents| documents.iter().map(|document| &document.heads).collect())
        .collect();
    liveness::Settled {
        missing: contents.nodes.keys().map(|node| (*node, lacks(*node))).collect(),
        down: (0..record.nodes.len()).filter(|node| !contents.nodes.contains_key(node)).collect(),
        states: states.len(),
        within: record.timings.virtual_us - record.timings.healed_us,
    }
}

/// Documents that have the same heads at two nodes but different JSON.
fn differing_values(contents: &Contents) -> Vec<Finding> {
    let mut first = BTreeMap::new();
    let mut findings = Vec::new();
    for (node, documents) in &contents.nodes {
        for document in documents {
            let (other, value) =
                *first.entry((&document.name, &document.heads)).or_insert((*node, &document.value));
            if *value != document.value {
                findings.push(
                    Finding::at(
                        Property::Convergence,
                        *node,
                        "has the same heads as {other} but shows different JSON",
                    )
                    .about(other)
                    .in_document(&document.name),
                );
            }
        }
    }
    findings
}

pub(super) fn expectations(
    expect: &Expect,
    record: &RunRecord,
    observed: &Observed,
    deliveries: &[Delivery],
) -> Vec<Expectation> {
    let lost = deliveries.iter().filter(|delivery| delivery.arrivals.contains(&None)).count();
    let accepted = observed.healthy_acknowledged as f64 / observed.healthy_writes.max(1) as f64;
    let p99 = record.propagation.points.iter().find(|point| point.share >= 0.99).map(|point| Span(point.us));
    let all = [
        expect
            .converges_within
            .map(|limit| at_most("converges_within", limit, record.timings.convergence_us.map(Span))),
        expect.no_lost_writes.filter(|wanted| *wanted).map(|_| at_most("no_lost_writes", 0, Some(lost))),
        expect.writes_accepted_min.map(|limit| at_least("writes_accepted_min", limit, accepted)),
        expect.propagation_p99_max.map(|limit| at_most("propagation_p99_max", limit, p99)),
        expect.bytes_max.map(|limit| at_most("bytes_max", limit.0, Some(observed.bytes))),
        expect
            .idle_bytes_per_second_max
            .map(|limit| at_most("idle_bytes_per_second_max", limit, observed.idle_rate.map(f64::round))),
        expect
            .false_offences_max
            .map(|limit| at_most("false_offences_max", limit, Some(observed.offences.values().sum()))),
    ];
    all.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::journal::Version;
    use crate::record::NodeRecord;

    /// Node 0 writes change `a…` at 1 s, the heal is at 4 s, and node 1 sees it at 6 s. Each node ends with the given
    /// head and value.
    fn judge(ends: [(&str, u32); 2]) -> RunRecord {
        let scenario =
            crate::scenario::load_text("s", "extends = 'rolling-restart'", None).expect("it loads").scenario;
        let timings = Timings { virtual_us: 9 * SECOND, healed_us: 4 * SECOND, ..Timings::default() };
        let simulated = RunRecord { nodes: vec![NodeRecord::default(); 2], timings, ..RunRecord::default() };
        let document = "d".to_owned();
        let heads = vec!["a".repeat(64)];
        let observed = Observed {
            starts: vec![1, 1],
            sightings: vec![Sighting {
                at: 6 * SECOND,
                node: 1,
                document: document.clone(),
                heads: heads.clone(),
            }],
            acknowledged: [(1, Acknowledged { node: 0, at: SECOND, document, heads })].into(),
            ..Observed::default()
        };
        let ends = ends.map(|(head, value)| {
            vec![Version { name: "d".into(), heads: vec![head.repeat(64)], value: Some(value.into()) }]
        });
        record(
            &scenario,
            &simulated,
            observed,
            &Contents { nodes: (0..).zip(ends).collect(), ..Contents::default() },
        )
    }

    #[test]
    fn convergence_counts_from_the_heal_and_latency_from_the_write() {
        let record = judge([("a", 1), ("a", 1)]);
        assert_eq!(
            (record.timings.convergence_us, record.propagation.points[0].us),
            (Some(2 * SECOND), 5 * SECOND)
        );
    }

    #[test]
    fn different_missing_and_lost_data_are_violations() {
        let violated = |ends| -> Vec<u32> {
            judge(ends).violations.iter().filter_map(|violation| violation.property).collect()
        };
        assert_eq!(violated([("a", 1), ("a", 1)]), [0; 0]);
        assert_eq!(violated([("a", 1), ("a", 2)]), [1]);
        assert_eq!(violated([("a", 1), ("b", 1)]), [2]);
        assert_eq!(violated([("b", 1), ("a", 1)]), [2, 3]);
    }
}
