//! Decodes the operations of an Automerge change from its columns. They must have been counted first, which bounds the
//! work.
//!
//! Canonical input decodes as it does in Automerge. Most non-canonical input is rejected, and
//! [`ChangeChunk::is_certainly_canonical`] is false for all of it. The validator in `document` checks whether the
//! operations are valid.

use super::ChangeChunk;
use super::columns::{
    self, ACTION, INSERT, KEY_ACTOR, KEY_COUNTER, KEY_TEXT, OBJECT_ACTOR, OBJECT_COUNTER, PREDECESSOR_ACTOR,
    PREDECESSOR_COUNT, PREDECESSOR_COUNTER, VALUE, VALUE_META,
};
use super::reader::Reader;
use super::rows::{Booleans, Differences, NonCanonical, Runs};
use crate::base::id::Actor;
use crate::base::limits::OP_COUNTER_MAX;

/// An operation ID, relative to one change's actor list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpId {
    /// Its counter.
    pub(crate) counter: u64,
    /// Index into the change's actors; 0 is its author.
    pub(crate) actor: usize,
}

/// An operation's target within its object.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Key<'a> {
    /// A field of a map.
    Member(&'a str),
    /// Before the first element of a list or text.
    Head,
    /// A list or text element. An insertion goes directly after it.
    Element(OpId),
}

/// An operation's action.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Action<'a> {
    MakeMap,
    MakeList,
    MakeText,
    Put(Scalar<'a>),
    Delete,
    Increment(i64),
    /// A mark, a table, or a value of an unknown type.
    Unsupported,
}

/// A scalar value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Scalar<'a> {
    Null,
    Bool(bool),
    Unsigned(u64),
    Integer(i64),
    Float(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
    Counter(i64),
    /// Milliseconds since 1970.
    Time(i64),
}

/// One operation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Operation<'a, 'b> {
    /// The operation that created the target object; `None` for the root.
    pub(crate) object: Option<OpId>,
    pub(crate) key: Key<'a>,
    pub(crate) insert: bool,
    pub(crate) action: Action<'a>,
    /// The operations that it replaces, removes or increments, in ascending order.
    pub(crate) predecessors: &'b [OpId],
}

/// The operations of one change, in order.
pub(crate) struct Operations<'a> {
    ops_left: u64,
    /// The change's own actor, then the others it lists.
    actors: Vec<Actor>,
    /// Per actor: true once an operation has referenced it.
    is_referenced: Vec<bool>,
    is_canonical_so_far: bool,
    /// The actor and counter columns of the target object's ID.
    object: (Runs<'a, u64>, Runs<'a, u64>),
    /// The actor and counter columns of an element's ID, and the column of map field names.
    key: (Runs<'a, u64>, Differences<'a>, Runs<'a, &'a str>),
    insert: Booleans<'a>,
    action: Runs<'a, u64>,
    /// The column of each value's type and length, and the values' bytes.
    value: (Runs<'a, u64>, Reader<'a>),
    /// The column of predecessor counts, then the predecessors' actor and counter columns.
    predecessor: (Runs<'a, u64>, Runs<'a, u64>, Differences<'a>),
    /// Predecessors of the last operation read.
    predecessors: Vec<OpId>,
}

impl ChangeChunk {
    /// The operations of this change, given its bytes.
    pub(crate) fn operations<'a>(&self, bytes: &'a [u8]) -> Result<Operations<'a>, NonCanonical> {
        let mut reader = Reader::new(bytes);
        self.skip_header(&mut reader)?;
        let columns = columns::split(&mut reader)?;
        let column_bytes =
            |wanted| columns.iter().find(|(spec, _)| *spec == wanted).map_or(&[][..], |(_, bytes)| *bytes);
        let mut actors = Vec::with_capacity(1 + self.other_actors.len());
        actors.push(self.actor);
        actors.extend(&self.other_actors);
        Ok(Operations {
            ops_left: self.ops,
            is_referenced: vec![false; actors.len()],
            actors,
            // Mark columns come last. A change without operations has no columns.
            is_canonical_so_far: columns
                .last()
                .is_none_or(|(last, _)| self.ops > 0 && *last <= PREDECESSOR_COUNTER),
            object: (Runs::new(column_bytes(OBJECT_ACTOR)), Runs::new(column_bytes(OBJECT_COUNTER))),
            key: (
                Runs::new(column_bytes(KEY_ACTOR)),
                Differences::new(column_bytes(KEY_COUNTER)),
                Runs::new(column_bytes(KEY_TEXT)),
            ),
            insert: Booleans::new(column_bytes(INSERT))?,
            action: Runs::new(column_bytes(ACTION)),
            value: (Runs::new(column_bytes(VALUE_META)), Reader::new(column_bytes(VALUE))),
            predecessor: (
                Runs::new(column_bytes(PREDECESSOR_COUNT)),
                Runs::new(column_bytes(PREDECESSOR_ACTOR)),
                Differences::new(column_bytes(PREDECESSOR_COUNTER)),
            ),
            predecessors: Vec::new(),
        })
    }

    /// Returns true if `bytes` are certainly Automerge's canonical encoding of this change. Returns false if undecided:
    /// for marks, tables, NaNs and unknown value types.
    pub(crate) fn is_certainly_canonical(&self, bytes: &[u8]) -> bool {
        let Ok(mut operations) = self.operations(bytes) else { return false };
        loop {
            match operations.next() {
                Ok(Some(_)) => {}
                Ok(None) => return operations.is_certain(),
                Err(NonCanonical) => return false,
            }
        }
    }
}

impl<'a> Operations<'a> {
    /// The change's actors, its own first.
    pub(crate) fn actors(&self) -> &[Actor] {
        &self.actors
    }

    /// The next operation; none after the last.
    pub(crate) fn next(&mut self) -> Result<Option<Operation<'a, '_>>, NonCanonical> {
        let Some(ops_left) = self.ops_left.checked_sub(1) else { return Ok(None) };
        self.ops_left = ops_left;
        let actor = self.object.0.next()?;
        let counter = self.object.1.next()?;
        let object = match (actor, counter) {
            (None, None) => None,
            (Some(actor), Some(counter)) => Some(self.id(actor, counter)?),
            _ => return Err(NonCanonical),
        };
        let key = self.key()?;
        let insert = self.insert.next()?;
        let action = self.action()?;
        self.read_predecessors()?;
        Ok(Some(Operation { object, key, insert, action, predecessors: &self.predecessors }))
    }

    /// Returns true if all input was consumed and is certainly canonical.
    fn is_certain(&self) -> bool {
        let Self { object, key, insert, action, value, predecessor, .. } = self;
        let is_consumed = object.0.is_consumed()
            && object.1.is_consumed()
            && key.0.is_consumed()
            && key.1.is_consumed()
            && key.2.is_consumed()
            && insert.is_consumed()
            && action.is_consumed()
            && value.0.is_consumed()
            && value.1.remaining() == 0
            && predecessor.0.is_consumed()
            && predecessor.1.is_consumed()
            && predecessor.2.is_consumed();
        // A canonical change lists exactly the actors that it references.
        self.ops_left == 0
            && self.is_canonical_so_far
            && is_consumed
            && self.is_referenced.iter().skip(1).all(|is_referenced| *is_referenced)
    }

    fn id(&mut self, actor: u64, counter: u64) -> Result<OpId, NonCanonical> {
        let actor = usize::try_from(actor).map_err(|_| NonCanonical)?;
        *self.is_referenced.get_mut(actor).ok_or(NonCanonical)? = true;
        // No valid operation has a counter outside this range, and Automerge may re-encode one differently.
        self.is_canonical_so_far &= (1..OP_COUNTER_MAX).contains(&counter);
        Ok(OpId { counter, actor })
    }

    fn key(&mut self) -> Result<Key<'a>, NonCanonical> {
        match (self.key.0.next()?, self.key.1.next()?, self.key.2.next()?) {
            (None, None, Some(name)) => Ok(Key::Member(name)),
            (None, Some(0), None) => Ok(Key::Head),
            (Some(actor), Some(counter), None) => Ok(Key::Element(self.id(actor, counter)?)),
            _ => Err(NonCanonical),
        }
    }

    fn action(&mut self) -> Result<Action<'a>, NonCanonical> {
        let number = self.action.next()?.ok_or(NonCanonical)?;
        // The numbers are Automerge's action codes; 6 creates a table and 7 is a mark.
        let action = match (number, self.scalar()?) {
            (0, Some(Scalar::Null)) => Action::MakeMap,
            (1, Some(value)) => Action::Put(value),
            (2, Some(Scalar::Null)) => Action::MakeList,
            (3, Some(Scalar::Null)) => Action::Delete,
            (4, Some(Scalar::Null)) => Action::MakeText,
            (5, Some(Scalar::Integer(by))) => Action::Increment(by),
            (1 | 6 | 7, _) => Action::Unsupported,
            _ => return Err(NonCanonical),
        };
        self.is_canonical_so_far &= match action {
            Action::Unsupported => false,
            // Preserving a NaN's bits depends on the processor.
            Action::Put(Scalar::Float(number)) => !number.is_nan(),
            _ => true,
        };
        Ok(action)
    }

    /// Reads the operation's value; `None` for an unknown type.
    fn scalar(&mut self) -> Result<Option<Scalar<'a>>, NonCanonical> {
        // The low four bits are Automerge's type code, and the rest is the value's length in bytes.
        let meta = self.value.0.next()?.ok_or(NonCanonical)?;
        let bytes = self.value.1.take(usize::try_from(meta >> 4).map_err(|_| NonCanonical)?)?;
        let mut reader = Reader::new(bytes);
        let value = match meta & 0b1111 {
            0 => Scalar::Null,
            1 => Scalar::Bool(false),
            2 => Scalar::Bool(true),
            3 => Scalar::Unsigned(reader.unsigned()?),
            4 => Scalar::Integer(reader.signed()?),
            5 => Scalar::Float(f64::from_le_bytes(reader.take(8)?.try_into().map_err(|_| NonCanonical)?)),
            6 => {
                return std::str::from_utf8(bytes)
                    .map(|text| Some(Scalar::Text(text)))
                    .map_err(|_| NonCanonical);
            }
            7 => return Ok(Some(Scalar::Bytes(bytes))),
            8 => Scalar::Counter(reader.signed()?),
            9 => Scalar::Time(reader.signed()?),
            _ => return Ok(None),
        };
        if reader.remaining() > 0 { Err(NonCanonical) } else { Ok(Some(value)) }
    }

    fn read_predecessors(&mut self) -> Result<(), NonCanonical> {
        self.predecessors.clear();
        let count = self.predecessor.0.next()?.ok_or(NonCanonical)?;
        for _ in 0..count {
            let actor = self.predecessor.1.next()?.ok_or(NonCanonical)?;
            let counter = self.predecessor.2.next()?.ok_or(NonCanonical)?;
            let id = self.id(actor, counter)?;
            let order = |id: &OpId| (id.counter, self.actors[id.actor]);
            if self.predecessors.last().is_some_and(|last| order(last) > order(&id)) {
                return Err(NonCanonical);
            }
            self.predecessors.push(id);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Commit, Document, Edit, Json};

    /// Sequential and concurrent changes by two authors, covering every value type.
    fn changes() -> Vec<Vec<u8>> {
        let (mut one, mut other) = (Document::new(), Document::new());
        let mut all: Vec<Vec<u8>> = Vec::new();
        let texts = [
            r#"{"a":[1,-2,2.5,null,true,["x","x"]],"t":{"$text":"aab"},"n":{"$counter":1},"m":{"u":18446744073709551615}}"#,
            r#"{"a":[2.5,null,{"b":{"$bytes":"AAEC"}}],"t":{"$text":"ab"},"n":{"$counter":7},"at":{"$time":"2026-01-01T00:00:00Z"}}"#,
            r#"{"a":[],"t":{"$text":"abba"},"m":{"u":1,"v":{"w":"w"}}}"#,
        ];
        for (round, text) in (0..9).zip(texts.iter().cycle()) {
            let edit = Edit::Put { value: Json::parse(text).expect("JSON"), base: None };
            for (actor, document) in [(1, &mut one), (2, &mut other)] {
                let commit = Commit { actor: Actor([actor; 16]), time_seconds: round, message: None };
                let edited = document.edit(commit, &edit).expect("it fits");
                all.extend(edited.changes.into_iter().map(|change| change.bytes));
            }
            let known: Vec<&[u8]> = all.iter().map(Vec::as_slice).collect();
            assert!(one.apply(&known).is_empty() && other.apply(&known).is_empty());
        }
        all
    }

    #[test]
    fn automerge_output_is_recognised_as_canonical() {
        let changes = changes();
        assert!(changes.len() > 15);
        for bytes in changes {
            let chunk = ChangeChunk::parse(&bytes).expect("sound");
            assert!(chunk.is_certainly_canonical(&bytes), "{chunk:?}");
        }
    }

    #[test]
    fn operations_are_read_as_automerge_reads_them() {
        for bytes in changes() {
            let chunk = ChangeChunk::parse(&bytes).expect("sound");
            let theirs = automerge::Change::try_from(bytes.as_slice()).expect("sound").decode();
            let mut ours = chunk.operations(&bytes).expect("sound");
            for theirs in &theirs.operations {
                let op = ours.next().expect("sound").expect("as many");
                let is_made = matches!(op.action, Action::MakeMap | Action::MakeList | Action::MakeText);
                assert_eq!(
                    (op.insert, op.predecessors.len(), op.object.is_some(), is_made),
                    (
                        theirs.insert,
                        theirs.pred.len(),
                        theirs.obj != automerge::legacy::ObjectId::Root,
                        theirs.obj_type().is_some()
                    )
                );
                match (op.action, theirs.primitive_value()) {
                    (Action::Put(Scalar::Text(text)), Some(value)) => assert_eq!(Some(text), value.as_str()),
                    (Action::Increment(by), Some(value)) => assert_eq!(Some(by), value.as_i64()),
                    (Action::Put(Scalar::Integer(number)), Some(value)) => {
                        assert_eq!(Some(number), value.as_i64());
                    }
                    (Action::Put(Scalar::Null), Some(value)) => assert!(value.is_null()),
                    (Action::Put(_), value) => assert!(value.is_some()),
                    (_, value) => assert_eq!(value, None),
                }
            }
            assert!(matches!(ours.next(), Ok(None)));
        }
    }
}
