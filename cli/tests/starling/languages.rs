//! The Python and JavaScript examples, through a restart of their node.

use std::process::Command;

use serde_json::json;
use starling_api::address::SOCKET_FILE;

use crate::node_with_shop;
use crate::running::Running;
use crate::skip::skip;
use crate::support::Node;

fn survives_a_restart(interpreter: &str, directory: &str, extension: &str) {
    if Command::new(interpreter).arg("--version").output().is_err() {
        return skip(interpreter, "it runs the examples");
    }
    let (home, node) = node_with_shop("one");
    let start = |name: &str, arguments: &[&str]| {
        let mut command = Command::new(interpreter);
        command.arg(format!("{}/../examples/{directory}/{name}.{extension}", env!("CARGO_MANIFEST_DIR")));
        command.arg(home.path().join(SOCKET_FILE)).arg("shop").args(arguments);
        Running::start(command)
    };
    node.run(&["put", "flags/checkout", r#"{"enabled":true}"#]).expect(0);
    node.run(&["put", "svc/web/b", r#"{"address":"b:80"}"#, "--ttl", "1h"]).expect(0);
    let (flags, registry) = (start("flags", &[]), start("registry", &["web", "a:80"]));
    assert_eq!(flags.json(), json!(["checkout"]));
    while registry.json() != json!(["a:80", "b:80"]) {}

    node.kill();
    let node = Node::start(home.path(), &[]);
    node.run(&["rm", "flags/checkout"]).expect(0);
    node.run(&["put", "flags/größe", r#"{"enabled":true}"#]).expect(0);
    while flags.json() != json!(["größe"]) {}
    while registry.json() != json!(["a:80"]) {}
}

#[test]
fn python_examples_survive_a_restart() {
    survives_a_restart("python3", "python", "py");
}

#[test]
fn javascript_examples_survive_a_restart() {
    survives_a_restart("node", "javascript", "mjs");
}
