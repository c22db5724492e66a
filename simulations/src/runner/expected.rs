//! Evaluation of a scenario's `[expect]` limits against the run's measurements.

use std::collections::BTreeSet;

use super::run::Run;
use crate::checks::expectations::{at_least, at_most};
use crate::checks::fleet::Fleet;
use crate::checks::pruning::Pruning;
use crate::record::{Expectation, Propagation};
use crate::scenario::{Expect, Span};

impl Run<'_> {
    /// Evaluates every expectation of the scenario.
    pub(super) fn expectations(&self, converged: Option<u64>, propagation: &Propagation) -> Vec<Expectation> {
        let expect = &self.fleet.scenario.expect;
        let arrivals = self.arrivals_expected(expect, converged.map(Span), propagation);
        let costs = self.costs_expected(expect);
        let reports = self.reports_expected(expect);
        arrivals.into_iter().chain(costs).chain(reports).flatten().collect()
    }

    /// Expectations on convergence time, write loss, write acceptance and delivery latency.
    fn arrivals_expected(
        &self,
        expect: &Expect,
        converged: Option<Span>,
        propagation: &Propagation,
    ) -> [Option<Expectation>; 4] {
        let p99 = propagation.points.iter().find(|point| point.share >= 0.99).map(|point| Span(point.us));
        [
            expect.converges_within.map(|bound| at_most("converges_within", bound, converged)),
            expect
                .no_lost_writes
                .filter(|wanted| *wanted)
                .map(|_| at_most("no_lost_writes", 0, Some(lost_writes(&self.fleet, &self.checks.pruning)))),
            expect.writes_accepted_min.map(|bound| {
                let (asked, accepted) = self.tally.fair;
                let share = if asked == 0 { 0.0 } else { accepted as f64 / asked as f64 };
                Expectation {
                    measured: Some(format!("{share:.4}")),
                    ..at_least("writes_accepted_min", bound, share)
                }
            }),
            expect.propagation_p99_max.map(|bound| at_most("propagation_p99_max", bound, p99)),
        ]
    }

    /// Expectations on traffic, queues and memory.
    fn costs_expected(&self, expect: &Expect) -> [Option<Expectation>; 5] {
        let traffic = self.fleet.world.traffic();
        let bytes = |name, bound: u64, measured| Expectation {
            bound: format!("at most {bound} bytes"),
            ..at_most(name, bound, Some(measured))
        };
        let inbox = self.samples.resources.iter().map(|sample| sample.inbox_max).max().unwrap_or(0);
        let orphans = self.samples.resources.iter().map(|sample| sample.orphans_max).max().unwrap_or(0);
        [
            expect.bytes_max.map(|bound| bytes("bytes_max", bound.0, traffic.total())),
            expect.redundancy_max.map(|bound| {
                let share = traffic.redundant as f64 / (traffic.useful.max(1)) as f64;
                let measured = Some(format!("{share:.3}"));
                Expectation { measured, ..at_most("redundancy_max", bound, Some(share)) }
            }),
            expect.idle_bytes_per_second_max.map(|bound| {
                let rate = self.checks.traffic.idle_rate(&self.fleet);
                let measured = rate.map(|rate| format!("{rate:.1}"));
                Expectation { measured, ..at_most("idle_bytes_per_second_max", bound, rate) }
            }),
            expect.queue_max.map(|bound| at_most("queue_max", bound, Some(inbox))),
            expect.orphan_bytes_max.map(|bound| bytes("orphan_bytes_max", bound.0, orphans)),
        ]
    }

    /// Expectations on protocol violations and failure detection.
    fn reports_expected(&self, expect: &Expect) -> [Option<Expectation>; 5] {
        let charged = |honest: bool| -> u64 {
            let all = self.fleet.offences.iter();
            let meant =
                all.filter(|((by, of), _)| self.fleet.is_honest(*by) && self.fleet.is_honest(*of) == honest);
            meant.map(|(_, count)| count).sum()
        };
        [
            expect.offences_min.map(|bound| at_least("offences_min", bound, charged(false))),
            expect.false_offences_max.map(|bound| at_most("false_offences_max", bound, Some(charged(true)))),
            expect.reports_per_outage_max.map(|bound| {
                let most =
                    self.checks.presences.reports_per_outage(|node| self.fleet.world.node(node).starts);
                at_most("reports_per_outage_max", bound, Some(most))
            }),
            expect
                .false_aways_max
                .map(|bound| at_most("false_aways_max", bound, Some(self.checks.presences.false_aways()))),
            expect.away_within.map(|bound| {
                at_most(
                    "away_within",
                    bound,
                    self.checks.presences.away_after(self.fleet.world.now()).map(Span),
                )
            }),
        ]
    }
}

/// Acknowledged writes that at least one honest member of their space lacks.
fn lost_writes(fleet: &Fleet<'_>, pruning: &Pruning) -> usize {
    let lacking = fleet.honest_running().into_iter().flat_map(|node| fleet.oracle.ledger.lacking(node));
    let lost = lacking.filter(|entry| entry.acknowledged.is_some() && !entry.excused);
    lost.map(|entry| entry.number).collect::<BTreeSet<_>>().len() + pruning.silently_lost()
}
