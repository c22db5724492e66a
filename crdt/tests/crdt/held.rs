//! A node claims that a member has held a commit only if the member showed the same documents then.

use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::replica::confirmed_commit;
use starling_crdt::replica::{Input, LocalRequest, Nodes, RequestTicket};
use starling_crdt::view::count_unconfirmed;
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::failing::How;

/// The ways to get evidence: heartbeats, a wait for the space, and one for a document.
const ASKING: [Option<Option<&str>>; 3] = [None, Some(None), Some(Some("tariff"))];

fn run(mesh: &mut Mesh, seconds: u64) {
    mesh.run(Duration::from_secs(seconds));
}

fn fleet() -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(3, 1);
    let space = mesh.shared_space();
    mesh.put(0, space, "tariff", r#"{"v":1}"#);
    run(&mut mesh, 60);
    (mesh, space)
}

fn ask(mesh: &mut Mesh, node: usize, space: SpaceId, how: Option<Option<&str>>) {
    let Some(name) = how else { return };
    let document = name.map(|name| name.parse().unwrap());
    let request = LocalRequest::wait(space, document, Nodes::Reachable, Duration::from_secs(20));
    mesh.send(node, Input::Local { ticket: RequestTicket(u64::MAX), request });
}

fn has_it(mesh: &mut Mesh, node: usize, space: SpaceId, member: usize) -> bool {
    let required = mesh.nodes[node].reader.document(space, &"tariff".parse().unwrap()).unwrap().commit;
    let key = mesh.nodes[member].key;
    mesh.recovery(node, space).held.get(&key).is_some_and(|(commit, _)| *commit >= required)
}

/// Runs for `seconds`, checks the claim at each step, and returns the last one.
fn follow(mesh: &mut Mesh, node: usize, space: SpaceId, member: usize, seconds: u64) -> bool {
    let end = mesh.now + seconds * 1_000_000;
    while mesh.now < end {
        if has_it(mesh, node, space, member) {
            assert_eq!(mesh.document(member, space, "tariff"), mesh.document(node, space, "tariff"));
            return true;
        }
        mesh.run_to_next_step();
    }
    false
}

fn unconfirmed(mesh: &mut Mesh, node: usize, space: SpaceId) -> usize {
    let commit = mesh.recovery(node, space).confirmed_commit;
    count_unconfirmed(&mesh.nodes[node].reader, space, commit, 100).unwrap()
}

#[test]
fn a_member_with_equal_changes_counts_only_once_it_has_the_revocation() {
    for how in ASKING {
        let (mut mesh, space) = fleet();
        mesh.partition(&[0], &[1, 2]);
        mesh.set(2, space, "tariff", "/v", "666");
        mesh.revoke(0, space, 2).unwrap();
        mesh.set(0, space, "tariff", "/w", "1");
        run(&mut mesh, 5);
        mesh.heal();
        mesh.partition(&[2], &[0, 1]);
        mesh.gossip_loss = 100;
        mesh.connect(0, 1);
        ask(&mut mesh, 0, space, how);
        follow(&mut mesh, 0, space, 1, 20);
        mesh.gossip_loss = 0;
        assert!(follow(&mut mesh, 0, space, 1, 600), "{how:?}");
    }
}

#[test]
fn a_member_whose_commits_fail_does_not_count() {
    for how in ASKING {
        let (mut mesh, space) = fleet();
        mesh.nodes[1].store_now(How::Loses);
        mesh.set(0, space, "tariff", "/v", "2");
        ask(&mut mesh, 0, space, how);
        assert!(!follow(&mut mesh, 0, space, 1, 60) && has_it(&mut mesh, 0, space, 2), "{how:?}");
    }
}

#[test]
fn an_edit_that_a_prune_keeps_out_is_neither_held_nor_confirmed() {
    for how in ASKING {
        let (mut mesh, space) = fleet();
        mesh.set_retention(space, [10, 20], &[0]);
        run(&mut mesh, 5);
        mesh.partition(&[1], &[0, 2]);
        mesh.set(1, space, "tariff", "/v", "2");
        mesh.set(0, space, "tariff", "/v", "3");
        run(&mut mesh, 120);
        mesh.heal();
        mesh.connect_all();
        ask(&mut mesh, 1, space, how);
        assert!(follow(&mut mesh, 1, space, 0, 600), "{how:?}");
        assert_eq!(mesh.quarantined(1, space, "tariff").len(), 1);
        assert_eq!(unconfirmed(&mut mesh, 1, space), 1, "{how:?}");
    }
}

#[test]
fn a_wait_shows_what_a_distant_member_holds_while_others_write() {
    for has_retention in [false, true] {
        let (mut mesh, space) = fleet();
        if has_retention {
            mesh.set_retention(space, [10, 20], &[0]);
            run(&mut mesh, 120);
        }
        mesh.partition(&[0], &[2]);
        run(&mut mesh, 30);
        mesh.set(0, space, "tariff", "/v", "2");
        ask(&mut mesh, 0, space, Some(None));
        for number in 0..500 {
            mesh.put(2, space, &format!("other/{number}"), "{}");
            mesh.run(Duration::from_millis(4));
        }
        assert!(has_it(&mut mesh, 0, space, 2), "retention: {has_retention}");
    }
}

#[test]
fn the_count_survives_a_restart_and_ignores_members_that_are_lost() {
    for loss in ["revoked", "written off", "restored"] {
        let (mut mesh, space) = fleet();
        let backup = mesh.nodes[1].backup();
        mesh.partition(&[2], &[0, 1]);
        mesh.put(0, space, "sent", "{}");
        ask(&mut mesh, 0, space, Some(None));
        run(&mut mesh, 30);
        mesh.partition(&[0], &[1]);
        run(&mut mesh, 30);
        mesh.put(0, space, "unsent", "{}");
        mesh.restart(0);
        assert_eq!(unconfirmed(&mut mesh, 0, space), 1);

        let key = mesh.nodes[1].key;
        match loss {
            "revoked" => drop(mesh.revoke(0, space, 1).unwrap()),
            "written off" => drop(mesh.administer(0, space, |admin| admin.write_off(&[key], false)).unwrap()),
            _ => {
                mesh.restore(1, space, &backup);
                mesh.nodes[1].store_now(How::Loses);
                mesh.heal();
                mesh.partition(&[2], &[0, 1]);
                mesh.connect(0, 1);
            }
        }
        run(&mut mesh, 30);
        assert_eq!(unconfirmed(&mut mesh, 0, space), 2, "{loss}");
        let stored = confirmed_commit(&mesh.nodes[0].reader, space, mesh.nodes[0].key).unwrap();
        assert_eq!(
            count_unconfirmed(&mesh.nodes[0].reader, space, stored, 100).unwrap(),
            2,
            "{loss}, stopped"
        );
    }
}
