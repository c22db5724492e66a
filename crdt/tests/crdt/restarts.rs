//! Network state that survives a kill: peer addresses and heartbeat counters.

use std::time::Duration;

use starling_crdt::base::address::Address;
use starling_crdt::protocol::connect::{AddressSource, PeerRecord};
use starling_crdt::replica::Input;
use starling_crdt::store::Table;
use starling_crdt::store::tables::record;
use starling_testkit::mesh::Mesh;

#[test]
fn a_new_address_is_durable_at_once_unless_addresses_flap() {
    let mut mesh = Mesh::new(2, 1);
    mesh.shared_space();
    mesh.run(Duration::from_secs(60));
    let peer = mesh.nodes[1].key;
    let stored = (1..=12).map(|port| {
        let address = Address::new(format!("/ip4/192.0.2.1/tcp/{port}")).unwrap();
        mesh.give(
            0,
            Input::Discovered { peer, addresses: vec![address.clone()], source: AddressSource::Heartbeat },
        );
        let row = mesh.nodes[0].store().value(Table::Peers, &peer.0).unwrap().unwrap();
        record::<PeerRecord>(&row, "peer").unwrap().addresses.contains(&address)
    });
    assert_eq!(stored.take_while(|stored| *stored).count(), 9);
}

#[test]
fn the_first_heartbeat_after_a_start_with_an_earlier_clock_is_accepted() {
    let mut mesh = Mesh::new(2, 1);
    mesh.run(Duration::from_secs(600));
    let space = mesh.shared_space();
    mesh.partition(&[0], &[1]);
    mesh.run(Duration::from_secs(30));
    mesh.restart_with_clock_reset(1);
    mesh.heal();
    // Too short for a second heartbeat, which a peer's correction could have raised.
    mesh.run(Duration::from_millis(500));
    let age = mesh.sighting(0, space, 1).last_word.unwrap().age;
    assert!(age < Duration::from_secs(1), "it was ignored as stale: {age:?}");
}
