//! Writes to an open transaction: whole values, or the difference between the version a client read and its new one.
//!
//! This is a three-way merge. The code calls the version that the client read `base`, `read` or `old`; the one that it
//! sent `wanted` or `new`; and the one in the document `current` or `present`. If the client read `{"a": 1, "b": 1}`
//! and sends `{"a": 2, "b": 1}`, a document that has since become `{"a": 1, "b": 3}` ends as `{"a": 2, "b": 3}`.
//!
//! Values that the client did not change are not touched, so concurrent edits are preserved. A field keeps its object
//! identity as long as its type is unchanged, and a list element as long as it is the same record (see `record`). The
//! caller commits.

mod last_put;
mod lines;
mod list;
mod sequence;
mod text;

use std::collections::{BTreeMap, BTreeSet};

use automerge::legacy::OpType;
use automerge::transaction::{Transactable, Transaction};
use automerge::{AutomergeError, ObjId, ObjType, ReadDoc};

pub(super) use last_put::LastPut;

use super::bridge;
use super::edit::{RecordedOps, patched};
use super::json::Json;
use super::merge::Scope;
use super::pointer::Pointer;
use super::read::{Entry, Node, View};
use super::tag::{Settlement, Tag};
use crate::base::limits::{CHANGE_BYTES_MAX, CHANGE_OPS_MAX, COUNTER_STEP_MAX};

/// Reason why a write failed. The transaction must then be rolled back.
#[derive(Debug)]
pub(super) enum WriteError {
    /// More operations or bytes than one change may have.
    TooLarge,
    /// A counter's initial value or increment is out of range.
    CounterOverflow,
    /// Automerge rejected an operation that should be valid.
    Automerge,
}

impl From<AutomergeError> for WriteError {
    fn from(_: AutomergeError) -> Self {
        Self::Automerge
    }
}

type WriteResult = Result<(), WriteError>;

/// A place that holds, or may hold, a value.
pub(super) enum Slot {
    /// A field of one map, or of concurrent maps with the winner first.
    Member { maps: Vec<ObjId>, key: String },
    /// An element of a list, or of its copies, by the position at which it is shown.
    Element { lists: Vec<ObjId>, position: usize },
}

/// Destination of a new value.
enum Target<'a> {
    Member(&'a ObjId, &'a str),
    Element(&'a ObjId, usize),
    Insert(&'a ObjId, usize),
}

/// The open transaction of one edit, with the merge tag that its change will carry.
pub(super) struct Writer<'a, 'd> {
    pub(super) tx: &'a mut Transaction<'d>,
    pub(super) scope: &'a Scope<'a>,
    /// The version that the client read, if it is not the current one.
    pub(super) base: Option<&'a Scope<'a>>,
    /// Bytes of values written so far: a lower bound of the change's size.
    pub(super) value_bytes: usize,
    /// The recorded operations on map fields.
    pub(super) made: RecordedOps,
    pub(super) tag: Tag,
    /// Set when the edit resolves a conflict, which needs a change even if there are no operations.
    pub(super) resolves_conflict: bool,
    /// Set when every value other than a map is replaced, even by an equal one, so that it conflicts with concurrent writes.
    pub(super) always: bool,
    /// As [`Edit::records_repeat`](super::Edit::records_repeat).
    pub(super) records_repeat: bool,
    /// Set for a new write that must win, which only one to a field can.
    pub(super) wins: bool,
    /// Set if a changed line of a text may be rewritten whole.
    pub(super) whole_lines: bool,
    /// Set if a `resolve` may write a slow list or text anew: a user makes it now, and it has not proved too large.
    pub(super) may_compact: bool,
    /// Set for a part of a bulk write, such as one by `apply`.
    pub(super) is_bulk: bool,
    pub(super) last_text: Option<text::KnownText>,
}

impl<'d> Writer<'_, 'd> {
    pub(super) fn view(&self) -> View<'_, Transaction<'d>> {
        View { doc: &*self.tx, scope: self.scope }
    }

    fn base_view(&self) -> View<'_, Transaction<'d>> {
        View { doc: &*self.tx, scope: self.base.unwrap_or(self.scope) }
    }

    pub(super) fn settle(&mut self, settlement: Settlement) {
        self.tag.settlements.insert(settlement);
        self.resolves_conflict = true;
    }

    /// Looks up the node at `pointer` for writing, and discards equal hidden objects along the path.
    pub(super) fn find_for_write(&mut self, pointer: &Pointer) -> Result<Option<Node>, WriteError> {
        let mut node = self.view().root().node;
        for step in pointer.steps() {
            let Some(entry) = self.view().child(&node, step)? else { return Ok(None) };
            self.discard_equal_rivals(&entry)?;
            node = entry.node;
        }
        Ok(Some(node))
    }

    /// Discards hidden objects that equal the visible one. They are not a conflict, and must not become one when the
    /// visible object is edited.
    fn discard_equal_rivals(&mut self, entry: &Entry) -> WriteResult {
        let scope = self.scope;
        for (rival, _) in entry.rivals.iter().filter(|(rival, _)| !rival.objects().is_empty()) {
            if self.view().json(rival)? == self.view().json(&entry.node)? {
                let makers = rival.objects().iter().filter_map(|id| scope.op(id));
                self.tag.settlements.extend(makers.map(|op| Settlement::Discard(scope.short_id(op))));
            }
        }
        Ok(())
    }

    /// Updates the document to match `wanted`.
    pub(super) fn change_root(&mut self, wanted: &BTreeMap<String, Json>) -> WriteResult {
        let read = self.base_view().root().node;
        self.change_map(Some(read.objects()), &[automerge::ROOT], wanted)
    }

    /// Removes every root field.
    pub(super) fn clear(&mut self) -> WriteResult {
        let keys = self.view().live_members(&[automerge::ROOT])?.into_keys();
        keys.into_iter().try_for_each(|key| self.remove_member(&[automerge::ROOT], &key))
    }

    /// Applies the difference between the maps that the client read (`base`) and `target` to the `present` maps.
    fn change_map(
        &mut self,
        base: Option<&[ObjId]>,
        present: &[ObjId],
        target: &BTreeMap<String, Json>,
    ) -> WriteResult {
        let present_members = self.view().members(present)?;
        let base_members = match (base, self.base) {
            (None, _) => Default::default(),
            (Some(_), None) => present_members.clone(),
            (Some(maps), Some(_)) => self.base_view().members(maps)?,
        };
        let keys: BTreeSet<&String> = base_members.keys().chain(target.keys()).collect();
        for key in keys {
            let base = base_members.get(key);
            let current = present_members.get(key);
            let slot = Slot::Member { maps: present.to_vec(), key: key.clone() };
            match target.get(key) {
                Some(wanted) => self.change(&slot, base, current, wanted)?,
                None if self.is_unchanged(base, current)? => self.remove_member(present, key)?,
                // Another write has changed the field since the client read it.
                None => {}
            }
        }
        Ok(())
    }

    /// Applies a JSON Merge Patch to a map, and reads only the fields that it names.
    pub(super) fn patch_map(&mut self, maps: &[ObjId], changes: &BTreeMap<String, Json>) -> WriteResult {
        for (key, change) in changes {
            let current = self.view().member(maps, key)?;
            match (change, current.as_ref()) {
                (Json::Null, None) => {}
                (Json::Null, Some(_)) => self.remove_member(maps, key)?,
                (Json::Map(inner), Some(entry @ Entry { node: Node::Map(below), .. })) => {
                    self.discard_equal_rivals(entry)?;
                    self.patch_map(below, inner)?;
                }
                (_, current) => {
                    let slot = Slot::Member { maps: maps.to_vec(), key: key.clone() };
                    self.change(&slot, current, current, &patched(None, change))?;
                }
            }
        }
        Ok(())
    }

    /// Applies the difference between the value that the client read (`base`) and `wanted` to the current value.
    pub(super) fn change(
        &mut self,
        slot: &Slot,
        base: Option<&Entry>,
        current: Option<&Entry>,
        wanted: &Json,
    ) -> WriteResult {
        current.map_or(Ok(()), |current| self.discard_equal_rivals(current))?;
        let node = |entry: Option<&Entry>| entry.map(|entry| entry.node.clone());
        match (wanted, node(base), node(current)) {
            (Json::Map(members), Some(Node::Map(read)), Some(Node::Map(maps))) => {
                self.change_map(Some(&read), &maps, members)
            }
            (Json::Map(members), _, Some(Node::Map(maps))) => self.change_map(None, &maps, members),
            _ if self.always => self.replace(slot, wanted),
            (Json::List(_) | Json::Text(_), read, present)
                if current.is_some_and(|entry| self.is_winner(entry))
                    && self.is_unchanged(base, current)? =>
            {
                self.replace_if_changed(slot, (read, present), current, wanted)
            }
            (Json::List(items), Some(Node::List(read)), Some(Node::List(list)))
                if self.can_apply_diff(&read, &list)? =>
            {
                self.change_list(&read, &list, items)
            }
            (Json::Text(wanted), Some(Node::Text(read)), Some(Node::Text(text)))
                if self.can_apply_diff(&read, &text)? =>
            {
                self.change_text(&read, &text, wanted)
            }
            (
                Json::Counter(wanted),
                Some(Node::Scalar(Json::Counter(read))),
                Some(Node::Scalar(Json::Counter(present))),
            ) if *wanted != read => {
                check_step(wanted.checked_sub(read))?;
                // Preserve increments made since the client's read: if it read 5 and wants 0, a counter now at 7
                // becomes 2. If a declarative write has set the counter since, preserve only the increments after that
                // write.
                let set = self.base.zip(current).and_then(|(base, current)| {
                    base.op(&current.id)
                        .filter(|op| base.is_declarative(*op) && !base.includes(base.change(*op)))
                });
                let start = set.map_or(read, |op| self.scope.index.op(op).content.cast_signed());
                let value = present.checked_sub(start).and_then(|since| wanted.checked_add(since));
                let value = Json::Counter(value.ok_or(WriteError::CounterOverflow)?);
                if start == *wanted { Ok(()) } else { self.replace(slot, &value) }
            }
            (wanted, read, present) => self.replace_if_changed(slot, (read, present), current, wanted),
        }
    }

    /// Returns true if `set --wins` wrote this value. An edit inside it would keep its priority.
    pub(super) fn is_winner(&self, entry: &Entry) -> bool {
        self.scope.op(&entry.id).is_some_and(|op| self.scope.priority(op) > 0)
    }

    /// Gives the change the priority of a value, if `set --wins` wrote that.
    pub(super) fn keep_priority(&mut self, entry: &Entry) {
        let priority = self.scope.op(&entry.id).map(|op| self.scope.priority(op));
        self.tag.priority = priority.filter(|priority| *priority > 0);
    }

    /// Writes `wanted` whole, unless the client left the value unchanged or the slot already holds only that value.
    fn replace_if_changed(
        &mut self,
        slot: &Slot,
        (read, present): (Option<Node>, Option<Node>),
        current: Option<&Entry>,
        wanted: &Json,
    ) -> WriteResult {
        if let Some(read) = read
            && self.base_view().json(&read)? == *wanted
        {
            return Ok(());
        }
        let has_no_rivals = current.is_some_and(|entry| entry.rivals.is_empty());
        if let Some(present) = present
            && has_no_rivals
            && self.view().json(&present)? == *wanted
        {
            return Ok(());
        }
        self.replace(slot, wanted)
    }

    /// Adds `by` to the visible counter at a slot.
    pub(super) fn increment(&mut self, slot: &Slot, current: &Entry, by: i64) -> WriteResult {
        if by == 0 {
            return Ok(());
        }
        check_step(Some(by))?;
        if let Node::Scalar(Json::Counter(value)) = current.node {
            value.checked_add(by).ok_or(WriteError::CounterOverflow)?;
        }
        let holds = |values: Vec<(Node, ObjId)>| values.iter().any(|(_, id)| *id == current.id);
        match slot {
            Slot::Element { lists, position } => {
                for spot in self.spots(lists, *position)? {
                    if holds(self.view().values(&lists[spot.copy], spot.position)?) {
                        self.tx.increment(&lists[spot.copy], spot.position, by)?;
                    }
                }
            }
            Slot::Member { maps, key } => {
                for map in maps {
                    if holds(self.view().values(map, key.as_str())?) {
                        self.write_field_op(map, key, OpType::Increment(by), |tx| {
                            tx.increment(map, key.as_str(), by)
                        })?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Writes a whole value, replacing every value at the slot.
    pub(super) fn replace(&mut self, slot: &Slot, value: &Json) -> WriteResult {
        if !value.counters_fit() {
            return Err(WriteError::CounterOverflow);
        }
        let (target, live) = match slot {
            Slot::Element { lists, position } => {
                // Only one copy is overwritten, so the others are deleted first.
                let spot = self.thin(lists, *position)?;
                let list = &lists[spot.copy];
                (Target::Element(list, spot.position), self.view().values(list, spot.position)?)
            }
            Slot::Member { maps, key } => {
                let Some((winner, others)) = maps.split_first() else {
                    return Ok(());
                };
                self.remove_member(others, key)?;
                (Target::Member(winner, key), self.view().values(winner, key.as_str())?)
            }
        };
        if let Some((Node::Scalar(old), _)) = live.first()
            && let Some(intermediate_value) = intermediate_value(old, value)
        {
            self.write_value(&target, &intermediate_value)?;
        }
        self.write_value(&target, value)
    }

    /// Removes a field from each of the concurrent maps.
    pub(super) fn remove_member(&mut self, maps: &[ObjId], key: &str) -> WriteResult {
        for map in maps {
            self.write_field_op(map, key, OpType::Delete, |tx| tx.delete(map, key))?;
        }
        Ok(())
    }

    /// Writes one operation on a field and records it.
    fn write_field_op<T>(
        &mut self,
        map: &ObjId,
        key: &str,
        action: OpType,
        write: impl FnOnce(&mut Transaction<'d>) -> Result<T, AutomergeError>,
    ) -> Result<T, WriteError> {
        let mut values = Vec::new();
        if self.made.can_record() {
            values.extend(self.tx.get_all(map, key)?.into_iter().map(|(_, id)| id));
        }
        let before = self.tx.pending_ops();
        let written = write(self.tx)?;
        // Automerge skips operations that change nothing.
        if self.tx.pending_ops() > before {
            self.made.record(map, key, action, &values);
        }
        Ok(written)
    }

    /// Returns true if the value still equals the one that the client read.
    fn is_unchanged(&self, base: Option<&Entry>, current: Option<&Entry>) -> Result<bool, WriteError> {
        let Some((base, current)) = base.zip(current) else { return Ok(false) };
        Ok(self.base.is_none() || self.base_view().json(&base.node)? == self.view().json(&current.node)?)
    }

    /// Writes a whole value. Recursion is bounded by its depth, which was already checked.
    fn write_value(&mut self, target: &Target<'_>, value: &Json) -> WriteResult {
        self.charge(value)?;
        match value {
            Json::Map(members) => {
                let map = self.make(target, ObjType::Map)?;
                members
                    .iter()
                    .try_for_each(|(key, value)| self.write_value(&Target::Member(&map, key), value))
            }
            Json::List(items) => {
                let list = self.make(target, ObjType::List)?;
                let mut items = items.iter().enumerate();
                items.try_for_each(|(position, value)| {
                    self.write_value(&Target::Insert(&list, position), value)
                })
            }
            Json::Text(text) => {
                let object = self.make(target, ObjType::Text)?;
                Ok(self.tx.splice_text(&object, 0, 0, text)?)
            }
            scalar => {
                let scalar = bridge::scalar(scalar).ok_or(WriteError::Automerge)?;
                match target {
                    Target::Member(map, key) => {
                        let action = OpType::Put(scalar.clone());
                        self.write_field_op(map, key, action, |tx| tx.put(*map, *key, scalar))?;
                    }
                    Target::Element(list, position) => self.tx.put(list, *position, scalar)?,
                    Target::Insert(list, position) => self.tx.insert(list, *position, scalar)?,
                }
                Ok(())
            }
        }
    }

    fn make(&mut self, target: &Target<'_>, kind: ObjType) -> Result<ObjId, WriteError> {
        Ok(match target {
            Target::Member(map, key) => {
                self.write_field_op(map, key, OpType::Make(kind), |tx| tx.put_object(*map, *key, kind))?
            }
            Target::Element(list, position) => self.tx.put_object(list, *position, kind)?,
            Target::Insert(list, position) => self.tx.insert_object(list, *position, kind)?,
        })
    }

    /// Stops early when the change can no longer fit its limits.
    fn charge(&mut self, value: &Json) -> WriteResult {
        let (bytes, ops) = match value {
            Json::String(text) => (text.len(), 1),
            Json::Bytes(bytes) => (bytes.len(), 1),
            Json::Text(text) => (text.len(), 1 + text.chars().count()),
            _ => (0, 1),
        };
        self.charge_bytes(bytes, ops)
    }

    fn charge_bytes(&mut self, bytes: usize, ops: usize) -> WriteResult {
        self.value_bytes = self.value_bytes.saturating_add(bytes);
        let ops = (self.tx.pending_ops() + ops) as u64;
        if self.value_bytes > CHANGE_BYTES_MAX || ops > CHANGE_OPS_MAX {
            return Err(WriteError::TooLarge);
        }
        Ok(())
    }
}

/// Returns an intermediate value to write between `old` and `new` if automerge might consider them equal and skip the
/// write.
pub(super) fn intermediate_value(old: &Json, new: &Json) -> Option<Json> {
    match (old, new) {
        (Json::Null, Json::Null) => Some(Json::Bool(false)),
        (Json::Counter(_), Json::Counter(_)) => Some(Json::Null),
        _ => (old == new).then_some(Json::Null),
    }
}

fn check_step(by: Option<i64>) -> WriteResult {
    by.filter(|by| by.unsigned_abs() <= COUNTER_STEP_MAX.unsigned_abs())
        .map(drop)
        .ok_or(WriteError::CounterOverflow)
}
