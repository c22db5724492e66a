//! Many concurrent waits for write confirmation: their cost in requests and time.

mod pushed;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::base::limits::WAITERS_MAX;
use starling_crdt::document::{Edit, Json};
use starling_crdt::protocol::sync::{Request, Response, encode_message};
use starling_crdt::replica::{
    Condition, Input, LocalRequest, Nodes, Refusal, Reply, RequestTicket, Waited, Write,
};
use starling_testkit::mesh::Mesh;
use starling_testkit::mesh::failing::How;

/// Far above the tickets that the mesh gives out itself.
const FIRST_TICKET: u64 = 1_000_000;

fn write(space: SpaceId, name: &str) -> LocalRequest {
    let edit = Edit::Put { value: Json::parse("{}").unwrap(), base: None };
    let document = name.parse().unwrap();
    let condition = Condition::default();
    LocalRequest::write(Write { space, document, edit, condition, request_id: None })
}

fn wait(space: SpaceId, name: Option<&str>, timeout: Duration) -> LocalRequest {
    let document = name.map(|name| name.parse().unwrap());
    LocalRequest::wait(space, document, Nodes::Count(1), timeout)
}

/// Hands a node requests in one step; their replies come later.
fn begin(mesh: &mut Mesh, index: usize, requests: Vec<LocalRequest>) -> Vec<u64> {
    let tickets: Vec<u64> = (FIRST_TICKET..).take(requests.len()).collect();
    for (ticket, request) in tickets.iter().zip(requests) {
        mesh.send_now(index, Input::Local { ticket: RequestTicket(*ticket), request });
    }
    mesh.step(index);
    tickets
}

/// Runs the mesh until every ticket has a reply.
fn finish(mesh: &mut Mesh, index: usize, tickets: &[u64]) -> Vec<Result<Reply, Refusal>> {
    let begun = mesh.now;
    while !tickets.iter().all(|ticket| mesh.nodes[index].replies.contains_key(ticket)) {
        assert!(mesh.now < begun + 60_000_000, "no reply within a minute");
        mesh.run(Duration::from_millis(1));
    }
    tickets.iter().filter_map(|ticket| mesh.nodes[index].replies.remove(ticket)).collect()
}

fn waited(reply: Result<Reply, Refusal>) -> Waited {
    match reply {
        Ok(Reply::Waited(waited)) => waited,
        other => panic!("{other:?}"),
    }
}

#[test]
fn concurrent_waits_are_confirmed_quickly_with_few_requests() {
    const CLIENTS: usize = 64;
    const ROUNDS: usize = 20;
    let mut mesh = Mesh::new(2, 1);
    let space = mesh.shared_space();
    let begun = mesh.now;
    let asked = mesh.nodes[0].exchanged.requests_sent;
    for round in 0..ROUNDS {
        let names: Vec<String> = (0..CLIENTS).map(|client| format!("{client}/{round}")).collect();
        mesh.batch(0, names.iter().map(|name| write(space, name)).collect());
        let waits = names.iter().map(|name| wait(space, Some(name), Duration::from_secs(30)));
        let tickets = begin(&mut mesh, 0, waits.collect());
        let replies = finish(&mut mesh, 0, &tickets);
        assert!(replies.into_iter().all(|reply| waited(reply).satisfied));
    }
    let took = mesh.now - begun;
    let asked = mesh.nodes[0].exchanged.requests_sent - asked;
    println!("{} writes, {asked} questions, {} ms", CLIENTS * ROUNDS, took / 1_000);
    // All waits fit in one request. It may overtake the writes, and is then repeated.
    assert!(asked <= CLIENTS * ROUNDS / 16, "{asked} questions");
    assert!(took <= 2_000_000, "{took} microseconds");
}

/// Replaces the last member with a scripted peer that answers confirmation requests with `answers`, in order, and then
/// stops responding. Returns a counter of those requests.
fn replaced(mesh: &mut Mesh, answers: Vec<Response>) -> Rc<Cell<usize>> {
    let last = mesh.nodes.len() - 1;
    let key = mesh.nodes[last].key;
    mesh.partition(&[last], &(0..last).collect::<Vec<_>>());
    mesh.run(Duration::from_millis(100));
    let asked = Rc::new(Cell::new(0));
    let count = asked.clone();
    let answering = move |request| match request {
        Ok(Request::Confirm { .. }) => {
            count.set(count.get() + 1);
            answers.get(count.get() - 1).map(encode_message)
        }
        _ => Some(encode_message(&Response::Hello(vec![]))),
    };
    mesh.rogue_up(0, key, Box::new(answering));
    asked
}

#[test]
fn a_silent_member_gets_few_requests_regardless_of_waiters() {
    let mut mesh = Mesh::new(3, 2);
    let space = mesh.shared_space();
    let asked = replaced(&mut mesh, vec![]);
    mesh.put(0, space, "doc", "{}");
    let waits = (0..100).map(|_| wait(space, Some("doc"), Duration::from_secs(5))).collect();
    let tickets = begin(&mut mesh, 0, waits);
    assert!(finish(&mut mesh, 0, &tickets).into_iter().all(|reply| waited(reply).satisfied));
    assert!((1..=6).contains(&asked.get()), "{}", asked.get());
}

#[test]
fn a_busy_member_is_retried_after_its_stated_delay() {
    let mut mesh = Mesh::new(2, 3);
    let space = mesh.shared_space();
    let answers = vec![Response::Busy { retry_after_ms: 300 }, Response::Confirmed(vec![true, true, true])];
    let asked = replaced(&mut mesh, answers);
    mesh.put(0, space, "doc", "{}");
    let begun = mesh.now;
    let waits = (0..2).map(|_| wait(space, Some("doc"), Duration::from_secs(5))).collect();
    let tickets = begin(&mut mesh, 0, waits);
    assert!(finish(&mut mesh, 0, &tickets).into_iter().all(|reply| waited(reply).satisfied));
    assert_eq!(asked.get(), 2);
    assert!((300_000..400_000).contains(&(mesh.now - begun)), "{}", mesh.now - begun);
}

#[test]
fn waits_are_bounded_and_end_when_nobody_waits_for_them() {
    let mut mesh = Mesh::new(1, 4);
    let space = mesh.shared_space();
    let long = || wait(space, None, Duration::from_secs(600));
    let tickets = begin(&mut mesh, 0, (0..=WAITERS_MAX).map(|_| long()).collect());
    let (last, waiting) = tickets.split_last().expect("some");
    let refused = mesh.nodes[0].replies.remove(last);
    assert!(matches!(refused, Some(Err(Refusal::TooMany { .. }))), "{refused:?}");
    for ticket in waiting {
        mesh.give(0, Input::Cancelled { ticket: RequestTicket(*ticket), space: Some(space) });
    }
    let short = mesh.request_later(0, wait(space, None, Duration::from_secs(1)), Duration::from_secs(2));
    assert!(!waited(short).satisfied);
    assert!(mesh.nodes[0].replies.is_empty(), "somebody was answered who does not wait");
}

#[test]
fn what_is_written_while_a_member_confirms_all_is_to_be_confirmed_before_this_node_leaves() {
    const LEAVING: u64 = FIRST_TICKET;
    // The write joins each of the node's steps in turn, and last the one that gets the confirmation.
    for steps in 0.. {
        let mut mesh = Mesh::new(2, 5);
        let space = mesh.shared_space();
        mesh.put(0, space, "early", "{}");
        mesh.gossip_loss = 100;
        begin(&mut mesh, 0, vec![LocalRequest::LeaveSpace { space, confirm: Some(Duration::from_secs(5)) }]);
        (0..steps).for_each(|_| mesh.run_to_next_step());
        if mesh.nodes[0].replies.contains_key(&LEAVING) {
            return assert!(steps >= 4, "two round trips");
        }
        mesh.send_now(0, Input::Local { ticket: RequestTicket(LEAVING + 1), request: write(space, "late") });
        let replies = finish(&mut mesh, 0, &[LEAVING, LEAVING + 1]);
        assert!(matches!(replies[..], [Ok(Reply::Left(_)), Ok(Reply::Written(_))]), "{replies:?}");
        assert!(mesh.document(1, space, "late").is_some(), "after {steps} steps");
    }
}

#[test]
fn an_uncertain_commit_is_not_confirmed() {
    let mut mesh = Mesh::new(2, 6);
    let space = mesh.shared_space();
    mesh.nodes[1].store_now(How::Keeps);
    mesh.put(0, space, "doc", "{}");
    mesh.run(Duration::from_millis(20));
    assert!(mesh.document(1, space, "doc").is_some(), "its store shows it, and may lose it yet");
    // Long enough to include a heartbeat.
    let tickets = begin(&mut mesh, 0, vec![wait(space, Some("doc"), Duration::from_secs(15))]);
    assert!(finish(&mut mesh, 0, &tickets).into_iter().all(|reply| !waited(reply).satisfied));
    mesh.nodes[1].store_now(How::Works);
    let tickets = begin(&mut mesh, 0, vec![wait(space, Some("doc"), Duration::from_secs(2))]);
    assert!(finish(&mut mesh, 0, &tickets).into_iter().all(|reply| waited(reply).satisfied));
}

#[test]
fn probe_commits_are_rate_limited_regardless_of_requests() {
    let mut mesh = Mesh::new(2, 7);
    let space = mesh.shared_space();
    let asker = mesh.nodes[0].key;
    mesh.nodes[1].store_now(How::Loses);
    let edit = Edit::Put { value: Json::parse("{}").unwrap(), base: None };
    mesh.write(1, space, "own", edit).expect_err("it takes nothing");
    let confirms = |mesh: &mut Mesh| {
        let request = Request::Confirm { space, documents: vec![], items: None };
        let confirmed = format!("body: {:?}", encode_message(&Response::Confirmed(vec![true])));
        mesh.ask_node(1, asker, 1, request).join("\n").contains(&confirmed)
    };
    assert!(!confirms(&mut mesh));
    mesh.nodes[1].store_now(How::Works);
    assert!(!(0..3).any(|_| confirms(&mut mesh)), "it was tried just before");
    mesh.run(Duration::from_secs(1));
    // The first request triggers the probe commit.
    assert!(confirms(&mut mesh) || confirms(&mut mesh));
}
