//! Refuses an edit that cannot fit one change before any operation is written, which takes seconds near the limit.
//!
//! The cost is a lower bound, so no edit that fits is refused. The document is read only if the body, with the
//! removal of every field, would exceed the limit.

use std::collections::BTreeMap;

use super::{Edit, EditError, patched};
use crate::base::id::ChangeHash;
use crate::base::limits::{CHANGE_BYTES_MAX, CHANGE_OPS_MAX, DOCUMENT_DEPTH_MAX, PATCH_READ_BYTES_MAX};
use crate::document::pointer::list_position;
use crate::document::{Document, Json, PatchStep, Pointer, ReadError};

/// The least that a change must contain.
#[derive(Default)]
pub(in crate::document) struct Cost<'a> {
    pub(in crate::document) operations: usize,
    bytes: usize,
    /// A run of equal keys is encoded once.
    last_key: &'a str,
    /// True if the fields that a map leaves out are removed.
    is_whole: bool,
}

impl<'a> Cost<'a> {
    /// The cost of writing a whole value.
    pub(in crate::document) fn of(value: &'a Json) -> Self {
        let mut cost = Self::default();
        cost.add("", value, &[]);
        cost
    }

    pub(super) fn fits(&self) -> bool {
        self.operations as u64 <= CHANGE_OPS_MAX && self.bytes <= CHANGE_BYTES_MAX
    }

    /// Adds the part of `value` that none of the `known` versions has.
    fn add(&mut self, key: &'a str, value: &'a Json, known: &[&'a Json]) {
        let is_new = known.iter().all(|old| std::mem::discriminant(*old) != std::mem::discriminant(value));
        if is_new
            || !(matches!(value, Json::Map(_) | Json::List(_) | Json::Text(_) | Json::Counter(_))
                || known.contains(&value))
        {
            self.add_operation(key, value);
        }
        match value {
            Json::Map(members) => {
                let mut removed = removed_fields(members, if self.is_whole { known } else { &[] }).peekable();
                for (key, member) in members {
                    while let Some(gone) = removed.next_if(|gone| *gone < key) {
                        self.add_operation(gone, &Json::Null);
                    }
                    let below = known
                        .iter()
                        .filter_map(|old| if let Json::Map(old) = old { old.get(key) } else { None });
                    let below = Vec::from_iter(below);
                    let is_whole = self.is_whole;
                    // A map that one of the versions lacks loses no field.
                    self.is_whole &= below.len() == known.len();
                    self.add(key, member, &below);
                    self.is_whole = is_whole;
                }
                removed.for_each(|gone| self.add_operation(gone, &Json::Null));
            }
            Json::List(items) if is_new => items.iter().for_each(|item| self.add("", item, &[])),
            Json::Text(text) if is_new => self.operations += text.chars().count(),
            Json::List(_) | Json::Text(_) => {
                let kept = known.iter().map(|old| Cost::of(old).operations).sum();
                self.operations += Self::of(value).operations.saturating_sub(kept);
            }
            _ => {}
        }
    }

    fn add_operation(&mut self, key: &'a str, value: &Json) {
        self.operations += 1;
        if std::mem::replace(&mut self.last_key, key) != key && !key.is_empty() {
            self.bytes += 1 + key.len();
        }
        self.bytes += match value {
            Json::String(text) | Json::Text(text) => text.len(),
            Json::Bytes(bytes) => bytes.len(),
            Json::Float(_) => size_of::<f64>(),
            Json::Integer(_) => 1,
            _ => 0,
        };
    }
}

/// The fields that `members` lacks, and that all `known` versions have with one value.
fn removed_fields<'a>(
    members: &BTreeMap<String, Json>,
    known: &[&'a Json],
) -> impl Iterator<Item = &'a String> {
    let fields = |old: &'a Json| if let Json::Map(fields) = old { Some(fields) } else { None };
    let is_unchanged = move |key, value| {
        known[1..].iter().all(|old| fields(old).and_then(|old| old.get(key)) == Some(value))
    };
    let present = known.first().and_then(|old| fields(old)).into_iter().flatten();
    present
        .filter(move |(key, value)| !members.contains_key(*key) && is_unchanged(*key, *value))
        .map(|(key, _)| key)
}

impl Document {
    pub(super) fn check_cost(&self, edit: &Edit, base: Option<&[ChangeHash]>) -> Result<(), EditError> {
        let fits = match edit {
            Edit::Put { value, .. } => self.may_fit_whole(&Pointer::root(), value, base)?,
            Edit::Set { pointer, value } => self.may_fit_whole(pointer, value, None)?,
            Edit::Resolve { pointer, value: Some(value) } => {
                Cost::of(value).fits() || self.may_fit(pointer, value)?
            }
            Edit::Merge { pointer, patch } => {
                Cost::of(patch).fits() || self.may_fit(pointer, &patched(None, patch))?
            }
            Edit::Insert { value, .. } => Cost::of(value).fits(),
            Edit::Patch(patch) => self.may_fit_steps(patch.steps())?,
            _ => true,
        };
        if fits { Ok(()) } else { Err(EditError::TooLarge) }
    }

    /// Counts only the fields that `value` has.
    fn may_fit(&self, pointer: &Pointer, value: &Json) -> Result<bool, ReadError> {
        let current = self.value_or_none(pointer, None)?;
        let mut cost = Cost::default();
        cost.add("", value, &Vec::from_iter(&current));
        Ok(cost.fits())
    }

    /// Also counts the fields that `value` removes.
    fn may_fit_whole(
        &self,
        pointer: &Pointer,
        value: &Json,
        base: Option<&[ChangeHash]>,
    ) -> Result<bool, ReadError> {
        let mut most = Cost::of(value);
        if matches!(value, Json::Map(_)) {
            most.operations += self.index.next_op() as usize;
            most.bytes += self.index.names() + self.index.name_bytes();
        }
        if most.fits() {
            return Ok(true);
        }
        let current = self.value_or_none(pointer, None)?;
        let read = base.map(|base| self.value_or_none(pointer, Some(base))).transpose()?.flatten();
        let known = Vec::from_iter(current.iter().chain(&read));
        // A set in a list may replace a record instead of editing it.
        let is_field = pointer.steps().iter().all(|step| list_position(step).is_none());
        let mut cost = Cost { is_whole: is_field, ..Cost::default() };
        cost.add("", value, &known);
        Ok(cost.fits())
    }

    fn may_fit_steps(&self, steps: &[PatchStep]) -> Result<bool, ReadError> {
        let most = steps.iter().fold(0_u64, |most, step| match step {
            PatchStep::Add { value, .. } | PatchStep::Replace { value, .. } => {
                most.saturating_add(Cost::of(value).operations as u64)
            }
            // It may repeat the whole document, with all that earlier steps have added.
            PatchStep::Copy { .. } | PatchStep::Move { .. } => {
                most.saturating_mul(2).saturating_add(self.index.next_op().into())
            }
            PatchStep::Remove { .. } | PatchStep::Test { .. } => most,
        });
        if most <= CHANGE_OPS_MAX {
            return Ok(true);
        }
        let mut trial = Trial { value: self.read(None, None)?, operations: 0, read_bytes: 0 };
        // The writer reports a step that cannot be applied.
        steps.iter().try_for_each(|step| trial.apply(step).filter(|()| trial.fits()));
        Ok(trial.fits())
    }

    fn value_or_none(&self, pointer: &Pointer, at: Option<&[ChangeHash]>) -> Result<Option<Json>, ReadError> {
        match self.read(Some(pointer), at) {
            Err(ReadError::NotFound(_)) => Ok(None),
            found => found.map(Some),
        }
    }
}

/// A JSON Patch applied to the plain value, which is far cheaper than to the document.
struct Trial {
    value: Json,
    operations: usize,
    read_bytes: usize,
}

impl Trial {
    fn fits(&self) -> bool {
        self.operations as u64 <= CHANGE_OPS_MAX && self.read_bytes <= PATCH_READ_BYTES_MAX
    }

    fn apply(&mut self, step: &PatchStep) -> Option<()> {
        match step {
            PatchStep::Add { path, value } => self.write(path, value.clone(), true),
            PatchStep::Replace { path, value } => self.write(path, value.clone(), false),
            PatchStep::Remove { path } => self.remove(path).map(drop),
            PatchStep::Move { from, path } if from != path => {
                let value = self.remove(from)?;
                self.read_bytes += value.estimated_size();
                self.write(path, value, true)
            }
            PatchStep::Copy { from, path } => {
                let value = place(&mut self.value, from.steps())?.clone();
                self.read_bytes += value.estimated_size();
                self.write(path, value, true)
            }
            PatchStep::Move { .. } | PatchStep::Test { .. } => Some(()),
        }
    }

    fn write(&mut self, path: &Pointer, value: Json, inserts: bool) -> Option<()> {
        // The estimates recurse.
        if path.steps().len() + value.depth() > DOCUMENT_DEPTH_MAX + 1 {
            return None;
        }
        if let Some((parent, step)) = path.split_last()
            && let Json::List(items) = place(&mut self.value, parent.steps())?
            && inserts
        {
            let position = if step == "-" { items.len() } else { list_position(step)? };
            self.operations += Cost::of(&value).operations;
            return (position <= items.len()).then(|| items.insert(position, value));
        }
        let old = place(&mut self.value, path.steps())?;
        let mut cost = Cost::default();
        cost.add("", &value, &[old]);
        self.operations += cost.operations;
        *old = value;
        Some(())
    }

    fn remove(&mut self, path: &Pointer) -> Option<Json> {
        let (parent, step) = path.split_last()?;
        match place(&mut self.value, parent.steps())? {
            Json::Map(members) => members.remove(step),
            Json::List(items) => {
                list_position(step).filter(|at| *at < items.len()).map(|at| items.remove(at))
            }
            _ => None,
        }
    }
}

/// The value at a path. A missing field becomes an empty map.
fn place<'a>(root: &'a mut Json, path: &[String]) -> Option<&'a mut Json> {
    path.iter().take(DOCUMENT_DEPTH_MAX + 1).try_fold(root, |value, step| match value {
        Json::Map(members) => Some(members.entry(step.clone()).or_insert(Json::Map(BTreeMap::new()))),
        Json::List(items) => items.get_mut(list_position(step)?),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::Actor;
    use crate::document::{Commit, Patch};

    #[test]
    fn removed_fields_count_unless_the_client_has_not_read_them() {
        let map = |prefix: &str, count| {
            Json::Map((0..count).map(|n| (format!("{prefix}{n:x}"), Json::Null)).collect())
        };
        let half = CHANGE_OPS_MAX as usize / 2;
        let (old, empty) = (map("a", half), map("a", 0));
        for (count, known, fits) in
            [(half, vec![&old], true), (half + 1, vec![&old], false), (half + 1, vec![&old, &empty], true)]
        {
            let value = map("b", count);
            let mut cost = Cost { is_whole: true, ..Cost::default() };
            cost.add("", &value, &known);
            assert_eq!(cost.fits(), fits, "{count}");
        }
    }

    #[test]
    fn only_the_values_at_its_paths_offset_the_cost_of_a_patch() {
        let zeros = |count| Json::List(vec![Json::Integer(0); count]);
        let value = Json::Map([("l".to_owned(), Json::List(vec![zeros(100)]))].into());
        let mut document = Document::new();
        let commit = Commit { actor: Actor([1; 16]), time_seconds: 0, message: None };
        document.edit(commit, &Edit::Put { value, base: None }).expect("written");
        for (op, path, may_fit) in [
            ("add", "/new", false),
            ("add", "/l/-", false),
            ("add", "/l/0", false),
            ("add", "/l", true),
            ("replace", "/l/0", true),
        ] {
            let row = format!("{op} {path}");
            let path = path.parse().expect("a pointer");
            let value = zeros(CHANGE_OPS_MAX as usize + 50);
            let step =
                if op == "add" { PatchStep::Add { path, value } } else { PatchStep::Replace { path, value } };
            let patch = Patch::new(vec![step]).expect("a patch");
            assert_eq!(document.check_cost(&Edit::Patch(patch), None).is_ok(), may_fit, "{row}");
        }
    }

    #[test]
    fn copies_and_moves_count_unless_the_value_is_there_already() {
        let third = Json::List(vec![Json::Integer(0); CHANGE_OPS_MAX as usize / 3]);
        let mut document = Document::new();
        let commit = Commit { actor: Actor([1; 16]), time_seconds: 0, message: None };
        let value = Json::Map([("l".to_owned(), third)].into());
        document.edit(commit, &Edit::Put { value, base: None }).expect("written");
        for (steps, may_fit) in [
            ("copy /l /a, copy /l /b", true),
            ("copy /l /a, copy /l /b, copy /a /c/d, copy /b /e", false),
            ("copy /l /a, copy /l /a, copy /a /l, copy /l /a", true),
            ("copy /l /l/-, copy /l /l/0, copy /l /l/1", false),
            ("move /l /a, move /a /b, move /b /c, move /c /d", false),
            ("move /l /l, move /l /l, move /l /l, move /l /l", true),
        ] {
            let step = |text: &str| {
                let [op, from, path] = text.split(' ').collect::<Vec<_>>()[..] else { panic!("{text}") };
                let (from, path) = (from.parse().expect("a pointer"), path.parse().expect("a pointer"));
                if op == "copy" { PatchStep::Copy { from, path } } else { PatchStep::Move { from, path } }
            };
            let patch = Patch::new(steps.split(", ").map(step).collect()).expect("a patch");
            assert_eq!(document.check_cost(&Edit::Patch(patch), None).is_ok(), may_fit, "{steps}");
        }
    }
}
