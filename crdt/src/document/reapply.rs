//! Repeats the difference between two versions on an older one, as edits.
//!
//! Unlike an undo, the difference is newer than everything that it is applied to, so it wins where both have changed a
//! place. Missing parents are created empty. Lists use the three-way merge, and texts are aligned by character.

use std::collections::{BTreeMap, BTreeSet};

use super::diff::Hunk;
use super::three_way::{Alignment, apply_difference, overwrite_with_difference};
use super::write::text_hunks;
use super::{Edit, Json, Patch, PatchStep, Pointer};
use crate::limits::PATCH_STEPS_MAX;

/// Describes how well the lists and texts that a difference edits match the ones that it is applied to, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Fit {
    Same,
    /// They lack elements that the difference leaves alone.
    Shifted,
    /// They lack elements or values that the difference removes or replaces.
    Partial,
}

/// Returns the edits that apply the difference between the maps `from` and `to` to `onto`, each with its merge tag.
/// `tag` is that of the original change. Places for which `is_skipped` returns true are left alone.
///
/// Returns `None` if the difference alters a list element that `onto` lacks.
pub(crate) fn reapply<'t>(
    [from, to, onto]: [&Json; 3],
    tag: &'t str,
    is_skipped: &mut dyn FnMut(&Pointer) -> bool,
) -> Option<(Vec<(Edit, &'t str)>, Fit)> {
    let mut planner = Planner { tag, is_skipped, edits: Vec::new(), fit: Fit::Same };
    planner.value(&Pointer::root(), Some(from), Some(to), Some(onto))?;
    Some((combine(planner.edits), planner.fit))
}

/// Combines adjacent sets and removals with the same tag into patches, so that a large edit needs few changes.
fn combine(edits: Vec<(Edit, &str)>) -> Vec<(Edit, &str)> {
    let as_step = |edit: &Edit| match edit {
        Edit::Set { pointer, value } => Some(PatchStep::Add { path: pointer.clone(), value: value.clone() }),
        Edit::Unset { pointer } => Some(PatchStep::Remove { path: pointer.clone() }),
        _ => None,
    };
    let is_step = |edit: &Edit| matches!(edit, Edit::Set { .. } | Edit::Unset { .. });
    let runs =
        edits.chunk_by(|(one, tag), (next, next_tag)| is_step(one) && is_step(next) && tag == next_tag);
    let mut combined = Vec::new();
    for run in runs.flat_map(|run| run.chunks(PATCH_STEPS_MAX)) {
        match Patch::new(run.iter().filter_map(|(edit, _)| as_step(edit)).collect()) {
            Ok(patch) if run.len() > 1 => combined.push((Edit::Patch(patch), run[0].1)),
            _ => combined.extend_from_slice(run),
        }
    }
    combined
}

struct Planner<'p, 't> {
    tag: &'t str,
    is_skipped: &'p mut dyn FnMut(&Pointer) -> bool,
    edits: Vec<(Edit, &'t str)>,
    fit: Fit,
}

impl Planner<'_, '_> {
    /// Recursion is bounded by the document depth limit.
    fn value(
        &mut self,
        at: &Pointer,
        from: Option<&Json>,
        to: Option<&Json>,
        onto: Option<&Json>,
    ) -> Option<()> {
        if from == to || (self.is_skipped)(at) {
            return Some(());
        }
        let (pointer, tag) = (at.clone(), self.tag);
        match (from, to, onto) {
            (_, None, None) => {}
            (_, None, Some(_)) => self.edits.push((Edit::Unset { pointer }, tag)),
            (_, Some(Json::Map(to)), _) => self.map(at, from, to, onto)?,
            (Some(Json::Counter(from)), Some(Json::Counter(to)), None | Some(Json::Counter(_))) => {
                let by = to.checked_sub(*from)?;
                self.edits.push((Edit::Increment { pointer, by }, if onto.is_some() { tag } else { "~inc" }));
            }
            (None, Some(Json::Counter(by)), Some(Json::Counter(_))) if tag == "~inc" => {
                self.edits.push((Edit::Increment { pointer, by: *by }, "~op"));
            }
            (Some(from @ Json::List(_)), Some(to @ Json::List(_)), _) => self.list(at, from, to, onto)?,
            (Some(Json::Text(from)), Some(Json::Text(to)), Some(Json::Text(onto))) => {
                self.text(at, [from, to, onto])
            }
            (Some(Json::Text(from)), Some(Json::Text(to)), _) => {
                self.create(at, Json::Text(String::new()));
                self.text(at, [from, to, ""]);
            }
            (_, Some(value), _) => self.edits.push((Edit::Set { pointer, value: value.clone() }, tag)),
        }
        Some(())
    }

    /// Creates an empty container. Equal ones that other authors create at the same time merge with it.
    fn create(&mut self, at: &Pointer, value: Json) {
        self.edits.push((Edit::Set { pointer: at.clone(), value }, "~set"));
    }

    fn map(
        &mut self,
        at: &Pointer,
        from: Option<&Json>,
        to: &BTreeMap<String, Json>,
        onto: Option<&Json>,
    ) -> Option<()> {
        let (none, start) = (BTreeMap::new(), self.edits.len());
        let [from, onto] = [from, onto].map(|value| match value {
            Some(Json::Map(fields)) => Some(fields),
            _ => None,
        });
        if onto.is_none() {
            self.create(at, Json::Map(BTreeMap::new()));
        }
        let (old, present) = (from.unwrap_or(&none), onto.unwrap_or(&none));
        let first_field = self.edits.len();
        for key in BTreeSet::from_iter(old.keys().chain(to.keys())) {
            self.value(&at.child(key), old.get(key), to.get(key), present.get(key))?;
        }
        if onto.is_none() && self.edits.len() == first_field && from.is_some() {
            self.edits.truncate(start);
        }
        Some(())
    }

    fn list(&mut self, at: &Pointer, from: &Json, to: &Json, onto: Option<&Json>) -> Option<()> {
        let empty = Json::List(Vec::new());
        let present = onto.filter(|onto| matches!(onto, Json::List(_)));
        let (onto, mut clashes) = (present.unwrap_or(&empty), BTreeSet::new());
        let value = overwrite_with_difference(from, to, onto, &mut clashes).filter(|_| clashes.is_empty())?;
        if from != onto {
            let reversed = apply_difference(Some(to), Some(from), Some(&value), &mut clashes);
            self.fit =
                self.fit.max(if reversed.as_ref() == Some(onto) { Fit::Shifted } else { Fit::Partial });
        }
        if value != *onto {
            if present.is_none() {
                self.create(at, empty.clone());
            }
            // The original had seen the missing elements. If another author writes an equal one again, both count.
            let tag = if from != onto && self.tag == "~set" { "~add" } else { self.tag };
            self.edits.push((Edit::Set { pointer: at.clone(), value }, tag));
        }
        Some(())
    }

    fn text(&mut self, at: &Pointer, texts: [&str; 3]) {
        let [from, to, onto] = texts.map(|text| Vec::from_iter(text.chars()));
        let in_onto = Alignment::new(&character_hunks(&from, &onto), from.len(), onto.len());
        self.fit = self.fit.max(if from == onto { Fit::Same } else { Fit::Shifted });
        let tag = if from == onto { self.tag } else { "~op" };
        let mut splice = |position, delete, insert| {
            self.edits.push((Edit::Splice { pointer: at.clone(), at: position, delete, insert }, tag));
        };
        // Work backwards, so that earlier positions stay valid.
        for Hunk { old, new } in character_hunks(&from, &to).into_iter().rev() {
            let removed = Vec::from_iter(in_onto.positions[old.clone()].iter().flatten().copied());
            if removed.len() < old.len() {
                self.fit = Fit::Partial;
            }
            for run in removed.chunk_by(|one, next| one + 1 == *next).rev() {
                splice(run[0], run.len(), String::new());
            }
            if !new.is_empty() {
                splice(in_onto.gap(&old).start, 0, to[new].iter().collect());
            }
        }
    }
}

/// Diffs by word, and then narrows each hunk to the characters that differ.
fn character_hunks(from: &[char], to: &[char]) -> Vec<Hunk> {
    let narrow = |Hunk { mut old, mut new }: Hunk| {
        while !old.is_empty() && !new.is_empty() && from[old.start] == to[new.start] {
            (old.start, new.start) = (old.start + 1, new.start + 1);
        }
        while !old.is_empty() && !new.is_empty() && from[old.end - 1] == to[new.end - 1] {
            (old.end, new.end) = (old.end - 1, new.end - 1);
        }
        Hunk { old, new }
    };
    text_hunks(from, to).into_iter().map(narrow).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Commit, Document};
    use crate::id::Actor;

    #[test]
    fn a_difference_is_repeated_on_an_older_version() {
        // From, to, onto, the result and its fit. `-` means that it cannot be repeated.
        let rows = r#"
            {"a":1} | {"a":2} | {} | {"a":2} | Same
            {"a":1,"b":1} | {"b":2,"c":2,"d":2} | {"a":0,"e":0} | {"b":2,"c":2,"d":2,"e":0} | Same
            {"m":{"x":1}} | {"m":{"x":1,"y":2}} | {} | {"m":{"y":2}} | Same
            {"m":{"x":1}} | {"m":{}} | {} | {} | Same
            {} | {"m":{"n":{}}} | {"m":1} | {"m":{"n":{}}} | Same
            {"n":{"$counter":5}} | {"n":{"$counter":7}} | {"n":{"$counter":1}} | {"n":{"$counter":3}} | Same
            {"n":{"$counter":5}} | {"n":{"$counter":7}} | {} | {"n":{"$counter":2}} | Same
            {"l":[1]} | {"l":[1,2]} | {"l":[1]} | {"l":[1,2]} | Same
            {"l":[1,9]} | {"l":[1,9,2]} | {"l":[1]} | {"l":[1,2]} | Shifted
            {"l":[9]} | {"l":[9,9]} | {} | {"l":[9]} | Shifted
            {"l":[1,9]} | {"l":[1]} | {"l":[1]} | {"l":[1]} | Partial
            {"l":[{"id":1,"q":9}]} | {"l":[{"id":1,"q":2}]} | {"l":[{"id":1,"q":0}]} | {"l":[{"id":1,"q":2}]} | Partial
            {"l":[{"id":9,"q":1}]} | {"l":[{"id":9,"q":2}]} | {"l":[]} | - |
            {"t":{"$text":"abX"}} | {"t":{"$text":"abXc"}} | {"t":{"$text":"ab"}} | {"t":{"$text":"abc"}} | Shifted
            {"t":{"$text":"X"}} | {"t":{"$text":"X é"}} | {} | {"t":{"$text":" é"}} | Shifted
            {"t":{"$text":"a X b"}} | {"t":{"$text":"c"}} | {"t":{"$text":"a b"}} | {"t":{"$text":"c"}} | Partial"#;
        let commit = Commit { actor: Actor([1; 16]), time_seconds: 0, message: None };
        for row in rows.lines().skip(1) {
            let cells = Vec::from_iter(row.split('|').map(str::trim));
            let [from, to, onto] = [0, 1, 2].map(|cell| Json::parse(cells[cell]).unwrap());
            let result = reapply([&from, &to, &onto], "~set", &mut |_| false).map(|(edits, fit)| {
                let mut document = Document::new();
                document.edit(commit, &Edit::Put { value: onto.clone(), base: None }).unwrap();
                edits.iter().for_each(|(edit, _)| drop(document.edit(commit, edit).unwrap()));
                (document.read(None, None).unwrap(), format!("{fit:?}"))
            });
            assert_eq!(result, Json::parse(cells[3]).ok().map(|value| (value, cells[4].to_owned())), "{row}");
        }
    }
}
