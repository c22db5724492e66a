//! Applies the edit of a struct to the stored value that it was read from, so that the fields it does not know survive.

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::pairing::{Removal, id, is_moved, is_same, loses_id, pair};
use super::sets::{self, KnownSets};

/// Records by their ID, each as it is stored and as the struct read it.
type Records<'a> = HashMap<&'a Value, Vec<(&'a Value, &'a Value, Removal)>>;

/// Returns `stored` with the difference between `before` and `after`, which are the struct's serialised forms.
pub(super) fn rebase(stored: &Value, before: &Value, after: &Value, sets: &KnownSets) -> Value {
    if before == stored && sets.is_empty() {
        return after.clone();
    }
    let mut first = Pass { sets, removed: Records::new(), movable: Records::new() };
    let result = first.value(stored, before, after);
    if first.removed.is_empty() {
        return result;
    }
    Pass { sets, removed: Records::new(), movable: first.removed }.value(stored, before, after)
}

/// The first pass finds the records that the edit took from their places. The second recognises them in new ones.
struct Pass<'a> {
    sets: &'a KnownSets,
    removed: Records<'a>,
    movable: Records<'a>,
}

impl<'a> Pass<'a> {
    fn value(&mut self, stored: &'a Value, before: &'a Value, after: &Value) -> Value {
        if before == after {
            return stored.clone();
        }
        // A record without a stored ID can be given one, unless that is the ID of a record which moved here.
        let is_replaced = if id(stored).and(id(before)).is_some() {
            loses_id(before, after)
        } else {
            id(before) != id(after) && self.origin(after).is_some()
        };
        match (stored, before, after) {
            (Value::Object(stored), Value::Object(before), Value::Object(after)) if !is_replaced => {
                self.object(stored, Some(before), after)
            }
            (Value::Array(stored), Value::Array(before), Value::Array(elements)) => {
                self.list(stored, before, elements, self.sets.contains(after))
            }
            _ => {
                self.remove(stored, before, Removal::Alone);
                self.add(after)
            }
        }
    }

    /// `before` is `None` for a field that `skip_serializing_if` left out. Its stored value can have unknown fields.
    fn object(
        &mut self,
        stored: &'a Map<String, Value>,
        before: Option<&'a Map<String, Value>>,
        after: &Map<String, Value>,
    ) -> Value {
        let mut result = stored.clone();
        for (key, old) in before.into_iter().flatten().filter(|(key, _)| !after.contains_key(*key)) {
            if result.remove(key).is_some() {
                self.remove(&stored[key], old, Removal::Alone);
            }
        }
        for (key, new) in after {
            let value = match (stored.get(key), before.and_then(|before| before.get(key)), new) {
                (_, Some(old), _) if old == new => continue,
                (Some(stored), Some(old), _) => self.value(stored, old, new),
                (Some(stored @ Value::Object(fields)), None, Value::Object(new_fields))
                    if id(new).is_none() || !loses_id(stored, new) =>
                {
                    self.object(fields, None, new_fields)
                }
                _ => self.add(new),
            };
            result.insert(key.clone(), value);
        }
        result.into()
    }

    fn list(&mut self, stored: &'a [Value], before: &'a [Value], after: &[Value], is_set: bool) -> Value {
        let in_stored = pair(stored, before);
        let mut unused = in_stored.clone();
        let mut elements = Vec::new();
        for (new, old) in after.iter().zip(pair(before, after)) {
            elements.push(match old.and_then(|old| Some((unused[old].take()?, old))) {
                Some((place, old)) => (
                    is_same(&before[old], new).then_some(place),
                    self.value(&stored[place], &before[old], new),
                ),
                None => (None, self.add(new)),
            });
        }
        self.remove_elements(stored, before, &unused, Removal::Alone);
        // A set of an unknown type shows itself by reading its members in another order.
        if is_set || !in_stored.iter().flatten().is_sorted() {
            return sets::arrange(stored, &in_stored, elements);
        }
        elements.into_iter().map(|(_, value)| value).collect()
    }

    /// Notes every record in a value that has left its place.
    fn remove(&mut self, stored: &'a Value, before: &'a Value, mut removal: Removal) {
        if let Some(id) = id(stored).and(id(before)) {
            self.removed.entry(id).or_default().push((stored, before, removal));
            removal = Removal::WithParent;
        }
        match (stored, before) {
            (Value::Object(_), Value::Object(fields)) => {
                fields.iter().for_each(|(key, old)| self.remove(&stored[key], old, removal))
            }
            (Value::Array(stored), Value::Array(before)) => {
                self.remove_elements(stored, before, &pair(stored, before), removal)
            }
            _ => {}
        }
    }

    fn remove_elements(
        &mut self,
        stored: &'a [Value],
        before: &'a [Value],
        places: &[Option<usize>],
        removal: Removal,
    ) {
        for (old, place) in before.iter().zip(places) {
            if let Some(place) = place {
                self.remove(&stored[*place], old, removal);
            }
        }
    }

    /// Returns a value that is new in its place, with the unknown fields of the records that moved into it.
    fn add(&mut self, new: &Value) -> Value {
        match (self.origin(new), new) {
            (Some((Value::Object(stored), before)), Value::Object(fields)) => {
                self.object(stored, before.as_object(), fields)
            }
            (_, Value::Object(fields)) => fields.iter().map(|(key, field)| (key, self.add(field))).collect(),
            (_, Value::Array(elements)) => elements.iter().map(|element| self.add(element)).collect(),
            _ => new.clone(),
        }
    }

    /// The removed record that `new` is, unless it could be one of several.
    fn origin(&self, new: &Value) -> Option<(&'a Value, &'a Value)> {
        let candidates = self.movable.get(id(new)?)?;
        let has_equal = candidates.iter().any(|(_, old, _)| *old == new);
        let mut matches = candidates
            .iter()
            .filter(|(_, old, removal)| if has_equal { *old == new } else { is_moved(old, new, *removal) })
            .map(|(stored, old, _)| (*stored, *old));
        let first = matches.next()?;
        matches.all(|other| other == first).then_some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row has the stored value, the struct before and after, and the result. The struct does not know `x`.
    const ROWS: &str = r#"
        {"a":1,"x":1} {"a":1} {"a":2} {"a":2,"x":1}
        {"m":{"a":1,"x":1}} {"m":{"a":1}} {"m":{"a":null}} {"m":{"a":null,"x":1}}
        {"a":1,"x":1} {"a":1} {} {"x":1}
        {"a":1,"f":10} {"a":1,"f":10.0,"default":0} {"a":2,"f":10.0,"default":0} {"a":2,"f":10}
        {} {"m":{"a":0,"b":0}} {"m":{"a":1,"b":0}} {"m":{"a":1,"b":0}}
        {"m":{"x":1}} {} {"m":{"a":1}} {"m":{"a":1,"x":1}}
        {"m":null} {} {"m":{}} {"m":{}}
        {"A":{"x":1}} {"A":{}} {"B":{}} {"B":{}}
        ["New","A"] ["Other","A"] ["Other","A","B"] ["New","A","B"]
        [{"a":1,"x":1},{"a":2,"x":2}] [{"a":1},{"a":2}] [{"a":2}] [{"a":2,"x":2}]
        [{"a":1,"x":1},{"a":2,"x":2}] [{"a":1},{"a":2}] [{"a":2},{"a":2}] [{"a":2,"x":1},{"a":2,"x":2}]
        [{"a":1,"x":1},{"a":2,"x":2}] [{"a":1},{"a":2}] [{"a":0},{"a":1},{"a":9}] [{"a":0},{"a":1,"x":1},{"a":9,"x":2}]
        [{"a":1,"x":1},5,{"a":1,"x":2}] [{"a":1},5,{"a":1}] [5,{"a":1}] [5,{"a":1,"x":2}]
        [{"a":2,"x":2},{"a":1,"x":1}] [{"a":1},{"a":2}] [{"a":1}] [{"a":1,"x":1}]
        [{"id":1,"x":1},{"id":2,"x":2}] [{"id":1},{"id":2}] [{"id":2,"a":1},{"id":1}] [{"id":2,"a":1,"x":2},{"id":1,"x":1}]
        [{"id":1,"name":"a","x":1}] [{"id":1,"name":"a"}] [{"id":2,"name":"a"}] [{"id":2,"name":"a"}]
        [{"name":"a","x":1}] [{"name":"a"}] [{"name":"b"}] [{"name":"b","x":1}]
        [{"name":"a","n":3,"x":1},5] [{"name":"a","n":3},5] [5,{"name":"b","n":3}] [5,{"name":"b","n":3}]
        [{"h":"a","n":1,"x":1}] [{"h":"a","n":1}] [{"h":"b","n":1},{"h":"a","n":2}] [{"h":"b","n":1},{"h":"a","n":2,"x":1}]
        [3,1,2] [1,2,3] [0,1,3] [0,3,1]
        {"l":[3,1,2],"x":1} {"l":[3,1,2]} {"l":[1,2,3]} {"l":[1,2,3],"x":1}
        {"m":{"Id":1,"x":1}} {"m":{"Id":1}} {"m":{"Id":2}} {"m":{"Id":2}}
        {"m":{"id":1,"x":1}} {"m":{"id":1}} {"m":{"id":null}} {"m":{"id":null}}
        {"m":{"x":1}} {"m":{"id":0}} {"m":{"id":2}} {"m":{"id":2,"x":1}}
        [{"id":1,"a":1}] [{"a":1}] [{"a":2}] [{"id":1,"a":2}]
        {"a":{"id":1,"x":1},"b":{"id":2,"x":2}} {"a":{"id":1},"b":{"id":2}} {"a":{"id":2},"b":{"id":1}} {"a":{"id":2,"x":2},"b":{"id":1,"x":1}}
        {"a":[],"b":[{"id":1,"n":1,"x":1}]} {"a":[],"b":[{"id":1,"n":1}]} {"a":[{"id":1,"n":2}],"b":[]} {"a":[{"id":1,"n":2,"x":1}],"b":[]}
        {"a":[{"id":1,"t":"a","s":"new","x":1}]} {"a":[{"id":1,"t":"a","s":"new"}]} {"b":{"id":1,"t":"a","s":"done"}} {"b":{"id":1,"t":"a","s":"done","x":1}}
        {"a":[{"id":1,"t":"a","x":1}]} {"a":[{"id":1,"t":"a"}]} {"b":[{"id":1,"t":"b"}]} {"b":[{"id":1,"t":"b"}]}
        {"a":[{"id":1,"x":1}]} {"a":[{"id":1}]} {"b":[{"id":1,"n":1}]} {"b":[{"id":1,"n":1}]}
        {"a":[{"id":1,"x":1}]} {"a":[{"id":1}]} {"a":[{"id":1}],"b":[{"id":1}]} {"a":[{"id":1,"x":1}],"b":[{"id":1}]}
        {"a":{"id":1,"x":1},"b":{"id":1,"x":2}} {"a":{"id":1},"b":{"id":1}} {"c":{"id":1}} {"c":{"id":1}}
        [{"A":{"id":1,"name":"a","x":1}}] [{"A":{"id":1,"name":"a"}}] [{"A":{"id":2}},{"A":{"id":1,"name":"b"}}] [{"A":{"id":2}},{"A":{"id":1,"name":"b","x":1}}]
        [{"id":1,"l":[{"id":1,"n":2,"x":1}]}] [{"id":1,"l":[{"id":1,"n":2}]}] [{"id":2,"l":[{"id":1,"n":9}]}] [{"id":2,"l":[{"id":1,"n":9}]}]
        [{"id":1,"l":[{"id":7,"n":2,"x":1}]}] [{"id":1,"l":[{"id":7,"n":2}]}] [{"id":2,"l":[{"id":7,"n":2}]}] [{"id":2,"l":[{"id":7,"n":2,"x":1}]}]
    "#;

    #[test]
    fn unknown_fields_stay_with_their_record() {
        for row in ROWS.trim().lines() {
            let values: Vec<Value> = row.split_whitespace().map(|json| json.parse().expect("JSON")).collect();
            assert_eq!(rebase(&values[0], &values[1], &values[2], &KnownSets::default()), values[3], "{row}");
        }
    }
}
