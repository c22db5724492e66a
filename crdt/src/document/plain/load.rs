//! Loads an existing document into the fast path, which edits map fields without an automerge document. The state comes
//! from the document's changes, or from the built document.

use automerge::legacy::OpId;

use super::{FIELDS_MAX, Member, Members, PlainDocument, Value};
use crate::base::id::ChangeHash;
use crate::document::capacity::Capacity;
use crate::document::index::Index;
use crate::document::linear::{self, ChildKey, WrittenValue};
use crate::document::read::{Entry, Node, View};
use crate::document::{Document, Json, bridge, edit};
use crate::history::chunk::ChangeChunk;

impl PlainDocument {
    /// Moves the state needed for the fast path out of `document`, leaving it empty. Returns `None` and leaves it
    /// unchanged if it has concurrent values or too many fields.
    pub fn take(document: &mut Document) -> Option<Self> {
        Self::copy_of(document).inspect(|_| *document = Document::new())
    }

    /// As [`Self::take`], but leaves `document` unchanged.
    pub(crate) fn copy_of(document: &Document) -> Option<Self> {
        if document.index.names() > FIELDS_MAX || document.has_deleted_branch() {
            return None;
        }
        let mut fields_left = FIELDS_MAX;
        let members =
            document.with_view(None, |view| members(view, &automerge::ROOT, &mut fields_left)).ok()??;
        Some(Self::of(document.index.clone(), document.capacity, members))
    }

    /// Reads a whole history without automerge. Returns `None` where [`linear::replayed_value`] does, and if there are too
    /// many fields.
    pub(crate) fn replay<'a>(
        changes: impl Iterator<Item = (&'a ChangeChunk, &'a [u8])>,
        heads: &[ChangeHash],
    ) -> Option<Self> {
        let (index, mut values) = linear::replay(changes, heads)?;
        let mut fields_left = FIELDS_MAX;
        let members = replayed_members(&index, &mut values, 0, &mut fields_left)?;
        Some(Self::of(index, Capacity::new(), members))
    }
}

/// The fields of the map that the operation with the number `map` created.
fn replayed_members(
    index: &Index,
    values: &mut [WrittenValue<'_>],
    map: usize,
    fields_left: &mut usize,
) -> Option<Members> {
    let mut found = Members::new();
    for (key, number) in std::mem::take(&mut values[map].children) {
        let ChildKey::Member(name) = key else { return None };
        *fields_left = fields_left.checked_sub(1)?;
        let value = match values[number].value {
            Json::Map(_) => Value::Map(replayed_members(index, values, number, fields_left)?),
            Json::List(_) | Json::Text(_) => {
                Value::Sequence(Some(linear::assemble(values, number).to_text()))
            }
            _ => Value::Scalar(linear::assemble(values, number)),
        };
        let (counter, actor) = index.id(u32::try_from(number - 1).ok()?);
        found.insert(name.to_owned(), Member { id: OpId(counter, bridge::actor_id(actor)), value });
    }
    Some(found)
}

/// Reads a map's fields from automerge. Returns `None` if a field has concurrent values or the field limit is exceeded.
fn members(
    view: &View<'_, automerge::Automerge>,
    map: &automerge::ObjId,
    capacity: &mut usize,
) -> Result<Option<Members>, automerge::AutomergeError> {
    let mut found = Members::new();
    let maps = std::slice::from_ref(map);
    for (key, live) in view.live_members(maps)? {
        let (entry, lost) = view.merge_with_lost_edits(&view.places(maps, &key), live)?;
        // An edit here may have to settle a dormant conflict, which only the full document can find.
        if !lost.is_empty() {
            return Ok(None);
        }
        let (Some(Entry { node, id, is_only_value: true, .. }), Some(left)) =
            (&entry, capacity.checked_sub(1))
        else {
            return Ok(None);
        };
        *capacity = left;
        let value = match node {
            Node::Scalar(value) => Value::Scalar(value.clone()),
            Node::List(_) | Node::Text(_) if view.scope.index.has_races() => Value::Sequence(None),
            Node::List(_) | Node::Text(_) => Value::Sequence(Some(view.json(node)?.to_text())),
            Node::Map(_) => match members(view, id, capacity)? {
                Some(inner) => Value::Map(inner),
                None => return Ok(None),
            },
        };
        let Some(id) = edit::op_id(id) else { return Ok(None) };
        found.insert(key, Member { id, value });
    }
    Ok(Some(found))
}
