//! Expiry on a keeper that is behind, full or damaged.

use super::*;

const AGE: u64 = 30;

/// A fleet in which documents under `s/` expire. `period` is also the grace period.
fn expiring(nodes: u8, keepers: &[usize], period: u64) -> (Mesh, SpaceId) {
    let (mut mesh, space) = fleet(nodes, nodes.into(), &[]);
    for document in ["s/idle", "s/live"] {
        increment(&mut mesh, 1, space, document, 1);
    }
    let keepers = keepers.iter().map(|keeper| mesh.nodes[*keeper].key).collect();
    let rules = [("s/", AGE), ("long/", 1 << 25)]
        .map(|(prefix, age)| (Prefix::new(prefix).unwrap(), Duration::from_secs(age)));
    let policy =
        RetentionPolicy::new(Duration::from_secs(period), Duration::from_secs(period), keepers, rules.into())
            .unwrap();
    mesh.administer(0, space, |planner| planner.retention(policy)).unwrap();
    wait(&mut mesh, 2);
    (mesh, space)
}

/// Node 1 increments the live document every five seconds.
fn keep_alive(mesh: &mut Mesh, space: SpaceId, times: u64) {
    for _ in 0..times {
        increment(mesh, 1, space, "s/live", 1);
        wait(mesh, 5);
    }
}

#[track_caller]
fn assert_only_idle_expired(mesh: &mut Mesh, space: SpaceId, count: u64) {
    let nodes = Vec::from_iter(0..mesh.nodes.len());
    mesh.assert_shown(&nodes, space, "s/idle", None);
    for node in nodes {
        let (value, heads) = mesh.document(node, space, "s/live").unwrap();
        assert!(value.contains(&format!(":{count}}}")) && heads.len() == 1, "{value} at {heads:?}");
        assert_eq!(mesh.recovery(node, space).incidents, []);
    }
}

#[test]
fn a_returning_keeper_hears_every_neighbour_before_it_deletes() {
    let (mut mesh, space) = expiring(3, &[0], 3_600);
    [0, 2].into_iter().for_each(|node| isolate(&mut mesh, node));
    keep_alive(&mut mesh, space, 12);
    assert!(!mesh.nodes[0].reader.document(space, &name("s/idle")).unwrap().deleted);
    // The first neighbour is as far behind as the keeper.
    mesh.cut.remove(&(0, 2));
    mesh.connect(0, 2);
    wait(&mut mesh, 1);
    mesh.heal();
    mesh.connect_all();
    wait(&mut mesh, 10);
    assert_only_idle_expired(&mut mesh, space, 13);
}

#[test]
fn a_restored_member_does_not_vouch_for_an_expiry() {
    let (mut mesh, space) = expiring(3, &[0], 3_600);
    let backup = mesh.nodes[2].backup();
    isolate(&mut mesh, 1);
    for node in [0, 2] {
        mesh.restore(node, space, &backup);
    }
    mesh.connect(0, 2);
    keep_alive(&mut mesh, space, 12);
    mesh.heal();
    mesh.connect_all();
    wait(&mut mesh, 10);
    assert_only_idle_expired(&mut mesh, space, 13);
}

#[test]
fn a_full_keeper_expires_only_the_documents_of_which_it_has_every_change() {
    let (mut mesh, space) = expiring(2, &[0], 3_600);
    mesh.restart_with_quota(0, Some(1));
    mesh.connect_all();
    keep_alive(&mut mesh, space, 12);
    mesh.assert_shown(&[0, 1], space, "s/idle", None);
    assert!(!mesh.nodes[0].reader.document(space, &name("s/live")).unwrap().deleted);
    remove(&mut mesh, 0, space, "s/live");
}

#[test]
fn two_full_keepers_remember_what_an_absent_member_had() {
    let (mut mesh, space) = expiring(3, &[0, 2], 3_600);
    [0, 2].into_iter().for_each(|node| mesh.restart_with_quota(node, Some(1)));
    mesh.connect_all();
    keep_alive(&mut mesh, space, 12);
    isolate(&mut mesh, 1);
    wait(&mut mesh, 200);
    assert!(!mesh.nodes[0].reader.document(space, &name("s/live")).unwrap().deleted);
}

#[test]
fn a_restarted_keeper_remembers_the_change_that_it_refused() {
    for quota in [Some(1), None] {
        let (mut mesh, space) = expiring(3, &[0], 3_600);
        [0, 2].into_iter().for_each(|node| mesh.restart_with_quota(node, Some(1)));
        mesh.connect_all();
        wait(&mut mesh, 2);
        increment(&mut mesh, 1, space, "s/live", 1);
        mesh.run(Duration::from_millis(200));
        isolate(&mut mesh, 1);
        mesh.restart_with_quota(0, quota);
        mesh.connect(0, 2);
        wait(&mut mesh, 200);
        let expired = |mesh: &Mesh| {
            ["s/idle", "s/live"].map(|one| mesh.nodes[0].reader.document(space, &name(one)).unwrap().deleted)
        };
        assert_eq!(expired(&mesh), [true, false]);
        mesh.restart(0);
        mesh.heal();
        mesh.connect_all();
        wait(&mut mesh, 200);
        assert_eq!(expired(&mesh), [true, true]);
    }
}

#[test]
fn a_silent_member_holds_up_expiry_with_a_warning_until_it_is_gone() {
    let (mut mesh, space) = expiring(3, &[0], 3_600);
    let peer = mesh.nodes[1].key;
    mesh.silence(0, 1);
    wait(&mut mesh, 120);
    assert!(!mesh.nodes[0].reader.document(space, &name("s/idle")).unwrap().deleted);
    assert_eq!(mesh.recovery(0, space).silent_members, [peer]);
    mesh.send(0, starling_crdt::replica::Input::PeerDown { peer });
    wait(&mut mesh, 30);
    mesh.assert_shown(&[0, 2], space, "s/idle", None);
    assert_eq!(mesh.recovery(0, space).silent_members, []);
}

#[test]
fn an_expiry_on_the_other_side_of_a_long_partition_never_becomes_overdue() {
    // After the longest, the expiry is itself pruned.
    for (times, are_old) in [(9, true), (10, true), (11, true), (24, true), (11, false)] {
        let (mut mesh, space) = expiring(4, &[0, 2], PERIOD);
        if are_old {
            mesh.use_old_keepers();
        }
        mesh.partition(&[0, 1], &[2, 3]);
        keep_alive(&mut mesh, space, times);
        mesh.assert_shown(&[2, 3], space, "s/live", None);
        mesh.heal();
        mesh.connect_all();
        keep_alive(&mut mesh, space, 6);
        assert_only_idle_expired(&mut mesh, space, times + 7);
    }
}

#[test]
fn a_damaged_document_is_reported_and_blocks_neither_expiry_nor_erasure() {
    for verb in ["expire", "erase"] {
        let (mut mesh, space) = expiring(2, &[0], 3_600);
        let names = Vec::from_iter((0..80).map(|rank| format!("s/{rank:02}")));
        for document in &names {
            mesh.put(0, space, document, &format!(r#"{{"a":"secret of {document}"}}"#));
            mesh.put(0, space, document, "{}");
        }
        let mut erasure = Vec::new();
        let own = mesh.nodes[0].key;
        mesh.administer(0, space, |planner| {
            let mut plan =
                planner.erase_by_rewrite(&starling_crdt::admin::Erased::Prefix("s/".into()), own)?;
            erasure = std::mem::take(&mut plan.drafts);
            Ok(plan)
        })
        .unwrap();
        let first = mesh.nodes[0].store().rows(Table::Deltas, KeyRange::ALL, 1).unwrap().remove(0).0;
        mesh.nodes[0].damage(Table::Deltas, first);
        mesh.restart(0);
        mesh.connect_all();
        if verb == "erase" {
            mesh.request(0, starling_crdt::replica::LocalRequest::Issue { space, drafts: erasure }).unwrap();
            wait(&mut mesh, 10);
            assert!(!holds(&mesh, 0, "secret of s/79"));
        }
        wait(&mut mesh, 300);
        assert!(mesh.nodes[0].reader.document(space, &name("s/79")).unwrap().deleted);
        let is_report = |note: &&String| note.contains(&format!(r#"cannot {verb} \"s/00"#));
        let reports = mesh.nodes[0].effects.iter().filter(is_report).count();
        assert!((2..12).contains(&reports), "{verb}: {reports} attempts");
    }
}

#[test]
fn an_equal_put_renews_a_document_at_most_once_in_a_sixteenth_of_its_age() {
    let (mut mesh, space) = expiring(3, &[0], 3_600);
    let put = |mesh: &mut Mesh, index, name| mesh.put(index, space, name, r#"{"why":"ssh"}"#).changed;
    assert!(put(&mut mesh, 1, "s/ban") && put(&mut mesh, 1, "other"));
    let mut renewals = 0;
    for _ in 0..10 * 3 * AGE {
        mesh.run(Duration::from_millis(100));
        renewals += u64::from(put(&mut mesh, 1, "s/ban"));
        assert!(!put(&mut mesh, 1, "other"));
    }
    assert!((3..=3 * 16).contains(&renewals), "{renewals}");
    // The last put was not recorded.
    wait(&mut mesh, AGE);
    mesh.assert_shown(&[0, 1, 2], space, "s/ban", Some(r#"{"why":"ssh"}"#));
    wait(&mut mesh, AGE / 2);
    mesh.assert_shown(&[0, 1, 2], space, "s/ban", None);
}

#[test]
fn a_renewal_neither_beats_a_concurrent_edit_nor_conflicts_with_it() {
    let (mut mesh, space) = expiring(3, &[0], 3_600);
    mesh.put(1, space, "s/ban", r#"{"why":"ssh"}"#);
    wait(&mut mesh, 1);
    isolate(&mut mesh, 2);
    mesh.set(1, space, "s/ban", "/why", r#""spam""#);
    wait(&mut mesh, 5);
    assert!(mesh.put(2, space, "s/ban", r#"{"why":"ssh"}"#).changed);
    mesh.heal();
    wait(&mut mesh, 3);
    mesh.assert_shown(&[0, 1, 2], space, "s/ban", Some(r#"{"why":"spam"}"#));
    let (conflicts, _) = mesh.nodes[0]
        .reader
        .view(space, &name("s/ban"), |view, _| view.document().conflicts().unwrap())
        .unwrap();
    assert_eq!(conflicts, []);
}
