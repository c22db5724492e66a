//! A keeper prunes while the statement that ends its role is on its way, in a space below the level.

use starling_crdt::replica::{LocalRequest, Nodes};
use starling_crdt::replica::{Subject, WaitRequest};
use starling_testkit::mesh::forged::HEADER;

use super::*;

const ALL: [usize; 4] = [0, 1, 2, 3];
const VALUE: &str = r#"{"list":["first","a","tea","b","c","tea"],"n":{"$counter":11}}"#;

fn append(mesh: &mut Mesh, index: usize, space: SpaceId, text: &str) {
    let value = Json::parse(format!("\"{text}\"")).unwrap();
    mesh.write(index, space, "doc", Edit::Insert { pointer: "/list/-".parse().unwrap(), value }).unwrap();
}

/// Keeper 1 has just pruned half of the document's changes, and node 0 is cut off without that prune. If `has_spread`,
/// nodes 2 and 3 have installed it. Otherwise the keeper is cut off too. Node 3 is a reader.
fn after_a_missed_prune(has_spread: bool) -> (Mesh, SpaceId) {
    let (mut mesh, space) = old_fleet(4, 3, &[]);
    let ticket = Box::new(mesh.invite(0, space, Role::Reader));
    wait(&mut mesh, 1);
    mesh.request(3, LocalRequest::Join { ticket, awaited: None }).unwrap();
    mesh.connect(3, 0);
    wait(&mut mesh, 5);
    mesh.connect_all();
    mesh.set_retention(space, [PERIOD, GRACE], &[1, 2, 0]);
    wait(&mut mesh, 3);
    mesh.put(2, space, "doc", r#"{"list":[],"n":{"$counter":0}}"#);
    append(&mut mesh, 2, space, "first");
    wait(&mut mesh, 3 * PERIOD);
    ["a", "tea", "b"].into_iter().for_each(|text| append(&mut mesh, 2, space, text));
    increment(&mut mesh, 0, space, "doc", 1);
    wait(&mut mesh, PERIOD);
    append(&mut mesh, 2, space, "c");
    wait(&mut mesh, 1);
    append(&mut mesh, 1, space, "tea");
    increment(&mut mesh, 1, space, "doc", 10);
    let header = |mesh: &Mesh| mesh.nodes[1].store().value(Table::Meta, HEADER).unwrap();
    let old = header(&mesh);
    while header(&mesh) == old {
        mesh.run_to_next_step();
    }
    isolate(&mut mesh, 0);
    if !has_spread {
        isolate(&mut mesh, 1);
    }
    mesh.run(Duration::from_millis(900));
    let heights = ALL.map(|node| mesh.retention(node, space).last_prune.unwrap().height);
    assert_eq!(heights, if has_spread { [1, 2, 2, 2] } else { [1, 2, 1, 1] });
    (mesh, space)
}

fn signer(mesh: &mut Mesh, index: usize, space: SpaceId) -> usize {
    let keeper = mesh.retention(index, space).last_prune.unwrap().keeper;
    mesh.nodes.iter().position(|node| node.key == keeper).unwrap()
}

#[test]
fn the_new_keepers_leave_time_to_accept_the_last_prune() {
    for has_spread in [false, true] {
        let (mut mesh, space) = after_a_missed_prune(has_spread);
        mesh.set_retention(space, [PERIOD, GRACE], &[0]);
        mesh.heal();
        let keeper = Subject::Statements([mesh.nodes[1].key].into());
        let request = WaitRequest::new(keeper, Nodes::Reachable, Duration::from_secs(10));
        mesh.start_request(0, LocalRequest::Wait { space, wait: request });
        wait(&mut mesh, 20);
        let [(_, prune)] = mesh.retention(0, space).unaccepted_prunes[..] else {
            panic!("no prune to accept")
        };
        mesh.administer(0, space, |planner| planner.accept_baseline(prune)).unwrap();
        wait(&mut mesh, 5);
        assert_eq!(signer(&mut mesh, 1, space), 0);
        mesh.assert_shown(&ALL, space, "doc", Some(VALUE));
        assert_settled(&mut mesh, &ALL, space);
    }
}

#[test]
fn a_new_keeper_waits_only_for_a_former_one_that_is_silent_and_not_for_long() {
    for (is_cut_off, seconds) in [(false, 3), (true, 31)] {
        let (mut mesh, space) = after_a_missed_prune(true);
        mesh.heal();
        wait(&mut mesh, 3);
        if is_cut_off {
            isolate(&mut mesh, 1);
        }
        mesh.set_retention(space, [86_400, 86_400], &[0]);
        wait(&mut mesh, seconds);
        assert_eq!(signer(&mut mesh, 2, space), 0);
    }
}

#[test]
fn a_former_keeper_that_has_stopped_is_not_awaited_again() {
    let (mut mesh, space) = fleet(2, 2, &[1]);
    (0..2).for_each(|_| increment(&mut mesh, 0, space, "doc", 1));
    wait(&mut mesh, 3 * PERIOD);
    mesh.set_retention(space, [5, 5], &[0]);
    wait(&mut mesh, 2);
    isolate(&mut mesh, 1);
    for _ in 0..2 {
        let height = mesh.retention(0, space).last_prune.unwrap().height;
        increment(&mut mesh, 0, space, "doc", 1);
        wait(&mut mesh, 13);
        assert!(mesh.retention(0, space).last_prune.unwrap().height > height);
    }
}

#[test]
fn a_withdrawn_prune_changes_no_value_if_another_member_still_has_its_changes() {
    for (has_spread, is_revoked) in [(false, false), (true, false), (true, true)] {
        let (mut mesh, space) = after_a_missed_prune(has_spread);
        if is_revoked {
            mesh.revoke(0, space, 1).unwrap();
        }
        // No later prune comes to clear the quarantine.
        mesh.set_retention(space, [86_400, 86_400], &[0]);
        mesh.heal();
        wait(&mut mesh, 40);
        let members = if is_revoked { &[0, 2, 3][..] } else { &ALL };
        mesh.assert_shown(members, space, "doc", Some(VALUE));
        for &node in members {
            let has_withdrawn = node == 1 || (has_spread && node > 0);
            let warnings =
                Vec::from_iter(has_withdrawn.then_some(IncidentKind::WithdrawnPrune(mesh.nodes[1].key)));
            assert_eq!(incidents(&mut mesh, node, space), warnings, "node {node}");
        }
    }
}

#[test]
fn a_former_keeper_repeats_no_edit_that_the_others_pruned_after_it_withdrew() {
    let (mut mesh, space) = after_a_missed_prune(false);
    mesh.set_retention(space, [PERIOD, GRACE], &[0]);
    mesh.heal();
    // It is cut off again before it has fetched the changes that it had pruned.
    while mesh.quarantined(1, space, "doc").is_empty() {
        mesh.run_to_next_step();
    }
    isolate(&mut mesh, 1);
    wait(&mut mesh, GRACE + 5 * PERIOD);
    assert_eq!(mesh.quarantined(1, space, "doc").len(), 4);
    mesh.heal();
    wait(&mut mesh, 5);
    assert_eq!(mesh.quarantined(1, space, "doc").len(), 0);
    mesh.assert_shown(&ALL, space, "doc", Some(VALUE));
}

#[test]
fn edits_on_a_withdrawn_version_that_no_member_has_wait_with_it() {
    let (mut mesh, space) = old_fleet(2, 2, &[1]);
    mesh.put(0, space, "doc", r#"{"list":[],"n":{"$counter":0}}"#);
    append(&mut mesh, 0, space, "first");
    wait(&mut mesh, 3 * PERIOD);
    isolate(&mut mesh, 1);
    append(&mut mesh, 1, space, "a");
    increment(&mut mesh, 1, space, "doc", 1);
    mesh.set_retention(space, [PERIOD, GRACE], &[0]);
    wait(&mut mesh, GRACE + 5 * PERIOD);
    append(&mut mesh, 1, space, "b");
    increment(&mut mesh, 1, space, "doc", 10);
    mesh.heal();
    wait(&mut mesh, 5);
    mesh.assert_shown(&[0, 1], space, "doc", Some(r#"{"list":["first"],"n":{"$counter":0}}"#));
    assert_eq!(mesh.quarantined(1, space, "doc").len(), 3);

    mesh.readmit_forced(1, space, "doc");
    wait(&mut mesh, 5);
    mesh.assert_shown(&[0, 1], space, "doc", Some(r#"{"list":["first","a","b"],"n":{"$counter":11}}"#));
}
