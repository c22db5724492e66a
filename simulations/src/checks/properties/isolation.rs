//! Property 12: one bad change, document, peer or space blocks no other.

use super::Finding;
use super::Property;

/// Delivery deadline for an acknowledged write between honest nodes while hostile peers are the only fault, in
/// microseconds. Allows two anti-entropy rounds, because the first may be with a hostile peer.
pub const ARRIVES_WITHIN: u64 = 60_000_000;

/// Delivery progress at an honest node while hostile peers are the only fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The node.
    pub node: usize,
    /// Acknowledged honest writes older than [`ARRIVES_WITHIN`] that this honest node lacks.
    pub overdue: u64,
}

/// Checks that hostile peers have not delayed honest writes past the deadline.
pub fn check_progress(progress: &Progress) -> Option<Finding> {
    let words = format!(
        "lacks {} acknowledged changes after {} s although the only fault is a hostile peer",
        progress.overdue,
        ARRIVES_WITHIN / 1_000_000
    );
    (progress.overdue > 0).then(|| Finding::at(Property::Isolation, progress.node, words))
}

/// The impact on honest nodes at the end of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Impact {
    /// True if any node was hostile.
    pub harm: bool,
    /// Acknowledged writes that were never delivered, counted as (honest node, write) pairs.
    pub missing: u64,
    /// Protocol violations recorded between honest nodes with intact disks, as (accused, accuser, count).
    pub charged: Vec<(usize, usize, u64)>,
}

/// Checks that hostile nodes blocked no honest write, and that no honest node was penalised.
pub fn check(despite: &Impact) -> Vec<Finding> {
    let kept_away =
        || format!("{} deliveries of honest writes were blocked by hostile nodes", despite.missing);
    let missing =
        (despite.harm && despite.missing > 0).then(|| Finding::fleet(Property::Isolation, kept_away()));
    let charged = despite.charged.iter().map(|(of, by, times)| {
        let words = format!("attributed {times} protocol violations to the honest node {{other}}");
        Finding::at(Property::Isolation, *by, words).about(*of).since(0)
    });
    missing.into_iter().chain(charged).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_blocked_by_a_hostile_node_are_found() {
        let despite = Impact { harm: true, missing: 0, charged: Vec::new() };
        assert_eq!(check(&despite), []);
        assert_eq!(check(&Impact { missing: 3, ..despite.clone() }).len(), 1);
        assert_eq!(check(&Impact { missing: 3, harm: false, ..despite }), []);
    }

    #[test]
    fn an_honest_node_charged_by_another_is_found() {
        let despite = Impact { harm: false, missing: 0, charged: vec![(2, 0, 1)] };
        assert_eq!(check(&despite)[0].node, Some(0));
    }

    #[test]
    fn a_write_delayed_by_a_hostile_node_is_found() {
        assert_eq!(check_progress(&Progress { node: 1, overdue: 0 }), None);
        assert!(check_progress(&Progress { node: 1, overdue: 2 }).is_some());
    }
}
