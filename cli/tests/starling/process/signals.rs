//! A node whose output stalls, or that gets SIGHUP.

use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use starling_api::{Client, NodeAddress};

use crate::support::running::TIMEOUT;
use crate::support::spaces::founder;
use crate::support::{run, starling, until, wait_for};

fn signal(process: &Child, signal: Signal) {
    kill_process(Pid::from_child(process), signal).unwrap();
}

#[test]
fn a_node_serves_and_stops_while_nobody_reads_its_output() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path().to_str().unwrap();
    let (mut log, _unread) = UnixStream::pair().unwrap();
    log.set_nonblocking(true).unwrap();
    while log.write(&[b'\n'; 512]).is_ok() {}
    log.set_nonblocking(false).unwrap();
    let mut node =
        starling(["up", "--no-mdns", "--profile", "local", "--exit-with-parent", "--data-dir", at])
            .args(["--log-level", "debug"])
            .stdin(Stdio::piped())
            .stdout(OwnedFd::from(log.try_clone().unwrap()))
            .stderr(OwnedFd::from(log))
            .spawn()
            .unwrap();
    until("the node serves", TIMEOUT, || run(["--data-dir", at, "peers"]).code == Some(0));

    let client = Client::new(NodeAddress::Unix(directory.path().join("api.sock")));
    let metrics = starling_node::runtime().unwrap().block_on(async {
        // Each refusal logs the name, so these overflow the queue.
        for _ in 0..300 {
            client.space(&"x".repeat(4_096)).await.unwrap_err();
        }
        client.metrics().await.unwrap()
    });
    let dropped = metrics.lines().find_map(|line| line.strip_prefix("starling_log_lines_dropped_total "));
    assert!(dropped.is_some_and(|count| count != "0"), "{dropped:?}");
    run(["--data-dir", at, "space", "create", "shop"]).expect(0);
    signal(&node, Signal::TERM);
    assert_eq!(wait_for(&mut node, TIMEOUT).and_then(|status| status.code()), Some(0));
}

#[test]
fn sighup_is_ignored_and_a_missing_document_is_not_logged() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = founder(directory.path());
    node.run(&["get", "absent"]).expect(3);
    signal(node.process(), Signal::HUP);
    until("the signal is logged", TIMEOUT, || node.log().contains("SIGHUP"));
    node.run(&["put", "a", "{}"]).expect(0);
    signal(node.process(), Signal::TERM);
    assert!(wait_for(node.process(), TIMEOUT).unwrap().success());
    let log = node.log();
    assert!(log.contains("event=\"stopped\"") && !log.contains("request_refused"), "{log}");
}
