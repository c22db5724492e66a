//! Diffs two texts by line, and pairs each changed line with the line that it replaces.
//!
//! A paired line keeps its newline, which identifies it in a merge. Lines without a partner are inserted, removed or
//! replaced as a block, with their newlines.

use std::ops::Range;

use crate::document::diff::{self, Hunk};

/// Most pairs of lines that are compared in one hunk. Larger hunks are paired by their lines' first words.
const COMPARED_MAX: usize = 40_000;
/// The least [`similarity`] of a line and its replacement.
const SIMILARITY_MIN: usize = 40;

/// Returns the hunks in order, as ranges of characters.
pub(super) fn hunks(old: &[char], new: &[char]) -> Vec<Hunk> {
    let [old, new] = [old, new].map(|text| Vec::from_iter(text.split_inclusive(|c| *c == '\n')));
    let [old_starts, new_starts] = [&old, &new].map(|lines| {
        let mut starts = vec![0];
        lines.iter().for_each(|line| starts.push(starts[starts.len() - 1] + line.len()));
        starts
    });
    let mut found = Vec::new();
    for lines in diff::lines(&old, &new).iter().flat_map(|hunk| split(&old, &new, hunk)) {
        let mut rest = Hunk {
            old: old_starts[lines.old.start]..old_starts[lines.old.end],
            new: new_starts[lines.new.start]..new_starts[lines.new.end],
        };
        if let ([from], [to]) = (&old[lines.old], &new[lines.new]) {
            let [before, after] = [from, to].map(|line| content(line));
            if before == after || !(before.is_empty() || after.is_empty()) {
                let replaced =
                    Hunk { old: take(&mut rest.old, before.len()), new: take(&mut rest.new, after.len()) };
                found.extend((before != after).then_some(replaced));
                if rest.old.len() == rest.new.len() {
                    continue;
                }
            }
        }
        match found.last_mut() {
            // A final newline and the lines after it are one insertion, which no other can split.
            Some(last) if last.old.is_empty() && last.old == rest.old => last.new.end = rest.new.end,
            _ => found.push(rest),
        }
    }
    found
}

/// Removes the start of a range, and returns it.
fn take(range: &mut Range<usize>, count: usize) -> Range<usize> {
    range.start += count;
    range.start - count..range.start
}

fn content(line: &[char]) -> &[char] {
    line.strip_suffix(&['\n']).unwrap_or(line)
}

/// Splits a hunk of lines into pairs and blocks. Dissimilar lines are paired by position if their numbers are equal.
fn split(old: &[&[char]], new: &[&[char]], hunk: &Hunk) -> Vec<Hunk> {
    let single = |(from, to): (usize, usize)| Hunk { old: from..from + 1, new: to..to + 1 };
    let pairs = pair(&old[hunk.old.clone()], &new[hunk.new.clone()]).into_iter();
    let pairs = pairs.map(|(from, to)| (hunk.old.start + from, hunk.new.start + to));
    let mut parts = Vec::new();
    let mut done = (hunk.old.start, hunk.new.start);
    for (from, to) in pairs.chain([(hunk.old.end, hunk.new.end)]) {
        if from - done.0 == to - done.1 {
            parts.extend((done.0..from).zip(done.1..).map(single));
        } else {
            parts.push(Hunk { old: done.0..from, new: done.1..to });
        }
        parts.extend((from < hunk.old.end).then(|| single((from, to))));
        done = (from + 1, to + 1);
    }
    parts
}

/// The ordered pairs of lines with the greatest total similarity.
fn pair(old: &[&[char]], new: &[&[char]]) -> Vec<(usize, usize)> {
    if old.len().saturating_mul(new.len()) > COMPARED_MAX {
        let [old, new] = [old, new].map(|lines| Vec::from_iter(lines.iter().map(|line| first_word(line))));
        return diff::matches(&old, &new);
    }
    // The best total for the lines from each pair of positions on.
    let mut best = vec![vec![0; new.len() + 1]; old.len() + 1];
    let paired = |best: &[Vec<usize>], from: usize, to: usize| {
        let score = similarity(old[from], new[to]);
        (score >= SIMILARITY_MIN).then(|| score + best[from + 1][to + 1])
    };
    for from in (0..old.len()).rev() {
        for to in (0..new.len()).rev() {
            best[from][to] =
                paired(&best, from, to).unwrap_or(0).max(best[from + 1][to]).max(best[from][to + 1]);
        }
    }
    let mut pairs = Vec::new();
    let [mut from, mut to] = [0; 2];
    while best[from][to] > 0 {
        if paired(&best, from, to) == Some(best[from][to]) {
            pairs.push((from, to));
            from += 1;
            to += 1;
        } else if best[from][to] == best[from + 1][to] {
            from += 1;
        } else {
            to += 1;
        }
    }
    pairs
}

/// The percentage of the longer line that is a common prefix or suffix, plus 100 for the same first word.
fn similarity(old: &[char], new: &[char]) -> usize {
    let [old, new] =
        [old, new].map(|line| content(&line[line.iter().take_while(|c| c.is_whitespace()).count()..]));
    let is_equal = |(one, other): &(&char, &char)| one == other;
    let prefix = old.iter().zip(new).take_while(is_equal).count();
    let suffix = old[prefix..].iter().rev().zip(new[prefix..].iter().rev()).take_while(is_equal).count();
    let has_same_key = first_word(old).is_some_and(|word| first_word(new) == Some(word));
    100 * (prefix + suffix) / old.len().max(new.len()).max(1) + 100 * usize::from(has_same_key)
}

fn first_word(line: &[char]) -> Option<&[char]> {
    line.split(|c| !c.is_alphanumeric() && !matches!(c, '_' | '-' | '.'))
        .find(|word| word.iter().any(|c| c.is_alphanumeric()))
}
