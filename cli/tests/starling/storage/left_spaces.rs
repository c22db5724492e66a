//! Tests that a left space's bytes leave the data directory.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::support::directories::{on, stop};
use crate::support::spaces::node_with_shop;
use crate::support::{Node, until};

const SECRET: &str = "q7Zk-4f1e-Xw93";
const LOG_WAIT: Duration = Duration::from_secs(30);

/// Writes the secret as a name and a value, then leaves its space. The space `kept` stays.
fn node_that_left() -> (tempfile::TempDir, Node) {
    let (directory, node) = node_with_shop("a");
    node.run(&["put", SECRET, &format!(r#"{{"password": "{SECRET}"}}"#)]).expect(0);
    node.run(&["space", "create", "kept"]).expect(0);
    node.run(&["--space", "kept", "put", "doc", r#"{"n": 1}"#]).expect(0);
    let left = node.run(&["space", "leave", "shop", "--yes", "--force"]).expect(0);
    assert!(left.stderr.contains("until you restart"), "{left:?}");
    assert!(warns(&node) && holds_secret(directory.path()));
    (directory, node)
}

fn warns(node: &Node) -> bool {
    node.run(&["--output", "json", "status"]).stdout.contains("erase-pending")
}

fn holds_secret(directory: &Path) -> bool {
    let paths = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    paths
        .filter(|path| path.is_file())
        .any(|path| String::from_utf8_lossy(&fs::read(path).expect("a file")).contains(SECRET))
}

#[test]
fn a_restart_removes_a_left_space_from_every_file() {
    let (directory, node) = node_that_left();
    let at = directory.path();
    let backups = tempfile::tempdir().expect("a directory");
    let backup = |node: &Node, name: &str| {
        node.run(&["backup", "--without-identity", &backups.path().join(name).display().to_string()])
            .expect(0);
    };
    backup(&node, "before");
    node.run(&["verify"]).expect(0);
    node.kill();

    let obstacle = at.join("store.redb.rewriting");
    fs::create_dir(&obstacle).expect("a directory");
    let node = Node::start(at, &[]);
    assert!(warns(&node));
    until("the failure is logged", LOG_WAIT, || node.log().contains("store_rewrite_failed"));
    stop(node);

    fs::remove_dir(&obstacle).expect("removed");
    fs::write(&obstacle, SECRET).expect("a leftover");
    fs::write(at.join("aside-1.ndjson"), "").expect("a file");
    let node = Node::start(at, &[]);
    backup(&node, "after");
    assert!(!warns(&node) && !holds_secret(at) && !holds_secret(backups.path()));
    assert_eq!(node.run(&["get", "doc", "/n"]).expect(0).line(), "1");
    node.run(&["verify"]).expect(0);
    until("the other copy is named", LOG_WAIT, || node.log().contains("aside-1.ndjson"));
}

#[test]
fn offline_compact_removes_a_left_space_and_names_other_copies() {
    let (directory, node) = node_that_left();
    stop(node);
    let at = directory.path();
    let damaged = directory.path().join("store.redb.damaged-1");
    fs::write(&damaged, "").expect("a file");
    let compacted = on(at, &["compact"]).expect(0);
    assert!(compacted.stderr.contains("store.redb.damaged-1") && damaged.exists(), "{compacted:?}");
    assert_eq!(compacted.stderr.lines().count(), 1, "{compacted:?}");
    assert!(!holds_secret(at));
    assert_eq!(on(at, &["get", "doc", "/n"]).expect(0).line(), "1");
}
