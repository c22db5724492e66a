//! Property 10: the store stays consistent after a fault at any I/O operation.

use super::Finding;
use super::Property;
use crate::checks::oracle::anomaly::Anomaly;

/// One actor's frontier row and stored changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The node.
    pub node: usize,
    /// The document.
    pub document: String,
    /// The frontier's sequence number and hash.
    pub tip: (u64, [u8; 32]),
    /// Sequence numbers and hashes of the actor's stored changes, or the read error.
    pub stored: Result<Vec<(u64, [u8; 32])>, String>,
}

/// Checks that a frontier row matches the stored changes.
pub fn check(row: &Row) -> Option<Finding> {
    let words = match &row.stored {
        Err(why) => format!("an actor's stored changes cannot be read: {why}"),
        Ok(stored) => {
            let whole = (1..=row.tip.0).all(|seq| stored.iter().any(|(held, _)| *held == seq));
            if !whole {
                format!("a frontier is at {}, but some changes up to there are missing", row.tip.0)
            } else if !stored.contains(&row.tip) {
                format!("a frontier's hash at {} does not match the stored change", row.tip.0)
            } else {
                return None;
            }
        }
    };
    Some(Finding::at(Property::StoreIntegrity, row.node, words).in_document(&row.document))
}

/// Reports a node whose frontier includes a change of its own that is not in its store.
pub fn missing_change(node: usize, wrong: &Anomaly) -> Option<Finding> {
    let Anomaly::Hollow { document, seq } = wrong else { return None };
    let words = format!("claims its own change {seq}, but does not store it");
    Some(Finding::at(Property::StoreIntegrity, node, words).in_document(document))
}

/// Reports a store that failed to open, unless a fault may have destroyed it (`may_fail`).
pub fn check_start(node: usize, may_fail: bool, why: &str) -> Option<Finding> {
    (!may_fail)
        .then(|| Finding::at(Property::StoreIntegrity, node, format!("its store does not open: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_that_disagree_are_found() {
        let row = Row {
            node: 0,
            document: "d".into(),
            tip: (2, [2; 32]),
            stored: Ok(vec![(1, [1; 32]), (2, [2; 32])]),
        };
        assert_eq!(check(&row), None);
        assert!(check(&Row { stored: Ok(vec![(2, [2; 32])]), ..row.clone() }).is_some());
        assert!(check(&Row { tip: (2, [3; 32]), ..row.clone() }).is_some());
        assert!(check(&Row { stored: Err("torn".into()), ..row }).is_some());
        assert!(missing_change(0, &Anomaly::Hollow { document: "d".into(), seq: 3 }).is_some());
        assert_eq!(missing_change(0, &Anomaly::Foreign { document: "d".into() }), None);
        assert!(check_start(0, false, "torn").is_some());
        assert_eq!(check_start(0, true, "rot"), None);
    }
}
