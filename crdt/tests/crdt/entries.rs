//! Expiring entries between replicas.

use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::charter::Role;
use starling_crdt::document::Json;
use starling_crdt::protocol::entry::Put;
use starling_crdt::replica::{Input, LocalRequest, Refusal, RequestTicket};
use starling_testkit::mesh::Mesh;

const SECOND: Duration = Duration::from_secs(1);
const TICKET: u64 = u64::MAX;

fn put(mesh: &mut Mesh, index: usize, space: SpaceId, name: &str, ttl: u32) {
    let put = Put::new(name.parse().unwrap(), &Json::parse("{}").unwrap(), ttl * SECOND).unwrap();
    mesh.send(
        index,
        Input::Local { ticket: RequestTicket(TICKET), request: LocalRequest::PutEntry { space, put } },
    );
}

fn counts_after(mesh: &mut Mesh, seconds: u32) -> Vec<usize> {
    mesh.run(seconds * SECOND);
    mesh.nodes.iter().map(|node| node.entries.len()).collect()
}

#[test]
fn a_restarted_node_gets_every_page_with_its_remaining_time() {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    (0..300).for_each(|n| put(&mut mesh, 0, space, &format!("svc/{n}"), 20));
    assert_eq!(counts_after(&mut mesh, 10), [300, 300]);
    mesh.restart(0);
    assert!(mesh.nodes[0].entries.is_empty());
    mesh.connect_all();
    assert_eq!(counts_after(&mut mesh, 3), [300, 300]);
    assert_eq!(counts_after(&mut mesh, 8), [0, 0]);
}

#[test]
fn a_heal_spreads_puts_and_removals_beyond_the_healed_link() {
    let mut mesh = Mesh::new(3, 2);
    mesh.cut.insert((0, 2));
    let space = mesh.shared_space();
    put(&mut mesh, 0, space, "old", 3_600);
    assert_eq!(counts_after(&mut mesh, 1), [1, 1, 1]);
    mesh.partition(&[0], &[1]);
    for (name, ttl) in [("old", 0), ("a", 3_600), ("b", 3_600)] {
        put(&mut mesh, 0, space, name, ttl);
    }
    assert_eq!(counts_after(&mut mesh, 100), [2, 1, 1]);
    mesh.cut.remove(&(0, 1));
    mesh.connect(0, 1);
    assert_eq!(counts_after(&mut mesh, 3), [2, 2, 2]);
}

#[test]
fn lost_gossip_is_repaired() {
    let mut mesh = Mesh::new(3, 3);
    let space = mesh.shared_space();
    put(&mut mesh, 0, space, "a", 3_600);
    assert_eq!(counts_after(&mut mesh, 100), [1, 1, 1]);
    mesh.gossip_loss = 100;
    put(&mut mesh, 0, space, "b", 3_600);
    assert_eq!(counts_after(&mut mesh, 31), [2, 2, 2]);
}

#[test]
fn a_reader_sees_entries_until_it_leaves_and_cannot_put_any() {
    let mut mesh = Mesh::new(2, 4);
    let space = mesh.create_space(0);
    put(&mut mesh, 0, space, "a", 3_600);
    mesh.connect_all();
    let ticket = Box::new(mesh.invite(0, space, Role::Reader));
    mesh.request(1, LocalRequest::Join { ticket, awaited: None }).unwrap();
    assert_eq!(counts_after(&mut mesh, 5), [1, 1]);
    put(&mut mesh, 1, space, "b", 3_600);
    assert_eq!(counts_after(&mut mesh, 1), [1, 1]);
    assert!(matches!(mesh.nodes[1].replies[&TICKET], Err(Refusal::NotAllowed { .. })));
    mesh.request(1, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
    assert_eq!(counts_after(&mut mesh, 1), [1, 0]);
}

#[test]
fn a_revocation_removes_the_entries_of_the_member() {
    let mut mesh = Mesh::new(3, 5);
    let space = mesh.shared_space();
    put(&mut mesh, 2, space, "a", 3_600);
    assert_eq!(counts_after(&mut mesh, 1), [1, 1, 1]);
    mesh.revoke(0, space, 2).unwrap();
    assert_eq!(counts_after(&mut mesh, 1)[..2], [0, 0]);
}
