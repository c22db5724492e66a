//! Detects merge conflicts inside a text or list. A *dispute* is a line, or a run of elements, on which concurrent
//! versions disagree.
//!
//! As in git, a dispute arises where versions are merged: at the current heads, and at each edit that follows several
//! versions. Those versions are compared once `replay` has joined their copies. A dispute therefore outlasts later
//! edits, until a `resolve` has seen it.
//!
//! `comparison` yields the regions in which two sides differ. `lines` and `runs` judge them. Only `lines` affects the
//! shown value, and only for changes that rewrite whole lines. See `docs/internals/decisions/0060-merge-rules.md`.

mod comparison;
mod lines;
mod runs;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use self::comparison::{Comparison, Sequence};
use self::lines::Losers;
use super::Scope;
use super::replay::Replayed;
use crate::document::index::{ActorRef, ChangeRef, Kind, ObjectRef};
use crate::document::tag::Settlement;

/// One disagreement between two sides.
pub(in crate::document) struct Dispute {
    pub(in crate::document) versions: [ChangeRef; 2],
    /// Each side's changes to the disputed elements, the latest last. Neither list is empty.
    pub(in crate::document) changes: [Vec<ChangeRef>; 2],
    pub(in crate::document) spans: Vec<Span>,
}

/// A disputed line or list element, by positions among all elements that the sequence has had.
pub(in crate::document) struct Span {
    pub(in crate::document) range: Range<usize>,
    /// The range with the adjacent characters that neither side knows. Other writers may have extended the line there.
    pub(in crate::document) reach: Range<usize>,
    /// The elements that each side shows.
    pub(in crate::document) shown: [Vec<usize>; 2],
}

#[derive(Default)]
pub(in crate::document) struct Findings {
    pub(in crate::document) disputes: Vec<Dispute>,
    /// The versions of each merge in which marked changes of whole lines met in one region, latest merge first.
    pub(in crate::document) overlaps: Vec<Vec<ChangeRef>>,
}

/// Hides the lines that lose a dispute at the current heads. If `lists` is set, also returns all disputes.
pub(super) fn settle(
    scope: &Scope<'_>,
    objects: &[ObjectRef],
    replayed: &mut Replayed,
    lists: bool,
) -> Findings {
    let index = scope.index;
    let is_text = objects.iter().any(|object| index.object(*object).kind == Kind::Text);
    let hides = is_text && replayed.compared.iter().any(|op| scope.is_in_whole_line(*op));
    if replayed.compared.is_empty() || !(lists || hides) {
        return Findings::default();
    }
    let edits = Edits::new(scope, replayed);
    let heads = edits.merged_by(None);
    if !lists && heads.len() < 2 {
        return Findings::default();
    }
    let sequence = Sequence::new(scope, replayed, is_text);
    let mut search = Search {
        losers: Losers::new(&sequence, &replayed.clashes),
        sequence: &sequence,
        visited: BTreeMap::new(),
        found: Findings::default(),
    };
    search.merge(&heads);
    let hidden = search.losers.finish();
    if lists {
        let is_open = |versions: &Vec<ChangeRef>| {
            let mut makers = objects.iter().map(|object| scope.short_id(index.object(*object).maker));
            versions.len() > 1 && !makers.any(|maker| scope.is_settled(Settlement::Sequence(maker), versions))
        };
        let merges = edits.ordered.iter().rev().map(|edit| edits.merged_by(Some(*edit)));
        let clashes = replayed.clashes.iter().map(|clash| clash.changes.to_vec());
        merges.chain(clashes).filter(is_open).for_each(|versions| search.merge(&versions));
    }
    let mut found = search.found;
    found.overlaps.dedup();
    replayed.is_partial |= !sequence.spend(0);
    hidden.into_iter().for_each(|at| replayed.groups[at].is_loser = true);
    found
}

/// The changes whose operations were compared.
struct Edits<'a> {
    scope: &'a Scope<'a>,
    ordered: Vec<ChangeRef>,
    by_actor: BTreeMap<ActorRef, Vec<ChangeRef>>,
}

impl<'a> Edits<'a> {
    fn new(scope: &'a Scope<'a>, replayed: &Replayed) -> Self {
        let mut ordered =
            Vec::from_iter(BTreeSet::from_iter(replayed.compared.iter().map(|op| scope.change(*op))));
        ordered.sort_by_key(|change| scope.index.rank(*change));
        let mut by_actor = BTreeMap::<_, Vec<_>>::new();
        ordered
            .iter()
            .for_each(|change| by_actor.entry(scope.index.node(*change).actor).or_default().push(*change));
        Self { scope, ordered, by_actor }
    }

    /// The latest versions before an edit, or else of all, highest rank first.
    fn merged_by(&self, edit: Option<ChangeRef>) -> Vec<ChangeRef> {
        let is_before =
            |other: &ChangeRef| edit.is_none_or(|edit| *other != edit && self.scope.has_seen(edit, *other));
        let last =
            self.by_actor.values().filter_map(|changes| changes[..changes.partition_point(is_before)].last());
        let mut versions = self.scope.latest(last.copied().collect());
        versions.sort_by_key(|change| std::cmp::Reverse(self.scope.index.rank(*change)));
        versions
    }
}

struct Search<'a> {
    sequence: &'a Sequence<'a>,
    losers: Losers<'a>,
    /// The compared pairs, each with true if they differ.
    visited: BTreeMap<[ChangeRef; 2], bool>,
    found: Findings,
}

impl Search<'_> {
    /// Compares concurrent versions in pairs. Of equal versions, only one meets the others.
    fn merge(&mut self, versions: &[ChangeRef]) {
        let mut distinct = Vec::new();
        for version in versions {
            if distinct
                .iter()
                .all(|other| self.sequence.spend(1) && self.compare([*other, *version], versions))
            {
                distinct.push(*version);
            }
        }
    }

    /// Returns true if two of the versions of a merge differ.
    fn compare(&mut self, versions: [ChangeRef; 2], merge: &[ChangeRef]) -> bool {
        *self.visited.entry([versions[0].min(versions[1]), versions[0].max(versions[1])]).or_insert_with(
            || {
                let comparison = Comparison::new(self.sequence, versions);
                let Some(regions) = comparison.regions() else { return true };
                if self.sequence.is_text
                    && comparison.has_only_marked_lines()
                    && regions.iter().any(|items| lines::is_edited_by_both(items))
                {
                    self.found.overlaps.push(merge.to_vec());
                }
                self.found.disputes.extend(match self.sequence.is_text {
                    true => lines::disputes(&comparison, &regions, &mut self.losers),
                    false => runs::disputes(&comparison, &regions),
                });
                !regions.is_empty()
            },
        )
    }
}
