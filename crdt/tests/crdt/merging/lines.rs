//! Whole-value writes of texts, judged by a line-based three-way merge.

use std::collections::BTreeSet;
use std::ops::Range;

use starling_crdt::document::changed_lines;
use starling_crdt::document::{Annotation, Edit, Json};
use starling_testkit::draws::Draws;

use super::fleet::Fleet;
use super::random::for_seeds;
use super::{Node, command, heal, pointer};
use crate::retention::{load_store, save_store};

pub(super) fn set(node: &mut Node, text: &str) {
    node.put(&Json::Map([("t".to_owned(), Json::Text(text.to_owned()))].into()));
}

/// The shown text, and then the hidden ones.
pub(super) fn texts(node: &Node) -> Vec<String> {
    let shown = node.document.read(Some(&pointer("/t")), None).ok();
    let hidden =
        node.conflicts().into_iter().flat_map(|conflict| conflict.values).skip(1).map(|listed| listed.value);
    let text = |value| if let Some(Json::Text(text)) = value { text } else { panic!("no text: {value:?}") };
    [shown].into_iter().chain(hidden).map(text).collect()
}

pub(super) fn merge<const N: usize>(mut nodes: [Node; N], base: &str, sides: [&str; N]) -> [Node; N] {
    set(&mut nodes[0], base);
    heal(&mut nodes);
    nodes.iter_mut().zip(sides).for_each(|(node, side)| set(node, side));
    heal(&mut nodes);
    nodes
}

fn lines(text: &str) -> Vec<&str> {
    text.split_inclusive('\n').collect()
}

/// Merges as diff3 does. `None` if different hunks overlap or touch.
pub(super) fn three_way(base: &str, sides: [&str; 2]) -> Option<String> {
    let base = lines(base);
    let mut hunks = Vec::<(Range<usize>, String)>::new();
    for side in sides.map(lines) {
        hunks.extend(changed_lines(&base, &side).into_iter().map(|[old, new]| (old, side[new].concat())));
    }
    hunks.sort_by_key(|(old, _)| old.start);
    hunks.dedup();
    hunks.windows(2).all(|pair| pair[0].0.end < pair[1].0.start).then(|| {
        let mut merged = base.clone();
        hunks.iter().rev().for_each(|(old, new)| _ = merged.splice(old.clone(), [new.as_str()]));
        merged.concat()
    })
}

fn draw_line(draws: &mut Draws) -> String {
    match draws.below(9) {
        repeated @ 0..3 => ["", "}", "  gzip on;"][repeated].to_owned(),
        _ => format!("k{:x} = {}", draws.below(1 << 24), draws.below(100)),
    }
}

/// A file and versions of it, which share some of their edits.
fn draw_files<const N: usize>(draws: &mut Draws) -> (String, [String; N]) {
    let base = Vec::from_iter((0..1 + draws.below(14)).map(|_| draw_line(draws)));
    let edits = Vec::from_iter((0..5).map(|_| {
        let at = draws.below(base.len());
        let new = Vec::from_iter((0..1 + draws.below(3)).map(|_| draw_line(draws)));
        match draws.below(6) {
            0 => (at..at + 1, vec![format!("# {}", base[at])]),
            1 => (at..at + 1, vec![format!("{} v{}", base[at], draws.below(1 << 20))]),
            2 => (at..base.len().min(at + 1 + draws.below(3)), Vec::new()),
            3 => (at..base.len().min(at + 1 + draws.below(3)), new),
            _ => (at..at + 1, [&base[at..=at], &new].concat()),
        }
    }));
    let newline = ["\n", "\n", "\r\n"][draws.below(3)];
    let is_terminated = draws.below(3) > 0;
    let join =
        |lines: &[String], is_terminated| lines.join(newline) + if is_terminated { newline } else { "" };
    let sides = std::array::from_fn(|_| {
        let mut slots = Vec::from_iter(base.chunks(1).map(<[_]>::to_vec));
        for (range, new) in edits.iter().filter(|_| draws.below(3) == 0) {
            slots[range.clone()].fill(Vec::new());
            slots[range.start].clone_from(new);
        }
        join(&slots.concat(), is_terminated != (draws.below(10) == 0))
    });
    (join(&base, is_terminated), sides)
}

pub(super) fn count(text: &str, line: &str) -> usize {
    text.lines().filter(|other| other.trim_end() == line.trim_end()).count()
}

pub(super) fn is_ungarbled(text: &str, sides: &[&str]) -> bool {
    text.lines().all(|line| sides.iter().any(|side| count(side, line) > 0))
}

#[test]
fn texts_merge_as_diff3_does_or_list_a_conflict() {
    for_seeds(400, |draws| {
        let (base, sides) = draw_files::<2>(draws);
        let sides = sides.each_ref().map(String::as_str);
        let older = [0, 0, 1, 2][draws.below(4)];
        let nodes = merge(
            [1, 2].map(|actor| if actor <= older { Node::writing_words(actor) } else { Node::new(actor) }),
            &base,
            sides,
        );
        let texts = texts(&nodes[0]);
        let case = format!("{older} {base:?} {sides:?} gives {texts:?}");
        let unique =
            BTreeSet::from_iter(sides.iter().flat_map(|side| side.lines()).filter(|line| line.contains('k')));
        let is_doubled = |text: &str| unique.iter().any(|line| count(text, line) > 1);
        let clean = three_way(&base, sides);
        if let Some(clean) = clean.as_deref().filter(|clean| !is_doubled(clean)) {
            assert!(texts == [clean], "clean: {case}");
        }
        assert!(is_ungarbled(&texts[0], &sides) || (older > 0 && texts.len() > 1), "garbled: {case}");
        assert!(texts[1..].iter().all(|text| is_ungarbled(text, &sides)), "garbled choice: {case}");
        assert!(texts.len() > 1 || clean.is_some() || !is_doubled(&texts[0]), "doubled: {case}");
        for line in unique {
            let holders = sides.iter().filter(|side| count(side, line) > 0).count();
            let is_owed = holders > count(&base, line);
            assert!(!is_owed || texts.iter().any(|text| count(text, line) > 0), "lost {line}: {case}");
        }
        nodes[0].check_conflicts();
    });
}

#[test]
fn an_edit_stays_in_its_block_when_similar_blocks_come_and_go() {
    let file = |hosts: &[u8], secure: u8| {
        String::from_iter(hosts.iter().map(|host| {
            let (port, timeout) = if *host == secure { (443, 60) } else { (80, 30) };
            format!("server {{\n listen {port};\n name s{host};\n location / {{\n  timeout {timeout};\n }}\n gzip on;\n}}\n\n")
        }))
    };
    let before = [1, 2, 3, 4, 5, 6];
    for after in [&[1, 3, 4, 5, 6][..], &[1, 2, 9, 3, 4, 5, 6], &[1, 9, 2, 3, 4, 6], &[1, 3, 4, 9, 5, 6]] {
        for actors in [[1, 2], [2, 1]] {
            let nodes = merge(actors.map(Node::new), &file(&before, 0), [&file(after, 0), &file(&before, 3)]);
            assert_eq!(texts(&nodes[0]), [file(after, 3)], "{after:?}");
        }
    }
}

#[test]
fn three_writers_show_only_lines_that_one_of_them_had() {
    for_seeds(200, |draws| {
        let (base, sides) = draw_files::<3>(draws);
        let sides = sides.each_ref().map(String::as_str);
        let mut nodes = merge([1, 2, 3].map(Node::new), &base, sides);
        let before = texts(&nodes[0]);
        assert!(is_ungarbled(&before[0], &sides), "garbled: {base:?} {sides:?} gives {before:?}");
        set(&mut nodes[0], &format!("first\n{}", before[0]));
        assert_eq!(
            texts(&nodes[0]).len() > 1,
            before.len() > 1,
            "listed: {base:?} {sides:?} gives {before:?}"
        );
    });
}

#[test]
fn a_hidden_text_differs_only_in_the_disputed_lines_after_later_edits() {
    for new in [Node::new, Node::writing_words] {
        let sides = ["tls on\nport 81\nlog off\n", "tls off\nport 90\nlog on\n"];
        let [mut node, _] = merge([1, 2].map(new), "tls off\nport 80\nlog off\n", sides);
        let later = texts(&node)[0].replace("on\nport", "strict\nuser www\nport");
        set(&mut node, &later);
        let expected = [81, 90].map(|port| format!("tls strict\nuser www\nport {port}\nlog on\n"));
        assert_eq!(BTreeSet::from_iter(texts(&node)), expected.into());
    }
}

#[test]
fn overlapping_and_neighbouring_edits_keep_whole_lines() {
    // The base, both sides, the shown text and the hidden ones.
    for case in [
        "a=1/b=1/c=1/ | a=2/b=2/c=1/ | a=1/b=3/c=3/ | a=2/b=3/c=3/ | a=2/b=2/c=3/",
        "a/b/c/ | x/c/ | a/y/ | x/y/ | a/y/ | x/c/",
        "a=1/b=1 | a=1/b=2 | a=1/b=1/c=1 | a=1/b=2/c=1",
        "a=1/b=1 | a=2/b=1 | a=1 | a=2",
        "m {/ n 1/}/ | m {/ n 2/}/b {/ x/}/ | m {/ n 1/}/b {/ x/}/ | m {/ n 2/}/b {/ x/}/",
        " | s {/ a/}/ | s {/ b/}/ | s {/ b/}/s {/ a/}/ | s {/ b/}/ | s {/ a/}/",
        "a/ | a/k/x/ | a/k/y/ | a/k/y/x/ | a/k/y/ | a/k/x/",
        "s {/ a 1/}/z/ | z/ | s {/ a 2/}/z/ | z/ | s {/ a 2/}/z/",
    ] {
        let case = case.replace('/', "\n");
        let parts = Vec::from_iter(case.split(" | "));
        assert_eq!(texts(&merge([1, 2].map(Node::new), parts[0], [parts[1], parts[2]])[0]), parts[3..]);
    }
}

#[test]
fn words_are_merged_and_listed_in_a_long_line_and_in_a_spliced_text() {
    let long = |ends: [&str; 2]| format!("{} {}{}\n", ends[0], "word ".repeat(1_000), ends[1]);
    let nodes = merge([1, 2].map(Node::new), &long(["a", "b"]), [&long(["x", "b"]), &long(["a", "y"])]);
    assert_eq!(texts(&nodes[0]), [["x", "y"], ["a", "y"], ["x", "b"]].map(long));

    let mut nodes = merge([1, 2].map(Node::new), "a b\n", ["a b\n"; 2]);
    nodes[0].run("splice /t 3 0  c");
    heal(&mut nodes);
    nodes[0].run("splice /t 5 0 !");
    set(&mut nodes[1], "x b c\n");
    heal(&mut nodes);
    assert_eq!(texts(&nodes[0]), ["x b c!\n", "x b c\n", "a b c!\n"]);
}

#[test]
fn conflicts_of_lines_and_of_stored_words_outlast_a_prune() {
    let mut lines = Fleet::new(3);
    lines.run(0, "lines", r#"put {"f":1,"l":[],"m":{"a":1},"t":{"$text":"a b\n"}}"#);
    lines.split();
    lines.run(0, "lines", r#"put {"l":["-r",3],"m":{"b":1},"t":{"$text":"x b\n"}}"#);
    lines.run(1, "lines", r#"put {"f":2,"l":["-w",3],"m":{"c":1},"t":{"$text":"a y\n"}}"#);
    lines.heal();
    for (name, mut fleet) in [("words", Fleet::with_unmarked_changes()), ("lines", lines)] {
        let last = fleet.mesh.nodes.len() - 1;
        fleet.mesh.set_retention(fleet.space, [20, 40], &[0]);
        fleet.run(0, name, "set /later 1");
        fleet.wait(1);
        let before = (fleet.shown(name), fleet.document(0, name).conflicts().unwrap());
        assert_eq!((before.0.contains("x y"), before.1.len()), (name == "words", 4));
        fleet.wait_for_prune();
        assert!(fleet.document(last, name).trimmed_until().is_some());
        assert_eq!((fleet.shown(name), fleet.document(last, name).conflicts().unwrap()), before);
        for conflict in before.1 {
            let resolve = Edit::Resolve { pointer: conflict.pointer, value: None };
            fleet.write(last, name, resolve, Annotation::default());
        }
        fleet.wait_for_prune();
        assert_eq!((fleet.shown(name), fleet.document(0, name).conflicts().unwrap()), (before.0, vec![]));
    }
}

#[test]
fn equal_steps_of_a_large_write_count_once() {
    let mut fleet = Fleet::new(2);
    fleet.run(0, "large", r#"put {"t":{"$text":""}}"#);
    fleet.split();
    for step in ["splice /t 0 0 a\nb", "splice /t 3 0 c"].map(command) {
        (0..2).for_each(|node| {
            _ = fleet.write(node, "large", step.clone(), Annotation::default().with_declarative(&step))
        });
    }
    fleet.heal();
    assert_eq!(fleet.shown("large"), r#"{"t":{"$text":"a\nbc"}}"#);
    assert_eq!(fleet.document(0, "large").conflicts().unwrap(), []);
}

/// Later releases must read the mark in a change and in a baseline. `STARLING_TEST_RECORD=1` writes the fixture.
#[test]
fn stored_changes_of_whole_lines_keep_their_value_and_conflict() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/whole_lines_store.txt");
    if std::env::var_os("STARLING_TEST_RECORD").is_some() {
        let mut fleet = Fleet::with_keepers(2, &[0]);
        for name in ["pruned", "recent"] {
            fleet.wait_for_prune();
            fleet.run(0, name, r#"put {"t":{"$text":"a\nb\nc\n"}}"#);
            fleet.split();
            fleet.run(0, name, r#"put {"t":{"$text":"c\n"}}"#);
            fleet.run(1, name, r#"put {"t":{"$text":"a\nx\nb\nc\n"}}"#);
            fleet.heal();
        }
        save_store(&fleet.mesh, path);
    }
    let mut fleet = Fleet::new(1);
    load_store(&mut fleet.mesh, path);
    for name in ["pruned", "recent"] {
        let document = fleet.document(0, name);
        assert_eq!(document.trimmed_until().is_some(), name == "pruned");
        assert_eq!(fleet.shown(name), r#"{"t":{"$text":"c\n"}}"#);
        assert_eq!(document.conflicts().unwrap().len(), 1);
    }
}

#[test]
fn a_line_that_lands_on_both_sides_of_a_blank_one_is_not_doubled_silently() {
    let sides = ["a\nx\n\ny\nv\nz\n", "a\nx\n\ny\n\nz\n"];
    let texts = texts(&merge([1, 2].map(Node::new), "a\n\nz\n", sides)[0]);
    assert!(count(&texts[0], "y") == 1 || texts.len() > 1, "{texts:?}");
}
