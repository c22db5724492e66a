//! Turns a change, or its inverse, into a saved edit.
//!
//! The operations of a change say where to look and what its author did there; the versions before and after it supply
//! the values as the merge rules show them. Recursion is bounded by the document depth limit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use automerge::ObjId;

use super::elements::Elements;
use super::{
    Action, Body, Hunk, Key, Operation, SavedEdit, Seen, Set, Target, Value, Version, value_digest,
    writers_digest,
};
use crate::base::id::ChangeHash;
use crate::document::index::{ChangeRef, Effect, Index, NONE, OpRef, Place};
use crate::document::merge::Scope;
use crate::document::origin::EditId;
use crate::document::read::{Crashed, Entry, Node};
use crate::document::tag::{Intent, Mark};
use crate::document::{Annotation, Document, Json, ReadError};
use crate::history::chunk::ChangeChunk;
use crate::history::originals;

/// Elements before a hunk that it names, each from another change.
const ANCHORS_MAX: usize = 3;
/// Creations of the document that an edit names.
const CREATORS_MAX: usize = 4;

/// The way in which a saved edit identifies what it changes.
#[derive(Clone, Copy)]
pub(crate) enum Matching<'a> {
    /// By history. These changes will be missing, or written again before it.
    History(&'a BTreeSet<ChangeHash>),
    /// By values, because the document will have a new history.
    Values,
}

impl Matching<'_> {
    pub(super) fn is_rewritten(self, scope: &Scope<'_>, change: ChangeRef) -> bool {
        match self {
            Self::History(changes) => changes.contains(&scope.index.node(change).hash),
            Self::Values => true,
        }
    }
}

impl Document {
    /// Saves the edit of one of this document's changes.
    pub(crate) fn save(
        &self,
        chunk: &ChangeChunk,
        annotation: &Annotation,
        matching: Matching<'_>,
    ) -> Result<SavedEdit, ReadError> {
        let change = self.index.node_of(&chunk.hash).ok_or(ReadError::UnknownHead(chunk.hash))?;
        let past = self.index.dependencies(change).iter().map(|below| self.index.node(*below).hash);
        let mut before = Scope::new(&self.index, Some(&Vec::from_iter(past)));
        before.is_deleted = self.index.creates(change);
        let mut after = before.after(change);
        // The deletion that follows a carrier keeps an absent document absent.
        after.is_deleted |= before.is_deleted && Annotation::is_carrier(chunk);
        let mut edit = self.difference([&before, &after], &[change], matching)?;
        edit.originals = chunk.message.as_deref().and_then(originals).unwrap_or_default();
        edit.originals.push(chunk.hash);
        edit.annotation = annotation.commit_message();
        Ok(edit)
    }

    /// The value as of a change that was applied after the document's snapshot, which it need not include.
    pub(crate) fn value_after(&self, change: ChangeHash) -> Result<Json, ReadError> {
        let scope = Scope::new(&self.index, Some(&[change]));
        self.with_view(None, |view| view.within(&scope).json(&Node::Map(vec![automerge::ROOT])))
    }

    /// The edit that leads from one version to another. Exactly one of them includes `changes`: if that is the first,
    /// the edit is their inverse. A version in which the document is absent must be marked as deleted.
    pub(in crate::document) fn difference(
        &self,
        [from, to]: [&Scope<'_>; 2],
        changes: &[ChangeRef],
        matching: Matching<'_>,
    ) -> Result<SavedEdit, ReadError> {
        let last = *changes.last().ok_or(ReadError::Crash)?;
        let node = self.index.node(last);
        let is_inverse = from.includes(last);
        let intent = if is_inverse { Intent::Add } else { node.intent };
        let body = self.with_view(None, |view| {
            let mut recorder = Recorder {
                from: &view.within(from),
                to: &view.within(to),
                touched: touched(&self.index, changes),
                matching,
                intent,
                is_inverse,
                parents: Vec::new(),
                operations: Vec::new(),
            };
            recorder.document(is_inverse || self.index.revives(last))
        })?;
        let creators = Vec::from_iter(from.creators().take(CREATORS_MAX));
        let target = match matching {
            _ if from.is_deleted && !to.is_deleted => Target::New,
            Matching::History(_)
                if !is_inverse && creators.first().is_none_or(|last| !matching.is_rewritten(from, *last)) =>
            {
                Target::CreatedBy(creators.iter().map(|change| self.index.node(*change).edit_id()).collect())
            }
            _ => Target::Existing,
        };
        Ok(SavedEdit {
            id: node.edit_id(),
            originals: Vec::new(),
            annotation: None,
            intent,
            target,
            body,
            resolutions: None,
        })
    }
}

/// The operations of `changes` by place. The places that enclose them are included, without operations.
fn touched(index: &Index, changes: &[ChangeRef]) -> BTreeMap<Place, Vec<OpRef>> {
    let mut places = BTreeMap::<Place, Vec<OpRef>>::new();
    for op in changes.iter().flat_map(|change| index.ops_of(*change)) {
        places.entry(index.place(op)).or_default().push(op);
        let mut maker = index.object(index.op(op).object).maker;
        while maker != NONE && !places.contains_key(&index.place(maker)) {
            places.insert(index.place(maker), Vec::new());
            maker = index.object(index.op(maker).object).maker;
        }
    }
    places
}

struct Recorder<'a> {
    from: &'a Version<'a>,
    to: &'a Version<'a>,
    touched: BTreeMap<Place, Vec<OpRef>>,
    matching: Matching<'a>,
    intent: Intent,
    is_inverse: bool,
    parents: Vec<(Key, Option<EditId>)>,
    operations: Vec<Operation>,
}

impl Recorder<'_> {
    fn document(&mut self, may_restore: bool) -> Result<Body, Crashed> {
        let (old, new) = (self.from.root(), self.to.root());
        Ok(match (self.from.scope.is_deleted, self.to.scope.is_deleted) {
            (false, true) => Body::Delete(self.seen(&old)?),
            (true, false) if may_restore => Body::Restore(Value(self.to.json(&new.node)?)),
            _ => {
                self.map(old.node.objects(), new.node.objects())?;
                Body::Operations(std::mem::take(&mut self.operations))
            }
        })
    }

    fn map(&mut self, old: &[ObjId], new: &[ObjId]) -> Result<(), Crashed> {
        let scope = self.from.scope;
        let index = self.from.scope.index;
        let mut fields = BTreeMap::<&str, Vec<OpRef>>::new();
        for map in BTreeSet::from_iter(old.iter().chain(new).filter_map(|id| scope.object(id))) {
            for ((_, key), ops) in self.touched.range((map, 0)..=(map, NONE)) {
                fields.entry(index.name(*key)).or_default().extend(ops);
            }
        }
        for (name, ops) in fields {
            let key = Key::Field(name.to_owned());
            let action = match self.plain_increment(&ops) {
                Some(by) => Some(Action::Increment(by)),
                None => self.place(
                    &key,
                    self.from.member(old, name)?.as_ref(),
                    self.to.member(new, name)?.as_ref(),
                    &ops,
                )?,
            };
            self.push(key, action, &ops);
        }
        Ok(())
    }

    /// The amount of a lone increment that certainly counts. Reading a counter would visit all its increments.
    fn plain_increment(&self, ops: &[OpRef]) -> Option<i64> {
        let index = self.from.scope.index;
        let &[op] = ops else { return None };
        let by = (index.op(op).effect == Effect::Increment).then(|| index.op(op).content.cast_signed())?;
        // The increment may have had no effect if it is a repeat, or if its counter (`link`) is raced. The inverse must
        // then read the values.
        let counts = !index.may_be_repeat(index.op(op).change) && !index.is_raced(index.op(op).link);
        if self.is_inverse { counts.then(|| by.wrapping_neg()) } else { Some(by) }
    }

    fn push(&mut self, key: Key, action: Option<Action>, ops: &[OpRef]) {
        let scope = self.from.scope;
        let is_undo = |op: &&OpRef| {
            !self.is_inverse
                && scope.mark(**op) == Some(Mark::Undo)
                && scope.index.op(**op).effect == Effect::Increment
        };
        let counter = ops
            .iter()
            .find(is_undo)
            .map(|op| scope.index.op(*op).link)
            .filter(|counter| *counter != NONE)
            .map(|counter| scope.edit_id(counter));
        self.operations.extend(action.map(|action| Operation {
            parents: self.parents.clone(),
            key,
            action,
            counter,
        }));
    }

    /// Returns the action at one field or element, and records those inside it.
    fn place(
        &mut self,
        key: &Key,
        old: Option<&Entry>,
        new: Option<&Entry>,
        ops: &[OpRef],
    ) -> Result<Option<Action>, Crashed> {
        let Some(new) = new else { return old.map(|old| self.seen(old).map(Action::Remove)).transpose() };
        if let Some(old) =
            old.filter(|old| old.node.objects().iter().any(|id| new.node.objects().contains(id)))
        {
            return self.object(key, old, new);
        }
        let value = self.to.json(&new.node)?;
        let moved_by = match (old.map(|old| &old.node), &value) {
            (Some(Node::Scalar(Json::Counter(old))), Json::Counter(new)) => new.checked_sub(*old),
            // A new counter also shows the concurrent increments of an earlier one.
            (None, Json::Counter(_)) => {
                ops.last().map(|op| self.from.scope.index.op(*op).content.cast_signed())
            }
            _ => None,
        };
        if let Some(by) =
            moved_by.filter(|_| !ops.is_empty() && ops.iter().all(|op| self.from.scope.adds(*op)))
        {
            return Ok((by != 0 || old.is_none()).then_some(Action::Increment(by)));
        }
        let replaced = old.map(|old| self.seen(old)).transpose()?;
        if self.is_inverse && replaced.is_some_and(|seen| seen.value == Some(value_digest(&value))) {
            return Ok(None);
        }
        let moved_by = moved_by.filter(|_| replaced.is_some_and(|seen| seen.writers.is_some()));
        Ok(Some(Action::Set(Set { value: Value(value), replaced, moved_by, similar: None })))
    }

    /// Like `place`, for an object that both versions have.
    fn object(&mut self, key: &Key, old: &Entry, new: &Entry) -> Result<Option<Action>, Crashed> {
        let scope = self.from.scope;
        // An object in a field may merge with another when it is written again.
        let stays = |op: &OpRef| match (self.matching, key) {
            (Matching::History(_), Key::Element(_)) => true,
            _ => !self.matching.is_rewritten(scope, scope.change(*op)),
        };
        let maker = scope.op(&old.id).filter(stays).map(|op| scope.edit_id(op));
        self.parents.push((key.clone(), maker));
        let hunks = match &old.node {
            Node::Map(maps) => self.map(maps, new.node.objects()).map(|()| Vec::new())?,
            _ => {
                self.sequence(&Elements::read(self.from, &old.node)?, &Elements::read(self.to, &new.node)?)?
            }
        };
        self.parents.pop();
        Ok((!hunks.is_empty()).then_some(Action::Splice(maker, hunks)))
    }

    fn sequence(&mut self, old: &Elements<'_>, new: &Elements<'_>) -> Result<Vec<Hunk>, Crashed> {
        let index = self.from.scope.index;
        let mut hunks = Vec::new();
        // These are the positions in `old` and in `new` after the last element that both have.
        let mut done = (0, 0);
        for (from, insertions) in old.insertions.iter().enumerate() {
            let to = match new.insertions.get(done.1) == Some(insertions) {
                true => Some(done.1),
                false => insertions.iter().find_map(|op| new.position(*op)).filter(|to| *to >= done.1),
            };
            let Some(to) = to else { continue };
            hunks.extend(self.hunk((old, done.0..from), (new, done.1..to))?);
            done = (from + 1, to + 1);
            let touched =
                Vec::from_iter(insertions.iter().filter_map(|op| self.touched.get(&index.place(*op))));
            if !old.is_text() && !touched.is_empty() {
                let ops = Vec::from_iter(touched.into_iter().flatten().copied());
                let key = Key::Element(old.span(from, 1, self.matching)?);
                let mut action = self.place(&key, old.entries()?.get(from), new.entries()?.get(to), &ops)?;
                if let Some(Action::Set(set)) = &mut action {
                    set.similar = self.similar(old, std::slice::from_ref(&set.value.0))?;
                }
                self.push(key, action, &ops);
            }
        }
        hunks.extend(self.hunk((old, done.0..old.len()), (new, done.1..new.len()))?);
        Ok(hunks)
    }

    fn hunk(
        &self,
        (old, removed): (&Elements<'_>, Range<usize>),
        (new, inserted): (&Elements<'_>, Range<usize>),
    ) -> Result<Option<Hunk>, Crashed> {
        if removed.is_empty() && inserted.is_empty() {
            return Ok(None);
        }
        let span = |at| old.span(at, 1, self.matching);
        let mut changes = BTreeSet::new();
        let anchors = (0..removed.start)
            .rev()
            .filter(|at| changes.insert(self.from.scope.change(old.insertions[*at][0])));
        let seen = removed.clone().filter(|_| !old.is_text()).map(|at| self.seen(&old.entries()?[at]));
        let mut hunk = Hunk {
            position: removed.start,
            previous: anchors.take(ANCHORS_MAX).map(span).collect::<Result<_, _>>()?,
            next: (removed.end < old.len()).then(|| span(removed.end)).transpose()?,
            removed: old.spans(removed.clone(), self.matching)?,
            seen: seen.collect::<Result<_, _>>()?,
            inserted: Value(new.slice(inserted)?),
            similar: None,
            lines: None,
        };
        if let Some(text) = hunk.text().filter(|_| self.intent == Intent::Set) {
            hunk.lines = old.partial_lines(removed, text)?;
        }
        hunk.similar = self.similar(old, hunk.items())?;
        Ok(Some(hunk))
    }

    /// `None` for an explicit insertion, which counts beside an equal one.
    fn similar(&self, list: &Elements<'_>, values: &[Json]) -> Result<Option<usize>, Crashed> {
        let is_compared = !values.is_empty() && (self.is_inverse || self.intent == Intent::Set);
        is_compared.then(|| list.count_similar(values, self.intent)).transpose()
    }

    /// Digests a value that the edit replaces, so that reapplying the edit can detect a write that came in between.
    fn seen(&self, entry: &Entry) -> Result<Seen, Crashed> {
        let writers = matches!(self.matching, Matching::History(_)).then(|| writers_digest(self.from, entry));
        Ok(Seen { value: Some(value_digest(&self.from.json(&entry.node)?)), writers: writers.transpose()? })
    }
}
