//! Commands against the running nodes of a recording.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::contents;
use crate::support::{Node, until};

pub const TIMEOUT: Duration = Duration::from_secs(60);

pub fn ask(node: &Node, command: &str) -> Value {
    contents::ask(&node.directory, command)
}

/// Runs command lines whose arguments are separated by single spaces.
pub fn all(node: &Node, commands: &[&str]) {
    for command in commands {
        node.run(&Vec::from_iter(command.split(' '))).expect(0);
    }
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}"))
}

/// One field of each item of an answer.
pub fn column(answer: &Value, field: &str) -> Vec<Value> {
    let items = answer.get("items").unwrap_or(answer).as_array().unwrap();
    items.iter().map(|item| item[field].clone()).collect()
}

pub fn address(node: &Node) -> String {
    text(&ask(node, "status")["listen"][0]).to_owned()
}

pub fn key(node: &Node) -> String {
    text(&ask(node, "id")["key"]).to_owned()
}

/// A node that opens the recording dials the addresses in it. They arrive with a member's first heartbeat.
pub fn assert_only_loopback(node: &Node) {
    until("a member has announced its addresses", TIMEOUT, || {
        let lists = ["members", "peers"].map(|command| column(&ask(node, command), "addresses")).concat();
        let addresses: Vec<&str> = lists.iter().filter_map(Value::as_array).flatten().map(text).collect();
        assert!(addresses.iter().all(|address| address.starts_with("/ip4/127.0.0.1/")), "{addresses:?}");
        !addresses.is_empty()
    });
}

/// The URL of a node that was started with `--http 127.0.0.1:0`.
pub fn http_url(node: &Node) -> String {
    until("it prints its URL", TIMEOUT, || node.log().contains("http://127.0.0.1:"));
    node.log().split_whitespace().find(|word| word.starts_with("http://127.0.0.1:")).unwrap().to_owned()
}

/// A member as the node lists it, or null.
pub fn member(node: &Node, name: &str) -> Value {
    let members = ask(node, "members");
    members["items"].as_array().unwrap().iter().find(|it| it["name"] == name).cloned().unwrap_or_default()
}

/// Starts two members of a new space, and waits until each has heard from the other.
pub fn hub_and_till(scratch: &Path) -> [Node; 2] {
    let [hub, till] = ["hub", "till"].map(|name| Node::start(&scratch.join(name), &["--name", name]));
    all(&hub, &["space create shop"]);
    till.run(&["join", hub.run(&["invite"]).expect(0).line(), "--wait"]).expect(0);
    until("both know the other's version", TIMEOUT, || {
        member(&hub, "till")["version"].is_string() && member(&till, "hub")["version"].is_string()
    });
    [hub, till]
}

pub fn partition(hub: &Node, till: &Node) {
    all(hub, &["wait --nodes 2 --timeout 50s", "peers block till"]);
    until("the hosts are apart", TIMEOUT, || ask(till, "status")["peers"] == 0);
}

pub fn heal(hub: &Node, till: &Node) {
    all(hub, &["peers unblock till", &format!("peers add {}", address(till))]);
    until("the hosts agree", TIMEOUT, || {
        ask(till, "export") == ask(hub, "export") && ask(till, "conflicts") == ask(hub, "conflicts")
    });
}
