//! Matches the equal values that two concurrent versions inserted between the same two elements of a list or text, so
//! that each is shown once. Values are given as digests, and each pair holds an index into either side.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::document::{diff, digest};
use crate::history::chunk::{Action, Scalar};

/// Pairs the n-th occurrence of a value on one side with its n-th occurrence on the other.
pub(super) fn elements([one, other]: &[Vec<u64>; 2]) -> Vec<[usize; 2]> {
    let mut ranks: BTreeMap<u64, VecDeque<usize>> = BTreeMap::new();
    for (rank, value) in other.iter().enumerate() {
        ranks.entry(*value).or_default().push_back(rank);
    }
    let pair = |(rank, value)| Some([rank, ranks.get_mut(value)?.pop_front()?]);
    one.iter().enumerate().filter_map(pair).collect()
}

/// Pairs all characters of the shorter side, if they equal the whole longer side or its first or last lines. Otherwise
/// pairs nothing: a finer match would mix two different passages that share a word or a closing bracket.
pub(super) fn characters([one, other]: &[Vec<u64>; 2]) -> Vec<[usize; 2]> {
    let is_swapped = one.len() > other.len();
    let (short, long) = if is_swapped { (other, one) } else { (one, other) };
    let newline = digest::of_action(Action::Put(Scalar::Text("\n")));
    let is_boundary =
        |at: usize| at == 0 || at == long.len() || long[at - 1] == newline || long[at] == newline;
    let fits =
        |at: &usize| is_boundary(*at) && is_boundary(at + short.len()) && long[*at..].starts_with(short);
    let Some(offset) = [0, long.len() - short.len()].into_iter().find(fits) else {
        return Vec::new();
    };
    (0..short.len())
        .map(|rank| if is_swapped { [offset + rank, rank] } else { [rank, offset + rank] })
        .collect()
}

/// The meaning of characters after the shorter side's last newline.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LastLine {
    /// They must stay with an existing newline, and so are no copy of an inserted line.
    Rewritten,
    /// The other side may continue them with a newline.
    Open,
}

/// Pairs the characters of equal lines. Different blocks must not share a header, a brace or a blank line, so lines with
/// any structure are paired only if one side's are the first or last of the other's.
pub(super) fn lines(sides: &[Vec<u64>; 2], last: LastLine) -> Vec<[usize; 2]> {
    let bytes = sides.each_ref().map(|side| Vec::from_iter(side.iter().copied().map(digest::to_ascii)));
    let run =
        |[one, other]: [usize; 2], length| (0..length).map(move |offset| [one + offset, other + offset]);
    let common = sides[0].len().min(sides[1].len());
    if sides[0][..common] == sides[1][..common]
        && bytes.iter().all(|side| {
            side.get(common).is_none_or(|next| {
                (*next == b'\n' && last == LastLine::Open) || side[..common].ends_with(b"\n")
            })
        })
    {
        return run([0; 2], common).collect();
    }
    // The new content of an existing line may follow the whole lines.
    let ends =
        bytes.each_ref().map(|side| side.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1));
    let whole =
        [0, 1].map(|side| Vec::from_iter(bytes[side][..ends[side]].split_inclusive(|byte| *byte == b'\n')));
    let mut starts = [vec![0], vec![0]];
    let [one, other] = [0, 1].map(|side| {
        Vec::from_iter(whole[side].iter().enumerate().map(|(rank, line)| {
            starts[side].push(starts[side][rank] + line.len());
            &sides[side][starts[side][rank]..][..line.len()]
        }))
    });
    let count = one.len().min(other.len());
    let matched = if is_flat(&whole.concat()) {
        diff::matches(&one, &other)
    } else {
        let fits = |(from, to): &(usize, usize)| {
            one[*from..][..count] == other[*to..][..count]
                && whole[0][*from..][..count].concat().iter().any(u8::is_ascii_alphanumeric)
        };
        let first = [(0, 0), (one.len() - count, other.len() - count)].into_iter().find(fits);
        first.into_iter().flat_map(|(from, to)| (from..from + count).zip(to..)).collect()
    };
    let mut pairs = Vec::from_iter(
        matched.into_iter().flat_map(|(from, to)| run([starts[0][from], starts[1][to]], one[from].len())),
    );
    // A line that is appended with a leading newline is no copy of the new content of the line before it.
    let only_one_appends = bytes[0].starts_with(b"\n") != bytes[1].starts_with(b"\n");
    if sides[0][ends[0]..] == sides[1][ends[1]..] && !(only_one_appends && last == LastLine::Rewritten) {
        pairs.extend(run(ends, sides[0].len() - ends[0]));
    }
    pairs
}

/// Returns true if moving a side's copies to their later partners would carry one past a character that the side `added`
/// after it. Such a character moves along only if no `old` one lies between. All numbers are positions in the gap.
pub(super) fn reorders(
    pairs: &[[usize; 2]],
    side: usize,
    added: impl Iterator<Item = usize>,
    old: &BTreeSet<usize>,
) -> bool {
    let partners = BTreeMap::from_iter(pairs.iter().map(|pair| (pair[side], pair[1 - side])));
    added.filter(|at| !partners.contains_key(at)).any(|at| {
        partners
            .range(..at)
            .next_back()
            .is_some_and(|(from, to)| *to > at && old.range(*from..at).next().is_some())
    })
}

/// Returns true if the lines have the same indentation and no brackets, and each has a word.
fn is_flat(lines: &[&[u8]]) -> bool {
    let indentation = |line: &[u8]| line.len() - line.trim_ascii_start().len();
    lines.iter().all(|line| {
        indentation(line) == indentation(lines[0])
            && line.iter().any(u8::is_ascii_alphanumeric)
            && !line.iter().any(|byte| b"[]{}<>".contains(byte))
    })
}
