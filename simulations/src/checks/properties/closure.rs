//! Property 4: a document never shows a change without its dependencies.

use std::collections::BTreeSet;

use super::Finding;
use super::Property;
use crate::checks::oracle::anomaly::Anomaly;
use crate::checks::oracle::chunk::Change;

/// Reports a newly arrived change for which the node lacks a dependency.
pub fn missing_dependency(node: usize, wrong: &Anomaly) -> Option<Finding> {
    let Anomaly::Bare { document, seq } = wrong else { return None };
    let words = format!("stored an actor's change {seq} without its dependencies");
    Some(Finding::at(Property::CausalClosure, node, words).in_document(document))
}

/// Checks that a document's stored history, up to its frontier, contains all of its dependencies.
pub fn check(node: usize, document: &str, admitted: &[Change]) -> Vec<Finding> {
    let held: BTreeSet<_> = admitted.iter().map(|change| change.hash).collect();
    let bare = admitted.iter().find(|change| change.dependencies.iter().any(|on| !held.contains(on)));
    bare.map(|change| {
        let words = format!("shows an actor's change {} without its dependencies", change.seq);
        Finding::at(Property::CausalClosure, node, words).in_document(document)
    })
    .into_iter()
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_without_its_dependency_is_found() {
        let change = |hash: u8, on: &[u8]| Change {
            hash: [hash; 32],
            dependencies: on.iter().map(|on| [*on; 32]).collect(),
            actor: vec![1; 16],
            seq: u64::from(hash),
            bytes: 100,
        };
        assert_eq!(check(0, "d", &[change(1, &[]), change(2, &[1])]), []);
        assert_eq!(check(0, "d", &[change(1, &[]), change(2, &[3])]).len(), 1);
        assert!(missing_dependency(0, &Anomaly::Bare { document: "d".into(), seq: 2 }).is_some());
        assert_eq!(missing_dependency(0, &Anomaly::Foreign { document: "d".into() }), None);
    }
}
