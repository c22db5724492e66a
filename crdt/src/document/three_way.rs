//! Three-way merge of JSON values: applies the difference between two versions to a third.
//!
//! The difference leads `from` one version `to` another, and is applied `onto` the third. Where `onto` has changed the
//! same place differently, it keeps its value and the place is reported as a *clash*. Maps merge by field, lists by
//! element (see `record`) and texts by word. Counters add up.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::diff::Hunk;
use super::write::{list_hunks, text_hunks};
use super::{Json, Pointer, record};

/// Applies the difference between `from` and `to` to `onto`, and adds the places that clash to `clashes`. `None` is an
/// absent value.
pub(crate) fn apply_difference(
    from: Option<&Json>,
    to: Option<&Json>,
    onto: Option<&Json>,
    clashes: &mut BTreeSet<Pointer>,
) -> Option<Json> {
    Merger { clashes, overwrites: false }.value(&Pointer::root(), from, to, onto)
}

/// Like [`apply_difference`], but the difference wins where both have changed one value. Only missing elements of lists
/// and texts clash.
pub(super) fn overwrite_with_difference(
    from: &Json,
    to: &Json,
    onto: &Json,
    clashes: &mut BTreeSet<Pointer>,
) -> Option<Json> {
    Merger { clashes, overwrites: true }.value(&Pointer::root(), Some(from), Some(to), Some(onto))
}

struct Merger<'a> {
    clashes: &'a mut BTreeSet<Pointer>,
    overwrites: bool,
}

impl Merger<'_> {
    /// Recursion is bounded by the document depth limit.
    fn value(
        &mut self,
        at: &Pointer,
        from: Option<&Json>,
        to: Option<&Json>,
        onto: Option<&Json>,
    ) -> Option<Json> {
        if from == to {
            return onto.cloned();
        }
        if from == onto {
            return to.cloned();
        }
        let merged = match (from, to, onto) {
            (Some(Json::Counter(from)), Some(Json::Counter(to)), Some(Json::Counter(onto))) => {
                to.checked_sub(*from).and_then(|step| onto.checked_add(step)).map(Json::Counter)
            }
            (Some(Json::Map(from)), Some(Json::Map(to)), Some(Json::Map(onto))) => {
                let keys: BTreeSet<&String> = from.keys().chain(to.keys()).chain(onto.keys()).collect();
                let members = keys.into_iter().filter_map(|key| {
                    Some((
                        key.clone(),
                        self.value(&at.child(key), from.get(key), to.get(key), onto.get(key))?,
                    ))
                });
                Some(Json::Map(members.collect()))
            }
            _ if to == onto => return onto.cloned(),
            (Some(Json::List(from)), Some(Json::List(to)), Some(Json::List(onto))) => {
                Some(Json::List(self.list(at, from, to, onto)))
            }
            (Some(Json::Text(from)), Some(Json::Text(to)), Some(Json::Text(onto))) => {
                Some(Json::Text(self.text(at, [from, to, onto].map(|text| text.chars().collect()))))
            }
            _ if self.overwrites => return to.cloned(),
            _ => None,
        };
        merged.or_else(|| {
            self.clashes.insert(at.clone());
            onto.cloned()
        })
    }

    fn list(&mut self, at: &Pointer, from: &[Json], to: &[Json], onto: &[Json]) -> Vec<Json> {
        let ([from_keys, to_keys], [base_keys, onto_keys]) =
            (record::keys([from, to]), record::keys([from, onto]));
        let hunks = list_hunks(&from_keys, &to_keys);
        let (in_to, in_onto) = (
            Alignment::new(&hunks, from.len(), to.len()),
            Alignment::new(&list_hunks(&base_keys, &onto_keys), from.len(), onto.len()),
        );
        let mut result: Vec<Option<Json>> = onto.iter().cloned().map(Some).collect();
        for (old, element) in from.iter().enumerate() {
            match (in_to.positions[old].map(|new| &to[new]), in_onto.positions[old]) {
                (Some(wanted), Some(now)) => {
                    result[now] =
                        self.value(&at.child(now.to_string()), Some(element), Some(wanted), Some(&onto[now]));
                }
                (Some(wanted), None) if wanted != element => drop(self.clashes.insert(at.clone())),
                _ => {}
            }
        }
        // Remove first, because a record is inserted only if the list does not have it any more.
        let (mut additions, mut kept_keys) = (Vec::new(), BTreeSet::new());
        for Hunk { old, new } in hunks.into_iter().flat_map(pair_elements) {
            let gap = in_onto.gap(&old);
            let is_intact = |old: usize| in_onto.positions[old].filter(|now| onto[*now] == from[old]);
            let touched = Vec::from_iter(old.clone().filter(|old| is_intact(*old).is_none()));
            kept_keys.extend(touched.iter().map(|old| from_keys[*old]));
            if touched.is_empty() || new.is_empty() {
                old.clone().filter_map(is_intact).for_each(|now| result[now] = None);
                additions.push((
                    old.clone().find_map(is_intact).unwrap_or(gap.start),
                    gap.clone(),
                    new.clone(),
                ));
            }
            let is_applied = match new.is_empty() {
                true => gap.len() + touched.len() == old.len(),
                false => to[new].iter().all(|wanted| onto[gap.clone()].contains(wanted)),
            };
            if let Some(first) = touched.first().filter(|_| !is_applied) {
                let now = in_onto.positions[*first].or((gap.len() == 1).then_some(gap.start));
                self.clashes.insert(now.map_or_else(|| at.clone(), |now| at.child(now.to_string())));
            }
        }
        let names: BTreeMap<u64, usize> =
            (0..onto.len()).filter_map(|now| Some((record::name(result[now].as_ref()?)?, now))).collect();
        let wanted_names: BTreeSet<u64> =
            in_to.positions.iter().flatten().filter_map(|new| record::name(&to[*new])).collect();
        let mut added =
            &BTreeSet::from_iter(0..onto.len()) - &in_onto.positions.iter().flatten().copied().collect();
        let mut insertions: BTreeMap<usize, Vec<Json>> = BTreeMap::new();
        for (mut position, gap, new) in additions {
            for (wanted, key) in to[new.clone()].iter().zip(&to_keys[new]) {
                let twin = record::name(wanted)
                    .filter(|name| !wanted_names.contains(name))
                    .and_then(|name| names.get(&name));
                if let Some(now) = added.range(gap.clone()).copied().find(|now| onto[*now] == *wanted) {
                    added.remove(&now);
                    position = position.max(now + 1);
                } else if let Some(now) = twin {
                    self.clashes.extend((onto[*now] != *wanted).then(|| at.child(now.to_string())));
                } else if kept_keys.contains(key) {
                    // The difference moves an element that `onto` has changed or removed.
                    self.clashes.insert(at.clone());
                } else {
                    insertions.entry(position).or_default().push(wanted.clone());
                }
            }
        }
        let slots = result.into_iter().chain([None]).enumerate();
        slots
            .flat_map(|(now, element)| insertions.remove(&now).into_iter().flatten().chain(element))
            .collect()
    }

    fn text(&mut self, at: &Pointer, [from, to, mut onto]: [Vec<char>; 3]) -> String {
        let in_onto = Alignment::new(&text_hunks(&from, &onto), from.len(), onto.len());
        let (present, mut end) = (onto.clone(), onto.len());
        // Work backwards, so that earlier positions stay valid.
        for Hunk { old, new } in text_hunks(&from, &to).into_iter().rev() {
            let gap = in_onto.gap(&old);
            if present[gap.clone()] == to[new.clone()] {
                continue;
            }
            let start = in_onto.positions[old.clone()].first().map_or(Some(gap.start), |first| *first);
            let is_intact = |start: &usize| {
                start + old.len() <= end
                    && old.clone().zip(*start..).all(|(old, now)| in_onto.positions[old] == Some(now))
            };
            // An insertion needs a neighbour, or it would land in a passage that was rewritten.
            let is_anchored = !old.is_empty()
                || old.start == 0
                || old.end == from.len()
                || in_onto.positions[old.start - 1..=old.end].iter().any(Option::is_some);
            match start.filter(|start| is_anchored && is_intact(start)) {
                Some(start) => {
                    onto.splice(start..start + old.len(), to[new].iter().copied());
                    end = start;
                }
                None => drop(self.clashes.insert(at.clone())),
            }
        }
        onto.into_iter().collect()
    }
}

/// Splits a hunk that replaces elements one for one, so that each can clash on its own.
fn pair_elements(hunk: Hunk) -> Vec<Hunk> {
    if hunk.old.len() != hunk.new.len() {
        return vec![hunk];
    }
    hunk.old.zip(hunk.new).map(|(old, new)| Hunk { old: old..old + 1, new: new..new + 1 }).collect()
}

/// The positions of an old sequence's elements in a new one.
pub(super) struct Alignment {
    /// `None` for an element that was removed or replaced.
    pub(super) positions: Vec<Option<usize>>,
    new_length: usize,
}

impl Alignment {
    pub(super) fn new(hunks: &[Hunk], old_length: usize, new_length: usize) -> Self {
        let (mut positions, mut next) = (Vec::with_capacity(old_length), 0);
        for Hunk { old, new } in hunks {
            positions.extend((next..next + old.start - positions.len()).map(Some));
            positions.resize(old.end, None);
            next = new.end;
        }
        positions.extend((next..new_length).map(Some));
        Self { positions, new_length }
    }

    /// The new positions between the nearest remaining neighbours of a range of old elements.
    pub(super) fn gap(&self, old: &Range<usize>) -> Range<usize> {
        let start = self.positions[..old.start].iter().rev().flatten().next().map_or(0, |before| before + 1);
        start..self.positions[old.end..].iter().flatten().next().copied().unwrap_or(self.new_length)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn merge(from: &Json, to: &Json, onto: &Json) -> (Option<Json>, BTreeSet<Pointer>) {
        let mut clashes = BTreeSet::new();
        (apply_difference(Some(from), Some(to), Some(onto), &mut clashes), clashes)
    }

    #[test]
    fn differences_apply_unless_the_same_place_has_changed() {
        // From, to, onto, the result and its clashes. `-` is an absent value.
        let rows = r#"
            {"a":2,"b":1} | {"a":1,"b":1} | {"a":2,"b":5} | {"a":1,"b":5} |
            {"a":2,"b":2} | {"a":1,"b":1} | {"a":3,"b":2} | {"a":3,"b":1} | '/a'
            {"a":2} | {"a":1} | {"a":1,"c":1} | {"a":1,"c":1} |
            {"a":2} | {"a":1} | {} | {} | '/a'
            {"a":1} | - | {"a":1} | - |
            {"a":1} | - | {"a":1,"b":1} | {"a":1,"b":1} | ''
            - | {"a":1} | {"b":1} | {"b":1} | ''
            {"$counter":5} | {"$counter":3} | {"$counter":9} | {"$counter":7} |
            {"$counter":5} | {"$counter":3} | {"$counter":3} | {"$counter":1} |
            [1,2] | [1] | [0,1,2,3] | [0,1,3] |
            [1,3] | [1,2,3] | [0,1,3,4] | [0,1,2,3,4] |
            [1,3] | [1,2,3] | [1,2,3,4] | [1,2,3,4] |
            [1,2,3] | [1,3] | [1,3,4] | [1,3,4] |
            [1,2,3] | [1,3] | [1,9,3] | [1,9,3] | '/1'
            [1,5,6,4] | [1,2,3,4] | [1,5,9,4] | [1,2,9,4] | '/2'
            [{"id":1,"p":2}] | [{"id":1,"p":1}] | [{"id":0},{"id":1,"p":2,"q":1}] | [{"id":0},{"id":1,"p":1,"q":1}] |
            [{"id":1,"p":2}] | [{"id":1,"p":1}] | [{"id":2,"p":2}] | [{"id":2,"p":2}] | ''
            [{"id":1},{"id":2}] | [{"id":1}] | [{"id":1},{"id":2,"a":1}] | [{"id":1},{"id":2,"a":1}] | '/1'
            [7] | [{"id":1},7] | [7,{"id":1,"a":1}] | [7,{"id":1,"a":1}] | '/1'
            [2,3,1] | [1,2,3] | [2,3] | [2,3] | ''
            {"$text":"a x c"} | {"$text":"a b c"} | {"$text":"z a x c d"} | {"$text":"z a b c d"} |
            {"$text":"a x y"} | {"$text":"a b c"} | {"$text":"a x w"} | {"$text":"a b w"} | ''
            {"$text":"a\nc\n"} | {"$text":"a\nb\nc\n"} | {"$text":"a\nc\nd\n"} | {"$text":"a\nb\nc\nd\n"} |"#;
        for row in rows.lines().skip(1) {
            let cells = Vec::from_iter(row.split('|').map(str::trim));
            let [from, to, onto, wanted] = [0, 1, 2, 3].map(|cell| Json::parse(cells[cell]).ok());
            let mut clashes = BTreeSet::new();
            let merged = apply_difference(from.as_ref(), to.as_ref(), onto.as_ref(), &mut clashes);
            let clashes = Vec::from_iter(clashes.iter().map(|pointer| format!("'{pointer}'"))).join(" ");
            assert_eq!((merged, clashes.as_str()), (wanted, cells[4]), "{row}");
        }
    }

    fn sequences() -> impl Strategy<Value = [Vec<i64>; 3]> {
        proptest::array::uniform3(proptest::collection::btree_set(0_i64..12, 0..8).prop_map(Vec::from_iter))
    }

    proptest! {
        #[test]
        fn a_list_merge_keeps_what_only_one_side_added_and_invents_nothing([from, to, onto] in sequences()) {
            let list = |items: &[i64]| Json::List(items.iter().copied().map(Json::Integer).collect());
            let (Some(Json::List(merged)), clashes) = merge(&list(&from), &list(&to), &list(&onto)) else {
                panic!("not a list");
            };
            for number in 0..12 {
                let [in_from, in_to, in_onto] = [&from, &to, &onto].map(|items| items.contains(&number));
                let is_merged = merged.contains(&Json::Integer(number));
                prop_assert!(is_merged || !in_onto || in_from, "{number} of the third version is lost");
                prop_assert!(is_merged || !in_to || in_from || !clashes.is_empty(), "{number} is silently left out");
                prop_assert!(!is_merged || in_to || in_onto, "{number} is in neither version");
            }
        }

        #[test]
        fn a_text_merge_keeps_the_words_that_the_third_version_added([from, to, onto] in sequences()) {
            let text = |words: &[i64]| Json::Text(words.iter().map(|word| format!("w{word}x ")).collect());
            let (Some(Json::Text(merged)), _) = merge(&text(&from), &text(&to), &text(&onto)) else {
                panic!("not a text");
            };
            for word in onto.iter().filter(|word| !from.contains(word)) {
                prop_assert!(merged.contains(&format!("w{word}x")), "{merged}");
            }
        }
    }
}
