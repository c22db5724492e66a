//! Record identity: decides whether a list element is the same record before and after a write.
//!
//! A *record* is a map or list inside a list. Only an element that remains the same record is edited in place. Any
//! other is replaced, so that a concurrent edit cannot end up in the wrong record. For example, `{"id": 1, "n": 5}` is
//! the same record as `{"id": 1, "n": 6}`, but not as `{"id": 2, "n": 5}`.

use std::collections::BTreeMap;

use super::digest;
use super::json::Json;
use super::pointer::{Pointer, list_position};
use crate::base::planted::is_planted;

/// Fields that identify a record on their own. The first one present decides.
const ID_FIELDS: [&str; 4] = ["id", "_id", "uuid", "uid"];
/// Fields that identify a record that has no ID field, together with any [`QUALIFIERS`].
const KEY_FIELDS: [&str; 4] = ["key", "name", "sku", "ean"];
/// Fields that distinguish records with the same name. Fields ending in one of [`NAMING_SUFFIXES`] do too.
const QUALIFIERS: [&str; 7] = ["namespace", "kind", "group", "zone", "code", "user", "login"];
/// Fields that take the place of [`KEY_FIELDS`] in a record that has none of those.
const NAMING_FIELDS: [&str; 9] =
    ["user", "login", "email", "host", "address", "code", "title", "path", "url"];
const NAMING_SUFFIXES: [&str; 5] = ["name", "Name", "_id", "Id", "ID"];

/// Returns one key for each element of two versions of a list. Elements with equal keys are equal, or the same record.
///
/// The key is the element's first candidate identity that occurs at most once in each version, or else a digest of its
/// whole value.
pub(super) fn keys(versions: [&[Json]; 2]) -> [Vec<u64>; 2] {
    let identities = versions.map(|list| list.iter().map(identities).collect::<Vec<_>>());
    let mut counts: BTreeMap<u64, [usize; 2]> = BTreeMap::new();
    for (version, identities) in identities.iter().enumerate() {
        for label in identities.iter().flatten().flatten() {
            counts.entry(*label).or_default()[version] += 1;
        }
    }
    let is_unique =
        |label: &u64| !is_planted("edit-any-record") && counts[label].iter().all(|count| *count <= 1);
    let key = |(value, identities): (&Json, &[Option<u64>; 2])| {
        identities.iter().flatten().copied().find(is_unique).unwrap_or_else(|| digest::of_json(value))
    };
    [0, 1].map(|version| versions[version].iter().zip(&identities[version]).map(key).collect())
}

/// The position in `list` of the element that is equal to `value`, or the same record.
pub(super) fn find(list: &[Json], value: &Json) -> Option<usize> {
    let [keys, wanted] = keys([list, std::slice::from_ref(value)]);
    keys.iter().position(|key| *key == wanted[0])
}

/// A digest of the fields that name a record.
pub(super) fn name(value: &Json) -> Option<u64> {
    identities(value)[0]
}

/// Returns true for a record that no field names, so that its identity is a guess.
pub(super) fn is_unnamed(value: &Json) -> bool {
    matches!(value, Json::Map(_) | Json::List(_)) && name(value).is_none()
}

/// The outermost list around `pointer`, if a put that changes only the value there may replace a record on the way to it.
pub(super) fn list_around_unnamed_record(document: &Json, pointer: &Pointer) -> Option<Pointer> {
    let mut value = document;
    let mut at = Pointer::root();
    let mut outermost = None;
    let mut steps = pointer.steps().iter();
    while let Some(step) = steps.next() {
        value = match value {
            Json::Map(fields) => fields.get(step)?,
            Json::List(items) => {
                let list = outermost.get_or_insert_with(|| at.clone());
                let record = items.get(list_position(step)?)?;
                let mut others = record.clone();
                if let (Json::Map(fields), [field]) = (&mut others, steps.as_slice()) {
                    fields.remove(field);
                }
                let is_named = |wanted: u64| {
                    Vec::from_iter(items.iter().filter(|item| name(item) == Some(wanted))) == [record]
                };
                if !name(&others).is_some_and(is_named) {
                    return Some(list.clone());
                }
                record
            }
            _ => return None,
        };
        at = at.child(step);
    }
    None
}

/// Returns true if `new` is a revision of `old`, at the same list position: both are counters, or both are texts whose
/// common prefix and suffix add up to more than half of `old`.
pub(super) fn is_revision(old: &Json, new: &Json) -> bool {
    match (old, new) {
        (Json::Counter(_), Json::Counter(_)) => true,
        (Json::Text(old), Json::Text(new)) => {
            let start = old.bytes().zip(new.bytes()).take_while(|(a, b)| a == b).count();
            let end = old.bytes().rev().zip(new.bytes().rev()).take_while(|(a, b)| a == b).count();
            2 * (start + end) > old.len()
        }
        _ => is_planted("edit-any-record"),
    }
}

/// Candidate identities of a record, best first. The first is a digest of its ID field, or else of its key or naming
/// fields with their qualifiers. The second is a digest of all its strings and integers and of the name in its
/// `metadata`. Only fields that hold a string or an integer count.
fn identities(value: &Json) -> [Option<u64>; 2] {
    let (kind, mut fields): (u64, Vec<(&str, &Json)>) = match value {
        Json::Map(members) => (1, members.iter().map(|(name, value)| (name.as_str(), value)).collect()),
        Json::List(items) => (2, items.iter().map(|item| ("", item)).collect()),
        _ => return [None, None],
    };
    let metadata =
        fields.iter().find(|(name, _)| *name == "metadata").and_then(|(_, inner)| identities(inner)[0]);
    fields.retain(|(_, value)| matches!(value, Json::String(_) | Json::Integer(_) | Json::Unsigned(_)));
    let label = |wanted: &dyn Fn(&str, &Json) -> bool| {
        let fields = fields.iter().filter(|(name, value)| wanted(name, value));
        fields
            .map(|(name, value)| digest::fold(digest::of_bytes(name.as_bytes()), digest::of_json(value)))
            .reduce(digest::fold)
    };
    let has_suffix = |name: &str| NAMING_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
    let is_among = |name: &str, fields: &[&str]| fields.iter().any(|field| name.eq_ignore_ascii_case(field));
    let qualified = |fields: &[&str]| {
        label(&|name, _| is_among(name, fields))
            .and(label(&|name, _| is_among(name, fields) || is_among(name, &QUALIFIERS) || has_suffix(name)))
    };
    let id = ID_FIELDS.iter().find_map(|field| label(&|name, _| name.eq_ignore_ascii_case(field)));
    let named = id.or_else(|| qualified(&KEY_FIELDS)).or_else(|| qualified(&NAMING_FIELDS));
    let described = [metadata, label(&|_, _| true)].into_iter().flatten().reduce(digest::fold);
    [named, described.map(|label| digest::fold(kind, label))]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_safe_from_a_put_only_below_records_with_names_of_their_own() {
        let document = r#"{"0":{"a":1},"l":[{"id":1,"a":1,"m":[{"a":1}]},{"a":1},{"name":"x"},{"name":"x"},[{"id":2}]]}"#;
        let list =
            |at: &str| list_around_unnamed_record(&Json::parse(document).unwrap(), &at.parse().unwrap());
        for safe in ["/0/a", "/l", "/l/0/a", "/l/0/m", "/l/9/a"] {
            assert_eq!(list(safe), None, "{safe}");
        }
        for at in ["/l/0/id", "/l/0/m/0/a", "/l/1/a", "/l/2/a", "/l/4/0/a"] {
            assert_eq!(list(at), "/l".parse().ok(), "{at}");
        }
    }

    #[test]
    fn records_are_the_same_only_on_evidence() {
        for (list, value, position) in [
            (r#"[{"id":1,"name":"a"},{"id":2,"name":"b"}]"#, r#"{"id":2,"name":"a"}"#, Some(1)),
            (r#"[{"name":"a","role":"x"}]"#, r#"{"name":"a","role":"y"}"#, Some(0)),
            (r#"[{"name":"a","x":1,"y":1}]"#, r#"{"name":"b","x":1,"y":1}"#, None),
            (
                r#"[{"name":"a","zone":"p","n":1},{"name":"a","zone":"q"}]"#,
                r#"{"name":"a","zone":"p"}"#,
                Some(0),
            ),
            (r#"[{"group_id":1,"who":"a"}]"#, r#"{"group_id":1,"who":"b"}"#, None),
            (r#"[{"article":1,"currency":"EUR"}]"#, r#"{"article":2,"currency":"EUR"}"#, None),
            (r#"[{"name":"ci","namespace":"dev"}]"#, r#"{"name":"ci","namespace":"prod"}"#, None),
            (r#"[{"name":"Milk","sku":"A1"}]"#, r#"{"name":"Milk","sku":"B7"}"#, None),
            (r#"[{"proto":"tcp","port":80}]"#, r#"{"proto":"tcp","port":22}"#, None),
            (r#"[{"till":1,"open":true}]"#, r#"{"till":1,"open":false}"#, Some(0)),
            (r#"[{"till":1,"open":true}]"#, r#"{"till":2,"open":true}"#, None),
            (
                r#"[{"kind":"Pod","metadata":{"name":"a"}}]"#,
                r#"{"kind":"Pod","metadata":{"name":"b"}}"#,
                None,
            ),
            (r#"[["a",false]]"#, r#"["b",false]"#, None),
            ("[1,2]", "2", Some(1)),
        ] {
            let Ok(Json::List(items)) = Json::parse(list) else { panic!("{list}") };
            assert_eq!(find(&items, &Json::parse(value).expect("JSON")), position, "{list} {value}");
        }
    }
}
