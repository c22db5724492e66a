//! Simulated network partitions. A *cut* is one active partition, and determines which nodes can reach which others.

use std::collections::BTreeMap;

/// The reachability between the sides of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reachability {
    /// Sides cannot reach each other. A node on several sides reaches all of them.
    Apart,
    /// Frames to the first side from any other are blocked.
    OneWay,
    /// Sides form a ring and reach only their neighbours.
    Ring,
    /// Every node on any side is isolated from all other nodes.
    Alone,
}

/// An active network partition.
#[derive(Clone, Debug)]
pub struct Cut {
    /// The index of the fault that caused it.
    pub fault: usize,
    /// The reachability between its sides.
    pub hearing: Reachability,
    /// A bitmask of each node's sides. Nodes that are not listed are on no side.
    sides: BTreeMap<usize, u64>,
    ring: u32,
}

/// Maximum sides of a partition, limited by the width of the bitmask.
pub const SIDES_MAX: usize = 64;

impl Cut {
    /// Creates a partition into `sides`. Sides beyond [`SIDES_MAX`] are ignored.
    pub fn new(fault: usize, hearing: Reachability, sides: &[Vec<usize>]) -> Self {
        let mut bits: BTreeMap<usize, u64> = BTreeMap::new();
        for (side, nodes) in sides.iter().take(SIDES_MAX).enumerate() {
            for node in nodes {
                *bits.entry(*node).or_default() |= 1 << side;
            }
        }
        Self { fault, hearing, sides: bits, ring: sides.len().min(SIDES_MAX) as u32 }
    }

    /// Removes a node from its sides.
    pub fn release(&mut self, node: usize) {
        self.sides.remove(&node);
    }

    /// Returns true if frames from `from` cannot reach `to`.
    pub fn blocks(&self, from: usize, to: usize) -> bool {
        let side = |node: usize| self.sides.get(&node).copied().unwrap_or(0);
        let (from, to) = (side(from), side(to));
        match self.hearing {
            Reachability::Alone => from | to != 0,
            _ if from == 0 || to == 0 => false,
            Reachability::Apart => from & to == 0,
            Reachability::OneWay => from & 1 == 0 && to & 1 == 1,
            Reachability::Ring => {
                let distance = from.trailing_zeros().abs_diff(to.trailing_zeros());
                distance.min(self.ring - distance) > 1
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blocked(hearing: Reachability, sides: &[Vec<usize>], nodes: usize) -> Vec<(usize, usize)> {
        let cut = Cut::new(0, hearing, sides);
        let pairs = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
        pairs.filter(|(from, to)| from != to && cut.blocks(*from, *to)).collect()
    }

    #[test]
    fn each_shape_blocks_exactly_its_links() {
        let halves = blocked(Reachability::Apart, &[vec![0], vec![1]], 3);
        assert_eq!(halves, [(0, 1), (1, 0)]);
        let bridge = blocked(Reachability::Apart, &[vec![0, 2], vec![1, 2]], 3);
        assert_eq!(bridge, [(0, 1), (1, 0)]);
        assert_eq!(blocked(Reachability::OneWay, &[vec![0], vec![1]], 3), [(1, 0)]);
        let ring = blocked(Reachability::Ring, &[vec![0], vec![1], vec![2], vec![3]], 4);
        assert_eq!(ring, [(0, 2), (1, 3), (2, 0), (3, 1)]);
        assert_eq!(blocked(Reachability::Alone, &[vec![0]], 3), [(0, 1), (0, 2), (1, 0), (2, 0)]);
    }

    #[test]
    fn a_released_node_is_reachable_again() {
        let mut cut = Cut::new(0, Reachability::Apart, &[vec![0], vec![1]]);
        cut.release(1);
        assert!(!cut.blocks(0, 1) && !cut.blocks(1, 0));
    }
}
