//! Checks that commands use only the routes and methods in the node's OpenAPI description.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;

use crate::inspection::top::Terminal;
use crate::support::{Node, run, run_with_input, until};

/// Commands that never talk to a running node over its API, except to one they started themselves.
const LOCAL: &[&str] =
    &["up", "demo", "version", "completions", "man", "config", "restore", "sim", "lab", "help"];

/// A log filter that makes the node log each request.
const FILTER: &str = "starling_node=debug";

/// The peer ID of a node that does not exist.
const PEER: &str = "12D3KooWGzxzKZYveHXtpG6AsrUJBcWxHBFS2HsEoGTxrMLvKXtf";

/// Invocations of the other commands, in dependency order. Only their requests matter, not their exit codes.
const TALKING: &[&[&str]] = &[
    &["space", "create", "routes"],
    &["space", "list"],
    &["space", "show", "routes"],
    &["bench", "--seconds", "1"],
    &["put", "a", "{\"l\":[],\"t\":{\"$text\":\"\"}}"],
    &["get", "a"],
    &["ls"],
    &["set", "a", "/n", "1"],
    &["inc", "a", "/c"],
    &["patch", "a", "{}"],
    &["splice", "a", "/t", "0", "0", "x"],
    &["insert", "a", "/l/-", "1"],
    &["batch"],
    &["export"],
    &["history", "a"],
    &["history"],
    &["blame", "a"],
    &["diff", "a", "now"],
    &["conflicts"],
    &["conflicts", "a"],
    &["resolve", "a", "/n"],
    &["edit", "a"],
    &["revert", "a", "--to", "now"],
    &["revert", "--prefix", "a/", "--to", "1h", "--dry-run"],
    &["diff", "--prefix", "a", "1h"],
    &["undo", "u000000000000"],
    &["wait", "--timeout", "100ms"],
    &["compare", "one"],
    &["quarantine"],
    &["forks"],
    &["watch"],
    &["sync", "a", "--to", "synced", "--once"],
    &["sql", "a", "select 1"],
    &["id"],
    &["status"],
    &["log-level"],
    &["log-level", FILTER],
    &["verify"],
    &["compact"],
    &["backup", "all.backup"],
    &["members"],
    &["peers"],
    &["peers", "add", "127.0.0.1:9"],
    &["peers", "remove", "127.0.0.1:9"],
    &["peers", "block", PEER],
    &["peers", "unblock", PEER],
    &["doctor"],
    &["top"],
    &["ui", "--space", "routes"],
    &["register", "service", "{}", "--ttl", "1h"],
    &["invite"],
    &["invite", "list"],
    &["invite", "close", "0000"],
    &["grant", PEER],
    &["revoke", PEER, "--yes"],
    &["readmit", "a", "0000"],
    &["readmit", "--all"],
    &["dismiss", "struck"],
    &["space", "retention"],
    &["space", "retention", "30d", "--dry-run"],
    &["erase", "a", "--dry-run"],
    &["charter"],
    &["token", "create", "till"],
    &["token", "list"],
    &["token", "revoke", "till"],
    &["join", "no-ticket"],
    &["apply", "files", "--prefix", "applied/", "--allow-empty"],
    &["import", "-", "--key-field", "doc"],
    &["rm", "a"],
    &["space", "leave", "routes", "--yes", "--force"],
];

/// The body of the response to a `GET`.
pub fn ask(node: &Node, path: &str) -> String {
    let mut stream = UnixStream::connect(node.directory.join("api.sock")).expect("a connection");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer.split_once("\r\n\r\n").expect("a body").1.to_owned()
}

/// A request that the node logged.
struct Asked {
    method: String,
    /// The router's pattern, or `other` where there is none.
    route: String,
    status: u64,
}

/// Returns the requests logged after the first `lines` lines.
fn asked(node: &Node, lines: usize) -> Vec<Asked> {
    let log = node.log();
    let events = log.lines().skip(lines).filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let answered = events.filter_map(|event| {
        let text = |field: &str| event[field].as_str().map(str::to_owned);
        Some(Asked { method: text("method")?, route: text("route")?, status: event["status"].as_u64()? })
    });
    answered.collect()
}

/// The commands that `starling --help` lists.
pub fn commands() -> BTreeSet<String> {
    let help = run(["--help"]).expect(0).stdout;
    let listed = help.lines().take_while(|line| *line != "Global options:");
    let named = listed.filter_map(|line| line.strip_prefix("  ").filter(|line| !line.starts_with(' ')));
    named.filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
}

#[test]
fn every_command_that_talks_to_a_node_uses_a_described_route() {
    let known: BTreeSet<String> =
        LOCAL.iter().copied().chain(TALKING.iter().map(|args| args[0])).map(str::to_owned).collect();
    assert_eq!(commands(), known, "a command is missing here, or gone");

    let directory = tempfile::tempdir().expect("a directory");
    let log = ["--log-level", FILTER, "--log-format", "json"];
    let node = Node::start(directory.path(), &[&["--name", "one"], &log[..]].concat());
    let description: Value = serde_json::from_str(&ask(&node, "/openapi.json")).expect("JSON");
    std::fs::create_dir(directory.path().join("files")).expect("a directory");
    for args in TALKING {
        let lines = node.log().lines().count();
        let asked_for = |end: &str| asked(&node, lines).iter().any(|asked| asked.route.ends_with(end));
        let endless = [("watch", "/watch"), ("ui", "/{space}"), ("register", "name}")];
        if let Some((_, route)) = endless.iter().find(|(command, _)| *command == args[0]) {
            let mut child = node.command(args).stdout(Stdio::null()).spawn().expect("the program was built");
            until(route, Duration::from_secs(30), || asked_for(route));
            child.kill().expect("it still runs");
            child.wait().expect("it ends");
        } else if args[0] == "top" {
            let _terminal = Terminal::start(&node, (80, 24));
            until("the members are asked for", Duration::from_secs(30), || asked_for("/members"));
        } else {
            let mut command = node.command(args);
            command.current_dir(directory.path()).env_remove("VISUAL").env("EDITOR", "true");
            run_with_input(command, "{\"op\":\"put\",\"doc\":\"b\",\"value\":{}}\n");
        }
        // The log is written asynchronously but in order, so this request marks the end of the command's.
        ask(&node, "/healthz");
        until("the log catches up", Duration::from_secs(30), || asked_for("/healthz"));
        let mut asked = asked(&node, lines);
        asked.retain(|asked| asked.route != "/healthz");
        // Most commands list the spaces first, which does not count as their own request.
        let did = asked.iter().any(|asked| asked.route != "/v1/spaces" || args[0] == "space");
        assert!(did, "{args:?} asked the node nothing");
        for Asked { method, route, status } in asked {
            let described = &description["paths"][route.replace("{*", "{")][method.to_lowercase()];
            assert!(described.is_object(), "{args:?} asked {method} {route}, which is not described");
            assert_ne!(status, 405, "{args:?} asked {method} {route}, which is not served");
        }
    }
}

/// A generated Python client raises an error at the first constant that does not match.
#[test]
fn no_described_choice_is_a_constant() {
    let (_home, node) = crate::support::spaces::node_with_shop("one");
    let description: Value = serde_json::from_str(&ask(&node, "/openapi.json")).expect("JSON");
    let schemas = &description["components"]["schemas"];
    assert_eq!(schemas["Role"]["enum"], serde_json::json!(["reader", "writer", "admin"]));
    for (name, schema) in schemas.as_object().expect("schemas") {
        let mut choices = schema["oneOf"].as_array().into_iter().flatten();
        assert!(choices.all(|choice| choice["const"].is_null()), "{name}");
    }
}
