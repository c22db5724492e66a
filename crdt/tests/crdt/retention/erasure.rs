//! Requests for erasure: who holds one up, what it leaves, and how it meets concurrent edits.

use starling_crdt::admin::{Erased, PlanError};
use starling_crdt::base::id::AuthorKey;
use starling_crdt::charter::Grant;
use starling_testkit::mesh::rogue::{Rogue, altered, put};

use super::*;

const LEAKED: &str = r#"{"password":"hunter2","n":{"$counter":1}}"#;

/// A fleet whose document `config` once had a password that is now replaced.
fn leaked(nodes: u8, members: usize, keepers: &[usize]) -> (Mesh, SpaceId) {
    let (mut mesh, space) = fleet(nodes, members, keepers);
    mesh.put(1, space, "config", LEAKED);
    wait(&mut mesh, 1);
    mesh.set(1, space, "config", "/password", r#""safe""#);
    wait(&mut mesh, 1);
    (mesh, space)
}

fn config(count: i64) -> String {
    format!(r#"{{"n":{{"$counter":{count}}},"password":"safe"}}"#)
}

/// The members that a node's only pending request waits for.
fn awaited(mesh: &mut Mesh, index: usize, space: SpaceId) -> Vec<AuthorKey> {
    let [request] = &mesh.retention(index, space).pending_erasures[..] else { panic!("not one request") };
    request.awaited.clone()
}

#[track_caller]
fn assert_erased(mesh: &mut Mesh, nodes: &[usize], space: SpaceId, text: &str) {
    for &index in nodes {
        assert_eq!(mesh.retention(index, space).pending_erasures, [], "node {index}");
        assert!(!holds(mesh, index, text), "node {index}");
    }
}

fn write_off(mesh: &mut Mesh, admin: usize, space: SpaceId, member: usize) {
    let key = mesh.nodes[member].key;
    mesh.administer(admin, space, |planner| planner.write_off(&[key], false)).unwrap();
}

#[test]
fn erasing_keeps_values_and_heads_and_drops_the_past_on_every_member() {
    for keepers in [&[][..], &[2]] {
        let (mut mesh, space) = leaked(4, 3, keepers);
        mesh.put(2, space, "card", r#"{"number":"4111-1111"}"#);
        remove(&mut mesh, 2, space, "card");
        wait(&mut mesh, 1);
        let (backup, before) = (mesh.nodes[2].backup(), mesh.document(0, space, "config"));
        ["config", "card"].into_iter().for_each(|name| _ = mesh.erase(0, space, name));
        wait(&mut mesh, 3);
        assert_eq!(mesh.retention(1, space).erasure.unwrap().needs_restart.len(), 3);
        assert_eq!(mesh.document(1, space, "config"), before);

        mesh.restore(2, space, &backup);
        mesh.heal();
        join(&mut mesh, space, 3, 2);
        wait(&mut mesh, 10);
        for text in ["hunter2", "4111-1111", "card"] {
            assert_erased(&mut mesh, &[0, 1, 2, 3], space, text);
        }
        assert_settled(&mut mesh, &[0, 1, 2, 3], space);
    }
}

#[test]
fn erasures_beside_constant_increments_lose_none_and_finish() {
    let (mut mesh, space) = leaked(3, 3, &[]);
    for round in 0..400 {
        increment(&mut mesh, 1 + round % 2, space, "config", 1);
        if round % 50 == 0 {
            assert_eq!(mesh.retention(0, space).pending_erasures, [], "round {round}");
            mesh.erase(0, space, "config");
        }
        mesh.run(Duration::from_millis(100));
    }
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(&config(401)));
    assert_erased(&mut mesh, &[0, 1, 2], space, "hunter2");
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn an_absent_writer_holds_an_erasure_up_and_keeps_its_edits() {
    let (mut mesh, space) = leaked(3, 3, &[]);
    isolate(&mut mesh, 2);
    increment(&mut mesh, 2, space, "config", 5);
    mesh.erase(0, space, "config");
    wait(&mut mesh, 3_600);
    for index in 0..2 {
        assert_eq!(awaited(&mut mesh, index, space), [mesh.nodes[2].key]);
        assert!(holds(&mesh, index, "hunter2"));
    }
    mesh.restart(0);
    mesh.heal();
    mesh.connect_all();
    wait(&mut mesh, 10);
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(&config(6)));
    assert_erased(&mut mesh, &[0, 1, 2], space, "hunter2");
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

/// Adds node 3 with this right, and cuts it off.
fn add_absent(mesh: &mut Mesh, space: SpaceId, role: Role, prefix: Option<&str>) {
    let ticket = Box::new(mesh.invite(0, space, Role::Reader));
    mesh.request(3, LocalRequest::Join { ticket, awaited: None }).unwrap();
    (0..3).for_each(|other| mesh.connect(3, other));
    wait(mesh, 5);
    let grant = Grant {
        member: mesh.nodes[3].key,
        role,
        prefix: prefix.map(|it| Prefix::new(it).unwrap()),
        name: None,
    };
    mesh.administer(0, space, |planner| planner.grant(grant)).unwrap();
    wait(mesh, 2);
    isolate(mesh, 3);
}

#[test]
fn only_a_member_that_may_write_the_document_holds_its_erasure_up() {
    for (role, prefix, is_awaited) in
        [(Role::Reader, None, false), (Role::Writer, Some("shop/"), false), (Role::Writer, Some("con"), true)]
    {
        let (mut mesh, space) = leaked(4, 3, &[]);
        add_absent(&mut mesh, space, role, prefix);
        mesh.erase(0, space, "config");
        wait(&mut mesh, 5);
        assert_eq!(holds(&mesh, 1, "hunter2"), is_awaited, "{role:?} of {prefix:?}");
        mesh.heal();
        wait(&mut mesh, 10);
        assert_erased(&mut mesh, &[0, 1, 2, 3], space, "hunter2");
    }
}

#[test]
fn a_reader_must_confirm_once_a_writer_is_skipped() {
    let (mut mesh, space) = leaked(4, 3, &[]);
    add_absent(&mut mesh, space, Role::Reader, None);
    // The writer's last increment reaches only the reader.
    isolate(&mut mesh, 2);
    mesh.cut.remove(&(2, 3));
    mesh.connect(2, 3);
    increment(&mut mesh, 2, space, "config", 5);
    wait(&mut mesh, 3);
    isolate(&mut mesh, 2);
    wait(&mut mesh, 120);
    write_off(&mut mesh, 0, space, 2);
    mesh.erase(0, space, "config");
    wait(&mut mesh, 30);
    assert_eq!(awaited(&mut mesh, 0, space), [mesh.nodes[3].key]);

    mesh.cut.remove(&(0, 3));
    mesh.connect(0, 3);
    wait(&mut mesh, 20);
    mesh.assert_shown(&[0, 1, 3], space, "config", Some(&config(6)));
    assert_erased(&mut mesh, &[0, 1, 3], space, "hunter2");
}

#[test]
fn two_sides_that_each_replace_a_secret_and_erase_keep_both_new_values() {
    let (mut mesh, space) = fleet(2, 2, &[]);
    mesh.grant(0, space, 1, Role::Admin);
    mesh.put(0, space, "config", r#"{"east":"leaked-east","west":"leaked-west"}"#);
    wait(&mut mesh, 2);
    isolate(&mut mesh, 1);
    for (index, pointer) in ["/east", "/west"].into_iter().enumerate() {
        mesh.set(index, space, "config", pointer, r#""new""#);
        mesh.erase(index, space, "config");
    }
    wait(&mut mesh, 600);
    mesh.heal();
    wait(&mut mesh, 10);
    mesh.assert_shown(&[0, 1], space, "config", Some(r#"{"east":"new","west":"new"}"#));
    assert_erased(&mut mesh, &[0, 1], space, "leaked-");
    assert_settled(&mut mesh, &[0, 1], space);
}

#[test]
fn the_loser_of_an_open_conflict_is_erased_and_a_later_conflict_needs_a_second_erasure() {
    let (mut mesh, space) = leaked(3, 3, &[]);
    let conflict = |mesh: &mut Mesh, loser: &str| {
        mesh.set(2, space, "config", "/password", &format!("\"{loser}\""));
        wait(mesh, 1);
        mesh.set(1, space, "config", "/password", &format!("\"after {}\"", loser.len()));
    };
    isolate(&mut mesh, 2);
    conflict(&mut mesh, "first loser");
    mesh.heal();
    wait(&mut mesh, 5);
    mesh.erase(0, space, "config");
    wait(&mut mesh, 5);
    assert_erased(&mut mesh, &[0, 1, 2], space, "first loser");

    // The removal hides an edit that the erasing node has not seen.
    mesh.set(0, space, "config", "/old", r#"{"key":"removed secret"}"#);
    wait(&mut mesh, 1);
    isolate(&mut mesh, 2);
    mesh.set(2, space, "config", "/old/note", "1");
    mesh.write(0, space, "config", Edit::Unset { pointer: "/old".parse().unwrap() }).unwrap();
    mesh.erase(0, space, "config");
    mesh.heal();
    wait(&mut mesh, 10);
    assert_eq!(mesh.retention(1, space).pending_erasures[0].unsettled, [name("config")]);
    let before = mesh.document(0, space, "config").unwrap().0;
    mesh.erase(0, space, "config");
    wait(&mut mesh, 5);
    assert_erased(&mut mesh, &[0, 1, 2], space, "removed secret");
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(&before));
}

#[test]
fn a_request_that_a_revocation_strikes_has_dropped_nothing() {
    let (mut mesh, space) = leaked(3, 3, &[]);
    mesh.grant(0, space, 1, Role::Admin);
    wait(&mut mesh, 2);
    isolate(&mut mesh, 0);
    remove(&mut mesh, 2, space, "config");
    wait(&mut mesh, 1);
    mesh.erase(1, space, "config");
    mesh.revoke(0, space, 1).unwrap();
    wait(&mut mesh, 60);
    mesh.heal();
    wait(&mut mesh, 20);
    mesh.assert_shown(&[0, 2], space, "config", None);
    assert!(holds(&mesh, 0, "hunter2") && mesh.retention(0, space).pending_erasures.is_empty());
}

#[test]
fn the_next_erasure_replaces_an_appointed_keeper_that_has_departed() {
    let (mut mesh, space) = leaked(3, 3, &[]);
    mesh.grant(0, space, 2, Role::Admin);
    mesh.put(2, space, "other", "{}");
    wait(&mut mesh, 2);
    mesh.erase(2, space, "other");
    wait(&mut mesh, 5);
    assert_eq!(mesh.retention(0, space).keepers, [mesh.nodes[2].key]);
    isolate(&mut mesh, 2);
    mesh.erase(0, space, "config");
    wait(&mut mesh, 120);
    write_off(&mut mesh, 0, space, 2);
    wait(&mut mesh, 5);
    assert_eq!(mesh.retention(0, space).pending_erasures[0].keeper, None);

    mesh.erase(0, space, "config");
    wait(&mut mesh, 5);
    assert_eq!(mesh.retention(1, space).keepers, [mesh.nodes[0].key]);
    assert_erased(&mut mesh, &[0, 1], space, "hunter2");
    mesh.heal();
    wait(&mut mesh, 20);
    assert_erased(&mut mesh, &[2], space, "hunter2");
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn no_request_is_planned_below_the_level() {
    let mut mesh = Mesh::new(2, 1);
    (0..2).for_each(|node| mesh.restart_as(node, "0.8.0"));
    let space = mesh.shared_space();
    mesh.put(0, space, "config", LEAKED);
    let key = mesh.nodes[0].key;
    let planned =
        mesh.administer(0, space, |planner| planner.erase(&Erased::Document(name("config")), key, key));
    assert!(matches!(planned, Err(PlanError::BelowLevel)));
}

#[test]
fn a_change_of_keepers_withdraws_no_prune() {
    let (mut mesh, space) = leaked(3, 3, &[2]);
    isolate(&mut mesh, 0);
    increment(&mut mesh, 1, space, "config", 1);
    wait(&mut mesh, GRACE + 3 * PERIOD);
    assert!(!holds(&mesh, 1, "hunter2"));
    mesh.set_retention(space, [PERIOD, GRACE], &[0]);
    mesh.heal();
    wait(&mut mesh, 3 * PERIOD);
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(&config(2)));
    assert_eq!(mesh.retention(2, space).invalid_prune, None);
    assert_settled(&mut mesh, &[0, 1, 2], space);
}

#[test]
fn a_write_off_ends_the_grace_period() {
    let (mut mesh, space) = fleet(3, 3, &[]);
    mesh.set_retention(space, [PERIOD, 1 << 22], &[0]);
    wait(&mut mesh, 1);
    isolate(&mut mesh, 2);
    mesh.put(1, space, "config", LEAKED);
    remove(&mut mesh, 1, space, "config");
    wait(&mut mesh, 12 * PERIOD);
    assert!(holds(&mesh, 1, "hunter2"));
    write_off(&mut mesh, 0, space, 2);
    wait(&mut mesh, 4 * PERIOD);
    assert!(!holds(&mesh, 1, "hunter2"));
}

#[test]
fn an_erasure_covers_the_edits_that_a_returning_admin_writes_again() {
    let (mut mesh, space) = leaked(3, 3, &[1]);
    isolate(&mut mesh, 0);
    for password in [r#""secret of the absence""#, r#""safe""#] {
        mesh.set(0, space, "config", "/password", password);
    }
    increment(&mut mesh, 2, space, "config", 1);
    mesh.erase(0, space, "config");
    wait(&mut mesh, GRACE + 5 * PERIOD);
    // Nothing but the erasure prunes from now on.
    let stop =
        RetentionPolicy::new(Duration::ZERO, Duration::from_secs(GRACE), vec![mesh.nodes[1].key], Vec::new());
    mesh.administer(0, space, |planner| planner.retention(stop.unwrap())).unwrap();
    mesh.heal();
    wait(&mut mesh, 20);
    mesh.assert_shown(&[0, 1, 2], space, "config", Some(&config(2)));
    assert_erased(&mut mesh, &[0, 1, 2], space, "secret of the absence");
}

#[test]
fn an_erasure_waits_for_a_decision_about_its_own_changes_that_have_become_overdue() {
    let (mut mesh, space) = leaked(3, 3, &[1]);
    isolate(&mut mesh, 0);
    for password in [r#""secret of the absence""#, r#""ours""#] {
        mesh.set(0, space, "config", "/password", password);
    }
    mesh.set(2, space, "config", "/password", r#""theirs""#);
    mesh.erase(0, space, "config");
    wait(&mut mesh, GRACE + 5 * PERIOD);
    mesh.heal();
    wait(&mut mesh, 60);
    assert_eq!(mesh.retention(0, space).pending_erasures[0].overdue, [name("config")]);
    assert!(holds(&mesh, 0, "ours"));
    mesh.erase(0, space, "config");
    wait(&mut mesh, 10);
    assert_erased(&mut mesh, &[0, 1, 2], space, "secret of the absence");
}

#[test]
fn an_erasure_among_many_documents_leaves_the_others_and_their_bases() {
    let (mut mesh, space) = leaked(2, 2, &[]);
    for number in 0..1_100 {
        mesh.put(0, space, &format!("{}/{number}", ["a", "z"][number % 2]), "{}");
    }
    for name in ["a/0", "z/1099"] {
        mesh.put(1, space, name, r#"{"old":"password"}"#);
        mesh.put(1, space, name, r#"{"n":1}"#);
        mesh.erase(0, space, name);
        wait(&mut mesh, 10);
    }
    mesh.erase(0, space, "config");
    wait(&mut mesh, 10);
    assert_erased(&mut mesh, &[0, 1], space, "hunter2");
    mesh.assert_shown(&[0, 1], space, "z/1099", Some(r#"{"n":1}"#));
    assert_eq!(mesh.contents(1, space).len(), 1_101);
    mesh.assert_converged(space);
}

#[test]
fn a_serial_number_that_an_erased_document_shares_with_another_loses_neither() {
    let (mut mesh, space) = leaked(3, 2, &[]);
    mesh.erase(0, space, "config");
    wait(&mut mesh, 10);
    let rogue = Rogue::of(&mesh.nodes[1], space, 7);
    for name in ["erased", "other"] {
        let change = altered(rogue.actor(), 1, 1, &[], vec![put("x", 1)], |change| {
            change.message = Some("~op n0b0".to_owned());
        });
        mesh.gossip(0, rogue.key(), rogue.topic(), &rogue.payload(name, &[&change]));
    }
    wait(&mut mesh, 1);
    mesh.erase(0, space, "erased");
    wait(&mut mesh, 10);
    let ticket = Box::new(mesh.invite(0, space, starling_crdt::charter::Role::Writer));
    mesh.request(2, starling_crdt::replica::LocalRequest::Join { ticket, awaited: None }).unwrap();
    mesh.connect_all();
    wait(&mut mesh, 30);
    for name in ["erased", "other"] {
        mesh.assert_shown(&[0, 1, 2], space, name, Some(r#"{"x":1}"#));
    }
}

#[test]
fn erasing_a_cut_branch_leaves_every_remaining_change_counted() {
    let (mut mesh, space) = leaked(3, 3, &[]);
    let rogue = Rogue::of(&mesh.nodes[2], space, 7);
    for value in ["left", "right"] {
        let change = rogue.change(1, 1, &[], vec![put("x", value)]);
        mesh.gossip(0, rogue.key(), rogue.topic(), &rogue.payload("config", &[&change]));
    }
    let cut = |mesh: &mut Mesh| match mesh.request(0, starling_crdt::replica::LocalRequest::Status) {
        Ok(starling_crdt::replica::Reply::Status(status)) => {
            status.spaces[0].changes - status.spaces[0].uncut_changes
        }
        other => panic!("{other:?}"),
    };
    wait(&mut mesh, 5);
    assert_eq!(cut(&mut mesh), 1);
    mesh.erase(0, space, "config");
    wait(&mut mesh, 60);
    assert_erased(&mut mesh, &[0, 1], space, "hunter2");
    assert_eq!(cut(&mut mesh), 0);
}
