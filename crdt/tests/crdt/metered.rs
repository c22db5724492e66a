//! Metered leaves, and links that carry a connection but no sync.

use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::{LocalRequest, Nodes, Reply, Waited};
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::failing::How;

const SECOND: Duration = Duration::from_secs(1);
const HUB: usize = 0;
const LEAF: usize = 1;

/// A hub and its leaves, of which the first is metered.
fn star(size: u8) -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(size, 1);
    mesh.cut = (1..mesh.nodes.len()).flat_map(|b| (1..b).map(move |a| (a, b))).collect();
    mesh.nodes[LEAF].replica.set_metered();
    let space = mesh.shared_space();
    mesh.run(60 * SECOND);
    (mesh, space)
}

/// The bytes of gossip and of sync messages that the leaf exchanges while `work` runs.
fn cost(mesh: &mut Mesh, work: impl FnOnce(&mut Mesh)) -> usize {
    let total = |mesh: &Mesh| mesh.nodes[LEAF].exchanged.bytes + mesh.nodes[LEAF].exchanged.bytes_received;
    let before = total(mesh);
    work(mesh);
    total(mesh) - before
}

fn version_at_leaf(mesh: &mut Mesh, space: SpaceId, member: usize) -> Option<String> {
    mesh.sighting(LEAF, space, member).last_word.map(|word| word.version)
}

fn confirm(mesh: &mut Mesh, index: usize, space: SpaceId, nodes: Nodes) -> Waited {
    mesh.put(index, space, "doc", &format!(r#"{{"at": {}}}"#, mesh.now));
    let wait = LocalRequest::wait(space, Some("doc".parse().unwrap()), nodes, 5 * SECOND);
    match mesh.request_later(index, wait, 5 * SECOND) {
        Ok(Reply::Waited(waited)) if waited.satisfied => waited,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_leaf_pays_nothing_for_other_members_or_their_failures() {
    let ten_minutes = |size| {
        let (mut mesh, _) = star(size);
        cost(&mut mesh, |mesh| {
            for other in (2..usize::from(size)).cycle().take(30) {
                mesh.partition(&[HUB], &[other]);
                mesh.run(10 * SECOND);
                mesh.cut.remove(&(HUB, other));
                mesh.connect(HUB, other);
                mesh.run(10 * SECOND);
            }
        })
    };
    let few = ten_minutes(3);
    let many = ten_minutes(16);
    assert!(many <= few && few < 20 * 600, "{few} and {many} bytes");
}

#[test]
fn a_leaf_learns_each_version_also_of_upgrades_that_it_missed() {
    let (mut mesh, space) = star(5);
    for member in [HUB, 2, 3, 4] {
        assert_eq!(
            version_at_leaf(&mut mesh, space, member).as_deref(),
            Some(starling_crdt::base::feature::VERSION),
            "{member}"
        );
    }
    assert_eq!([HUB, 2].map(|member| mesh.sighting(LEAF, space, member).state), [Some(State::Alive), None]);
    let upgrade = |mesh: &mut Mesh, member| {
        mesh.restart_as(member, "0.9.2");
        mesh.connect_all();
        mesh.run(5 * SECOND);
    };
    upgrade(&mut mesh, 2);
    assert_eq!(version_at_leaf(&mut mesh, space, 2).as_deref(), Some("0.9.2"));

    mesh.partition(&[HUB], &[LEAF]);
    upgrade(&mut mesh, 3);
    upgrade(&mut mesh, HUB);
    mesh.cut.remove(&(HUB, LEAF));
    mesh.restart_as(LEAF, "0.9.1");
    mesh.nodes[LEAF].replica.set_metered();
    mesh.connect(HUB, LEAF);
    mesh.run(5 * SECOND);
    for member in [HUB, 3] {
        assert_eq!(version_at_leaf(&mut mesh, space, member).as_deref(), Some("0.9.2"), "{member}");
    }
    let leaf = mesh.sighting(4, space, LEAF);
    assert_eq!((leaf.state, leaf.last_word.unwrap().version.as_str()), (Some(State::Alive), "0.9.1"));
}

#[test]
fn confirmations_of_all_follow_the_hub_s_view_of_who_is_up() {
    let (mut mesh, space) = star(5);
    mesh.run(3_600 * SECOND);
    assert_eq!(confirm(&mut mesh, LEAF, space, Nodes::Reachable).holders.len(), 4);
    mesh.partition(&[HUB], &[4]);
    mesh.run(10 * SECOND);
    let waited = confirm(&mut mesh, LEAF, space, Nodes::Reachable);
    assert_eq!((waited.holders.len(), waited.not_waited_for), (3, vec![mesh.nodes[4].key]));
    mesh.cut.remove(&(HUB, 4));
    mesh.connect(HUB, 4);
    mesh.run(3_600 * SECOND);
    assert_eq!(confirm(&mut mesh, LEAF, space, Nodes::Count(4)).holders.len(), 4);
    assert!(confirm(&mut mesh, 2, space, Nodes::Reachable).holders.contains(&mesh.nodes[LEAF].key));
}

#[test]
fn a_confirmation_by_the_hub_calls_no_other_member_away() {
    let (mut mesh, space) = star(4);
    confirm(&mut mesh, LEAF, space, Nodes::Reachable);
    mesh.run(300 * SECOND);
    assert_eq!(confirm(&mut mesh, LEAF, space, Nodes::Count(1)).not_waited_for, []);
}

#[test]
fn either_hub_may_fall_silent_while_a_leaf_waits_for_other_leaves() {
    for silent in [HUB, 2] {
        let mut mesh = Mesh::new(4, 1);
        mesh.cut.insert((LEAF, 3));
        mesh.nodes[LEAF].replica.set_metered();
        let space = mesh.shared_space();
        mesh.connect_all();
        confirm(&mut mesh, LEAF, space, Nodes::Reachable);
        mesh.run(300 * SECOND);
        mesh.deaf.insert(silent);
        assert!(confirm(&mut mesh, LEAF, space, Nodes::Count(2)).holders.contains(&mesh.nodes[3].key));
    }
}

#[test]
fn a_leaf_still_exchanges_writes_after_another_member_is_revoked() {
    let (mut mesh, space) = star(4);
    mesh.run(10 * SECOND);
    mesh.revoke(HUB, space, 3).unwrap();
    mesh.run(10 * SECOND);
    mesh.put(2, space, "price", "{}");
    mesh.put(LEAF, space, "sale", "{}");
    mesh.run(SECOND / 10);
    mesh.assert_shown(&[LEAF], space, "price", Some("{}"));
    mesh.assert_shown(&[2], space, "sale", Some("{}"));
}

#[test]
fn a_peer_that_connects_but_cannot_deliver_is_counted_and_never_in_sync() {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    let in_sync = |mesh: &mut Mesh| mesh.sighting(LEAF, space, HUB).last_word.unwrap().in_sync;
    mesh.run(400 * SECOND);
    assert!(in_sync(&mut mesh));
    // Only responses of a few hundred bytes arrive in time.
    mesh.line = Some(50);
    mesh.gossip_loss = 100;
    mesh.put(HUB, space, "prices", &format!(r#"{{"v": "{}"}}"#, "x".repeat(4_000)));
    for _ in 0..3 {
        mesh.disconnect(HUB, LEAF);
        mesh.connect(LEAF, HUB);
        mesh.run(8 * SECOND);
        assert!(!in_sync(&mut mesh));
    }
    let hub = mesh.nodes[HUB].key;
    assert!(mesh.nodes[LEAF].sync_failures[&hub] >= 2 && mesh.nodes[LEAF].reroutes >= 2);
    mesh.line = None;
    mesh.run(60 * SECOND);
    assert!(in_sync(&mut mesh) && mesh.nodes[LEAF].sync_failures[&hub] == 0);
}

#[test]
fn a_node_with_a_full_disk_downloads_nothing_again_until_it_has_room() {
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    mesh.nodes[LEAF].store_now(How::Full);
    mesh.put(HUB, space, "large", &format!(r#"{{"v": "{}"}}"#, "x".repeat(100_000)));
    mesh.run(10 * SECOND);
    let before = mesh.nodes[LEAF].exchanged.bytes_received;
    mesh.run(600 * SECOND);
    let received = mesh.nodes[LEAF].exchanged.bytes_received - before;
    assert!(received < 50_000, "{received} bytes");
    mesh.nodes[LEAF].store_now(How::Works);
    mesh.run(30 * SECOND);
    mesh.assert_converged(space);
}

#[test]
fn a_leaf_learns_who_left_the_space_also_while_it_was_offline() {
    let (mut mesh, space) = star(4);
    mesh.restart(LEAF);
    mesh.nodes[LEAF].replica.set_metered();
    for (member, is_offline) in [(2, false), (3, true)] {
        mesh.connect_all();
        mesh.run(60 * SECOND);
        if is_offline {
            mesh.partition(&[HUB], &[LEAF]);
        }
        mesh.request(member, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
        mesh.run(10 * SECOND);
        mesh.cut.remove(&(HUB, LEAF));
        mesh.connect_all();
        mesh.run(5 * SECOND);
        assert!(mesh.recovery(LEAF, space).left_space.contains(&mesh.nodes[member].key), "{member}");
    }
}

#[test]
fn a_leaf_waits_for_a_member_that_its_hub_only_suspects() {
    let (mut mesh, space) = star(3);
    mesh.run(600 * SECOND);
    mesh.partition(&[HUB], &[2]);
    let wait = LocalRequest::wait(space, None, Nodes::Reachable, SECOND);
    let Ok(Reply::Waited(waited)) = mesh.request_later(LEAF, wait, 2 * SECOND) else { panic!("refused") };
    assert_eq!((waited.satisfied, waited.missing), (false, vec![mesh.nodes[2].key]));
}
