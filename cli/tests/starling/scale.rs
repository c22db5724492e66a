//! The memory limit, and the progress of a first sync.

use serde_json::{Value, json};

use crate::node_with_shop;
use crate::support::Node;

fn status(node: &Node) -> Value {
    node.run(&["--output", "json", "status"]).expect(0).json()
}

#[test]
fn a_node_warns_if_it_does_not_fit_in_its_memory_limit() {
    for (flags, expected) in
        [(&["--memory-limit", "16MiB"][..], json!("low-memory")), (&["--memory-limit", "4GiB"], Value::Null)]
    {
        let directory = tempfile::tempdir().expect("a directory");
        let node = Node::start(directory.path(), flags);
        node.run(&["space", "create", "s"]).expect(0);
        node.run(&["put", "doc", "{}"]).expect(0);
        assert_eq!(status(&node)["warnings"][0]["code"], expected);
    }
}

#[test]
fn waiting_for_a_first_sync_ends_at_a_full_quota() {
    let (_first_directory, first) = node_with_shop("a");
    for name in ["a", "b", "c"] {
        first.run(&["put", name, "{}"]).expect(0);
    }
    let directory = tempfile::tempdir().expect("a directory");
    let second = Node::start(directory.path(), &["--space-quota", "1"]);
    let ran = second.run(&["join", "--wait", first.run(&["invite"]).expect(0).line()]).expect(9);
    assert!(ran.stderr.contains("--space-quota"), "{}", ran.stderr);
}

#[test]
fn a_first_sync_is_shown_until_it_has_finished() {
    let (_first_directory, mut first) = node_with_shop("a");
    first.run(&["put", "doc", "{}"]).expect(0);
    let ticket = first.run(&["invite"]).expect(0).line().to_owned();
    let directory = tempfile::tempdir().expect("a directory");
    let second = Node::start(directory.path(), &[]);
    let pid = rustix::process::Pid::from_child(first.process());
    rustix::process::kill_process(pid, rustix::process::Signal::STOP).expect("a running node");
    // The other threads keep running until the one that got the signal is scheduled.
    rustix::process::waitpid(Some(pid), rustix::process::WaitOptions::UNTRACED).expect("a child");
    let space = second.run(&["join", &ticket]).expect(0).line().to_owned();
    let waiting = status(&second);
    crate::schema::fits("status", &waiting);
    assert_eq!(waiting["first_syncs"], json!([{"space": space, "changes": 0}]));
    assert!(
        second.run(&["status"]).expect(0).stdout.contains("shop: 0 changes so far; waiting for a member")
    );

    rustix::process::kill_process(pid, rustix::process::Signal::CONT).expect("a stopped node");
    assert_eq!(second.run(&["join", "--wait", &ticket]).expect(0).line(), space);
    second.run(&["get", "doc"]).expect(0);
    assert_eq!(status(&second)["first_syncs"], Value::Null);
}
