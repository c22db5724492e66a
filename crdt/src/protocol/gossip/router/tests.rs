use super::repair::{MISSING_MAX, REQUEST_DELAY, WAIT_MAX};
use super::*;

const TOPIC: Topic = Topic([200; 32]);
const MILLISECOND: u64 = 1_000;

fn key(node: u8) -> AuthorKey {
    AuthorKey([node; 32])
}

fn message(id: u64, publisher: u8, mode: Mode) -> Message {
    Message {
        id: MessageId(id),
        topic: TOPIC,
        tree: TreeId::of(key(publisher), TOPIC),
        mode,
        payload: [0].into(),
        priority: Priority::Bulk,
    }
}

/// Routers on links of one millisecond.
struct Fleet {
    routers: Vec<Router>,
    neighbours: Vec<Vec<AuthorKey>>,
    now: Moment,
    /// Alters or drops a packet, given its sender and receiver.
    fault: fn(u8, u8, Packet) -> Option<Packet>,
}

/// The cost of one message.
#[derive(Debug, PartialEq)]
struct Spread {
    copies: usize,
    slowest_ms: u64,
}

impl Fleet {
    /// A ring in which nodes at these distances are connected, after a first message from node 0.
    fn new(size: u8, distances: &[u8]) -> Self {
        let around = |node: u8| {
            let all = distances.iter().flat_map(|distance| [node + distance, node + size - distance]);
            Vec::from_iter(BTreeSet::from_iter(all.map(|other| key(other % size))))
        };
        let mut fleet = Self {
            routers: (0..size).map(|node| Router::new(key(node))).collect(),
            neighbours: (0..size).map(around).collect(),
            now: Moment(0),
            fault: |_, _, packet| Some(packet),
        };
        fleet.publish(Mode::Tree);
        fleet
    }

    fn accept(&mut self, from: u8, node: usize, message: Message) -> bool {
        let is_new = self.routers[node].receive(self.now, key(from), &message);
        if is_new {
            let others =
                Vec::from_iter(self.neighbours[node].iter().copied().filter(|peer| *peer != key(from)));
            self.routers[node].forward(self.now, message, &others);
        }
        is_new
    }

    /// Publishes at node 0, and asserts that every node has the message before the offers expire.
    fn publish(&mut self, mode: Mode) -> Spread {
        let id = self.now.0;
        self.accept(0, 0, message(id, 0, mode));
        let mut spread = Spread { copies: 0, slowest_ms: 0 };
        for elapsed in 1..=OFFER_TIME.as_millis() as u64 {
            self.now.0 += MILLISECOND;
            for (from, output) in (0..).zip(Vec::from_iter(self.routers.iter_mut().map(Router::take_output)))
            {
                for (to, packet) in output {
                    let node = usize::from(to.0[0]);
                    match (self.fault)(from, to.0[0], packet) {
                        Some(Packet::Control(control)) => {
                            self.routers[node].on_control(self.now, key(from), &control)
                        }
                        Some(Packet::Message(message)) => {
                            spread.copies += 1;
                            if self.accept(from, node, message) {
                                spread.slowest_ms = elapsed;
                            }
                        }
                        None => {}
                    }
                }
            }
            let due =
                self.routers.iter_mut().filter(|router| router.next_tick().is_some_and(|at| at <= self.now));
            due.for_each(|router| router.tick(self.now, |_| LinkStats::default()));
        }
        assert!(self.routers.iter().all(|router| router.has_seen(self.now, MessageId(id))));
        spread
    }
}

#[test]
fn each_node_gets_one_copy_as_soon_as_by_flooding() {
    for (size, distances) in [(12, [1, 2, 3, 4, 5, 6]), (100, [1, 3, 8, 17, 29, 41])] {
        let mut fleet = Fleet::new(size, &distances);
        let flooded = fleet.publish(Mode::Flood);
        assert!(flooded.copies > 10 * usize::from(size));
        assert_eq!(fleet.publish(Mode::Tree), Spread { copies: usize::from(size) - 1, ..flooded });
        assert!(fleet.routers.iter().all(|router| router.next_tick().is_none()));
    }
}

#[test]
fn a_dead_link_delays_one_message() {
    let mut fleet = Fleet::new(5, &[1, 2]);
    fleet.fault = |from, to, packet| (from + to != 1).then_some(packet);
    assert!(fleet.publish(Mode::Tree).slowest_ms < 400);
    assert_eq!(fleet.publish(Mode::Tree).slowest_ms, 2);
    assert_eq!(fleet.publish(Mode::Tree), Spread { copies: 4, slowest_ms: 2 });
}

#[test]
fn a_neighbour_that_announces_and_never_sends_delays_a_message_by_less_than_a_second() {
    let mut fleet = Fleet::new(7, &[1, 2, 3]);
    fleet.fault =
        |from, to, packet| (to != 1 || from > 2 || matches!(packet, Packet::Control(_))).then_some(packet);
    assert!((600..700).contains(&fleet.publish(Mode::Tree).slowest_ms));
}

/// Node 1, which gets node 0's messages from `parent`. Nodes 2 to 4 have just announced `count` more.
fn with_missing(parent: u8, count: u64) -> Router {
    let mut router = Router::new(key(1));
    router.receive(Moment(0), key(parent), &message(0, 0, Mode::Tree));
    let trees = Some(vec![TreeId::of(key(0), TOPIC)]);
    let control = Control { have: (1..=count).map(MessageId).collect(), trees, ..Control::default() };
    (2..=4).for_each(|from| router.on_control(Moment(0), key(from), &control));
    router
}

/// The millisecond and the target of every request. `stats` takes the same pair.
fn requests(mut router: Router, stats: impl Fn(u64, u8) -> LinkStats) -> Vec<(u64, u8)> {
    let mut requests = Vec::new();
    while let Some(now) = router.next_tick() {
        let millisecond = now.0 / MILLISECOND;
        router.tick(now, |peer| stats(millisecond, peer.0[0]));
        for (peer, packet) in router.take_output() {
            let Packet::Control(control) = packet else { continue };
            requests.extend(control.want.iter().map(|_| (millisecond, peer.0[0])));
        }
    }
    requests
}

/// A LAN link that has delivered 20 kB a second for this long.
fn busy_for(milliseconds: u64) -> LinkStats {
    LinkStats { received: 20 * (1_000 + milliseconds), ..LinkStats::default() }
}

#[test]
fn announcers_are_asked_one_at_a_time_and_the_nearest_first() {
    let stats = |_, peer| LinkStats {
        received: 0,
        round_trip: Duration::from_millis(if peer == 4 { 0 } else { 50 }),
    };
    assert_eq!(requests(with_missing(0, 1), stats), [(100, 4), (400, 2), (1_000, 3)]);
}

#[test]
fn a_backlog_on_a_slow_link_causes_one_late_request() {
    assert_eq!(requests(with_missing(0, 100), |at, _| busy_for(at)), [(WAIT_MAX.as_millis() as u64, 2)]);
}

#[test]
fn other_traffic_does_not_delay_the_repair_of_a_dead_link() {
    let stats = |at, peer| busy_for(if peer == 0 { 0 } else { at });
    assert_eq!(requests(with_missing(0, 2), stats)[..2], [(350, 2); 2]);
    // Here the dead link is upstream of a busy parent.
    assert_eq!(requests(with_missing(5, 2), |at, _| busy_for(at))[..2], [(400, 2); 2]);
}

#[test]
fn a_needless_request_leaves_no_second_eager_link() {
    for copies in [[(2, Mode::Requested), (0, Mode::Tree)], [(0, Mode::Tree), (2, Mode::Requested)]] {
        let mut router = with_missing(0, 1);
        for (from, mode) in copies {
            router.receive(Moment(0), key(from), &message(1, 0, mode));
        }
        assert_eq!(router.batches[&key(2)].eager, [(TreeId::of(key(0), TOPIC), false)].into());
    }
}

#[test]
fn a_false_tree_delays_a_message_by_one_repair_for_each_hop() {
    let mut fleet = Fleet::new(60, &[1, 2]);
    // The worst tree to claim is one in which every link is lazy.
    let prune = Control { eager: [(TreeId::of(key(30), TOPIC), false)].into(), ..Control::default() };
    for (router, neighbours) in fleet.routers.iter_mut().zip(&fleet.neighbours) {
        neighbours.iter().for_each(|peer| router.on_control(fleet.now, *peer, &prune));
    }
    fleet.fault = |from, _, packet| match packet {
        Packet::Message(sent) if [1, 2, 58, 59].contains(&from) => {
            Some(Packet::Message(message(sent.id.0, 30, Mode::Tree)))
        }
        other => Some(other),
    };
    assert!((100..14 * 350).contains(&fleet.publish(Mode::Tree).slowest_ms));
}

#[test]
fn a_leaf_is_sent_no_ids() {
    let mut fleet = Fleet::new(3, &[1]);
    fleet.routers = vec![Router::new(key(0)), Router::new(key(1)), Router::leaf(key(2))];
    fleet.fault = |_, to, packet| {
        assert!(!matches!(&packet, Packet::Control(control) if to == 2 && !control.have.is_empty()));
        Some(packet)
    };
    fleet.publish(Mode::Tree);
    assert_eq!(fleet.publish(Mode::Tree).copies, 3);
}

#[test]
fn messages_that_cross_leave_one_link_eager() {
    let mut router = Router::new(key(3));
    for (from, id) in [(1, 1), (2, 2), (2, 1), (1, 2)] {
        router.receive(Moment(0), key(from), &message(id, 0, Mode::Tree));
    }
    assert_eq!(Vec::from_iter(router.batches.keys()), [&key(2)]);
}

/// A router that has yet to announce messages 9 and 8 to node 2.
fn with_offers() -> Router {
    let mut router = Router::new(key(1));
    let prune = Control { eager: [(TreeId::of(key(0), TOPIC), false)].into(), ..Control::default() };
    router.on_control(Moment(0), key(2), &prune);
    [9, 8].into_iter().for_each(|id| router.forward(Moment(0), message(id, 0, Mode::Tree), &[key(2)]));
    router
}

#[test]
fn a_flooded_message_follows_its_publishers_earlier_ones() {
    let mut router = with_offers();
    router.forward(Moment(0), message(7, 0, Mode::Flood), &[key(2)]);
    assert_eq!(
        router.take_output(),
        [9, 8, 7].map(|id| (key(2), Packet::Message(message(id, 0, Mode::Flood))))
    );
}

#[test]
fn requests_are_answered_in_order_once_and_only_for_recipients() {
    let mut router = with_offers();
    let request = Control { want: [7, 8, 9].map(MessageId).into(), ..Control::default() };
    [3, 2, 2].into_iter().for_each(|from| router.on_control(Moment(0), key(from), &request));
    assert_eq!(
        router.take_output(),
        [9, 8].map(|id| (key(2), Packet::Message(message(id, 0, Mode::Requested))))
    );
}

#[test]
fn a_neighbour_cannot_grow_the_state_without_bound() {
    let mut router = Router::new(key(1));
    let have = (0..20_000).map(MessageId).collect();
    let eager = (0..20_000).map(|tree| (TreeId(tree), false)).collect();
    router.on_control(Moment(0), key(2), &Control { have, eager, ..Control::default() });
    assert!(router.links[&key(2)].lazy.len() <= TREES_MAX);
    router.tick(Moment(0) + REQUEST_DELAY, |_| LinkStats::default());
    assert_eq!(router.take_output().len(), MISSING_MAX / BATCH_ITEMS_MAX);
    assert_eq!(requests(router, |_, _| LinkStats::default()), []);
}

#[test]
fn the_duplicate_cache_expires_and_is_bounded() {
    let mut router = Router::new(key(1));
    let mut is_new = |now, id| router.receive(now, key(2), &message(id, 0, Mode::Flood));
    assert!(is_new(Moment(0), 0) && !is_new(Moment(0), 0));
    let later = Moment(0) + DUPLICATE_CACHE_TIME;
    assert!((0..=SEEN_MAX as u64).all(|id| is_new(later, id)));
    assert!(!is_new(later, 1) && is_new(later, 0));
}
