//! Confirmations that begin with their write and travel with its gossip, and the pacing of gossip when nobody waits.

use std::time::Duration;

use starling_crdt::base::codec;
use starling_crdt::base::id::SpaceId;
use starling_crdt::base::seal::{self, EpochKey};
use starling_crdt::protocol::gossip::Frame;
use starling_crdt::replica::{
    Confirmation, Input, LocalRequest, Nodes, Refusal, Reply, RequestTicket, Waited,
};
use starling_testkit::mesh::failing::How;
use starling_testkit::mesh::{EPOCH, Mesh};

use super::{begin, finish, wait, waited, write};

const TIMEOUT: Duration = Duration::from_secs(2);

fn fleet(count: u8) -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(count, 1);
    let space = mesh.shared_space();
    mesh.run(Duration::from_secs(30));
    (mesh, space)
}

/// Two members of the previous release, which hold the level back.
fn old_fleet() -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(2, 1);
    (0..2).for_each(|node| mesh.restart_as(node, "0.8.0"));
    let space = mesh.shared_space();
    mesh.run(Duration::from_secs(30));
    (mesh, space)
}

fn confirmed(space: SpaceId, name: &str, count: usize) -> LocalRequest {
    let LocalRequest::Write(mut request) = write(space, name) else { unreachable!() };
    request.confirm = Some(Confirmation { nodes: Nodes::Count(count), timeout: TIMEOUT });
    LocalRequest::Write(request)
}

/// Makes the writes in one step of the first node, and returns the tickets of their second replies.
fn start(mesh: &mut Mesh, requests: Vec<LocalRequest>) -> Vec<u64> {
    let tickets = begin(mesh, 0, requests);
    for ticket in &tickets {
        assert!(matches!(mesh.nodes[0].replies.remove(ticket), Some(Ok(Reply::Written(_)))));
    }
    tickets
}

fn confirm(mesh: &mut Mesh, request: LocalRequest) -> Waited {
    let tickets = start(mesh, vec![request]);
    waited(finish(mesh, 0, &tickets).remove(0))
}

/// Takes the published frames.
fn frames(mesh: &mut Mesh) -> Vec<Frame> {
    let key = EpochKey::from_bytes(EPOCH);
    let open = |payload: &[u8]| codec::decode(&seal::open(&key, payload).unwrap(), "frame").unwrap();
    mesh.published.drain(..).map(|(_, payload)| open(&payload)).collect()
}

/// Takes the published frames, and returns the number of deltas in each that has any.
fn sizes(mesh: &mut Mesh) -> Vec<usize> {
    let size = |frame| match frame {
        Frame::Delta { .. } => Some(1),
        Frame::Deltas(_, deltas, _) => Some(deltas.len()),
        _ => None,
    };
    frames(mesh).into_iter().filter_map(size).collect()
}

#[test]
fn neighbours_confirm_without_a_request_and_are_named() {
    let (mut mesh, space) = fleet(3);
    let sent = mesh.nodes[0].exchanged.requests_sent;
    let tickets = start(&mut mesh, (0..64).map(|number| confirmed(space, &number.to_string(), 2)).collect());
    for reply in finish(&mut mesh, 0, &tickets) {
        let Waited { satisfied, holders, names, .. } = waited(reply);
        assert_eq!((satisfied, holders.len(), names.len()), (true, 2, 3));
    }
    assert_eq!(mesh.nodes[0].exchanged.requests_sent, sent);
    assert_eq!(mesh.contents(1, space).len(), 64);

    // These need several frames and requests, which the mesh reorders.
    let tickets =
        start(&mut mesh, (64..264).map(|number| confirmed(space, &number.to_string(), 2)).collect());
    assert!(finish(&mut mesh, 0, &tickets).into_iter().all(|reply| waited(reply).satisfied));
    assert_eq!(mesh.contents(1, space).len(), 264);
}

#[test]
fn in_a_run_of_writes_the_quickest_neighbour_answers_until_it_fails() {
    let (mut mesh, space) = fleet(3);
    let quickest = confirm(&mut mesh, confirmed(space, "first", 1)).holders[0];
    mesh.run(Duration::from_millis(20));
    mesh.published.clear();
    assert_eq!(confirm(&mut mesh, confirmed(space, "second", 1)).holders, [quickest]);
    mesh.run(Duration::from_millis(20));
    assert_eq!(frames(&mut mesh).iter().filter(|frame| matches!(frame, Frame::Confirmed(_))).count(), 1);

    mesh.nodes.iter().find(|node| node.key == quickest).unwrap().store_now(How::Loses);
    let began = mesh.now;
    let Waited { satisfied, holders, .. } = confirm(&mut mesh, confirmed(space, "third", 1));
    assert!(satisfied && holders != [quickest] && mesh.now - began < 150_000, "{}", mesh.now - began);
}

#[test]
fn a_lost_frame_is_fetched_and_then_confirmed() {
    let (mut mesh, space) = fleet(2);
    mesh.gossip_loss = 100;
    assert!(confirm(&mut mesh, confirmed(space, "doc", 1)).satisfied);
    assert!(mesh.document(1, space, "doc").is_some());
}

#[test]
fn a_change_that_waits_for_another_is_not_confirmed() {
    let (mut mesh, space) = fleet(2);
    mesh.gossip_loss = 100;
    mesh.put(0, space, "doc", r#"{"a": 1}"#);
    mesh.gossip_loss = 0;
    assert!(confirm(&mut mesh, confirmed(space, "doc", 1)).satisfied);
    assert_eq!(mesh.document(1, space, "doc"), mesh.document(0, space, "doc"));
}

#[test]
fn a_member_that_cannot_commit_or_is_stopping_confirms_nothing() {
    for is_stopping in [false, true] {
        let (mut mesh, space) = fleet(2);
        match is_stopping {
            true => _ = mesh.start_request(1, LocalRequest::Drain { space, timeout: TIMEOUT }),
            false => mesh.nodes[1].store_now(How::Loses),
        }
        assert!(!confirm(&mut mesh, confirmed(space, "doc", 1)).satisfied, "{is_stopping}");
    }
}

#[test]
fn an_answer_counts_only_from_its_author_and_for_its_request() {
    let (mut mesh, space) = fleet(3);
    mesh.published.clear();
    assert!(confirm(&mut mesh, confirmed(space, "first", 2)).satisfied);
    let earlier = std::mem::take(&mut mesh.published);
    mesh.run(Duration::from_millis(200));
    mesh.published.clear();
    mesh.gossip_loss = 100;
    let tickets = start(&mut mesh, vec![confirmed(space, "second", 1)]);
    let keys = [0, 1, 2].map(|node| mesh.nodes[node].key);
    for (topic, payload) in &earlier {
        keys[1..].iter().for_each(|from| _ = mesh.gossip(0, *from, *topic, payload));
    }
    let (topic, request) = mesh.published.remove(0);
    mesh.gossip(1, keys[0], topic, &request);
    let (_, answer) = mesh.published.pop().unwrap();
    mesh.gossip(0, keys[2], topic, &answer);
    assert!(!mesh.nodes[0].replies.contains_key(&tickets[0]));
    mesh.gossip(0, keys[1], topic, &answer);
    assert_eq!(waited(mesh.nodes[0].replies.remove(&tickets[0]).unwrap()).holders, [keys[1]]);
}

#[test]
fn a_write_whose_commit_fails_leaves_no_wait() {
    let (mut mesh, space) = fleet(2);
    mesh.nodes[0].store_now(How::Loses);
    let tickets = begin(&mut mesh, 0, vec![confirmed(space, "doc", 1)]);
    assert!(matches!(mesh.nodes[0].replies.remove(&tickets[0]), Some(Err(Refusal::Store(_)))));
    mesh.nodes[0].store_now(How::Works);
    mesh.run(2 * TIMEOUT);
    assert!(!mesh.nodes[0].replies.contains_key(&tickets[0]));
}

#[test]
fn below_the_level_frames_are_small_and_the_request_is_sent_at_once() {
    let (mut mesh, space) = old_fleet();
    mesh.published.clear();
    let sent = mesh.nodes[0].exchanged.requests_sent;
    let tickets = start(&mut mesh, (0..40).map(|number| confirmed(space, &number.to_string(), 1)).collect());
    assert_eq!(mesh.nodes[0].exchanged.requests_sent, sent + 1);
    assert!(finish(&mut mesh, 0, &tickets).into_iter().all(|reply| waited(reply).satisfied));
    let is_old = |frame: &Frame| matches!(frame, Frame::Deltas(_, deltas, None) if deltas.len() <= 16);
    assert_eq!(frames(&mut mesh).iter().filter(|frame| is_old(frame)).count(), 3);
}

/// Writes five documents in five steps at one moment.
fn burst(mesh: &mut Mesh, space: SpaceId) {
    mesh.published.clear();
    (0..5).for_each(|number| _ = start(mesh, vec![write(space, &number.to_string())]));
    assert_eq!(sizes(mesh), [1], "a write after a pause is published at once");
}

#[test]
fn the_rest_of_a_burst_shares_a_frame() {
    let (mut mesh, space) = fleet(2);
    burst(&mut mesh, space);
    mesh.run(Duration::from_millis(5));
    assert_eq!(sizes(&mut mesh), [4]);
}

#[test]
fn a_wait_and_a_stop_do_not_wait_for_the_pause() {
    let (mut mesh, space) = fleet(2);
    burst(&mut mesh, space);
    mesh.send_now(0, Input::Local { ticket: RequestTicket(7), request: wait(space, Some("4"), TIMEOUT) });
    mesh.step(0);
    assert_eq!(sizes(&mut mesh), [4]);

    let (mut mesh, space) = fleet(2);
    burst(&mut mesh, space);
    mesh.announce_leave(0);
    assert!(
        matches!(&frames(&mut mesh)[..], [Frame::Deltas(_, deltas, _), Frame::Heartbeat(_)] if deltas.len() == 4)
    );
}
