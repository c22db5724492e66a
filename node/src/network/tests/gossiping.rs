use std::collections::BTreeSet;

use starling_crdt::base::id::Topic;
use starling_crdt::base::limits::GOSSIP_BYTES_MAX;

use super::node::{Node, QUIC, TCP, connect, eventually, follow};
use crate::network::{Command, Event, Verdict};

const TOPIC: Topic = Topic([7; 32]);
const OTHER: Topic = Topic([8; 32]);

/// Number of nodes on one IP address.
const CROWD: usize = 20;
const CROWD_SEED: u8 = 150;

fn pair(seed: u8, listen: &str) -> (Node, Node) {
    let mut a = Node::new(seed, TCP);
    let mut b = Node::new(seed + 1, listen);
    connect(&mut a, &mut b);
    follow(&mut a, &mut b, TOPIC);
    (a, b)
}

fn heard_both_ways(seed: u8, listen: &str) {
    let (mut a, mut b) = pair(seed, listen);
    a.publish(TOPIC, b"from a");
    let heard = b.hear();
    assert_eq!((heard.from, heard.payload.as_slice()), (a.key(), b"from a".as_slice()));
    b.send_verdict(&heard, Verdict::Accept);
    b.publish(TOPIC, b"from b");
    let heard = a.hear();
    assert_eq!((heard.from, heard.payload.as_slice()), (b.key(), b"from b".as_slice()));
    a.send_verdict(&heard, Verdict::Accept);
    a.publish(TOPIC, b"from a");
    eventually("the second publish counts as a repetition", || a.handle.counts().published_again == 1);
}

#[test]
fn gossip_travels_both_ways_over_tcp() {
    heard_both_ways(10, TCP);
}

#[test]
fn gossip_travels_both_ways_over_quic() {
    heard_both_ways(12, QUIC);
}

#[test]
fn the_largest_payloads_arrive_one_behind_the_other() {
    let (a, mut b) = pair(14, TCP);
    let payloads: Vec<Vec<u8>> = (0..20).map(|n| vec![n; GOSSIP_BYTES_MAX]).collect();
    for payload in &payloads {
        a.publish(TOPIC, payload);
    }
    for payload in &payloads {
        let heard = b.hear();
        assert!(heard.payload == *payload);
        b.send_verdict(&heard, Verdict::Accept);
    }
}

#[test]
fn a_burst_of_small_payloads_arrives_whole() {
    let (a, mut b) = pair(16, TCP);
    for n in 0..2_000_u32 {
        a.publish(TOPIC, &n.to_be_bytes());
    }
    for _ in 0..2_000 {
        let heard = b.hear();
        b.send_verdict(&heard, Verdict::Accept);
    }
    assert_eq!(a.handle.counts().slow_peers, 0);
}

#[test]
fn a_message_travels_on_only_when_accepted() {
    let mut a = Node::new(20, TCP);
    let mut b = Node::new(21, TCP);
    let mut c = Node::new(22, TCP);
    connect(&mut a, &mut b);
    connect(&mut c, &mut b);
    follow(&mut a, &mut b, TOPIC);
    follow(&mut b, &mut c, TOPIC);
    for (verdict, payload) in [(Verdict::Reject, b"reject"), (Verdict::Ignore, b"ignore")] {
        a.publish(TOPIC, payload);
        let heard = b.hear();
        assert_eq!(heard.payload, payload);
        b.send_verdict(&heard, verdict);
    }
    a.publish(TOPIC, b"accept");
    let heard = b.hear();
    assert_eq!(heard.payload, b"accept");
    assert!(!c.has(|event| matches!(event, Event::Gossip { .. })), "before the verdict");
    b.send_verdict(&heard, Verdict::Accept);
    let heard = c.hear();
    assert_eq!((heard.from, heard.payload.as_slice()), (b.key(), b"accept".as_slice()));
    // Gossip on one link is ordered, so any message that B had forwarded earlier would have arrived by now.
    assert!(!c.has(|event| matches!(event, Event::Gossip { .. })));
}

#[test]
fn twenty_nodes_behind_one_address_all_hear_each_of_them() {
    let _turn = super::node::heavy_load();
    let mut nodes: Vec<Node> = (0..CROWD).map(|n| Node::new(CROWD_SEED + n as u8, TCP)).collect();
    for near in 0..CROWD {
        for step in [1, 2, 5] {
            let far = (near + step) % CROWD;
            let [one, other] = nodes.get_disjoint_mut([near, far]).expect("two nodes");
            connect(one, other);
            follow(one, other, TOPIC);
        }
    }
    // Each node's message reaches all others: no node is excluded because of its address.
    for speaker in 0..CROWD {
        let published = [speaker as u8; 300];
        nodes[speaker].publish(TOPIC, &published);
        let mut deaf: BTreeSet<usize> = (0..CROWD).filter(|node| *node != speaker).collect();
        eventually("everyone hears it", || {
            deaf.retain(|node| match nodes[*node].heard() {
                Some(heard) => {
                    assert_eq!(heard.payload, published);
                    nodes[*node].send_verdict(&heard, Verdict::Accept);
                    false
                }
                None => true,
            });
            deaf.is_empty()
        });
    }
}

#[test]
fn fresh_nodes_hear_each_other_without_a_heartbeat() {
    let mut a = Node::new(24, TCP);
    let mut b = Node::new(25, TCP);
    follow(&mut a, &mut b, TOPIC);
    connect(&mut a, &mut b);
    a.publish(TOPIC, b"first");
    assert_eq!(b.hear().payload, b"first");
}

#[test]
fn unfollowed_topics_are_not_delivered() {
    let (mut a, mut b) = pair(26, TCP);
    follow(&mut a, &mut b, OTHER);
    b.send(Command::Unsubscribe { topic: TOPIC });
    b.flush();
    a.publish(TOPIC, b"dropped");
    a.publish(OTHER, b"later");
    assert_eq!(b.hear().payload, b"later");
    b.share(TOPIC, a.key());
    a.publish(TOPIC, b"again");
    assert_eq!(b.hear().payload, b"again");
}

#[test]
fn gossip_is_sent_only_to_the_members_of_its_space() {
    let [mut hub, mut writer, mut reader, mut outsider] =
        [240, 241, 242, 243].map(|seed| Node::new(seed, TCP));
    for node in [&mut writer, &mut reader, &mut outsider] {
        connect(node, &mut hub);
        follow(node, &mut hub, OTHER);
    }
    // The outsider knows the topic, and would take its messages.
    outsider.share(TOPIC, hub.key());
    hub.send(Command::Subscribe { topic: TOPIC });
    hub.publish(TOPIC, b"before any member is known");
    eventually("the publish finds nobody", || hub.handle.counts().published_to_nobody == 1);
    follow(&mut writer, &mut hub, TOPIC);
    follow(&mut reader, &mut hub, TOPIC);

    hub.publish(TOPIC, b"published");
    assert_eq!(reader.hear().payload, b"published");
    writer.publish(TOPIC, b"forwarded");
    let heard = hub.hear();
    hub.send_verdict(&heard, Verdict::Accept);
    assert_eq!(reader.hear().payload, b"forwarded");

    // The verdict comes after the removal.
    writer.publish(TOPIC, b"forwarded after the removal");
    let heard = hub.hear();
    hub.handle.set_member(TOPIC, reader.key(), false, true);
    hub.send_verdict(&heard, Verdict::Accept);
    hub.publish(TOPIC, b"published after the removal");

    // Gossip on one link is ordered, so any earlier message would arrive before this one.
    hub.publish(OTHER, b"for all");
    assert_eq!(outsider.hear().payload, b"for all");
    assert_eq!(reader.hear().payload, b"for all");
}

/// Connects two members.
fn link(a: &mut Node, b: &mut Node) {
    connect(a, b);
    follow(a, b, TOPIC);
}

#[test]
fn a_pruned_link_delivers_when_the_eager_one_does_not() {
    let [mut writer, mut relay, mut reader] = [244, 245, 246].map(|seed| Node::new(seed, TCP));
    link(&mut writer, &mut relay);
    link(&mut writer, &mut reader);
    link(&mut relay, &mut reader);
    let mut number = 0_u32;
    super::node::eventually("a message that was announced and requested", || {
        // The first round gives the reader a duplicate. In the second, the writer leaves it out.
        let modes = [vec![], vec![reader.key()]].map(|except| {
            number += 1;
            writer
                .handle
                .publish(
                    starling_crdt::protocol::gossip::router::Routing::BULK,
                    TOPIC,
                    number.to_be_bytes().into(),
                    except,
                )
                .expect("queued");
            let heard = relay.hear();
            relay.send_verdict(&heard, Verdict::Accept);
            let heard = reader.hear();
            assert_eq!(heard.payload, number.to_be_bytes());
            reader.send_verdict(&heard, Verdict::Ignore);
            heard.token.message.mode
        });
        modes[1] == starling_crdt::protocol::gossip::router::Mode::Requested
    });
}
