//! Line-based merge of a text: finds the lines on which two concurrent versions disagree, and decides which side's are
//! shown.
//!
//! A region is split into lines wherever both sides and their common ancestor, the base, are at the start of one. Lines
//! form a *block* if one side removed them all, or if they were inserted at one place. A block that both sides changed
//! is disputed.
//!
//! Different insertions are both shown. Otherwise the loser's characters are hidden, until the next edit deletes them.
//! Removed characters cannot be shown again, so a side can win only if it shows nothing that the other removed.
//!
//! An `Item` is one character, with each side's own last operation on it. A change rewrites either whole lines or
//! words. Clashes between rewrites of words are decided before this merge.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::comparison::{Comparison, Item, Sequence, Status, contents, has};
use super::{Dispute, Span};
use crate::document::merge::replay::Clash;

/// The characters that have lost so far, by position.
pub(super) struct Losers<'a> {
    sequence: &'a Sequence<'a>,
    hidden: BTreeSet<usize>,
    /// Those that lost a clash of words.
    clashed: BTreeSet<usize>,
    /// Set after the current heads. The losers of earlier merges are deleted already.
    is_finished: bool,
}

impl<'a> Losers<'a> {
    pub(super) fn new(sequence: &'a Sequence<'a>, clashes: &[Clash]) -> Self {
        let clashed =
            clashes.iter().flat_map(|clash| &clash.insertions[1]).filter_map(|op| sequence.position(*op));
        Self { sequence, hidden: BTreeSet::new(), clashed: clashed.collect(), is_finished: false }
    }

    /// Stops hiding, and returns what is hidden.
    pub(super) fn finish(&mut self) -> BTreeSet<usize> {
        self.is_finished = true;
        self.hidden.clone()
    }

    fn is_gone(&self, item: &Item) -> bool {
        let group = &self.sequence.groups[item.at];
        self.hidden.contains(&item.at)
            || group.is_loser
            || group.ops.iter().any(|op| !self.sequence.scope.index.op(*op).insert)
    }

    fn hide(&mut self, items: &[Item], side: usize) {
        self.hidden.extend(added(items, side).map(|item| item.at));
    }

    /// Returns true if losers among these items are hidden. Stored histories without whole lines keep their values.
    fn may_hide(&self, items: &[Item]) -> bool {
        !self.is_finished
            && items
                .iter()
                .flat_map(|item| item.ops)
                .flatten()
                .any(|op| self.sequence.scope.is_in_whole_line(op))
    }

    /// Returns true if hiding the other side would leave exactly this one. A side that has lost to a third cannot win.
    fn can_win(&self, items: &[Item], side: usize) -> bool {
        !has(items, Status::Removed(1 - side)) && !added(items, side).any(|item| self.is_gone(item))
    }

    fn has_won(&self, items: &[Item], side: usize) -> bool {
        !has(items, Status::Removed(1 - side)) && added(items, 1 - side).all(|item| self.is_gone(item))
    }

    /// The side with the better claim. Edits of other lines do not affect it.
    fn stronger(&self, items: &[Item], preferred: Option<usize>) -> usize {
        let scope = self.sequence.scope;
        let strength = |side: usize| {
            let changes = items.iter().filter_map(|item| item.ops[side]).map(|op| scope.change(op));
            let rank = changes.map(|change| scope.index.rank(change)).max();
            let removes = contents(items, side).next().is_none();
            // The criteria are in order of priority. Rank, which orders changes alike on every node, breaks a tie.
            (self.can_win(items, side), !restores(items, side), removes, preferred == Some(side), rank)
        };
        usize::from(strength(1) > strength(0))
    }

    /// Hides the loser of a block. If neither side can win, both keep their whole lines.
    fn decide(&mut self, block: &[Item], preferred: Option<usize>) {
        let winner = self.stronger(block, preferred);
        if self.can_win(block, winner) {
            return self.hide(block, 1 - winner);
        }
        for side in 0..2 {
            for line in lines_of(block, |item| item.is_shown_by(side)) {
                if has(&line, Status::Removed(1 - side)) {
                    self.hide(&line, side);
                }
            }
        }
        if !is_ungarbled(block, |item| !self.is_gone(item)) {
            self.hide(block, 1 - winner);
        }
    }
}

pub(super) fn disputes(
    comparison: &Comparison<'_>,
    regions: &[Vec<Item>],
    losers: &mut Losers<'_>,
) -> Vec<Dispute> {
    let mut found = Vec::new();
    for items in regions {
        // The same insertion can sit at two positions, such as `} b {` before a closing brace and `b { }` after it.
        // `later` is the side whose insertion comes second.
        for (later, both) in comparison.shifted_insertions(items) {
            if added(&both, later).any(is_in_word) {
                if losers.may_hide(&both) && losers.can_win(&both, 1 - later) {
                    losers.hide(&both, later);
                }
                found.extend(
                    (!losers.has_won(&both, 1 - later)).then(|| comparison.dispute(&both, Span::each(&both))),
                );
            }
        }
        if is_edited_by_both(items) {
            found.extend(Region::new(comparison, items).disputes(losers));
        }
    }
    // The sides may have matched a repeated line differently, and so put a new one on both sides of it.
    for pair in regions.windows(2).filter(|pair| pair.iter().any(|items| is_edited_by_both(items))) {
        let Some((last, rest)) = pair[0].split_last() else { continue };
        if last.at == pair[1][0].at {
            let items = &[rest, &pair[1]].concat();
            let region = Region::new(comparison, items);
            found.extend(region.doubled(&region.blocks(), Some(rest.len()), losers));
        }
    }
    found
}

pub(super) fn is_edited_by_both(items: &[Item]) -> bool {
    (0..2).all(|side| items.iter().any(|item| item.ops[side].is_some()))
}

/// A range of a region's lines.
type Block = Range<usize>;

struct Region<'a> {
    comparison: &'a Comparison<'a>,
    items: &'a [Item],
    lines: Vec<Range<usize>>,
}

impl<'a> Region<'a> {
    fn new(comparison: &'a Comparison<'a>, items: &'a [Item]) -> Self {
        let mut ops = items.iter().flat_map(|item| item.ops).flatten();
        let is_marked = ops.any(|op| comparison.sequence.scope.is_in_marked_line(op));
        Self { comparison, items, lines: cut_into_lines(items, is_marked) }
    }

    fn disputes(&self, losers: &mut Losers<'_>) -> Vec<Dispute> {
        let may_hide = losers.may_hide(self.items);
        let mut found = Vec::new();
        // The sides may have reached the same lines by different steps.
        if self.is_equal(self.items) {
            let winner = losers.stronger(self.items, None);
            if may_hide && losers.can_win(self.items, winner) {
                losers.hide(self.items, 1 - winner);
            }
            if (0..2).any(|side| losers.has_won(self.items, side)) {
                return found;
            }
            found.push(self.dispute(&(0..self.lines.len())));
        }
        let blocks = self.blocks();
        let has_clashed = |block: &Block| {
            self.of(block).iter().any(|item| item.is_added() && losers.clashed.contains(&item.at))
        };
        let disputed =
            Vec::from_iter(blocks.iter().filter(|block| self.is_disputed(block) || has_clashed(block)));
        // If only one side can win some block, it wins the adjacent ones too.
        let must_win =
            [0, 1].map(|side| disputed.iter().any(|block| has(self.of(block), Status::Removed(side))));
        let preferred = (must_win[0] != must_win[1]).then_some(usize::from(must_win[1]));
        for block in disputed {
            let items = self.of(block);
            let is_equal = self.is_equal(items);
            if may_hide && (is_equal || !only_inserts_lines(items)) {
                losers.decide(items, preferred);
            }
            // No edit is lost if one side has won, and the other wrote the same lines or only restored the base's.
            if !(0..2).any(|side| (is_equal || restores(items, 1 - side)) && losers.has_won(items, side)) {
                found.push(self.dispute(block));
            }
        }
        found.extend(self.doubled(&blocks, None, losers));
        if (0..2).any(|side| self.brings_back_removed(side, losers)) {
            found.push(self.dispute(&(0..self.lines.len())));
        }
        found
    }

    /// Returns true if a marked change has put back a line that its side had removed, and that the other side removed too.
    fn brings_back_removed(&self, side: usize, losers: &Losers<'_>) -> bool {
        let scope = self.comparison.sequence.scope;
        let base = lines_of(self.items, |item| !item.is_added() && (!item.is_copy || item.ends_line()));
        let is_removed = |line: &&Vec<Item>| {
            line.iter().any(|item| item.status == Status::RemovedByBoth && is_in_word(item))
        };
        let mut removed = BTreeSet::from_iter(base.iter().filter(is_removed).map(|line| text(line)));
        for line in lines_of(self.items, |item| item.is_shown_by(1 - side)) {
            removed.remove(&text(&line));
        }
        let is_new = |item: &Item| {
            is_in_word(item)
                && !losers.is_gone(item)
                && item.ops[side].is_some_and(|op| scope.is_in_marked_line(op))
        };
        lines_of(self.items, |item| item.is_shown_by(side))
            .iter()
            .any(|line| added(line, side).any(is_new) && removed.contains(&text(line)))
    }

    fn of(&self, block: &Block) -> &[Item] {
        &self.items[self.lines[block.start].start..self.lines[block.end - 1].end]
    }

    fn is_equal(&self, items: &[Item]) -> bool {
        contents(items, 0).eq(contents(items, 1)) && !self.comparison.adds_explicitly(items)
    }

    fn blocks(&self) -> Vec<Block> {
        let line = |at: usize| &self.items[self.lines[at].clone()];
        let is_removed = |at: usize, side: usize| {
            let mut old = line(at).iter().filter(|item| !item.is_added());
            old.clone().all(|item| !item.is_shown_by(side))
                && (old.any(Item::ends_line) || !has(line(at), Status::Added(side)))
        };
        let mut blocks = Vec::<Block>::new();
        for at in (0..self.lines.len()).filter(|at| !line(*at).iter().all(Item::is_added)) {
            match blocks.last_mut() {
                Some(last) if (0..2).any(|side| is_removed(last.end - 1, side) && is_removed(at, side)) => {
                    last.end = at + 1
                }
                last => {
                    let inserted = last.map_or(0, |last| last.end)..at;
                    blocks.extend([inserted, at..at + 1]);
                }
            }
        }
        blocks.push(blocks.last().map_or(0, |last| last.end)..self.lines.len());
        blocks.retain(|block| !block.is_empty());
        blocks
    }

    fn is_disputed(&self, block: &Block) -> bool {
        let items = self.of(block);
        (0..2).all(|side| {
            items.iter().any(|item| item.is_changed_by(side)) || self.removes_rewritten(block, side)
        }) && !items.iter().flat_map(|item| item.ops).flatten().all(|op| self.comparison.is_explicit(op))
            && !(self.comparison.adds_explicitly(items) && only_inserts_lines(items))
    }

    /// Returns true if a side removed a line that the other replaced, or words of a line that the other changed.
    fn removes_rewritten(&self, block: &Block, side: usize) -> bool {
        let mut lines = self.lines[block.clone()].iter().map(|line| &self.items[line.clone()]);
        let is_replaced =
            lines.clone().any(|line| has(line, Status::Added(1 - side)) && !line.iter().all(Item::is_added));
        let is_removal = |line: &[Item]| {
            let mut removals = line
                .iter()
                .filter(|item| item.status == Status::RemovedByBoth)
                .filter_map(|item| item.ops[side]);
            match contents(line, side).next() {
                None => is_replaced && removals.next().is_some(),
                // A change that rewrites whole lines removes part of one only to delete a loser.
                Some(_) => removals.any(|op| !self.comparison.sequence.scope.is_in_whole_line(op)),
            }
        };
        let items = self.of(block);
        items.iter().any(|item| item.is_changed_by(1 - side))
            && !items.iter().any(|item| item.is_copy && item.is_shown_by(side))
            && lines.any(is_removal)
    }

    /// Finds the lines that both sides wrote in different blocks. Hides an insertion if the other side has all of it.
    /// With `across`, the blocks must lie on both sides of that item.
    fn doubled(&self, blocks: &[Block], across: Option<usize>, losers: &mut Losers<'_>) -> Vec<Dispute> {
        let mut written = [BTreeMap::new(), BTreeMap::new()];
        for (rank, block) in blocks.iter().enumerate() {
            for (side, written) in written.iter_mut().enumerate() {
                let lines = lines_of(self.of(block), |item| item.is_shown_by(side));
                let is_new = |line: &&Vec<Item>| {
                    added(line, side).any(is_in_word) && !self.comparison.adds_explicitly(line)
                };
                written.extend(lines.iter().filter(is_new).map(|line| (text(line), rank)));
            }
        }
        let pairs = written[0].iter().filter_map(|(line, one)| Some([*one, *written[1].get(line)?]));
        let dispute = |ranks: [usize; 2]| {
            let items = ranks.map(|rank| self.of(&blocks[rank]));
            let lines = [0, 1].map(|side| {
                Vec::from_iter(
                    lines_of(items[side], |item| item.is_shown_by(side)).iter().map(|line| text(line)),
                )
            });
            for side in 0..2 {
                if items[side].iter().all(Item::is_added)
                    && (lines[1 - side].starts_with(&lines[side]) || lines[1 - side].ends_with(&lines[side]))
                    && losers.may_hide(items[side])
                    && losers.can_win(items[1 - side], 1 - side)
                {
                    losers.hide(items[side], side);
                }
            }
            self.comparison
                .dispute(&items.concat(), ranks.iter().flat_map(|rank| self.spans(&blocks[*rank])).collect())
        };
        let part =
            |rank: usize| across.map_or(rank, |at| usize::from(self.lines[blocks[rank].start].start > at));
        BTreeSet::from_iter(pairs.filter(|[one, other]| part(*one) != part(*other)))
            .into_iter()
            .map(dispute)
            .collect()
    }

    fn dispute(&self, block: &Block) -> Dispute {
        self.comparison.dispute(self.of(block), self.spans(block))
    }

    fn spans(&self, block: &Block) -> Vec<Span> {
        let span = |line: &Range<usize>| {
            let mut span = Span::of(&self.items[line.clone()]);
            let previous = self.items[..line.start].last();
            if previous.is_none_or(Item::ends_line) {
                span.reach.start = previous.map_or(0, |item| item.at + 1);
            }
            if !self.items[line.end - 1].ends_line() {
                span.reach.end =
                    self.items.get(line.end).map_or(self.comparison.sequence.groups.len(), |item| item.at);
            }
            span
        };
        let differs =
            |line: &&Range<usize>| self.items[(*line).clone()].iter().any(|item| item.status != Status::Kept);
        self.lines[block.clone()].iter().filter(differs).map(span).collect()
    }
}

fn cut_into_lines(items: &[Item], is_marked: bool) -> Vec<Range<usize>> {
    let last_shown = [0, 1].map(|side| items.iter().rposition(|item| item.is_shown_by(side)));
    let mut cuts = vec![0];
    // For each side and for the base, whether it is inside a line.
    let mut is_inside = [false; 3];
    let mut has_ended = false;
    for (at, item) in items.iter().enumerate() {
        // If one side ends without a newline, the other's further lines are no part of that last line.
        if let Some(ended) = (0..2).find(|side| last_shown[*side] < Some(at) && item.is_shown_by(1 - side))
            && item.ends_line()
            && is_inside[..2] == [true; 2]
            && !std::mem::replace(&mut has_ended, true)
        {
            let line = &items[cuts[cuts.len() - 1]..at];
            let is_shared =
                (0..2).all(|side| has(line, Status::Added(side))) || added(line, ended).any(Item::ends_line);
            // If neither side can win the line, it disappears, and this newline must go with it.
            let may_vanish = is_marked && (0..2).all(|side| has(line, Status::Removed(side)));
            cuts.extend((!is_shared && !may_vanish).then_some(at));
        }
        for (is_inside, has_item) in
            is_inside.iter_mut().zip([item.is_shown_by(0), item.is_shown_by(1), !item.is_added()])
        {
            if has_item {
                *is_inside = !item.ends_line();
            }
        }
        cuts.extend((is_inside == [false; 3] || at + 1 == items.len()).then_some(at + 1));
    }
    cuts.windows(2).map(|cut| cut[0]..cut[1]).collect()
}

fn added(items: &[Item], side: usize) -> impl Iterator<Item = &Item> {
    items.iter().filter(move |item| item.status == Status::Added(side))
}

fn is_in_word(item: &Item) -> bool {
    item.byte.is_ascii_alphanumeric()
}

fn lines_of(items: &[Item], is_shown: impl Fn(&Item) -> bool) -> Vec<Vec<Item>> {
    Vec::from_iter(items.iter().copied().filter(is_shown))
        .split_inclusive(Item::ends_line)
        .map(<[_]>::to_vec)
        .collect()
}

fn text(line: &[Item]) -> Vec<u64> {
    line.iter().filter(|item| !item.ends_line()).map(|item| item.content).collect()
}

/// Returns true if a side has only written the base's lines again, as an undo does.
fn restores(items: &[Item], side: usize) -> bool {
    has(items, Status::Added(side))
        && contents(items, side).eq(items.iter().filter(|item| !item.is_added()).map(|item| item.content))
}

/// Returns true if the selected characters form only lines that a side has.
fn is_ungarbled(items: &[Item], is_shown: impl Fn(&Item) -> bool) -> bool {
    let known = (0..2).flat_map(|side| lines_of(items, |item| item.is_shown_by(side)));
    let known = BTreeSet::from_iter(known.map(|line| text(&line)));
    lines_of(items, is_shown).iter().all(|line| known.contains(&text(line)))
}

fn only_inserts_lines(items: &[Item]) -> bool {
    items.iter().all(|item| item.is_added() || item.status == Status::Kept) && is_ungarbled(items, |_| true)
}
