//! Tests `set --wins` on real nodes: that its value lasts, where it is shown, and when it is refused.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use serde_json::{Value, json};
use starling_api::address::SOCKET_FILE;

use crate::support::asking::{TIMEOUT, connected, items, key, until_equal};
use crate::support::directories::on;
use crate::support::spaces::{member_of, node_with_shop};
use crate::support::{Node, Ran, run_with_input, until};

#[track_caller]
fn run(node: &Node, line: &str) -> Ran {
    node.run(&Vec::from_iter(line.split(' ')))
}

/// Runs a batch that creates `other`, and sets `/n` of `d` to 0.
fn batch(node: &Node) -> Ran {
    let put = json!({"op": "put", "doc": "other", "value": {}});
    let set = json!({"op": "set", "doc": "d", "pointer": "/n", "value": 0});
    run_with_input(node.command(&["batch", "--wins", "-"]), &format!("{put}\n{set}\n"))
}

/// Sends an operation on `d` with `wins=true`, and returns the status.
fn post(node: &Node, operation: &Value) -> u16 {
    let body = operation.to_string();
    let request = format!(
        "POST /v1/spaces/shop/ops/d?wins=true HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = UnixStream::connect(node.directory.join(SOCKET_FILE)).expect("the node listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    stream.write_all(request.as_bytes()).expect("the node reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("the node responds");
    response.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status")
}

/// Partitions two nodes, and lets `east` overwrite `d` twice, so that it would beat an ordinary write of `west`.
fn partition(east: &Node, west: &Node) {
    run(east, r#"put d {"m":10,"n":10}"#).expect(0);
    until_equal(&[east, west], &["d"], TIMEOUT);
    run(east, "peers block west").expect(0);
    until("both see the cut", TIMEOUT, || !connected(east, &key(west)) && !connected(west, &key(east)));
    run(east, r#"put d {"m":25,"n":25}"#).expect(0);
    run(east, r#"put d {"m":50,"n":50}"#).expect(0);
}

fn heal(east: &Node, west: &Node, documents: &[&str]) {
    run(east, "peers unblock west").expect(0);
    until_equal(&[east, west], documents, TIMEOUT);
}

fn restart(node: Node, name: &str) -> Node {
    let directory = node.directory.clone();
    node.kill();
    Node::start(&directory, &["--name", name])
}

#[track_caller]
fn assert_west_won(node: &Node) {
    assert_eq!(run(node, "get d /n").expect(0).line(), "0");
    assert_eq!(
        run(node, "conflicts").expect(0).line(),
        "d\t/n\tshown\t0\twest\twins\nd\t/n\thidden\t50\teast"
    );
    let conflict = run(node, "conflicts --output json").expect(0).json();
    let changes = items(node, &["history", "d"]);
    let winning = changes.iter().filter(|item| item["wins"] == true).map(|item| item["change"].clone());
    assert_eq!(conflict["wins"], Value::from_iter(winning));
    let history = run(node, "history d").expect(0).stdout;
    assert_eq!(history.lines().filter(|line| line.ends_with("\twins")).count(), 1, "{history}");
}

#[test]
fn a_winning_write_survives_a_heal_a_restart_a_restore_and_a_resolve() {
    let (_east_home, east) = node_with_shop("east");
    let (_west_home, west) = member_of(&east, "west");
    partition(&east, &west);
    // A node that is killed while cut off must still know the other's version.
    let west = restart(west, "west");
    run(&west, "set d /n 0 --wins").expect(0);
    heal(&east, &west, &["d"]);
    assert_west_won(&east);
    assert_west_won(&west);

    let west = restart(west, "west");
    assert_west_won(&west);

    let spare = tempfile::tempdir().expect("a directory");
    let backup = spare.path().join("backup").display().to_string();
    west.run(&["backup", "--with-identity", &backup]).expect(0);
    west.kill();
    let restored = spare.path().join("restored");
    on(&restored, &["restore", &backup]).expect(0);
    let west = Node::start(&restored, &["--name", "west"]);
    assert_west_won(&west);

    run(&east, "resolve d /n").expect(0);
    until_equal(&[&east, &west], &["d"], TIMEOUT);
    assert_eq!(run(&west, "get d /n").expect(0).line(), "0");
    run(&west, "conflicts --fail-if-any").expect(0);

    run(&east, "set d /n 5").expect(0);
    until_equal(&[&east, &west], &["d"], TIMEOUT);
    assert_eq!(run(&west, "get d /n").expect(0).line(), "5", "a write that has seen the winner replaces it");
}

#[test]
fn a_set_wins_in_a_batch_and_over_http() {
    let (_east_home, east) = node_with_shop("east");
    let (_west_home, west) = member_of(&east, "west");
    partition(&east, &west);
    batch(&west).expect(0);
    // It repeats the node's value.
    assert_eq!(post(&west, &json!({"op": "set", "pointer": "/m", "value": 10})), 200);
    heal(&east, &west, &["d", "other"]);
    assert_eq!(run(&east, "get d").expect(0).json(), json!({"m": 10, "n": 0}));
    assert_eq!(items(&east, &["history", "other"])[0]["wins"], Value::Null);
}

#[test]
fn a_write_can_win_beside_a_member_that_never_started() {
    let (_home, node) = node_with_shop("east");
    let spare = tempfile::tempdir().expect("a directory");
    let identity = on(spare.path(), &["id", "--output", "json"]).expect(0).json();
    node.run(&["grant", identity["key"].as_str().expect("a key"), "--name", "ship"]).expect(0);
    assert!(!run(&node, "status").expect(0).stdout.contains("old-version"));

    run(&node, "set d /n 1 --wins").expect(0);
    batch(&node).expect(0);
    assert_eq!(post(&node, &json!({"op": "set", "pointer": "/n", "value": 2})), 200);
    assert_eq!(run(&node, "get d").expect(0).json(), json!({"n": 2}));
}

#[test]
fn only_a_set_of_a_field_can_win() {
    let (_home, node) = node_with_shop("east");
    run(&node, r#"put d {"list":[{"id":1,"on":true}]}"#).expect(0);
    for line in ["set d /list/0 1 --wins", "set d /list/- 1 --wins"] {
        assert!(run(&node, line).expect(2).stderr.contains("list position"), "{line}");
    }
    assert_eq!(post(&node, &json!({"op": "increment", "pointer": "/n", "by": 1})), 400);
    assert_eq!(items(&node, &["history", "d"]).len(), 1);
    run(&node, "set d /list/0/on false --wins").expect(0);
    run(&node, "set d /list [] --wins").expect(0);
}

#[test]
fn every_client_is_refused_a_win_inside_a_record_without_an_id() {
    let (_home, node) = node_with_shop("east");
    run(&node, r#"put d {"list":[{"on":true}]}"#).expect(0);
    let refused = run(&node, "set d /list/0/on false --wins").expect(2).stderr;
    assert!(refused.contains("/list") && refused.contains("\"id\""), "{refused}");
    assert_eq!(post(&node, &json!({"op": "set", "pointer": "/list/0/on", "value": false})), 400);
    let line = json!({"op": "set", "doc": "d", "pointer": "/list/0/on", "value": false});
    run_with_input(node.command(&["batch", "--wins", "-"]), &format!("{line}\n")).expect(2);
    assert_eq!(items(&node, &["history", "d"]).len(), 1);

    run(&node, "set d /list/0/id 1").expect(0);
    run(&node, "set d /list/0/on false --wins").expect(0);
}
