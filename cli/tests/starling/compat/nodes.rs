//! Commands against the running nodes of a recording.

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
