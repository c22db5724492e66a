//! Computes when each write reached each node in a run on real processes, from the nodes' watch events.
//!
//! The events carry only heads, which imply all their ancestors.

use std::collections::BTreeMap;

use crate::world::queue::Time;

/// The dependencies of each change, by document and hash.
pub(super) type Graph = BTreeMap<String, BTreeMap<String, Vec<String>>>;

/// The heads that a node had for a document at some time.
pub(super) struct Sighting {
    pub(super) at: Time,
    pub(super) node: usize,
    pub(super) document: String,
    pub(super) heads: Vec<String>,
}

/// The time at which each node first had each change.
pub(super) struct Arrivals<'a>(BTreeMap<(usize, &'a str, &'a str), Time>);

impl<'a> Arrivals<'a> {
    /// Each node's `sightings` must be in time order.
    pub(super) fn new(graph: &'a Graph, sightings: &'a [Sighting]) -> Self {
        let mut times = BTreeMap::new();
        for sighting in sightings {
            let mut next: Vec<&String> = sighting.heads.iter().collect();
            while let Some(hash) = next.pop() {
                times.entry((sighting.node, sighting.document.as_str(), hash.as_str())).or_insert_with(
                    || {
                        next.extend(
                            graph
                                .get(&sighting.document)
                                .and_then(|changes| changes.get(hash))
                                .into_iter()
                                .flatten(),
                        );
                        sighting.at
                    },
                );
            }
        }
        Self(times)
    }

    /// The earliest time at which a node had all of `heads`, if ever.
    pub(super) fn time(&self, node: usize, document: &str, heads: &[String]) -> Option<Time> {
        heads.iter().try_fold(0, |latest: Time, head| {
            Some(latest.max(*self.0.get(&(node, document, head.as_str()))?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_arrives_with_the_first_head_that_descends_from_it() {
        let changes =
            [("b", "a"), ("c", "b"), ("x", "a")].map(|(change, parent)| (change.into(), vec![parent.into()]));
        let graph = Graph::from([("doc".into(), changes.into())]);
        let sightings = [(1, "a"), (5, "c")].map(|(at, head)| Sighting {
            at,
            node: 0,
            document: "doc".into(),
            heads: vec![head.into()],
        });
        let arrivals = Arrivals::new(&graph, &sightings);
        assert_eq!(
            ["a", "b", "c", "x"].map(|hash| arrivals.time(0, "doc", &[hash.into()])),
            [Some(1), Some(5), Some(5), None]
        );
        assert_eq!(arrivals.time(1, "doc", &["a".into()]), None);
    }
}
