//! Closing a bootstrap secret: which hosts lose their rights with it, and how they return.

use std::time::Duration;

use starling_crdt::admin::{Plan, Removal};
use starling_crdt::base::feature::Release;
use starling_crdt::base::id::SpaceId;
use starling_crdt::charter::{Grant, Label, OFFLINE_KEY_NAME, Role, Ticket};
use starling_crdt::replica::LocalRequest;
use starling_testkit::mesh::Mesh;

const SETTLE: Duration = Duration::from_secs(20);

/// Node 0 is the founder, and the others have joined with one secret and written a document each.
fn fleet(mut mesh: Mesh, role: Role) -> (Mesh, SpaceId, Ticket) {
    let space = mesh.create_space(0);
    let ticket = mesh.invite(0, space, role);
    let name = Some(Label::new(OFFLINE_KEY_NAME).unwrap());
    let grant = Grant { member: ticket.invite_identity().key(), role, prefix: None, name };
    mesh.administer(0, space, |planner| planner.grant(grant)).unwrap();
    for node in 1..mesh.nodes.len() {
        join(&mut mesh, node, &ticket);
    }
    (mesh, space, ticket)
}

fn join(mesh: &mut Mesh, node: usize, ticket: &Ticket) {
    mesh.connect(0, node);
    mesh.request(node, LocalRequest::Join { ticket: Box::new(ticket.clone()), awaited: None }).unwrap();
    mesh.run(SETTLE);
}

fn close(mesh: &mut Mesh, space: SpaceId, ticket: &Ticket, gone: &[usize]) -> Plan {
    let mut removal = Removal::default();
    removal.invites.insert(ticket.invite);
    removal.gone = gone.iter().map(|node| mesh.nodes[*node].key).collect();
    let plan = mesh.administer(0, space, |planner| planner.remove(&removal)).unwrap();
    mesh.run(SETTLE);
    plan
}

fn members(mesh: &Mesh, node: usize, space: SpaceId) -> Vec<usize> {
    let charter = mesh.charter(node, space);
    (0..mesh.nodes.len()).filter(|other| charter.is_member(mesh.nodes[*other].key)).collect()
}

#[test]
fn gone_hosts_lose_their_rights_in_one_removal_keep_their_writes_and_can_join_again() {
    let (mut mesh, space, ticket) = fleet(Mesh::new(4, 1), Role::Writer);
    mesh.put(1, space, "delivered", "{}");
    mesh.run(SETTLE);
    mesh.partition(&[1, 2], &[0, 3]);
    mesh.put(1, space, "late", "{}");
    assert_eq!(close(&mut mesh, space, &ticket, &[1, 2]).gone.len(), 2);
    assert_eq!(
        mesh.charter(0, space).removals().len(),
        2,
        "the close, and the revocation of the secret's key"
    );
    mesh.put(0, space, "newer", "{}");
    mesh.restart(3);
    mesh.heal();
    mesh.connect_all();
    mesh.run(SETTLE);
    for node in 0..4 {
        assert_eq!(members(&mesh, node, space), [0, 3], "on node {node}");
    }
    mesh.assert_shown(&[0, 3], space, "delivered", Some("{}"));
    mesh.assert_shown(&[0, 3], space, "late", None);
    mesh.assert_shown(&[1, 2], space, "newer", None);

    let second = mesh.invite(0, space, Role::Writer);
    join(&mut mesh, 1, &second);
    mesh.put(1, space, "again", "{}");
    mesh.run(SETTLE);
    mesh.assert_shown(&[0, 1, 3], space, "again", Some("{}"));
    mesh.assert_shown(&[0, 1, 3], space, "newer", Some("{}"));
}

#[test]
fn a_right_from_a_grant_outlasts_the_secret() {
    let (mut mesh, space, ticket) = fleet(Mesh::new(2, 1), Role::Reader);
    mesh.grant(0, space, 1, Role::Writer);
    close(&mut mesh, space, &ticket, &[1]);
    assert_eq!(members(&mesh, 0, space), [0, 1]);
}

#[test]
fn the_key_of_a_secret_for_readers_is_revoked_too() {
    let (mut mesh, space, ticket) = fleet(Mesh::new(2, 1), Role::Reader);
    close(&mut mesh, space, &ticket, &[]);
    assert!(mesh.charter(1, space).is_removed(ticket.invite_identity().key()));
}

#[test]
fn below_the_level_gone_hosts_stay_until_the_secret_is_closed_again() {
    let mut mesh = Mesh::new(3, 1);
    (0..3).for_each(|node| mesh.restart_as(node, "0.8.0"));
    let (mut mesh, space, ticket) = fleet(mesh, Role::Writer);
    let plan = close(&mut mesh, space, &ticket, &[1]);
    assert_eq!(plan.gone, [mesh.nodes[1].key]);
    assert_eq!(members(&mesh, 0, space), [0, 1, 2]);
    assert!(close(&mut mesh, space, &ticket, &[1]).drafts.is_empty());

    (0..3).for_each(|node| mesh.restart_as(node, starling_crdt::base::feature::VERSION));
    mesh.connect_all();
    mesh.run(5 * SETTLE);
    assert_eq!(mesh.charter(0, space).release_min(), Release::CURRENT);
    close(&mut mesh, space, &ticket, &[1]);
    assert_eq!(members(&mesh, 2, space), [0, 2]);
    assert!(close(&mut mesh, space, &ticket, &[1]).drafts.is_empty());
}
