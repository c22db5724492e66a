//! Text updates. Versions are diffed word by word, so that a merge never produces a word that neither side wrote.
//!
//! For example, changing `cat` to `car` replaces the whole word. Replacing only the `t` would merge with a concurrent
//! change from `cat` to `bat` as `bar`.

use std::ops::Range;

use automerge::ObjId;

use super::{WriteResult, Writer};
use crate::document::diff::{self, Hunk};
use crate::limits::SEQUENCE_DIFF_EDITS_MAX;

/// Start of the CJK scripts, which do not put spaces between words.
const CJK_START: char = '\u{2e80}';

impl Writer<'_, '_> {
    pub(super) fn change_text(&mut self, read: &[ObjId], current: &[ObjId], wanted: &str) -> WriteResult {
        let old: Vec<char> = self.base_view().text(read)?.chars().collect();
        let new: Vec<char> = wanted.chars().collect();
        if old == new {
            return Ok(());
        }
        let drift = self.drift(read, current)?;
        let present: Vec<char> = self.view().text(current)?.chars().collect();
        // Work backwards, so that earlier positions stay valid.
        let mut end = present.len();
        for hunk in hunks(&old, &new).into_iter().rev() {
            let gap = drift.gap(&hunk.old);
            let mut gone: Vec<usize> = drift.positions[hunk.old.clone()].iter().flatten().copied().collect();
            let declared: Vec<usize> = drift.declared.iter().copied().filter(|at| gap.contains(at)).collect();
            let mut inserted: String = new[hunk.new].iter().collect();
            if declared.iter().map(|at| present[*at]).eq(inserted.chars()) {
                // Another declarative write has already inserted the same text here.
                inserted.clear();
            } else if gone.len() < hunk.old.len() && !inserted.is_empty() {
                // Another write has since rewritten the same words. As for any other value, the later write wins.
                gone.extend(declared);
            }
            gone.retain(|at| (gap.start..end).contains(at));
            gone.sort_unstable();
            gone.dedup();
            for run in gone.chunk_by(|one, next| one + 1 == *next).rev() {
                self.splice(current, run[0]..run[0] + run.len(), "")?;
            }
            end = end.min(gap.start);
            self.splice(current, end..end, &inserted)?;
        }
        Ok(())
    }
}

/// Diffs two texts and returns character ranges. Lines are compared first, so that a new line is not pieced together
/// from old ones.
fn hunks(old: &[char], new: &[char]) -> Vec<Hunk> {
    let whole = Hunk { old: 0..old.len(), new: 0..new.len() };
    let lines = refine(old, new, &whole, |text, at| text[at - 1] == '\n');
    let lines: Vec<Hunk> = lines.iter().flat_map(|hunk| pair_lines(old, new, hunk)).collect();
    let words = |hunk| refine(old, new, hunk, |text, at| !is_in_word(text, at - 1) || !is_in_word(text, at));
    lines.iter().flat_map(words).collect()
}

/// Splits a hunk of lines, so that a line is compared with the one that starts with the same word.
fn pair_lines(old: &[char], new: &[char], hunk: &Hunk) -> Vec<Hunk> {
    let [(old_words, old_cuts), (new_words, new_cuts)] =
        [(old, &hunk.old), (new, &hunk.new)].map(|(text, range)| {
            let (mut words, mut cuts, mut end) = (Vec::new(), vec![range.start], range.start);
            for line in text[range.clone()].split_inclusive(|c| *c == '\n') {
                words.push(line.split(|c| c.is_whitespace() || *c == '=').find(|word| !word.is_empty()));
                end += line.len();
                cuts.push(end);
            }
            (words, cuts)
        });
    let last = Hunk { old: old_words.len()..old_words.len(), new: new_words.len()..new_words.len() };
    let (mut lines, mut done) = (Vec::new(), (0, 0));
    for unpaired in diff::hunks(&old_words, &new_words, SEQUENCE_DIFF_EDITS_MAX).into_iter().chain([last]) {
        lines.extend(
            (done.0..unpaired.old.start)
                .zip(done.1..)
                .map(|(from, to)| Hunk { old: from..from + 1, new: to..to + 1 }),
        );
        done = (unpaired.old.end, unpaired.new.end);
        lines.push(unpaired);
    }
    let in_characters = |Hunk { old, new }: Hunk| Hunk {
        old: old_cuts[old.start]..old_cuts[old.end],
        new: new_cuts[new.start]..new_cuts[new.end],
    };
    lines.into_iter().map(in_characters).collect()
}

/// Diffs the contents of a hunk in tokens delimited by `is_boundary`.
fn refine(old: &[char], new: &[char], hunk: &Hunk, is_boundary: fn(&[char], usize) -> bool) -> Vec<Hunk> {
    let cuts = |text: &[char], range: &Range<usize>| -> Vec<usize> {
        (range.start..=range.end)
            .filter(|at| *at == range.start || *at == range.end || is_boundary(text, *at))
            .collect()
    };
    let (old_cuts, new_cuts) = (cuts(old, &hunk.old), cuts(new, &hunk.new));
    let [old, new] = [(old, &old_cuts), (new, &new_cuts)]
        .map(|(text, cuts)| cuts.windows(2).map(|cut| &text[cut[0]..cut[1]]).collect::<Vec<_>>());
    let hunks = diff::hunks(&old, &new, SEQUENCE_DIFF_EDITS_MAX).into_iter();
    hunks
        .map(|Hunk { old, new }| Hunk {
            old: old_cuts[old.start]..old_cuts[old.end],
            new: new_cuts[new.start]..new_cuts[new.end],
        })
        .collect()
}

/// Returns true if the character is part of a word. Versions, addresses and times such as `1.2.3` and `10:30` are one
/// word.
fn is_in_word(text: &[char], at: usize) -> bool {
    let is_letter = |at: usize| text.get(at).is_some_and(|c| c.is_alphanumeric() && *c < CJK_START);
    is_letter(at)
        || (matches!(text[at], '.' | '-' | '_' | ':') && at > 0 && is_letter(at - 1) && is_letter(at + 1))
}
