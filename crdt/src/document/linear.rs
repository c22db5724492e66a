//! Fast read path for small documents with a linear history. It computes the value directly from the changes, at a
//! fraction of the cost of building the document.

use std::collections::BTreeMap;

use super::index::Index;
use super::json::Json;
use super::validate;
use crate::chunk::{Action, ChangeChunk, Key, Operation, Scalar};

/// Maximum number of operations, because key and element lookups are linear in the size of their object.
const OPS_MAX: u64 = 4_096;

/// The value that one operation wrote. An object's `value` is empty until `assemble` fills in its contents.
pub(super) struct WrittenValue<'a> {
    pub(super) value: Json,
    /// For an object, each current field or element, with the counter of the operation that wrote its value.
    pub(super) children: Vec<(ChildKey<'a>, u64)>,
}

/// The key of a value within its object.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ChildKey<'a> {
    /// A field name.
    Member(&'a str),
    /// The counter of the operation that inserted the element.
    Element(u64),
}

/// Returns the document's value after these changes. Returns `None` if the fast path does not apply: a change is
/// invalid or deletes the document, the history branches, or there are too many operations.
pub(crate) fn linear_value<'a>(changes: impl Iterator<Item = (&'a ChangeChunk, &'a [u8])>) -> Option<Json> {
    let (_, mut values) = replay(changes)?;
    Some(assemble(&mut values, 0))
}

/// Validates and indexes the changes, and returns the value of each operation. Counters in a linear history run 1, 2, 3
/// and so on, so they index the values. The root is at 0.
pub(super) fn replay<'a>(
    changes: impl Iterator<Item = (&'a ChangeChunk, &'a [u8])>,
) -> Option<(Index, Vec<WrittenValue<'a>>)> {
    let mut index = Index::new();
    let mut values = vec![WrittenValue { value: Json::Map(BTreeMap::new()), children: Vec::new() }];
    for (chunk, bytes) in changes {
        if chunk.deletes() || chunk.max_op() > OPS_MAX || chunk.check_bounds().is_err() {
            return None;
        }
        validate::admit(&mut index, chunk, bytes).ok().filter(|()| index.heads_count() == 1)?;
        let mut operations = chunk.operations(bytes).ok()?;
        while let Some(op) = operations.next().ok()? {
            apply(&mut values, &op, chunk.start_op)?;
            values.push(WrittenValue { value: value(op.action)?, children: Vec::new() });
        }
    }
    Some((index, values))
}

/// Applies one operation. Returns `None` unless its predecessors are exactly the current value at its place.
fn apply<'a>(values: &mut [WrittenValue<'a>], op: &Operation<'a, '_>, start_op: u64) -> Option<()> {
    let counter = values.len() as u64;
    let children = &mut values.get_mut(op.object.map_or(0, |id| id.counter) as usize)?.children;
    let child_key = match op.key {
        Key::Member(name) => Some(ChildKey::Member(name)),
        Key::Element(id) => Some(ChildKey::Element(id.counter)),
        Key::Head => None,
    };
    let position = children.iter().rposition(|(found, _)| Some(*found) == child_key);
    // The cases are: insert at the start, insert after an element, add a field, and change an existing value.
    match (op.predecessors, position, child_key) {
        ([], _, None) => children.insert(0, (ChildKey::Element(counter), counter)),
        ([], Some(anchor), _) if op.insert => {
            children.insert(anchor + 1, (ChildKey::Element(counter), counter))
        }
        ([], None, Some(member @ ChildKey::Member(_))) => children.push((member, counter)),
        ([old], Some(at), _) if old.counter == children[at].1 => match op.action {
            Action::Delete => drop(children.remove(at)),
            Action::Increment(by) => match &mut values[old.counter as usize].value {
                Json::Counter(sum) if old.counter < start_op => *sum = sum.checked_add(by)?,
                _ => return None,
            },
            _ => children[at].1 = counter,
        },
        _ => return None,
    }
    Some(())
}

/// Builds the JSON value that operation `counter` wrote, with its contents. Recursion is bounded by the validator's
/// depth limit.
pub(super) fn assemble(values: &mut [WrittenValue<'_>], counter: u64) -> Json {
    let WrittenValue { mut value, children } = std::mem::replace(
        &mut values[counter as usize],
        WrittenValue { value: Json::Null, children: Vec::new() },
    );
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
    use super::*;
    use crate::document::{Commit, Document, Edit};
    use crate::id::Actor;

    #[test]
    fn it_reads_what_the_built_document_shows() {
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
            let read = linear_value([(&change.chunk, change.bytes.as_slice())].into_iter())
                .map(|value| value.to_text());
            assert_eq!(read, Some(built), "{text}");
        }
    }
}
