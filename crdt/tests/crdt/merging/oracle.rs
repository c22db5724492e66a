//! A test oracle: a three-way merge of plain values. It does not use operations and shares no code with the product.
//!
//! Lists hold distinct strings, or records with distinct names. Texts are lines of the form `name value`.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::document::{Conflict, Json, Pointer};

pub(super) struct Oracle<'a> {
    conflicts: &'a [Conflict],
    /// Pointers at which the sides disagree.
    disputed: Vec<Pointer>,
}

/// The named parts of a value, in order.
pub(super) fn parts(value: &Json) -> Vec<(String, Json)> {
    let name = |item: &Json| match item {
        Json::Map(record) => record["name"].to_text(),
        scalar => scalar.to_text(),
    };
    let line =
        |line: &str| (line.split(' ').next().unwrap_or_default().to_owned(), Json::String(line.to_owned()));
    match value {
        Json::Map(members) => members.clone().into_iter().collect(),
        Json::List(items) => items.iter().map(|item| (name(item), item.clone())).collect(),
        Json::Text(text) => text.lines().map(line).collect(),
        _ => Vec::new(),
    }
}

fn leaves(value: &Json) -> BTreeSet<String> {
    if value.depth() == 0 {
        return [value.to_text()].into();
    }
    parts(value).iter().flat_map(|(_, part)| leaves(part)).collect()
}

/// Returns true if two sides added different lines with no old line between them.
fn insert_at_one_place(base: &Json, sides: &[&Json]) -> bool {
    let names = |text: &Json| Vec::from_iter(parts(text).into_iter().map(|(name, _)| name));
    let old = names(base);
    // For each line that only `side` added, the number of lines before it that all three have.
    let places =
        |side: &[String], other: &[String]| {
            let added = (0..side.len()).filter(|at| !old.contains(&side[*at]) && !other.contains(&side[*at]));
            BTreeSet::from_iter(added.map(|at| {
                side[..at].iter().filter(|name| old.contains(name) && other.contains(name)).count()
            }))
        };
    let sides = Vec::from_iter(sides.iter().map(|side| names(side)));
    sides.iter().any(|one| sides.iter().any(|other| !places(one, other).is_disjoint(&places(other, one))))
}

/// The names of the lines that one side added between two old lines which another side removed.
fn added_inside_removal(base: &Json, sides: &[&Json]) -> BTreeSet<String> {
    let names = |text: &Json| Vec::from_iter(parts(text).into_iter().map(|(name, _)| name));
    let old = names(base);
    let sides = Vec::from_iter(sides.iter().map(|side| names(side)));
    let mut found = BTreeSet::new();
    for side in &sides {
        let kept = Vec::from_iter((0..side.len()).filter(|at| old.contains(&side[*at])));
        for pair in kept.windows(2) {
            if sides.iter().any(|other| pair.iter().all(|at| !other.contains(&side[*at]))) {
                found.extend(side[pair[0] + 1..pair[1]].iter().cloned());
            }
        }
    }
    found
}

impl<'a> Oracle<'a> {
    /// Returns why `merged` with `conflicts` is not a merge of the sides.
    pub(super) fn judge(
        base: &Json,
        sides: &[Json],
        merged: &Json,
        conflicts: &'a [Conflict],
    ) -> Result<(), String> {
        let mut oracle = Self { conflicts, disputed: Vec::new() };
        oracle.container(&Pointer::root(), Some(base), &sides.iter().collect::<Vec<_>>(), merged)?;
        match conflicts.iter().find(|conflict| !oracle.disputed.contains(&conflict.pointer)) {
            Some(conflict) => Err(format!("needless conflict at {}", conflict.pointer)),
            None => Ok(()),
        }
    }

    fn container(
        &mut self,
        at: &Pointer,
        base: Option<&Json>,
        sides: &[&Json],
        merged: &Json,
    ) -> Result<(), String> {
        let named = |value: &Json| parts(value).into_iter().collect::<BTreeMap<_, _>>();
        let (old, new) = (base.map(named).unwrap_or_default(), named(merged));
        let order: Vec<String> = parts(merged).into_iter().map(|(name, _)| name).collect();
        let position = |name: &String| order.iter().position(|other| other == name);
        if order.len() != new.len() {
            return Err(format!("{at} holds something twice"));
        }
        if !sides.iter().all(|side| parts(side).iter().filter_map(|(name, _)| position(name)).is_sorted()) {
            return Err(format!("{at} is out of order"));
        }
        if let Some(base @ Json::Text(_)) = base
            && insert_at_one_place(base, sides)
        {
            self.disputed.push(at.clone());
        }
        let inside_removal = match base {
            Some(base @ Json::Text(_)) => added_inside_removal(base, sides),
            _ => BTreeSet::new(),
        };
        let sides: Vec<_> = sides.iter().map(|side| named(side)).collect();
        for name in sides.iter().chain([&old, &new]).flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
            let inner = match (merged, position(name)) {
                (Json::Map(_), _) => at.child(name),
                (Json::List(_), Some(position)) => at.child(position.to_string()),
                _ => at.clone(),
            };
            let changed = sides.iter().map(|side| side.get(name)).filter(|side| *side != old.get(name));
            if inside_removal.contains(name) && !new.contains_key(name) {
                self.listed(&inner, None, &Vec::from_iter(changed.flatten()))?;
            } else {
                self.place(&inner, old.get(name), &changed.collect::<Vec<_>>(), new.get(name))?;
            }
        }
        Ok(())
    }

    fn place(
        &mut self,
        at: &Pointer,
        base: Option<&Json>,
        changed: &[Option<&Json>],
        merged: Option<&Json>,
    ) -> Result<(), String> {
        let written: Vec<&Json> = changed.iter().flatten().copied().collect();
        let wrong = || Err(format!("wrong value at {at}: {:?}", merged.map(Json::to_text)));
        if changed.iter().all(|side| *side == changed[0]) {
            return if merged == changed.first().copied().unwrap_or(base) { Ok(()) } else { wrong() };
        }
        let is_removed = written.len() < changed.len();
        match merged {
            Some(merged) if merged.depth() > 0 && !is_removed => self.container(at, base, &written, merged),
            Some(merged) if merged.depth() > 0 || !written.contains(&merged) => wrong(),
            None if !is_removed => wrong(),
            _ => self.listed(at, base, &written),
        }
    }

    /// Every value that a side wrote must be in the conflict.
    fn listed(&mut self, at: &Pointer, base: Option<&Json>, written: &[&Json]) -> Result<(), String> {
        self.disputed.push(at.clone());
        let conflict = self
            .conflicts
            .iter()
            .find(|conflict| conflict.pointer == *at)
            .ok_or(format!("no conflict at {at}"))?;
        let known: BTreeSet<_> =
            conflict.values.iter().flat_map(|value| &value.value).chain(base).flat_map(leaves).collect();
        match written.iter().flat_map(|side| leaves(side)).find(|leaf| !known.contains(leaf)) {
            Some(lost) => Err(format!("{lost} is lost at {at}")),
            None => Ok(()),
        }
    }
}

#[test]
fn the_oracle_rejects_the_merges_of_plain_automerge() {
    for [base, one, other, merged] in [
        [r#"["x"]"#, r#"["x","y"]"#, r#"["x","y"]"#, r#"["x","y","y"]"#],
        [r#"{"$text":"v 1"}"#, r#"{"$text":"v 2"}"#, r#"{"$text":"v 3"}"#, r#"{"$text":"v 23"}"#],
        [r#"[{"name":1}]"#, r#"[{"name":2}]"#, r#"[{"name":1,"a":3}]"#, r#"[{"name":2,"a":3}]"#],
        [r#"{"$text":"a\nb\nc"}"#, r#"{"$text":"a\nx\nb\nc"}"#, r#"{"$text":"c"}"#, r#"{"$text":"c"}"#],
        [r#"[{"name":1}]"#, "[]", r#"[{"name":1,"a":3}]"#, "[]"],
        [r#"{"a":1,"b":1}"#, r#"{"a":2,"b":1}"#, r#"{"a":1,"b":2}"#, r#"{"a":1,"b":2}"#],
    ] {
        let [base, one, other, merged] =
            [base, one, other, merged].map(|value| super::json(&format!(r#"{{"v":{value}}}"#)));
        assert!(Oracle::judge(&base, &[one, other], &merged, &[]).is_err(), "{}", merged.to_text());
    }
}
