//! Reachability in the simulated network: the links between nodes, their impairments and the active partitions.

use super::link::{Impairment, Link};
use crate::world::partition::Cut;

/// The current state of the network between the nodes.
pub(crate) struct Reach {
    /// Number of nodes, excluding clones.
    fleet: usize,
    /// The network position of each clone, which is that of its original.
    twins: Vec<usize>,
    links: Vec<Link>,
    /// The index into `links` for each ordered pair of positions, at `from * fleet + to`.
    link_of: Vec<u16>,
    cuts: Vec<(u64, Cut)>,
    overlays: Vec<Overlay>,
    handles: u64,
    behind_nat: Vec<bool>,
    leaves: Vec<bool>,
}

/// An active impairment of the links of some nodes.
struct Overlay {
    handle: u64,
    fault: usize,
    scope: Scope,
    added: Impairment,
}

/// The links that an impairment applies to.
pub(crate) enum Scope {
    /// Every link of these nodes, which are sorted.
    Nodes(Vec<usize>),
    /// The links between two sorted sides, in both directions.
    Between([Vec<usize>; 2]),
}

impl Scope {
    fn covers(&self, from: usize, to: usize) -> bool {
        match self {
            Self::Nodes(nodes) => nodes.binary_search(&from).is_ok() || nodes.binary_search(&to).is_ok(),
            Self::Between([one, other]) => [(from, to), (to, from)]
                .iter()
                .any(|(a, b)| one.binary_search(a).is_ok() && other.binary_search(b).is_ok()),
        }
    }
}

impl Reach {
    /// Creates a network of `fleet` nodes. `link_of` holds the index into `links` for each ordered pair.
    pub(crate) fn new(fleet: usize, links: Vec<Link>, link_of: Vec<u16>) -> Self {
        let twins = Vec::new();
        let cuts = Vec::new();
        let overlays = Vec::new();
        Self {
            fleet,
            twins,
            links,
            link_of,
            cuts,
            overlays,
            handles: 0,
            behind_nat: Vec::new(),
            leaves: Vec::new(),
        }
    }

    /// Sets which nodes drop incoming connections.
    pub(crate) fn put_behind_nat(&mut self, nodes: Vec<bool>) {
        self.behind_nat = nodes;
    }

    pub(super) fn set_leaves(&mut self, nodes: Vec<bool>) {
        self.leaves = nodes;
    }

    pub(super) fn is_leaf(&self, node: usize) -> bool {
        self.leaves.get(self.place(node)) == Some(&true)
    }

    pub(crate) fn is_behind_nat(&self, node: usize) -> bool {
        self.behind_nat.get(self.place(node)) == Some(&true)
    }

    /// Number of nodes, excluding clones.
    pub(crate) fn fleet(&self) -> usize {
        self.fleet
    }

    /// Registers the next node as a clone of `node`.
    pub(crate) fn add_twin_of(&mut self, node: usize) {
        self.twins.push(self.place(node));
    }

    /// A node's position in the network. A clone has the position of its original.
    pub(crate) fn place(&self, node: usize) -> usize {
        if node < self.fleet { node } else { self.twins[node - self.fleet] }
    }

    /// The link from one node to another, including active impairments.
    pub(crate) fn link(&self, from: usize, to: usize) -> Option<Link> {
        let (from, to) = (self.place(from), self.place(to));
        let class = self.link_of.get(from * self.fleet + to)?;
        let mut link = self.links.get(usize::from(*class))?.clone();
        let touching = self.overlays.iter().filter(|overlay| overlay.scope.covers(from, to));
        link.added.extend(touching.map(|overlay| (overlay.fault, overlay.added)));
        Some(link)
    }

    /// Returns true if the link between two nodes is healthy in both directions.
    pub(crate) fn is_healthy(&self, one: usize, other: usize) -> bool {
        [self.link(one, other), self.link(other, one)].iter().flatten().all(Link::is_healthy)
    }

    /// Returns true if a partition blocks frames from `from` to `to`.
    pub(crate) fn is_cut(&self, from: usize, to: usize) -> bool {
        let (from, to) = (self.place(from), self.place(to));
        self.cuts.iter().any(|(_, cut)| cut.blocks(from, to))
    }

    /// Returns true if a partition blocks either direction between two nodes.
    pub(crate) fn are_parted(&self, one: usize, other: usize) -> bool {
        self.is_cut(one, other) || self.is_cut(other, one)
    }

    /// The faults that block frames from `from` to `to`.
    pub(crate) fn cutting(&self, from: usize, to: usize) -> Vec<usize> {
        let (from, to) = (self.place(from), self.place(to));
        self.cuts.iter().filter(|(_, cut)| cut.blocks(from, to)).map(|(_, cut)| cut.fault).collect()
    }

    /// The faults that block either direction between two nodes.
    pub(crate) fn parting(&self, one: usize, other: usize) -> Vec<usize> {
        [self.cutting(one, other), self.cutting(other, one)].concat()
    }

    /// Starts a partition and returns its handle.
    pub(crate) fn cut(&mut self, cut: Cut) -> u64 {
        self.handles += 1;
        self.cuts.push((self.handles, cut));
        self.handles
    }

    /// Removes one node from a partition.
    pub(crate) fn release(&mut self, handle: u64, node: usize) {
        if let Some((_, cut)) = self.cuts.iter_mut().find(|(held, _)| *held == handle) {
            cut.release(node);
        }
    }

    /// Heals a partition.
    pub(crate) fn heal(&mut self, handle: u64) {
        self.cuts.retain(|(held, _)| *held != handle);
    }

    /// Applies an impairment, and returns its handle.
    pub(crate) fn add(&mut self, fault: usize, scope: Scope, added: Impairment) -> u64 {
        self.handles += 1;
        self.overlays.push(Overlay { handle: self.handles, fault, scope, added });
        self.handles
    }

    /// Removes a link impairment.
    pub(crate) fn take(&mut self, handle: u64) {
        self.overlays.retain(|overlay| overlay.handle != handle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::partition::Reachability;

    #[test]
    fn a_twin_is_cut_off_with_the_node_it_is_a_copy_of() {
        let mut reach = Reach::new(3, Vec::new(), Vec::new());
        reach.add_twin_of(2);
        let cut = reach.cut(Cut::new(5, Reachability::Apart, &[vec![0], vec![1, 2]]));
        assert_eq!((reach.parting(3, 0), reach.is_cut(3, 1), reach.is_cut(3, 2)), (vec![5, 5], false, false));
        reach.heal(cut);
        assert!(!reach.are_parted(3, 0));
    }
}
