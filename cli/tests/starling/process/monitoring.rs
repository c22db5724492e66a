//! The monitoring listener and the log of real nodes.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::support::{Node, until};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a node with a monitoring listener.
pub fn monitored(directory: &Path, more: &[&str]) -> Node {
    // The log may already have the address of an earlier run.
    let starts = |log: &str| log.matches("metrics_listening").count();
    let before = starts(&std::fs::read_to_string(directory.join("log")).unwrap_or_default());
    let node = Node::start(
        directory,
        &[&["--metrics-listen", "127.0.0.1:0", "--log-format", "json"], more].concat(),
    );
    until("it logs the new address", TIMEOUT, || starts(&node.log()) > before);
    node
}

/// The status and the whole response to a GET on the monitoring listener.
pub fn probe(node: &Node, path: &str) -> (u16, String) {
    until("it logs the address", TIMEOUT, || node.log().contains("metrics_listening"));
    let log = node.log();
    let line = log.lines().rfind(|line| line.contains("metrics_listening")).expect("it is logged");
    let event: Value = serde_json::from_str(line).expect("JSON");
    let mut stream = TcpStream::connect(event["address"].as_str().expect("an address")).expect("it listens");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: hub\r\nConnection: close\r\n\r\n").expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    (response[9..12].parse().expect("a status"), response)
}

#[test]
fn the_listener_serves_only_metrics_and_health_and_shows_lag_and_member_states() {
    let home = tempfile::tempdir().expect("a directory");
    let hub = monitored(&home.path().join("hub"), &[]);
    hub.run(&["space", "create", "shop"]).expect(0);
    until("the hub is ready", TIMEOUT, || probe(&hub, "/readyz").0 == 200);
    for path in starling_api::route::ALL {
        let served = ["/metrics", "/healthz", "/readyz"].contains(path);
        assert_eq!(
            probe(&hub, &path.replace(['{', '*', '}'], "")).0,
            if served { 200 } else { 404 },
            "{path}"
        );
    }
    let shows = |node: &Node, line: &str| {
        until(line, TIMEOUT, || probe(node, "/metrics").1.contains(&format!("\nstarling_{line}\n")));
    };
    // The leaf's quota is used up by the first write, so it cannot take the next two.
    let ticket = hub.run(&["invite"]).expect(0);
    let leaf = monitored(&home.path().join("leaf"), &["--space-quota", "1KiB", "--join", ticket.line()]);
    shows(&hub, "members{state=\"alive\"} 1");
    let large = serde_json::json!({"numbers": Vec::from_iter((0..1_000).map(|n| n * n))}).to_string();
    until("the leaf writes", TIMEOUT, || leaf.run(&["put", "large", &large]).code == Some(0));
    hub.run(&["put", "a", "{}"]).expect(0);
    hub.run(&["put", "b", "{}"]).expect(0);
    shows(&leaf, "replication_lag_changes 2");
    shows(&hub, "member_lag_changes 2");
    shows(&hub, "replication_lag_changes 0");
    shows(&hub, "responsive 1");
    leaf.kill();
    shows(&hub, "members{state=\"alive\"} 0");
}

#[test]
fn a_node_is_ready_after_its_first_sync_and_stays_ready_alone() {
    let home = tempfile::tempdir().expect("a directory");
    let hub_dir = home.path().join("hub");
    let leaf_dir = home.path().join("leaf");
    let joined = |node: &Node| probe(node, "/readyz").0;
    let hub = monitored(&hub_dir, &[]);
    assert_eq!(joined(&hub), 503);
    hub.run(&["space", "create", "shop"]).expect(0);
    until("the hub is ready", TIMEOUT, || joined(&hub) == 200);
    hub.run(&["put", "a", "{}"]).expect(0);
    let ticket = hub.run(&["invite"]).expect(0);
    hub.kill();

    monitored(&leaf_dir, &["--join", ticket.line()]).kill();
    let leaf = monitored(&leaf_dir, &[]);
    assert_eq!((probe(&leaf, "/healthz").0, joined(&leaf)), (200, 503));
    for (line, exit) in [("get a", 9), ("get a /x", 9), ("history a", 9), ("export", 9), ("put a {}", 4)] {
        let ran = leaf.run(&Vec::from_iter(line.split(' ').chain(["--space", "shop"]))).expect(exit);
        assert!(ran.stderr.contains("wait and try again"), "{line}: {}", ran.stderr);
    }
    assert!(probe(&leaf, "/metrics").1.contains("starling_warnings{code=\"busy\"} 0"));

    let status = leaf.run(&["--output", "json", "status"]).expect(0).json();
    let hub = monitored(&hub_dir, &["--join", status["listen"][0].as_str().expect("an address")]);
    until("the leaf is ready", TIMEOUT, || joined(&leaf) == 200);
    hub.kill();
    leaf.run(&["get", "a"]).expect(0);
    leaf.run(&["get", "b"]).expect(3);
    leaf.kill();
    let leaf = monitored(&leaf_dir, &["--join", ticket.line()]);
    until("the leaf is ready alone", TIMEOUT, || joined(&leaf) == 200);
}

#[test]
fn the_log_names_a_member_that_is_gone() {
    let (home, founder) = crate::support::spaces::node_with_shop("founder");
    let ticket = founder.run(&["invite", "--role", "writer"]).expect(0);
    let flags = ["--name", "two", "--log-format", "json", "--log-level", "info", "--join", ticket.line()];
    let two = Node::start(&home.path().join("two"), &flags);
    // No statement names a founder, so its name must come from a heartbeat.
    until("the founder is heard", TIMEOUT, || two.run(&["members"]).stdout.contains("founder"));
    founder.kill();
    let away = || {
        two.log()
            .lines()
            .find(|line| line.contains("member is away") && line.ends_with('}'))
            .map(str::to_owned)
    };
    until("the founder is away", TIMEOUT, || away().is_some());
    let line: Value = serde_json::from_str(&away().expect("a line")).expect("JSON");
    assert_eq!([&line["member_name"], &line["space_name"]], ["founder", "shop"]);
    assert_eq!(line["member"].as_str().map(str::len), Some(64));
}
