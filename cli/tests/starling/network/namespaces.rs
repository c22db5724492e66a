//! Tests three hosts on one link: mDNS discovery, the README's tour and a link failure.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::asking::{TIMEOUT, connected, items, key, listening, state, until_equal, until_joined};
use crate::support::virtual_hosts::{Link, address, run_with_stdin};
use crate::support::{Node, POLL_INTERVAL, until};

/// Duration of the link failure.
const CUT: Duration = Duration::from_secs(20);
/// Deadline for an unreachable host to become suspect or away.
const NOTICED_WITHIN: Duration = Duration::from_secs(10);
/// Deadline for convergence after the link is restored.
const HEALED_WITHIN: Duration = Duration::from_secs(30);

/// The ticket's address is unused, so only mDNS can find the issuer.
#[test]
fn hosts_on_one_link_find_each_other_and_a_ticket_is_enough() {
    let Some(link) = Link::new(3) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let nobody = format!("/ip4/{}/tcp/4710", address(99));
    let founder = link.start(0, directory.path(), &["--advertise", &nobody]);
    founder.run(&["space", "create", "nearby"]).expect(0);
    let ticket = founder.run(&["invite", "--uses", "2"]).expect(0);
    let mut nodes = vec![founder];
    for host in [1, 2] {
        let node = link.start(host, directory.path(), &[]);
        node.run(&["join", ticket.line()]).expect(0);
        until_joined(&node);
        // Another member can admit the node before it reaches the founder.
        let founder = key(&nodes[0]);
        until("the founder is found", TIMEOUT, || connected(&node, &founder));
        nodes.push(node);
    }
    nodes[2].run(&["put", "doc", "{}"]).expect(0);
    until_equal(&nodes.iter().collect::<Vec<_>>(), &["doc"], TIMEOUT);
}

#[test]
fn the_tour_works_over_tcp_and_a_pulled_cable_heals() {
    tour("/ip4/0.0.0.0/tcp/4710", "tcp");
}

#[test]
fn the_tour_works_over_quic_and_a_pulled_cable_heals() {
    tour("/ip4/0.0.0.0/udp/4710/quic-v1", "quic");
}

fn tour(listen: &str, transport: &str) {
    let Some(link) = Link::new(3) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let nodes: Vec<Node> =
        (0..3).map(|host| link.start(host, directory.path(), &["--no-mdns", "--listen", listen])).collect();
    let [a, b, c] = &nodes[..] else { panic!("three hosts") };
    let all = [a, b, c];
    let keys = all.map(key);
    let own = format!("/ip4/{}/", address(0));
    until("the address others can dial is known", TIMEOUT, || {
        listening(a).iter().any(|found| found.starts_with(&own))
    });
    a.run(&["space", "create", "tour"]).expect(0);
    let ticket = a.run(&["invite", "--role", "admin", "--uses", "2", "--expires", "1h"]).expect(0);
    for node in [b, c] {
        run_with_stdin(node, &["join", "-"], ticket.line());
        until_joined(node);
    }
    let document = r#"{"colour": "blue", "replicas": 3, "visits": {"$counter": 0}}"#;
    a.run(&["put", "config/web", document]).expect(0);
    a.run(&["wait"]).expect(0);
    b.run(&["set", "config/web", "/replicas", "4"]).expect(0);
    b.run(&["inc", "config/web", "/visits"]).expect(0);
    until_equal(&all, &["config/web"], TIMEOUT);
    assert_eq!(c.run(&["get", "config/web", "/replicas"]).expect(0).line(), "4");
    for peer in items(c, &["peers"]) {
        assert!(peer["transport"].as_str().is_some_and(|name| name.contains(transport)), "{peer}");
    }
    until("all are connected with all", TIMEOUT, || {
        all.iter()
            .zip(&keys)
            .all(|(node, own)| keys.iter().filter(|other| *other != own).all(|other| connected(node, other)))
    });

    link.cut(2);
    let cut = Instant::now();
    for (node, set, inc) in [(a, "\"green\"", "1"), (c, "\"red\"", "10")] {
        node.run(&["set", "config/web", "/colour", set]).expect(0);
        node.run(&["inc", "config/web", "/visits", inc]).expect(0);
    }
    let gone = |node: &Node, of: &str| ["suspect", "away"].contains(&state(node, of).as_str());
    let left = NOTICED_WITHIN.saturating_sub(cut.elapsed());
    until("both sides notice the silence", left, || {
        gone(a, &keys[2]) && gone(b, &keys[2]) && gone(c, &keys[0]) && gone(c, &keys[1])
    });
    let noticed = cut.elapsed();
    assert_eq!(state(a, &keys[1]), "alive");
    while cut.elapsed() < CUT {
        thread::sleep(POLL_INTERVAL);
    }
    assert_eq!(state(a, &keys[2]), "away");
    link.heal(2);
    let healed = Instant::now();
    until_equal(&all, &["config/web"], HEALED_WITHIN);
    println!("{transport}: noticed after {noticed:?}, equal {:?} after the heal", healed.elapsed());
    for node in all {
        assert_eq!(node.run(&["get", "config/web", "/visits"]).expect(0).json(), json!({ "$counter": 12 }));
        let conflicts = node.run(&["conflicts"]).expect(0).stdout;
        assert!(conflicts.contains("green") && conflicts.contains("red"), "{conflicts}");
    }
}
