//! The dials to addresses that do not answer, on ordinary and on leaves.

use super::*;

const DAY: f64 = 86_400.0;

/// Fails every dial in a period, and returns the time and the addresses of each.
fn failed_dials(policy: &mut ConnectPolicy, from: f64, to: f64) -> Vec<(Moment, Vec<Address>)> {
    let mut rng = rng();
    let mut moment = at(from);
    let mut dials = Vec::new();
    while let Some(next) = policy.next_wakeup().map(|next| next.max(moment)).filter(|next| *next < at(to)) {
        moment = next;
        for action in policy.tick(moment, &mut rng) {
            if let ConnectAction::Dial { target, addresses, .. } = action {
                policy.on_dial_failed(moment, &mut rng, &target);
                dials.push((moment, addresses));
            }
        }
    }
    dials
}

fn times(dials: &[(Moment, Vec<Address>)], text: &str) -> usize {
    dials.iter().filter(|(_, addresses)| addresses.contains(&address(text))).count()
}

#[test]
fn an_address_that_never_answered_gets_a_few_attempts_for_each_piece_of_news() {
    let mut policy = knowing(1..2);
    policy.want(at(0.0), key(1), true);
    assert_eq!(failed_dials(&mut policy, 0.0, DAY).len(), 4);
    policy.on_addresses(at(DAY), &mut rng(), key(1), &[address("moved:1")], AddressSource::Heartbeat);
    assert_eq!(failed_dials(&mut policy, DAY, 2.0 * DAY).len(), 4);
    policy.on_addresses(at(2.0 * DAY), &mut rng(), key(1), &[address("moved:1")], AddressSource::Heartbeat);
    assert_eq!(failed_dials(&mut policy, 2.0 * DAY, 3.0 * DAY).len(), 1, "a heartbeat");
    policy.want(at(3.0 * DAY), key(1), false);
    assert_eq!(failed_dials(&mut policy, 3.0 * DAY, 4.0 * DAY).len(), 4, "a return");
}

#[test]
fn a_member_that_has_left_is_dialled_only_where_it_answered() {
    let mut policy = knowing(1..3);
    policy.on_addresses(at(0.0), &mut rng(), key(2), &[address("hub:1")], AddressSource::Dialled);
    for member in [key(1), key(2)] {
        policy.want(at(0.0), member, false);
        policy.set_left(at(0.0), member, true);
    }
    let dials = failed_dials(&mut policy, 0.0, 600.0);
    assert!(!dials.is_empty() && dials.iter().all(|(_, addresses)| *addresses == [address("hub:1")]));
}

#[test]
fn a_host_that_answered_or_connected_is_redialled_indefinitely_also_after_a_restart() {
    let mut before = knowing(1..4);
    before.on_addresses(at(0.0), &mut rng(), key(1), &[address("hub:1")], AddressSource::Dialled);
    before.on_connection_from(key(2), &address("/dns/host-2/tcp/50000"));
    before.on_connection_from(key(3), &address("/dns/router/tcp/50000"));
    let mut policy = ConnectPolicy::new(OWN);
    for member in [1, 2, 3].map(key) {
        let row = encode(&before.stored(now(0.0), member).unwrap());
        policy.restore_stored(now(0.0), member, decode(&row, "peer").unwrap());
        policy.want(at(0.0), member, true);
    }
    let dials = failed_dials(&mut policy, 0.0, DAY);
    assert_eq!([times(&dials, "host-1:1"), times(&dials, "host-3:1")], [4, 4]);
    assert!(times(&dials, "hub:1") >= 1_440 && times(&dials, "host-2:1") >= 1_440);
}

#[test]
fn every_address_of_a_peer_that_0_2_reached_is_redialled() {
    // The addresses "a" and "b", not blocked, reached.
    let row = [0xa3, 0, 0x82, 0x61, b'a', 0x61, b'b', 2, 0xf4, 4, 0xf5];
    let mut policy = ConnectPolicy::new(OWN);
    policy.restore_stored(now(0.0), key(1), decode(&row, "peer").unwrap());
    policy.want(at(0.0), key(1), true);
    let dials = failed_dials(&mut policy, 0.0, DAY);
    assert_eq!(dials.last().unwrap().1, [address("a"), address("b")]);
    assert_eq!(encode(&policy.stored(now(0.0), key(1)).unwrap()), row);
    policy.on_addresses(at(DAY), &mut rng(), key(1), &[address("b")], AddressSource::Dialled);
    let reordered = [0xa4, 0, 0x82, 0x61, b'b', 0x61, b'a', 2, 0xf4, 4, 0xf5, 5, 1];
    assert_eq!(encode(&policy.stored(now(0.0), key(1)).unwrap()), reordered);
}

fn leaf() -> ConnectPolicy {
    let mut leaf = knowing(1..31);
    leaf.set_leaf();
    leaf.add_seed(at(0.0), address("hub:1")).unwrap();
    (1..31).for_each(|n| leaf.want(at(0.0), key(n), n > 10));
    leaf
}

fn metered_leaf() -> ConnectPolicy {
    let mut leaf = leaf();
    leaf.set_metered();
    leaf
}

#[test]
fn a_leaf_redials_a_lost_hub_within_seconds_and_later_every_minute() {
    for other_hubs in 0..=2 {
        let mut leaf = leaf();
        (1..=other_hubs).for_each(|n| connect(&mut leaf, 0.0, n));
        let mut dials = failed_dials(&mut leaf, 0.0, DAY);
        dials.retain(|(_, addresses)| addresses[0] == address("hub:1"));
        for pair in dials.windows(2) {
            let longest = if pair[0].0 < at(300.0) { Duration::from_secs(3) } else { RETRY_MAX };
            assert!(pair[1].0.since(pair[0].0) <= longest, "{other_hubs}: {pair:?}");
        }
        assert!((1_440..=3_000).contains(&dials.len()), "{other_hubs}: {}", dials.len());
    }
}

#[test]
fn a_metered_leaf_without_a_hub_dials_it_every_minute_and_one_other_member_at_a_time() {
    let dials = failed_dials(&mut metered_leaf(), 0.0, DAY);
    let (hub, others): (Vec<_>, Vec<_>) =
        dials.iter().partition(|(_, addresses)| addresses[0] == address("hub:1"));
    assert!(hub.windows(2).all(|pair| pair[1].0.since(pair[0].0) <= RETRY_MAX) && hub.len() <= 2_900);
    assert!(others.windows(2).all(|pair| pair[1].0.since(pair[0].0) >= Duration::from_secs(30)));
    assert_eq!(others.len(), 30 * 4);
}

#[test]
fn a_metered_leaf_with_a_hub_tries_each_live_member_once_and_a_lost_hub_rarely() {
    let mut leaf = metered_leaf();
    connect(&mut leaf, 0.0, 1);
    let dials = failed_dials(&mut leaf, 0.0, DAY);
    assert_eq!(dials.len() - times(&dials, "hub:1"), 9);
    assert!((144..=170).contains(&times(&dials, "hub:1")));
    let mut leaf = metered_leaf();
    [1, 2].into_iter().for_each(|n| connect(&mut leaf, 0.0, n));
    let dials = failed_dials(&mut leaf, 0.0, DAY);
    assert_eq!(dials.len(), times(&dials, "hub:1"), "two hubs are enough");
}
