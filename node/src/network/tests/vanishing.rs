use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::node::{Node, TCP, config};
use crate::network::{Command, Event, Timeouts};

/// A TCP proxy to `port` that can drop all traffic while keeping its sockets open, like a host that lost power.
struct Relay {
    port: u16,
    silent: Arc<AtomicBool>,
}

impl Relay {
    fn new(port: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let relay = Self {
            port: listener.local_addr().expect("an address").port(),
            silent: Arc::new(AtomicBool::new(false)),
        };
        let silent = relay.silent.clone();
        thread::spawn(move || {
            for inbound in listener.incoming() {
                let inbound = inbound.expect("a connection");
                let outbound = TcpStream::connect(("127.0.0.1", port)).expect("the node listens");
                for (from, to) in [(&inbound, &outbound), (&outbound, &inbound)] {
                    let (from, to) = (from.try_clone().expect("a clone"), to.try_clone().expect("a clone"));
                    let silent = silent.clone();
                    thread::spawn(move || pass(from, to, &silent));
                }
            }
        });
        relay
    }
}

fn pass(mut from: TcpStream, mut to: TcpStream, silent: &AtomicBool) {
    let mut buffer = [0; 4_096];
    while let Ok(read @ 1..) = from.read(&mut buffer) {
        if !silent.load(Ordering::SeqCst) && to.write_all(&buffer[..read]).is_err() {
            return;
        }
    }
}

#[test]
fn a_host_that_vanishes_is_noticed_within_seconds_on_both_sides() {
    let mut a = Node::new(90, TCP);
    let mut b = Node::new(91, TCP);
    let port = b.address.rsplit('/').next().and_then(|port| port.parse().ok()).expect("a port");
    let relay = Relay::new(port);
    a.dial(Some(b.key()), &format!("/ip4/127.0.0.1/tcp/{}", relay.port));
    a.wait_up(b.key());
    b.wait_up(a.key());
    relay.silent.store(true, Ordering::SeqCst);
    let silent = Instant::now();
    a.wait_down(b.key());
    b.wait_down(a.key());
    assert!(silent.elapsed() < Duration::from_secs(8), "{:?}", silent.elapsed());
}

#[test]
fn a_dead_connection_ends_long_before_its_timeout_when_the_peer_returns() {
    // With one slot the new connection is refused. With two it reveals a new instance ID.
    for (seed, per_peer) in [(96, 1), (98, 2)] {
        let node = |seed| {
            let mut settings = config(seed, &[TCP]);
            settings.connections.per_peer = per_peer;
            settings.timeouts =
                Timeouts { ping_period: Duration::from_millis(200), silence_max: Duration::from_secs(600) };
            Node::with(&settings, 100_000).expect("the network starts")
        };
        let mut peer = node(seed);
        let old = node(seed + 1);
        let restarted = node(seed + 1);
        let port = peer.address.rsplit('/').next().and_then(|port| port.parse().ok()).expect("a port");
        let relay = Relay::new(port);
        old.dial(Some(peer.key()), &format!("/ip4/127.0.0.1/tcp/{}", relay.port));
        peer.wait("identification", |event| matches!(event, Event::Discovered { .. }).then_some(()));
        relay.silent.store(true, Ordering::SeqCst);
        restarted.dial(Some(peer.key()), &peer.address);
        peer.wait_down(old.key());
    }
}

#[test]
fn an_idle_host_keeps_its_connection() {
    let mut a = Node::new(92, TCP);
    let mut b = Node::new(93, TCP);
    super::node::connect(&mut a, &mut b);
    // Wait longer than the connection timeout, measured in ping responses.
    for _ in 0..4 {
        a.wait("answered ping", |event| {
            matches!(event, crate::network::Event::RoundTrip { .. }).then_some(())
        });
    }
    assert!(!a.has(|event| matches!(event, crate::network::Event::PeerDown { .. })));
}

/// A node with short timeouts that accepts `per_peer` connections from each peer.
fn limited(seed: u8, per_peer: u32) -> Node {
    let mut settings = config(seed, &[TCP]);
    settings.connections.per_peer = per_peer;
    settings.timeouts =
        Timeouts { ping_period: Duration::from_millis(200), silence_max: Duration::from_secs(2) };
    Node::with(&settings, 100_000).expect("the network starts")
}

/// Dials until `is_done` holds, as a node would but sooner.
fn redial(node: &mut Node, address: &str, mut is_done: impl FnMut(&mut Node) -> bool) {
    let give_up = Instant::now() + super::node::DEADLINE;
    while !is_done(node) {
        assert!(Instant::now() < give_up, "the dials had no effect");
        node.dial(None, address);
        thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_duplicate_identity_is_reported_although_the_original_holds_every_slot() {
    let _turn = super::node::heavy_load();
    let mut peer = limited(94, 1);
    let mut first = limited(95, 1);
    let mut copy = limited(95, 1);
    super::node::connect(&mut first, &mut peer);
    redial(&mut copy, &peer.address, |copy| copy.has(|event| matches!(event, Event::RoundTrip { .. })));
    let doubled = peer.wait("duplicate", |event| match event {
        Event::Doubled { peer, .. } => Some(*peer),
        _ => None,
    });
    assert_eq!(doubled, first.key());
    assert!(!first.has(|event| matches!(event, Event::TurnedAway { .. } | Event::PeerDown { .. })));
}

#[test]
fn one_process_that_keeps_redialling_is_no_duplicate_identity() {
    let _turn = super::node::heavy_load();
    let mut peer = limited(188, 1);
    let mut single = limited(189, 2);
    super::node::connect(&mut single, &mut peer);
    let identified = |event: &Event| matches!(event, Event::Discovered { .. }).then_some(());
    peer.wait("identification", identified);
    redial(&mut single, &peer.address.clone(), |_| peer.has(|event| identified(event).is_some()));
    // Both connections answer pings for longer than the proof of a duplicate would take.
    while peer.has(|event| matches!(event, Event::RoundTrip { .. })) {
        peer.wait("ping", |event| matches!(event, Event::RoundTrip { .. }).then_some(()));
    }
    for _ in 0..30 {
        peer.wait("ping", |event| matches!(event, Event::RoundTrip { .. }).then_some(()));
    }
    assert!(!peer.has(|event| matches!(event, Event::Doubled { .. } | Event::PeerDown { .. })));
}

#[test]
fn a_blocked_node_reports_that_it_is_turned_away() {
    let _turn = super::node::heavy_load();
    let peer = limited(186, 1);
    let mut blocked = limited(187, 1);
    peer.send(Command::Block { peer: blocked.key() });
    redial(&mut blocked, &peer.address, |node| node.has(|event| matches!(event, Event::TurnedAway { .. })));
}
