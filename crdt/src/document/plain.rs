//! Fast path for map edits, which does not build the automerge document.
//!
//! An edit either produces exactly the same bytes as [`Document::edit`], or declines so that the caller falls back to
//! the full document. It costs one comparison with the current value plus encoding the change, a fraction of the cost
//! of inserting each operation into automerge's columns.
//!
//! Only map fields and the IDs of the operations that wrote them are tracked. Positions in lists and texts, concurrent
//! values, earlier heads and remote changes need the full document.

mod draft;
mod load;

use std::collections::BTreeMap;

use automerge::legacy::{ObjectId, OpId};

#[cfg(any(doc, test))]
use super::Document;
use super::annotation::is_always;
use super::capacity::Capacity;
use super::check::Fields;
use super::conflicts::DeletionConflict;
use super::edit::{self, MERGED_HEADS_MAX};
use super::index::Index;
use super::json::Json;
use super::pointer::Pointer;
use super::snapshot::Extent;
use super::tag::{Intent, Tag};
use super::{Commit, Edit, EditError, Edited};
use crate::base::id::{Actor, ChangeHash};
use draft::Draft;

/// Maximum number of fields of an existing document that is loaded into the fast path.
const FIELDS_MAX: usize = 1_000;
/// Estimated bytes of an empty `PlainDocument`.
const PLAIN_BYTES: usize = 4 * 1024;
/// Bytes of a small map. A B-tree allocates a node for eleven entries at once.
const MAP_BYTES: usize = 11 * size_of::<(String, Member)>();

/// State of the fast path, which edits map fields without building the automerge document.
///
/// It produces the same changes as a full document, and declines edits that it cannot handle.
#[derive(Debug)]
pub struct PlainDocument {
    index: Index,
    capacity: Capacity,
    members: Members,
    /// The last result of `maps_bytes`, and the most that later operations can have added.
    measured_bytes: usize,
    added_bytes: usize,
}

type Members = BTreeMap<String, Member>;

/// Estimated bytes of the B-tree nodes of a map and of the maps inside it. A node is about two thirds full.
fn maps_bytes(members: &Members) -> usize {
    let inner = |member: &Member| if let Value::Map(inner) = &member.value { maps_bytes(inner) } else { 0 };
    members.len().div_ceil(7) * MAP_BYTES + members.values().map(inner).sum::<usize>()
}

/// A map field's value and the ID of the operation that wrote it.
#[derive(Debug)]
struct Member {
    id: OpId,
    value: Value,
}

#[derive(Debug)]
enum Value {
    Scalar(Json),
    Map(Members),
    /// A list or text. It can be replaced, removed or left unchanged. Its JSON text is unknown in a document with
    /// concurrent writes, where writing an equal value may resolve a conflict.
    Sequence(Option<String>),
}

impl PlainDocument {
    /// Creates an empty document.
    pub fn new() -> Self {
        Self::of(Index::new(), Capacity::new(), Members::new())
    }

    fn of(index: Index, capacity: Capacity, members: Members) -> Self {
        Self { index, capacity, measured_bytes: maps_bytes(&members), added_bytes: 0, members }
    }

    /// As [`Document::heads`].
    pub fn heads(&self) -> Vec<ChangeHash> {
        self.index.heads()
    }

    /// As [`Document::changes`].
    pub fn changes(&self) -> usize {
        self.index.held().changes as usize
    }

    pub(crate) fn extent(&self) -> Extent {
        self.index.extent()
    }

    /// As [`Document::limit_live_size`].
    pub(crate) fn limit_live_size(&mut self, is_live: bool) {
        self.capacity.is_live = is_live;
    }

    /// As [`Document::objects`].
    pub fn objects(&self) -> usize {
        self.index.objects()
    }

    /// As [`Document::approximate_bytes`].
    pub fn approximate_bytes(&self) -> usize {
        PLAIN_BYTES + self.index.changes_bytes() + self.measured_bytes + self.added_bytes
    }

    /// Measures the maps again once they may have grown by an eighth, so that a small edit does not walk them all.
    fn account_for(&mut self, operations: usize) {
        self.added_bytes += operations * MAP_BYTES;
        if self.added_bytes > self.measured_bytes / 8 {
            self.measured_bytes = maps_bytes(&self.members);
            self.added_bytes = 0;
        }
    }

    /// Makes one edit as [`Document::edit`] does. Returns `None` if the edit needs the full document; `self` must then
    /// be discarded.
    ///
    /// # Errors
    /// [`EditError`] if the edit is invalid regardless of the document's contents.
    pub fn edit(&mut self, commit: Commit<'_>, edit: &Edit) -> Result<Option<Edited>, EditError> {
        let commit = edit::checked(commit, edit)?;
        Ok(self.change(commit, edit))
    }

    fn change(&mut self, commit: Commit<'_>, edit: &Edit) -> Option<Edited> {
        // Only the full document can merge more heads than one change may depend on, or mark a write so that it leaves
        // a conflict between a deletion and edits open.
        if self.index.heads_count() > MERGED_HEADS_MAX || DeletionConflict::needs_tagged_write(&self.index) {
            return None;
        }
        // Counting at an old field of a deleted document takes two changes.
        if let Edit::Increment { pointer, .. } = edit
            && self.index.is_deleted()
            && pointer.steps().first().is_some_and(|key| self.members.contains_key(key))
        {
            return None;
        }
        let heads = self.index.heads();
        let exists = !heads.is_empty() && !self.index.all_deletions(&heads);
        let mut draft = Draft::new(commit.actor, self.index.heads_max_op());
        if edit::Form::Current.clears(edit, self.index.is_deleted(), || self.members.len()) {
            draft.change_members(&ObjectId::Root, &mut self.members, &BTreeMap::new())?;
        }
        let created = match edit {
            Edit::Put { value: Json::Map(wanted), base }
                if base.as_ref().is_none_or(|base| *base == heads) =>
            {
                draft.change_members(&ObjectId::Root, &mut self.members, wanted)?;
                false
            }
            // A set that is marked `always` must also write unchanged values, which the fast path skips.
            Edit::Set { pointer, value } if !is_always(commit.message) => {
                if !(edit.records_repeat(commit.message) && self.repeat(&mut draft, pointer, value)?) {
                    self.set(&mut draft, pointer, value)?;
                }
                false
            }
            Edit::Unset { pointer } => {
                let (parent, key) = pointer.split_last()?;
                let (map, members) = self.map(parent.steps())?;
                draft.remove_member(&map, members, key)?;
                false
            }
            Edit::Merge { pointer, patch } => {
                match (self.map(pointer.steps()), patch) {
                    (Some((map, members)), Json::Map(changes)) => {
                        draft.patch_members(&map, members, changes)?
                    }
                    _ => self.set(&mut draft, pointer, &edit::patched(None, patch))?,
                }
                false
            }
            Edit::Increment { pointer, by } => self.increment(&mut draft, pointer, *by)?,
            Edit::Remove => false,
            _ => return None,
        };
        let operations = draft.operations();
        self.account_for(operations.len());
        // No operations means no change, unless the edit creates or deletes the document, which needs an empty change.
        if operations.is_empty() && exists != matches!(edit, Edit::Remove) {
            return Some(Edited::default());
        }
        if operations.len().max(1) as u64
            > self.capacity.ops_available(&self.index, matches!(edit, Edit::Remove))
        {
            // Fall back to the full document, which rejects the edit.
            return None;
        }
        let mut changes = Vec::new();
        // A deletion has a fixed message, so metadata such as the user's message goes into a carrier.
        if matches!(edit, Edit::Remove)
            && let Some(carrier) = edit::carrier(commit, &self.index, self.capacity)
        {
            changes.push(edit::admit(&carrier, &mut self.index).ok()?);
        }
        let mut tag = Tag { intent: Intent::of(edit, created), ..Tag::default() };
        tag.choose_mark(commit.message);
        let message = tag.message(commit.message, edit);
        let commit = Commit { message: message.as_deref(), ..commit };
        let change = edit::build_change(operations, commit, self.index.heads(), &self.index);
        changes.push(edit::admit(&change, &mut self.index).ok()?);
        Some(Edited { changes, created })
    }

    fn set(&mut self, draft: &mut Draft, pointer: &Pointer, wanted: &Json) -> Option<()> {
        let Some((parent, key)) = pointer.split_last() else {
            let Json::Map(wanted) = wanted else { return None };
            return draft.change_members(&ObjectId::Root, &mut self.members, wanted);
        };
        let (map, members) = self.map(parent.steps())?;
        draft.change_member(&map, members, key, wanted)
    }

    /// Writes a field again if it has the value `wanted`, and otherwise returns false. Declines if the value has a
    /// priority to keep.
    fn repeat(&mut self, draft: &mut Draft, pointer: &Pointer, wanted: &Json) -> Option<bool> {
        let (parent, key) = pointer.split_last()?;
        let (map, members) = self.map(parent.steps())?;
        let is_wanted =
            |member: &&mut Member| matches!(&member.value, Value::Scalar(value) if value == wanted);
        let Some(member) = members.get_mut(key).filter(is_wanted) else { return Some(false) };
        let OpId(counter, actor) = member.id.clone();
        draft.replace(&map, key, member, wanted)?;
        let replaced = self.index.op_by_id((counter, Actor(actor.to_bytes().try_into().ok()?)))?;
        (self.index.node(self.index.op(replaced).change).priority <= Some(0)).then_some(true)
    }

    /// Increments a counter. Returns true if it created the counter.
    fn increment(&mut self, draft: &mut Draft, pointer: &Pointer, by: i64) -> Option<bool> {
        let (parent, key) = pointer.split_last()?;
        let (map, members) = self.map(parent.steps())?;
        match members.get_mut(key) {
            Some(member) => draft.increment(&map, key, member, by).map(|()| false),
            None => draft.change_member(&map, members, key, &Json::Counter(by)).map(|()| true),
        }
    }

    /// Looks up the map at a path.
    fn map(&mut self, steps: &[String]) -> Option<(ObjectId, &mut Members)> {
        let mut place = (ObjectId::Root, &mut self.members);
        for step in steps {
            let Member { id, value: Value::Map(inner) } = place.1.get_mut(step)? else { return None };
            place = (ObjectId::Id(id.clone()), inner);
        }
        Some(place)
    }

    /// Reads these fields; `None` if they contain an unknown list or text.
    pub(crate) fn read_fields(&self, fields: &Fields) -> Option<Json> {
        select(&self.members, fields)
    }
}

impl Default for PlainDocument {
    fn default() -> Self {
        Self::new()
    }
}

impl Value {
    fn json(&self) -> Option<Json> {
        match self {
            Self::Scalar(value) => Some(value.clone()),
            Self::Map(members) => json(members),
            Self::Sequence(text) => Json::parse(text.as_ref()?).ok(),
        }
    }
}

fn select(members: &Members, fields: &Fields) -> Option<Json> {
    let Fields::Named(named) = fields else { return json(members) };
    let found = named.iter().filter_map(|(key, below)| {
        let value = match &members.get(key)?.value {
            Value::Map(inner) => select(inner, below),
            other => other.json(),
        };
        Some(value.map(|value| (key.clone(), value)))
    });
    found.collect::<Option<_>>().map(Json::Map)
}

fn json(members: &Members) -> Option<Json> {
    let members = members.iter().map(|(key, member)| Some((key.clone(), member.value.json()?)));
    members.collect::<Option<_>>().map(Json::Map)
}

#[cfg(test)]
mod tests;
