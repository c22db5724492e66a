//! Writes a new version of a text as a diff. A changed line is rewritten whole, so that a merge shows only lines that
//! some writer wrote.
//!
//! There are two exceptions, in which only the changed words are rewritten: a text that users splice, and a very long
//! line. Concurrent edits of one line may then blend, which is reported as a conflict.

use std::ops::Range;

use automerge::ObjId;
use automerge::transaction::Transactable as _;

use super::{WriteError, WriteResult, Writer, lines};
use crate::base::limits::SEQUENCE_DIFF_EDITS_MAX;
use crate::document::diff::{self, Hunk};
use crate::document::tag::Intent;

/// Characters of the longest line that is rewritten whole. Each takes two operations.
const LINE_CHARS_MAX: usize = 4_096;
/// Start of the CJK scripts, which do not put spaces between words.
const CJK_START: char = '\u{2e80}';

/// A text after a write, so that a script with many hunks reads it once.
pub(in crate::document) struct KnownText {
    texts: Vec<ObjId>,
    characters: Vec<char>,
    /// The transaction's operations at that time. Any further one may have changed the text.
    operations: usize,
}

impl Writer<'_, '_> {
    /// Applies the difference between the text that the client `read` and `wanted` to the `current` text.
    pub(super) fn change_text(&mut self, read: &[ObjId], current: &[ObjId], wanted: &str) -> WriteResult {
        let old: Vec<char> = self.base_view().text(read)?.chars().collect();
        let new: Vec<char> = wanted.chars().collect();
        if old == new {
            return Ok(());
        }
        // The drift has the present position of each character that the client read, and of those that declarative
        // writes have added since. A hunk's gap is the present range between its neighbours.
        let drift = self.drift(read, current)?;
        let present: Vec<char> = self.view().text(current)?.chars().collect();
        // Work backwards, so that earlier positions stay valid.
        let mut end = present.len();
        let whole_lines = self.whole_lines && !self.is_spliced(current)?;
        let hunks = hunks(&old, &new, whole_lines);
        if self.base.is_none() {
            self.charge_bytes(0, hunks.iter().map(|(hunk, _)| hunk.old.len() + hunk.new.len()).sum())?;
        }
        for (hunk, is_whole) in hunks.into_iter().rev() {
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
            // The lines are replaced in one piece only if nothing in the gap must stay, and no later hunk has changed
            // it.
            if is_whole && gap.end <= end && gone.len() == gap.len() {
                end = gap.start;
                self.replace_lines(current, &present, gap, &inserted)?;
                continue;
            }
            for run in gone.chunk_by(|one, next| one + 1 == *next).rev() {
                self.splice(current, run[0]..run[0] + run.len(), "")?;
            }
            end = end.min(gap.start);
            self.splice(current, end..end, &inserted)?;
        }
        Ok(())
    }

    /// Returns true if the text shows characters from a splice.
    fn is_spliced(&self, texts: &[ObjId]) -> Result<bool, WriteError> {
        let scope = self.scope;
        let is_splice = |op| scope.intent(op) == Intent::Explicit && !scope.is_initial(op);
        let mut ops =
            texts.iter().filter_map(|id| scope.object(id)).flat_map(|text| scope.index.ops_in(text));
        Ok(ops.any(is_splice) && self.view().insertions(texts)?.into_iter().flatten().any(is_splice))
    }

    /// Replaces exactly these characters. Unless the edit is explicit, whole lines merge like those of a new version.
    pub(in crate::document) fn replace_text(
        &mut self,
        texts: &[ObjId],
        gone: Range<usize>,
        inserted: &str,
    ) -> WriteResult {
        if !self.whole_lines || !matches!(self.tag.intent, Intent::Set | Intent::Add) {
            return self.splice(texts, gone, inserted);
        }
        let mut characters = match self.last_text.take() {
            Some(known) if known.texts == texts && known.operations == self.tx.pending_ops() => {
                known.characters
            }
            _ => Vec::from_iter(self.view().text(texts)?.chars()),
        };
        self.replace_by_lines(texts, &characters, gone.clone(), inserted)?;
        characters.splice(gone, inserted.chars());
        self.last_text =
            Some(KnownText { texts: texts.to_vec(), characters, operations: self.tx.pending_ops() });
        Ok(())
    }

    fn replace_by_lines(
        &mut self,
        texts: &[ObjId],
        present: &[char],
        gone: Range<usize>,
        inserted: &str,
    ) -> WriteResult {
        let is_boundary =
            |at: usize| at == 0 || present[at - 1] == '\n' || present.get(at).is_none_or(|c| *c == '\n');
        if !is_boundary(gone.start) || !is_boundary(gone.end) {
            return self.splice(texts, gone, inserted);
        }
        // The last line may keep its newline.
        let last = gone.clone().rfind(|at| present[*at] == '\n').map_or(gone.start, |at| at + 1);
        let (lines, content) = inserted.split_at(inserted.rfind('\n').map_or(0, |at| at + 1));
        if last == gone.end || content.is_empty() {
            return self.replace_lines(texts, present, gone, inserted);
        }
        self.replace_lines(texts, present, last..gone.end, content)?;
        self.replace_lines(texts, present, gone.start..last, lines)
    }

    /// Inserts inside the first line that it removes, so that concurrent insertions around that line keep their order.
    fn replace_lines(
        &mut self,
        texts: &[ObjId],
        present: &[char],
        gone: Range<usize>,
        inserted: &str,
    ) -> WriteResult {
        self.tag.whole_lines = true;
        let Some(first) = gone.clone().find(|at| present[*at] != '\n') else {
            return self.splice(texts, gone, inserted);
        };
        let line_end = (first..present.len()).find(|at| present[*at] == '\n');
        let anchor = line_end.unwrap_or(first + 1).min(gone.end);
        self.splice(texts, anchor..gone.end, inserted)?;
        self.splice(texts, gone.start..anchor, "")
    }
}

/// Diffs two texts. Returns ranges of characters, each with true if it rewrites whole lines.
fn hunks(old: &[char], new: &[char], whole_lines: bool) -> Vec<(Hunk, bool)> {
    let mut found = Vec::new();
    for hunk in lines::hunks(old, new) {
        let is_long = old[hunk.old.clone()].split(|c| *c == '\n').any(|line| line.len() > LINE_CHARS_MAX);
        if whole_lines && (!is_long || hunk.new.is_empty()) {
            found.push((hunk, true));
        } else {
            found.extend(words(old, new, &hunk).into_iter().map(|hunk| (hunk, false)));
        }
    }
    found
}

/// Diffs the contents of a hunk by word. By character, `cat` to `car` and `cat` to `bat` would merge as `bar`.
fn words(old: &[char], new: &[char], hunk: &Hunk) -> Vec<Hunk> {
    let is_boundary = |text: &[char], at: usize| !is_in_word(text, at - 1) || !is_in_word(text, at);
    let cuts = |text: &[char], range: &Range<usize>| -> Vec<usize> {
        (range.start..=range.end)
            .filter(|at| *at == range.start || *at == range.end || is_boundary(text, *at))
            .collect()
    };
    let old_cuts = cuts(old, &hunk.old);
    let new_cuts = cuts(new, &hunk.new);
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
