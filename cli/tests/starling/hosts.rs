//! Real nodes on misbehaving hosts: stalled logs, signals, copied directories, data from older releases.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use starling_api::{Client, Code, NodeAddress};
use starling_crdt::document::{Edit, Json};
use starling_crdt::replica::{Condition, LocalRequest, Reply, Write};
use starling_node::config::{Config, ConfigOverrides};

use crate::support::{Node, run, run_with_input, starling, until, wait_for};
use crate::watched::Watched;

const TIMEOUT: Duration = Duration::from_secs(60);

fn signal(process: &Child, signal: Signal) {
    kill_process(Pid::from_child(process), signal).unwrap();
}

fn founder(directory: &Path) -> Node {
    let node = Node::start(directory, &["--name", "one"]);
    node.run(&["space", "create", "shop"]).expect(0);
    node
}

/// Writes to a stopped node's only space below the service layer, which allows any name that 0.1.0 allowed.
pub fn write_unchecked(directory: &Path, name: &str, json: &str) {
    let overrides = ConfigOverrides {
        data_dir: Some(directory.to_owned()),
        listen: vec!["/ip4/127.0.0.1/tcp/0".to_owned()],
        mdns: Some(false),
        ..ConfigOverrides::default()
    };
    let config = Config::load(overrides, |_| None).unwrap();
    starling_node::runtime().unwrap().block_on(async {
        let node = starling_node::node::Node::start(&config).await.unwrap();
        let Ok(Reply::Status(status)) = node.handle().request(LocalRequest::Status).await else {
            panic!("no status")
        };
        let write = Write {
            space: status.spaces[0].id,
            document: name.parse().unwrap(),
            edit: Edit::Put { value: Json::parse(json).unwrap(), base: None },
            condition: Condition::default(),
            request_id: None,
        };
        node.handle().request(LocalRequest::Write(Box::new(write))).await.unwrap();
        let (trigger, shutdown) = starling_node::shutdown::channel();
        trigger.request();
        node.run(shutdown).await.unwrap();
    });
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

#[test]
fn dot_segments_are_refused_in_new_names_and_reported_in_existing_ones() {
    let directory = tempfile::tempdir().unwrap();
    founder(directory.path()).kill();
    let old = "tmp/../config/web";
    write_unchecked(directory.path(), old, r#"{"n":1}"#);
    let node = Watched::start(directory.path(), &["--name", "one"]);
    for name in [".", "..", "a/./b", "a/..", "../a"] {
        node.refuses(&["put", name, "{}"], Code::BadDocumentName);
    }
    for command in [&["batch"][..], &["batch", "--dry-run"]] {
        let batch = run_with_input(node.command(command), r#"{"op":"put","doc":"a/../b","value":{}}"#);
        assert!(batch.code != Some(0) && batch.stderr.contains("segment"), "{}", batch.stderr);
    }
    for name in ["config/web", ".hidden", "a/...", "a..b"] {
        node.run(&["put", name, "{}"]).expect(0);
    }
    for _ in 0..2 {
        let status = node.run(&["status"]).expect(0).stdout;
        assert!(status.contains("unsafe-name") && status.contains(&format!("{old:?} by ")), "{status}");
    }
    node.run(&["set", old, "/n", "2"]).expect(0);
    assert_eq!(node.run(&["get", old, "/n"]).expect(0).line(), "2");
    node.run(&["rm", old]).expect(0);
    node.run(&["get", "config/web"]).expect(0);
    node.refuses(&["put", old, "{}"], Code::BadDocumentName);
    assert!(!node.run(&["status"]).expect(0).stdout.contains("unsafe-name"));
}

#[test]
fn a_partial_put_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let node = Watched::start(directory.path(), &[]);
    node.run(&["space", "create", "shop"]).expect(0);
    let headers = "content-length: 2\r\ncontent-range: bytes 0-1/9";
    node.refuses_request("PUT /v1/spaces/shop/docs/a", headers, b"{}", Code::BadRequest);
    node.run(&["get", "a"]).expect(3);
}

#[test]
fn piped_status_names_the_space_of_each_member_list() {
    let directory = tempfile::tempdir().unwrap();
    let node = founder(directory.path());
    node.run(&["space", "create", "depot"]).expect(0);
    let status = node.run(&["status", "--all"]).expect(0).stdout;
    for space in ["shop", "depot"] {
        let mut lines = status.lines().skip_while(|line| !line.starts_with(&format!("members of\t{space} ")));
        assert!(lines.nth(1).is_some_and(|row| row.starts_with("one\tadmin")), "{status}");
    }
}

#[test]
fn reading_before_the_first_change_says_that_the_document_did_not_exist() {
    let directory = tempfile::tempdir().unwrap();
    let node = founder(directory.path());
    node.run(&["put", "a", "{}"]).expect(0);
    let error = node.run(&["get", "a", "--at", "2001-01-01"]).expect(3).stderr;
    assert!(error.contains("did not exist at 2001-01-01") && !error.contains("heads"), "{error}");
}

#[test]
fn two_running_copies_raise_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    let (one, two) = pair(directory.path());
    let copies = [two.directory.clone(), directory.path().join("copy")];
    two.kill();
    copy_node(&copies[0], &copies[1]);
    let _running = copies.map(|copy| Node::start(&copy, &[]));
    until("the peer warns", TIMEOUT, || one.run(&["status"]).stdout.contains("same-identity"));
}

fn copy_node(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for file in ["identity.pem", "store.redb"] {
        std::fs::copy(from.join(file), to.join(file)).unwrap();
    }
}

#[test]
fn a_rolled_back_node_refuses_positions_from_its_lost_future() {
    let directory = tempfile::tempdir().unwrap();
    let [live, snapshot] = ["live", "snapshot"].map(|name| directory.path().join(name));
    let put = |node: &Node, name: &str| {
        let written = node.run(&["--output", "json", "put", name, "{}"]).expect(0).json();
        written["position"].as_str().unwrap().to_owned()
    };
    let node = founder(&live);
    let [first, second] = ["a", "b"].map(|name| put(&node, name));
    node.kill();
    copy_node(&live, &snapshot);
    let lost = put(&Node::start(&live, &[]), "lost");

    let node = Node::start(&snapshot, &[]);
    let [third, ..] = ["c", "d", "e", "f"].map(|name| put(&node, name));
    node.run(&["watch", "--since", &lost]).expect(3);
    let mut watch = node.command(&["watch", "--since", &first]).stdout(Stdio::piped()).spawn().unwrap();
    let lines: Vec<_> =
        BufReader::new(watch.stdout.take().unwrap()).lines().take(2).map(Result::unwrap).collect();
    watch.kill().unwrap();
    watch.wait().unwrap();
    let positions: Vec<_> = lines.iter().filter_map(|line| line.split('\t').next()).collect();
    assert_eq!(positions, [second, third]);
}

/// A founder and one other member.
fn pair(directory: &Path) -> (Node, Node) {
    let one = founder(&directory.join("one"));
    let two = Node::start(&directory.join("two"), &["--name", "two"]);
    two.run(&["join", one.run(&["invite", "--role", "writer"]).expect(0).line()]).expect(0);
    one.run(&["put", "a", "{}", "--confirm", "1", "--timeout", "60s"]).expect(0);
    (one, two)
}
