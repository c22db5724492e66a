//! Finds the values that an undo leaves in place, because a concurrent change wrote them too.
//!
//! Versions are compared by counting their parts: fields, values, list elements and lines.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use super::Undoable;
use super::rivals::Rivals;
use crate::document::index::ChangeRef;
use crate::document::{Document, Json, PastChange, Pointer, ReadError, digest, record};

/// Most concurrent changes that one change is compared with. Each takes up to four reads.
const COMPARED_MAX: usize = 256;

/// A value that stays although the change that wrote it is undone.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct KeptValue {
    /// Its field, or the outermost list or text around it.
    pub pointer: Pointer,
    /// The concurrent change that made the same edit.
    pub by: PastChange,
    /// That change's unit.
    pub unit: Option<String>,
}

/// The digests identify a location below the pointer, and a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// Two writers that add a field need not agree on its value, so only its removal is compared.
    Field(u64),
    /// Two writers that replace a value need not agree on the new one, so only its addition is compared.
    Value(u64, u64),
    /// Its removal is compared if its list or text has become shorter.
    Element(u64, u64),
    /// One for each element.
    Length(u64),
}

type Key = (Pointer, Part);

#[derive(Default)]
struct Parts(BTreeMap<Key, usize>);

impl Parts {
    fn of(document: Option<&Json>) -> Self {
        let mut parts = Self::default();
        document.into_iter().for_each(|value| parts.add_field(&Pointer::root(), None, value));
        parts
    }

    /// `inside` is the location within a list. Recursion is bounded by the document depth limit.
    fn add_field(&mut self, pointer: &Pointer, inside: Option<u64>, value: &Json) {
        let at = inside.unwrap_or(0);
        self.add(pointer, Part::Field(at));
        match value {
            Json::Map(fields) => fields.iter().for_each(|(name, value)| match inside {
                None => self.add_field(&pointer.child(name), None, value),
                Some(at) => {
                    self.add_field(pointer, Some(digest::fold(at, digest::of_bytes(name.as_bytes()))), value)
                }
            }),
            Json::List(items) => {
                for item in items {
                    let name = record::name(item);
                    self.add_element(pointer, at, name.unwrap_or_else(|| digest::of_json(item)));
                    name.into_iter()
                        .for_each(|name| self.add_field(pointer, Some(digest::fold(at, name)), item));
                }
            }
            Json::Text(text) => {
                text.lines().for_each(|line| self.add_element(pointer, at, digest::of_bytes(line.as_bytes())))
            }
            scalar => self.add(pointer, Part::Value(at, digest::of_json(scalar))),
        }
    }

    fn add_element(&mut self, pointer: &Pointer, at: u64, value: u64) {
        self.add(pointer, Part::Element(at, value));
        self.add(pointer, Part::Length(at));
    }

    fn add(&mut self, pointer: &Pointer, part: Part) {
        *self.0.entry((pointer.clone(), part)).or_default() += 1;
    }

    fn compare(&self, earlier: &Self, key: &Key) -> Ordering {
        self.0.get(key).cmp(&earlier.0.get(key))
    }

    /// The parts that were added or removed since an earlier version.
    fn edits_since(&self, earlier: &Self) -> BTreeSet<(Key, Ordering)> {
        let all = self.0.keys().chain(earlier.0.keys()).map(|key| (key, self.compare(earlier, key)));
        let edits = all.filter(|((pointer, part), order)| match (part, order) {
            (Part::Field(_), Ordering::Less) | (Part::Value(..) | Part::Element(..), Ordering::Greater) => {
                true
            }
            (Part::Element(at, _), Ordering::Less) => {
                self.compare(earlier, &(pointer.clone(), Part::Length(*at))).is_lt()
            }
            _ => false,
        });
        edits.map(|(key, order)| (key.clone(), order)).collect()
    }
}

/// The edits of the selected changes that `result` still has, each with the changes that keep it.
pub(super) fn find(
    document: &Document,
    rivals: &Rivals<'_>,
    selection: &Undoable,
    result: Option<&Json>,
) -> Result<Vec<KeptValue>, ReadError> {
    let index = &document.index;
    let version = |changes: &[ChangeRef]| {
        let heads = rivals
            .scope
            .latest(changes.iter().copied().collect())
            .into_iter()
            .map(|head| index.node(head).hash);
        Ok::<_, ReadError>(Parts::of(document.existing_value(Some(&Vec::from_iter(heads)))?.as_ref()))
    };
    let result = std::cell::LazyCell::new(|| Parts::of(result));
    let mut found = BTreeSet::new();
    for hash in selection.repeated.iter().chain(&selection.changes).rev() {
        let change = index.node_of(hash).ok_or(ReadError::UnknownHead(*hash))?;
        let standing = Vec::from_iter(
            rivals
                .of(change, |rival| selection.standing.contains_key(&index.node(rival).hash))
                .take(COMPARED_MAX),
        );
        if standing.is_empty() {
            continue;
        }
        let before = version(index.dependencies(change))?;
        let mut left = version(&[change])?.edits_since(&before);
        left.retain(|(key, order)| result.compare(&before, key) == *order);
        for rival in standing.into_iter().filter(|_| !left.is_empty()) {
            let shared = &left & &version(&[rival])?.edits_since(&version(index.dependencies(rival))?);
            if !shared.is_empty() {
                // Equal edits that both count are not the same edit.
                let with = version(&[change, rival])?;
                let without = version(&[index.dependencies(change), &[rival]].concat())?;
                let same = shared.into_iter().filter(|(key, _)| with.compare(&without, key).is_eq());
                found.extend(same.map(|((pointer, _), _)| (index.node(rival).hash, pointer)));
            }
        }
    }
    let mut found = Vec::from_iter(found);
    found.dedup_by(|(hash, inner), (earlier, outer)| {
        hash == earlier && inner.steps().starts_with(outer.steps())
    });
    let kept = |(hash, pointer)| {
        Some(KeptValue {
            pointer,
            by: index.past_change(&hash)?,
            unit: selection.standing.get(&hash)?.clone(),
        })
    };
    Ok(found.into_iter().filter_map(kept).collect())
}
