//! Schedules the writes of a scenario's `[[write]]` tables, counts their outcomes, and reports the tables that did not
//! do what they declare.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::record::Expectation;
use crate::record::coverage::WriteTable;
use crate::scenario::Scenario;
use crate::scenario::application::Operation;
use crate::scenario::rng::{Purpose, RandomSource};
use crate::scenario::selector::some_of;
use crate::world::queue::Time;

/// The key of the random stream that samples the nodes of a write.
const STREAM: u64 = 1 << 43;

/// One of the scenario's own writes.
#[derive(Clone)]
pub(crate) struct OwnWrite {
    pub(crate) at: Time,
    pub(crate) node: usize,
    pub(crate) operation: Rc<Operation>,
    /// One of these nodes, other than the writer, must confirm it.
    pub(crate) confirm_from: Option<Rc<[usize]>>,
    /// The index of its `[[write]]` table.
    table: usize,
}

/// The scenario's own writes, in time order.
pub(crate) fn plan(scenario: &Scenario, seed: u64) -> Vec<OwnWrite> {
    let nodes = scenario.nodes();
    let mut all = Vec::new();
    for (table, write) in scenario.application.writes.iter().enumerate() {
        let mut draws = RandomSource::new(seed).stream(Purpose::Workload, STREAM, table as u64);
        // Lint has refused the operations that do not parse.
        let on_nodes = |repetition| {
            let on_node = |node: usize| Some((node, Rc::new(write.on_node(&nodes[node], repetition).ok()?)));
            BTreeMap::from_iter(write.on.candidates(scenario).into_iter().filter_map(on_node))
        };
        let (mut operations, is_numbered) = (on_nodes(1), write.is_numbered());
        let confirm_from = write.confirm_from.as_ref().map(|nodes| Rc::from(nodes.candidates(scenario)));
        for (at, repetition) in write.times(scenario.duration).zip(1..) {
            if is_numbered {
                operations = on_nodes(repetition);
            }
            let mut chosen = Vec::from_iter(operations.keys().copied());
            some_of(&mut chosen, &write.on, &mut draws);
            all.extend(chosen.into_iter().map(|node| OwnWrite {
                at,
                node,
                operation: Rc::clone(&operations[&node]),
                confirm_from: confirm_from.clone(),
                table,
            }));
        }
    }
    all.sort_by_key(|write| write.at);
    all
}

/// The time after which a delayed write is given up, so that the fleet can still converge.
pub(crate) fn write_deadline(scenario: &Scenario) -> Time {
    scenario.duration.0.saturating_add(scenario.drain.0 / 2)
}

#[derive(Default)]
pub(super) struct Tally {
    pub(super) counts: WriteTable,
    pub(super) first_refusal: Option<String>,
    begun: u64,
    is_optional: bool,
    must_be_confirmed: Option<bool>,
}

/// One tally for each table.
#[derive(Default)]
pub(super) struct Tallies(Vec<Tally>);

/// Sentences about the tables that did not do what they declare.
#[derive(Default)]
pub(super) struct Gaps {
    pub(super) undecided: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl Tallies {
    pub(super) fn new(scenario: &Scenario, writes: &[OwnWrite]) -> Self {
        let tables = scenario.application.writes.iter();
        let mut tallies = Self(
            tables
                .map(|table| Tally {
                    is_optional: table.optional,
                    must_be_confirmed: table.confirmed,
                    ..Tally::default()
                })
                .collect(),
        );
        for write in writes {
            let counts = &mut tallies.0[write.table].counts;
            counts.planned += 1;
            counts.missed += 1;
            counts.confirmed = write.operation.confirm.map(|_| 0);
        }
        tallies
    }

    pub(super) fn begin(&mut self, write: &OwnWrite, now: Time) {
        let tally = &mut self.0[write.table];
        tally.begun += 1;
        tally.counts.delay_max_us = tally.counts.delay_max_us.max(now.saturating_sub(write.at));
    }

    /// Returns the tally in which to count a write's outcome. Call it at most once for each write.
    pub(super) fn answered(&mut self, write: &OwnWrite) -> &mut Tally {
        let tally = &mut self.0[write.table];
        tally.counts.missed -= 1;
        tally
    }

    pub(super) fn confirmed(&mut self, write: &OwnWrite) {
        *self.0[write.table].counts.confirmed.get_or_insert(0) += 1;
    }

    pub(super) fn counts(&self) -> Vec<WriteTable> {
        self.0.iter().map(|tally| tally.counts).collect()
    }

    /// Judges the key `confirmed` of each table that has an acknowledged write.
    pub(super) fn expectations(&self) -> impl Iterator<Item = Expectation> {
        self.0.iter().zip(1..).filter_map(|(tally, table)| {
            let acknowledged = tally.counts.made + tally.counts.unchanged;
            let confirmed = tally.counts.confirmed.filter(|_| acknowledged > 0)?;
            let (bound, wanted) =
                if tally.must_be_confirmed? { ("always", acknowledged) } else { ("never", 0) };
            Some(Expectation {
                name: format!("[[write]] {table} confirmed"),
                bound: bound.to_owned(),
                measured: Some(format!("{confirmed} of {acknowledged}")),
                held: confirmed == wanted,
            })
        })
    }

    pub(super) fn gaps(&self) -> Gaps {
        let has_written = self.0.iter().any(|tally| tally.counts.made > 0);
        let mut gaps = Gaps::default();
        for (tally, table) in self.0.iter().zip(1..).filter(|(tally, _)| !tally.is_optional) {
            let (is_fatal, gap) = if tally.counts.made > 0 {
                if tally.begun == tally.counts.planned {
                    continue;
                }
                (
                    false,
                    format!("[[write]] {table} fell behind, and was cut short: raise \"every\" or \"drain\""),
                )
            } else if tally.counts.unchanged > 0 {
                (!has_written, format!("[[write]] {table} changed nothing: write another value"))
            } else if let Some(refusal) = &tally.first_refusal {
                (true, format!("every write of [[write]] {table} was refused: {refusal}; correct it"))
            } else if tally.counts.unmatched > 0 {
                (!has_written, format!("the \"if\" of [[write]] {table} never matched: correct it"))
            } else {
                (
                    true,
                    format!(
                        "[[write]] {table} made no write, because its nodes were down or busy: change \"at\" or \"on\""
                    ),
                )
            };
            let list = if is_fatal { &mut gaps.undecided } else { &mut gaps.warnings };
            list.push(format!("{gap}, or set optional = true"));
        }
        gaps
    }
}
