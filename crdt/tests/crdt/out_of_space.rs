//! A node with a full quota or disk accepts no more changes, does not flood its peers with requests for them, and
//! catches up once it has free space.

use std::time::Duration;

use starling_crdt::base::id::SpaceId;
use starling_crdt::base::limits::PROOF_BYTES_OVER_QUOTA_MAX;
use starling_crdt::document::{Edit, Json};
use starling_crdt::protocol::sync::{Request, Response, StatusRequest, encode_message};
use starling_crdt::replica::{Condition, Input, LocalRequest, Refusal, Reply, RequestTicket, Write};
use starling_crdt::store::{KeyRange, Table};
use starling_testkit::mesh::failing::How;
use starling_testkit::mesh::rogue::{Made, Rogue, put};
use starling_testkit::mesh::{Exchanged, Mesh};

/// The space quota of the small node.
const QUOTA: u64 = 8_000;
/// Limit on requests to two peers in ten idle minutes: one sync session of a few requests with each every 30 s.
const REQUESTS_MAX: usize = 160;
/// Two documents of this size fill the quota.
const LONG: usize = 5_000;

fn long(number: usize) -> String {
    format!("{{\"text\": \"{}{number}\"}}", "x".repeat(LONG))
}

fn bytes(mesh: &mut Mesh, index: usize, space: SpaceId) -> u64 {
    let Ok(Reply::Status(status)) = mesh.request(index, LocalRequest::Status) else { panic!("no status") };
    status.spaces.iter().find(|report| report.id == space).expect("it holds the space").bytes
}

fn documents(mesh: &Mesh, index: usize, space: SpaceId) -> usize {
    mesh.contents(index, space).len()
}

/// Counts the requests that a node has sent.
fn asked(mesh: &Mesh, index: usize) -> usize {
    mesh.nodes[index].effects.iter().filter(|effect| effect.starts_with("SendRequest")).count()
}

#[test]
fn a_full_space_takes_nothing_more_and_catches_up_when_it_may_keep_more() {
    let mut mesh = Mesh::new(3, 5);
    let space = mesh.shared_space();
    mesh.restart_with_quota(2, Some(QUOTA));
    mesh.connect_all();
    for number in 0..6 {
        mesh.put(0, space, &format!("d/{number}"), &long(number));
        mesh.run(Duration::from_secs(5));
    }
    assert_eq!((documents(&mesh, 1, space), documents(&mesh, 2, space)), (6, 2));
    let kept = bytes(&mut mesh, 2, space);
    assert!((QUOTA..QUOTA + 2 * LONG as u64).contains(&kept), "{kept}");
    let own = Edit::Put { value: Json::parse("{}").unwrap(), base: None };
    let refused = mesh.write(2, space, "d/own", own).expect_err("there is no room");
    assert!(matches!(refused, Refusal::SpaceFull { bytes, most: QUOTA } if bytes == kept), "{refused:?}");
    let other = mesh.create_space(2);
    mesh.put(2, other, "d/own", "{}");

    mesh.nodes[2].effects.clear();
    mesh.run(Duration::from_secs(600));
    let asked = asked(&mesh, 2);
    assert!(asked < REQUESTS_MAX, "what cannot be kept was asked for {asked} times");

    mesh.restart_with_quota(2, None);
    mesh.connect_all();
    mesh.run(Duration::from_secs(120));
    assert_eq!(documents(&mesh, 2, space), 6);
    mesh.assert_converged(space);
    assert_eq!(bytes(&mut mesh, 2, space), bytes(&mut mesh, 0, space), "each counts the same bytes");
}

/// Returns the number and total size of a node's fork proofs.
fn proofs(mesh: &Mesh, index: usize) -> (usize, u64) {
    let rows = mesh.nodes[index].store().rows(Table::Forks, KeyRange::ALL, 1_000).unwrap();
    (rows.len(), rows.iter().map(|(_, row)| row.len() as u64).sum())
}

/// The first change of an actor in some document: two of these make a fork.
fn first(rogue: &Rogue, text: &str) -> Made {
    rogue.change(1, 1, &[], vec![put("x", text)])
}

#[test]
fn a_full_node_stores_and_reports_a_gossiped_fork() {
    let mut mesh = Mesh::new(3, 8);
    let space = mesh.shared_space();
    let rogue = Rogue::of(&mesh.nodes[2], space, 77);
    mesh.gossip(1, rogue.key(), rogue.topic(), &rogue.payload("forked", &[&first(&rogue, "one")]));
    mesh.restart_with_quota(1, Some(QUOTA));
    (0..2).for_each(|number| drop(mesh.put(1, space, &format!("d/{number}"), &long(number))));
    let kept = bytes(&mut mesh, 1, space);
    let relay = mesh.nodes[0].key;
    let other = rogue.payload("forked", &[&first(&rogue, "two")]);
    let effects = mesh.gossip(1, relay, rogue.topic(), &other);
    let has_effect = |what: &str| effects.iter().any(|effect| effect.contains(what));
    assert!(has_effect("Fork {") && has_effect("Forks"), "{effects:?}");
    assert!(has_effect(&format!("Offence {{ peer: {:?}, offence: Equivocation", rogue.key())), "{effects:?}");
    assert!(!has_effect(&format!("Offence {{ peer: {relay:?}")), "{effects:?}");
    assert_eq!((proofs(&mesh, 1).0, bytes(&mut mesh, 1, space)), (1, kept));
    // A repeated fork is not reported again, and a change that is no fork is refused for the quota.
    let new = rogue.payload("new", &[&first(&rogue, "one")]);
    let effects = [mesh.gossip(1, relay, rogue.topic(), &other), mesh.gossip(1, relay, rogue.topic(), &new)];
    assert!(!effects.concat().iter().any(|effect| effect.contains("Fork")), "{effects:?}");
    assert!(effects[1].iter().any(|effect| effect.contains("space_full")), "{effects:?}");
    assert_eq!((proofs(&mesh, 1).0, bytes(&mut mesh, 1, space)), (1, kept));
}

#[test]
fn a_full_node_asks_for_the_proof_of_a_fork() {
    let mut mesh = Mesh::new(3, 9);
    let space = mesh.shared_space();
    let rogue = Rogue::of(&mesh.nodes[2], space, 77);
    mesh.restart_with_quota(1, Some(QUOTA));
    for (node, text) in [(0, "one"), (1, "two")] {
        mesh.gossip(node, rogue.key(), rogue.topic(), &rogue.payload("forked", &[&first(&rogue, text)]));
    }
    (0..2).for_each(|number| drop(mesh.put(1, space, &format!("d/{number}"), &long(number))));
    (2..4).for_each(|number| drop(mesh.put(0, space, &format!("d/{number}"), &long(number))));
    let kept = bytes(&mut mesh, 1, space);
    mesh.connect_all();
    mesh.run(Duration::from_secs(60));
    assert_eq!((proofs(&mesh, 0).0, proofs(&mesh, 1).0), (1, 1));
    assert_eq!(bytes(&mut mesh, 1, space), kept);
}

#[test]
fn proofs_of_forks_do_not_fill_the_disk_of_a_full_node() {
    const FORKS: u8 = 10;
    let mut mesh = Mesh::new(3, 10);
    let space = mesh.shared_space();
    let rogue = Rogue::of(&mesh.nodes[2], space, 77);
    let large = |text: &str| first(&rogue, &text.repeat(1_000_000));
    mesh.restart_with_quota(1, Some(u64::from(FORKS) * 1_000_000));
    let fork = |mesh: &mut Mesh, text: &str| {
        (0..FORKS).for_each(|number| {
            let payload = rogue.payload(&format!("d/{number}"), &[&large(text)]);
            mesh.gossip(1, rogue.key(), rogue.topic(), &payload);
        });
    };
    fork(&mut mesh, "a");
    assert_eq!((documents(&mesh, 1, space), proofs(&mesh, 1)), (usize::from(FORKS), (0, 0)));
    fork(&mut mesh, "b");
    let (count, stored) = proofs(&mesh, 1);
    assert_eq!(count as u64, PROOF_BYTES_OVER_QUOTA_MAX / (stored / count as u64));
    assert!(mesh.nodes[1].effects.iter().any(|effect| effect.contains("proofs_full")));
    // Stored proofs still count after a restart.
    mesh.restart_with_quota(1, Some(1));
    fork(&mut mesh, "b");
    assert_eq!(proofs(&mesh, 1), (count, stored));
    mesh.restart(1);
    fork(&mut mesh, "b");
    assert_eq!(proofs(&mesh, 1).0, usize::from(FORKS), "with room left every proof is kept");
}

#[test]
fn a_node_whose_store_takes_nothing_asks_rarely_and_catches_up() {
    let mut mesh = Mesh::new(3, 6);
    let space = mesh.shared_space();
    mesh.put(0, space, "d", "{\"n\": 0}");
    mesh.run(Duration::from_secs(5));
    mesh.nodes[2].store_now(How::Loses);
    mesh.nodes[2].effects.clear();
    for number in 0..300 {
        // Each change depends on an earlier one that node 2 could not store.
        mesh.set(number % 2, space, "d", "/n", &number.to_string());
        mesh.run(Duration::from_secs(1));
    }
    let asked = asked(&mesh, 2);
    assert!(asked < REQUESTS_MAX, "a store that takes nothing was asked for {asked} times");
    mesh.nodes[2].store_now(How::Works);
    mesh.run(Duration::from_secs(30));
    mesh.assert_converged(space);
}

#[test]
fn while_the_store_takes_nothing_gossip_does_not_have_it_read_again_each_time() {
    let mut mesh = Mesh::new(2, 16);
    let space = mesh.shared_space();
    mesh.nodes[1].store_now(How::Loses);
    mesh.nodes[1].effects.clear();
    for number in 0..100 {
        mesh.put(0, space, &format!("d/{number}"), "{}");
        mesh.run(Duration::from_millis(100));
    }
    // Every store reload emits `Subscribe`.
    let read = mesh.nodes[1].effects.iter().filter(|effect| effect.starts_with("Subscribe")).count();
    assert!((1..20).contains(&read), "{read} times");
    mesh.nodes[1].store_now(How::Works);
    mesh.run(Duration::from_secs(30));
    mesh.assert_converged(space);
}

/// Runs two nodes for an hour. The first writes every `pause`, and the second has a full quota. Returns their sync
/// traffic, and the time to converge after the quota is lifted.
fn an_hour_with_full_quota(pause: Option<Duration>) -> (Exchanged, Duration) {
    let hour = Duration::from_secs(3_600);
    let mut mesh = Mesh::new(2, 7);
    let space = mesh.shared_space();
    mesh.restart_with_quota(1, Some(QUOTA));
    mesh.connect_all();
    for number in 0..400 {
        mesh.put(0, space, &format!("d/{number}"), &format!("{{\"n\": {number}}}"));
        mesh.run(Duration::from_millis(100));
    }
    mesh.run(Duration::from_secs(600));
    assert!(documents(&mesh, 1, space) < 200, "{}", documents(&mesh, 1, space));
    mesh.nodes.iter_mut().for_each(|node| node.exchanged = Exchanged::default());
    match pause {
        None => mesh.run(hour),
        Some(pause) => (0..hour.as_secs() / pause.as_secs()).for_each(|number| {
            mesh.set(0, space, "d/0", "/n", &number.to_string());
            mesh.run(pause);
        }),
    }
    let [one, other] = [mesh.nodes[0].exchanged, mesh.nodes[1].exchanged];
    let traffic = Exchanged {
        bytes_received: one.bytes_received + other.bytes_received,
        requests_sent: one.requests_sent + other.requests_sent,
        answers: one.answers + other.answers,
        bytes: one.bytes + other.bytes,
        answered_in_one_step: one.answered_in_one_step.max(other.answered_in_one_step),
    };
    mesh.restart_with_quota(1, None);
    mesh.connect_all();
    let from = mesh.now;
    while mesh.contents(1, space) != mesh.contents(0, space) && mesh.now < from + 600_000_000 {
        mesh.run(Duration::from_secs(1));
    }
    mesh.assert_converged(space);
    (traffic, Duration::from_micros(mesh.now - from))
}

#[test]
fn sync_with_a_full_node_backs_off() {
    for (pause, requests_max, bytes_max) in
        [(None, 80, 200_000), (Some(Duration::from_secs(20)), 240, 300_000)]
    {
        let (traffic, healed) = an_hour_with_full_quota(pause);
        println!("written every {pause:?}: {traffic:?}, then whole after {healed:?}");
        assert!(
            traffic.requests_sent < requests_max && traffic.answers == traffic.requests_sent,
            "{traffic:?}"
        );
        assert!(traffic.bytes < bytes_max, "{traffic:?}");
        assert!(healed < Duration::from_secs(10), "{healed:?}");
    }
}

/// Three nodes that have been idle for so long that their next sync sessions are minutes away. The third then loses a
/// gossiped change to a failed commit, and all further gossip is dropped.
fn after_a_lost_step() -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(3, 11);
    let space = mesh.shared_space();
    mesh.run(Duration::from_secs(1_200));
    mesh.nodes[2].store_now(How::Loses);
    mesh.put(0, space, "lost", "{}");
    mesh.run(Duration::from_millis(20));
    assert!(mesh.nodes[2].effects.iter().any(|effect| effect.contains("StoreFault")));
    mesh.gossip_loss = 100;
    (mesh, space)
}

#[test]
fn what_a_failed_step_lost_is_asked_for_once_when_the_store_takes_again() {
    let (mut mesh, space) = after_a_lost_step();
    mesh.nodes[2].store_now(How::Works);
    mesh.nodes[2].effects.clear();
    mesh.put(2, space, "own", "{}");
    assert_eq!(documents(&mesh, 2, space), 1, "it is lost");
    mesh.run(Duration::from_millis(500));
    assert_eq!(documents(&mesh, 2, space), 2);
    assert!(
        asked(&mesh, 2) <= 4 + 2,
        "once: greeting, comparison, fetch, offer, and a notice to each neighbour, not {}",
        asked(&mesh, 2)
    );
}

#[test]
fn a_node_that_writes_nothing_finds_out_by_itself_that_its_store_takes_again() {
    let (mut mesh, space) = after_a_lost_step();
    mesh.run(Duration::from_secs(600));
    mesh.nodes[2].effects.clear();
    mesh.run(Duration::from_secs(600));
    let asked = asked(&mesh, 2);
    assert!(asked < REQUESTS_MAX, "a store that takes nothing was asked for {asked} times");
    mesh.nodes[2].store_now(How::Works);
    mesh.run(Duration::from_secs(26));
    assert_eq!(documents(&mesh, 2, space), 1);
    mesh.assert_converged(space);
}

#[test]
fn a_node_with_a_failing_store_is_not_synced_at_each_heartbeat() {
    let mut mesh = Mesh::new(2, 15);
    let space = mesh.shared_space();
    mesh.put(0, space, "d", "{}");
    mesh.run(Duration::from_secs(60));
    mesh.nodes[1].store_now(How::Loses);
    let own = Edit::Put { value: Json::parse("{}").unwrap(), base: None };
    mesh.write(1, space, "own", own).expect_err("it takes nothing");
    mesh.nodes[0].effects.clear();
    mesh.run(Duration::from_secs(600));
    assert!(asked(&mesh, 0) < 20, "it was asked {} times", asked(&mesh, 0));
}

/// Counts a node's store faults so far.
fn faults(mesh: &Mesh, index: usize) -> usize {
    mesh.nodes[index].effects.iter().filter(|effect| effect.contains("StoreFault")).count()
}

/// A node alone with a space of 200 documents, one of which was written 200 times more.
fn alone() -> (Mesh, SpaceId) {
    let mut mesh = Mesh::new(1, 12);
    let space = mesh.create_space(0);
    (0..200).for_each(|number| drop(mesh.put(0, space, &format!("d/{number}"), "{}")));
    (0..200).for_each(|number| drop(mesh.put(0, space, "d/0", &format!("{{\"n\": {number}}}"))));
    (mesh, space)
}

fn rows(mesh: &Mesh, table: Table) -> usize {
    mesh.nodes[0].store().rows(table, KeyRange::ALL, 1_000).unwrap().len()
}

#[test]
fn a_disk_that_fills_up_while_a_space_is_left_is_tried_rarely() {
    let (mut mesh, space) = alone();
    mesh.request(0, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
    mesh.nodes[0].store_now(How::Loses);
    mesh.run(Duration::from_millis(10));
    assert_eq!(faults(&mesh, 0), 1);
    mesh.run(Duration::from_secs(600));
    assert!((10..100).contains(&faults(&mesh, 0)), "{}", faults(&mesh, 0));
    mesh.nodes[0].store_now(How::Works);
    mesh.run(Duration::from_secs(30));
    assert_eq!(rows(&mesh, Table::Deltas), 0);
}

#[test]
fn compaction_on_a_failing_disk_returns_an_error() {
    let (mut mesh, _) = alone();
    mesh.nodes[0].store_now(How::Loses);
    let refused = mesh.request_later(0, LocalRequest::Compact, Duration::from_millis(10));
    assert!(matches!(refused, Err(Refusal::Store(_))), "{refused:?}");
    assert_eq!(faults(&mesh, 0), 1);
    mesh.run(Duration::from_secs(600));
    assert!(faults(&mesh, 0) < 100, "{}", faults(&mesh, 0));
}

#[test]
fn space_freeing_commits_succeed_on_a_full_disk() {
    let (mut mesh, space) = alone();
    mesh.nodes[0].store_now(How::Full);
    let own = Edit::Put { value: Json::parse("{}").unwrap(), base: None };
    assert!(matches!(mesh.write(0, space, "own", own), Err(Refusal::Store(_))));
    let reported = mesh.request_later(0, LocalRequest::Compact, Duration::from_secs(60));
    assert!(
        matches!(reported, Ok(Reply::Compacted(reported)) if reported.deltas_after < reported.deltas_before),
        "{reported:?}"
    );
    mesh.request(0, LocalRequest::LeaveSpace { space, confirm: None }).unwrap();
    mesh.run(Duration::from_secs(60));
    assert_eq!((rows(&mesh, Table::Deltas), rows(&mesh, Table::Documents)), (0, 0));
}

#[test]
fn a_fork_proof_over_the_limit_is_not_fetched_in_every_sync() {
    const FORKS: usize = 10;
    let mut mesh = Mesh::new(3, 13);
    let space = mesh.shared_space();
    let rogue = Rogue::of(&mesh.nodes[2], space, 77);
    let [one, other] = ["a", "b"].map(|text| first(&rogue, &text.repeat(1_000_000)));
    mesh.restart_with_quota(1, Some(FORKS as u64 * 1_000_000));
    mesh.cut.insert((1, 2));
    let gossip = |mesh: &mut Mesh, node: usize, number: usize, change: &Made| {
        let payload = rogue.payload(&format!("d/{number}"), &[change]);
        mesh.gossip(node, rogue.key(), rogue.topic(), &payload);
    };
    for change in [&one, &other] {
        (0..FORKS).for_each(|number| gossip(&mut mesh, 1, number, change));
    }
    assert!(proofs(&mesh, 1).0 < FORKS, "there was room for all");
    // Node 0 holds the other branch of the last fork, for which node 1 has no proof.
    for number in 0..FORKS {
        gossip(&mut mesh, 0, number, if number + 1 == FORKS { &other } else { &one });
    }
    mesh.nodes[1].effects.clear();
    mesh.connect(0, 1);
    mesh.run(Duration::from_secs(300));
    let reported =
        |mesh: &Mesh, code: &str| mesh.nodes[1].effects.iter().filter(|effect| effect.contains(code)).count();
    // The other node proves the fork too, and sends its proof.
    let refused = reported(&mesh, "proofs_full");
    assert!((1..=4).contains(&refused), "{refused}");
    mesh.run(Duration::from_secs(300));
    assert_eq!(reported(&mesh, "proofs_full"), refused, "it was fetched so often");
    // The proof is not fetched again when that branch grows, either.
    let more = rogue.change(2, 2, &[other.hash], vec![put("y", 1)]);
    gossip(&mut mesh, 0, FORKS - 1, &more);
    mesh.run(Duration::from_secs(60));
    assert_eq!((reported(&mesh, "other_run"), reported(&mesh, "proofs_full")), (1, refused));
}

#[test]
fn a_node_with_a_full_disk_still_answers_peers() {
    let mut mesh = Mesh::new(2, 14);
    let space = mesh.shared_space();
    let asker = mesh.nodes[0].key;
    mesh.nodes[1].store_now(How::Loses);
    let edit = || Edit::Put { value: Json::parse("{}").unwrap(), base: None };
    mesh.write(1, space, "own", edit()).expect_err("the first failure");
    for round in 0..3 {
        let document = "own".parse().unwrap();
        let condition = Condition::default();
        let write = Write { space, document, edit: edit(), condition, request_id: None };
        let ticket = RequestTicket(1_000_000 + round);
        let request = LocalRequest::write(write);
        mesh.send_now(1, Input::Local { ticket, request });
        // One of these is answered immediately, and the rest in later steps.
        for id in [10, 20] {
            let fetch = Request::Fetch { space, wants: vec![], bytes_max: None };
            let request = Ok(mesh.nodes[1].replica.validator().validate(fetch));
            mesh.send_now(1, Input::Request { peer: asker, id: id + round, request });
        }
        let effects = mesh.ask_node(1, asker, round, Request::Look(StatusRequest { space, items: vec![] }));
        let refused = mesh.nodes[1].replies.remove(&ticket.0);
        assert!(matches!(refused, Some(Err(Refusal::Store(_)))), "{refused:?}");
        let busy = format!("{:?}", encode_message(&Response::Busy { retry_after_ms: 5_000 }));
        let answers: Vec<&String> =
            effects.iter().filter(|effect| effect.starts_with("SendResponse")).collect();
        assert_eq!(answers.len(), 2, "{answers:?}");
        assert!(!answers.iter().any(|answer| answer.contains(&busy)), "{answers:?}");
    }
}
