//! Reports the conflicts of a list or text as a whole, such as an edit to an element that was concurrently removed.
//!
//! A removed element has no position to point at, so its conflict is reported at the list. Each *alternative* is a
//! whole list or text, which can be passed to `resolve` unchanged:
//!
//! ```text
//! start   [{"id": 1}, {"id": 2}]
//! A       removes the first record
//! B       sets "admin" in the first record
//! result  [{"id": 2}]    with the alternative [{"id": 1, "admin": true}, {"id": 2}]
//! ```
//!
//! There is no move operation. A *move* is a removal together with the insertion of the same record elsewhere.
//!
//! An element has one place for each of its copies.

use std::collections::{BTreeMap, BTreeSet};

use automerge::{ObjId, ReadDoc};

use super::exchange::{Exchange, Shown};
use super::lost::Lost;
use crate::document::digest;
use crate::document::index::{ChangeRef, Clock, Effect, OpRef};
use crate::document::json::Json;
use crate::document::merge::{Dispute, Element, FullLayout};
use crate::document::read::{Crashed, Node, View};
use crate::document::record;
use crate::document::tag::{Intent, Settlement};

/// Maximum number of removed elements per list to compare with the visible ones. Beyond it, lost edits are listed
/// without the comparison, and moves are not recognised.
const COMPARED_MAX: usize = 1_000;
/// Number of latest overlapping merges that are checked for garbled lines. Each takes a replay for each version.
const CHECKED_MERGES_MAX: usize = 8;

/// An alternative to the visible list or text.
pub(in crate::document) struct Alternative {
    /// The change that the alternative comes from.
    pub(super) change: ChangeRef,
    /// The change that it lost to.
    pub(super) winner: ChangeRef,
    proposal: Proposal,
}

impl Alternative {
    /// One for each of several concurrent versions.
    fn versions(changes: &[ChangeRef]) -> impl Iterator<Item = Self> {
        changes.iter().zip(changes.iter().cycle().skip(1)).map(|(&change, &winner)| Self {
            change,
            winner,
            proposal: Proposal::Version,
        })
    }
}

/// The list or text whose alternatives are listed.
#[derive(Clone, Copy)]
struct Listing<'a> {
    node: &'a Node,
    shown: &'a Json,
    /// As [`FullLayout::is_partial`].
    is_partial: bool,
    lists_all: bool,
}

/// The edit that turns the visible list or text into an alternative.
enum Proposal {
    /// Restore a removed element at this position.
    Insert(usize, Node),
    /// Give a moved element the edits made at its old position.
    Replace(usize, Node),
    /// Remove an element that was concurrently removed or written elsewhere.
    Remove(usize),
    /// Use one side of the disputed lines or runs.
    Exchange(Exchange),
    /// Use the whole version as of the change.
    Version,
}

/// The unresolved conflicts of one list or text.
#[derive(Default)]
pub(in crate::document) struct SequenceConflicts {
    pub(in crate::document) alternatives: Vec<Alternative>,
    /// Lost values at the visible elements, by position.
    pub(in crate::document) lost: BTreeMap<usize, Vec<Lost>>,
    /// True if an alternative is not listed only because it equals what is shown.
    pub(in crate::document) has_dormant: bool,
}

impl<R: ReadDoc> View<'_, R> {
    /// Returns the unresolved conflicts of a list or text; none for other values. Comparing a whole version takes a
    /// replay, so that stops at the first alternative unless `lists_all` is set. Alternatives are then also
    /// left out if no value is lost and none can be dormant.
    pub(in crate::document) fn sequence_conflicts(
        &self,
        node: &Node,
        lists_all: bool,
    ) -> Result<SequenceConflicts, Crashed> {
        let scope = self.scope;
        let mut findings = SequenceConflicts::default();
        let (Node::List(ids) | Node::Text(ids)) = node else { return Ok(findings) };

        let makers: Vec<OpRef> = ids.iter().filter_map(|id| scope.op(id)).collect();
        let is_open = |changes: &[ChangeRef]| {
            !makers
                .iter()
                .any(|maker| scope.is_settled(Settlement::Sequence(scope.short_id(*maker)), changes))
        };
        let mut raced =
            ids.iter().filter_map(|id| scope.object(id)).flat_map(|list| scope.index.raced_values_in(list));
        let opposite = self.opposite_resolves(node, &makers)?;
        let guesses = scope.guesses(&Vec::from_iter(ids.iter().filter_map(|id| scope.object(id))));
        if opposite.is_empty()
            && guesses.is_empty()
            && !scope.may_have_copies(ids)
            && !raced.any(|value| self.has_open_edit(value, &is_open))
        {
            return Ok(findings);
        }
        // The full layout has every element that the sequence has ever had. `true` asks for its disputes too.
        let full_layout = self.full_layout(ids, true)?;
        if !lists_all
            && opposite.is_empty()
            && guesses.is_empty()
            && !full_layout.disputes.iter().any(|dispute| is_open(&dispute.changes.concat()))
            && scope.latest(makers.iter().flat_map(|maker| scope.last_edits(*maker)).collect()).len() < 2
            && !self.has_lost_element(node, &full_layout)?
        {
            return Ok(findings);
        }
        let shown = self.json(node)?;
        if let Json::List(items) = &shown {
            findings = self.element_conflicts(ids, &full_layout, items, &is_open)?;
        }
        let elements = Shown::new(&full_layout, &shown);
        let open = full_layout.disputes.iter().filter(|dispute| is_open(&dispute.changes.concat()));
        // A dispute in a text is not listed if a writer that had seen both sides has since written the lines of one.
        let (adopted, open): (Vec<_>, Vec<_>) =
            open.partition(|dispute| elements.has_adopted_side(scope, dispute));
        findings.has_dormant |= !adopted.is_empty();
        let mut candidates = self.sides_of_disputes(&open, &elements);
        if scope.may_have_copies(ids) {
            let suspect =
                self.suspect_merge(node, &makers, &full_layout, &shown)?.filter(|ends| is_open(ends));
            candidates.extend(suspect.map(|[winner, change]| Alternative {
                change,
                winner,
                proposal: Proposal::Version,
            }));
        }
        candidates.extend(Alternative::versions(&opposite));
        let listing = Listing { node, shown: &shown, is_partial: full_layout.is_partial, lists_all };
        self.add_alternatives(&mut findings, candidates, listing)?;
        if findings.alternatives.is_empty() && !guesses.is_empty() {
            // The next write settles the guesses that are not listed, so that snapshots need not keep their versions.
            findings.has_dormant = true;
            if let Some(versions) = self.doubtful_guess(node, &guesses)? {
                self.add_alternatives(&mut findings, Alternative::versions(&versions).collect(), listing)?;
            }
        }
        // A write needs this costly check only before it settles a dormant conflict.
        if findings.alternatives.is_empty() && (lists_all || findings.has_dormant) {
            for versions in
                full_layout.overlaps.iter().filter(|versions| is_open(versions)).take(CHECKED_MERGES_MAX)
            {
                if self.is_garbled(node, versions, &shown)? {
                    findings.alternatives.extend(Alternative::versions(versions));
                    break;
                }
            }
        }
        Ok(findings)
    }

    /// Returns true if an element of a list has a lost edit. It reads only those with concurrent writes.
    fn has_lost_element(&self, node: &Node, full_layout: &FullLayout) -> Result<bool, Crashed> {
        let Node::List(lists) = node else { return Ok(false) };
        let index = self.scope.index;
        for (Element { places, spots }, _) in &full_layout.elements {
            let is_calm = matches!(places[..], [only] if !index.is_contested(only) && index.raced_values_at(only).next().is_none());
            if !is_calm && !self.merge_with_lost_edits(places, self.live_element(lists, spots)?)?.1.is_empty()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds the candidates that differ from what is shown.
    fn add_alternatives(
        &self,
        findings: &mut SequenceConflicts,
        candidates: Vec<Alternative>,
        listing: Listing<'_>,
    ) -> Result<(), Crashed> {
        let Listing { node, shown, is_partial, lists_all } = listing;
        let mut listed = BTreeSet::new();
        let mut bytes = 0;
        for candidate in candidates {
            if !lists_all && !findings.alternatives.is_empty() {
                break;
            }
            // Past the size limit of a report, alternatives are only counted.
            if bytes < super::REPORT_BYTES_MAX
                && !(is_partial && matches!(candidate.proposal, Proposal::Version))
            {
                let value = self.proposed(node, shown, &candidate)?;
                findings.has_dormant |= value == *shown;
                if value == *shown
                    || !listed.insert((self.scope.index.actor_of(candidate.change), digest::of_json(&value)))
                {
                    continue;
                }
                bytes += value.estimated_size();
            }
            findings.alternatives.push(candidate);
        }
        Ok(())
    }

    /// One alternative for each version in an open dispute, with its side of all its disputes, latest first.
    fn sides_of_disputes(&self, disputes: &[&Dispute], shown: &Shown<'_>) -> Vec<Alternative> {
        let mut versions = BTreeMap::new();
        for dispute in disputes {
            for (side, version) in dispute.versions.into_iter().enumerate() {
                let authors =
                    [side, 1 - side].map(|side| dispute.changes[side].last().copied().unwrap_or(version));
                let (.., spans) =
                    versions.entry(self.scope.index.rank(version)).or_insert((version, authors, Vec::new()));
                spans.extend(dispute.spans.iter().map(|span| (span, span.shown[side].as_slice())));
            }
        }
        let alternatives = versions.into_values().rev().map(|(version, [change, winner], spans)| {
            Alternative { change, winner, proposal: Proposal::Exchange(shown.exchange(version, spans)) }
        });
        alternatives.collect()
    }

    /// Returns true if a raced element of a list without copies may have an unresolved edit. This avoids reading a list
    /// whose conflicts are all resolved.
    fn has_open_edit(&self, value: OpRef, is_open: &dyn Fn(&[ChangeRef]) -> bool) -> bool {
        let scope = self.scope;
        let index = self.scope.index;
        let empty = Clock::default();
        let place = index.place(value);
        let is_removed = index.op(value).insert
            && index.unseen_at(place, &empty).all(|op| index.op(op).effect == Effect::Delete);
        let removal = index.removals(value).max_by_key(|op| index.id(*op)).filter(|_| is_removed);
        scope.last_edits(value).any(|edit| {
            !self.is_edit_resolved(&[place], value, edit)
                && removal.is_none_or(|removal| is_open(&[edit, scope.change(removal)]))
        })
    }

    /// Finds the conflicts that concern single elements of a list. `items` holds the visible values. `is_open` returns
    /// true if no `resolve` of the list has seen all the given changes.
    fn element_conflicts(
        &self,
        lists: &[ObjId],
        full_layout: &FullLayout,
        items: &[Json],
        is_open: &dyn Fn(&[ChangeRef]) -> bool,
    ) -> Result<SequenceConflicts, Crashed> {
        let shown: Vec<&Element> =
            full_layout.elements.iter().filter(|(_, shown)| *shown).map(|(element, _)| element).collect();
        let mut findings = SequenceConflicts::default();
        let mut position = 0;
        let mut compared = 0..COMPARED_MAX;
        for (element, is_shown) in &full_layout.elements {
            let (_, lost) =
                self.merge_with_lost_edits(&element.places, self.live_element(lists, &element.spots)?)?;
            if *is_shown {
                findings.lost.insert(position, lost);
                position += 1;
                continue;
            }
            for Lost { removal, changes, node, .. } in lost {
                let winner = self.scope.change(removal);
                for change in changes.into_iter().filter(|change| is_open(&[*change, winner])) {
                    let value = compared.next().map(|_| self.version(&node, change)).transpose()?;
                    // The record was moved if the list shows it in an element that the editor had not seen. Nothing is
                    // lost if that element already has the edited value.
                    let is_new = |at: &usize| {
                        shown[*at]
                            .places
                            .iter()
                            .all(|(_, op)| !self.scope.has_seen(change, self.scope.change(*op)))
                    };
                    let proposal =
                        match value.as_ref().and_then(|value| record::find(items, value)).filter(is_new) {
                            Some(moved) if Some(&items[moved]) == value.as_ref() => {
                                findings.has_dormant = true;
                                continue;
                            }
                            Some(moved) => Proposal::Replace(moved, node.clone()),
                            None => Proposal::Insert(position, node.clone()),
                        };
                    findings.alternatives.push(Alternative { change, winner, proposal });
                }
            }
            // An empty clock selects all operations on the element.
            let ops = self.scope.unseen(&element.places, &Clock::default());
            let deletions = ops.iter().filter(|op| self.scope.index.op(**op).effect == Effect::Delete);
            let deleters: BTreeSet<ChangeRef> = deletions.map(|op| self.scope.change(*op)).collect();
            let mut deleters: Vec<ChangeRef> = deleters.into_iter().collect();
            deleters.sort_by_key(|change| self.scope.index.rank(*change));
            if deleters.len() > 1
                && self.scope.may_have_copies(lists)
                && is_open(&deleters)
                && compared.next().is_some()
            {
                findings.alternatives.extend(self.disputed_moves(&ops, &deleters, &shown, items)?);
            }
        }
        if self.scope.may_have_copies(lists) {
            let ambiguous = self.ambiguous_elements(lists, &shown, items)?.into_iter();
            findings.alternatives.extend(ambiguous.filter(|found| is_open(&[found.change, found.winner])));
        }
        Ok(findings)
    }

    /// Finds visible elements that were concurrently replaced and removed, or that may be duplicates.
    fn ambiguous_elements(
        &self,
        lists: &[ObjId],
        shown: &[&Element],
        items: &[Json],
    ) -> Result<Vec<Alternative>, Crashed> {
        let scope = self.scope;
        let index = self.scope.index;
        let ops: Vec<OpRef> = self.elements(lists)?.iter().filter_map(|entry| scope.op(&entry.id)).collect();
        let mut found = Vec::new();
        let mut positions_by_identity = BTreeMap::new();
        let mut add_alternative = |position: usize, rival: OpRef| {
            found.push(Alternative {
                change: scope.change(rival),
                winner: scope.change(ops[position]),
                proposal: Proposal::Remove(position),
            });
        };
        for (position, op) in ops.iter().copied().enumerate().filter(|(_, op)| scope.is_declarative(*op)) {
            let writes = |at: usize| self.equal_writes(shown[at], ops[at]);
            // One side overwrote the element while the other removed it.
            if !index.op(op).insert {
                let unseen = scope.unseen(&shown[position].places, &scope.clock(scope.change(op)));
                // An overwrite also deletes the element's other copies, which is not a removal.
                let overwrites = |other: OpRef| {
                    unseen
                        .iter()
                        .any(|op| index.op(*op).effect.is_value() && scope.change(*op) == scope.change(other))
                };
                let is_removal = |other: &OpRef| {
                    index.op(*other).effect == Effect::Delete
                        && !overwrites(*other)
                        && writes(position).iter().all(|write| scope.concurrent(*other, *write))
                };
                if let Some(removal) = unseen.iter().copied().find(is_removal) {
                    add_alternative(position, removal);
                }
            }
            // One side overwrote an element with the same value that the other side inserted next to it.
            let neighbour = position.checked_sub(1).filter(|at| {
                items[*at] == items[position] && index.op(ops[*at]).insert != index.op(op).insert
            });
            // Or the two sides added records with the same identity.
            let same_record =
                record::name(&items[position]).and_then(|name| positions_by_identity.insert(name, position));
            if let Some(other) = same_record.or(neighbour)
                && scope.is_declarative(ops[other])
                // If one side wrote both elements, it wanted both.
                && writes(position).iter().all(|one| writes(other).iter().all(|rival| scope.concurrent(*one, *rival)))
            {
                add_alternative(position, ops[other]);
                if items[other] != items[position] {
                    add_alternative(other, op);
                }
            }
        }
        Ok(found)
    }

    /// Returns `op` and the concurrent operations that gave a copy of the element the same value.
    fn equal_writes(&self, element: &Element, op: OpRef) -> Vec<OpRef> {
        let scope = self.scope;
        let index = self.scope.index;
        let mut writes = scope.unseen(&element.places, &scope.clock(scope.change(op)));
        writes.retain(|other| {
            let is_equal = (index.op(op).insert && index.op(*other).insert)
                || scope.content(op) == scope.content(*other);
            is_equal && scope.concurrent(op, *other)
        });
        writes.push(op);
        writes
    }

    /// For an element that several changes deleted, finds where one of them reinserted it (a move) while a concurrent
    /// one did not reinsert it there. The alternative is the list without the moved element.
    fn disputed_moves(
        &self,
        ops: &[OpRef],
        deleters: &[ChangeRef],
        shown: &[&Element],
        items: &[Json],
    ) -> Result<Vec<Alternative>, Crashed> {
        let scope = self.scope;
        let mut found = Vec::new();
        let Some(value) = ops.iter().copied().rfind(|op| scope.index.op(*op).effect.is_value()) else {
            return Ok(found);
        };
        let object = Node::made_by(scope, &[value]).map(|node| self.json(&node)).transpose()?;
        for (position, element) in shown.iter().enumerate() {
            let insertions = || element.places.iter().map(|(_, op)| *op);
            let Some(moved) = insertions().find(|op| deleters.contains(&scope.change(*op))) else { continue };
            let is_same = match &object {
                Some(object) => record::find(&items[position..=position], object).is_some(),
                None => scope.content(moved) == scope.content(value),
            };
            let disagrees = |deleter: &ChangeRef| {
                insertions()
                    .map(|op| scope.change(op))
                    .all(|mover| !scope.has_seen(mover, *deleter) && !scope.has_seen(*deleter, mover))
            };
            if is_same && let Some(change) = deleters.iter().copied().find(disagrees) {
                found.push(Alternative {
                    change,
                    winner: scope.change(moved),
                    proposal: Proposal::Remove(position),
                });
            }
        }
        Ok(found)
    }

    /// Checks whether the merge may be wrong: either the search for copies hit its work limit, or all writers declared
    /// the same version by different steps and the merge shows another. If so, returns the highest and lowest ranked of
    /// the latest edits, to be reported as winner and alternative.
    fn suspect_merge(
        &self,
        node: &Node,
        makers: &[OpRef],
        full_layout: &FullLayout,
        shown: &Json,
    ) -> Result<Option<[ChangeRef; 2]>, Crashed> {
        let scope = self.scope;
        let index = self.scope.index;
        let mut tips = scope.latest(makers.iter().flat_map(|maker| scope.last_edits(*maker)).collect());
        tips.sort_by_key(|tip| index.rank(*tip));
        let Some(ends) = tips.last().zip(tips.first()).map(|(last, first)| [*last, *first]) else {
            return Ok(None);
        };
        if full_layout.is_partial {
            return Ok(Some(ends));
        }
        // All edits since the writers diverged must be declarative.
        let is_divergent = |edit: &&ChangeRef| !tips.iter().all(|tip| scope.has_seen(*tip, **edit));
        let mut apart = makers
            .iter()
            .flat_map(|maker| index.edits(*maker))
            .flat_map(|edits| edits.iter().rev().take_while(is_divergent));
        if tips.len() < 2 || apart.any(|edit| index.node(*edit).intent != Intent::Set) {
            return Ok(None);
        }
        let version = self.version(node, tips[0])?;
        for tip in &tips[1..] {
            if version == *shown || self.version(node, *tip)? != version {
                return Ok(None);
            }
        }
        Ok(Some(ends))
    }

    /// A value as of `change`.
    pub(super) fn version(&self, node: &Node, change: ChangeRef) -> Result<Json, Crashed> {
        self.within(&self.scope.after(change)).json(node)
    }

    /// Builds the whole list or text with an alternative applied.
    pub(super) fn proposed(
        &self,
        node: &Node,
        shown: &Json,
        alternative: &Alternative,
    ) -> Result<Json, Crashed> {
        let mut value = shown.clone();
        match (&alternative.proposal, &mut value) {
            (Proposal::Insert(at, lost), Json::List(items)) => {
                items.insert(*at, self.version(lost, alternative.change)?)
            }
            (Proposal::Replace(at, lost), Json::List(items)) => {
                items[*at] = self.version(lost, alternative.change)?
            }
            (Proposal::Remove(at), Json::List(items)) => drop(items.remove(*at)),
            (Proposal::Exchange(exchange), _) => return exchange.apply(self, node, shown),
            _ => return self.version(node, alternative.change),
        }
        Ok(value)
    }
}
