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
    let (mut leaf, mut rng, mut last) = (knowing(1..30), rng(), at(0.0));
    leaf.add_seed(at(0.0), address("hub:1")).unwrap();
    while let Some(moment) = leaf.next_wakeup().map(|next| next.max(last)).filter(|next| *next < at(3_600.0))
    {
        if targets(&tick(&mut leaf, moment, &mut rng, &wanted(1..30))).contains(&seed("hub:1")) {
            assert!(moment.since(last) <= RETRY_STRANDED_MAX);
            leaf.on_dial_failed(moment, &mut rng, &seed("hub:1"));
            last = moment;
        }
    }
    assert!(last > at(3_590.0));
}

#[test]
fn a_member_behind_nat_is_dialled_rarely_and_never_through_its_relay() {
    let (mut leaf, mut rng, mut dials) = (ConnectPolicy::new(OWN), rng(), 0);
    let announced = [address("/dns/hub/tcp/1/p2p/hub/p2p-circuit"), address("private:1")];
    leaf.on_addresses(at(0.0), &mut rng, key(1), &announced, AddressSource::Beacon);
    assert_eq!(leaf.addresses(key(1)), announced[1..]);
    assert_eq!(leaf.routes(key(1)), announced);
    for moment in (0..4_000).map(|second| at(f64::from(second))) {
        for target in targets(&tick(&mut leaf, moment, &mut rng, &wanted([1]))) {
            leaf.on_dial_failed(moment, &mut rng, &target);
            dials += 1;
        }
    }
    assert_eq!(dials, 3);
}
