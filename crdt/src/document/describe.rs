//! Human-readable change descriptions: a change's operations as sets, removals, increments and insertions.
//!
//! At most [`DESCRIBED_OPS_MAX`] operations per change are processed. An object that a change creates and fills is described
//! as one value. Operations identify list elements by ID, so the positions reported are those in the current document.
//! An operation on an element that no longer exists is reported at its list. Descriptions do not indicate whether an
//! operation's result is still visible.

mod draft;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::{AutomergeError, ObjId, ReadDoc};

use super::index::{Kind, OpRef, ROOT};
use super::json::Json;
use super::pointer::Pointer;
use super::read::{ReadError, View};
use super::{Document, bridge};
use crate::base::id::Actor;
use crate::history::chunk::{Action, ChangeChunk, Key, OpId, Operation, Scalar};
use draft::{Drafts, Spot, Value};

/// Maximum number of operations described per change. The rest are only counted.
pub const DESCRIBED_OPS_MAX: usize = 1_000;
/// Maximum total pointer size in bytes for one call. Beyond it, the change's remaining operations are only counted and
/// later changes are left out.
const POINTER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum length of a list in which element positions are looked up.
const LIST_LENGTH_MAX: usize = 10_000;

/// Description of one operation in a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationDescription {
    /// Location of the operation. For an insertion, this is the list.
    pub pointer: Pointer,
    /// The action performed.
    pub deed: OperationKind,
    /// True if the location no longer exists in the document. The pointer is then the closest available location.
    pub gone: bool,
}

/// The action of a change at one location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationKind {
    /// Set a value.
    Set(Json),
    /// Removed the value.
    Remove,
    /// Added to a counter.
    Increment(i64),
    /// Inserted an element into a list.
    Insert(Json),
    /// Inserted characters into a text.
    InsertText(String),
    /// Removed this many characters from a text.
    RemoveText(usize),
}

/// Description of one change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangeDescription {
    /// The described operations, in order.
    pub told: Vec<OperationDescription>,
    /// Number of operations left out because of the limits.
    pub omitted: usize,
}

impl Document {
    /// Describes each of `changes`, which must belong to this document. If the pointers exceed the size limit, only the
    /// first changes are described.
    ///
    /// # Errors
    /// [`ReadError`] if an input is not a valid change, or automerge fails.
    pub fn describe(&self, changes: &[&[u8]]) -> Result<Vec<ChangeDescription>, ReadError> {
        self.with_view(None, |view| {
            let mut locations =
                Locations { document: self, view, objects: BTreeMap::new(), lists: BTreeMap::new() };
            let mut descriptions = Vec::with_capacity(changes.len());
            let mut pointer_bytes = 0;
            for bytes in changes {
                if pointer_bytes > POINTER_BYTES_MAX {
                    break;
                }
                let description = describe(&mut locations, bytes)?;
                pointer_bytes +=
                    description.told.iter().map(|operation| operation.pointer.bytes()).sum::<usize>();
                descriptions.push(description);
            }
            Ok(descriptions)
        })
    }
}

/// Counter and actor of an operation.
type Id = (u64, Actor);

/// Current location of an object.
#[derive(Clone)]
struct Location {
    pointer: Pointer,
    kind: Kind,
    gone: bool,
    /// The object and any others that merge into one with it.
    copies: Vec<ObjId>,
}

/// Cache of the current locations of objects and elements.
struct Locations<'a> {
    document: &'a Document,
    view: &'a View<'a, automerge::Automerge>,
    objects: BTreeMap<Id, Location>,
    /// For each list, the position of each element, keyed by the operation that inserted it.
    lists: BTreeMap<Vec<ObjId>, BTreeMap<OpRef, usize>>,
}

impl Locations<'_> {
    fn object(&mut self, object: Option<Id>) -> Result<Location, AutomergeError> {
        let Some(id) = object else {
            let copies = self.view.root().node.objects().to_vec();
            return Ok(Location { pointer: Pointer::root(), kind: Kind::Map, gone: false, copies });
        };
        if let Some(place) = self.objects.get(&id) {
            return Ok(place.clone());
        }
        let index = &self.document.index;
        let object = bridge::object_id(id);
        let made = self
            .view
            .scope
            .object(&object)
            .map(|made| index.object(made))
            .ok_or(AutomergeError::NotAnObject)?;
        // `maker` is the operation that created the object. Its key is a field name, or in a list the operation that
        // inserted the element.
        let (parent_object, key) = index.place(made.maker);
        let parent_id = (parent_object != ROOT).then(|| index.id(index.object(parent_object).maker));
        // Recursion is bounded by the validator's depth limit.
        let parent_object = self.object(parent_id)?;
        let (step, entry) = if parent_object.kind == Kind::Map {
            (index.name(key).to_owned(), self.view.member(&parent_object.copies, index.name(key))?)
        } else {
            let position = match self.position(&parent_object, key)? {
                Some(position) => position,
                None => self.automerge_position(parent_id.ok_or(AutomergeError::NotAnObject)?, &object)?,
            };
            (position.to_string(), self.view.element(&parent_object.copies, position)?)
        };
        let copies =
            entry.map(|entry| entry.node.objects().to_vec()).filter(|copies| copies.contains(&object));
        let place = Location {
            pointer: parent_object.pointer.child(step),
            kind: made.kind,
            gone: parent_object.gone || copies.is_none(),
            copies: copies.unwrap_or_else(|| vec![object]),
        };
        self.objects.insert(id, place.clone());
        Ok(place)
    }

    /// The number of live elements before an object in its list, without the merge rules. The object may be removed.
    fn automerge_position(&self, list: Id, object: &ObjId) -> Result<usize, AutomergeError> {
        let mut parents = self.view.doc.parents(object)?;
        // A debug assertion in automerge 0.12 fails if the object is removed and no live element follows it. Programs
        // that embed a node have those assertions in their debug builds.
        Ok(match catch_unwind(AssertUnwindSafe(|| parents.find_map(|parent| parent.prop.as_index()))) {
            Ok(position) => position.unwrap_or(0),
            Err(_) => self.view.doc.length(bridge::object_id(list)),
        })
    }

    /// The current position of a list element. `None` if it was removed or the list is too long.
    fn position(&mut self, list: &Location, element: OpRef) -> Result<Option<usize>, AutomergeError> {
        if !self.lists.contains_key(&list.copies) && self.view.length(&list.copies)? <= LIST_LENGTH_MAX {
            let elements = self.view.insertions(&list.copies)?.into_iter().enumerate();
            let positions =
                elements.flat_map(|(position, ops)| ops.into_iter().map(move |op| (op, position)));
            self.lists.insert(list.copies.clone(), positions.collect());
        }
        Ok(self.lists.get(&list.copies).and_then(|positions| positions.get(&element)).copied())
    }
}

fn describe(locations: &mut Locations<'_>, bytes: &[u8]) -> Result<ChangeDescription, AutomergeError> {
    let undecodable = AutomergeError::NotAnObject;
    let Ok(chunk) = ChangeChunk::parse(bytes) else { return Err(undecodable) };
    let Ok(mut operations) = chunk.operations(bytes) else { return Err(undecodable) };
    let actors = operations.actors().to_vec();
    let mut describer = Describer {
        locations,
        actors: &actors,
        drafts: Drafts::default(),
        operations: Vec::new(),
        pointer_bytes: 0,
    };
    let mut described_ops = 0;
    while described_ops < chunk.ops.min(DESCRIBED_OPS_MAX as u64)
        && describer.pointer_bytes <= POINTER_BYTES_MAX
    {
        let Ok(Some(op)) = operations.next() else { return Err(undecodable) };
        describer.op((chunk.start_op + described_ops, chunk.actor), &op)?;
        described_ops += 1;
    }
    Ok(describer.end((chunk.ops - described_ops) as usize))
}

/// Builds the description of one change. Later operations may still fill in a value that was already listed.
struct Describer<'a, 'b> {
    locations: &'a mut Locations<'b>,
    /// The change's actors, its own first.
    actors: &'a [Actor],
    /// The values that this change has created so far. Its later operations fill in their contents.
    drafts: Drafts,
    /// The descriptions so far. One with an index into `drafts` holds a placeholder value, which `end` replaces.
    operations: Vec<(OperationDescription, Option<usize>)>,
    /// Total size in bytes of the pointers so far.
    pointer_bytes: usize,
}

impl Describer<'_, '_> {
    fn id(&self, id: OpId) -> Id {
        (id.counter, self.actors[id.actor])
    }

    fn op(&mut self, this_op: Id, op: &Operation<'_, '_>) -> Result<(), AutomergeError> {
        // Actor 0 is the change's own, so this matches an operation inside an object that the same change created.
        if let Some(OpId { counter, actor: 0 }) = op.object
            && let Some(parent_object) = self.drafts.made(counter)
        {
            self.fill(parent_object, this_op.0, op);
            return Ok(());
        }
        let object = op.object.map(|id| self.id(id));
        let place = self.locations.object(object)?;
        match place.kind {
            Kind::Text => self.in_text(&place, op),
            Kind::List => self.in_list(&place, this_op, op)?,
            _ => {
                let Key::Member(key) = op.key else { return Ok(()) };
                self.describe_at(place.pointer.child(key), place.gone, this_op.0, op);
            }
        }
        Ok(())
    }

    /// Applies an operation to a value that this change created.
    fn fill(&mut self, parent_object: usize, this_op: u64, op: &Operation<'_, '_>) {
        let value = value_of(op.action);
        let key = match op.key {
            Key::Member(key) => return self.drafts.member(parent_object, key, this_op, value),
            Key::Head => None,
            Key::Element(id) => Some(id.counter),
        };
        let spot = if op.insert { Spot::After(key) } else { Spot::On(key) };
        self.drafts.element(parent_object, spot, this_op, value);
    }

    fn in_list(
        &mut self,
        place: &Location,
        this_op: Id,
        op: &Operation<'_, '_>,
    ) -> Result<(), AutomergeError> {
        let element = match op.key {
            Key::Element(id) if !op.insert => self.id(id),
            _ => this_op,
        };
        let element = self.locations.document.index.op_by_id(element).ok_or(AutomergeError::NotAnObject)?;
        let position = self.locations.position(place, element)?;
        let gone = place.gone || position.is_none();
        let pointer = match position {
            Some(position) if !op.insert => place.pointer.child(position.to_string()),
            _ => place.pointer.clone(),
        };
        if op.insert {
            let draft = value_of(op.action).map(|value| self.drafts.make(this_op.0, value));
            // An insertion is reported at the list, even if the element was later removed.
            let operation =
                OperationDescription { pointer, deed: OperationKind::Insert(Json::Null), gone: place.gone };
            self.push(operation, draft);
        } else {
            self.describe_at(pointer, gone, this_op.0, op);
        }
        Ok(())
    }

    fn describe_at(&mut self, pointer: Pointer, gone: bool, this_op: u64, op: &Operation<'_, '_>) {
        let (deed, draft) = match op.action {
            Action::Delete => (OperationKind::Remove, None),
            Action::Increment(by) => (OperationKind::Increment(by), None),
            action => match value_of(action) {
                Some(value) => (OperationKind::Set(Json::Null), Some(self.drafts.make(this_op, value))),
                None => return,
            },
        };
        let last = self.operations.last().map(|(operation, _)| operation);
        // Removing a value takes one operation for each of its copies (see `merge`). Report it once.
        if !gone
            && deed == OperationKind::Remove
            && last.is_some_and(|last| last.pointer == pointer && last.deed == deed)
        {
            return;
        }
        let overwrites_last = last.is_some_and(|last| {
            draft.is_some()
                && last.pointer == pointer
                && matches!(last.deed, OperationKind::Set(_) | OperationKind::Remove)
        });
        // If one change writes several values at one location, report only the last.
        if overwrites_last {
            self.operations.pop();
        }
        self.push(OperationDescription { pointer, deed, gone }, draft);
    }

    /// Coalesces single-character operations into spans.
    fn in_text(&mut self, place: &Location, op: &Operation<'_, '_>) {
        let last = self
            .operations
            .last_mut()
            .map(|(operation, _)| operation)
            .filter(|operation| operation.pointer == place.pointer);
        match (op.action, last.map(|operation| &mut operation.deed)) {
            (Action::Delete, Some(OperationKind::RemoveText(count))) => *count += 1,
            (Action::Delete, _) => self.push_text(place, OperationKind::RemoveText(1)),
            (Action::Put(Scalar::Text(more)), Some(OperationKind::InsertText(text))) => text.push_str(more),
            (Action::Put(Scalar::Text(text)), _) => {
                self.push_text(place, OperationKind::InsertText(text.to_owned()))
            }
            _ => {}
        }
    }

    fn push(&mut self, operation: OperationDescription, draft: Option<usize>) {
        self.pointer_bytes += operation.pointer.bytes();
        self.operations.push((operation, draft));
    }

    fn push_text(&mut self, place: &Location, deed: OperationKind) {
        let operation = OperationDescription { pointer: place.pointer.clone(), deed, gone: place.gone };
        self.push(operation, None);
    }

    fn end(self, omitted: usize) -> ChangeDescription {
        let Self { drafts, operations, .. } = self;
        let operations = operations.into_iter().map(|(mut operation, draft)| {
            if let Some(draft) = draft {
                let value = drafts.json(draft);
                operation.deed = match operation.deed {
                    OperationKind::Insert(_) => OperationKind::Insert(value),
                    _ => OperationKind::Set(value),
                };
            }
            operation
        });
        ChangeDescription { told: operations.collect(), omitted }
    }
}

/// The value that an operation writes; `None` for a deletion or increment.
fn value_of(action: Action<'_>) -> Option<Value> {
    match action {
        Action::Put(scalar) => Some(Value::Scalar(json(scalar))),
        Action::MakeMap => Some(Value::Map(BTreeMap::new())),
        Action::MakeList => Some(Value::List(Vec::new())),
        Action::MakeText => Some(Value::Text(Vec::new())),
        Action::Delete | Action::Increment(_) | Action::Unsupported => None,
    }
}

fn json(scalar: Scalar<'_>) -> Json {
    match scalar {
        Scalar::Null => Json::Null,
        Scalar::Bool(value) => Json::Bool(value),
        Scalar::Unsigned(number) => Json::unsigned(number),
        Scalar::Integer(number) => Json::Integer(number),
        Scalar::Float(number) => Json::Float(number),
        Scalar::Text(text) => Json::String(text.to_owned()),
        Scalar::Bytes(bytes) => Json::Bytes(bytes.to_vec()),
        Scalar::Counter(count) => Json::Counter(count),
        Scalar::Time(ms) => Json::Time(ms),
    }
}

#[cfg(test)]
mod tests;
