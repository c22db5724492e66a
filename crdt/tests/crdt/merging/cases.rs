//! Edits after a merge, puts on stale bases, and writers that do not use the merge rules.

use automerge::transaction::Transactable;
use automerge::{AutoCommit, ROOT, ReadDoc};
use starling_crdt::document::{Edit, Json};

use super::{Form, Node, command, heal, json, pointer};

fn fleet<const N: usize>(start: &str) -> [Node; N] {
    fleet_of(Node::new, start)
}

fn fleet_of<const N: usize>(new: fn(u8) -> Node, start: &str) -> [Node; N] {
    let mut nodes = std::array::from_fn(|rank| new(rank as u8 + 1));
    nodes[0].put(&json(start));
    heal(&mut nodes);
    nodes
}

/// Runs one command on each node, then heals.
fn round(nodes: &mut [Node], commands: &[&str]) {
    nodes.iter_mut().zip(commands).for_each(|(node, command)| node.run(command));
    heal(nodes);
}

#[track_caller]
fn assert_clean(node: &Node, expected: &str) {
    assert_eq!((node.value().to_text(), node.conflicts()), (json(expected).to_text(), vec![]));
}

#[test]
fn thirty_nodes_roll_out_the_same_versions() {
    let mut hub = Node::new(0);
    for version in [
        r#"{"l":["x"],"n":{"$counter":10},"t":{"$text":"v1"},"u":[{"id":1}]}"#,
        r#"{"l":["x","y"],"n":{"$counter":0},"t":{"$text":"v2"},"u":[{"id":2},{"id":1,"a":1}]}"#,
        r#"{"l":["y","z"],"n":{"$counter":0},"t":{"$text":"v3"},"u":[{"id":2,"a":[]}]}"#,
    ] {
        let mut nodes: Vec<Node> =
            (1..=30).map(|actor| Node { actor: Node::new(actor).actor, ..hub.clone() }).collect();
        for node in &mut nodes {
            node.run(&format!("put {version}"));
            hub.receive(&node.log);
        }
        assert_clean(&hub, version);
    }
}

#[test]
fn increments_of_a_counter_created_twice_count_once_each() {
    let mut nodes: [Node; 2] = fleet("{}");
    round(&mut nodes, &["inc /n 3", "inc /n 3"]);
    round(&mut nodes, &["inc /n 10", "inc /n 100"]);
    assert_clean(&nodes[0], r#"{"n":{"$counter":116}}"#);
    round(&mut nodes, &[r#"set /n {"$counter":3}"#, "inc /n 1"]);
    assert_clean(&nodes[0], r#"{"n":{"$counter":4}}"#);
}

#[test]
fn edits_beside_a_resolved_text_conflict_merge() {
    let set = |text: &str| format!(r#"set /t {{"$text":"{text}"}}"#);
    for resolvers in 1..=2 {
        let mut nodes: [Node; 2] = fleet(r#"{"t":{"$text":"hours 9\nphone 5\n"}}"#);
        round(&mut nodes, &[&set(r"hours 8\nphone 5\n"), &set(r"hours 7\nphone 5\n")]);
        let hours = if nodes[0].value().to_text().contains('8') { 8 } else { 7 };
        round(&mut nodes, &vec!["resolve /t"; resolvers]);
        round(&mut nodes, &[&set(r"phone 5\n"), &set(&format!(r"hours {hours}\nfax 6\nphone 5\n"))]);
        assert_clean(&nodes[0], r#"{"t":{"$text":"fax 6\nphone 5\n"}}"#);
    }
}

fn text_of(value: Option<&Json>) -> String {
    let Some(Json::Text(text)) = value else { panic!("no text: {value:?}") };
    text.clone()
}

fn shown_text(node: &Node) -> String {
    text_of(node.document.read(Some(&pointer("/t")), None).ok().as_ref())
}

fn replace_in_text(node: &mut Node, old: &str, new: &str) {
    let value = Json::Text(shown_text(node).replace(old, new));
    node.edit(&Edit::Set { pointer: pointer("/t"), value });
}

fn listed_texts(node: &Node) -> String {
    node.conflicts()
        .iter()
        .flat_map(|conflict| &conflict.values)
        .map(|value| text_of(value.value.as_ref()))
        .collect()
}

/// Nodes 0 and 1 replace a line, and node 2 receives both versions. Then node 0 edits another line.
fn rivals_seen_early(new: fn(u8) -> Node, lines: [&str; 2]) -> [Node; 3] {
    let mut nodes: [Node; 3] = fleet_of(new, r#"{"t":{"$text":"hours 9\nphone 5\nfax 1\nmail a\n"}}"#);
    for (rank, line) in lines.into_iter().enumerate() {
        replace_in_text(&mut nodes[rank], "hours 9\n", line);
        let log = nodes[rank].log.clone();
        nodes[2].receive(&log);
    }
    replace_in_text(&mut nodes[0], "phone 5", "phone 6");
    nodes
}

#[test]
fn a_lost_rewrite_stays_listed_after_an_edit_that_missed_a_later_change() {
    for lines in [["hours 8\n", "hours 7\n"], ["hours 8\n", ""], ["", "hours 7\n"]] {
        for (new, edits_too) in
            [Node::new, Node::writing_words].into_iter().flat_map(|new| [(new, false), (new, true)])
        {
            let mut nodes = rivals_seen_early(new, lines);
            replace_in_text(&mut nodes[2], "fax 1", "fax 2");
            let expected = shown_text(&nodes[2]).replace("phone 5", "phone 6");
            if edits_too {
                replace_in_text(&mut nodes[1], "mail a", "mail b");
                replace_in_text(&mut nodes[0], "phone 6", "phone 60");
            }
            heal(&mut nodes);
            assert_eq!(shown_text(&nodes[0]).replace("mail b", "mail a").replace("60", "6"), expected);
            let listed = listed_texts(&nodes[0]);
            assert!(lines.iter().all(|line| listed.contains(line)), "{lines:?} in {listed:?}");
            nodes[0].check_conflicts();
        }
    }
}

#[test]
fn writes_that_kept_different_rewrites_conflict() {
    for resolves in [false, true] {
        let mut nodes = rivals_seen_early(Node::writing_words, ["hours 8\n", "hours 7\n"]);
        let log = nodes[0].log.clone();
        nodes[1].receive(&log);
        assert_ne!(shown_text(&nodes[1])[..7], shown_text(&nodes[2])[..7], "they show different winners");
        for (node, old) in nodes[1..].iter_mut().zip(["fax", "mail"]) {
            if resolves { node.run("resolve /t") } else { replace_in_text(node, old, "other") }
        }
        heal(&mut nodes);
        let listed = listed_texts(&nodes[0]);
        assert!(listed.contains("hours 8") && listed.contains("hours 7"), "{listed:?}");
        nodes[0].check_conflicts();
    }
}

#[test]
fn a_text_stays_writable_with_more_hidden_characters_than_one_change_can_delete() {
    let text = |letter: &str, count| format!(r#"{{"t":{{"$text":"{}"}}}}"#, letter.repeat(count));
    let mut nodes: [Node; 3] = fleet(&text("a", 1));
    nodes.iter_mut().zip(["x", "y", "z"]).for_each(|(node, letter)| node.put(&json(&text(letter, 51_000))));
    let [mut node, others @ ..] = nodes;
    others.iter().for_each(|other| node.receive(&other.log));
    node.put(&json(&text("b", 1)));
    assert_eq!(node.value(), json(&text("b", 1)));
}

#[test]
fn a_lost_edit_names_its_author_and_stays_until_a_resolve_has_seen_it() {
    let mut nodes: [Node; 3] = fleet(r#"{"u":[{"id":1},{"id":2}]}"#);
    nodes[2].run("set /u/0/late true");
    round(&mut nodes[..2], &["rm /u/0", "set /u/0/admin true"]);
    round(&mut nodes[..2], &["insert /u/- 3", "set /other 1"]);
    let values = nodes[0].conflicts().remove(0).values;
    assert_eq!((values[0].actor, values[1].actor), (nodes[0].actor, nodes[1].actor));
    assert_eq!(values[1].value, Some(json(r#"[{"id":1,"admin":true},{"id":2},3]"#)));
    round(&mut nodes, &["resolve /u"]);
    let authors: Vec<_> = nodes[0].conflicts()[0].values[1..].iter().map(|value| value.actor).collect();
    assert_eq!(authors, [nodes[2].actor]);
}

#[test]
fn a_deletion_that_met_an_edit_stays_listed_and_offers_the_whole_document() {
    for deletion in [Form::Current, Form::Early] {
        let mut nodes: [Node; 2] = fleet(r#"{"a":1,"b":1}"#);
        nodes[1].write(&Edit::Remove, None, deletion);
        round(&mut nodes, &["set /b 2"]);
        assert!(
            nodes[0].conflicts()[0]
                .values
                .iter()
                .any(|listed| listed.value == Some(json(r#"{"a":1,"b":2}"#)))
        );
        round(&mut nodes, &["set /b 3"]);
        assert_eq!(nodes[0].conflicts().len(), 1);
        nodes[0].check_conflicts();
        round(&mut nodes, &["rm"]);
        round(&mut nodes, &["set /c 1"]);
        assert_clean(&nodes[0], r#"{"c":1}"#);
    }
}

#[test]
fn only_an_untagged_write_ends_the_conflict_of_a_deletion_that_cleared_the_fields() {
    for edit in ["rm /a", "inc /n 1", "splice /t 0 0 x"] {
        for (later, message) in [("set /c 1", None), ("rm /k", None), ("set /c 1", Some(""))] {
            let mut nodes: [Node; 2] = fleet(r#"{"a":1,"n":{"$counter":1},"t":{"$text":""}}"#);
            nodes[1].write(&Edit::Remove, None, Form::Early);
            nodes[0].run("set /k 1");
            round(&mut nodes, &[edit]);
            nodes[0].write(&command(later), message, Form::Early);
            round(&mut nodes, &["set /d 1"]);
            let is_listed = nodes[1].conflicts().iter().any(|conflict| conflict.pointer.is_root());
            assert_eq!(is_listed, message.is_none(), "{edit}, {later}");
        }
    }
}

#[test]
fn equal_lists_of_different_origin_stay_free_of_conflict_when_edited() {
    let mut nodes: [Node; 2] = fleet("{}");
    nodes[0].run("set /l [1]");
    round(&mut nodes, &["set /l [1,2]", "set /l [1,2]"]);
    round(&mut nodes, &["insert /l/- 3", "set /l [0,1,2]"]);
    assert_clean(&nodes[0], r#"{"l":[0,1,2,3]}"#);
}

#[test]
fn a_put_on_a_stale_base_repeats_nothing_and_drops_nothing() {
    for [start, meanwhile, wanted, expected] in [
        ["[1]", "[1,2]", "[1,2]", "[1,2]"],
        ["[1]", "[1,2]", "[1,2,3]", "[1,2,3]"],
        ["[1,2,3]", "[2,3,1]", "[2,3,1]", "[2,3,1]"],
        [r#"{"$counter":10}"#, r#"{"$counter":0}"#, r#"{"$counter":0}"#, r#"{"$counter":0}"#],
        [r#"{"$text":"v1"}"#, r#"{"$text":"v2"}"#, r#"{"$text":"v2"}"#, r#"{"$text":"v2"}"#],
        [r#"{"$text":"v1"}"#, r#"{"$text":"v2"}"#, r#"{"$text":"v3"}"#, r#"{"$text":"v3"}"#],
        [r#"{"m":{"a":1}}"#, r#"{"m":{"a":2}}"#, "{}", r#"{"m":{"a":2}}"#],
        [r#"[{"id":1}]"#, r#"[{"id":2}]"#, r#"[{"id":1,"a":1}]"#, r#"[{"id":1,"a":1},{"id":2}]"#],
        [r#"[{"id":1},2,3]"#, r#"[2,3,{"id":1}]"#, r#"[{"id":1,"a":1},2,3]"#, r#"[2,3,{"id":1,"a":1}]"#],
    ] {
        let [mut node] = fleet(&format!(r#"{{"v":{start}}}"#));
        let base = Some(node.document.heads());
        node.run(&format!("set /v {meanwhile}"));
        node.edit(&Edit::Put { value: json(&format!(r#"{{"v":{wanted}}}"#)), base });
        assert_clean(&node, &format!(r#"{{"v":{expected}}}"#));
    }
}

#[test]
fn history_without_tags_reads_as_automerge_has_it() {
    let mut nodes: [Node; 2] = fleet(r#"{"l":[1]}"#);
    for node in &mut nodes {
        for text in ["set /l [1,2]", "inc /n 3"] {
            node.write(&command(text), Some("no tag"), Form::Early);
        }
    }
    heal(&mut nodes);
    assert_eq!(nodes[0].value(), json(r#"{"l":[1,2,2],"n":{"$counter":3}}"#));
    assert_eq!(nodes[0].conflicts().len(), 1);
}

#[test]
fn an_old_node_that_removes_a_duplicate_does_not_remove_the_value() {
    for position in [1, 2] {
        let mut nodes: [Node; 2] = fleet(r#"{"l":[1],"t":{"$text":"v1"}}"#);
        round(&mut nodes, &[r#"put {"l":[1,2],"t":{"$text":"v2"}}"#; 2]);
        let mut old = AutoCommit::load(&nodes[0].document.to_automerge_file()).expect("an export");
        old.set_actor([9; 16].into());
        let [list, text] = ["l", "t"].map(|key| old.get(ROOT, key).expect("readable").expect("there").1);
        assert_eq!((old.length(&list), old.text(&text).expect("a text").as_str()), (3, "v2v2"));
        old.delete(&list, position).expect("there");
        old.splice_text(&text, position, 2, "").expect("there");
        nodes[0].receive(&[old.get_last_local_change().expect("a change").raw_bytes().to_vec()]);
        assert_clean(&nodes[0], r#"{"l":[1,2],"t":{"$text":"v2"}}"#);
    }
}
