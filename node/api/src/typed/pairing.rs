//! Finds which elements of two versions of a list are the same record.
//!
//! The evidence is, from the strongest down: an equal value, an equal ID or name, other fields that no further element
//! shares, and the same place. Records with different IDs are never paired.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hash;

use serde_json::Value;

/// The fields that identify a record, in any case, as in the node's merge rules.
const ID_FIELDS: [&str; 4] = ["id", "_id", "uuid", "uid"];
/// The fields that identify a record unless it is renamed in place.
const NAME_FIELDS: [&str; 3] = ["name", "key", "sku"];

/// Returns the index in `old` of each element of `new`, or `None` for an added one.
pub(super) fn pair(old: &[Value], new: &[Value]) -> Vec<Option<usize>> {
    let mut pairs = Pairs { old, new, sources: vec![None; new.len()], is_taken: vec![false; old.len()] };
    pairs.by_unchanged_place();
    pairs.by_key(Some);
    pairs.by_key(id);
    pairs.by_key(wrapped_id);
    pairs.by_unique_fields();
    pairs.by_key(name);
    pairs.by_place();
    pairs.sources
}

struct Pairs<'a> {
    old: &'a [Value],
    new: &'a [Value],
    /// The index in `old` for each element of `new`.
    sources: Vec<Option<usize>>,
    /// True for each element of `old` that is paired.
    is_taken: Vec<bool>,
}

impl<'a> Pairs<'a> {
    fn link(&mut self, old: usize, new: usize) {
        if self.sources[new].is_none()
            && !self.is_taken[old]
            && ids_differ(&self.old[old], &self.new[new]) != Some(true)
        {
            self.sources[new] = Some(old);
            self.is_taken[old] = true;
        }
    }

    /// Only their places tell equal elements apart. If the length has changed, only those at the ends have kept them.
    fn by_unchanged_place(&mut self) {
        let from_start = Vec::from_iter((0..self.old.len()).zip(0..self.new.len()));
        let from_end = Vec::from_iter((0..self.old.len()).rev().zip((0..self.new.len()).rev()));
        for places in [from_start, from_end] {
            for (old, new) in places {
                if self.old[old] == self.new[new] {
                    self.link(old, new);
                } else if self.old.len() != self.new.len() {
                    break;
                }
            }
        }
    }

    /// Pairs elements with equal keys, in order.
    fn by_key<K: Eq + Hash>(&mut self, key: fn(&'a Value) -> Option<K>) {
        let mut free: HashMap<K, VecDeque<usize>> = HashMap::new();
        for (old, element) in self.old.iter().enumerate().filter(|(old, _)| !self.is_taken[*old]) {
            if let Some(key) = key(element) {
                free.entry(key).or_default().push_back(old);
            }
        }
        for (new, element) in self.new.iter().enumerate() {
            let key = key(element).filter(|_| self.sources[new].is_none());
            if let Some(old) = key.and_then(|key| free.get_mut(&key)?.pop_front()) {
                self.link(old, new);
            }
        }
    }

    /// Pairs the records that share the most unique fields. Strings count before other values, which coincide more often.
    fn by_unique_fields(&mut self) {
        let in_old = unique_fields(self.old);
        let mut shared: BTreeMap<(usize, usize), (usize, usize)> = BTreeMap::new();
        for (field, new) in unique_fields(self.new) {
            if let Some(&old) = in_old.get(&field)
                && !names_differ(&self.old[old], &self.new[new])
            {
                let (strings, all) = shared.entry((old, new)).or_default();
                *strings += usize::from(field.1.is_string());
                *all += 1;
            }
        }
        let mut candidates = Vec::from_iter(shared);
        candidates.sort_by_key(|&((old, new), counts)| (Reverse(counts), old.abs_diff(new)));
        candidates.into_iter().for_each(|((old, new), _)| self.link(old, new));
    }

    /// Pairs runs of remaining elements that have the same length and follow the same element.
    fn by_place(&mut self) {
        let mut old = 0;
        let mut new = 0;
        while let Some(source) = self.sources.get(new) {
            if let Some(source) = source {
                old = source + 1;
                new += 1;
                continue;
            }
            let length = self.sources[new..].iter().take_while(|source| source.is_none()).count();
            if self.is_taken[old..].iter().take_while(|is_taken| !**is_taken).count() == length {
                (0..length).for_each(|offset| self.link(old + offset, new + offset));
            }
            new += length;
        }
    }
}

/// The values of a record's ID fields, in the order of [`ID_FIELDS`].
fn ids(record: &Value) -> [Option<&Value>; 4] {
    ID_FIELDS.map(|id| {
        let mut fields = record.as_object()?.iter();
        fields
            .find(|(field, value)| field.eq_ignore_ascii_case(id) && !value.is_null())
            .map(|(_, value)| value)
    })
}

pub(super) fn id(record: &Value) -> Option<&Value> {
    ids(record).into_iter().flatten().next()
}

/// The only field of an element, such as an enum's variant, and the ID of the record in it.
fn wrapped_id(element: &Value) -> Option<(&String, &Value)> {
    let (field, record) = element.as_object().filter(|fields| fields.len() == 1)?.iter().next()?;
    Some((field, id(record)?))
}

/// Compares two records by the first ID field that both have.
fn ids_differ(old: &Value, new: &Value) -> Option<bool> {
    ids(old).into_iter().zip(ids(new)).find_map(|(old, new)| Some(old? != new?))
}

/// Returns true if `old` has an ID, and `new` has another or none.
pub(super) fn loses_id(old: &Value, new: &Value) -> bool {
    ids_differ(old, new).unwrap_or_else(|| id(old).is_some())
}

/// Returns true if two elements are equal, or records with one ID or name.
pub(super) fn is_same(old: &Value, new: &Value) -> bool {
    old == new || [id, name].iter().any(|key| key(old).is_some() && key(old) == key(new))
}

/// How a record left its place.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Removal {
    Alone,
    /// Inside another record with an ID.
    WithParent,
}

/// Returns true if two records with the same ID, in different places, are one. Unrelated lists often share IDs, so the
/// records must also have a string in common, or else the same fields and no string that differs. The latter is not
/// enough for a record that was removed with its parent, because the parent's replacement may number its own from 1 too.
pub(super) fn is_moved(old: &Value, new: &Value, removal: Removal) -> bool {
    let (Some(old_fields), Some(new_fields)) = (old.as_object(), new.as_object()) else { return false };
    let shared =
        Vec::from_iter(old_fields.iter().filter_map(|(field, old)| Some((old, new_fields.get(field)?))));
    if shared.len() < old_fields.len().min(new_fields.len()) || names_differ(old, new) {
        return false;
    }
    let mut strings = shared.iter().filter(|(a, b)| a.is_string() && b.is_string() && Some(*a) != id(old));
    strings.clone().any(|(a, b)| a == b && *a != "")
        || (removal == Removal::Alone && old_fields.len() == new_fields.len() && strings.all(|(a, b)| a == b))
}

fn name(record: &Value) -> Option<&Value> {
    NAME_FIELDS.iter().filter_map(|field| record.get(field)).find(|value| !value.is_null())
}

/// Compares two records by the first of the [`NAME_FIELDS`] that both have.
fn names_differ(old: &Value, new: &Value) -> bool {
    let mut shared = NAME_FIELDS.iter().filter_map(|field| old.get(field).zip(new.get(field)));
    shared.find(|(old, new)| !old.is_null() && !new.is_null()).is_some_and(|(old, new)| old != new)
}

/// Maps each field and value that only one record has to its index. Booleans and nulls identify nothing.
fn unique_fields(list: &[Value]) -> HashMap<(&String, &Value), usize> {
    let mut owners = HashMap::new();
    for (index, record) in list.iter().enumerate() {
        let fields = record.as_object().into_iter().flatten();
        for field in fields.filter(|(_, value)| !value.is_boolean() && !value.is_null()) {
            owners.entry(field).and_modify(|owner| *owner = None).or_insert(Some(index));
        }
    }
    owners.into_iter().filter_map(|(field, owner)| Some((field, owner?))).collect()
}
