//! Listings with values and filters, and watches that start with the current state.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::support::json_schema::fits;
use crate::support::running::Running;
use crate::support::spaces::node_with_shop;
use crate::support::{Node, run, run_with_input};

fn fill(node: &Node, count: usize, round: usize) {
    let line = |n| {
        format!("{}\n", json!({"op": "put", "doc": format!("d/{n:04}"), "value": {"n": n, "round": round}}))
    };
    run_with_input(node.command(&["batch"]), &(0..count).map(line).collect::<String>()).expect(0);
}

#[test]
fn a_filter_finds_current_values_on_a_running_and_a_stopped_node() {
    let (home, node) = node_with_shop("one");
    fill(&node, 1_100, 0);
    assert_eq!(node.run(&["ls", "--count", "--where", "@.n >= 50"]).expect(0).line(), "1050");
    node.run(&["set", "d/1099", "/n", "7"]).expect(0);
    node.run(&["rm", "d/0007"]).expect(0);
    let check = || {
        let ask =
            |words: &[&str]| run([&["--data-dir", home.path().to_str().expect("UTF-8")], words].concat());
        let listed = ask(&["ls", "--deleted", "--values", "--where", "@.n == 7"]).expect(0);
        assert_eq!(listed.line(), "d/1099\t{\"n\":7,\"round\":0}");
        assert_eq!(
            ask(&["export", "--where", "@.n == 7"]).expect(0).json(),
            json!({"d/1099": {"n": 7, "round": 0}})
        );
        assert!(ask(&["export", "--where", "@.n = 7"]).expect(2).stderr.contains("position 5"));
    };
    check();
    node.kill();
    check();
}

#[test]
fn a_watch_continues_from_the_position_of_a_listing() {
    let (_home, node) = node_with_shop("one");
    fill(&node, 2, 0);
    let listed = node.run(&["ls", "--values", "--output", "json"]).expect(0).json();
    fits("documents", &listed);
    node.run(&["put", "later", r#"{"a":1}"#]).expect(0);
    let position = listed["position"].as_str().expect("a position");
    let change =
        Running::start(node.command(&["watch", "--values", "--output", "json", "--since", position])).json();
    fits("watch", &change);
    assert_eq!((&change["name"], &change["value"]), (&json!("later"), &json!({"a": 1})));
}

#[test]
fn the_initial_state_is_complete_at_the_marker_while_documents_change() {
    let (_home, node) = node_with_shop("one");
    fill(&node, 1_101, 0);
    node.run(&["rm", "d/1100"]).expect(0);
    let watch = Running::start(node.command(&["watch", "d/", "--initial", "--output", "json"]));
    fill(&node, 1_100, 1);
    let mut rounds = BTreeMap::<String, Value>::new();
    let mut synced = false;
    while !synced || rounds.values().any(|round| round != 1) {
        let line = watch.json();
        if let Some(name) = line["name"].as_str() {
            rounds.insert(name.to_owned(), line["value"]["round"].clone());
        } else {
            fits("synced", &line);
            assert_eq!((rounds.len(), synced), (1_100, false));
            synced = true;
        }
    }
    let hook = Running::start(node.command(&["watch", "d/0003", "--initial", "--exec", "cat"]));
    assert_eq!(hook.json()["value"], json!({"n": 3, "round": 1}));
}
