//! Property 7: an honest node never forks itself after a kill, failed commit, restart, restore or disk clone.
//!
//! A change forged in an honest node's name is not a fork by that node. The runner filters forgeries out by their
//! signatures first, and reports them under property 5.

use super::Finding;
use super::Property;
use crate::checks::oracle::anomaly::Anomaly;

/// Reports a fork observed at `seen_at` if its author is honest.
pub fn check(seen_at: usize, wrong: &Anomaly, is_honest: impl Fn(usize) -> bool) -> Option<Finding> {
    let Anomaly::Forked { author, document, seq, .. } = wrong else { return None };
    is_honest(*author).then(|| {
        let words =
            format!("{{other}} made two different changes with the same actor and sequence number {seq}");
        Finding::at(Property::NoSelfFork, seen_at, words).in_document(document).about(*author).since(0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fork_of_an_honest_author_is_found() {
        let fork = Anomaly::Forked { author: 2, actor: None, document: "d".into(), seq: 7 };
        assert!(check(0, &fork, |author| author == 2).is_some());
        assert_eq!(check(0, &fork, |_| false), None);
        assert_eq!(check(0, &Anomaly::Foreign { document: "d".into() }, |_| true), None);
    }
}
