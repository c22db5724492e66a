//! Several keepers, and keepers that are revoked, restored or replaced.

use starling_crdt::base::id::{ChangeHash, Topic};
use starling_crdt::replica::{LocalRequest, Nodes, Refusal};
use starling_crdt::replica::{Subject, WaitRequest};
use starling_crdt::store::WriteBatch;
use starling_testkit::mesh::forged::{Forged, HEADER};
use starling_testkit::mesh::rogue::{Rogue, altered, put};

use super::*;

#[test]
fn keepers_merge_rival_baselines_and_list_a_document_that_both_sides_pruned() {
    let (mut mesh, space) = fleet(4, 4, &[0, 2]);
    mesh.use_old_keepers();
    for name in ["both", "left", "right", "deleted-left", "deleted-right"] {
        mesh.put(0, space, name, r#"{"a":0}"#);
    }
    wait(&mut mesh, 1);
    mesh.partition(&[0, 1], &[2, 3]);
    for (index, side) in [(1, "left"), (3, "right")] {
        mesh.set(index, space, side, "/a", "1");
        mesh.set(index, space, "both", &format!("/{side}"), "1");
        remove(&mut mesh, index, space, &format!("deleted-{side}"));
    }
    wait(&mut mesh, GRACE + 5 * PERIOD);
    // The keepers meet only through other members.
    mesh.cut.remove(&(1, 3));
    mesh.connect(1, 3);
    wait(&mut mesh, 20);
    for (name, value) in [
        ("left", Some(r#"{"a":1}"#)),
        ("right", Some(r#"{"a":1}"#)),
        ("deleted-left", None),
        ("deleted-right", None),
    ] {
        mesh.assert_shown(&[0, 1, 2, 3], space, name, value);
    }
    let [IncidentKind::Overdue(holders, _)] = &incidents(&mut mesh, 3, space)[..] else {
        panic!("no warning")
    };
    let holder = mesh.nodes.iter().position(|node| node.key == holders[0]).unwrap();
    assert_eq!(mesh.readmit_all(holder, space), 0);
    let listed = mesh.quarantined(holder, space, "both").remove(0).reason;
    mesh.readmit_forced(holder, space, "both");
    wait(&mut mesh, 10);
    let (forced, _) = mesh.document(3, space, "both").unwrap();
    assert!(listed.contains(&format!("put {forced}, but the document is now {{")), "{listed}");
    assert_settled(&mut mesh, &[0, 1, 2, 3], space);
}

#[test]
fn a_revoked_keepers_last_baseline_stays_valid_and_its_later_ones_do_not() {
    let (mut mesh, space) = fleet(5, 4, &[1]);
    (0..3).for_each(|_| increment(&mut mesh, 1, space, "stock", 1));
    mesh.put(1, space, "deleted", "{}");
    remove(&mut mesh, 1, space, "deleted");
    wait(&mut mesh, 3 * PERIOD);
    mesh.partition(&[0, 2, 4], &[1, 3]);
    mesh.revoke(0, space, 1).unwrap();
    join(&mut mesh, space, 4, 2);
    mesh.assert_shown(&[0, 2, 4], space, "stock", Some(r#"{"n":{"$counter":3}}"#));
    assert_settled(&mut mesh, &[0, 2, 4], space);

    // The stolen keeper prunes for a member that has not heard of the revocation.
    increment(&mut mesh, 3, space, "stock", 10);
    wait(&mut mesh, GRACE + 4 * PERIOD);
    mesh.set_retention(space, [PERIOD, GRACE], &[2]);
    mesh.heal();
    wait(&mut mesh, 20);
    mesh.assert_shown(&[0, 2, 3, 4], space, "stock", Some(r#"{"n":{"$counter":3}}"#));
    mesh.assert_shown(&[0, 2, 3, 4], space, "deleted", None);
    assert!(matches!(
        incidents(&mut mesh, 3, space)[..],
        [IncidentKind::Overdue(..), IncidentKind::WithdrawnPrune(_)]
    ));
    assert!(mesh.quarantined(3, space, "stock")[0].reason.contains(r#"{"$counter":13}"#));
}

#[test]
fn a_decision_about_a_lone_keepers_prune_lasts_through_its_restore() {
    // The keepers that the others name meanwhile, whether its value is forced or discarded, and the final count.
    for (keepers, is_forced, count) in
        [(&[0, 2][..], false, 12), (&[0, 2], true, 17), (&[0], false, 12), (&[0], true, 17)]
    {
        let (mut mesh, space) = fleet(3, 3, &[2]);
        increment(&mut mesh, 1, space, "stock", 10);
        wait(&mut mesh, 5);
        isolate(&mut mesh, 2);
        increment(&mut mesh, 2, space, "stock", 7);
        let backup = mesh.nodes[2].backup();
        increment(&mut mesh, 1, space, "stock", 2);
        wait(&mut mesh, GRACE + 5 * PERIOD);
        mesh.set_retention(space, [PERIOD, GRACE], keepers);
        mesh.use_old_keepers();
        wait(&mut mesh, GRACE + 5 * PERIOD);
        mesh.heal();
        mesh.connect_all();
        wait(&mut mesh, 20);

        let mut holders =
            (0..3).filter_map(|node| Some((node, mesh.quarantined(node, space, "stock").first()?.change)));
        let (holder, change) = holders.next_back().expect("one side's value is listed");
        if is_forced {
            mesh.readmit_forced(holder, space, "stock");
        } else {
            mesh.request(holder, LocalRequest::DiscardOverdue { space, document: name("stock"), change })
                .unwrap();
        }
        wait(&mut mesh, 2);
        if !keepers.contains(&2) {
            // No ledger lists the changes of a withdrawn prune, so only an erasure keeps them out.
            mesh.erase_by_rewrite(0, space, "stock");
            wait(&mut mesh, 2);
        }
        mesh.restore(2, space, &backup);
        mesh.restart(2);
        mesh.connect_all();
        wait(&mut mesh, 20);
        mesh.assert_shown(&[0, 1, 2], space, "stock", Some(&format!(r#"{{"n":{{"$counter":{count}}}}}"#)));
    }
}

#[test]
fn a_restored_keeper_adopts_the_fleets_baseline() {
    let (mut mesh, space) = fleet(2, 2, &[0]);
    mesh.put(0, space, "deleted", "{}");
    (0..2).for_each(|_| increment(&mut mesh, 1, space, "stock", 1));
    wait(&mut mesh, 3 * PERIOD);
    let backup = mesh.nodes[0].backup();
    remove(&mut mesh, 1, space, "deleted");
    increment(&mut mesh, 0, space, "stock", 1);
    wait(&mut mesh, 4 * PERIOD);
    isolate(&mut mesh, 0);
    mesh.restore(0, space, &backup);
    wait(&mut mesh, 2 * GRACE);
    mesh.heal();
    increment(&mut mesh, 1, space, "stock", 1);
    wait(&mut mesh, 4 * PERIOD);
    mesh.assert_shown(&[0, 1], space, "stock", Some(r#"{"n":{"$counter":4}}"#));
    mesh.assert_shown(&[0, 1], space, "deleted", None);
    assert_eq!(rows(&mesh, 1, Table::Deltas), 0);
    assert_settled(&mut mesh, &[0, 1], space);
}

#[test]
fn a_revocation_hides_no_pruned_change_and_its_late_changes_stay_readmissible() {
    let (mut mesh, space) = fleet(4, 4, &[0]);
    (0..3).for_each(|_| increment(&mut mesh, 2, space, "stock", 1));
    wait(&mut mesh, 3 * PERIOD);
    mesh.partition(&[0, 1], &[2, 3]);
    mesh.revoke(0, space, 2).unwrap();
    increment(&mut mesh, 2, space, "stock", 10);
    wait(&mut mesh, 1);
    mesh.heal();
    wait(&mut mesh, 5);
    mesh.assert_shown(&[0, 1, 3], space, "stock", Some(r#"{"n":{"$counter":3}}"#));
    assert!(matches!(incidents(&mut mesh, 1, space)[..], [IncidentKind::Excluded(..)]));
    increment(&mut mesh, 1, space, "stock", 100);
    wait(&mut mesh, 4 * PERIOD);
    assert!(
        matches!(&incidents(&mut mesh, 1, space)[..], [IncidentKind::Overdue(holders, _)] if holders.len() == 3)
    );
    assert_eq!(mesh.readmit_all(0, space), 1);
    wait(&mut mesh, 5);
    mesh.assert_shown(&[0, 1, 3], space, "stock", Some(r#"{"n":{"$counter":113}}"#));
    assert_settled(&mut mesh, &[0, 1, 3], space);
}

#[test]
fn a_member_refuses_a_baseline_that_would_alter_or_drop_a_document() {
    type Lie = fn(&mut Forged);
    let alter: Lie = |forged| {
        let base = forged.bases.get_mut("config").unwrap();
        let at = base.windows(4).position(|part| part == b"good").unwrap();
        base[at..at + 4].copy_from_slice(b"evil");
    };
    for lie in [alter, |forged| forged.bases.clear()] {
        let (mut mesh, space) = fleet(2, 2, &[]);
        mesh.put(1, space, "config", r#"{"mode":"old"}"#);
        mesh.put(1, space, "config", r#"{"mode":"good"}"#);
        wait(&mut mesh, 1);
        mesh.set_retention(space, [PERIOD, GRACE], &[0]);
        wait(&mut mesh, 5);
        isolate(&mut mesh, 1);
        wait(&mut mesh, PERIOD);
        mesh.forge_baseline(0, space, lie);
        mesh.heal();
        wait(&mut mesh, 3);
        assert_eq!(
            incidents(&mut mesh, 1, space),
            [IncidentKind::RefusedPrune(mesh.nodes[0].key, name("config"))]
        );
        mesh.assert_shown(&[1], space, "config", Some(r#"{"mode":"good"}"#));
        assert_eq!(mesh.retention(1, space).last_prune, None);
    }
}

#[test]
fn replacing_a_keeper_does_not_offer_its_refused_prune_for_acceptance() {
    let (mut mesh, space) = fleet(2, 2, &[]);
    (0..2).for_each(|_| increment(&mut mesh, 0, space, "stock", 1));
    wait(&mut mesh, 1);
    mesh.set_retention(space, [PERIOD, GRACE], &[1]);
    wait(&mut mesh, 5);
    isolate(&mut mesh, 0);
    wait(&mut mesh, PERIOD);
    mesh.forge_baseline(1, space, |forged| forged.bases.clear());
    mesh.heal();
    wait(&mut mesh, 3);
    mesh.set_retention(space, [PERIOD, GRACE], &[0]);
    let keeper = Subject::Statements([mesh.nodes[1].key].into());
    mesh.start_request(
        0,
        LocalRequest::Wait {
            space,
            wait: WaitRequest::new(keeper, Nodes::Reachable, Duration::from_secs(5)),
        },
    );
    wait(&mut mesh, 3);
    assert!(mesh.retention(1, space).invalid_prune.is_some());
    assert_eq!(mesh.retention(0, space).unaccepted_prunes, []);
}

#[test]
fn a_serial_number_that_is_used_twice_loses_no_document() {
    let (mut mesh, space) = fleet(2, 2, &[0]);
    let rogue = Rogue::of(&mesh.nodes[1], space, 7);
    for name in ["before-mark", "after-mark"] {
        let change = altered(rogue.actor(), 1, 1, &[], vec![put("x", 1)], |change| {
            change.message = Some("~op n0b0".to_owned());
        });
        mesh.gossip(0, rogue.key(), rogue.topic(), &rogue.payload(name, &[&change]));
        if name == "before-mark" {
            mesh.set(0, space, name, "/x", "2");
        }
        wait(&mut mesh, PERIOD / 2 + 2);
    }
    wait(&mut mesh, 4 * PERIOD);
    assert!(mesh.retention(1, space).last_prune.is_some());
    mesh.assert_shown(&[0, 1], space, "before-mark", Some(r#"{"x":2}"#));
    mesh.assert_shown(&[0, 1], space, "after-mark", Some(r#"{"x":1}"#));
    assert_settled(&mut mesh, &[0, 1], space);
}

#[test]
fn a_second_keeper_does_not_expire_what_the_first_does() {
    let (mut mesh, space) = fleet(2, 2, &[]);
    mesh.put(0, space, "sales/1", "{}");
    let keepers = vec![mesh.nodes[0].key, mesh.nodes[1].key];
    let hour = Duration::from_secs(3_600);
    let expiry = vec![(Prefix::new("sales/").unwrap(), Duration::from_secs(PERIOD))];
    let policy = RetentionPolicy::new(hour, hour, keepers, expiry).unwrap();
    mesh.administer(0, space, |planner| planner.retention(policy)).unwrap();
    wait(&mut mesh, 3 * PERIOD);
    mesh.assert_shown(&[0, 1], space, "sales/1", None);
    let record = mesh.nodes[1].reader.document(space, &name("sales/1")).unwrap();
    assert_eq!(record.heads.len(), 1, "only one keeper has deleted it");
}

/// Runs until a node has stored its first baseline, and no step further.
fn until_first_baseline(mesh: &mut Mesh, index: usize) {
    let has_header = |mesh: &Mesh| mesh.nodes[index].store().value(Table::Meta, HEADER).unwrap().is_some();
    while !has_header(mesh) {
        mesh.run_to_next_step();
    }
}

#[test]
fn a_keeper_that_is_killed_as_it_publishes_does_not_cut_at_that_mark_again() {
    let (mut mesh, space) = fleet(3, 2, &[]);
    (0..2).for_each(|_| increment(&mut mesh, 0, space, "stock", 1));
    mesh.set_retention(space, [PERIOD, GRACE], &[0]);
    wait(&mut mesh, PERIOD / 2);
    isolate(&mut mesh, 1);
    until_first_baseline(&mut mesh, 0);
    mesh.restart(0);
    wait(&mut mesh, 2 * PERIOD);
    assert_eq!(mesh.retention(0, space).last_prune.unwrap().height, 1);
}

#[test]
fn a_deleted_name_can_be_reused_while_two_keepers_cut_at_once() {
    let (mut mesh, space) = fleet(3, 3, &[]);
    mesh.put(2, space, "reused", r#"{"old":1}"#);
    remove(&mut mesh, 2, space, "reused");
    wait(&mut mesh, 1);
    mesh.set_retention(space, [PERIOD, GRACE], &[0, 1]);
    mesh.use_old_keepers();
    wait(&mut mesh, PERIOD / 2);
    (0..3).for_each(|index| isolate(&mut mesh, index));
    mesh.put(2, space, "reused", r#"{"new":1}"#);
    wait(&mut mesh, 2 * PERIOD);
    // Both baselines have the same ledger, so one replaces the other without a merge.
    assert!(
        (0..2).all(|index| mesh.retention(index, space).last_prune.unwrap().keeper == mesh.nodes[index].key)
    );
    mesh.cut.remove(&(0, 1));
    mesh.connect(0, 1);
    wait(&mut mesh, 2);
    assert!((0..2).all(|index| holds(&mesh, index, "old")), "the third member may build on the deletion");
    mesh.heal();
    wait(&mut mesh, PERIOD);
    mesh.assert_shown(&[0, 1, 2], space, "reused", Some(r#"{"new":1}"#));
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn the_download_of_a_baseline_stops_at_the_quota() {
    const QUOTA: u64 = 200_000;
    let (mut mesh, space) = fleet(2, 1, &[0]);
    for number in 0..60 {
        let name = format!("large/{number}");
        mesh.put(0, space, &name, &format!(r#"{{"a":"{}"}}"#, "x".repeat(60_000)));
        increment(&mut mesh, 0, space, &name, 1);
    }
    wait(&mut mesh, 3 * PERIOD);
    mesh.restart_with_quota(1, Some(QUOTA));
    join(&mut mesh, space, 1, 0);
    wait(&mut mesh, PERIOD);
    let stored: usize = mesh.nodes[1].backup().iter().map(|(_, _, row)| row.map_or(0, <[u8]>::len)).sum();
    assert!(stored < 1_800_000, "{stored} of 3,600,000 bytes");
    let refusal = mesh.write(1, space, "small", Edit::Put { value: Json::parse("{}").unwrap(), base: None });
    assert!(matches!(refusal, Err(Refusal::SpaceFull { most: QUOTA, .. })), "{refusal:?}");

    mesh.restart_with_quota(1, Some(100 * QUOTA));
    mesh.connect_all();
    wait(&mut mesh, PERIOD);
    assert_eq!(mesh.contents(1, space).len(), 60);
}

#[test]
fn a_losing_base_stays_listed_after_only_its_last_change_is_written_again() {
    let (mut mesh, space) = fleet(3, 3, &[0, 1]);
    mesh.use_old_keepers();
    mesh.put(0, space, "doc", "{}");
    wait(&mut mesh, 3 * PERIOD);
    isolate(&mut mesh, 0);
    mesh.set(1, space, "doc", "/first", "1");
    wait(&mut mesh, 1);
    mesh.set(2, space, "doc", "/last", "1");
    wait(&mut mesh, 1);
    // Only keeper 1 prunes these two changes, and keeper 0 has the longer history.
    isolate(&mut mesh, 2);
    (0..4).for_each(|_| increment(&mut mesh, 0, space, "doc", 1));
    wait(&mut mesh, GRACE + 5 * PERIOD);
    for other in [2, 1] {
        mesh.cut.remove(&(0, other));
        mesh.connect(0, other);
        if other == 2 {
            wait(&mut mesh, 5);
            let last =
                mesh.quarantined(2, space, "doc").into_iter().filter(|kept| kept.reason.contains("last"));
            let changes = last.map(|kept| kept.change).collect();
            mesh.request(2, LocalRequest::ReadmitAll { space, document: name("doc"), changes }).unwrap();
        }
        wait(&mut mesh, 4 * PERIOD);
    }
    let mut places = Vec::from_iter(mesh.document(0, space, "doc").map(|(value, _)| value));
    places.extend((0..3).flat_map(|index| mesh.quarantined(index, space, "doc")).map(|kept| kept.reason));
    assert!(places.iter().any(|text| text.contains("first")), "{places:?}");
}

#[test]
fn accepting_a_prune_after_the_retention_ended_leaves_nothing_in_quarantine() {
    // After 2 s, the former keeper has not yet validated what it received.
    [2, 20].into_iter().for_each(|seconds| accept_a_prune_late(seconds, |_, _| {}));
}

#[test]
fn members_that_install_an_accepted_prune_late_leave_nothing_in_quarantine() {
    accept_a_prune_late(20, |mesh, gossip| {
        // Node 1 has not heard of the acceptance, and its changes are still on their way.
        isolate(mesh, 1);
        wait(mesh, 6);
        mesh.gossip_batch(2, mesh.nodes[1].key, gossip);
        mesh.line = Some(2_000);
        mesh.heal();
    });
}

#[test]
fn gossip_that_arrives_after_every_member_has_installed_a_prune_leaves_nothing_in_quarantine() {
    accept_a_prune_late(20, |mesh, gossip| {
        wait(mesh, 20);
        mesh.gossip_batch(2, mesh.nodes[1].key, gossip);
    });
}

/// Accepts a former keeper's prune `seconds` after a partition, and then calls `meanwhile` with the gossip of the
/// writes in that partition.
fn accept_a_prune_late(seconds: u64, meanwhile: impl FnOnce(&mut Mesh, &[(Topic, Vec<u8>)])) {
    let (mut mesh, space) = old_fleet(3, 3, &[2]);
    (0..2).for_each(|_| increment(&mut mesh, 0, space, "counter", 1));
    wait(&mut mesh, 3 * PERIOD);
    isolate(&mut mesh, 2);
    mesh.published.clear();
    for _ in 0..2 {
        increment(&mut mesh, 1, space, "counter", 10);
        increment(&mut mesh, 2, space, "counter", 100);
    }
    wait(&mut mesh, 1);
    let gossip = mesh.published.clone();
    mesh.administer(0, space, |planner| planner.retention(RetentionPolicy::default())).unwrap();
    wait(&mut mesh, GRACE + 5 * PERIOD);
    mesh.heal();
    wait(&mut mesh, seconds);

    let prune = mesh.retention(2, space).invalid_prune.unwrap();
    mesh.administer(0, space, |planner| planner.accept_baseline(prune)).unwrap();
    meanwhile(&mut mesh, &gossip);
    wait(&mut mesh, 60);
    mesh.assert_shown(&[0, 1, 2], space, "counter", Some(r#"{"n":{"$counter":222}}"#));
    (0..3).for_each(|node| assert_eq!(mesh.quarantined(node, space, "counter").len(), 0, "node {node}"));
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn prunes_that_no_keeper_can_merge_are_reported_until_one_is_named() {
    let (mut mesh, space) = old_fleet(3, 3, &[0, 2]);
    mesh.use_old_keepers();
    isolate(&mut mesh, 2);
    for _ in 0..2 {
        increment(&mut mesh, 1, space, "a", 10);
        increment(&mut mesh, 2, space, "b", 100);
    }
    wait(&mut mesh, GRACE + 5 * PERIOD);
    mesh.administer(0, space, |planner| planner.retention(RetentionPolicy::default())).unwrap();
    mesh.heal();
    wait(&mut mesh, 5);
    let prune = mesh.retention(2, space).invalid_prune.unwrap();
    mesh.administer(0, space, |planner| planner.accept_baseline(prune)).unwrap();
    wait(&mut mesh, 5);
    assert!((0..3).all(|node| mesh.retention(node, space).awaits_merge));

    mesh.set_retention(space, [RetentionPolicy::PERIOD_MAX.as_secs(), GRACE], &[1]);
    wait(&mut mesh, 60);
    assert!(!(0..3).any(|node| mesh.retention(node, space).awaits_merge));
    mesh.assert_shown(&[0, 1, 2], space, "a", Some(r#"{"n":{"$counter":20}}"#));
    mesh.assert_shown(&[0, 1, 2], space, "b", Some(r#"{"n":{"$counter":200}}"#));
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn nodes_that_cannot_store_each_others_changes_do_not_sync_in_a_loop() {
    let (mut mesh, space) = fleet(2, 2, &[0, 1]);
    mesh.use_old_keepers();
    isolate(&mut mesh, 1);
    let write = |mesh: &mut Mesh| (0..2).for_each(|node| increment(mesh, node, space, "counter", 1));
    (0..2).for_each(|_| write(&mut mesh));
    wait(&mut mesh, GRACE + 5 * PERIOD);
    mesh.administer(0, space, |planner| planner.retention(RetentionPolicy::default())).unwrap();
    // Each of these depends on changes that its side has pruned.
    write(&mut mesh);
    mesh.heal();
    wait(&mut mesh, 5);

    let before = mesh.nodes[0].exchanged.requests_sent;
    wait(&mut mesh, 30);
    let requests = mesh.nodes[0].exchanged.requests_sent - before;
    assert!(requests < 100, "{requests} requests");
}

#[test]
fn a_withdrawn_base_stays_listed_if_only_one_of_its_heads_is_shown() {
    // The record is named after the head with the greater actor, so try both.
    for (shared, apart, is_of_0_3) in [(1, 2, false), (2, 1, false), (1, 2, true), (2, 1, true)] {
        let (mut mesh, space) = old_fleet(3, 3, &[1]);
        mesh.put(0, space, "doc", "{}");
        wait(&mut mesh, 3 * PERIOD);
        isolate(&mut mesh, apart);
        mesh.set(shared, space, "doc", "/shared", "1");
        increment(&mut mesh, apart, space, "doc", 5);
        mesh.set(apart, space, "doc", "/apart", "1");
        let heads = [shared, apart].map(|node| mesh.document(node, space, "doc").unwrap().1[0]);
        wait(&mut mesh, 1);
        isolate(&mut mesh, 0);
        mesh.cut.remove(&(1, 2));
        mesh.connect(1, 2);
        mesh.set_retention(space, [PERIOD, GRACE], &[0]);
        wait(&mut mesh, GRACE + 5 * PERIOD);
        mesh.heal();
        wait(&mut mesh, 4 * PERIOD);
        if is_of_0_3 {
            (1..3).for_each(|node| list_base_as_0_3_did(&mut mesh, node, &heads));
            mesh.connect_all();
            wait(&mut mesh, 5);
        }

        let is_listed = |mesh: &Mesh| {
            (0..3)
                .flat_map(|node| mesh.quarantined(node, space, "doc"))
                .any(|kept| kept.reason.contains("apart"))
        };
        assert!(is_listed(&mesh), "before readmit");
        (0..3).for_each(|node| _ = mesh.readmit_all(node, space));
        wait(&mut mesh, 5);
        assert!(is_listed(&mesh), "after readmit: {:?}", mesh.document(0, space, "doc"));
        mesh.readmit_forced(1, space, "doc");
        wait(&mut mesh, 5);
        mesh.assert_shown(&[0, 1, 2], space, "doc", Some(r#"{"apart":1,"n":{"$counter":5},"shared":1}"#));
    }
}

/// Stores a replaced base under the hash of one of its `heads`, and restarts the node.
fn list_base_as_0_3_did(mesh: &mut Mesh, node: usize, heads: &[ChangeHash]) {
    let mut batch = WriteBatch::default();
    for (key, row) in mesh.nodes[node].store().rows(Table::Meta, KeyRange::ALL, usize::MAX).unwrap() {
        for head in heads {
            let listed = starling_crdt::store::replaced_base_hash(*head).0;
            let rename = |bytes: &[u8]| {
                let at = bytes.windows(listed.len()).position(|part| part == listed)?;
                Some([&bytes[..at], &head.0, &bytes[at + listed.len()..]].concat())
            };
            if let Some((old_key, old_row)) = rename(&key).zip(rename(&row)) {
                batch.remove(Table::Meta, key.clone());
                batch.put(Table::Meta, old_key, old_row);
            }
        }
    }
    assert_eq!(batch.iter().count(), 2);
    mesh.nodes[node].commit(&batch);
    mesh.restart(node);
}

#[test]
fn an_admin_learns_the_last_prune_of_a_near_or_distant_former_keeper() {
    for neighbour in [0, 1] {
        let (mut mesh, space) = old_fleet(3, 3, &[2]);
        isolate(&mut mesh, 2);
        (0..2).for_each(|_| increment(&mut mesh, 2, space, "late", 1));
        mesh.administer(0, space, |planner| planner.retention(RetentionPolicy::default())).unwrap();
        wait(&mut mesh, GRACE + 5 * PERIOD);
        mesh.cut.remove(&(neighbour, 2));
        mesh.connect(neighbour, 2);
        wait(&mut mesh, 5);
        let keeper = mesh.nodes[2].key;
        let request =
            WaitRequest::new(Subject::Statements([keeper].into()), Nodes::Reachable, Duration::from_secs(5));
        mesh.start_request(0, LocalRequest::Wait { space, wait: request });
        wait(&mut mesh, 1);
        let prune = mesh.retention(2, space).invalid_prune.unwrap();
        assert_eq!(mesh.retention(0, space).unaccepted_prunes, [(keeper, prune)]);
        mesh.administer(0, space, |planner| planner.accept_baseline(prune)).unwrap();
        wait(&mut mesh, 20);
        assert_eq!(mesh.retention(0, space).unaccepted_prunes, []);
        assert_settled(&mut mesh, &[0, 1, 2], space);
    }
}
