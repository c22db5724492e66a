//! A space's level with real nodes: the formats that come with it, and a host that returns with a store of 0.1.0.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::nodes::{TIMEOUT, address, all, ask};
use super::{file, unpack};
use crate::support::directories::stop;
use crate::support::{Node, run, run_with_input, until};

fn is_raised(node: &Node) -> bool {
    ask(node, "status")["spaces"][0]["level"] == "0.9.0"
}

#[test]
fn a_store_and_a_backup_with_a_raised_level_open() {
    let recording = unpack("raised-level");
    run(["--data-dir", &file(&recording, "restored"), "restore", &file(&recording, "backup")]).expect(0);
    for store in ["hub", "restored"] {
        let node = Node::start(&recording.path().join(store), &["--name", "hub"]);
        assert!(is_raised(&node));
        assert_eq!(ask(&node, "get config"), json!({"n": 1}));
        assert!(node.run(&["status"]).stdout.contains("level 0.9.0"));
        assert!(node.run(&["charter"]).expect(0).stdout.contains("raised the level to 0.9.0"));
        for doc in ["pruned", "whole"] {
            assert_stamps_and_guesses_hold(&node, doc);
        }
        node.run(&["verify"]).expect(0);
    }
}

/// A write replaces the stored value with one that is built from the history.
fn assert_stamps_and_guesses_hold(node: &Node, doc: &str) {
    all(node, &[&format!("set {doc} /other 1")]);
    assert_eq!(ask(node, &format!("get {doc}")), json!({"l": [{"to": ["db"]}], "n": 0, "other": 1}));
    let conflicts = node.run(&["conflicts", doc, "--allow-stale"]).expect(0).stdout;
    for hidden in ["/n\thidden\t2\thub", "/l/0\thidden\t{\"public\":true,\"to\":[\"web\"]}\ttill"] {
        assert!(conflicts.contains(hidden), "{conflicts}");
    }
}

/// Starts a new admin that has the recorded space, without the last two writes of the recorded host.
fn hub_of(recording: &Path) -> Node {
    let shore = Node::start(&recording.join("stopped"), &["--name", "shore"]);
    let hub = Node::start(&recording.join("hub"), &["--name", "hub", "--join", &address(&shore)]);
    let ticket = fs::read_to_string(file(recording, "ticket")).unwrap();
    run_with_input(hub.command(&["join", "-", "--wait"]), &ticket).expect(0);
    all(&shore, &["grant hub --role admin", "wait --nodes 2 --timeout 50s"]);
    until("the hub is an admin", TIMEOUT, || ask(&hub, "status")["spaces"][0]["role"] == "admin");
    stop(shore);
    hub
}

fn assert_unsent_writes_arrive(recording: &Path, hub: &Node) {
    let shore = Node::start(&recording.join("killed"), &["--name", "shore", "--join", &address(hub)]);
    until("the unsent writes arrive", TIMEOUT, || {
        let export = ask(hub, "export");
        export["wal-only"] == json!({"n": 1})
            && export["values"]["true"] == false
            && ask(&shore, "export") == export
    });
    assert_eq!(ask(&shore, "get values /hub"), 1);
}

#[test]
fn the_unsent_writes_in_a_store_of_the_first_release_arrive() {
    let recording = unpack("0.1.0");
    let hub = hub_of(recording.path());
    all(&hub, &["set values /hub 1"]);
    assert_unsent_writes_arrive(recording.path(), &hub);
}

#[test]
fn the_unsent_writes_in_a_store_of_the_first_release_arrive_after_a_prune() {
    let recording = unpack("0.1.0");
    let hub = hub_of(recording.path());
    all(&hub, &["set values /hub 1", "space retention 5s --grace 5s --keeper hub --yes"]);
    until("the history is pruned", TIMEOUT, || hub.run(&["history", "values"]).expect(0).stdout.is_empty());
    all(&hub, &["space retention 30d --yes"]);
    assert_unsent_writes_arrive(recording.path(), &hub);
}

#[test]
fn requests_for_erasure_and_ended_joins_open() {
    let recording = unpack("erasure-requests");
    let hub = Node::start(&recording.path().join("hub"), &["--name", "hub"]);
    assert_eq!(ask(&hub, "get erased"), json!({"l": [2], "password": "new"}));
    assert_eq!(hub.run(&["history", "erased"]).expect(0).stdout, "");
    // The worker's join has ended, and the ship is written off.
    assert_eq!(ask(&hub, "members")["items"].as_array().map(Vec::len), Some(3));
    until("the request waits for the till", TIMEOUT, || {
        ask(&hub, "space retention")["pending_erasures"][0]["awaited"][0]["name"] == "till"
    });
    let _till = Node::start(&recording.path().join("till"), &["--name", "till", "--join", &address(&hub)]);
    until("it is answered", TIMEOUT, || ask(&hub, "space retention")["pending_erasures"].is_null());
    assert_eq!(hub.run(&["history", "pending"]).expect(0).stdout, "");
    hub.run(&["verify"]).expect(0);
}
