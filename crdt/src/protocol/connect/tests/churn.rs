//! Hosts that are gone, unknown or on the move.

use super::*;

fn learn(policy: &mut ConnectPolicy, number: u64, source: AddressSource) {
    policy.on_addresses(
        at(0.0),
        &mut rng(),
        key(number),
        &[address(&format!("/dns/host-{number}/tcp/1"))],
        source,
    );
}

/// Counts the dials of ten minutes, which all fail.
fn dials(policy: &mut ConnectPolicy) -> usize {
    let mut rng = rng();
    let mut count = 0;
    while let Some(now) = policy.next_wakeup().map(|due| due.max(at(0.0))).filter(|due| *due <= at(600.0)) {
        for action in policy.tick(now, &mut rng) {
            if let ConnectAction::Dial { target, .. } = action {
                policy.on_dial_failed(now, &mut rng, &target);
                count += 1;
            }
        }
    }
    count
}

#[test]
fn gone_members_share_one_rate_of_dials() {
    for (members, may_run, expected) in [(1, true, 30), (500, true, 30), (500, false, 0)] {
        let mut policy = ConnectPolicy::new(OWN);
        for number in 0..members {
            learn(&mut policy, number, AddressSource::Dialled);
            policy.set_gone(at(0.0), key(number), may_run);
        }
        assert_eq!(dials(&mut policy), expected);
    }
}

#[test]
fn strangers_are_tried_only_with_a_secret_and_at_a_bounded_rate() {
    for (hosts, has_secret, expected) in [(1, false, 0), (1, true, 8), (500, true, 600)] {
        let mut policy = ConnectPolicy::new(OWN);
        (0..hosts).for_each(|number| learn(&mut policy, number, AddressSource::LocalNetwork));
        policy.seek_strangers(|| has_secret);
        assert_eq!(dials(&mut policy), expected);
    }
}

#[test]
fn a_running_member_displaces_an_absent_one_from_the_address_book() {
    let mut policy = ConnectPolicy::new(OWN);
    let last = PEERS_KNOWN_MAX as u64;
    for number in 0..=last {
        policy.want(at(0.0), key(number), number < last);
        learn(&mut policy, number, AddressSource::Heartbeat);
    }
    assert_eq!(policy.addresses(key(last)).len(), 1);
}

#[test]
fn mdns_always_has_a_few_places_and_no_more() {
    let mut policy = ConnectPolicy::new(OWN);
    for (network, source) in [("old", AddressSource::Connection), ("new", AddressSource::LocalNetwork)] {
        let addresses =
            Vec::from_iter((1..=ADDRESSES_MAX).map(|port| address(&format!("/dns/{network}/tcp/{port}"))));
        policy.on_addresses(at(0.0), &mut rng(), key(1), &addresses, source);
    }
    assert_eq!(policy.addresses(key(1)).iter().filter(|address| address.as_str().contains("new")).count(), 4);
}
