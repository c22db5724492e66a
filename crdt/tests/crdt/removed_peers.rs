//! The connections between a removed node and the members.

use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::charter::Role;
use starling_crdt::replica::{LocalRequest, Nodes, Reply};
use starling_crdt::replica::{Subject, WaitRequest};
use starling_testkit::mesh::Mesh;

const SETTLE: Duration = Duration::from_secs(20);

fn pair() -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    (mesh, space)
}

fn peers(mesh: &mut Mesh, node: usize) -> usize {
    match mesh.request(node, LocalRequest::Status) {
        Ok(Reply::Status(status)) => status.peers,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_revoked_node_gets_the_proof_once_is_dropped_and_is_reached_by_a_grant() {
    let (mut mesh, space) = pair();
    for _ in 0..100 {
        mesh.invite(0, space, Role::Reader);
    }
    mesh.partition(&[0], &[1]);
    mesh.revoke(0, space, 1).unwrap();
    mesh.heal();
    mesh.connect(0, 1);
    mesh.run(Duration::from_secs(1));
    assert!(mesh.linked(0, 1) && peers(&mut mesh, 0) == 0);
    assert!(mesh.charter(1, space).is_removed(mesh.nodes[1].key));
    mesh.run(Duration::from_millis(4_500));
    assert!(!mesh.linked(0, 1));

    let sent = |mesh: &Mesh| mesh.nodes.iter().map(|node| node.exchanged.bytes).sum::<usize>();
    let before = sent(&mesh);
    mesh.run(Duration::from_secs(600));
    let proof: usize = mesh.charter(0, space).statements().map(|statement| statement.to_bytes().len()).sum();
    assert!(sent(&mesh) - before < proof, "{} bytes beside a proof of {proof}", sent(&mesh) - before);

    mesh.grant(0, space, 1, Role::Reader);
    mesh.put(0, space, "after", "{}");
    mesh.run(Duration::from_secs(70));
    mesh.assert_shown(&[0, 1], space, "after", Some("{}"));
    assert_eq!(peers(&mut mesh, 0), 1);
}

#[test]
fn a_node_that_is_revoked_from_one_of_two_spaces_stays_a_peer() {
    let (mut mesh, space) = pair();
    let other = mesh.create_space_numbered(0, 2);
    let ticket = Box::new(mesh.invite(0, other, Role::Writer));
    mesh.request(1, LocalRequest::Join { ticket, awaited: None }).unwrap();
    mesh.run(SETTLE);
    mesh.revoke(0, space, 1).unwrap();
    for _ in 0..30 {
        mesh.run(Duration::from_secs(1));
        assert!(mesh.linked(0, 1) && peers(&mut mesh, 0) == 1);
    }
}

#[test]
fn a_node_that_revokes_itself_learns_that_a_member_has_the_revocation() {
    for is_connected in [true, false] {
        let (mut mesh, space) = pair();
        mesh.grant(0, space, 1, Role::Admin);
        mesh.run(SETTLE);
        if !is_connected {
            mesh.partition(&[0], &[1]);
        }
        mesh.revoke(1, space, 1).unwrap();
        let subject = Subject::Statements([mesh.nodes[0].key].into());
        let wait = WaitRequest::new(subject, Nodes::Count(1), Duration::from_secs(9));
        let ticket = mesh.start_request(1, LocalRequest::Wait { space, wait });
        mesh.run(SETTLE);
        let reply = &mesh.nodes[1].replies[&ticket];
        assert!(matches!(reply, Ok(Reply::Waited(waited)) if waited.satisfied == is_connected), "{reply:?}");
    }
}
