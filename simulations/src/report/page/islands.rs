//! Computes the *islands* for the HTML report's partition chart: the groups of nodes that can reach each other under
//! all simultaneously active partitions.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::RunRecord;

/// Number of island colours. They repeat if there are more islands at one time.
pub(super) const COLOURS: usize = 6;

/// An interval that one node spent in one island.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stretch {
    /// The row of the node.
    pub(super) row: usize,
    /// The colour of the island.
    pub(super) colour: usize,
    pub(super) from_us: u64,
    pub(super) to_us: u64,
    /// The band whose start, end or staged heal began this interval, and the path of that time.
    pub(super) begins: (usize, String),
    /// The bands that were active at the start.
    pub(super) bands: BTreeSet<usize>,
    /// Nodes of the island.
    members: BTreeSet<usize>,
}

/// A node's (band, side) pairs in every active partition. Nodes with equal pairs share an island.
type Standing = BTreeSet<(usize, usize)>;

/// The islands of each row over time; a node that no cut touches is in none.
pub(super) fn stretches(record: &RunRecord, rows: &[usize]) -> Vec<Stretch> {
    let mut edges: BTreeMap<u64, Vec<(usize, String)>> = BTreeMap::new();
    for (index, band) in record.bands.iter().enumerate() {
        edges.entry(band.from_us).or_default().push((index, "from_us".to_owned()));
        edges.entry(band.to_us).or_default().push((index, "to_us".to_owned()));
        for (number, release) in band.releases.iter().enumerate() {
            edges.entry(release.at_us).or_default().push((index, format!("releases/{number}/at_us")));
        }
    }
    let times: Vec<u64> = edges.keys().copied().collect();
    let mut open: BTreeSet<usize> = BTreeSet::new();
    let mut known: BTreeMap<BTreeSet<usize>, usize> = BTreeMap::new();
    let mut last: BTreeMap<usize, Stretch> = BTreeMap::new();
    let mut done = Vec::new();
    for (place, (at, here)) in edges.iter().enumerate() {
        open.extend(here.iter().map(|(band, _)| *band));
        open.retain(|band| record.bands[*band].open_us() > *at);
        let to_us = times.get(place + 1).copied().unwrap_or(*at);
        let islands = coloured(islands(record, &open, *at), &mut known);
        for (row, node) in rows.iter().enumerate() {
            let found = islands.iter().find(|(members, _)| members.contains(node));
            let before = last.remove(&row);
            let now = found.map(|(members, colour)| match before.clone() {
                Some(same) if same.members == *members => Stretch { to_us, ..same },
                _ => Stretch {
                    row,
                    colour: *colour,
                    from_us: *at,
                    to_us,
                    begins: here[0].clone(),
                    bands: open.clone(),
                    members: members.clone(),
                },
            });
            let went_on =
                now.as_ref().zip(before.as_ref()).is_some_and(|(now, was)| now.from_us == was.from_us);
            done.extend(before.filter(|_| !went_on));
            last.extend(now.map(|now| (row, now)));
        }
    }
    done.extend(last.into_values());
    done.sort_by_key(|stretch| (stretch.from_us, stretch.row));
    done
}

/// The nodes of each island under the `open` bands.
fn islands(record: &RunRecord, open: &BTreeSet<usize>, at_us: u64) -> Vec<BTreeSet<usize>> {
    let mut standings: BTreeMap<usize, Standing> = BTreeMap::new();
    for index in open {
        let band = &record.bands[*index];
        for (side, nodes) in band.sides_at(at_us).iter().enumerate() {
            for node in nodes {
                // Isolated nodes cannot even reach each other.
                let side = if band.isolates() { *node as usize } else { side };
                standings.entry(*node as usize).or_default().insert((*index, side));
            }
        }
    }
    let mut islands: BTreeMap<Standing, BTreeSet<usize>> = BTreeMap::new();
    for (node, standing) in standings {
        islands.entry(standing).or_default().insert(node);
    }
    let mut islands: Vec<_> = islands.into_values().collect();
    islands.sort();
    islands
}

/// Assigns each island a colour, reusing its previous one if that is free.
fn coloured(
    islands: Vec<BTreeSet<usize>>,
    known: &mut BTreeMap<BTreeSet<usize>, usize>,
) -> Vec<(BTreeSet<usize>, usize)> {
    let mut taken: BTreeSet<usize> = BTreeSet::new();
    let kept = islands.iter().map(|island| known.get(island).copied().filter(|colour| taken.insert(*colour)));
    let kept: Vec<Option<usize>> = kept.collect();
    let mut next = 0;
    let islands = islands.into_iter().zip(kept).map(|(island, kept)| {
        let colour = kept.unwrap_or_else(|| {
            let free = (0..COLOURS).find(|colour| taken.insert(*colour));
            free.unwrap_or_else(|| {
                next += 1;
                (next - 1) % COLOURS
            })
        });
        known.insert(island.clone(), colour);
        (island, colour)
    });
    islands.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{PartitionSpan, Release};

    fn record(bands: &[(u64, u64, &[&[u32]])]) -> RunRecord {
        let band = |(from_us, to_us, sides): &(u64, u64, &[&[u32]])| PartitionSpan {
            releases: Vec::new(),
            from_us: *from_us,
            to_us: *to_us,
            sides: sides.iter().map(|side| side.to_vec()).collect(),
            ..PartitionSpan::default()
        };
        RunRecord { bands: bands.iter().map(band).collect(), ..RunRecord::default() }
    }

    /// The colours of all rows at a time; none where no cut touches the node.
    fn colours(record: &RunRecord, nodes: usize, at: u64) -> Vec<Option<usize>> {
        let all = stretches(record, &(0..nodes).collect::<Vec<_>>());
        let of = |row: usize| {
            all.iter().find(|one| one.row == row && one.from_us <= at && at < one.to_us).map(|one| one.colour)
        };
        (0..nodes).map(of).collect()
    }

    #[test]
    fn cuts_that_overlap_leave_the_islands_of_both() {
        let record = record(&[(10, 40, &[&[0], &[1, 2, 3]]), (20, 30, &[&[3], &[0, 1, 2]])]);
        let one = colours(&record, 4, 15);
        assert!(one[0] != one[1] && one[1] == one[2] && one[2] == one[3], "{one:?}");
        let both = colours(&record, 4, 25);
        assert!(both[1] == both[2], "{both:?}");
        assert_eq!(both.iter().collect::<BTreeSet<_>>().len(), 3, "{both:?}");
        assert_eq!(colours(&record, 4, 35), one, "an island keeps its colour");
        assert_eq!(colours(&record, 4, 45), [None; 4]);
    }

    #[test]
    fn isolated_nodes_are_separate_islands() {
        let record = record(&[(0, 10, &[&[0, 1]])]);
        let seen = colours(&record, 3, 5);
        assert!(seen[0] != seen[1] && seen[2].is_none(), "{seen:?}");
    }

    #[test]
    fn an_island_unaffected_by_another_partition_stays_one_stretch() {
        let record = record(&[(0, 40, &[&[0], &[1, 2]]), (10, 20, &[&[1], &[2]])]);
        let all = stretches(&record, &[0, 1, 2]);
        assert_eq!(all.iter().filter(|one| one.row == 0).count(), 1, "{all:?}");
        assert_eq!(all.iter().filter(|one| one.row == 1).count(), 3, "{all:?}");
    }

    #[test]
    fn a_staged_heal_ends_each_stretch_when_its_links_return() {
        let releases = [(0, 10), (1, 20), (2, 30)].map(|(node, at_us)| Release { node, at_us }).to_vec();
        let band = PartitionSpan {
            to_us: 40,
            sides: vec![vec![0], vec![1], vec![2]],
            releases,
            ..PartitionSpan::default()
        };
        let found = stretches(&RunRecord { bands: vec![band], ..RunRecord::default() }, &[0, 1, 2]);
        assert_eq!(Vec::from_iter(found.iter().map(|it| (it.row, it.to_us))), [(0, 10), (1, 20), (2, 20)]);
    }
}
