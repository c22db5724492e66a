//! Property 13: every node serves local reads and writes during any partition.

use super::Finding;
use super::Property;

/// Latency limit for a local write on a running node with a working disk, in microseconds. About a thousand times the
/// duration of a commit.
pub const ANSWER_WITHIN: u64 = 5_000_000;

/// The outcome of a local write request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestOutcome {
    /// The node that received it.
    pub node: usize,
    /// Its latency in microseconds, or the time so far if it is unanswered.
    pub took: u64,
    /// The reason, if it was refused.
    pub refused: Option<String>,
    /// True if the node was paused or killed, or its disk was failing or full, during the request.
    pub harmed: bool,
}

/// Checks that an unimpaired node accepted a write in time.
pub fn check(fared: &RequestOutcome) -> Option<Finding> {
    if fared.harmed {
        return None;
    }
    if let Some(why) = &fared.refused {
        return Some(Finding::at(
            Property::Availability,
            fared.node,
            format!("refused a local write: {why}"),
        ));
    }
    let words = format!("did not answer a local write within {} s", fared.took / 1_000_000);
    (fared.took > ANSWER_WITHIN).then(|| Finding::at(Property::Availability, fared.node, words))
}

/// Reports a failed read, unless the node was impaired.
pub fn check_read(node: usize, document: &str, harmed: bool, why: &str) -> Option<Finding> {
    let words = format!("refused a local read: {why}");
    (!harmed).then(|| Finding::at(Property::Availability, node, words).in_document(document))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_or_silence_of_a_sound_node_is_found() {
        let fared = RequestOutcome { node: 0, took: 1_000, refused: None, harmed: false };
        assert_eq!(check(&fared), None);
        let refused = RequestOutcome { refused: Some("too many".into()), ..fared.clone() };
        assert!(check(&refused).is_some());
        assert_eq!(check(&RequestOutcome { harmed: true, ..refused }), None);
        assert!(check(&RequestOutcome { took: ANSWER_WITHIN + 1, ..fared }).is_some());
    }

    #[test]
    fn a_failed_read_on_a_healthy_node_is_found() {
        assert!(check_read(0, "d", false, "locked").is_some());
        assert_eq!(check_read(0, "d", true, "rotten"), None);
    }
}
