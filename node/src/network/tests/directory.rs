use starling_crdt::base::id::{AuthorKey, Topic};

use super::node::{Node, QUIC, TCP, connect};
use crate::network::{Command, Discovery, Event};

const TOPIC: Topic = Topic([31; 32]);

fn found(node: &mut Node, other: AuthorKey) -> Vec<String> {
    node.wait("discovery by the directory", |event| match event {
        Event::Discovered { peer, addresses, how: Discovery::Directory } if *peer == other => {
            Some(addresses.clone())
        }
        _ => None,
    })
}

/// The intermediate node subscribes to nothing: it is not a member.
#[test]
fn two_members_find_each_other_through_a_node_both_know() {
    let mut one = Node::new(230, TCP);
    let mut two = Node::new(231, QUIC);
    let mut between = Node::new(232, TCP);
    one.send(Command::Subscribe { topic: TOPIC });
    two.send(Command::Subscribe { topic: TOPIC });
    connect(&mut one, &mut between);
    // This name works from only one host, so it must not be shared.
    between.dial(None, &two.address.replace("ip4/127.0.0.1", "dns4/localhost"));
    between.wait_up(two.key());
    two.wait_up(between.key());
    let where_two = found(&mut one, two.key());
    let where_one = found(&mut two, one.key());
    assert!(
        where_two.iter().all(|discovered| *discovered == two.address),
        "{where_two:?} is {} alone",
        two.address
    );
    assert!(where_one.contains(&one.address), "{where_one:?} holds {}", one.address);
    let dialled = |node: &mut Node, other| {
        node.has(|event| matches!(event, Event::PeerUp { peer, .. } if *peer == other))
    };
    assert!(!dialled(&mut one, two.key()) && !dialled(&mut two, one.key()), "whom to dial, the core says");
    // The discovered addresses work.
    let peer = Some(two.key());
    let addresses = where_two;
    one.send(Command::Dial { peer, addresses });
    one.wait_up(two.key());
}

#[test]
fn subscribers_of_another_topic_are_not_returned() {
    let mut one = Node::new(233, TCP);
    let mut two = Node::new(234, TCP);
    let mut between = Node::new(235, TCP);
    let mut three = Node::new(236, TCP);
    for (node, topic) in [(&one, TOPIC), (&two, Topic([32; 32])), (&three, TOPIC)] {
        node.send(Command::Subscribe { topic });
    }
    connect(&mut one, &mut between);
    connect(&mut two, &mut between);
    connect(&mut three, &mut between);
    let stranger = two.key();
    found(&mut one, three.key());
    found(&mut three, one.key());
    let discovered = |event: &Event| matches!(event, Event::Discovered { peer, how: Discovery::Directory, .. } if *peer == stranger);
    assert!(!one.has(discovered) && !three.has(discovered));
}
