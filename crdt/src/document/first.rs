//! Reads a document that was written once straight from its change, at a fraction of the cost of building it.

use std::collections::BTreeMap;

use super::index::Index;
use super::json::Json;
use super::validate;
use crate::chunk::{Action, ChangeChunk, Key, Scalar};

/// What one operation made. Its place in the list of all is the operation's counter; the root is at 0.
struct Made<'a> {
    parent: usize,
    key: Key<'a>,
    value: Json,
    /// Of a list: the counter of its last element.
    last: Option<u64>,
}

/// The value of a document that has only this change. None unless the change is valid and only fills new maps and
/// lists in order.
pub(crate) fn first_value(chunk: &ChangeChunk, bytes: &[u8]) -> Option<Json> {
    validate::admit(&mut Index::new(), chunk, bytes).ok().filter(|()| !chunk.deletes())?;
    let mut made = vec![Made { parent: 0, key: Key::Head, value: Json::Map(BTreeMap::new()), last: None }];
    let mut operations = chunk.operations(bytes).ok()?;
    while let Some(op) = operations.next().ok()? {
        let (parent, counter) =
            (usize::try_from(op.object.map_or(0, |id| id.counter)).ok()?, made.len() as u64);
        let last = made.get_mut(parent)?.last.replace(counter);
        let appends = match op.key {
            Key::Member(_) => true,
            Key::Head => op.insert && last.is_none(),
            Key::Element(after) => op.insert && last == Some(after.counter),
        };
        let value = value(op.action).filter(|_| appends && op.predecessors.is_empty())?;
        made.push(Made { parent, key: op.key, value, last: None });
    }
    // From the end, so that each value is complete before it moves into its parent.
    loop {
        let Made { parent, key, mut value, .. } = made.pop()?;
        if let Json::List(items) = &mut value {
            items.reverse();
        }
        let Some(parent) = made.get_mut(parent) else { return Some(value) };
        match (&mut parent.value, key) {
            (Json::List(items), _) => items.push(value),
            (Json::Map(fields), Key::Member(name)) if !fields.contains_key(name) => {
                fields.insert(name.to_owned(), value);
            }
            _ => return None,
        }
    }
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
        Action::MakeText | Action::Delete | Action::Increment(_) | Action::Unsupported => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Commit, Document, Edit};
    use crate::id::Actor;

    #[test]
    fn it_reads_what_the_built_document_shows_or_declines() {
        for (text, is_read) in [
            ("{}", true),
            (
                r#"{"a":[1,[2,2,[]],{"b":[null,true]},-0.5],"c":{"d":{},"":"é"},"e":18446744073709551615}"#,
                true,
            ),
            (r#"{"a":{"$counter":3},"b":{"$bytes":"AQI="},"c":{"$time":"2026-01-01T00:00:00Z"}}"#, true),
            (r#"{"a":{"$text":"x"}}"#, false),
        ] {
            let (mut document, value) = (Document::new(), Json::parse(text).unwrap());
            let commit = Commit { actor: Actor([1; 16]), time_seconds: 1, message: None };
            let change = document.edit(commit, &Edit::Put { value, base: None }).unwrap().changes.remove(0);
            let built = document.read(None, None).unwrap().to_text();
            let read = first_value(&change.chunk, &change.bytes).map(|value| value.to_text());
            assert_eq!(read, is_read.then_some(built), "{text}");
        }
    }
}
