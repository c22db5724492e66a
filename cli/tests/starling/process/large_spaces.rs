//! The memory limit, and the progress of a first sync.

use serde_json::{Value, json};

use crate::support::spaces::node_with_shop;
use crate::support::{Node, Ran};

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

/// Joins a space of four documents of about `bytes` each, with a quota that the first response uses up. Returns the
/// result of `join --wait` and the number of documents that arrived.
fn join_with_a_small_quota(bytes: usize) -> (Ran, usize) {
    let (_first_directory, first) = node_with_shop("a");
    for name in ["a", "b", "c", "d"] {
        first.run(&["put", name, &json!({"text": name.repeat(bytes)}).to_string()]).expect(0);
    }
    let directory = tempfile::tempdir().expect("a directory");
    let second = Node::start(directory.path(), &["--space-quota", "1"]);
    let ran = second.run(&["join", "--wait", first.run(&["invite"]).expect(0).line()]);
    (ran, second.run(&["ls", "--allow-stale"]).expect(0).stdout.lines().count())
}

#[test]
fn waiting_for_a_first_sync_ends_at_a_full_quota() {
    let (ran, documents) = join_with_a_small_quota(100_000);
    let ran = ran.expect(9);
    assert!(ran.stderr.contains("--space-quota"), "{}", ran.stderr);
    assert!(documents < 4);
}

#[test]
fn a_first_sync_that_fills_the_quota_with_its_last_response_succeeds() {
    let (ran, documents) = join_with_a_small_quota(1);
    ran.expect(0);
    assert_eq!(documents, 4);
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
    let pending = second.run(&["--output", "json", "join", &ticket]).expect(6);
    assert_eq!(pending.failure()["code"], "not-joined");
    assert_eq!(pending.json()["state"], "joining");
    let space = pending.json()["space"].as_str().expect("an ID").to_owned();
    let waiting = status(&second);
    crate::support::json_schema::fits("status", &waiting);
    assert_eq!(waiting["first_syncs"], json!([{"space": space, "changes": 0}]));
    assert!(
        second.run(&["status"]).expect(0).stdout.contains("shop: 0 changes so far; waiting for a member")
    );

    rustix::process::kill_process(pid, rustix::process::Signal::CONT).expect("a stopped node");
    crate::support::asking::until_joined(&second);
    assert_eq!(second.run(&["join", "--wait", &ticket]).expect(0).line(), space);
    second.run(&["get", "doc"]).expect(0);
    assert_eq!(status(&second)["first_syncs"], Value::Null);
}

#[cfg(target_os = "linux")]
#[test]
fn only_a_low_memory_limit_makes_the_allocator_free_pages_at_once() {
    for (limit, is_set) in [("128MiB", true), ("1GiB", false)] {
        let home = tempfile::tempdir().expect("a directory");
        let mut node = Node::start(&home.path().join("data"), &["--memory-limit", limit]);
        let variables = std::fs::read(format!("/proc/{}/environ", node.process().id())).expect("it runs");
        assert_eq!(variables.split(|byte| *byte == 0).any(|pair| pair == b"MIMALLOC_PURGE_DELAY=0"), is_set);
    }
}
