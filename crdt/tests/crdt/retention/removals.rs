//! Revocations and key rotations that reach a node before their issuer's baseline does.

use starling_crdt::base::id::AuthorKey;
use starling_testkit::mesh::rogue::{Rogue, put};

use super::*;

const HOUR: u64 = 3_600;
/// The member that is removed. Node 0 is the admin and the first keeper.
const REMOVED: usize = 1;

/// Nodes 2 and 3 are cut off, while node 0 prunes and forgets the last writes that they have of [`REMOVED`].
fn fleet_with_nodes_behind(keepers: &[usize]) -> (Mesh, SpaceId) {
    let (mut mesh, space) = fleet(4, 4, keepers);
    mesh.use_old_keepers();
    mesh.put(0, space, "deleted", "{}");
    increment(&mut mesh, 0, space, "counter", 1);
    wait(&mut mesh, 1);
    remove(&mut mesh, REMOVED, space, "deleted");
    increment(&mut mesh, REMOVED, space, "counter", 10);
    mesh.put(REMOVED, space, "created", r#"{"a":1}"#);
    wait(&mut mesh, 1);
    mesh.partition(&[0, REMOVED], &[2, 3]);
    increment(&mut mesh, 0, space, "counter", 100);
    mesh.put(0, space, "created", r#"{"b":2}"#);
    wait(&mut mesh, GRACE + 5 * PERIOD);
    assert!(!holds(&mesh, 0, "deleted"));
    (mesh, space)
}

/// Runs the mesh, and asserts after every step that nodes 2 and 3 show no state from before the partition's start.
fn run_checking_values(mesh: &mut Mesh, space: SpaceId, seconds: u64) {
    let end = mesh.now + seconds * 1_000_000;
    let mut checked = None;
    while mesh.now < end {
        mesh.run_to_next_step();
        let heads = [2, 3].map(|index| {
            ["deleted", "created", "counter"].map(|text| {
                mesh.nodes[index].reader.document(space, &name(text)).ok().map(|record| record.heads)
            })
        });
        if checked.replace(heads) == checked {
            continue;
        }
        mesh.assert_shown(&[2, 3], space, "deleted", None);
        for index in [2, 3] {
            assert!(mesh.document(index, space, "created").is_some(), "node {index}");
            let (counter, _) = mesh.document(index, space, "counter").unwrap();
            assert!(counter.ends_with("11}}"), "node {index}: {counter}");
        }
    }
}

/// Heals one link. Node 3 thus hears of everything through node 2, which is behind too.
fn reconnect(mesh: &mut Mesh, lower: usize, higher: usize) {
    mesh.cut.remove(&(lower, higher));
    mesh.connect(lower, higher);
}

/// Revokes [`REMOVED`]. The link to node 2 fails again as soon as it has carried the statements.
fn deliver_only_the_revocation(mesh: &mut Mesh, space: SpaceId) {
    mesh.revoke(0, space, REMOVED).unwrap();
    reconnect(mesh, 0, 2);
    let deadline = mesh.now + 60_000_000;
    while mesh.charter(2, space).is_member(mesh.nodes[REMOVED].key) {
        assert!(mesh.now < deadline);
        mesh.run_to_next_step();
    }
    mesh.partition(&[0], &[2]);
}

/// Gives a node one or two changes by [`REMOVED`] that the admin has not seen.
fn write_late(mesh: &mut Mesh, index: usize, space: SpaceId, count: usize) {
    let thief = Rogue::of(&mesh.nodes[REMOVED], space, 7);
    let first = thief.change(1, 1, &[], vec![put("a", 1)]);
    let second = thief.change(2, 2, &[first.hash], vec![put("b", 2)]);
    mesh.gossip(index, thief.key(), thief.topic(), &thief.payload("late", &[&first, &second][..count]));
    wait(mesh, 1);
}

#[test]
fn a_node_that_is_behind_never_hides_what_the_issuer_had_pruned() {
    for is_rotation in [false, true] {
        let (mut mesh, space) = fleet_with_nodes_behind(&[0]);
        match is_rotation {
            true => mesh.administer(REMOVED, space, |planner| planner.rotate(AuthorKey([9; 32]))).unwrap(),
            false => mesh.revoke(0, space, REMOVED).unwrap(),
        };
        wait(&mut mesh, 2);
        mesh.line = Some(1_000);
        reconnect(&mut mesh, 0, 2);
        run_checking_values(&mut mesh, space, 60);
        assert!(!mesh.charter(3, space).is_member(mesh.nodes[REMOVED].key));
        assert_settled(&mut mesh, &[0, 2, 3], space);
    }
}

#[test]
fn a_concurrent_baseline_does_not_replace_the_issuers() {
    // The second keeper prunes fewer changes than the first, and then more.
    for writes in [0, 30] {
        let (mut mesh, space) = fleet_with_nodes_behind(&[0, 2]);
        (0..writes).for_each(|_| increment(&mut mesh, 3, space, "busy", 1));
        wait(&mut mesh, 4 * PERIOD);
        mesh.revoke(0, space, REMOVED).unwrap();
        reconnect(&mut mesh, 0, 2);
        run_checking_values(&mut mesh, space, 60);
        assert_settled(&mut mesh, &[0, 2, 3], space);
    }
}

#[test]
fn the_wait_for_the_baseline_outlasts_a_restart_a_write_and_a_long_outage() {
    let (mut mesh, space) = fleet_with_nodes_behind(&[0]);
    // A long period makes the simulated hour cheap.
    mesh.set_retention(space, [10 * HOUR, GRACE], &[0]);
    deliver_only_the_revocation(&mut mesh, space);
    run_checking_values(&mut mesh, space, 30);
    isolate(&mut mesh, 2);
    mesh.restart(2);
    increment(&mut mesh, 2, space, "counter", 1_000);
    wait(&mut mesh, HOUR + 60);
    mesh.heal();
    run_checking_values(&mut mesh, space, 60);
    mesh.assert_shown(&[0, 2, 3], space, "counter", Some(r#"{"n":{"$counter":1111}}"#));
    assert_settled(&mut mesh, &[0, 2, 3], space);
}

#[test]
fn late_changes_are_hidden_on_arrival_and_shown_ones_when_the_wait_ends() {
    for is_baseline_lost in [false, true] {
        let (mut mesh, space) = fleet_with_nodes_behind(&[0]);
        mesh.set_retention(space, [10 * HOUR, GRACE], &[0]);
        wait(&mut mesh, 1);
        mesh.partition(&[2], &[3]);
        write_late(&mut mesh, 2, space, 1);
        write_late(&mut mesh, 3, space, 2);
        deliver_only_the_revocation(&mut mesh, space);
        reconnect(&mut mesh, 2, 3);
        wait(&mut mesh, 30);
        mesh.assert_shown(&[2], space, "late", Some(r#"{"a":1}"#));
        assert_eq!(mesh.quarantined(2, space, "late").len(), 1);
        if is_baseline_lost {
            wait(&mut mesh, HOUR);
        } else {
            reconnect(&mut mesh, 0, 2);
        }
        wait(&mut mesh, 5 * PERIOD);
        mesh.assert_shown(&[0, 2, 3], space, "late", None);
    }
}

#[test]
fn a_keeper_that_waits_does_not_prune_late_changes() {
    let (mut mesh, space) = fleet_with_nodes_behind(&[0, 2]);
    write_late(&mut mesh, 2, space, 2);
    deliver_only_the_revocation(&mut mesh, space);
    wait(&mut mesh, 2 * GRACE);
    mesh.assert_shown(&[2], space, "late", Some(r#"{"a":1,"b":2}"#));
    reconnect(&mut mesh, 0, 2);
    run_checking_values(&mut mesh, space, 60);
    mesh.assert_shown(&[0, 2, 3], space, "late", None);
}

#[test]
fn a_node_that_has_the_baseline_applies_a_revocation_at_once() {
    let (mut mesh, space) = fleet_with_nodes_behind(&[0]);
    mesh.heal();
    wait(&mut mesh, 5 * PERIOD);
    isolate(&mut mesh, 0);
    mesh.put(REMOVED, space, "late", "{}");
    wait(&mut mesh, 1);
    mesh.assert_shown(&[2], space, "late", Some("{}"));
    deliver_only_the_revocation(&mut mesh, space);
    mesh.run(Duration::from_millis(100));
    mesh.assert_shown(&[2], space, "late", None);
}

#[test]
fn a_revoked_node_reports_its_unsent_write_without_the_baseline() {
    let (mut mesh, space) = fleet_with_nodes_behind(&[0]);
    mesh.put(2, space, "unsent", "{}");
    mesh.revoke(0, space, 2).unwrap();
    reconnect(&mut mesh, 0, 2);
    wait(&mut mesh, 5);
    mesh.assert_shown(&[2], space, "unsent", None);
    assert!(matches!(incidents(&mut mesh, 2, space)[..], [IncidentKind::Excluded(..)]));
}
