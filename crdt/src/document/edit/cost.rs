//! Refuses an edit that cannot fit one change before any operation is written, which takes seconds near the limit.
//!
//! The cost is a lower bound, so no edit that fits is refused. The document is read only if the body, with the
//! removal of every field, would exceed the limit.

use std::collections::BTreeMap;

use super::{Edit, EditError, patched};
use crate::document::pointer::list_position;
use crate::document::{Document, Json, PatchStep, Pointer, ReadError};
use crate::id::ChangeHash;
use crate::limits::{CHANGE_BYTES_MAX, CHANGE_OPS_MAX};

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

    /// A step can repeat an earlier one or a part of it at no cost, so only the first at each outermost path counts.
    fn may_fit_steps(&self, steps: &[PatchStep]) -> Result<bool, ReadError> {
        let mut written = BTreeMap::new();
        for step in steps {
            if let PatchStep::Add { path, value } | PatchStep::Replace { path, value } = step {
                let is_add = matches!(step, PatchStep::Add { .. });
                written.entry(fixed_path(path.steps(), is_add)).or_insert(Cost::of(value).operations);
            }
        }
        let is_outermost =
            |path: &[String]| (0..path.len()).all(|depth| !written.contains_key(&path[..depth]));
        let outermost = written.iter().filter(|(path, _)| is_outermost(path));
        let all: usize = outermost.clone().map(|(_, operations)| operations).sum();
        let excess = all.saturating_sub(CHANGE_OPS_MAX as usize);
        if excess == 0 {
            return Ok(true);
        }
        let current = self.read(None, None)?;
        let kept = outermost.filter_map(|(path, _)| reusable(&current, path));
        Ok(excess <= kept.map(|value| Cost::of(value).operations).sum())
    }

    fn value_or_none(&self, pointer: &Pointer, at: Option<&[ChangeHash]>) -> Result<Option<Json>, ReadError> {
        match self.read(Some(pointer), at) {
            Err(ReadError::NotFound(_)) => Ok(None),
            found => found.map(Some),
        }
    }
}

/// The part of a patch step's path that always means the same value. Other steps can shift a list's elements, so the
/// whole list stands for any of them. An insertion overwrites no element, and keeps its position.
fn fixed_path(path: &[String], is_add: bool) -> &[String] {
    match path.iter().position(|step| list_position(step).is_some()) {
        Some(depth) if !is_add || depth + 1 < path.len() => &path[..depth],
        _ => path,
    }
}

/// The present value of which a patch step at a [`fixed_path`] can keep parts. An insertion keeps nothing.
fn reusable<'a>(root: &'a Json, path: &[String]) -> Option<&'a Json> {
    path.iter().try_fold(root, |value, step| if let Json::Map(map) = value { map.get(step) } else { None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Commit, Patch};
    use crate::id::Actor;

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
}
