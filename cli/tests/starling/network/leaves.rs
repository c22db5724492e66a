//! A hub with two leaves that cannot dial each other.

use std::time::Duration;

use crate::support::asking::join;
use crate::support::{Node, until};

#[test]
fn leaves_confirm_and_compare_through_their_hub() {
    let home = tempfile::tempdir().expect("a directory");
    let hub = Node::spawn(&home.path().join("hub"), &["--name", "hub"]).serving();
    hub.run(&["space", "create", "shops"]).expect(0);
    let ticket = hub.run(&["invite", "--role", "writer", "--uses", "2"]).expect(0);
    // The leaves advertise a port that never answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let nowhere = format!("/ip4/127.0.0.1/tcp/{}", silent.local_addr().expect("an address").port());
    let [east, west] = ["east", "west"].map(|name| {
        let leaf = Node::spawn(&home.path().join(name), &["--name", name, "--advertise", &nowhere]).serving();
        leaf.run(&["join", ticket.stdout.trim()]).expect(0);
        leaf
    });
    let members = |state| east.run(&["members", "--state", state]).expect(0).stdout;
    // A member has its name once its heartbeat has arrived.
    until("east knows both", Duration::from_secs(60), || {
        ["hub\t", "west\t"].iter().all(|name| members("alive").contains(name))
    });

    east.run(&["put", "flags", "{}", "--confirm", "2", "--timeout", "60s"]).expect(0);
    assert!(members("alive").lines().all(|line| line.contains("\tyes\t")), "{}", members("alive"));
    east.run(&["compare", "west", "--timeout", "60s"]).expect(0);

    west.run(&["space", "leave", "shops", "--yes"]).expect(0);
    until("west has left", Duration::from_secs(60), || members("left").contains("west"));
    for command in [&["put", "more", "{}", "--confirm", "all", "--timeout", "60s"][..], &["wait"]] {
        let ran = east.run(command).expect(0);
        assert!(ran.stderr.contains("not waited for: west"), "{}", ran.stderr);
    }
}

#[test]
fn a_full_hub_refuses_another_leaf_and_says_so() {
    let home = tempfile::tempdir().expect("a directory");
    let hub = Node::spawn(&home.path().join("hub"), &["--max-connections", "1"]).serving();
    hub.run(&["space", "create", "shops"]).expect(0);
    let ticket = hub.run(&["invite", "--role", "writer", "--uses", "2"]).expect(0);
    let east = Node::spawn(&home.path().join("east"), &["--name", "east"]).serving();
    join(&east, ticket.stdout.trim());

    let _west = Node::spawn(&home.path().join("west"), &["--join", ticket.stdout.trim()]);
    until("the hub refuses", Duration::from_secs(60), || hub.log().contains("connection_limit"));
    let peers = hub.run(&["peers"]).expect(0).stdout;
    assert!(peers.lines().count() == 1 && peers.starts_with("east\t"), "{peers}");
}
