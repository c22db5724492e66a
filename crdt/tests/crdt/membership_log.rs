//! A node downloads the membership log about once, however many neighbours have it.

use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::charter::Role;
use starling_crdt::protocol::sync::{Greeting, Request, Response, encode_message, greeting_tag};
use starling_crdt::replica::LocalRequest;
use starling_testkit::mesh::Mesh;

/// Node 4 is cut off while the log grows, and nodes 1 to 3 join after that, so their proofs are long.
fn with_long_log() -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(6, 1);
    let space = mesh.create_space(0);
    join(&mut mesh, space, 4, &[0]);
    mesh.partition(&[4], &[0, 1, 2, 3]);
    for _ in 0..700 {
        mesh.invite(0, space, Role::Reader);
    }
    for node in 1..4 {
        join(&mut mesh, space, node, &[0]);
    }
    mesh.distance = 40_000;
    (mesh, space)
}

fn join(mesh: &mut Mesh, space: SpaceId, node: usize, seeds: &[usize]) {
    let ticket = Box::new(mesh.invite(0, space, Role::Writer));
    mesh.run(Duration::from_secs(1));
    mesh.request(node, LocalRequest::Join { ticket, awaited: None }).unwrap();
    seeds.iter().for_each(|seed| mesh.connect(node, *seed));
    mesh.run(Duration::from_secs(10));
}

fn assert_one_download(mesh: &Mesh, space: SpaceId, node: usize, bytes: usize) {
    let charter = mesh.charter(0, space);
    assert_eq!(mesh.charter(node, space).fingerprint(), charter.fingerprint());
    let size: usize = charter.statements().map(|statement| statement.to_bytes().len()).sum();
    assert!((size * 9 / 10..size * 3 / 2).contains(&bytes), "{bytes} bytes for a log of {size}");
}

#[test]
fn a_returning_host_and_a_new_one_each_download_the_log_once() {
    let (mut mesh, space) = with_long_log();
    let sent = |mesh: &Mesh| mesh.nodes.iter().map(|node| node.exchanged.bytes).sum::<usize>();
    let before = sent(&mesh);
    mesh.heal();
    mesh.run(Duration::from_secs(10));
    assert_one_download(&mesh, space, 4, sent(&mesh) - before);
    let before = sent(&mesh);
    join(&mut mesh, space, 5, &[1, 2, 3, 4]);
    assert_one_download(&mesh, space, 5, sent(&mesh) - before);
}

#[test]
fn a_stalled_neighbour_does_not_hold_up_the_download_from_an_unknown_one() {
    let (mut mesh, space) = with_long_log();
    let stalled = mesh.nodes[0].key;
    let greeting =
        Greeting { tag: greeting_tag(space, stalled, mesh.nodes[4].key), statements: [1; 8], items: 0 };
    let hello = encode_message(&Response::Hello(vec![greeting]));
    mesh.rogue_up(
        4,
        stalled,
        Box::new(move |request| matches!(request, Ok(Request::Hello(_))).then(|| hello.clone())),
    );
    mesh.run(Duration::from_millis(500));
    mesh.cut.remove(&(3, 4));
    mesh.connect(4, 3);
    mesh.run(Duration::from_secs(4));
    assert_eq!(mesh.charter(4, space).fingerprint(), mesh.charter(3, space).fingerprint());
}
