//! Draws the branches and merges of one document's changes for `starling history`, like `git log --graph`.

use std::collections::{BTreeMap, BTreeSet};

use starling_api::past::ChangeItem;

/// The drawing for one change. A lane is two characters wide.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Row {
    /// Joins the lanes that start from this change. Stands above it.
    pub(crate) join: Option<String>,
    /// Precedes the change's first line.
    pub(crate) head: String,
    /// Precedes its other lines.
    pub(crate) body: String,
    /// Opens a lane for each further dependency. Stands below it.
    pub(crate) split: Option<String>,
    /// True if a listed change neither follows nor precedes it.
    pub(crate) is_concurrent: bool,
}

/// Draws the newest changes of a document. They must be in causal order, with none left out between them.
pub(crate) fn draw(changes: &[ChangeItem]) -> Vec<Row> {
    let indexes = BTreeMap::from_iter(changes.iter().zip(0..).map(|(it, index)| (&it.writer.change, index)));
    let parents = |change: &ChangeItem| {
        let hashes = change.rests_on.iter().chain(&change.follows);
        BTreeSet::from_iter(hashes.filter_map(|hash| indexes.get(hash).copied()))
    };
    rows(&Vec::from_iter(changes.iter().map(parents)))
}

/// `parents` has the indexes of each change's dependencies, which are higher than its own.
fn rows(parents: &[BTreeSet<usize>]) -> Vec<Row> {
    let has_child = BTreeSet::from_iter(parents.iter().flatten().copied());
    let last_head = (0..parents.len()).rfind(|change| !has_child.contains(change)).unwrap_or_default();
    // Each lane has the change that it leads to.
    let mut lanes = Vec::new();
    let mut has_ended_lane = false;
    let row = |change: usize| {
        let mut own = Vec::from_iter((0..lanes.len()).filter(|lane| lanes[*lane] == Some(change)));
        if own.is_empty() {
            own.push(open(&mut lanes, 0, change));
        }
        let join = connect(&lanes, &own, ['┴', '╯']);
        own[1..].iter().for_each(|lane| lanes[*lane] = None);
        let is_concurrent = change < last_head || has_ended_lane || lanes.iter().flatten().count() > 1;
        let head = straight(&lanes, Some(own[0]));
        let mut direct = direct_parents(parents, change).into_iter();
        lanes[own[0]] = direct.next();
        has_ended_lane |= lanes[own[0]].is_none();
        let body = straight(&lanes, None);
        own.truncate(1);
        let first = own[0];
        own.extend(direct.map(|parent| open(&mut lanes, first, parent)));
        let split = connect(&lanes, &own, ['┬', '╮']);
        let width = head.chars().count();
        Row { join, head, body: format!("{body:width$}"), split, is_concurrent }
    };
    (0..parents.len()).map(row).collect()
}

/// Leaves out the parents that are also ancestors of another. A change always depends on its actor's previous one.
fn direct_parents(parents: &[BTreeSet<usize>], change: usize) -> Vec<usize> {
    let own = &parents[change];
    let Some(&oldest) = own.last() else { return Vec::new() };
    let mut ancestors = BTreeSet::new();
    let mut next = Vec::from_iter(own.iter().copied());
    while let Some(change) = next.pop() {
        next.extend(parents[change].range(..=oldest).filter(|parent| ancestors.insert(**parent)));
    }
    own.difference(&ancestors).copied().collect()
}

/// Takes the first free lane from `from` on.
fn open(lanes: &mut Vec<Option<usize>>, from: usize, target: usize) -> usize {
    let lane = (from..lanes.len()).find(|lane| lanes[*lane].is_none()).unwrap_or(lanes.len());
    lanes.resize(lanes.len().max(lane + 1), None);
    lanes[lane] = Some(target);
    lane
}

fn straight(lanes: &[Option<usize>], change: Option<usize>) -> String {
    let used = lanes.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
    let cell = |lane| match lanes[lane] {
        _ if Some(lane) == change => "* ",
        Some(_) => "│ ",
        None => "  ",
    };
    (0..used).map(cell).collect()
}

/// Draws a line from the first of `ends` to the others, if there are any.
fn connect(lanes: &[Option<usize>], ends: &[usize], [middle, corner]: [char; 2]) -> Option<String> {
    let [first, .., last] = *ends else { return None };
    let cell = |(lane, target): (usize, &Option<usize>)| match (target, (first..last).contains(&lane)) {
        _ if lane == first => ['├', '─'],
        _ if lane == last => [corner, ' '],
        _ if ends.contains(&lane) => [middle, '─'],
        (Some(_), true) => ['│', '─'],
        (Some(_), false) => ['│', ' '],
        (None, true) => ['─', '─'],
        (None, false) => [' ', ' '],
    };
    Some(lanes.iter().enumerate().flat_map(cell).collect::<String>().trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn graph(parents: &[&[usize]]) -> Vec<Row> {
        rows(&Vec::from_iter(parents.iter().map(|list| list.iter().copied().collect())))
    }

    #[test]
    fn a_merge_opens_a_lane_that_joins_at_the_common_ancestor() {
        let lines = graph(&[&[1, 2, 3], &[3], &[3], &[]])
            .into_iter()
            .flat_map(|row| [row.join, Some(row.head), row.split]);
        assert_eq!(Vec::from_iter(lines.flatten()), ["* ", "├─╮", "* │ ", "│ * ", "├─╯", "* "]);
    }

    #[test]
    fn exactly_the_concurrent_changes_are_marked_in_every_history_of_five() {
        let edges =
            Vec::from_iter((0..5).flat_map(|child| (child + 1..5).map(move |parent| (child, parent))));
        for chosen in 0..1_u32 << edges.len() {
            let mut parents = vec![BTreeSet::new(); 5];
            for (_, (child, parent)) in edges.iter().enumerate().filter(|(bit, _)| chosen >> bit & 1 == 1) {
                parents[*child].insert(*parent);
            }
            let mut ancestors = parents.clone();
            for child in (0..5).rev() {
                ancestors[child] =
                    parents[child].iter().flat_map(|it| ancestors[*it].iter().chain([it])).copied().collect();
            }
            let are_ordered = |a: usize, b: usize| a == b || ancestors[a.min(b)].contains(&a.max(b));
            let expected = Vec::from_iter((0..5).map(|a| (0..5).any(|b| !are_ordered(a, b))));
            assert_eq!(
                Vec::from_iter(rows(&parents).iter().map(|row| row.is_concurrent)),
                expected,
                "{parents:?}"
            );
        }
    }
}
