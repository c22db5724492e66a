//! Property 2: connected honest nodes converge within a time limit once faults end.

use super::Finding;
use super::Property;

/// Delivery deadline for an acknowledged write within its own side of a partition while no other fault is active, in
/// microseconds. Allows several anti-entropy rounds.
pub const SIDE_WITHIN: u64 = 120_000_000;

/// Reports a node that lacks `overdue` writes from its own side, all older than [`SIDE_WITHIN`].
pub fn check_side(node: usize, overdue: u64) -> Option<Finding> {
    let seconds = SIDE_WITHIN / 1_000_000;
    let words = format!("lacks {overdue} writes of its own side of the partition after {seconds} s");
    (overdue > 0).then(|| Finding::at(Property::Liveness, node, words))
}

/// The fleet's state at the end of the drain period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settled {
    /// Running honest nodes, each with the number of acknowledged writes that it lacks.
    pub missing: Vec<(usize, u64)>,
    /// Honest nodes that are down.
    pub down: Vec<usize>,
    /// Number of distinct states among the running honest nodes.
    pub states: usize,
    /// Time allowed for convergence, in microseconds.
    pub within: u64,
}

/// Checks that all honest nodes are up, hold every write and show the same state.
pub fn check(settled: &Settled) -> Vec<Finding> {
    let seconds = settled.within / 1_000_000;
    let behind = settled.missing.iter().filter(|(_, missing)| *missing > 0);
    let mut findings: Vec<Finding> = behind
        .map(|(node, missing)| {
            Finding::at(
                Property::Liveness,
                *node,
                format!(
                    "lacks {missing} acknowledged changes after a drain of {seconds} s, which may be too short"
                ),
            )
        })
        .collect();
    let down = settled.down.iter();
    findings.extend(down.map(|node| {
        Finding::at(Property::Liveness, *node, format!("is still down after a drain of {seconds} s"))
    }));
    if findings.is_empty() && settled.states > 1 {
        let words = format!("{} different states after a drain of {seconds} s", settled.states);
        findings.push(Finding::fleet(Property::Liveness, words));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lagging_down_or_diverged_nodes_are_found() {
        let settled = Settled { missing: vec![(0, 0), (1, 0)], down: Vec::new(), states: 1, within: 1 };
        assert_eq!(check(&settled), []);
        assert_eq!(check(&Settled { missing: vec![(0, 0), (1, 2)], ..settled.clone() })[0].node, Some(1));
        assert_eq!(check(&Settled { down: vec![1], ..settled.clone() })[0].node, Some(1));
        assert_eq!(check(&Settled { states: 2, ..settled }).len(), 1);
    }

    #[test]
    fn a_side_of_a_partition_that_does_not_agree_within_itself_is_found() {
        assert_eq!(check_side(1, 0), None);
        assert_eq!(check_side(1, 3).and_then(|found| found.node), Some(1));
    }
}
