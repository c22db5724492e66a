//! The erasure of releases before 0.9.0, alone and together with pruning, absence and restore.

use starling_crdt::admin::{Erased, Planner};
use starling_crdt::replica::LocalRequest;

use super::*;

fn leak(mesh: &mut Mesh, space: SpaceId) {
    mesh.put(1, space, "config", r#"{"password":"hunter2","n":{"$counter":1}}"#);
    wait(mesh, 1);
}

fn awaited_writers(mesh: &mut Mesh, index: usize, space: SpaceId) -> Vec<starling_crdt::base::id::AuthorKey> {
    let mut writers =
        Vec::from_iter(mesh.retention(index, space).erasure.unwrap().awaited.into_iter().map(|it| it.1));
    writers.dedup();
    writers
}

const CLEAN: &str = r#"{"n":{"$counter":1},"password":"safe"}"#;

#[test]
fn erasing_keeps_the_value_and_drops_the_past_on_every_member() {
    let (mut mesh, space) = fleet(4, 3, &[]);
    leak(&mut mesh, space);
    mesh.put(2, space, "card", r#"{"number":"4111"}"#);
    remove(&mut mesh, 2, space, "card");
    mesh.set(2, space, "config", "/password", r#""safe""#);
    wait(&mut mesh, 1);
    let backup = mesh.nodes[2].backup();
    isolate(&mut mesh, 2);
    assert_eq!(
        (
            mesh.erase_by_rewrite(0, space, "config").changes,
            mesh.erase_by_rewrite(0, space, "card").documents
        ),
        (2, 1)
    );
    wait(&mut mesh, 5);
    let status = mesh.retention(1, space).erasure.unwrap();
    assert_eq!((status.needs_restart.len(), status.pending), (2, vec![mesh.nodes[2].key]));
    let reported_deletion = |effect: &String| {
        effect.starts_with("Changed") && effect.contains("config") && effect.contains("deleted: true")
    };
    assert!(!mesh.nodes[1].effects.iter().any(reported_deletion));

    mesh.restore(2, space, &backup);
    mesh.heal();
    join(&mut mesh, space, 3, 2);
    mesh.assert_shown(&[0, 1, 2, 3], space, "config", Some(CLEAN));
    assert!((0..4).all(|index| !holds(&mesh, index, "hunter2")
        && !holds(&mesh, index, "4111")
        && !holds(&mesh, index, "card")));
    let status = mesh.retention(0, space).erasure.unwrap();
    assert_eq!((status.erased, status.pending), (vec![mesh.nodes[3].key], vec![]));
    increment(&mut mesh, 1, space, "config", 1);
    wait(&mut mesh, 1);
    assert_settled(&mut mesh, &[0, 1, 2, 3], space);
}

#[test]
fn an_edit_concurrent_with_an_erasure_is_saved_without_the_erased_value() {
    let (mut mesh, space) = fleet(3, 3, &[]);
    leak(&mut mesh, space);
    isolate(&mut mesh, 2);
    increment(&mut mesh, 2, space, "config", 5);
    mesh.set(0, space, "config", "/password", r#""safe""#);
    mesh.erase_by_rewrite(0, space, "config");
    mesh.heal();
    wait(&mut mesh, 5);
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(CLEAN));
    assert!(!holds(&mesh, 2, "hunter2"));
    assert!(matches!(incidents(&mut mesh, 0, space)[..], [IncidentKind::Overdue(..)]));
    assert_eq!(mesh.readmit_all(2, space), 1);
    wait(&mut mesh, 5);
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(r#"{"n":{"$counter":6},"password":"safe"}"#));
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn a_keeper_that_missed_an_erasure_does_not_bring_the_value_back() {
    let (mut mesh, space) = fleet(3, 3, &[2]);
    leak(&mut mesh, space);
    mesh.set(1, space, "config", "/n", r#"{"$counter":2}"#);
    wait(&mut mesh, 1);
    isolate(&mut mesh, 2);
    mesh.put(0, space, "config", CLEAN);
    mesh.erase_by_rewrite(0, space, "config");
    wait(&mut mesh, GRACE + 3 * PERIOD);
    assert!(mesh.nodes[2].reader.pruned(space, &name("config")).unwrap().is_some());
    mesh.heal();
    wait(&mut mesh, 10);
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(CLEAN));
    assert!((0..3).all(|index| !holds(&mesh, index, "hunter2")));
    // The new history is pruned like any other, and can be erased again.
    mesh.set(1, space, "config", "/password", r#""hunter3""#);
    wait(&mut mesh, 3 * PERIOD);
    mesh.put(0, space, "config", CLEAN);
    mesh.erase_by_rewrite(0, space, "config");
    wait(&mut mesh, 5);
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(CLEAN));
    assert!((0..3).all(|index| !holds(&mesh, index, "hunter3")));
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn an_erasure_survives_a_kill_before_the_value_is_written_again() {
    let (mut mesh, space) = fleet(2, 2, &[]);
    (0..100)
        .for_each(|number| _ = mesh.put(1, space, &format!("people/{number}"), r#"{"phone":"555-0100"}"#));
    (0..100).for_each(|number| _ = mesh.put(1, space, &format!("people/{number}"), "{}"));
    wait(&mut mesh, 1);
    let erased = Erased::Prefix("people/".into());
    let key = mesh.nodes[0].key;
    mesh.administer(0, space, |planner| planner.erase_by_rewrite(&erased, key)).unwrap();
    assert!(holds(&mesh, 0, "555-0100"));
    mesh.restart(0);
    mesh.connect_all();
    wait(&mut mesh, 5);
    assert_eq!(mesh.contents(1, space).len(), 100);
    assert!(!holds(&mesh, 0, "555-0100") && !holds(&mesh, 1, "555-0100"));
    assert_settled(&mut mesh, &[0, 1], space);
}

#[test]
fn a_signer_can_tell_that_an_erasure_covers_more_than_it_asked_for() {
    let (mut mesh, space) = fleet(1, 1, &[]);
    ["a/1", "a/2"].into_iter().for_each(|name| _ = mesh.put(0, space, name, "{}"));
    let identity = mesh.nodes[0].identity();
    let prefix = Erased::Prefix("a/".to_owned());
    let plan =
        mesh.administer(0, space, |planner| planner.erase_by_rewrite(&prefix, identity.key())).unwrap();
    let signed = Vec::from_iter(plan.drafts.into_iter().map(|draft| draft.sign(&identity).unwrap()));
    assert!(prefix.permits(&signed, &plan.erased));
    assert!(!Erased::Document(name("a/1")).permits(&signed, &plan.erased));
    assert!(!prefix.permits(&signed, &plan.erased[1..]));
    assert!(!prefix.permits(&signed[1..], &plan.erased), "the frontier could be any earlier one");
}

#[test]
fn an_edit_that_a_rival_keeper_pruned_during_an_erasure_is_listed() {
    let (mut mesh, space) = fleet(3, 3, &[0, 2]);
    mesh.use_old_keepers();
    leak(&mut mesh, space);
    isolate(&mut mesh, 2);
    mesh.set(2, space, "config", "/late", r#""unseen secret""#);
    mesh.erase_by_rewrite(0, space, "config");
    increment(&mut mesh, 0, space, "config", 1);
    wait(&mut mesh, GRACE + 5 * PERIOD);
    mesh.heal();
    wait(&mut mesh, 4 * PERIOD);
    assert!(
        mesh.quarantined(2, space, "config").iter().any(|edit| edit.reason.contains("only be dismissed"))
    );
    assert!(!holds(&mesh, 2, "unseen secret"), "a base cannot be divided into erased and unseen values");
}

#[test]
fn a_watcher_sees_no_deletion_while_the_new_value_is_in_a_rival_baseline() {
    let (mut mesh, space) = fleet(3, 3, &[0, 2]);
    mesh.use_old_keepers();
    leak(&mut mesh, space);
    isolate(&mut mesh, 2);
    mesh.set(2, space, "config", "/late", "1");
    mesh.erase_by_rewrite(0, space, "config");
    mesh.put(0, space, "config", CLEAN);
    wait(&mut mesh, GRACE + 5 * PERIOD);
    mesh.heal();
    wait(&mut mesh, 4 * PERIOD);
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(CLEAN));
    let effects = mesh.nodes.iter().flat_map(|node| &node.effects);
    let changes = effects.filter(|effect| effect.starts_with("Changed") && effect.contains("config"));
    assert_eq!(Vec::from_iter(changes.filter(|effect| effect.contains("deleted: true"))), [""; 0]);
    assert!((0..3).all(|index| !holds(&mesh, index, "hunter2")));
}

#[test]
fn an_edit_is_listed_although_the_erasing_side_pruned_more_often() {
    let (mut mesh, space) = fleet(3, 3, &[0, 2]);
    mesh.use_old_keepers();
    leak(&mut mesh, space);
    isolate(&mut mesh, 2);
    mesh.set(2, space, "config", "/late", "1");
    wait(&mut mesh, GRACE + 3 * PERIOD);
    for _ in 0..3 {
        increment(&mut mesh, 0, space, "config", 1);
        wait(&mut mesh, 3 * PERIOD);
    }
    mesh.erase_by_rewrite(0, space, "config");
    mesh.heal();
    wait(&mut mesh, 4 * PERIOD);
    assert!(
        mesh.quarantined(2, space, "config").iter().any(|edit| edit.reason.contains("only be dismissed"))
    );
}

#[test]
fn the_node_that_revokes_the_erasing_one_writes_the_value_instead() {
    // The revoking node learns of the erasure from a third member, before or after the revocation.
    for revokes_first in [false, true] {
        let (mut mesh, space) = fleet(3, 3, &[]);
        leak(&mut mesh, space);
        mesh.put(1, space, "config", CLEAN);
        wait(&mut mesh, 1);
        (0..3).for_each(|index| isolate(&mut mesh, index));
        let record = mesh.nodes[1].reader.space(space).unwrap();
        let erased = Erased::Document(name("config"));
        // Node 0's key stands for an offline admin key.
        let admin = mesh.nodes[0].identity();
        let planner = Planner::new(mesh.nodes[1].store(), &record, admin.key(), mesh.clock().wall).unwrap();
        let drafts = planner.erase_by_rewrite(&erased, mesh.nodes[1].key).unwrap().drafts;
        let signed = Vec::from_iter(drafts.into_iter().map(|draft| draft.sign(&admin).unwrap()));
        mesh.request(1, LocalRequest::Submit { space, statements: signed.clone() }).unwrap();
        mesh.request(2, LocalRequest::Submit { space, statements: signed.clone() }).unwrap();
        if !revokes_first {
            mesh.request(0, LocalRequest::Submit { space, statements: signed }).unwrap();
        }
        wait(&mut mesh, 1);
        mesh.revoke(0, space, 1).unwrap();
        mesh.heal();
        wait(&mut mesh, 10);
        mesh.assert_shown(&[0, 2], space, "config", Some(CLEAN));
        assert!(!holds(&mesh, 0, "hunter2") && !holds(&mesh, 2, "hunter2"));
        assert_eq!(mesh.retention(2, space).erasure.unwrap().pending, []);
    }
}

#[test]
fn finishing_an_erasure_without_its_latest_changes_is_reported() {
    for revokes in [false, true] {
        let (mut mesh, space) = fleet(3, 3, &[]);
        leak(&mut mesh, space);
        mesh.put(1, space, "config/same", "{}");
        wait(&mut mesh, 1);
        isolate(&mut mesh, 0);
        mesh.put(1, space, "config", CLEAN);
        mesh.put(2, space, "config/new", r#"{"n":7}"#);
        mesh.put(1, space, "config/own", "{}");
        wait(&mut mesh, 1);
        (0..3).for_each(|index| isolate(&mut mesh, index));
        let record = mesh.nodes[1].reader.space(space).unwrap();
        let erased = Erased::Prefix("config".into());
        let admin = mesh.nodes[0].identity();
        let planner = Planner::new(mesh.nodes[1].store(), &record, admin.key(), mesh.clock().wall).unwrap();
        let drafts = planner.erase_by_rewrite(&erased, mesh.nodes[1].key).unwrap().drafts;
        let signed = Vec::from_iter(drafts.into_iter().map(|draft| draft.sign(&admin).unwrap()));
        (0..3).for_each(|index| {
            _ = mesh.request(index, LocalRequest::Submit { space, statements: signed.clone() }).unwrap()
        });
        if revokes {
            mesh.revoke(0, space, 1).unwrap();
        } else {
            mesh.administer(0, space, |planner| planner.erase_by_rewrite(&erased, admin.key())).unwrap();
        }
        mesh.heal();
        isolate(&mut mesh, 1);
        wait(&mut mesh, 10);
        let reasons = |mesh: &mut Mesh, index, name| {
            Vec::from_iter(mesh.quarantined(index, space, name).into_iter().map(|edit| edit.reason))
        };
        assert!(reasons(&mut mesh, 0, "config")[0].contains("check the present value"), "{revokes}");
        assert!(reasons(&mut mesh, 2, "config/new")[0].ends_with(r#"put {"n":7}"#), "{revokes}");
        assert!([0, 2].into_iter().all(|index| reasons(&mut mesh, index, "config/same").is_empty()));
        assert_eq!(reasons(&mut mesh, 2, "config/own").len(), 1, "{revokes}");
        mesh.readmit_all(2, space);
        wait(&mut mesh, 5);
        mesh.assert_shown(&[0, 2], space, "config/new", Some(r#"{"n":7}"#));
    }
}

#[test]
fn an_erasure_that_was_planned_before_another_rewrote_the_document_is_refused() {
    use starling_crdt::admin::{Erased, Planner};
    use starling_crdt::replica::{LocalRequest, Refusal};
    for first in [0, 1] {
        let (mut mesh, space) = fleet(2, 2, &[]);
        mesh.grant(0, space, 1, Role::Admin);
        mesh.put(0, space, "config", CLEAN);
        wait(&mut mesh, 1);
        let node = &mesh.nodes[0];
        let planner =
            Planner::new(node.store(), &node.reader.space(space).unwrap(), node.key, mesh.clock().wall);
        let plan = planner.unwrap().erase_by_rewrite(&Erased::Document(name("config")), node.key).unwrap();
        wait(&mut mesh, 1);
        mesh.erase_by_rewrite(first, space, "config");
        wait(&mut mesh, 5);
        let issued = mesh.request(0, LocalRequest::Issue { space, drafts: plan.drafts });
        assert!(matches!(issued, Err(Refusal::OutdatedErasure)), "{issued:?}");
        mesh.erase_by_rewrite(0, space, "config");
        wait(&mut mesh, 5);
        mesh.assert_shown(&[0, 1], space, "config", Some(CLEAN));
    }
}

#[test]
fn a_pruned_deletion_reaches_a_member_that_was_cut_off_with_the_new_value_of_a_pending_erasure() {
    for has_written in [false, true] {
        let (mut mesh, space) = fleet(3, 3, &[0]);
        mesh.put(1, space, "doc", r#"{"a":1}"#);
        wait(&mut mesh, 1);
        let old = mesh.document(2, space, "doc");
        mesh.erase_by_rewrite(0, space, "doc");
        while mesh.document(2, space, "doc") == old {
            mesh.run_to_next_step();
        }
        isolate(&mut mesh, 2);
        wait(&mut mesh, 1);
        assert!(mesh.retention(2, space).erasure.unwrap().pending.contains(&mesh.nodes[2].key));
        if has_written {
            mesh.set(2, space, "doc", "/a", "2");
        }
        remove(&mut mesh, 1, space, "doc");
        wait(&mut mesh, GRACE + 5 * PERIOD);
        mesh.heal();
        wait(&mut mesh, 5);
        mesh.assert_shown(&[0, 1, 2], space, "doc", None);
        assert_eq!(mesh.quarantined(2, space, "doc").len(), usize::from(has_written));
    }
}

#[test]
fn a_watcher_sees_no_deletion_if_a_sync_brings_the_receipt_without_the_new_value() {
    // The value waits for the erasure, or for the baseline that its writer has just signed.
    for delay in (330..730).step_by(28) {
        let (mut mesh, space) = fleet(4, 4, &[1, 0]);
        mesh.grant(0, space, 1, Role::Admin);
        leak(&mut mesh, space);
        wait(&mut mesh, 3 * PERIOD);
        mesh.put(1, space, "config", CLEAN);
        wait(&mut mesh, 1);
        mesh.distance = 20_000;
        mesh.gossip_loss = 50;
        while holds(&mesh, 1, "hunter2") {
            mesh.run(Duration::from_millis(20));
        }
        mesh.run(Duration::from_millis(delay));
        mesh.erase_by_rewrite(1, space, "config");
        wait(&mut mesh, PERIOD);
        mesh.assert_shown(&[0, 1, 2, 3], space, "config", Some(CLEAN));
        assert_eq!(mesh.retention(0, space).erasure.unwrap().pending, [], "after {delay} ms");
        let mut effects = mesh.nodes.iter().flat_map(|node| &node.effects);
        let deletion =
            effects.find(|effect| effect.starts_with("Changed") && effect.contains("deleted: true"));
        assert_eq!(deletion, None, "after {delay} ms");
    }
}

#[test]
fn erasures_of_deleted_documents_on_both_sides_of_a_partition_finish() {
    let (mut mesh, space) = fleet(2, 2, &[]);
    mesh.grant(0, space, 1, Role::Admin);
    for name in ["a", "b"] {
        mesh.put(0, space, name, r#"{"password":"hunter2"}"#);
        remove(&mut mesh, 0, space, name);
    }
    wait(&mut mesh, 1);
    isolate(&mut mesh, 1);
    mesh.erase_by_rewrite(0, space, "a");
    mesh.erase_by_rewrite(1, space, "b");
    wait(&mut mesh, 1);
    mesh.heal();
    wait(&mut mesh, 5);
    assert!(!holds(&mesh, 0, "hunter2") && !holds(&mesh, 1, "hunter2"));
    assert_settled(&mut mesh, &[0, 1], space);
}

#[test]
fn a_write_that_only_the_losing_one_of_two_erasures_had_is_reported_without_its_value() {
    for (writes_on_both_sides, expected) in [(false, 0), (true, 1)] {
        let (mut mesh, space) = fleet(4, 4, &[]);
        mesh.grant(0, space, 2, Role::Admin);
        leak(&mut mesh, space);
        mesh.put(1, space, "config", CLEAN);
        wait(&mut mesh, 1);
        mesh.partition(&[0, 1], &[2, 3]);
        if writes_on_both_sides {
            [1, 3].into_iter().for_each(|index| increment(&mut mesh, index, space, "config", 5));
        }
        wait(&mut mesh, 1);
        // Nodes 1 and 3 learn of both erasures at once, so neither gets the value that loses.
        (0..4).for_each(|index| isolate(&mut mesh, index));
        [0, 2].into_iter().for_each(|admin| _ = mesh.erase_by_rewrite(admin, space, "config"));
        wait(&mut mesh, 1);
        mesh.heal();
        [1, 3].into_iter().for_each(|index| isolate(&mut mesh, index));
        wait(&mut mesh, 5);
        mesh.heal();
        wait(&mut mesh, 10);
        let listed =
            Vec::from_iter([1, 3].into_iter().flat_map(|index| mesh.quarantined(index, space, "config")));
        assert_eq!(listed.len(), expected, "{listed:?}");
        assert!(listed.iter().all(|edit| edit.reason.contains("check the present value")), "{listed:?}");
        assert!((0..4).all(|index| !holds(&mesh, index, "hunter2")));
    }
}

fn reported_deletions(mesh: &Mesh, name: &str) -> usize {
    let effects = mesh.nodes.iter().flat_map(|node| &node.effects);
    effects
        .filter(|it| it.starts_with("Changed") && it.contains(name) && it.contains("deleted: true"))
        .count()
}

/// Erases a document on node 0, and gives the other nodes only the statement.
fn erase_and_tell(mesh: &mut Mesh, space: SpaceId, document: &str, others: &[usize]) {
    let signer = mesh.nodes[0].identity();
    let plan = mesh.erase_by_rewrite(0, space, document);
    let signed = Vec::from_iter(plan.drafts.into_iter().map(|draft| draft.sign(&signer).unwrap()));
    others.iter().for_each(|node| {
        _ = mesh.request(*node, LocalRequest::Submit { space, statements: signed.clone() }).unwrap()
    });
}

/// Admins 1 and 2 have `hunter2` in `config` and `second`, and are cut off from node 0.
fn cut_off_with_two_leaks(keepers: &[usize]) -> (Mesh, SpaceId) {
    let (mut mesh, space) = fleet(3, 3, keepers);
    (1..3).for_each(|node| mesh.grant(0, space, node, Role::Admin));
    leak(&mut mesh, space);
    mesh.put(1, space, "second", r#"{"password":"hunter2"}"#);
    mesh.put(1, space, "other", r#"{"n":"4111"}"#);
    mesh.put(1, space, "other", r#"{"n":2}"#);
    wait(&mut mesh, 1);
    isolate(&mut mesh, 0);
    (mesh, space)
}

#[test]
fn erasing_another_document_leaves_a_pending_erasure_to_its_writer() {
    let (mut mesh, space) = cut_off_with_two_leaks(&[]);
    mesh.put(0, space, "config", CLEAN);
    erase_and_tell(&mut mesh, space, "config", &[1, 2]);
    mesh.erase_by_rewrite(1, space, "other");
    wait(&mut mesh, 300);
    // The later erasure has taken effect, but a report of it would vouch for the earlier one.
    assert!(!holds(&mesh, 1, "4111") && !holds(&mesh, 2, "4111"));
    let status = mesh.retention(1, space).erasure.unwrap();
    assert_eq!((status.pending.len(), awaited_writers(&mut mesh, 1, space)), (3, vec![mesh.nodes[0].key]));

    mesh.heal();
    wait(&mut mesh, 10);
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(CLEAN));
    mesh.assert_shown(&[0, 1, 2], space, "other", Some(r#"{"n":2}"#));
    assert_eq!(reported_deletions(&mesh, "config"), 0);
    assert_eq!(mesh.retention(2, space).erasure.unwrap().pending, []);
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn two_erasures_of_a_lost_writer_end_when_each_is_repeated() {
    for order in [["config", "second"], ["second", "config"]] {
        let (mut mesh, space) = cut_off_with_two_leaks(&[]);
        ["config", "second"].into_iter().for_each(|name| erase_and_tell(&mut mesh, space, name, &[1, 2]));
        for (name, awaited) in order.into_iter().zip([true, false]) {
            mesh.put(1, space, name, CLEAN);
            mesh.erase_by_rewrite(1, space, name);
            wait(&mut mesh, 10);
            assert_eq!(awaited_writers(&mut mesh, 1, space).contains(&mesh.nodes[0].key), awaited);
        }
        order.into_iter().for_each(|name| mesh.assert_shown(&[1, 2], space, name, Some(CLEAN)));
        assert_eq!(mesh.retention(2, space).erasure.unwrap().pending, [mesh.nodes[0].key]);
        assert!(!holds(&mesh, 1, "hunter2") && !holds(&mesh, 2, "hunter2"));
    }
}

#[test]
fn a_node_that_lacks_the_last_prune_finishes_the_erasure_of_a_revoked_writer() {
    let (mut mesh, space) = fleet(3, 3, &[1]);
    mesh.grant(0, space, 1, Role::Admin);
    // The prune forgets node 1's actor, whose only edit is overwritten.
    leak(&mut mesh, space);
    mesh.put(2, space, "config", CLEAN);
    mesh.restart(1);
    mesh.connect_all();
    wait(&mut mesh, 1);
    isolate(&mut mesh, 1);
    wait(&mut mesh, GRACE + 5 * PERIOD);
    assert!(!holds(&mesh, 1, "hunter2") && holds(&mesh, 0, "hunter2"));
    let signer = mesh.nodes[1].identity();
    let drafts = mesh.erase_by_rewrite(1, space, "config").drafts;
    let signed = drafts.into_iter().map(|draft| draft.sign(&signer).unwrap()).collect();
    mesh.request(0, LocalRequest::Submit { space, statements: signed }).unwrap();

    mesh.revoke(0, space, 1).unwrap();
    wait(&mut mesh, 120);
    mesh.assert_shown(&[0, 2], space, "config", Some(CLEAN));
    assert_eq!(mesh.retention(2, space).erasure.unwrap().pending, []);
    assert!(!holds(&mesh, 0, "hunter2") && !holds(&mesh, 2, "hunter2"));
    increment(&mut mesh, 0, space, "config", 1);
}

#[test]
fn a_full_node_replaces_an_erased_document_and_passes_it_on() {
    // The new value comes by gossip, or in a sync after a backlog. Node 2 reaches only the full node.
    for is_away in [false, true] {
        let (mut mesh, space) = fleet(3, 3, &[]);
        leak(&mut mesh, space);
        mesh.restart_with_quota(1, Some(1));
        mesh.connect_all();
        mesh.partition(&[0], if is_away { &[1, 2] } else { &[2] });
        mesh.put(0, space, "config", CLEAN);
        (0..40).for_each(|number| _ = mesh.put(0, space, &format!("logs/{number}"), "{}"));
        wait(&mut mesh, 5);
        mesh.erase_by_rewrite(0, space, "config");
        increment(&mut mesh, 0, space, "logs/0", 1);
        if is_away {
            wait(&mut mesh, 5);
            mesh.heal();
            mesh.partition(&[0], &[2]);
        }
        wait(&mut mesh, 200);
        mesh.assert_shown(&[0, 1, 2], space, "config", Some(CLEAN));
        assert_eq!(reported_deletions(&mesh, "config"), 0);
        assert_eq!(mesh.retention(0, space).erasure.unwrap().pending, []);
        assert!((0..3).all(|node| !holds(&mesh, node, "hunter2")));
        mesh.assert_shown(&[1], space, "logs/0", None);
    }
}

#[test]
fn a_document_survives_an_erasure_that_a_revocation_cancels() {
    // Admin 2 erases beside node 1, while node 0 revokes it. Node 3 is on either side.
    for case in 0..48 {
        let keeper = case % 2;
        let was_pruned = case / 2 % 2 == 1;
        let side: &[usize] = if case / 4 % 2 == 1 { &[0, 3] } else { &[0] };
        let edits_after = case / 8 % 2 == 1;
        let apart = [1, 8, GRACE + 4 * PERIOD][case / 16];
        let (mut mesh, space) = fleet(4, 4, &[keeper]);
        mesh.grant(0, space, 2, Role::Admin);
        leak(&mut mesh, space);
        increment(&mut mesh, 3, space, "config", 1);
        wait(&mut mesh, if was_pruned { 3 * PERIOD } else { 1 });
        mesh.set(1, space, "config", "/password", r#""safe""#);
        increment(&mut mesh, 1, space, "config", 10);
        wait(&mut mesh, 1);
        mesh.partition(side, &Vec::from_iter((0..4).filter(|node| !side.contains(node))));
        mesh.erase_by_rewrite(2, space, "config");
        increment(&mut mesh, 0, space, "config", 100);
        mesh.revoke(0, space, 2).unwrap();
        wait(&mut mesh, 1);
        if edits_after {
            increment(&mut mesh, 1, space, "config", 1_000);
        }
        wait(&mut mesh, apart);
        mesh.heal();
        wait(&mut mesh, 4 * PERIOD);

        let value = |count| format!(r#"{{"n":{{"$counter":{count}}},"password":"safe"}}"#);
        let shown = mesh.document(0, space, "config").map(|(value, _)| value);
        mesh.assert_shown(&[1, 3], space, "config", shown.as_deref());
        let listed = Vec::from_iter(mesh.quarantined(0, space, "config").into_iter().map(|edit| edit.reason));
        // A keeper that has pruned the new value keeps it, as it keeps every pruned change of a revoked member.
        if apart > GRACE && keeper == 1 && edits_after {
            assert_eq!(shown, Some(value(1_012)), "case {case}");
            assert!(listed.iter().any(|reason| reason.contains("100")), "case {case}: {listed:?}");
        } else {
            assert_eq!(shown, Some(value(if edits_after { 1_112 } else { 112 })), "case {case}");
        }
        mesh.erase_by_rewrite(0, space, "config");
        wait(&mut mesh, 5);
        mesh.assert_shown(&[0, 1, 3], space, "config", shown.as_deref());
        assert!([0, 1, 3].into_iter().all(|node| !holds(&mesh, node, "hunter2")), "case {case}");
        assert_eq!(mesh.nodes[1].reader.document(space, &name("config")).unwrap().changes, 1, "case {case}");
    }
}

#[test]
fn a_document_that_was_created_again_survives_a_cancelled_erasure() {
    // The delays cover a deletion that is still in the history, dormant, and dropped, and a prune of the new document.
    for (deleted_for, exists_for) in [1, 12, 22, 45].into_iter().flat_map(|one| [(one, 1), (one, 12)]) {
        for keeper in [0, 1] {
            let case = format!("keeper {keeper}, deleted for {deleted_for} s, created {exists_for} s ago");
            let (mut mesh, space) = fleet(3, 3, &[keeper]);
            mesh.grant(0, space, 2, Role::Admin);
            leak(&mut mesh, space);
            remove(&mut mesh, 1, space, "config");
            wait(&mut mesh, deleted_for);
            mesh.put(1, space, "config", CLEAN);
            wait(&mut mesh, exists_for);
            isolate(&mut mesh, 0);
            mesh.erase_by_rewrite(2, space, "config");
            mesh.revoke(0, space, 2).unwrap();
            wait(&mut mesh, 8);
            mesh.heal();
            wait(&mut mesh, 6 * PERIOD);
            let shown = [0, 1].map(|node| mesh.document(node, space, "config").map(|(value, _)| value));
            assert_eq!(shown.each_ref().map(Option::as_deref), [Some(CLEAN); 2], "{case}");
        }
    }
}

#[test]
fn an_edit_stays_listed_if_two_erasures_reach_its_node_at_once() {
    let (mut mesh, space) = fleet(2, 2, &[]);
    leak(&mut mesh, space);
    isolate(&mut mesh, 1);
    increment(&mut mesh, 1, space, "config", 5);
    let signer = mesh.nodes[0].identity();
    let first = mesh.erase_by_rewrite(0, space, "config");
    let signed = Vec::from_iter(first.drafts.into_iter().map(|draft| draft.sign(&signer).unwrap()));
    mesh.request(1, LocalRequest::Submit { space, statements: signed }).unwrap();
    mesh.heal();
    while mesh.quarantined(1, space, "config").is_empty() {
        mesh.run_to_next_step();
    }
    isolate(&mut mesh, 1);
    assert_eq!(awaited_writers(&mut mesh, 1, space), [mesh.nodes[0].key]);
    mesh.erase_by_rewrite(0, space, "config");
    mesh.heal();
    wait(&mut mesh, 10);
    assert_eq!(mesh.readmit_all(1, space), 1);
    wait(&mut mesh, 1);
    mesh.assert_shown(&[0, 1], space, "config", Some(r#"{"n":{"$counter":6},"password":"hunter2"}"#));
}

#[test]
fn a_watcher_sees_no_deletion_when_a_node_writes_its_overdue_creation_again() {
    let (mut mesh, space) = fleet(2, 2, &[0]);
    mesh.put(0, space, "job", "{}");
    remove(&mut mesh, 0, space, "job");
    wait(&mut mesh, 1);
    isolate(&mut mesh, 1);
    wait(&mut mesh, GRACE + 5 * PERIOD);
    mesh.put(1, space, "job", r#"{"n":1}"#);
    let before = reported_deletions(&mesh, "job");
    mesh.heal();
    wait(&mut mesh, 10);
    mesh.assert_shown(&[0, 1], space, "job", Some(r#"{"n":1}"#));
    assert_eq!(reported_deletions(&mesh, "job"), before);
}

#[test]
fn a_watcher_sees_no_deletion_while_a_baseline_takes_minutes() {
    let (mut mesh, space) = fleet(2, 2, &[0]);
    leak(&mut mesh, space);
    isolate(&mut mesh, 1);
    mesh.put(0, space, "config", CLEAN);
    for number in 0..2 {
        mesh.put(0, space, "other", &format!(r#"{{"n":{number}}}"#));
    }
    wait(&mut mesh, GRACE + 5 * PERIOD);
    erase_and_tell(&mut mesh, space, "config", &[1]);
    mesh.distance = 4_000_000;
    mesh.heal();
    let began = mesh.clock().monotonic;
    while holds(&mesh, 1, "hunter2") {
        assert!(mesh.clock().monotonic.since(began).as_secs() < 600);
        wait(&mut mesh, 1);
    }
    assert!(mesh.clock().monotonic.since(began).as_secs() > 60);
    mesh.assert_shown(&[0, 1], space, "config", Some(CLEAN));
    assert_eq!(reported_deletions(&mesh, "config"), 0);
}

#[test]
fn a_revocation_that_was_planned_just_before_its_members_erasure_is_refused() {
    let (mut mesh, space) = fleet(2, 2, &[]);
    mesh.grant(0, space, 1, Role::Admin);
    mesh.put(0, space, "config", CLEAN);
    wait(&mut mesh, 1);
    let node = &mesh.nodes[0];
    let planner = Planner::new(node.store(), &node.reader.space(space).unwrap(), node.key, mesh.clock().wall);
    let mut removal = starling_crdt::admin::Removal::default();
    removal.members.insert(mesh.nodes[1].key);
    let plan = planner.unwrap().remove(&removal).unwrap();
    mesh.erase_by_rewrite(1, space, "config");
    wait(&mut mesh, 1);
    let refusal = mesh.request(0, LocalRequest::Issue { space, drafts: plan.drafts }).unwrap_err();
    assert!(refusal.to_string().contains("revoke it again"), "{refusal}");
    mesh.revoke(0, space, 1).unwrap();
    wait(&mut mesh, 1);
    mesh.assert_shown(&[0], space, "config", Some(CLEAN));
}

#[test]
fn a_value_is_listed_if_its_erasure_lost_its_writer_and_a_newcomer_creates_the_document() {
    let (mut mesh, space) = fleet(3, 2, &[]);
    mesh.put(1, space, "config", CLEAN);
    let ticket = Box::new(mesh.invite(0, space, Role::Writer));
    wait(&mut mesh, 1);
    isolate(&mut mesh, 0);
    erase_and_tell(&mut mesh, space, "config", &[1]);
    mesh.request(2, LocalRequest::Join { ticket, awaited: None }).unwrap();
    mesh.connect(2, 1);
    wait(&mut mesh, 5);
    mesh.put(2, space, "config", r#"{"new":true}"#);
    wait(&mut mesh, 5);
    mesh.assert_shown(&[1, 2], space, "config", Some(r#"{"new":true}"#));
    assert!(mesh.quarantined(1, space, "config")[0].reason.contains(CLEAN));
}
