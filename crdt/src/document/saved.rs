//! Saved edits: what a change did, in a form that can be reapplied without its history, like a patch in a rebase.
//!
//! They serve fork recovery, undo and overdue edits. `record` makes one from a change. `locate` finds its targets in
//! another version of the document, and decides whether it can be written there. `write` makes the change.
//!
//! A saved edit holds the values that its author wrote, and only digests of those that it replaced. It *clashes* where
//! it meets a write that its author had not seen, unless the merge rules would keep both. See
//! `docs/internals/decisions/0086-saved-edits.md`.
//!
//! A re-issue of a saved edit keeps the original's edit ID. A `Span` identifies adjacent elements across versions, and
//! an object's *maker* is the edit or operation that created it.

mod describe;
mod elements;
mod from_values;
mod locate;
mod newer;
mod record;
mod removals;
mod resolution;
#[cfg(test)]
mod tests;
mod waiting;
mod write;

use std::collections::{BTreeMap, BTreeSet};

use automerge::Automerge;
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use super::origin::EditId;
use super::read::{Crashed, Entry, Node, View};
use super::tag::Intent;
use super::{Annotation, Json, Pointer, SeqRange, Stamp, digest};
use crate::base::id::ChangeHash;

use elements::Span;
pub(crate) use locate::Fit;
pub(super) use locate::{Later, Located, Rule};
pub(crate) use newer::NewerWrite;
pub(crate) use record::Matching;
pub(crate) use resolution::Resolution;
pub(crate) use waiting::Waiting;
pub(crate) use write::{NotWritten, OnClash, Rewrite};

type Version<'a> = View<'a, Automerge>;

/// One edit, with its unit and message.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct SavedEdit {
    #[n(0)]
    pub(crate) id: EditId,
    /// The changes that it supersedes, oldest first. Empty for an undo.
    #[n(1)]
    pub(crate) originals: Vec<ChangeHash>,
    /// The annotation, as a commit message.
    #[n(2)]
    pub(super) annotation: Option<String>,
    #[n(3)]
    intent: Intent,
    #[n(4)]
    target: Target,
    #[n(5)]
    body: Body,
    /// The conflicts that it settles. Absent before 0.5.0.
    #[n(6)]
    pub(crate) resolutions: Option<Vec<Resolution>>,
}

/// The document that an edit was made to.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
enum Target {
    /// The edit created it.
    #[n(0)]
    New,
    /// One that exists.
    #[n(1)]
    Existing,
    /// One that has not been created again since these edits created it.
    #[n(2)]
    CreatedBy(#[n(0)] Vec<EditId>),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
enum Body {
    /// Those inside a list's elements come before that on the list, so that positions stay valid.
    #[n(0)]
    Operations(#[n(0)] Vec<Operation>),
    #[n(1)]
    Delete(#[n(0)] Seen),
    /// Brings back a document that does not exist.
    #[n(2)]
    Restore(#[n(0)] Value),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Operation {
    /// The objects that lead to the place, each with the edit that must have made it.
    #[n(0)]
    parents: Vec<(Key, Option<EditId>)>,
    #[n(1)]
    key: Key,
    #[n(2)]
    action: Action,
    /// For an undo's increment, the edit that set the counter. Absent before 0.6.0.
    #[n(3)]
    counter: Option<EditId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
enum Key {
    #[n(0)]
    Field(#[n(0)] String),
    #[n(1)]
    Element(#[n(0)] Span),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
enum Action {
    #[n(0)]
    Set(#[n(0)] Set),
    #[n(1)]
    Remove(#[n(0)] Seen),
    #[n(2)]
    Increment(#[n(0)] i64),
    /// Changes the list or text that this edit made.
    #[n(3)]
    Splice(#[n(0)] Option<EditId>, #[n(1)] Vec<Hunk>),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Set {
    #[n(0)]
    value: Value,
    /// `None` if the place was empty.
    #[n(1)]
    replaced: Option<Seen>,
    /// The amount by which a counter moved, so that increments which the author had not seen still count.
    #[n(2)]
    moved_by: Option<i64>,
    /// For a list element, as [`Hunk::similar`].
    #[n(3)]
    similar: Option<usize>,
}

/// Replaces adjacent elements of a list or text.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Hunk {
    /// Its position in the author's version.
    #[n(0)]
    position: usize,
    /// The element before it, then some earlier ones in case that is gone. Empty at the start.
    #[n(1)]
    previous: Vec<Span>,
    /// The element after it; `None` at the end.
    #[n(2)]
    next: Option<Span>,
    #[n(3)]
    removed: Vec<Span>,
    /// The value of each removed list element.
    #[n(4)]
    seen: Vec<Seen>,
    /// A list or a text.
    #[n(5)]
    inserted: Value,
    /// Number of elements like the inserted ones that the list had. If it has more, another write has added them too.
    #[n(6)]
    similar: Option<usize>,
    /// For a declarative edit of some words in a text, a digest of their lines. Absent before 0.5.0.
    #[n(7)]
    lines: Option<u64>,
}

/// Digests of a value that an edit replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct Seen {
    /// `None` if release 0.3.0 saved the edit without it.
    #[n(0)]
    value: Option<u64>,
    /// From [`writers_digest`]. `None` if only values are compared.
    #[n(1)]
    writers: Option<u64>,
}

/// A value, stored as JSON text.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Value(Json);

impl<C> Encode<C> for Value {
    fn encode<W: minicbor::encode::Write>(
        &self,
        encoder: &mut minicbor::Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        encoder.str(&self.0.to_text())?.ok()
    }
}

impl<'b, C> Decode<'b, C> for Value {
    fn decode(decoder: &mut minicbor::Decoder<'b>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        Json::parse(decoder.str()?).map(Self).map_err(minicbor::decode::Error::message)
    }
}

impl SavedEdit {
    /// Returns true if it was saved from a re-issue or an undo. Several such edits can have one ID.
    fn is_derived(&self) -> bool {
        self.originals.last().is_some_and(|change| self.id != EditId::of(*change))
    }

    /// Returns true if it changes nothing, like a change that only joins branches.
    pub(crate) fn is_empty(&self) -> bool {
        self.target != Target::New && self.body == Body::Operations(Vec::new()) && self.resolutions.is_none()
    }

    /// Returns true if it is itself a re-issue or an undo, and would count twice beside another node's.
    pub(crate) fn may_count_twice(&self) -> bool {
        let accumulates = |operation: &Operation| match &operation.action {
            Action::Splice(_, hunks) => {
                hunks.iter().any(|hunk| hunk.inserts() || !hunk.removed.iter().all(Span::is_exact))
            }
            action => matches!(action, Action::Increment(_)),
        };
        self.is_derived() && self.operations().iter().any(accumulates)
    }

    /// Returns true if it was saved from a re-issue of a change that is no undo.
    pub(crate) fn is_plain_reissue(&self) -> bool {
        matches!(self.originals[..], [first, _, ..] if self.id == EditId::of(first))
    }

    /// Returns true if it replaces and removes nothing.
    pub(crate) fn only_adds(&self) -> bool {
        !self.operations().is_empty()
            && self.operations().iter().all(|operation| operation.only_adds(self.intent))
    }

    pub(crate) fn annotation(&self) -> Annotation {
        Annotation::parse(self.annotation.as_deref())
    }

    /// Makes an undo name the changes that it reverses, as many as fit.
    pub(crate) fn set_undone(&mut self, ranges: &BTreeSet<SeqRange>) {
        let mut annotation = self.annotation();
        annotation.undone.clear();
        for range in ranges.iter().rev() {
            annotation.record_undone(*range);
        }
        self.annotation = annotation.commit_message();
    }

    /// The edit as a new write, which has this stamp if it sets a value. Otherwise an edit keeps its first one.
    pub(crate) fn restamped(&self, stamp: Option<Stamp>) -> Self {
        let sets_values = matches!(self.body, Body::Restore(_))
            || self
                .operations()
                .iter()
                .any(|operation| matches!(operation.action, Action::Set(_) | Action::Splice(..)));
        let annotation = self.annotation().with_stamp(stamp.filter(|_| sets_values)).commit_message();
        Self { annotation, ..self.clone() }
    }

    /// The edit with its ID and annotation, but no effect.
    pub(crate) fn emptied(self) -> Self {
        let body = Body::Operations(Vec::new());
        Self { body, target: Target::Existing, resolutions: None, ..self }
    }

    /// Leaves out the fields for which `is_skipped` returns true. The root pointer stands for all of them.
    pub(crate) fn skip_fields(&mut self, is_skipped: &mut dyn FnMut(&Pointer) -> bool) {
        let Body::Operations(operations) = &mut self.body else { return };
        operations.retain_mut(|operation| {
            let mut pointer = Pointer::root();
            let mut is_kept = !is_skipped(&pointer);
            for field in operation.fields() {
                pointer.push_step(field.clone());
                is_kept &= !is_skipped(&pointer);
            }
            // The pointer stops at the first list. If it is longer than `parents`, it leads to the map itself.
            if let Action::Set(Set { value: Value(Json::Map(members)), .. }) = &mut operation.action
                && pointer.steps().len() > operation.parents.len()
            {
                skip_members(&pointer, members, is_skipped);
            }
            is_kept
        });
    }

    /// Makes its set of a counter clash unless the counter has the value that the author saw. This is for a document that
    /// may lack increments which the author had seen.
    pub(crate) fn require_same_counts(&mut self) {
        let Body::Operations(operations) = &mut self.body else { return };
        for operation in operations {
            if let Action::Set(set) = &mut operation.action {
                set.moved_by = None;
            }
        }
    }

    pub(crate) fn deletes(&self) -> bool {
        matches!(self.body, Body::Delete(_))
    }

    /// Returns true if it deletes the document or removes a field.
    pub(crate) fn removes(&self) -> bool {
        self.deletes()
            || self.operations().iter().any(|operation| matches!(operation.action, Action::Remove(_)))
    }

    /// The edit that subtracts this one's increments, and does nothing else.
    pub(super) fn negated(self) -> Self {
        let negate = |operation: &Operation| match operation.action {
            Action::Increment(by) => {
                Some(Operation { action: Action::Increment(by.wrapping_neg()), ..operation.clone() })
            }
            _ => None,
        };
        let body = Body::Operations(self.operations().iter().filter_map(negate).collect());
        Self { body, intent: Intent::Explicit, target: Target::Existing, ..self }
    }

    fn operations(&self) -> &[Operation] {
        if let Body::Operations(operations) = &self.body { operations } else { &[] }
    }
}

impl Operation {
    /// Returns true for an increment, and for an explicit insertion into a list.
    fn only_adds(&self, intent: Intent) -> bool {
        match &self.action {
            Action::Splice(_, hunks) => {
                intent != Intent::Set
                    && hunks.iter().all(|hunk| hunk.removed.is_empty() && hunk.text().is_none())
            }
            action => matches!(action, Action::Increment(_)),
        }
    }

    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.parents.iter().map(|(key, _)| key).chain([&self.key])
    }

    /// The path of its place, up to the first list.
    fn fields(&self) -> impl Iterator<Item = &String> {
        self.keys().map_while(|key| if let Key::Field(name) = key { Some(name) } else { None })
    }
}

impl Hunk {
    fn inserts(&self) -> bool {
        !self.items().is_empty() || self.text().is_some_and(|text| !text.is_empty())
    }

    fn items(&self) -> &[Json] {
        if let Json::List(items) = &self.inserted.0 { items } else { &[] }
    }

    fn text(&self) -> Option<&str> {
        if let Json::Text(text) = &self.inserted.0 { Some(text) } else { None }
    }
}

/// Recursion is bounded by the document depth limit.
fn skip_members(
    map: &Pointer,
    members: &mut BTreeMap<String, Json>,
    is_skipped: &mut dyn FnMut(&Pointer) -> bool,
) {
    members.retain(|key, value| {
        if let Json::Map(inner) = value {
            skip_members(&map.child(key), inner, is_skipped);
        }
        !is_skipped(&map.child(key))
    });
}

/// A one-way digest, because the value may have been erased. Those of `digest` can be inverted.
pub(super) fn value_digest(value: &Json) -> u64 {
    let hash = Sha256::digest(value.to_text());
    u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

/// A digest of the edits that wrote a value, its rivals and its contents. It tells a value that nobody has touched from
/// an equal one that was written later. Recursion is bounded by the document depth limit.
fn writers_digest(version: &Version<'_>, entry: &Entry) -> Result<u64, Crashed> {
    let scope = version.scope;
    let ids = entry.rivals.iter().map(|(_, id)| id).chain([&entry.id]).filter_map(|id| scope.op(id));
    let writers = BTreeSet::from_iter(ids.map(|op| scope.edit_id(op).0));
    let inner = match &entry.node {
        Node::Map(maps) => version.members(maps)?.into_values().collect(),
        Node::List(lists) => version.elements(lists)?,
        Node::Scalar(_) | Node::Text(_) => Vec::new(),
    };
    inner.iter().try_fold(writers.into_iter().fold(0, digest::fold), |all, entry| {
        Ok(digest::fold(all, writers_digest(version, entry)?))
    })
}
