//! Tests `--api-socket-group`: the group's members can use the socket, but no other file in the data directory.
//!
//! Switching users needs root. Otherwise the test is skipped with a message, unless `STARLING_TEST_REQUIRE` names
//! `root`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use crate::support::Node;
use crate::support::skip::skip;

/// Numeric IDs, which need no entry in the group or user database.
const OPERATORS: u32 = 47_110;
const OTHERS: u32 = 47_111;
const NOBODY: u32 = 65_534;

#[test]
fn the_group_that_is_named_uses_the_api_and_opens_no_file() {
    if !rustix::process::geteuid().is_root() {
        return skip("root", "only root can try as somebody else");
    }
    if Command::new("curl").arg("--version").output().is_err() {
        return skip("curl", "it is not installed");
    }
    let directory = tempfile::tempdir().expect("a directory");
    // Use the mode that the node gives a new directory.
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o700)).expect("a mode");
    let node = Node::start(directory.path(), &["--api-socket-group", &OPERATORS.to_string()]);
    let succeeds = |group: u32, program: &str, args: &[&str], file: &str| {
        let mut command = Command::new(program);
        command.args(args).arg(directory.path().join(file)).uid(NOBODY).gid(group);
        command.output().expect("it runs").status.success()
    };
    let asks =
        |group| succeeds(group, "curl", &["-sf", "http://localhost/v1/status", "--unix-socket"], "api.sock");
    assert!(asks(OPERATORS), "{}", node.log());
    assert!(!asks(OTHERS), "another group has no business here");
    // `support` created the log world-readable.
    for file in ["log", "identity.pem", "store.redb"] {
        assert!(!succeeds(OPERATORS, "cat", &[], file), "{file}");
    }
    assert!(!succeeds(OPERATORS, "ls", &[], ""), "they may pass, not list");
    node.run(&["status"]).expect(0);
}
