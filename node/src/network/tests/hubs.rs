//! A hub with leaves that have no listen addresses, as if they were behind NAT.

use futures::StreamExt;
use libp2p::swarm::SwarmEvent;
use libp2p::{Multiaddr, SwarmBuilder, noise, tcp, yamux};
use starling_crdt::base::id::{AuthorKey, Topic};

use super::node::{DEADLINE, Node, RUNTIME, TCP, config, connect, eventually, follow};
use crate::network::address::peer_id_text;
use crate::network::{Command, Event, Verdict};

const TOPIC: Topic = Topic([8; 32]);

fn star(leaves: u8) -> (Node, Vec<Node>) {
    let mut hub = Node::new(200, TCP);
    let leaf = |n| Node::with(&config(200 + n, &[]), 10_000).expect("the network starts");
    let mut leaves: Vec<Node> = (1..=leaves).map(leaf).collect();
    let members: Vec<AuthorKey> = leaves.iter().chain([&hub]).map(Node::key).collect();
    hub.handle.set_members(&members);
    for leaf in &mut leaves {
        leaf.handle.set_members(&members);
        connect(leaf, &mut hub);
        follow(leaf, &mut hub, TOPIC);
    }
    (hub, leaves)
}

fn reach(from: &mut Node, to: AuthorKey) {
    eventually("a relayed connection", || {
        from.handle.reach(to, Vec::new()).expect("the network runs");
        from.has(|event| {
            matches!(event, Event::PeerUp { peer, address, .. } if *peer == to && address.ends_with("/p2p-circuit"))
        })
    });
}

#[test]
fn a_hub_forwards_to_all_its_leaves() {
    let _turn = super::node::heavy_load();
    let (mut hub, mut leaves) = star(30);
    leaves[0].publish(TOPIC, b"news");
    let heard = hub.hear();
    hub.send_verdict(&heard, Verdict::Accept);
    for leaf in &mut leaves[1..] {
        assert_eq!(leaf.hear().payload, b"news");
    }
}

#[test]
fn leaves_exchange_requests_through_their_hub() {
    let (_hub, mut leaves) = star(2);
    let asker = leaves[0].key();
    let asked = leaves[1].key();
    reach(&mut leaves[0], asked);
    leaves[0].send(Command::Request { peer: asked, id: 1, body: b"hello".to_vec() });
    let received = leaves[1].wait("a request", |event| match event {
        Event::Request { peer, body, .. } => Some((*peer, body.clone())),
        _ => None,
    });
    assert_eq!(received, (asker, b"hello".to_vec()));
}

#[test]
fn a_hub_gives_a_non_member_neither_a_slot_nor_a_circuit() {
    let (hub, mut leaves) = star(2);
    let leaf = leaves[1].key();
    reach(&mut leaves[0], leaf);
    let circuit = format!("{}/p2p/{}/p2p-circuit", hub.address, peer_id_text(&hub.key()));
    let to_leaf: Multiaddr = format!("{circuit}/p2p/{}", peer_id_text(&leaf)).parse().expect("a multiaddr");
    let refusals = async {
        let mut outsider = SwarmBuilder::with_new_identity()
            .with_tokio()
            .with_tcp(tcp::Config::default(), noise::Config::new, yamux::Config::default)
            .expect("noise takes the key")
            .with_relay_client(noise::Config::new, yamux::Config::default)
            .expect("noise takes the key")
            .with_behaviour(|_, client| client)
            .expect("a behaviour")
            .build();
        outsider.listen_on(circuit.parse().expect("a multiaddr")).expect("a listener");
        let mut refusals = Vec::new();
        while refusals.len() < 2 {
            match outsider.select_next_some().await {
                SwarmEvent::ListenerClosed { reason, .. } => {
                    refusals.push(format!("{reason:?}"));
                    outsider.dial(to_leaf.clone()).expect("a dial");
                }
                SwarmEvent::OutgoingConnectionError { error, .. } => refusals.push(format!("{error:?}")),
                SwarmEvent::Behaviour(event) => panic!("the hub served an outsider: {event:?}"),
                _ => {}
            }
        }
        refusals
    };
    let refusals =
        RUNTIME.block_on(async { tokio::time::timeout(DEADLINE, refusals).await }).expect("in time");
    assert!(refusals.iter().all(|why| why.contains("ResourceLimitExceeded")), "{refusals:?}");
}
