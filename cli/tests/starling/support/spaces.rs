//! Nodes that already have a space.

use std::path::Path;

use super::running::TIMEOUT;
use super::{Node, until};

pub fn founder(directory: &Path) -> Node {
    let node = Node::start(directory, &["--name", "one"]);
    node.run(&["space", "create", "shop"]).expect(0);
    node
}

/// A node that has joined the founder's space, and finished its first sync.
pub fn member_of(founder: &Node, name: &str) -> (tempfile::TempDir, Node) {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path(), &["--name", name]);
    node.run(&["join", "--wait", founder.run(&["invite"]).expect(0).line()]).expect(0);
    node.run(&["sql", "", "select 1"]).expect(0);
    until("its name is known", TIMEOUT, || founder.run(&["members"]).stdout.contains(name));
    (directory, node)
}

/// A node with one empty space, in a directory of its own.
pub fn node_with_shop(name: &str) -> (tempfile::TempDir, Node) {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Node::start(directory.path(), &["--name", name]);
    node.run(&["space", "create", "shop"]).expect(0);
    (directory, node)
}
