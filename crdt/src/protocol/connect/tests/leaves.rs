//! Leaves behind NAT and their hub.

use super::retry::RETRY_STRANDED_MAX;
use super::*;

#[test]
fn a_hub_never_closes_the_connection_of_a_leaf() {
    let mut hub = ConnectPolicy::new(OWN);
    (1..=200).for_each(|n| connect(&mut hub, 0.0, n));
    assert_eq!(tick(&mut hub, at(3_600.0), &mut rng(), &wanted(1..=200)), []);
    assert_eq!(hub.next_wakeup(), None);
}

#[test]
fn a_leaf_redials_its_hub_within_seconds_while_dials_to_other_leaves_hang() {
    let mut leaf = knowing(1..30);
    let mut rng = rng();
    let mut last = at(0.0);
    leaf.add_seed(at(0.0), address("hub:1")).unwrap();
    while let Some(moment) = leaf.next_wakeup().map(|next| next.max(last)).filter(|next| *next < at(300.0)) {
        if targets(&tick(&mut leaf, moment, &mut rng, &wanted(1..30))).contains(&seed("hub:1")) {
            assert!(moment.since(last) <= RETRY_STRANDED_MAX);
            leaf.on_dial_failed(moment, &mut rng, &seed("hub:1"));
            last = moment;
        }
    }
    assert!(last > at(290.0));
}

#[test]
fn a_member_behind_nat_is_dialled_rarely_and_never_through_its_relay() {
    let mut leaf = ConnectPolicy::new(OWN);
    let mut rng = rng();
    let mut dials = 0;
    let announced = [address("/dns/hub/tcp/1/p2p/hub/p2p-circuit"), address("private:1")];
    leaf.on_addresses(at(0.0), &mut rng, key(1), &announced, AddressSource::Heartbeat);
    assert_eq!(leaf.addresses(key(1)), announced[1..]);
    assert_eq!(leaf.routes(key(1)), announced);
    for moment in (0..4_000).map(|second| at(f64::from(second))) {
        for target in targets(&tick(&mut leaf, moment, &mut rng, &wanted([1]))) {
            leaf.on_dial_failed(moment, &mut rng, &target);
            dials += 1;
        }
    }
    assert_eq!(dials, 2);
}

#[test]
fn a_restarted_leaf_redials_a_hub_that_is_no_seed_even_after_its_revocation() {
    let mut before = knowing(1..30);
    before.on_addresses(at(0.0), &mut rng(), key(1), &[address("hub:1")], AddressSource::Dialled);
    for members in [1..30, 2..30] {
        let mut leaf = ConnectPolicy::new(OWN);
        let mut rng = rng();
        let mut last = at(0.0);
        for peer in (1..30).map(key) {
            let row = encode(&before.stored(now(0.0), peer).unwrap());
            assert_eq!(decode::<PeerRecord>(&row, "peer").ok(), before.record(now(0.0), peer));
            leaf.restore_stored(now(0.0), peer, decode(&row, "peer").unwrap());
        }
        while let Some(moment) =
            leaf.next_wakeup().map(|next| next.max(last)).filter(|next| *next < at(300.0))
        {
            let hub = DialTarget::Peer(key(1));
            if targets(&tick(&mut leaf, moment, &mut rng, &wanted(members.clone()))).contains(&hub) {
                assert!(moment.since(last) <= RETRY_STRANDED_MAX);
                leaf.on_dial_failed(moment, &mut rng, &hub);
                last = moment;
            }
        }
        assert!(last > at(290.0));
    }
}

#[test]
fn a_stranger_at_a_former_hubs_address_is_dialled_unless_a_neighbour_is_a_hub() {
    for (is_hub, expected) in [(false, vec![DialTarget::Peer(key(9))]), (true, vec![])] {
        let mut leaf = ConnectPolicy::new(OWN);
        connect(&mut leaf, 0.0, 1);
        leaf.on_connectivity(at(0.0), key(1), is_hub);
        leaf.on_addresses(at(0.0), &mut rng(), key(7), &[address("hub:1")], AddressSource::Dialled);
        leaf.on_found(at(0.0), &mut rng(), key(9), &[address("hub:1")]);
        leaf.on_addresses(at(0.0), &mut rng(), key(8), &[address("claimed:1")], AddressSource::Connection);
        assert_eq!(targets(&tick(&mut leaf, at(1.0), &mut rng(), &wanted([1, 2]))), expected);
    }
}

#[test]
fn a_neighbours_private_address_is_not_dialled_for_peers_at_other_sites() {
    let mut leaf = ConnectPolicy::new(OWN);
    let both = [address("private:1"), address("public:1")];
    connect(&mut leaf, 0.0, 1);
    for (peer, count) in [(1, 1), (2, 1), (3, 2)] {
        leaf.on_addresses(at(0.0), &mut rng(), key(peer), &both[..count], AddressSource::Heartbeat);
    }
    leaf.on_found(at(0.0), &mut rng(), key(1), &both);
    let peer = key(3);
    let addresses = both[1..].to_vec();
    assert_eq!(
        tick(&mut leaf, at(1.0), &mut rng(), &wanted(1..=3)),
        [ConnectAction::Dial { target: DialTarget::Peer(peer), peer: Some(peer), addresses }]
    );
}
