//! Confirmation and membership in fleets whose members are not all neighbours.

use std::time::Duration;

use starling_crdt::base::address::Address;
use starling_crdt::base::id::SpaceId;
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::{
    ComparisonOutcome, Input, LocalRequest, MemberReport, Nodes, Reply, RequestTicket, Waited,
};
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::failing::How;

const SECOND: Duration = Duration::from_secs(1);

/// A space in which only some pairs can connect, idle for so long that heartbeats are minutes apart.
fn fleet(mut mesh: Mesh, linked: impl Fn(usize, usize) -> bool) -> (Mesh, SpaceId) {
    let pairs = (0..mesh.nodes.len()).flat_map(|b| (0..b).map(move |a| (a, b)));
    mesh.cut = pairs.filter(|(a, b)| !linked(*a, *b)).collect();
    let space = mesh.shared_space();
    mesh.run(400 * SECOND);
    assert_all_alive(&mut mesh, space);
    (mesh, space)
}

fn star(size: u8) -> (Mesh, SpaceId) {
    fleet(Mesh::new(size, 1), |a, _| a == 0)
}

fn chain(size: u8) -> (Mesh, SpaceId) {
    fleet(Mesh::new(size, 2), |a, b| a + 1 == b)
}

fn others(mesh: &mut Mesh, index: usize, space: SpaceId) -> Vec<MemberReport> {
    match mesh.request(index, LocalRequest::Members { space }) {
        Ok(Reply::Members(members)) => members.into_iter().filter(|member| !member.this_node).collect(),
        other => panic!("{other:?}"),
    }
}

fn count(mesh: &mut Mesh, index: usize, space: SpaceId, state: State) -> usize {
    others(mesh, index, space).iter().filter(|member| member.state == Some(state)).count()
}

#[track_caller]
fn assert_all_alive(mesh: &mut Mesh, space: SpaceId) {
    for index in 0..mesh.nodes.len() {
        assert_eq!(count(mesh, index, space, State::Alive), mesh.nodes.len() - 1, "at node {index}");
    }
}

fn wait(space: SpaceId, name: &str, timeout: Duration) -> LocalRequest {
    LocalRequest::wait(space, Some(name.parse().unwrap()), Nodes::Reachable, timeout)
}

fn confirmed_write(mesh: &mut Mesh, index: usize, space: SpaceId, timeout: Duration) -> Waited {
    mesh.put(index, space, "doc", &format!(r#"{{"at": {}}}"#, mesh.now));
    match mesh.request_later(index, wait(space, "doc", timeout), timeout) {
        Ok(Reply::Waited(waited)) => waited,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_write_is_confirmed_over_many_hops_and_updates_the_lag() {
    let (mut mesh, space) = chain(7);
    assert_eq!(confirmed_write(&mut mesh, 0, space, SECOND / 2).holders.len(), 6);
    for member in others(&mut mesh, 0, space) {
        assert!(member.last_word.is_some_and(|word| word.in_sync && word.changes == 1));
    }
    // The far end has not requested confirmation, so its information on the others is stale.
    let unasked = others(&mut mesh, 6, space);
    let writer = unasked.iter().find(|member| member.member.key == mesh.nodes[0].key).unwrap();
    assert!(writer.is_stale(SECOND / 2, 7));
}

#[test]
fn concurrent_waits_share_one_request() {
    let (mut mesh, space) = star(8);
    (0..50).for_each(|n| drop(mesh.put(1, space, &n.to_string(), "{}")));
    mesh.run(SECOND);
    let published = mesh.published.len();
    for n in 0..50 {
        mesh.send_now(
            1,
            Input::Local { ticket: RequestTicket(1_000 + n), request: wait(space, &n.to_string(), SECOND) },
        );
    }
    mesh.step(1);
    mesh.run(SECOND / 10);
    let replies = mesh.nodes[1].replies.values();
    assert_eq!(
        replies.filter(|reply| matches!(reply, Ok(Reply::Waited(waited)) if waited.satisfied)).count(),
        50
    );
    assert_eq!(mesh.published.len() - published, 1);
}

#[test]
fn lost_requests_are_repeated() {
    let (mut mesh, space) = star(8);
    mesh.gossip_loss = 10;
    for leaf in 1..8 {
        assert_eq!(confirmed_write(&mut mesh, leaf, space, 5 * SECOND).holders.len(), 7);
    }
}

#[test]
fn a_remote_member_does_not_acknowledge_what_may_not_be_durable() {
    let (mut mesh, space) = star(3);
    mesh.nodes[2].store_now(How::Keeps);
    assert_eq!(confirmed_write(&mut mesh, 1, space, 5 * SECOND).missing, [mesh.nodes[2].key]);
}

#[test]
fn everybody_is_alive_soon_after_a_short_or_a_long_partition() {
    let (mut mesh, space) = chain(8);
    for seconds in [20, 2_000] {
        mesh.partition(&[3], &[4]);
        mesh.run(seconds * SECOND);
        assert!(count(&mut mesh, 0, space, State::Away) > 0);
        mesh.cut.remove(&(3, 4));
        mesh.connect(3, 4);
        mesh.run(4 * SECOND);
        assert_all_alive(&mut mesh, space);
    }
}

#[test]
fn a_returning_leaf_learns_who_failed_meanwhile() {
    let (mut mesh, space) = star(8);
    mesh.partition(&[0], &[1, 2]);
    mesh.run(20 * SECOND);
    mesh.cut.remove(&(0, 1));
    mesh.connect(0, 1);
    mesh.run(10 * SECOND);
    for index in [0, 1, 3] {
        assert_eq!([State::Alive, State::Away].map(|state| count(&mut mesh, index, space, state)), [6, 1]);
    }
}

#[test]
fn a_leaf_without_its_hub_suspects_everybody_and_learns_better_without_their_heartbeats() {
    let (mut mesh, space) = star(8);
    mesh.partition(&[0], &[1]);
    mesh.run(20 * SECOND);
    assert_eq!([State::Suspect, State::Away].map(|state| count(&mut mesh, 1, space, state)), [6, 1]);
    let published = mesh.published.len();
    mesh.cut.remove(&(0, 1));
    mesh.connect(0, 1);
    mesh.run(2 * SECOND);
    assert_all_alive(&mut mesh, space);
    assert!(mesh.published.len() - published <= 2);
}

#[test]
fn leaves_that_return_to_a_restarted_hub_one_by_one_see_each_other() {
    let (mut mesh, space) = star(6);
    mesh.announce_leave(0);
    mesh.restart(0);
    mesh.partition(&[0], &[1, 2, 3, 4, 5]);
    for leaf in 1..6 {
        mesh.cut.remove(&(0, leaf));
        mesh.connect(leaf, 0);
        mesh.run(3 * SECOND);
    }
    assert_all_alive(&mut mesh, space);
}

#[test]
fn a_connection_that_ends_unused_makes_nobody_suspect() {
    let (mut mesh, space) = star(3);
    let peer = mesh.nodes[2].key;
    let address = Address::new("mem").unwrap();
    mesh.give(1, Input::PeerUp { peer, address, inbound: false });
    mesh.give(1, Input::PeerDown { peer });
    assert_all_alive(&mut mesh, space);
}

#[test]
fn a_comparison_waits_for_a_connection_to_a_suspect() {
    let (mut mesh, space) = star(3);
    mesh.cut.clear();
    mesh.connect(1, 2);
    mesh.run(SECOND);
    let peer = mesh.nodes[2].key;
    mesh.disconnect(1, 2);
    mesh.give(1, Input::PeerDown { peer });
    assert_eq!(count(&mut mesh, 1, space, State::Suspect), 1);
    mesh.connect(1, 2);
    let request = LocalRequest::Compare { space, document: None, peer, timeout: SECOND };
    let reply = mesh.request_later(1, request, SECOND);
    assert!(matches!(reply, Ok(Reply::Compared(ComparisonOutcome::With(_)))), "{reply:?}");
}

#[test]
fn a_restarted_leaf_and_the_others_see_each_other_at_once() {
    let (mut mesh, space) = star(8);
    mesh.announce_leave(1);
    mesh.restart(1);
    mesh.run(SECOND);
    mesh.connect(1, 0);
    mesh.run(2 * SECOND);
    assert_all_alive(&mut mesh, space);
}

#[test]
fn a_leaf_that_failed_while_the_hub_was_down_is_reported() {
    let (mut mesh, space) = star(8);
    mesh.announce_leave(0);
    mesh.restart(0);
    mesh.partition(&[0], &[1]);
    mesh.connect_all();
    mesh.run(45 * SECOND);
    assert_eq!([State::Alive, State::Away].map(|state| count(&mut mesh, 2, space, state)), [6, 1]);
}

#[test]
fn a_hub_reports_more_losses_than_fit_into_one_heartbeat() {
    let (mut mesh, space) = star(20);
    mesh.partition(&[0], &(2..20).collect::<Vec<_>>());
    mesh.run(7 * SECOND);
    assert_eq!(count(&mut mesh, 1, space, State::Away), 18);
}

#[test]
fn what_a_leaf_wrote_offline_reaches_the_other_leaves_soon_after_it_returns() {
    let (mut mesh, space) = star(8);
    mesh.partition(&[0], &[1]);
    mesh.put(1, space, "offline", "{}");
    mesh.run(20 * SECOND);
    mesh.cut.remove(&(0, 1));
    mesh.connect(1, 0);
    mesh.run(2 * SECOND);
    assert!((0..8).all(|index| mesh.document(index, space, "offline").is_some()));
}

#[test]
fn an_invite_causes_no_heartbeat() {
    let (mut mesh, space) = star(8);
    let before = mesh.published.len();
    mesh.invite(0, space, starling_crdt::charter::Role::Writer);
    mesh.run(5 * SECOND);
    assert!(mesh.published.len() - before <= 2, "{} messages", mesh.published.len() - before);
    assert!(
        others(&mut mesh, 1, space)
            .iter()
            .all(|member| member.last_word.as_ref().is_some_and(|word| word.in_sync))
    );
}

#[test]
fn a_request_to_many_members_names_none_of_them() {
    const MEMBERS: u8 = 70;
    let mut mesh = Mesh::new(MEMBERS, 1);
    mesh.cut = (1..mesh.nodes.len()).flat_map(|b| (1..b).map(move |a| (a, b))).collect();
    mesh.nodes[2..].iter_mut().for_each(|node| node.replica.set_leaf());
    let space = mesh.shared_space();
    mesh.run(10 * SECOND);
    // A request that overtakes the write is repeated, and then names the members that lacked it.
    mesh.put(1, space, "doc", "{}");
    mesh.run(SECOND);
    let before = mesh.published.len();
    let reply = mesh.request_later(1, wait(space, "doc", SECOND), SECOND);
    assert!(matches!(reply, Ok(Reply::Waited(waited)) if waited.holders.len() == usize::from(MEMBERS) - 1));
    let largest = mesh.published[before..].iter().map(|(_, payload)| payload.len()).max();
    assert!(largest < Some(usize::from(MEMBERS) * 9), "{largest:?}");
}
