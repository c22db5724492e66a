//! The merge rules, which decide the visible result of concurrent writes.
//!
//! These rules decide which live values are visible. A change's tag says whether its write is declarative. Equal values
//! that concurrent declarative writes put at one place, or insert at one position, are *copies*. Copies are shown once,
//! and a later edit or removal of one applies to all:
//!
//! ```text
//! start          [1]
//! A and B put    [1, 2]       concurrently
//! automerge has  [1, 2, 2]
//! a read shows   [1, 2]
//! ```
//!
//! `place` merges the values of one field or element. `replay` finds the copies in a list or text, and `layout` maps
//! the visible positions to automerge's. `disputes` finds the lines and elements on which writers disagree. `dead` keeps
//! the values of a deleted document out of a new one.
//!
//! Concurrent versions are compared in pairs, the *sides*. They are numbered 0 and 1, so `1 - side` is the other one.
//!
//! Every result is a function of the set of changes. See `docs/internals/decisions/0060-merge-rules.md` for the design.

mod dead;
mod disputes;
mod guesses;
mod layout;
mod place;
mod priorities;
mod repeats;
mod replay;
mod undos;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use automerge::ObjId;

use super::bridge;
use super::index::{ChangeRef, Clock, Index, ObjectRef, OpRef, Place, ROOT};
use super::origin::EditId;
use super::tag::{Intent, Mark, Settlement, ShortId};
use crate::base::id::ChangeHash;
pub(super) use disputes::{Dispute, Span};
pub(super) use guesses::{Guess, Overlap};
pub(super) use layout::{Element, FullLayout, Layout, Spot};

/// Clocks cached during one read. When the cache is full it is emptied.
const CLOCKS_MAX: usize = 4_096;

/// The history visible to one read or edit, with cached clocks and layouts.
pub(super) struct Scope<'a> {
    pub(super) index: &'a Index,
    /// The heads being read; `None` for the current version.
    pub(super) heads: Option<Vec<automerge::ChangeHash>>,
    /// True if the document reads as empty, regardless of the fields left in its root.
    pub(super) is_deleted: bool,
    /// The clock of `heads`. Changes that it does not cover are ignored.
    limit: Option<Clock>,
    /// `None` if dead operations count like the others.
    dead: Option<dead::Dead>,
    clocks: RefCell<BTreeMap<ChangeRef, Rc<Clock>>>,
    layouts: RefCell<BTreeMap<Vec<ObjId>, Rc<Layout>>>,
}

impl<'a> Scope<'a> {
    /// Creates a scope for the heads `at`, which must be known, or else for the current version.
    pub(super) fn new(index: &'a Index, at: Option<&[ChangeHash]>) -> Self {
        let scope = Self::with_dead(index, at);
        let heads = match at {
            Some(heads @ [_, _, ..]) => Vec::from_iter(heads.iter().filter_map(|hash| index.node_of(hash))),
            None if index.heads_count() > 1 => index.head_changes().collect(),
            _ => Vec::new(),
        };
        Self { dead: Some(dead::Dead::at(&scope, &heads)), ..scope }
    }

    /// Like [`Self::new`], without the rule of `dead`. A snapshot keeps the same under every release that reads it.
    pub(super) fn with_dead(index: &'a Index, at: Option<&[ChangeHash]>) -> Self {
        // After a restore from a snapshot, automerge holds a shortened history, in which changes have other hashes.
        let alias =
            |hash| index.base().map_or(Some(bridge::automerge_hash(hash)), |base| base.aliases.of(hash));
        Self {
            index,
            heads: at.map(|heads| heads.iter().filter_map(alias).collect()),
            is_deleted: at.map_or_else(|| index.is_deleted(), |heads| index.all_deletions(heads)),
            limit: at.map(|heads| index.clock(heads.iter().filter_map(|hash| index.node_of(hash)))),
            dead: None,
            clocks: RefCell::default(),
            layouts: RefCell::default(),
        }
    }

    /// Returns the scope of the document as of `change`.
    pub(super) fn after(&self, change: ChangeRef) -> Self {
        Self::new(self.index, Some(&[self.index.node(change).hash]))
    }

    /// Returns true if `change` is part of the version being read.
    pub(super) fn includes(&self, change: ChangeRef) -> bool {
        self.limit.as_ref().is_none_or(|limit| self.index.covers(limit, change))
    }

    /// The operations at these places that are not part of the version being read.
    pub(super) fn ops_after(&self, places: &[Place]) -> impl Iterator<Item = OpRef> {
        self.limit
            .iter()
            .flat_map(move |limit| places.iter().flat_map(move |place| self.index.unseen_at(*place, limit)))
    }

    /// The changes that have created the document, latest first.
    pub(super) fn creators(&self) -> impl Iterator<Item = ChangeRef> {
        (0..self.index.changes() as ChangeRef)
            .rev()
            .filter(|change| self.includes(*change) && self.index.starts_afresh(*change))
    }

    /// Returns the clock of a change and its causal past.
    pub(super) fn clock(&self, change: ChangeRef) -> Rc<Clock> {
        let mut clocks = self.clocks.borrow_mut();
        if let Some(known) = clocks.get(&change) {
            return known.clone();
        }
        let clock = Rc::new(self.index.clock_from(change, |below| clocks.get(below).map(Rc::as_ref)));
        if clocks.len() >= CLOCKS_MAX {
            clocks.clear();
        }
        clocks.insert(change, clock.clone());
        clock
    }

    /// Returns true if `change` has seen `other`: they are the same change, or `other` is an ancestor.
    pub(super) fn has_seen(&self, change: ChangeRef, other: ChangeRef) -> bool {
        // Changes are numbered in a causal order.
        other <= change
            && (self.index.node(change).actor == self.index.node(other).actor
                || self.index.covers(&self.clock(change), other))
    }

    /// Returns the changes that are not in the causal past of any other change in the set.
    pub(super) fn latest(&self, changes: BTreeSet<ChangeRef>) -> Vec<ChangeRef> {
        let mut latest: Vec<ChangeRef> = Vec::new();
        for change in changes.into_iter().rev() {
            if !latest.iter().any(|later| self.has_seen(*later, change)) {
                latest.push(change);
            }
        }
        latest
    }

    /// Returns true if `op` has seen `other`: they are the same operation, or `other` causally precedes it.
    pub(super) fn op_has_seen(&self, op: OpRef, other: OpRef) -> bool {
        other <= op && self.has_seen(self.change(op), self.change(other))
    }

    pub(super) fn concurrent(&self, one: OpRef, other: OpRef) -> bool {
        !self.op_has_seen(one, other) && !self.op_has_seen(other, one)
    }

    pub(super) fn change(&self, op: OpRef) -> ChangeRef {
        self.index.op(op).change
    }

    pub(super) fn edit_id(&self, op: OpRef) -> EditId {
        self.index.node(self.change(op)).edit_id()
    }

    pub(super) fn intent(&self, op: OpRef) -> Intent {
        self.index.node(self.change(op)).intent
    }

    pub(super) fn is_in_whole_line(&self, op: OpRef) -> bool {
        self.index.node(self.change(op)).whole_lines
    }

    pub(super) fn mark(&self, op: OpRef) -> Option<Mark> {
        self.index.node(self.change(op)).mark
    }

    /// Returns true if a marked change rewrites whole lines of an existing text.
    fn is_in_marked_line(&self, op: OpRef) -> bool {
        self.is_in_whole_line(op) && self.mark(op).is_some() && !self.is_initial(op)
    }

    /// The latest resolves of a list or text, if they are concurrent and did not all keep what was shown.
    pub(super) fn rival_resolves(&self, makers: &[OpRef]) -> Vec<ChangeRef> {
        let mark = |change: &ChangeRef| self.index.node(*change).mark;
        let settlers = makers
            .iter()
            .flat_map(|maker| self.index.settled_by(Settlement::Sequence(self.short_id(*maker))));
        let mut latest = self.latest(settlers.filter(|change| self.includes(*change)).collect());
        latest.retain(|change| matches!(mark(change), Some(Mark::Keep | Mark::Choose)));
        latest.sort_by_key(|change| self.index.rank(*change));
        if latest.len() > 1 && latest.iter().any(|change| mark(change) == Some(Mark::Choose)) {
            latest
        } else {
            Vec::new()
        }
    }

    /// The operation whose value an element has after these operations on its copies; `None` if it is absent or deleted.
    fn shown_after(&self, ops: impl Iterator<Item = OpRef> + Clone) -> Option<OpRef> {
        let index = self.index;
        let last = ops.clone().max_by_key(|op| index.id(*op))?;
        // If the last operation inserted a copy, a concurrent overwrite or deletion of another copy takes precedence.
        let concurrent = ops.filter(|op| {
            index.op(last).insert
                && !index.op(*op).insert
                && !self.has_seen(self.change(last), self.change(*op))
        });
        concurrent.max_by_key(|op| index.id(*op)).or(Some(last)).filter(|op| index.op(*op).effect.is_value())
    }

    /// Returns true if an operation is declarative, and so can have copies.
    pub(super) fn is_declarative(&self, op: OpRef) -> bool {
        match self.intent(op) {
            Intent::Set => true,
            // An insert or append counts even beside an equal one. Only the contents of the new value, and operations
            // that insert nothing, are declarative.
            Intent::Add => !self.index.op(op).insert || self.is_initial(op),
            Intent::Explicit | Intent::Increment => false,
        }
    }

    /// Returns true if an operation is in the change that created the object it writes to.
    pub(super) fn is_initial(&self, op: OpRef) -> bool {
        match self.index.op(op).object {
            ROOT => self.index.creates(self.change(op)),
            object => self.change(self.index.object(object).maker) == self.change(op),
        }
    }

    /// The operation with this ID; `None` if it belongs to the open transaction.
    pub(super) fn op(&self, id: &ObjId) -> Option<OpRef> {
        self.index.op_by_id(bridge::op_id(id)?)
    }

    /// The object with this ID; `None` if it was created in the open transaction.
    pub(super) fn object(&self, id: &ObjId) -> Option<ObjectRef> {
        if *id == ObjId::Root { Some(ROOT) } else { self.index.made(self.op(id)?) }
    }

    pub(super) fn short_id(&self, op: OpRef) -> ShortId {
        ShortId::new(self.index.id(op))
    }

    /// Each actor's last change that edited an object or counter.
    pub(super) fn last_edits(&self, value: OpRef) -> impl Iterator<Item = ChangeRef> {
        let included = |edits: &[ChangeRef]| edits.partition_point(|edit| self.includes(*edit));
        self.index.edits(value).filter_map(move |edits| edits[..included(edits)].last().copied())
    }

    /// Returns true if a conflict was resolved: some change that has seen all of `changes` has `settlement` in its tag.
    pub(super) fn is_settled(&self, settlement: Settlement, changes: &[ChangeRef]) -> bool {
        let has_seen_all = |settler| changes.iter().all(|change| self.has_seen(settler, *change));
        self.index.settled_by(settlement).any(|settler| self.includes(settler) && has_seen_all(settler))
    }
}
