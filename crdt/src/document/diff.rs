//! Sequence diff: Myers' greedy algorithm ("An O(ND) Difference Algorithm and Its Variations", 1986), with a limit on
//! the edit distance.
//!
//! A diff is a path through a grid, where `x` is a position in the old sequence and `y` one in the new. A deletion
//! advances `x`, an insertion advances `y`, and equal elements advance both at no cost. A *diagonal* is a value of `x -
//! y`. For example, `abc` to `axcd` gives two hunks: old `1..2` becomes new `1..2`, and old `3..3` becomes new `3..4`.

use std::collections::BTreeMap;
use std::ops::Range;

use gix_imara_diff::{Algorithm, Diff, Token};

/// Replaces the range `old` of the old sequence with the range `new` of the new one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hunk {
    pub(crate) old: Range<usize>,
    pub(crate) new: Range<usize>,
}

/// Diffs lines so that similar blocks keep their identity: it aligns rare lines first, as `git merge` does, and an
/// insertion or removal that fits in several places starts at the last of its least indented lines.
pub(crate) fn lines(old: &[&[char]], new: &[&[char]]) -> Vec<Hunk> {
    let mut tokens = BTreeMap::new();
    let mut indents = Vec::new();
    let [before, after] = [old, new].map(|lines| {
        Vec::from_iter(lines.iter().map(|line| {
            *tokens.entry(line).or_insert_with(|| {
                indents.push(line.iter().take_while(|c| c.is_whitespace()).count());
                Token(indents.len() as u32 - 1)
            })
        }))
    });
    let mut diff = Diff::default();
    diff.compute_with(Algorithm::Histogram, &before, &after, tokens.len() as u32);
    diff.postprocess_with(&before, &after, |lines: &[Token], lowest: Range<u32>, earliest_end: u32| {
        let first_indent = |end: &u32| indents[lines[*end as usize - lowest.len()].0 as usize];
        (earliest_end..=lowest.end).rev().min_by_key(first_indent).unwrap_or(lowest.end)
    });
    let widen = |range: Range<u32>| range.start as usize..range.end as usize;
    diff.hunks().map(|hunk| Hunk { old: widen(hunk.before), new: widen(hunk.after) }).collect()
}

/// Moves each insertion and deletion as far down as it goes, so that earlier edits do not affect its position.
pub(super) fn slide_down<T: PartialEq>(old: &[T], new: &[T], hunks: &mut [Hunk]) {
    let mut end = old.len();
    for hunk in hunks.iter_mut().rev() {
        while (hunk.old.is_empty() || hunk.new.is_empty())
            && hunk.old.end < end
            && old[hunk.old.start] == new[hunk.new.start]
        {
            hunk.old = hunk.old.start + 1..hunk.old.end + 1;
            hunk.new = hunk.new.start + 1..hunk.new.end + 1;
        }
        end = hunk.old.start.saturating_sub(1);
    }
}

/// Returns the hunks that turn `old` into `new`, in order and non-adjacent. If that needs more than `edits_max`
/// insertions and deletions, everything between the common prefix and suffix becomes one hunk.
pub(super) fn hunks<T: PartialEq>(old: &[T], new: &[T], edits_max: usize) -> Vec<Hunk> {
    let start = old.iter().zip(new).take_while(|(a, b)| a == b).count();
    let old_rest = &old[start..];
    let new_rest = &new[start..];
    let end = old_rest.iter().rev().zip(new_rest.iter().rev()).take_while(|(a, b)| a == b).count();
    let old_middle = &old_rest[..old_rest.len() - end];
    let new_middle = &new_rest[..new_rest.len() - end];
    let middle = match (old_middle.len(), new_middle.len()) {
        (0, 0) => Vec::new(),
        (0, _) | (_, 0) => vec![Hunk { old: 0..old_middle.len(), new: 0..new_middle.len() }],
        _ => shortest(old_middle, new_middle, edits_max)
            .unwrap_or_else(|| vec![Hunk { old: 0..old_middle.len(), new: 0..new_middle.len() }]),
    };
    let shift = |range: Range<usize>| range.start + start..range.end + start;
    middle.into_iter().map(|hunk| Hunk { old: shift(hunk.old), new: shift(hunk.new) }).collect()
}

/// Furthest `x` reached with a given number of edits on each of the diagonals `-edits`, `-edits + 2`, … `edits`, or
/// `usize::MAX` if the diagonal is unreachable. An index into this list is called a `lane`.
type Reached = Vec<usize>;

fn shortest<T: PartialEq>(old: &[T], new: &[T], edits_max: usize) -> Option<Vec<Hunk>> {
    let mut trace: Vec<Reached> = Vec::new();
    for edits in 0..=edits_max.min(old.len() + new.len()) {
        let mut reached = Vec::with_capacity(edits + 1);
        for lane in 0..=edits {
            let from = start_of(&trace, edits, lane);
            let mut x = from.filter(|x| *x <= old.len()).unwrap_or(usize::MAX);
            // Off the grid, so unreachable.
            let Some(mut y) = y_of(x, edits, lane).filter(|y| *y <= new.len()) else {
                reached.push(usize::MAX);
                continue;
            };
            while x < old.len() && y < new.len() && old[x] == new[y] {
                x += 1;
                y += 1;
            }
            reached.push(x);
            if x == old.len() && y == new.len() {
                trace.push(reached);
                return Some(walk_back(&trace, old.len(), new.len()));
            }
        }
        trace.push(reached);
    }
    None
}

/// Position in the new sequence on a diagonal: x − (2 · lane − edits).
fn y_of(x: usize, edits: usize, lane: usize) -> Option<usize> {
    x.checked_add(edits)?.checked_sub(2 * lane)
}

/// Position at which a path of `edits` edits enters diagonal `lane`: from the diagonal above by an insertion, or from
/// the one below by a deletion, whichever reaches further.
fn start_of(trace: &[Reached], edits: usize, lane: usize) -> Option<usize> {
    let Some(before) = edits.checked_sub(1).and_then(|edits| trace.get(edits)) else {
        return Some(0);
    };
    let usable = |x: &usize| *x != usize::MAX;
    let deletion =
        lane.checked_sub(1).and_then(|lane| before.get(lane)).copied().filter(usable).map(|x| x + 1);
    let insertion = before.get(lane).copied().filter(usable);
    deletion.max(insertion)
}

fn walk_back(trace: &[Reached], old_len: usize, new_len: usize) -> Vec<Hunk> {
    let mut hunks: Vec<Hunk> = Vec::new();
    let (mut x, mut y) = (old_len, new_len);
    for edits in (1..trace.len()).rev() {
        // x − y = 2 · lane − edits.
        let lane = (x + edits - y) / 2;
        let before = &trace[edits - 1];
        let usable = |x: &usize| *x != usize::MAX;
        let deletion =
            lane.checked_sub(1).and_then(|lane| before.get(lane)).copied().filter(usable).map(|x| x + 1);
        let insertion = before.get(lane).copied().filter(usable);
        let (old, new) = if deletion > insertion {
            let entered = deletion.unwrap_or_default();
            let y = entered + edits - 2 * lane;
            (entered - 1..entered, y..y)
        } else {
            let entered = insertion.unwrap_or_default();
            let y = entered + edits - 2 * lane;
            (entered..entered, y - 1..y)
        };
        x = old.start;
        y = new.start;
        match hunks.last_mut() {
            Some(last) if last.old.start == old.end && last.new.start == new.end => {
                last.old.start = old.start;
                last.new.start = new.start;
            }
            _ => hunks.push(Hunk { old, new }),
        }
    }
    hunks.reverse();
    hunks
}

/// The positions in `old` and in `new` of the elements that a diff leaves alone.
pub(super) fn matches<T: PartialEq>(old: &[T], new: &[T]) -> Vec<(usize, usize)> {
    let last = Hunk { old: old.len()..old.len(), new: new.len()..new.len() };
    let mut pairs = Vec::new();
    let mut done = (0, 0);
    for hunk in hunks(old, new, crate::base::limits::SEQUENCE_DIFF_EDITS_MAX).into_iter().chain([last]) {
        pairs.extend((done.0..hunk.old.start).zip(done.1..));
        done = (hunk.old.end, hunk.new.end);
    }
    pairs
}

/// The ranges of `old` and of `new` in which two lists of lines differ.
#[must_use]
pub fn changed_lines(old: &[&str], new: &[&str]) -> Vec<[std::ops::Range<usize>; 2]> {
    let texts = [old, new].map(|lines| Vec::from_iter(lines.iter().map(|line| Vec::from_iter(line.chars()))));
    let [old, new] = texts.each_ref().map(|lines| Vec::from_iter(lines.iter().map(Vec::as_slice)));
    lines(&old, &new).into_iter().map(|hunk| [hunk.old, hunk.new]).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn apply(old: &[u8], new: &[u8], hunks: &[Hunk]) -> Vec<u8> {
        let mut result = Vec::new();
        let mut at = 0;
        for hunk in hunks {
            result.extend(&old[at..hunk.old.start]);
            result.extend(&new[hunk.new.clone()]);
            at = hunk.old.end;
        }
        result.extend(&old[at..]);
        result
    }

    fn cost(hunks: &[Hunk]) -> usize {
        hunks.iter().map(|hunk| hunk.old.len() + hunk.new.len()).sum()
    }

    /// Insertions and deletions needed, by dynamic programming over the longest common subsequence.
    fn least_cost(old: &[u8], new: &[u8]) -> usize {
        let mut row = vec![0; new.len() + 1];
        for a in old {
            let mut diagonal = 0;
            for (place, b) in new.iter().enumerate() {
                let above = row[place + 1];
                row[place + 1] = if a == b { diagonal + 1 } else { above.max(row[place]) };
                diagonal = above;
            }
        }
        old.len() + new.len() - 2 * row[new.len()]
    }

    #[test]
    fn past_the_cap_the_middle_is_one_hunk() {
        let hunks = hunks(b"xabcdy", b"x1234y", 4);
        assert_eq!(hunks, [Hunk { old: 1..5, new: 1..5 }]);
    }

    proptest! {
        #[test]
        fn hunks_turn_old_into_new_with_the_fewest_edits(
            old in proptest::collection::vec(0_u8..4, 0..24),
            new in proptest::collection::vec(0_u8..4, 0..24),
        ) {
            let found = hunks(&old, &new, 1_000);
            prop_assert_eq!(apply(&old, &new, &found), new.clone());
            prop_assert_eq!(cost(&found), least_cost(&old, &new));
            prop_assert!(found.windows(2).all(|pair| pair[0].old.end < pair[1].old.start
                || pair[0].new.end < pair[1].new.start));
            let capped = hunks(&old, &new, 3);
            prop_assert_eq!(apply(&old, &new, &capped), new);
        }
    }
}
