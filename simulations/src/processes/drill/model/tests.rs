use serde_json::{Value, json};

use super::*;

fn inc(by: i64) -> Edit {
    Edit::Add(Place::Counter, Atom::Amount(by))
}

fn set(place: Place, atom: Atom) -> Edit {
    Edit::Set(vec![(place, Some(atom))])
}

fn name(number: u64) -> Edit {
    set(Place::Name, Atom::token(number))
}

fn tea() -> Edit {
    Edit::Add(Place::List, Atom::Word("tea".into()))
}

fn after(log: &mut Log, mut version: Version, edits: &[Edit]) -> Version {
    for edit in edits {
        log.write(&mut version, edit.clone());
    }
    version
}

/// The properties that a merge violates if it shows `shown` (null if absent) and lists `conflicts`.
fn judge(edits: [&[Edit]; 3], excused: &[usize], shown: &Value, conflicts: &[(&str, Value)]) -> Vec<u32> {
    let mut log = Log::default();
    let start = after(&mut log, Version::default(), edits[0]);
    let [one, other] = [edits[1], edits[2]].map(|edits| after(&mut log, start.clone(), edits));
    let conflicts = conflicts.iter().map(|(at, value)| ((*at).to_owned(), Content::at(at, value))).collect();
    let evidence = Evidence { shown: shown.is_object().then(|| Content::of(shown)), conflicts };
    let (merged, faults) = log.merge([&one, &other], &excused.iter().copied().collect(), &evidence);
    assert_eq!(merged.content(), evidence.shown, "the drill goes on from what it was shown");
    faults.into_iter().map(|(property, _)| property.number()).collect()
}

#[test]
fn counters_add_up_also_after_a_deletion() {
    let edits: [&[Edit]; 3] = [&[inc(40), Edit::Delete], &[inc(5)], &[inc(2)]];
    let count = |count: i64| judge(edits, &[], &json!({ "count": count }), &[]);
    assert_eq!([count(7), count(5), count(47)], [vec![], vec![31], vec![31]]);
    let excuse = [("/count", json!(2))];
    assert_eq!(judge(edits, &[], &json!({ "count": 5 }), &excuse), [31]);
}

#[test]
fn equal_elements_each_count_once() {
    let list = |length: usize| {
        judge(
            [&[name(1)], &[tea()], &[tea()]],
            &[],
            &json!({ "name": "value-00001", "list": vec!["tea"; length] }),
            &[],
        )
    };
    assert_eq!([list(2), list(1), list(3)], [vec![], vec![25], vec![29]]);
}

#[test]
fn an_element_that_an_undo_put_back_may_be_replaced_by_the_other_side() {
    let mut log = Log::default();
    let start = after(&mut log, Version::default(), &[tea()]);
    let mut undone = after(&mut log, start.clone(), &[Edit::Delete]);
    assert!(log.undo(&mut undone, 1));
    let written_again = after(&mut log, start.clone(), &[Edit::Delete, tea()]);
    let replaced = after(&mut log, start, &[set(Place::List, Atom::token(2))]);
    let shown = Some(Content::of(&json!({ "list": ["value-00002"] })));
    let evidence = Evidence { shown, conflicts: Vec::new() };
    let faults = [undone, written_again]
        .map(|side| log.merge([&side, &replaced], &BTreeSet::new(), &evidence).1.len());
    assert_eq!(faults, [0, 1]);
}

#[test]
fn the_loser_of_a_conflict_is_listed_or_in_quarantine() {
    let edits: [&[Edit]; 3] = [&[name(1)], &[name(2)], &[name(3)]];
    let shown = json!({ "name": "value-00003" });
    assert_eq!(judge(edits, &[], &shown, &[("/name", json!("value-00002"))]), [0; 0]);
    assert_eq!(judge(edits, &[1], &shown, &[]), [0; 0]);
    assert_eq!(judge(edits, &[], &shown, &[]), [25]);
    assert_eq!(judge(edits, &[1], &json!({ "name": "value-00002" }), &[]), [25]);
}

#[test]
fn a_deleted_document_returns_only_with_a_concurrent_edit() {
    let old = json!({ "name": "value-00001" });
    assert_eq!(judge([&[name(1)], &[], &[Edit::Delete]], &[], &old, &[]), [29]);
    assert_eq!(judge([&[name(1)], &[], &[Edit::Delete]], &[], &json!({}), &[]), [29]);
    let edits: [&[Edit]; 3] = [&[name(1)], &[inc(1)], &[Edit::Delete]];
    assert_eq!(judge(edits, &[], &json!({ "name": "value-00001", "count": 1 }), &[]), [0; 0]);
    assert_eq!(judge(edits, &[], &Value::Null, &[]), [31]);
}

#[test]
fn an_undo_subtracts_and_leaves_later_changes_alone() {
    let flag = |word: &str| set(Place::Flag, Atom::Word(word.into()));
    let rows = [
        (vec![inc(9), inc(5), inc(2)], "{count: 11}"),
        (vec![inc(9), inc(5), set(Place::Counter, Atom::Amount(40))], "{count: 40}"),
        (vec![inc(9), set(Place::Counter, Atom::Amount(40)), inc(2)], "{count: 11}"),
        (vec![flag("on"), flag("off"), flag("on"), flag("off")], "{flag: off}"),
        (vec![flag("on"), Edit::Delete], "{flag: on}"),
    ];
    for (edits, expected) in rows {
        let mut log = Log::default();
        let mut version = after(&mut log, Version::default(), &edits);
        for _repeat in 0..2 {
            assert!(log.undo(&mut version, 1), "{edits:?}");
            assert_eq!(version.content().unwrap_or_default().to_string(), expected, "{edits:?}");
        }
    }
}

#[test]
fn different_undos_add_up_and_the_same_undo_counts_once() {
    for (targets, count) in [([1, 2], 100), ([1, 1], 105)] {
        let mut log = Log::default();
        let start = after(&mut log, Version::default(), &[inc(100), inc(5), inc(5)]);
        let sides = targets.map(|target| {
            let mut version = start.clone();
            log.undo(&mut version, target);
            version
        });
        let evidence =
            Evidence { shown: Some(Content::of(&json!({ "count": count }))), conflicts: Vec::new() };
        assert_eq!(log.merge(sides.each_ref(), &BTreeSet::new(), &evidence).1, []);
    }
}

#[test]
fn an_undo_does_not_subtract_an_increment_that_the_other_side_discarded() {
    let removal = Edit::Set(vec![(Place::Counter, None)]);
    for repair in [vec![removal, inc(2)], vec![set(Place::Counter, Atom::Amount(2))]] {
        let mut log = Log::default();
        let start = after(&mut log, Version::default(), &[inc(100), inc(5)]);
        let mut undone = start.clone();
        assert!(log.undo(&mut undone, 1));
        let repaired = after(&mut log, start, &repair);
        let is_right = |log: &Log, count: i64| {
            let shown = Some(Content::of(&json!({ "count": count })));
            let evidence = Evidence { shown, conflicts: Vec::new() };
            log.clone().merge([&undone, &repaired], &BTreeSet::new(), &evidence).1.is_empty()
        };
        assert_eq!([2, -3].map(|count| is_right(&log, count)), [true, false]);
        log.force(&[2].into());
        assert_eq!([2, -3].map(|count| is_right(&log, count)), [false, true]);
    }
}

#[test]
fn undoing_a_removal_brings_back_the_increments_that_it_hid() {
    let mut log = Log::default();
    let start = after(&mut log, Version::default(), &[inc(100)]);
    let removed = after(&mut log, start.clone(), &[Edit::Set(vec![(Place::Counter, None)])]);
    let counted = after(&mut log, start, &[inc(-2)]);
    let evidence = Evidence { shown: removed.content(), conflicts: Vec::new() };
    let (merged, _) = log.merge([&removed, &counted], &BTreeSet::new(), &evidence);
    let is_right =
        |count: i64| log.undo_fault(&merged, 1, Some(&Content::of(&json!({ "count": count })))).is_none();
    assert_eq!([98, 96, 100, 102].map(is_right), [true, false, false, false]);
}

#[test]
fn undoing_a_removal_counts_a_new_hosts_increment_once() {
    let mut log = Log::default();
    let removed = after(&mut log, Version::default(), &[inc(100), Edit::Set(vec![(Place::Counter, None)])]);
    let created = after(&mut log, Version::default(), &[inc(5)]);
    let evidence = Evidence { shown: created.content(), conflicts: Vec::new() };
    let (merged, _) = log.merge([&removed, &created], &BTreeSet::new(), &evidence);
    let is_right =
        |count: i64| log.undo_fault(&merged, 1, Some(&Content::of(&json!({ "count": count })))).is_none();
    assert_eq!([105, 100, 110].map(is_right), [true, false, false]);
}

#[test]
fn a_listed_edit_excuses_no_other() {
    let edits: [&[Edit]; 3] = [&[name(1)], &[name(2), inc(5)], &[name(3)]];
    let count = |count: i64| judge(edits, &[1], &json!({ "name": "value-00003", "count": count }), &[]);
    assert_eq!([count(5), count(0)], [vec![], vec![31]]);
}

#[test]
fn only_an_edit_that_meets_a_replacement_needs_a_person_or_is_overwritten() {
    let mut log = Log::default();
    let start = after(&mut log, Version::default(), &[name(1)]);
    after(&mut log, start.clone(), &[inc(7), name(2)]);
    let mut away = after(&mut log, start, &[name(3), inc(2)]);
    assert_eq!([3, 4].map(|number| log.is_harmless(number, &(1..=4).collect())), [false, true]);
    log.undo(&mut away, 4);
    assert_eq!(log.overwritten(&(3..=5).collect(), &(1..=5).collect()), [2].into());
}

#[test]
fn only_the_appends_of_one_host_have_an_order() {
    let mut log = Log::default();
    after(&mut log, Version::default(), &[1, 2].map(|number| Edit::Add(Place::List, Atom::token(number))));
    assert_eq!(log.check_order(&json!({ "list": ["value-00001", "value-00002"] }), |_| Some(0)), Ok(1));
    let reversed = json!({ "list": ["value-00002", "value-00001"] });
    assert!(log.check_order(&reversed, |_| Some(0)).is_err());
    assert_eq!(log.check_order(&reversed, Some), Ok(0));
}

#[test]
fn an_undo_with_an_open_result_still_has_limits() {
    let mut log = Log::default();
    let version = after(&mut log, Version::default(), &[name(1), inc(9), inc(5)]);
    let is_wrong = |name: &str, count: i64| {
        log.undo_fault(&version, 2, Some(&Content::of(&json!({ "name": name, "count": count })))).is_some()
    };
    assert_eq!([14, 9, 4].map(|count| is_wrong("value-00001", count)), [false, false, true]);
    assert!(is_wrong("", 9));
}

#[test]
fn the_later_stamped_value_is_shown_and_the_earlier_one_outlasts_its_copy() {
    let flag = |word: &str| set(Place::Flag, Atom::Word(word.into()));
    let mut log = Log::default();
    let start = after(&mut log, Version::default(), &[flag("on")]);
    let earlier = after(&mut log, start.clone(), &[flag("off")]);
    let later = after(&mut log, start, &[flag("off"), flag("on")]);
    for (shown, listed, history, is_stamped, is_right) in [
        ("on", &["on", "off"][..], History::Whole, true, true),
        ("off", &["off", "on"][..], History::Whole, true, false),
        ("off", &["off", "on"][..], History::Pruned, true, false),
        ("off", &["off", "on"][..], History::Whole, false, true),
        ("on", &[][..], History::Whole, true, false),
        ("on", &[][..], History::Pruned, true, true),
    ] {
        let conflicts =
            listed.iter().map(|word: &&str| ("/flag".to_owned(), Content::at("/flag", &json!(word))));
        let evidence =
            Evidence { shown: Some(Content::of(&json!({ "flag": shown }))), conflicts: conflicts.collect() };
        let fault = log.wrong_winner([&later, &earlier], history, |_| is_stamped, &evidence);
        assert_eq!(fault.is_none(), is_right, "{shown} with {listed:?}");
    }
}
