//! Property 8: each node gives read-your-writes and monotonic reads, across restarts.

use super::Finding;
use super::Property;
use crate::checks::oracle::anomaly::Anomaly;

/// Reports a frontier that moved backwards.
pub fn monotonic(node: usize, wrong: &Anomaly) -> Option<Finding> {
    let Anomaly::Shrunk { document, from, to } = wrong else { return None };
    let words = format!("held {from} changes of an actor and holds {to} now");
    Some(Finding::at(Property::SessionGuarantees, node, words).in_document(document))
}

/// Reports a node whose new heads include neither a previously shown change nor a descendant of it.
pub fn monotonic_heads(node: usize, document: &str, has_dropped: bool) -> Option<Finding> {
    let words = "shows a document without a change that it showed before";
    has_dropped.then(|| Finding::at(Property::SessionGuarantees, node, words).in_document(document))
}

/// Checks that a node holds a write at the moment it acknowledges it.
pub fn own_write(node: usize, document: &str, is_held: bool) -> Option<Finding> {
    let words = "acknowledged a write that it does not hold";
    (!is_held).then(|| Finding::at(Property::SessionGuarantees, node, words).in_document(document))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_forgets_or_hides_its_own_write_is_found() {
        let shrunk = Anomaly::Shrunk { document: "d".into(), from: 4, to: 3 };
        assert!(monotonic(1, &shrunk).is_some());
        assert_eq!(monotonic(1, &Anomaly::Foreign { document: "d".into() }), None);
        assert!(own_write(1, "d", false).is_some());
        assert_eq!(own_write(1, "d", true), None);
        assert!(monotonic_heads(1, "d", true).is_some());
        assert_eq!(monotonic_heads(1, "d", false), None);
    }
}
