//! Pairs up the equal values that two sides inserted into one gap. Values are given as digests, and each pair holds an
//! index into either side. See `replay` for the terms.

use std::collections::{BTreeMap, VecDeque};

use crate::chunk::{Action, Scalar};
use crate::document::digest;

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
