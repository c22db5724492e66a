//! Fast read path for small documents whose history is linear, or whose branches changed different places. It computes
//! the value directly from the changes, at a fraction of the cost of building the document.
//!
//! An operation's *number* is one more than its position in the index. The root has number 0.

use std::collections::BTreeMap;

use super::index::{ChangeRef, Index, Kind, OpRef};
use super::json::Json;
use super::validate::{self, Valid};
use crate::base::id::ChangeHash;
use crate::history::chunk::{Action, ChangeChunk, Key, Operation, Scalar};

/// Maximum number of operations, because key and element lookups are linear in the size of their object.
const OPS_MAX: u64 = 4_096;

/// Number of documents that share one index. It bounds the names and actors that the index collects.
const SHARED_READS_MAX: usize = 256;

/// The value that one operation wrote. An object's `value` is empty until `assemble` fills in its contents.
pub(super) struct WrittenValue<'a> {
    pub(super) value: Json,
    /// For an object, each current field or element, with the number of the operation that wrote its value.
    pub(super) children: Vec<(ChildKey<'a>, usize)>,
}

impl WrittenValue<'_> {
    fn root() -> Self {
        Self { value: Json::Map(BTreeMap::new()), children: Vec::new() }
    }
}

/// The key of a value within its object.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ChildKey<'a> {
    /// A field name.
    Member(&'a str),
    /// The number of the operation that inserted the element.
    Element(usize),
}

/// Returns the value of the document that has exactly these changes and these heads. It has no conflict. Returns `None`
/// if the fast path does not apply: a change is invalid or deletes the document, a merge rule may apply, or there are
/// too many operations.
pub(crate) fn replayed_value<'a>(
    changes: impl Iterator<Item = (&'a ChangeChunk, &'a [u8])>,
    heads: &[ChangeHash],
) -> Option<Json> {
    let (_, mut values) = replay(changes, heads)?;
    Some(assemble(&mut values, 0))
}

/// Returns true if a small change is a valid creation of a document. False means that it is still unchecked.
pub(crate) fn is_valid_creation(chunk: &ChangeChunk, bytes: &[u8]) -> bool {
    chunk.dependencies.is_empty()
        && can_replay(chunk, 0)
        && validate::check(&mut Index::new(), chunk, bytes, |_, _| ()).is_ok()
}

/// Reads documents of one change. They share an index, which saves most of their allocations.
pub(crate) struct Creations {
    /// It has no changes, only the field names and actors of earlier reads.
    index: Index,
    reads_left: usize,
}

impl Default for Creations {
    fn default() -> Self {
        Self { index: Index::new(), reads_left: SHARED_READS_MAX }
    }
}

impl Creations {
    /// Returns what [`replayed_value`] does for this change alone.
    pub(crate) fn value(&mut self, chunk: &ChangeChunk, bytes: &[u8], heads: &[ChangeHash]) -> Option<Json> {
        if self.reads_left == 0 {
            *self = Self::default();
        }
        self.reads_left -= 1;
        let mut values = Vec::with_capacity(1 + chunk.ops.min(OPS_MAX) as usize);
        values.push(WrittenValue::root());
        let valid = add_change(&mut self.index, &mut values, chunk, bytes)?;
        self.index.reset_operations(valid.mark);
        (heads == [chunk.hash]).then(|| assemble(&mut values, 0))
    }
}

fn can_replay(chunk: &ChangeChunk, earlier_ops: OpRef) -> bool {
    !chunk.deletes()
        && chunk.ops.saturating_add(earlier_ops.into()) <= OPS_MAX
        && chunk.check_bounds().is_ok()
}

/// Validates and indexes the changes, and returns the value of each operation by its number.
pub(super) fn replay<'a>(
    changes: impl Iterator<Item = (&'a ChangeChunk, &'a [u8])>,
    heads: &[ChangeHash],
) -> Option<(Index, Vec<WrittenValue<'a>>)> {
    let mut index = Index::new();
    let mut values = vec![WrittenValue::root()];
    let mut has_branched = false;
    for (chunk, bytes) in changes {
        add_change(&mut index, &mut values, chunk, bytes)?.commit(&mut index, chunk);
        if index.has_races() {
            return None;
        }
        has_branched |= index.heads_count() > 1;
    }
    // A quarantined change is stored like any other, and shows only as a further head.
    let has_heads = index.heads_count() == heads.len()
        && index.head_changes().all(|head| heads.contains(&index.node(head).hash));
    (has_heads && (!has_branched || is_plain_merge(&index))).then_some((index, values))
}

/// Validates and applies a change in one pass over its operations. On failure the index is unchanged, but `values` is not.
fn add_change<'a>(
    index: &mut Index,
    values: &mut Vec<WrittenValue<'a>>,
    chunk: &ChangeChunk,
    bytes: &'a [u8],
) -> Option<Valid> {
    let first = index.next_op();
    can_replay(chunk, first).then_some(())?;
    values.reserve(chunk.ops as usize);
    let mut applied = Some(());
    let valid = validate::check(index, chunk, bytes, |index, op| {
        applied = applied.and_then(|()| {
            apply(values, index, op, first)?;
            values.push(WrittenValue { value: value(op.action)?, children: Vec::new() });
            Some(())
        });
    });
    let valid = valid.ok()?;
    if applied.is_none() {
        index.reset(valid.mark);
    }
    applied.map(|()| valid)
}

/// Returns true if the document was created once, and no change has a tag or origin that can affect a merge.
fn is_plain_merge(index: &Index) -> bool {
    let is_plain = |change: ChangeRef| {
        let node = index.node(change);
        node.origin.is_none()
            && node.mark.is_none()
            && node.priority.is_none()
            && index.creates(change) == (change == 0)
    };
    index.settlements().next().is_none() && (0..index.changes() as ChangeRef).all(is_plain)
}

fn number(op: OpRef) -> usize {
    // The index marks the root's creation, and the start of a list, with the highest position.
    op.wrapping_add(1) as usize
}

/// Applies the next operation of the index's newest change, which begins at `first`. Returns `None` unless its
/// predecessors are exactly the current value at its place.
fn apply<'a>(
    values: &mut [WrittenValue<'a>],
    index: &Index,
    op: &Operation<'a, '_>,
    first: OpRef,
) -> Option<()> {
    let this = values.len();
    let at = this as OpRef - 1;
    let indexed = index.op(at);
    let holder = index.object(indexed.object);
    let children = &mut values[number(holder.maker)].children;
    let child_key = match op.key {
        Key::Member(name) => Some(ChildKey::Member(name)),
        Key::Element(_) => {
            Some(ChildKey::Element(number(if op.insert { indexed.link } else { indexed.key })))
        }
        Key::Head => None,
    };
    let position = children.iter().rposition(|(found, _)| Some(*found) == child_key);
    let references = index.last_predecessors();
    let predecessor = || references.get(references.partition_point(|(_, of)| *of < at)).map(|(old, _)| *old);
    // The cases are: insert at the start, insert after an element, add a field, and change an existing value.
    match (op.predecessors, position, child_key) {
        ([], _, None) => children.insert(0, (ChildKey::Element(this), this)),
        ([], Some(anchor), _) if op.insert => children.insert(anchor + 1, (ChildKey::Element(this), this)),
        ([], None, Some(member)) if holder.kind == Kind::Map => children.push((member, this)),
        ([_], Some(position), _) => {
            let old = predecessor().filter(|old| number(*old) == children[position].1)?;
            match op.action {
                Action::Delete => drop(children.remove(position)),
                Action::Increment(by) => match &mut values[number(old)].value {
                    Json::Counter(sum) if old < first => *sum = sum.checked_add(by)?,
                    _ => return None,
                },
                _ => children[position].1 = this,
            }
        }
        _ => return None,
    }
    Some(())
}

/// Builds the JSON value that the operation with this number wrote, with its contents. Recursion is bounded by the validator's
/// depth limit.
pub(super) fn assemble(values: &mut [WrittenValue<'_>], number: usize) -> Json {
    let WrittenValue { mut value, children } =
        std::mem::replace(&mut values[number], WrittenValue { value: Json::Null, children: Vec::new() });
    for (child_key, inner) in children {
        match (&mut value, child_key, assemble(values, inner)) {
            (Json::Map(members), ChildKey::Member(name), inner) => {
                drop(members.insert(name.to_owned(), inner))
            }
            (Json::List(items), _, inner) => items.push(inner),
            (Json::Text(text), _, Json::String(character)) => text.push_str(&character),
            _ => {}
        }
    }
    value
}

fn value(action: Action<'_>) -> Option<Json> {
    Some(match action {
        Action::MakeMap => Json::Map(BTreeMap::new()),
        Action::MakeList => Json::List(Vec::new()),
        Action::Put(Scalar::Null) => Json::Null,
        Action::Put(Scalar::Bool(value)) => Json::Bool(value),
        Action::Put(Scalar::Unsigned(number)) => Json::unsigned(number),
        Action::Put(Scalar::Integer(number)) => Json::Integer(number),
        Action::Put(Scalar::Float(number)) => Json::Float(number),
        Action::Put(Scalar::Text(text)) => Json::String(text.to_owned()),
        Action::Put(Scalar::Bytes(bytes)) => Json::Bytes(bytes.to_vec()),
        Action::Put(Scalar::Counter(number)) => Json::Counter(number),
        Action::Put(Scalar::Time(ms)) => Json::Time(ms),
        Action::MakeText => Json::Text(String::new()),
        Action::Delete | Action::Increment(_) => Json::Null,
        Action::Unsupported => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::slice;

    use super::*;
    use crate::base::id::Actor;
    use crate::document::{Commit, Document, Edit};

    #[test]
    fn it_reads_what_the_built_document_shows() {
        let mut creations = Creations::default();
        for text in [
            "{}",
            r#"{"a":[1,[2,2,[]],{"b":[null,true]},-0.5],"c":{"d":{},"":"é"},"e":18446744073709551615}"#,
            r#"{"a":{"$counter":3},"b":{"$bytes":"AQI="},"c":{"$time":"2026-01-01T00:00:00Z"}}"#,
            r#"{"a":{"$text":"x"}}"#,
        ] {
            let mut document = Document::new();
            let value = Json::parse(text).unwrap();
            let commit = Commit { actor: Actor([1; 16]), time_seconds: 1, message: None };
            let change = document.edit(commit, &Edit::Put { value, base: None }).unwrap().changes.remove(0);
            let built = document.read(None, None).unwrap().to_text();
            let read =
                replayed_value([(&change.chunk, change.bytes.as_slice())].into_iter(), &document.heads())
                    .map(|value| value.to_text());
            assert_eq!(read, Some(built), "{text}");
            let mut alone = |heads| creations.value(&change.chunk, &change.bytes, heads);
            assert_eq!(alone(&[ChangeHash([0; 32])]), None, "{text}");
            assert_eq!(
                alone(slice::from_ref(&change.chunk.hash)).map(|value| value.to_text()),
                read,
                "{text}"
            );
        }
    }

    #[test]
    fn earlier_reads_do_not_affect_a_shared_index() {
        let mut creations = Creations::default();
        let (mut valid, mut invalid) = (0, 0);
        for (actor, text) in [
            (1, r#"{"a":[1,{"b":2}],"c":{"a":{"$counter":3}}}"#),
            (2, r#"{"c":{"$text":"xy"},"b":[[],null]}"#),
        ] {
            let commit = Commit { actor: Actor([actor; 16]), time_seconds: 1, message: None };
            let put = Edit::Put { value: Json::parse(text).unwrap(), base: None };
            let change = Document::new().edit(commit, &put).unwrap().changes.remove(0);
            // The hash is the caller's to check, so one header serves for every variant of the bytes.
            let heads = [change.chunk.hash];
            for (at, step) in (0..change.bytes.len()).flat_map(|at| [1, 2, 3, 255].map(|step| (at, step))) {
                let mut bytes = change.bytes.to_vec();
                bytes[at] = bytes[at].wrapping_add(step);
                let fresh = replayed_value([(&change.chunk, bytes.as_slice())].into_iter(), &heads);
                let shared = creations.value(&change.chunk, &bytes, &heads);
                assert_eq!(shared, fresh, "{text}: byte {at} plus {step}");
                *if fresh.is_some() { &mut valid } else { &mut invalid } += 1;
            }
        }
        assert!(valid > 100 && invalid > 100, "{valid} valid, {invalid} invalid");
    }
}
