use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use starling_crdt::id::Topic;
use starling_crdt::limits::GOSSIP_BYTES_MAX;

use super::node::{Node, QUIC, TCP, connect, eventually, follow};
use crate::network::{Command, Event, Link, Verdict};

const TOPIC: Topic = Topic([7; 32]);

/// Number of nodes on one IP address: enough for gossipsub's default peer scoring to cut them off.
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
    assert_eq!(a.handle.counts().publish_no_room, 0);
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
    // The mesh link between B and C is up once either graft has arrived. B publishes first, because a message that C
    // accepts is not sent back to B and so would prove nothing.
    b.publish(TOPIC, b"from b");
    let heard = c.hear();
    c.send_verdict(&heard, Verdict::Accept);
    let heard = a.hear();
    a.send_verdict(&heard, Verdict::Accept);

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
    // Each node's message reaches all others: no node is excluded from the mesh because of its address.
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
    a.send(Command::Subscribe { topic: TOPIC });
    b.send(Command::Subscribe { topic: TOPIC });
    let start = Instant::now();
    connect(&mut a, &mut b);
    let connected = start.elapsed();
    a.wait_follower(b.key(), TOPIC);
    let known = start.elapsed();
    a.publish(TOPIC, b"first");
    b.hear();
    let heard = start.elapsed();
    println!("dial to connected {connected:?}, to follower known {known:?}, to first gossip {heard:?}");
}

#[test]
fn unfollowed_topics_are_not_delivered() {
    let (mut a, mut b) = pair(26, TCP);
    b.send(Command::Unsubscribe { topic: TOPIC });
    a.wait("end of following", |event| {
        matches!(event, Event::Unfollows { peer, .. } if *peer == b.key()).then_some(())
    });
    a.publish(TOPIC, b"to nobody");
    eventually("the publish finds nobody", || a.handle.counts().published_to_nobody == 1);
    follow_again(&mut a, &mut b);
    a.publish(TOPIC, b"again");
    assert_eq!(b.hear().payload, b"again");
}

fn follow_again(a: &mut Node, b: &mut Node) {
    b.send(Command::Subscribe { topic: TOPIC });
    a.wait_follower(b.key(), TOPIC);
}

/// Prints the latency from publish to receive on loopback.
fn measure(seed: u8, listen: &str) {
    let (a, mut b) = pair(seed, listen);
    let mut latencies: Vec<Duration> = Vec::new();
    for n in 0..1_000_u32 {
        let start = Instant::now();
        a.publish(TOPIC, &[&n.to_be_bytes(), [0; 296].as_slice()].concat());
        let heard = b.hear();
        latencies.push(start.elapsed());
        b.send_verdict(&heard, Verdict::Accept);
    }
    latencies.sort();
    let p50 = latencies[499];
    let p99 = latencies[989];
    let max = latencies[999];
    println!("{listen}: publish to receive, 300 bytes, 1,000 messages: p50 {p50:?} p99 {p99:?} max {max:?}");
}

#[test]
fn latency_on_loopback() {
    let _turn = super::node::heavy_load();
    measure(28, TCP);
    measure(30, QUIC);
}

#[test]
fn a_small_space_is_pushed_in_order_to_its_members_only() {
    let mut hub = Node::new(18, TCP);
    let mut shop = Node::new(19, TCP);
    let mut other = Node::new(20, TCP);
    let other_site = Topic([8; 32]);
    let hub_key = hub.key();
    hub.handle.set_topic_members(vec![(TOPIC, vec![shop.key()]), (other_site, vec![other.key()])]);
    // The other shop would take either topic.
    for node in [&shop, &other] {
        node.handle.set_topic_members(vec![(TOPIC, vec![hub_key]), (other_site, vec![hub_key])]);
    }
    for node in [&hub, &shop, &other] {
        [TOPIC, other_site].into_iter().for_each(|topic| node.send(Command::Subscribe { topic }));
    }
    connect(&mut shop, &mut hub);
    connect(&mut other, &mut hub);
    let payloads = Vec::from_iter((0..20).map(|n| vec![n; GOSSIP_BYTES_MAX]));
    payloads.iter().for_each(|payload| hub.publish(TOPIC, payload));
    for payload in &payloads {
        let heard = shop.hear();
        assert!(heard.payload == *payload);
        shop.send_verdict(&heard, Verdict::Accept);
    }
    hub.publish(other_site, b"for the other");
    assert_eq!(other.hear().payload, b"for the other");
    assert!(!other.has(|event| matches!(event, Event::Follows { .. })));
}

fn older(seed: u8) -> Node {
    let link = Link { lacks_push_streams: true, ..Link::default() };
    Node::on(link, &super::node::config(seed, &[TCP]), 1_000).expect("the network starts")
}

/// Connects two subscribers, and waits until each knows the other's protocols.
fn link(a: &mut Node, b: &mut Node) {
    connect(a, b);
    follow(a, b, TOPIC);
    for (other, node) in [b.key(), a.key()].into_iter().zip([a, b]) {
        node.wait("identify", |event| {
            matches!(event, Event::Discovered { peer, .. } if *peer == other).then_some(())
        });
    }
}

#[test]
fn a_message_that_arrives_by_both_protocols_reaches_an_older_neighbour() {
    let [mut writer, mut hub] = [240, 241].map(|seed| Node::new(seed, TCP));
    let [mut beside, mut behind] = [242, 243].map(older);
    link(&mut writer, &mut hub);
    link(&mut beside, &mut hub);
    link(&mut behind, &mut hub);
    writer.publish(TOPIC, b"twice");
    let heard = hub.hear();
    assert!(heard.token.is_pushed);
    beside.publish(TOPIC, b"twice");
    beside.publish(TOPIC, b"once");
    let later = hub.hear();
    assert!(later.payload == b"once" && !later.token.is_pushed);
    hub.send_verdict(&heard, Verdict::Accept);
    assert_eq!(behind.hear().payload, b"twice");
    hub.send_verdict(&later, Verdict::Accept);
    assert_eq!(writer.hear().payload, b"once");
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
                    starling_crdt::internal::router::Routing::BULK,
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
        modes[1] == starling_crdt::internal::router::Mode::Requested
    });
}
