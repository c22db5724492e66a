//! Fleets of several releases: the level rises by itself, and an older peer is refused and loses nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use starling_crdt::base::feature::Release;
use starling_crdt::base::id::SpaceId;
use starling_crdt::charter::Role;
use starling_crdt::replica::LocalRequest;
use starling_crdt::store::Table;
use starling_crdt::store::tables::NEEDS_0_9_KEY;
use starling_testkit::mesh::Mesh;

const MINUTE: Duration = Duration::from_secs(60);
const OLD: &str = "0.8.0";

/// Nodes on the previous release, in no space yet.
fn old_nodes(size: u8) -> Mesh {
    let mut mesh = Mesh::new(size, 1);
    (0..mesh.nodes.len()).for_each(|node| mesh.restart_as(node, OLD));
    mesh
}

fn old_fleet(size: u8) -> (Mesh, SpaceId) {
    let mut mesh = old_nodes(size);
    let space = mesh.shared_space();
    mesh.run(MINUTE);
    (mesh, space)
}

fn join(mesh: &mut Mesh, admin: usize, space: SpaceId, member: usize, role: Role) {
    let ticket = Box::new(mesh.invite(admin, space, role));
    mesh.request(member, LocalRequest::Join { ticket, awaited: None }).unwrap();
    mesh.connect(admin, member);
    mesh.run(MINUTE);
}

fn upgrade(mesh: &mut Mesh, nodes: impl IntoIterator<Item = usize>) {
    nodes.into_iter().for_each(|node| mesh.restart(node));
    mesh.connect_all();
    mesh.run(MINUTE);
}

fn isolate(mesh: &mut Mesh, node: usize) {
    mesh.partition(&[node], &Vec::from_iter((0..mesh.nodes.len()).filter(|other| *other != node)));
}

fn is_raised(mesh: &Mesh, node: usize, space: SpaceId) -> bool {
    mesh.charter(node, space).release_min() == Release::CURRENT
}

fn can_roll_back(mesh: &Mesh, node: usize) -> bool {
    mesh.nodes[node].store().value(Table::Meta, NEEDS_0_9_KEY).unwrap().is_none()
}

fn has_noted(mesh: &Mesh, node: usize, text: &str) -> bool {
    mesh.nodes[node].effects.iter().any(|effect| effect.contains(text))
}

#[test]
fn it_rises_with_the_last_host_by_a_single_statement() {
    let (mut mesh, space) = old_fleet(12);
    upgrade(&mut mesh, 1..12);
    assert!((0..12).all(|node| can_roll_back(&mesh, node)));
    assert_eq!(mesh.recovery(5, space).holding_back, BTreeSet::from([mesh.nodes[0].key]));
    upgrade(&mut mesh, [0]);
    assert!((0..12).all(|node| is_raised(&mesh, node, space) && !can_roll_back(&mesh, node)));
    let charter = mesh.charter(3, space);
    assert_eq!(charter.statements().filter(|it| it.body.raises_release_min()).count(), 1);
}

#[test]
fn an_absent_member_holds_it_back_until_it_is_written_off_or_revoked() {
    for is_revoked in [false, true] {
        let (mut mesh, space) = old_fleet(3);
        isolate(&mut mesh, 2);
        upgrade(&mut mesh, 0..2);
        mesh.run(60 * MINUTE);
        upgrade(&mut mesh, 0..2);
        assert!(can_roll_back(&mesh, 0) && can_roll_back(&mesh, 1));
        let absent = [mesh.nodes[2].key];
        match is_revoked {
            true => mesh.revoke(0, space, 2),
            false => mesh.administer(0, space, |planner| planner.write_off(&absent, false)),
        }
        .unwrap();
        mesh.run(MINUTE);
        assert!(is_raised(&mesh, 0, space) && is_raised(&mesh, 1, space));
    }
}

#[test]
fn a_member_that_was_never_heard_from_does_not_hold_it_back() {
    let mut mesh = old_nodes(3);
    isolate(&mut mesh, 2);
    let space = mesh.create_space(0);
    join(&mut mesh, 0, space, 1, Role::Writer);
    mesh.grant(0, space, 2, Role::Writer);
    upgrade(&mut mesh, 0..2);
    assert!(is_raised(&mesh, 1, space));
}

#[test]
fn a_member_of_any_space_holds_back_every_space_of_its_hub() {
    let (mut mesh, shared) = old_fleet(2);
    upgrade(&mut mesh, [1]);
    let own = mesh.create_space(1);
    mesh.run(MINUTE);
    assert!(can_roll_back(&mesh, 1));
    upgrade(&mut mesh, [0]);
    assert!(is_raised(&mesh, 1, shared) && is_raised(&mesh, 1, own));
}

#[test]
fn a_new_space_of_an_upgraded_fleet_starts_raised() {
    let mut mesh = Mesh::new(1, 1);
    let space = mesh.create_space(0);
    assert!(is_raised(&mesh, 0, space) && !can_roll_back(&mesh, 0));
}

#[test]
fn a_reader_does_not_raise_it() {
    let mut mesh = old_nodes(2);
    let space = mesh.create_space(0);
    join(&mut mesh, 0, space, 1, Role::Reader);
    upgrade(&mut mesh, [1]);
    // The admin is up just long enough to announce its new version.
    mesh.restart(0);
    mesh.connect_all();
    mesh.run(Duration::from_millis(1_500));
    isolate(&mut mesh, 0);
    mesh.run(10 * MINUTE);
    assert!(mesh.recovery(1, space).holding_back.is_empty() && can_roll_back(&mesh, 1));
}

#[test]
fn a_restored_node_that_knows_no_member_waits_for_them() {
    let mut mesh = old_nodes(2);
    let space = mesh.create_space(0);
    let ticket = Box::new(mesh.invite(0, space, Role::Writer));
    let backup = mesh.nodes[0].backup();
    mesh.request(1, LocalRequest::Join { ticket, awaited: None }).unwrap();
    mesh.connect_all();
    mesh.run(MINUTE);
    isolate(&mut mesh, 0);
    mesh.restore(0, space, &backup);
    mesh.run(10 * MINUTE);
    assert!(can_roll_back(&mesh, 0));
    mesh.heal();
    mesh.run(10 * MINUTE);
    assert!(can_roll_back(&mesh, 0));
    upgrade(&mut mesh, [1]);
    assert!(is_raised(&mesh, 0, space));
}

#[test]
fn a_metered_leaf_waits_for_a_member_that_only_its_hub_meets() {
    let mut mesh = old_nodes(3);
    mesh.cut.insert((1, 2));
    mesh.nodes[1].replica.set_metered();
    let space = mesh.shared_space();
    mesh.restart(1);
    mesh.nodes[1].replica.set_metered();
    upgrade(&mut mesh, [0]);
    mesh.run(60 * MINUTE);
    assert!((0..3).all(|node| can_roll_back(&mesh, node)));
    upgrade(&mut mesh, [2]);
    assert!((0..3).all(|node| is_raised(&mesh, node, space)));
}

#[test]
fn an_older_peer_is_refused_and_its_writes_arrive_after_its_upgrade_even_after_a_prune() {
    for (version, is_pruned) in [("0.1.0", false), ("0.1.0", true), (OLD, false), (OLD, true)] {
        let mut mesh = Mesh::new(2, 1);
        let space = mesh.shared_space();
        mesh.put(0, space, "doc", r#"{"a":0,"b":0}"#);
        mesh.run(MINUTE);
        mesh.restart_as(1, version);
        mesh.connect_all();
        mesh.run(MINUTE);
        mesh.set(0, space, "doc", "/a", "1");
        mesh.set(1, space, "doc", "/b", "1");
        if is_pruned {
            mesh.set_retention(space, [20, 40], &[0]);
        }
        mesh.run(10 * MINUTE);
        mesh.assert_shown(&[0], space, "doc", Some(r#"{"a":1,"b":0}"#));
        mesh.assert_shown(&[1], space, "doc", Some(r#"{"a":0,"b":1}"#));
        let old = mesh.nodes[1].key;
        assert_eq!(mesh.recovery(0, space).too_old[&old].as_str(), version);
        assert!(has_noted(&mesh, 0, "PeerRefused") && mesh.linked(0, 1));
        assert!(has_noted(
            &mesh,
            1,
            &format!("this host runs {version}, and the space needs 0.9.0 or later")
        ));
        upgrade(&mut mesh, [1]);
        mesh.assert_shown(&[0, 1], space, "doc", Some(r#"{"a":1,"b":1}"#));
        assert!(mesh.recovery(0, space).too_old.is_empty());
    }
}

#[test]
fn a_hub_keeps_serving_the_previous_release_in_a_space_that_has_not_risen() {
    let mut mesh = Mesh::new(2, 1);
    let raised = mesh.shared_space();
    mesh.restart_as(1, OLD);
    let low = mesh.create_space(1);
    join(&mut mesh, 1, low, 0, Role::Writer);
    for space in [raised, low] {
        mesh.put(0, space, "down", "{}");
        mesh.put(1, space, "up", "{}");
    }
    mesh.run(10 * MINUTE);
    assert!(!is_raised(&mesh, 0, low));
    for node in 0..2 {
        assert_eq!([raised, low].map(|space| mesh.contents(node, space).len()), [1, 2]);
    }
}
