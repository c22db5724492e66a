//! Structural diff of two JSON values.
//!
//! Applied in order as JSON Patch (RFC 6902) operations, the differences turn the first value into the second. An
//! object that looks like a special form is treated as one value, as it is by pointers. Lists are compared with Myers'
//! algorithm, with the same edit limit as for writes.

use std::collections::{BTreeMap, BTreeSet};

use super::diff::hunks;
use super::json::Json;
use super::pointer::Pointer;
use crate::base::limits::SEQUENCE_DIFF_EDITS_MAX;

/// Pointer length in bytes beyond which a subtree is reported as one value. Every difference carries its full pointer,
/// so a few long field names could otherwise be repeated a hundred thousand times.
const POINTER_BYTES_MAX: usize = 1_024;

/// One difference between two values. At least one of `before` and `after` is present.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// Location in the value, after all earlier differences have been applied.
    pub pointer: Pointer,
    /// The old value; `None` for an addition.
    pub before: Option<Json>,
    /// The new value; `None` for a removal.
    pub after: Option<Json>,
}

/// The differences that turn `before` into `after`.
pub fn compare(before: &Json, after: &Json) -> Vec<Difference> {
    let mut found = Vec::new();
    values(&Pointer::root(), before, after, &mut found);
    found
}

/// Compares two values. Recursion is bounded by the document depth limit.
fn values(pointer: &Pointer, before: &Json, after: &Json, found: &mut Vec<Difference>) {
    let is_short = pointer.bytes() <= POINTER_BYTES_MAX;
    match (before, after) {
        (Json::Map(before), Json::Map(after)) if is_short && can_descend(before) && can_descend(after) => {
            members(pointer, before, after, found);
        }
        (Json::List(before), Json::List(after)) if is_short => elements(pointer, before, after, found),
        _ if before == after => {}
        _ => found.push(difference(pointer.clone(), Some(before), Some(after))),
    }
}

/// Returns true if the diff can descend into a map. A sole field starting with `$` may be escaped in JSON, so such a
/// map is reported whole.
fn can_descend(members: &BTreeMap<String, Json>) -> bool {
    members.len() != 1 || members.keys().all(|key| !key.starts_with('$'))
}

fn difference(pointer: Pointer, before: Option<&Json>, after: Option<&Json>) -> Difference {
    Difference { pointer, before: before.cloned(), after: after.cloned() }
}

fn members(
    pointer: &Pointer,
    before: &BTreeMap<String, Json>,
    after: &BTreeMap<String, Json>,
    found: &mut Vec<Difference>,
) {
    let keys: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    for key in keys {
        let place = pointer.child(key);
        match (before.get(key), after.get(key)) {
            (Some(before), Some(after)) => values(&place, before, after, found),
            (before, after) => found.push(difference(place, before, after)),
        }
    }
}

fn elements(pointer: &Pointer, before: &[Json], after: &[Json], found: &mut Vec<Difference>) {
    for hunk in hunks(before, after, SEQUENCE_DIFF_EDITS_MAX) {
        let (old, new) = (&before[hunk.old], &after[hunk.new.clone()]);
        let both = old.len().min(new.len());
        // Everything before the hunk already matches, so positions are those of the new list.
        let place = |offset: usize| pointer.child((hunk.new.start + offset).to_string());
        for (offset, (old, new)) in old.iter().zip(new).enumerate() {
            values(&place(offset), old, new, found);
        }
        for gone in &old[both..] {
            found.push(difference(place(both), Some(gone), None));
        }
        for (offset, added) in new.iter().enumerate().skip(both) {
            found.push(difference(place(offset), None, Some(added)));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn json(text: &str) -> Json {
        Json::parse(text).expect("JSON")
    }

    /// Applies one operation of a JSON Patch.
    fn apply(value: &mut Json, steps: &[String], difference: &Difference) {
        let Some((step, rest)) = steps.split_first() else {
            *value = difference.after.clone().expect("the root stays");
            return;
        };
        match value {
            Json::Map(members) if rest.is_empty() => {
                let old = match &difference.after {
                    Some(after) => members.insert(step.clone(), after.clone()),
                    None => members.remove(step),
                };
                assert_eq!(old, difference.before);
            }
            Json::Map(members) => apply(members.get_mut(step).expect("there"), rest, difference),
            Json::List(items) => {
                let place: usize = step.parse().expect("a position");
                match (&difference.before, &difference.after) {
                    _ if !rest.is_empty() => apply(&mut items[place], rest, difference),
                    (None, Some(after)) => items.insert(place, after.clone()),
                    (Some(before), None) => assert_eq!(&items.remove(place), before),
                    (Some(before), Some(after)) => {
                        assert_eq!(&std::mem::replace(&mut items[place], after.clone()), before);
                    }
                    (None, None) => panic!("a difference without sides"),
                }
            }
            other => panic!("{other:?} holds nothing"),
        }
    }

    fn any_json() -> impl Strategy<Value = Json> {
        let leaf = prop_oneof![
            Just(Json::Null),
            (0_i64..4).prop_map(Json::Integer),
            (0_i64..3).prop_map(Json::Counter),
            "[ab]{0,2}".prop_map(Json::String),
        ];
        leaf.prop_recursive(4, 40, 5, |inner| {
            let list = proptest::collection::vec(inner.clone(), 0..5).prop_map(Json::List);
            let key = prop_oneof![Just("a"), Just("b"), Just("$counter"), Just("~/")].prop_map(str::to_owned);
            let map = proptest::collection::btree_map(key, inner, 0..4).prop_map(Json::Map);
            prop_oneof![list, map]
        })
    }

    #[test]
    fn each_difference_has_its_pointer() {
        let before = json(r#"{"a": 1, "b": {"c": [1, 2, 3], "d": "x"}, "e": true}"#);
        let after = json(r#"{"a": 1, "b": {"c": [1, 9, 3, 4], "d": "y"}, "f": {"$counter": 2}}"#);
        let reported: Vec<_> = compare(&before, &after)
            .into_iter()
            .map(|found| {
                let text = |side: Option<Json>| side.map_or("-".to_owned(), |value| value.to_text());
                format!("{} {} {}", found.pointer, text(found.before), text(found.after))
            })
            .collect();
        let expected = ["/b/c/1 2 9", "/b/c/3 - 4", r#"/b/d "x" "y""#, "/e true -", r#"/f - {"$counter":2}"#];
        assert_eq!(reported, expected);
        assert_eq!(compare(&after, &after), []);
    }

    #[test]
    fn an_escaped_special_form_is_one_value() {
        let (before, after) = (json(r#"{"a": {"$$counter": 1}}"#), json(r#"{"a": {"$$counter": 2}}"#));
        let found = compare(&before, &after);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].pointer.to_string(), "/a");
    }

    #[test]
    fn a_subtree_below_long_names_is_one_value() {
        let below = |names: usize, value: u8| {
            let bottom = json(&format!(r#"{{"a": {value}, "b": {value}}}"#));
            (0..names).fold(bottom, |inner, _| Json::Map([("x".repeat(600), inner)].into()))
        };
        assert_eq!(compare(&below(1, 1), &below(1, 2)).len(), 2);
        let found = compare(&below(2, 1), &below(2, 2));
        assert_eq!((found.len(), found[0].pointer.steps().len()), (1, 2));
    }

    proptest! {
        #[test]
        fn differences_in_order_turn_one_value_into_the_other(before in any_json(), after in any_json()) {
            let mut value = before.clone();
            for difference in compare(&before, &after) {
                apply(&mut value, difference.pointer.steps(), &difference);
            }
            prop_assert_eq!(value, after);
        }
    }
}
