//! Network fault injection for `starling lab`: cuts, delays and heals the links between nodes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::LinkState;
use crate::processes::proxy::Network;
use crate::processes::timeline::Action;
use crate::scenario::Span;
use crate::scenario::network::Latency;
use crate::world::link::Impairment;
use crate::world::partition::{Cut, Reachability};
use crate::world::reach::Scope;

/// The fault index of a fault that is not in the scenario.
const REQUESTED: usize = usize::MAX;

/// Two nodes, the lower index first.
pub(super) type Pair = (usize, usize);

/// The active faults, each with its handle in the network. A pair has at most one requested cut and one delay.
pub(super) struct Links {
    network: Rc<Network>,
    cuts: BTreeMap<Pair, u64>,
    delays: BTreeMap<Pair, (u64, Duration)>,
    /// The scenario's faults, by the timeline's ID.
    scheduled: BTreeMap<usize, u64>,
}

impl Links {
    pub(super) fn new(network: Rc<Network>) -> Self {
        Self { network, cuts: BTreeMap::new(), delays: BTreeMap::new(), scheduled: BTreeMap::new() }
    }

    pub(super) fn cut(&mut self, pair: Pair) {
        let cut = Cut::new(REQUESTED, Reachability::Apart, &[vec![pair.0], vec![pair.1]]);
        self.cuts.entry(pair).or_insert_with(|| self.network.change(|reach| reach.cut(cut)));
    }

    /// Replaces the latency in each direction. Zero restores the scenario's.
    pub(super) fn slow(&mut self, pair: Pair, delay: Duration) {
        if let Some((handle, _)) = self.delays.remove(&pair) {
            self.network.change(|reach| reach.take(handle));
        }
        if !delay.is_zero() {
            let added = Impairment::Slow(Latency::Constant { mean: Span(delay.as_micros() as u64) });
            let handle = self
                .network
                .change(|reach| reach.add(REQUESTED, Scope::Between([vec![pair.0], vec![pair.1]]), added));
            self.delays.insert(pair, (handle, delay));
        }
    }

    /// Removes the requested cut and delay.
    pub(super) fn heal(&mut self, pair: Pair) {
        self.slow(pair, Duration::ZERO);
        if let Some(handle) = self.cuts.remove(&pair) {
            self.network.change(|reach| reach.heal(handle));
        }
    }

    /// Removes every fault, including the scenario's active ones.
    pub(super) fn heal_all(&mut self) {
        for pair in Vec::from_iter(self.cuts.keys().chain(self.delays.keys()).copied()) {
            self.heal(pair);
        }
        for id in Vec::from_iter(self.scheduled.keys().copied()) {
            self.play(Action::Restore { id });
        }
    }

    /// Starts or ends one of the scenario's faults.
    pub(super) fn play(&mut self, action: Action) {
        action.change_links(&self.network, &mut self.scheduled);
    }

    pub(super) fn delay(&self, pair: Pair) -> Option<Duration> {
        self.delays.get(&pair).map(|(_, delay)| *delay)
    }

    /// `None` if both nodes are behind NAT, and so have no link.
    pub(super) fn state(&self, (one, other): Pair) -> Option<LinkState> {
        self.network.inspect(|reach| {
            if reach.is_behind_nat(one) && reach.is_behind_nat(other) {
                None
            } else if reach.are_parted(one, other) {
                Some(LinkState::Cut)
            } else if self.delays.contains_key(&(one, other)) {
                Some(LinkState::Slow)
            } else if reach.is_healthy(one, other) {
                Some(LinkState::Up)
            } else {
                Some(LinkState::Impaired)
            }
        })
    }
}
