//! Tests `starling compare` against real nodes.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::json_schema::fits;
use crate::support::{Node, run_with_input, until};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Documents written during the partition.
const DOCUMENTS: usize = 2_000;

fn compare(node: &Node, args: &[&str]) -> (Option<i32>, Value) {
    let ran = node.run(&[&["--output", "json", "compare"][..], args].concat());
    let reported = ran.json();
    fits("compare", &reported);
    (ran.code, reported)
}

#[test]
fn two_nodes_are_compared_while_they_repair_each_other_and_apart() {
    let here = tempfile::tempdir().expect("a directory");
    let there = tempfile::tempdir().expect("a directory");
    let one = Node::start(here.path(), &["--name", "one"]);
    one.run(&["space", "create", "shop"]).expect(0);
    one.run(&["put", "two", "{}"]).expect(0);
    let ticket = one.run(&["invite", "--role", "writer"]).expect(0);
    let two = Node::start(there.path(), &["--name", "two"]);
    run_with_input(two.command(&["join", "-"]), &ticket.stdout).expect(0);
    until("they are equal", TIMEOUT, || one.run(&["compare", "two"]).code == Some(0));
    // A node is known only by its key until its first heartbeat announces its name.
    until("each knows the other's name", TIMEOUT, || two.run(&["compare", "one"]).code == Some(0));
    let (code, reported) = compare(&two, &["one"]);
    assert_eq!((code, &reported["items"][0]["outcome"]), (Some(0), &json!("equal")), "{reported}");
    assert_eq!(reported["items"][0]["round_trips"], 1, "{reported}");
    compare(&one, &["--doc", "two", "two"]);

    // Invalid arguments: an unknown name, this node, and an ambiguous name.
    one.run(&["compare", "nobody"]).expect(3);
    one.run(&["compare", "one"]).expect(2);
    one.run(&["compare", "two", "two"]).expect(2);
    one.run(&["compare", "absent", "two"]).expect(3);
    assert!(one.run(&["compare"]).expect(0).stdout.starts_with("two\tequal\t"));

    let peers = one.run(&["--output", "json", "peers"]).expect(0).json();
    let peer = peers["items"][0]["key"].as_str().expect("a peer").to_owned();
    one.run(&["peers", "block", &peer, "--for", "1h"]).expect(0);
    until("the link is cut", TIMEOUT, || one.run(&["compare", "two"]).code == Some(7));
    let (_, reported) = compare(&one, &[&peer[..12]]);
    assert_eq!(reported["items"][0]["code"], "not-connected", "{reported}");

    let records: String = (0..DOCUMENTS).map(|n| format!("{{\"id\":\"r{n:04}\"}}\n")).collect();
    let file = here.path().join("records.ndjson");
    fs::write(&file, records).expect("a file");
    one.run(&["import", "--key-field", "id", &file.display().to_string()]).expect(0);
    one.run(&["peers", "unblock", &peer]).expect(0);
    // Anti-entropy may finish before the first comparison, so a difference is not required.
    until("the nodes are equal again", TIMEOUT, || {
        let (code, reported) = compare(&one, &["two"]);
        assert!(matches!(code, Some(0 | 7 | 8)), "{code:?}: {reported}");
        code == Some(0)
    });
    assert_eq!(two.run(&["ls", "--count"]).expect(0).line(), (DOCUMENTS + 1).to_string());
}
