//! Reconstructs the values that a change creates, one operation at a time, so that its description can show a new map,
//! list or text as one value.

use std::collections::BTreeMap;

use crate::document::json::Json;

/// A value under construction. Children are indexes into [`Drafts`].
pub(super) enum Value {
    Scalar(Json),
    Map(BTreeMap<String, usize>),
    /// Elements with the counter of the operation that inserted each.
    List(Vec<(u64, usize)>),
    /// Characters with the counter of the operation that inserted each.
    Text(Vec<(u64, String)>),
}

/// Target of an operation in a list or text: the counter of the operation that inserted the element, or `None` for the
/// start.
#[derive(Clone, Copy)]
pub(super) enum Spot {
    /// A new element directly after the given one.
    After(Option<u64>),
    /// The given element itself.
    On(Option<u64>),
}

/// All values that one change creates.
#[derive(Default)]
pub(super) struct Drafts {
    values: Vec<Value>,
    /// Index of each container, keyed by the counter of the operation that created it.
    made: BTreeMap<u64, usize>,
}

impl Drafts {
    /// Adds the value that operation `this_op` creates, and returns its index.
    pub(super) fn make(&mut self, this_op: u64, value: Value) -> usize {
        let place = self.values.len();
        if !matches!(value, Value::Scalar(_)) {
            self.made.insert(this_op, place);
        }
        self.values.push(value);
        place
    }

    /// The container that an operation of this change created.
    pub(super) fn made(&self, counter: u64) -> Option<usize> {
        self.made.get(&counter).copied()
    }

    /// Sets or removes a map field.
    pub(super) fn member(&mut self, parent_object: usize, key: &str, this_op: u64, value: Option<Value>) {
        let part = value.map(|value| self.make(this_op, value));
        if let Some(Value::Map(members)) = self.values.get_mut(parent_object) {
            match part {
                Some(part) => members.insert(key.to_owned(), part),
                None => members.remove(key),
            };
        }
    }

    /// Inserts, replaces or removes an element.
    pub(super) fn element(&mut self, parent_object: usize, spot: Spot, this_op: u64, value: Option<Value>) {
        if let Some(Value::Text(characters)) = self.values.get_mut(parent_object) {
            match (spot, value) {
                (Spot::After(key), Some(Value::Scalar(Json::String(text)))) => {
                    characters.insert(place(characters, key).map_or(0, |place| place + 1), (this_op, text));
                }
                (Spot::On(key), None) => drop(place(characters, key).map(|place| characters.remove(place))),
                // The validator admits nothing else in a text.
                _ => {}
            }
            return;
        }
        let part = value.map(|value| self.make(this_op, value));
        let Some(Value::List(elements)) = self.values.get_mut(parent_object) else { return };
        match (spot, part) {
            (Spot::After(key), Some(part)) => {
                elements.insert(place(elements, key).map_or(0, |place| place + 1), (this_op, part));
            }
            (Spot::On(key), part) => {
                let Some(place) = place(elements, key) else { return };
                match part {
                    Some(part) => elements[place].1 = part,
                    None => drop(elements.remove(place)),
                }
            }
            (Spot::After(_), None) => {}
        }
    }

    /// Converts a draft and its children to JSON. Recursion is bounded by the validator's depth limit.
    pub(super) fn json(&self, place: usize) -> Json {
        match self.values.get(place) {
            None => Json::Null,
            Some(Value::Scalar(scalar)) => scalar.clone(),
            Some(Value::Text(characters)) => {
                Json::Text(characters.iter().map(|(_, text)| text.as_str()).collect())
            }
            Some(Value::List(elements)) => {
                Json::List(elements.iter().map(|(_, part)| self.json(*part)).collect())
            }
            Some(Value::Map(members)) => {
                Json::Map(members.iter().map(|(key, part)| (key.clone(), self.json(*part))).collect())
            }
        }
    }
}

/// Finds an element's position. Searches from the end, because most lookups are for the element just inserted.
fn place<T>(elements: &[(u64, T)], key: Option<u64>) -> Option<usize> {
    elements.iter().rposition(|(counter, _)| Some(*counter) == key)
}
