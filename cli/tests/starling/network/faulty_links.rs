//! Tests hosts whose network is partly broken, in network namespaces.

use crate::support::asking::{TIMEOUT, items, join, listening, ticket, until_equal};
use crate::support::virtual_hosts::{Link, address};
use crate::support::{Node, until};

fn warns(node: &Node, code: &str) -> bool {
    node.run(&["status"]).expect(0).stdout.contains(&format!("warning\t{code}:"))
}

#[test]
fn an_address_that_appears_after_the_start_is_bound() {
    let Some(link) = Link::new(1) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let late = ["/ip4/192.0.2.9/tcp/4710", "/ip4/192.0.2.9/udp/4710/quic-v1"];
    let node = link.start(0, directory.path(), &["--no-mdns", "--listen", late[0], "--listen", late[1]]);
    assert!(warns(&node, "not-listening"));
    link.ip(0, "address add 192.0.2.9/32 dev eth0");
    until("both are bound", TIMEOUT, || listening(&node).len() == 2 && !warns(&node, "not-listening"));
}

#[test]
fn a_container_host_announces_its_real_address() {
    let Some(link) = Link::new(1) else { return };
    for number in 1..20 {
        link.ip(0, &format!("link add br-{number} up type bridge"));
        link.ip(0, &format!("address add 10.{number}.0.1/16 dev br-{number}"));
    }
    let directory = tempfile::tempdir().expect("a directory");
    let node = link.start(0, directory.path(), &["--no-mdns", "--listen", "/ip4/0.0.0.0/tcp/4710"]);
    until("all are bound", TIMEOUT, || listening(&node).len() == 21);
    let status = node.run(&["status", "--output", "json"]).expect(0).json();
    assert_eq!(status["advertise"], serde_json::json!([format!("/ip4/{}/tcp/4710", address(0))]));
}

/// The shop dials its hub over TCP, on a path that starts to drop large packets. A large write must arrive over `transport`.
fn crosses_a_black_hole(listen: &[&str], transport: &str) {
    let Some(link) = Link::new(2) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let start_hub = |listen: &[&str]| {
        let flags =
            Vec::from_iter(listen.iter().flat_map(|address| ["--listen", address]).chain(["--no-mdns"]));
        link.start(0, directory.path(), &flags)
    };
    // The ticket has the TCP address only.
    let hub = start_hub(&listen[..1]);
    hub.run(&["space", "create", "shops"]).expect(0);
    let ticket = ticket(&hub, "reader");
    hub.kill();
    let hub = start_hub(listen);
    let shop = link.start(1, directory.path(), &["--no-mdns", "--listen", "/ip4/127.0.0.1/tcp/0"]);
    join(&shop, &ticket);
    link.drop_packets_above(1_400);
    // It must not compress to one packet.
    let noise = Vec::from_iter((0..1_000_u64).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 12));
    hub.run(&["put", "prices", &serde_json::json!({ "v": noise }).to_string()]).expect(0);
    until_equal(&[&hub, &shop], &["prices"], 2 * TIMEOUT);
    // If the hub times out the stalled connection only now, it closes the new one too, and the shop redials.
    let mut peers = Vec::new();
    until("the shop is connected", TIMEOUT, || {
        peers = items(&shop, &["peers"]);
        peers.iter().any(|peer| peer["connected"] == true)
    });
    assert_eq!(peers[0]["transport"], transport, "{}", shop.log());
}

#[test]
fn a_path_that_drops_large_packets_is_crossed_with_small_segments() {
    crosses_a_black_hole(&["/ip4/0.0.0.0/tcp/4710"], "tcp");
}

#[test]
fn a_path_that_drops_large_packets_is_crossed_with_another_transport() {
    crosses_a_black_hole(&["/ip4/0.0.0.0/tcp/4710", "/ip4/0.0.0.0/udp/4710/quic-v1"], "quic");
}
