//! Failure detection metrics: compares the member states that nodes report with actual reachability.
//!
//! Two nodes are *apart* while a partition separates them or one of them is down or paused. Each such period is one
//! outage. The metrics are reports per outage, false reports of a reachable node as away, and the time to detect a dead
//! node.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::base::id::AuthorKey;
use starling_crdt::protocol::membership::{State, StateChange};

use super::fleet::Fleet;
use crate::world::queue::{SECOND, Time};

/// Time for which a node must be reachable before reporting it as away counts as false. A dial that started during the
/// outage takes ten seconds to fail.
const REACHABLE_AFTER: Time = 10 * SECOND;

/// An observer and the node it reports on.
type Pair = (usize, usize);

/// Reachability and membership reports observed so far.
#[derive(Default)]
pub(crate) struct Presences {
    /// Pairs that are apart.
    apart: BTreeSet<Pair>,
    /// End time of each pair's latest outage.
    together: BTreeMap<Pair, Time>,
    /// Number of outages of each pair.
    outages: BTreeMap<Pair, u64>,
    /// Number of away and back reports for each pair.
    reports: BTreeMap<Pair, u64>,
    /// Number of times a reachable node was reported as away.
    false_aways: u64,
    /// Time of each death that the observer has not detected yet.
    unnoticed: BTreeMap<Pair, Time>,
    /// The longest detection time so far.
    noticed_after: Option<Time>,
}

impl Presences {
    /// Records whether a pair is currently apart.
    fn set_apart(&mut self, now: Time, pair: Pair, apart: bool) {
        if apart {
            if self.apart.insert(pair) {
                *self.outages.entry(pair).or_default() += 1;
            }
        } else if self.apart.remove(&pair) {
            self.together.insert(pair, now);
        }
    }

    /// Records a state change that an observer reported.
    fn report(&mut self, now: Time, pair: Pair, to: State) {
        *self.reports.entry(pair).or_default() += 1;
        let is_gone = matches!(to, State::Away | State::Left);
        if is_gone && let Some(since) = self.unnoticed.remove(&pair) {
            self.noticed_after = self.noticed_after.max(Some(now - since));
        }
        let since = self.together.get(&pair).copied().unwrap_or(0);
        let is_well = !self.apart.contains(&pair);
        let is_well = is_well && now - since >= REACHABLE_AFTER;
        self.false_aways += u64::from(to == State::Away && is_well);
    }

    /// Starts the detection timer for every observer that could reach a dead node.
    fn died(&mut self, now: Time, node: usize, observers: impl Iterator<Item = usize>) {
        // The dead node no longer has to detect other deaths.
        self.unnoticed.retain(|(observer, _), _| *observer != node);
        let seeing: Vec<Pair> =
            observers.map(|observer| (observer, node)).filter(|pair| !self.apart.contains(pair)).collect();
        self.unnoticed.extend(seeing.into_iter().map(|pair| (pair, now)));
    }

    /// Cancels the detection timers for a node that has restarted.
    fn started(&mut self, node: usize) {
        self.unnoticed.retain(|(_, other), _| *other != node);
    }

    /// The highest number of reports per outage over all pairs. One report per start of the observer is exempt, because
    /// it announces the member as alive.
    pub(crate) fn reports_per_outage(&self, starts: impl Fn(usize) -> u64) -> u64 {
        let each = self.reports.iter().map(|(pair, reports)| {
            let outages = self.outages.get(pair).copied().unwrap_or(0);
            reports.saturating_sub(starts(pair.0)).div_ceil(outages.max(1))
        });
        each.max().unwrap_or(0)
    }

    /// Number of times a reachable node was reported as away.
    pub(crate) fn false_aways(&self) -> u64 {
        self.false_aways
    }

    /// The longest time to detect a dead node, including detections still pending. `None` if no node died.
    pub(crate) fn away_after(&self, now: Time) -> Option<Time> {
        let open = self.unnoticed.values().map(|since| now - since).max();
        self.noticed_after.max(open)
    }

    /// Recomputes which pairs are apart, after an event that may have changed reachability.
    pub(crate) fn update_reachability(&mut self, fleet: &Fleet<'_>) {
        if !checks_membership(fleet) {
            return;
        }
        let nodes = fleet.world.nodes().len();
        for observer in 0..nodes {
            for other in (0..nodes).filter(|other| *other != observer) {
                let apart = fleet.world.are_apart(observer, other);
                self.set_apart(fleet.world.now(), (observer, other), apart);
            }
        }
    }

    /// Records an observer's report of a member's state change.
    pub(crate) fn member_changed(
        &mut self,
        fleet: &Fleet<'_>,
        at: Time,
        observer: usize,
        change: &StateChange,
    ) {
        if change.is_suspicion() || !checks_membership(fleet) || !fleet.is_honest(observer) {
            return;
        }
        if let Some(other) = node_of(fleet, change.author) {
            self.report(at, (observer, other), change.to);
        }
    }

    /// Records that a process ended.
    pub(crate) fn process_ended(&mut self, fleet: &Fleet<'_>, at: Time, node: usize) {
        if checks_membership(fleet) {
            let observers: Vec<usize> =
                fleet.honest_running().into_iter().filter(|other| *other != node).collect();
            self.died(at, node, observers.into_iter());
            self.update_reachability(fleet);
        }
    }

    /// Records that a process started.
    pub(crate) fn process_started(&mut self, fleet: &Fleet<'_>, node: usize) {
        if checks_membership(fleet) {
            self.started(node);
            self.update_reachability(fleet);
        }
    }
}

/// Returns true if the scenario has an expectation on failure detection.
fn checks_membership(fleet: &Fleet<'_>) -> bool {
    let expect = &fleet.scenario.expect;
    expect.reports_per_outage_max.is_some()
        || expect.false_aways_max.is_some()
        || expect.away_within.is_some()
}

fn node_of(fleet: &Fleet<'_>, key: AuthorKey) -> Option<usize> {
    fleet.world.nodes_of(key).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Pair = (0, 1);

    #[test]
    fn reports_are_counted_for_each_outage_and_a_start_explains_one() {
        let mut seen = Presences::default();
        seen.report(1, ONE, State::Alive);
        assert_eq!(seen.reports_per_outage(|_| 1), 0);
        for _ in 0..2 {
            seen.set_apart(1, ONE, true);
            seen.set_apart(1, ONE, true);
            seen.report(2, ONE, State::Away);
            seen.set_apart(2, ONE, false);
            seen.report(3, ONE, State::Alive);
        }
        assert_eq!((seen.reports_per_outage(|_| 1), seen.false_aways()), (2, 0));
        seen.report(4, ONE, State::Away);
        assert_eq!(
            (seen.reports_per_outage(|_| 1), seen.false_aways()),
            (3, 0),
            "it is within reach only now"
        );
        seen.report(2 + REACHABLE_AFTER, ONE, State::Away);
        assert_eq!(seen.false_aways(), 1);
    }

    #[test]
    fn a_death_counts_until_it_is_noticed_or_over() {
        let mut seen = Presences::default();
        assert_eq!(seen.away_after(9), None);
        seen.set_apart(1, (2, 1), true);
        seen.died(10, 1, [0, 2, 3].into_iter());
        assert_eq!(seen.away_after(30), Some(20), "who could not see it need not notice");
        seen.report(15, ONE, State::Away);
        seen.report(18, (3, 1), State::Left);
        assert_eq!(seen.away_after(100), Some(8));
        seen.died(200, 1, [0].into_iter());
        seen.started(1);
        assert_eq!(seen.away_after(300), Some(8), "it came back before");
    }
}
