//! Every pair of one or two small edits of a text with similar lines, judged only by values.
//!
//! Random lines rarely coincide, and it takes equal or similar lines to confuse the search for copies.

use std::collections::BTreeSet;

use starling_crdt::document::{Edit, Json};

use super::lines::{count, is_ungarbled, set, texts, three_way};
use super::{Node, heal, is_exhaustive, pointer};

const LINES: [&str; 4] = ["p 80;", "p 4 s;", "p 8080;", "r;"];

type Lines = Vec<&'static str>;

/// The results of inserting, replacing or removing one line. No line occurs twice.
fn edited(lines: &Lines, pool: &[&'static str]) -> Vec<Lines> {
    let ranges = (0..=lines.len()).flat_map(|at| [at..at, at..lines.len().min(at + 1)]);
    let unused = pool.iter().filter(|line| !lines.contains(line)).map(|line| vec![*line]).chain([Vec::new()]);
    let all = ranges.flat_map(|range| {
        unused.clone().map(move |new| [&lines[..range.start], &new, &lines[range.end..]].concat())
    });
    BTreeSet::from_iter(all.filter(|new| new != lines)).into_iter().collect()
}

/// The versions that one side writes: one or two edits, in one write or in two.
fn histories(base: &Lines, pool: &[&'static str]) -> BTreeSet<Vec<Lines>> {
    let mut all = BTreeSet::new();
    for first in edited(base, pool) {
        for second in edited(&first, pool) {
            all.extend([vec![first.clone()], vec![second.clone()], vec![first.clone(), second]]);
        }
    }
    all
}

/// Returns true if a text has `line` and another line of the base in the opposite order.
fn has_moved(base: &str, text: &str, line: &str) -> bool {
    let position = |text: &str, line: &str| text.lines().position(|other| other == line);
    let precedes = |text, other| Some(position(text, line)? < position(text, other)?);
    base.lines()
        .any(|other| precedes(base, other).zip(precedes(text, other)).is_some_and(|(old, new)| old != new))
}

/// Names the fault of a merge, if it has one. `found` are the shown text and the hidden ones.
fn fault(base: &str, sides: [&str; 2], found: &[String]) -> Option<&'static str> {
    let shown = found[0].as_str();
    let holders = |line| sides.iter().map(|side| count(side, line)).sum::<usize>();
    let mut lines = LINES.into_iter().chain([""]);
    let is_owed = |line| holders(line) > count(base, line);
    if found.len() > 1 {
        let is_lost = |line| is_owed(line) && found.iter().all(|text| count(text, line) == 0);
        let is_garbled = !found.iter().all(|text| is_ungarbled(text, &sides));
        return lines.any(is_lost).then_some("lost").or(is_garbled.then_some("garbled"));
    }
    let only_edit = (0..2).find(|side| [base, sides[*side]].contains(&sides[1 - side]));
    // As in git, a moved line is a new one, which stays even if the other side removed the old one.
    let is_moved =
        |line| has_moved(base, shown, line) && sides.iter().any(|side| has_moved(base, side, line));
    let is_miscounted = |line| match line {
        // A blank line separates blocks, so each side may keep its own.
        "" => !(usize::from(is_owed(line))..=holders(line)).contains(&count(shown, line)),
        _ => count(shown, line) != usize::from(is_owed(line) || is_moved(line)),
    };
    if !is_ungarbled(shown, &sides) {
        Some("garbled and unlisted")
    } else if three_way(base, sides).as_deref() == Some(shown) {
        // Like git, a merge keeps equal lines that were added on both sides of an unchanged one.
        None
    } else if lines.any(is_miscounted) {
        Some("wrong lines")
    } else {
        only_edit.is_some_and(|side| sides[side] != shown).then_some("wrong order")
    }
}

fn check_all_pairs(lines: [&'static str; 4], frame: fn(&Lines) -> String) {
    let bounds: &[_] = if is_exhaustive() { &[(1, 4), (2, 3)] } else { &[(1, 3)] };
    let mut wrong = Vec::new();
    for &(length, pool) in bounds {
        let base = lines[..length].to_vec();
        let mut start = [1, 2].map(Node::new);
        set(&mut start[0], &frame(&base));
        heal(&mut start);
        let histories = Vec::from_iter(
            histories(&base, &lines[..pool])
                .iter()
                .map(|versions| Vec::from_iter(versions.iter().map(frame))),
        );
        let [left, right] = start.map(|node| {
            Vec::from_iter(histories.iter().map(|versions| {
                let mut node = node.clone();
                versions.iter().for_each(|text| set(&mut node, text));
                (versions, node)
            }))
        });
        for (ours, node) in &left {
            for (theirs, other) in &right {
                let mut node = node.clone();
                node.receive(&other.log);
                let found = texts(&node);
                let sides = [ours, theirs].map(|versions| versions[versions.len() - 1].as_str());
                wrong.extend(
                    fault(&frame(&base), sides, &found)
                        .map(|fault| format!("{fault}: {ours:?} and {theirs:?} give {found:?}")),
                );
                if is_exhaustive() {
                    set(&mut node, &format!("first\n{}", found[0]));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{} wrong merges:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn edits_between_other_lines_merge_or_are_listed() {
    check_all_pairs(LINES, |lines| [&["top"], &lines[..], &["end\n"]].concat().join("\n"));
}

#[test]
fn edits_without_a_final_newline_merge_or_are_listed() {
    check_all_pairs(LINES, |lines| [&["top"], &lines[..]].concat().join("\n"));
}

#[test]
fn edits_that_add_a_blank_line_merge_or_are_listed() {
    let lines = [LINES[0], LINES[1], "", LINES[2]];
    check_all_pairs(lines, |lines| [&["top"], &lines[..], &["end\n"]].concat().join("\n"));
}

#[test]
fn edits_that_add_a_blank_line_or_a_final_newline_merge_or_are_listed() {
    let lines = [LINES[0], LINES[1], "", LINES[2]];
    check_all_pairs(lines, |lines| [&["top"], &lines[..]].concat().join("\n"));
}

#[test]
fn the_oracle_sees_joined_and_missing_lines() {
    let sides = ["p 4 s;\n", "p 4 s;\np 8080;\n"];
    let judge = |shown: &str| fault("p 80;\n", sides, &[shown.to_owned()]);
    assert_eq!(judge("p 8080;p 4 s;\n\n"), Some("garbled and unlisted"));
    assert_eq!(sides.map(judge), [Some("wrong lines"), None]);
}

#[test]
fn the_oracle_accepts_a_removed_line_only_where_the_other_side_moved_it() {
    let [base, moved] = ["p 80;\nr;\n", "r;\np 80;\n"];
    let judge = |other, shown: &str| fault(base, ["p 80;\n", other], &[shown.to_owned()]);
    assert_eq!(judge(moved, moved), None);
    assert_eq!([judge(moved, base), judge(base, moved)], [Some("wrong lines"); 2]);
}

#[test]
fn removing_a_last_line_without_a_newline_leaves_whole_lines() {
    let base = "top\np 80;\np 4 s;";
    let cases: [[&[&str]; 2]; 2] = [
        [&["top\np 80;"], &["top\np 4 s;", "top\np 4 s;\np 8080;"]],
        [&["top\np 80;", "top\np 80;\np 8080;"], &["top\np 8080;\np 4 s;", "top\np 8080;\np 80;"]],
    ];
    for histories in cases.into_iter().flat_map(|[one, other]| [[one, other], [other, one]]) {
        let mut nodes = super::lines::merge([1, 2].map(Node::new), base, [base; 2]);
        for (node, versions) in nodes.iter_mut().zip(histories) {
            versions.iter().for_each(|text| set(node, text));
        }
        heal(&mut nodes);
        let found = texts(&nodes[0]);
        let sides = histories.map(|versions| versions[versions.len() - 1]);
        assert_eq!(fault(base, sides, &found), None, "{histories:?} give {found:?}");
        assert!(sides.iter().all(|side| found.iter().any(|text| text == side)), "{found:?}");
    }
}

#[test]
fn concurrent_resolves_conflict_only_if_they_differ() {
    for sides in [["a\nn 1\nz\n", "a\nn 2\nz\n"], ["a\nz\n", "a\nn 2\nz\n"], ["a\nn\nx\nz\n", "a\nn\ny\nz\n"]]
    {
        let start = super::lines::merge([1, 2].map(Node::new), "a\nn\nz\n", sides);
        let choices = texts(&start[0]);
        for chosen in choices.iter().flat_map(|one| choices.iter().map(move |other| [one, other])) {
            let mut nodes = start.clone();
            for (node, text) in nodes.iter_mut().zip(chosen) {
                node.edit(&Edit::Resolve { pointer: pointer("/t"), value: Some(Json::Text(text.clone())) });
            }
            heal(&mut nodes);
            let found = texts(&nodes[0]);
            assert!(chosen.iter().all(|text| found.contains(text)), "{chosen:?} give {found:?}");
            assert_eq!(found.len() > 1, chosen[0] != chosen[1], "{chosen:?} give {found:?}");
            nodes[0].check_conflicts();
        }
    }
}

#[test]
fn only_a_resolve_writes_a_merged_text_anew_and_only_once() {
    let text = |ends: [u8; 2]| format!("{}\n{}{}\n", ends[0], "line\n".repeat(300), ends[1]);
    let [mut node, _] =
        super::lines::merge([1, 2].map(Node::new), &text([0, 0]), [&text([1, 0]), &text([0, 1])]);
    let objects = node.document.objects();
    set(&mut node, &text([2, 2]));
    assert_eq!(node.document.objects(), objects);
    for _ in 0..2 {
        node.run("resolve /t");
        assert_eq!(node.document.objects(), objects + 1);
        assert_eq!(texts(&node), [text([2, 2])]);
    }
}
