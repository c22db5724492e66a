//! What a change did, for people: its operations as sets, removals, increments and insertions.
//!
//! Promises: work bounded by [`TOLD_OPS_MAX`] operations a change, whatever a change holds; what a
//! change makes and fills is told as one value. Places in lists are those of the document as it is now,
//! since a position says nothing by itself; what has no place any more is told of its list. Leaves out
//! whether an operation still shows.

mod draft;

use std::collections::BTreeMap;

use automerge::{AutomergeError, ObjId, ReadDoc};

use super::index::{Kind, OpRef, ROOT};
use super::json::Json;
use super::pointer::Pointer;
use super::read::{ReadError, View};
use super::{Document, bridge};
use crate::chunk::{Action, ChangeChunk, Key, OpId, Operation, Scalar};
use crate::id::Actor;
use draft::{Drafts, Spot, Value};

/// Operations of one change that are told. Past it their number is.
pub const TOLD_OPS_MAX: usize = 1_000;
/// Bytes of places that are told at once. Past them only the number of a change's operations is, and nothing of the
/// changes after it.
const TOLD_PLACES_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Longest list in which places are looked up.
const PLACES_MAX: usize = 10_000;

/// One thing that a change did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Told {
    /// Where: of an insertion, the list it went into.
    pub pointer: Pointer,
    /// What.
    pub deed: Deed,
    /// The place is not in the document any more; the pointer is the nearest thing that has one.
    pub gone: bool,
}

/// What a change did at one place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deed {
    /// Put a value there.
    Set(Json),
    /// Took the value away.
    Remove,
    /// Added to a counter.
    Increment(i64),
    /// Inserted an element into a list.
    Insert(Json),
    /// Inserted characters into a text.
    InsertText(String),
    /// Removed so many characters of a text.
    RemoveText(usize),
}

/// What one change did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Telling {
    /// In the order of its operations.
    pub told: Vec<Told>,
    /// Operations that are not told, since there are too many.
    pub omitted: usize,
}

impl Document {
    /// What each of these changes did, which must be changes of this document: of the first ones, where the places they
    /// wrote to are so long that not all have room.
    ///
    /// # Errors
    /// [`ReadError`] when one of them is no change, or automerge fails.
    pub fn tell(&self, changes: &[&[u8]]) -> Result<Vec<Telling>, ReadError> {
        self.viewed(None, |view| {
            let mut places =
                Places { document: self, view, objects: BTreeMap::new(), lists: BTreeMap::new() };
            let (mut tellings, mut places_bytes) = (Vec::with_capacity(changes.len()), 0);
            for bytes in changes {
                if places_bytes > TOLD_PLACES_BYTES_MAX {
                    break;
                }
                let telling = tell(&mut places, bytes)?;
                places_bytes += telling.told.iter().map(|told| told.pointer.bytes()).sum::<usize>();
                tellings.push(telling);
            }
            Ok(tellings)
        })
    }
}

/// Counter and actor of an operation.
type Id = (u64, Actor);

/// Where an object lies.
#[derive(Clone)]
struct Place {
    pointer: Pointer,
    kind: Kind,
    gone: bool,
    /// The object, with those that read as one with it.
    copies: Vec<ObjId>,
}

/// Where objects and elements lie now, looked up once.
struct Places<'a> {
    document: &'a Document,
    view: &'a View<'a, automerge::Automerge>,
    objects: BTreeMap<Id, Place>,
    /// Of each list, the positions of its elements by the operations that inserted them.
    lists: BTreeMap<Vec<ObjId>, BTreeMap<OpRef, usize>>,
}

impl Places<'_> {
    fn object(&mut self, object: Option<Id>) -> Result<Place, AutomergeError> {
        let Some(id) = object else {
            let copies = self.view.root().node.objects().to_vec();
            return Ok(Place { pointer: Pointer::root(), kind: Kind::Map, gone: false, copies });
        };
        if let Some(place) = self.objects.get(&id) {
            return Ok(place.clone());
        }
        let (index, object) = (&self.document.index, bridge::object_id(id));
        let made = self
            .view
            .scope
            .object(&object)
            .map(|made| index.object(made))
            .ok_or(AutomergeError::NotAnObject)?;
        let (holder, key) = index.place(made.maker);
        // Recursion is bounded by the depth rule of the validator.
        let holder = self.object((holder != ROOT).then(|| index.id(index.object(holder).maker)))?;
        let (step, entry) = if holder.kind == Kind::Map {
            (index.name(key).to_owned(), self.view.member(&holder.copies, index.name(key))?)
        } else {
            let position = match self.position(&holder, key)? {
                Some(position) => position,
                None => {
                    self.view.doc.parents(&object)?.find_map(|parent| parent.prop.as_index()).unwrap_or(0)
                }
            };
            (position.to_string(), self.view.element(&holder.copies, position)?)
        };
        let copies =
            entry.map(|entry| entry.node.objects().to_vec()).filter(|copies| copies.contains(&object));
        let place = Place {
            pointer: holder.pointer.child(step),
            kind: made.kind,
            gone: holder.gone || copies.is_none(),
            copies: copies.unwrap_or_else(|| vec![object]),
        };
        self.objects.insert(id, place.clone());
        Ok(place)
    }

    /// The position of a list's element, if it is still there.
    fn position(&mut self, list: &Place, element: OpRef) -> Result<Option<usize>, AutomergeError> {
        if !self.lists.contains_key(&list.copies) && self.view.length(&list.copies)? <= PLACES_MAX {
            let elements = self.view.insertions(&list.copies)?.into_iter().enumerate();
            let positions =
                elements.flat_map(|(position, ops)| ops.into_iter().map(move |op| (op, position)));
            self.lists.insert(list.copies.clone(), positions.collect());
        }
        Ok(self.lists.get(&list.copies).and_then(|positions| positions.get(&element)).copied())
    }
}

fn tell(places: &mut Places<'_>, bytes: &[u8]) -> Result<Telling, AutomergeError> {
    let unread = AutomergeError::NotAnObject;
    let Ok(chunk) = ChangeChunk::parse(bytes) else { return Err(unread) };
    let Ok(mut operations) = chunk.operations(bytes) else { return Err(unread) };
    let actors = operations.actors().to_vec();
    let mut teller =
        Teller { places, actors: &actors, drafts: Drafts::default(), told: Vec::new(), places_bytes: 0 };
    let mut told_ops = 0;
    while told_ops < chunk.ops.min(TOLD_OPS_MAX as u64) && teller.places_bytes <= TOLD_PLACES_BYTES_MAX {
        let Ok(Some(op)) = operations.next() else { return Err(unread) };
        teller.op((chunk.start_op + told_ops, chunk.actor), &op)?;
        told_ops += 1;
    }
    Ok(teller.end((chunk.ops - told_ops) as usize))
}

/// What was found of a change so far; a value may still be filled by later operations.
struct Teller<'a, 'b> {
    places: &'a mut Places<'b>,
    /// The change's actors, its own first.
    actors: &'a [Actor],
    drafts: Drafts,
    told: Vec<(Told, Option<usize>)>,
    /// Bytes of the places in it.
    places_bytes: usize,
}

impl Teller<'_, '_> {
    fn id(&self, id: OpId) -> Id {
        (id.counter, self.actors[id.actor])
    }

    fn op(&mut self, own: Id, op: &Operation<'_, '_>) -> Result<(), AutomergeError> {
        if let Some(OpId { counter, actor: 0 }) = op.object
            && let Some(holder) = self.drafts.made(counter)
        {
            self.fill(holder, own.0, op);
            return Ok(());
        }
        let object = op.object.map(|id| self.id(id));
        let place = self.places.object(object)?;
        match place.kind {
            Kind::Text => self.in_text(&place, op),
            Kind::List => self.in_list(&place, own, op)?,
            _ => {
                let Key::Member(key) = op.key else { return Ok(()) };
                self.at(place.pointer.child(key), place.gone, own.0, op);
            }
        }
        Ok(())
    }

    /// Into a value that this change made.
    fn fill(&mut self, holder: usize, own: u64, op: &Operation<'_, '_>) {
        let value = value_of(op.action);
        let key = match op.key {
            Key::Member(key) => return self.drafts.member(holder, key, own, value),
            Key::Head => None,
            Key::Element(id) => Some(id.counter),
        };
        let spot = if op.insert { Spot::Behind(key) } else { Spot::On(key) };
        self.drafts.element(holder, spot, own, value);
    }

    fn in_list(&mut self, place: &Place, own: Id, op: &Operation<'_, '_>) -> Result<(), AutomergeError> {
        let element = match op.key {
            Key::Element(id) if !op.insert => self.id(id),
            _ => own,
        };
        let element = self.places.document.index.op_named(element).ok_or(AutomergeError::NotAnObject)?;
        let position = self.places.position(place, element)?;
        let gone = place.gone || position.is_none();
        let pointer = match position {
            Some(position) if !op.insert => place.pointer.child(position.to_string()),
            _ => place.pointer.clone(),
        };
        if op.insert {
            let draft = value_of(op.action).map(|value| self.drafts.make(own.0, value));
            // What the list lost again is told all the same, of the list itself.
            let told = Told { pointer, deed: Deed::Insert(Json::Null), gone: place.gone };
            self.push(told, draft);
        } else {
            self.at(pointer, gone, own.0, op);
        }
        Ok(())
    }

    fn at(&mut self, pointer: Pointer, gone: bool, own: u64, op: &Operation<'_, '_>) {
        let (deed, draft) = match op.action {
            Action::Delete => (Deed::Remove, None),
            Action::Increment(by) => (Deed::Increment(by), None),
            action => match value_of(action) {
                Some(value) => (Deed::Set(Json::Null), Some(self.drafts.make(own, value))),
                None => return,
            },
        };
        let last = self.told.last().map(|(told, _)| told);
        // One removal deletes every copy of a value.
        if !gone
            && deed == Deed::Remove
            && last.is_some_and(|last| last.pointer == pointer && last.deed == deed)
        {
            return;
        }
        let again = last.is_some_and(|last| {
            draft.is_some() && last.pointer == pointer && matches!(last.deed, Deed::Set(_) | Deed::Remove)
        });
        // Of several values that one change puts at one place, the last stays.
        if again {
            self.told.pop();
        }
        self.push(Told { pointer, deed, gone }, draft);
    }

    /// Characters one by one become stretches.
    fn in_text(&mut self, place: &Place, op: &Operation<'_, '_>) {
        let last = self.told.last_mut().map(|(told, _)| told).filter(|told| told.pointer == place.pointer);
        match (op.action, last.map(|told| &mut told.deed)) {
            (Action::Delete, Some(Deed::RemoveText(count))) => *count += 1,
            (Action::Delete, _) => self.push_text(place, Deed::RemoveText(1)),
            (Action::Put(Scalar::Text(more)), Some(Deed::InsertText(text))) => text.push_str(more),
            (Action::Put(Scalar::Text(text)), _) => self.push_text(place, Deed::InsertText(text.to_owned())),
            _ => {}
        }
    }

    fn push(&mut self, told: Told, draft: Option<usize>) {
        self.places_bytes += told.pointer.bytes();
        self.told.push((told, draft));
    }

    fn push_text(&mut self, place: &Place, deed: Deed) {
        let told = Told { pointer: place.pointer.clone(), deed, gone: place.gone };
        self.push(told, None);
    }

    fn end(self, omitted: usize) -> Telling {
        let Self { drafts, told, .. } = self;
        let told = told.into_iter().map(|(mut told, draft)| {
            if let Some(draft) = draft {
                let value = drafts.json(draft);
                told.deed = match told.deed {
                    Deed::Insert(_) => Deed::Insert(value),
                    _ => Deed::Set(value),
                };
            }
            told
        });
        Telling { told: told.collect(), omitted }
    }
}

/// The value that an operation puts somewhere; none for what only changes or removes one.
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
