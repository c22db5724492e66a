//! A node process under attack from malicious peers. For each bad message the node logs one line with a stable event
//! name and increments one metric. It never panics, local writes keep working, and valid changes sent alongside the bad
//! ones are accepted.

mod cases;
mod files;
mod fuzzed;
mod member;
#[path = "../../src/network/tests/raw.rs"]
mod raw;
mod victim;

use cases::{DeltaCase, MessageCase, Sent, deltas, messages};
use member::{Hostile, Member, address, ticket};
use minicbor::bytes::ByteVec;
use serde_json::json;
use starling_api::space::Role;
use starling_crdt::base::{codec, seal};
use starling_crdt::protocol::sync::{Response, encode_message};
use starling_node::network::Event;
use starling_testkit::mesh::rogue::{poison, put};
use victim::{Expected, Victim};

/// One attack on a victim, checked by comparing its log and metrics before and after.
struct Attack<'v> {
    victim: &'v Victim,
    name: String,
    expected: Expected,
    before: (usize, u64),
    offences: usize,
}

impl<'v> Attack<'v> {
    async fn begin(victim: &'v Victim, name: String, expected: &Expected) -> Self {
        victim.works(&format!("before {name}")).await;
        let before = victim.reported(expected).await;
        let offences = Self::offences(victim, expected);
        Self { victim, name, expected: expected.clone(), before, offences }
    }

    fn offences(victim: &Victim, expected: &Expected) -> usize {
        let code = expected.offence.map_or(expected.code, |(_, code)| Some(code));
        let kind =
            |line: &serde_json::Value| expected.offence.is_none_or(|(kind, _)| line["offence"] == kind);
        victim.lines("offence", code).iter().filter(|line| kind(line)).count()
    }

    async fn end(self) {
        self.victim.assert_reported_once(&self.name, &self.expected, self.before).await;
        let more = usize::from(self.expected.offence.is_some() || self.expected.event == "offence");
        if self.expected.code.is_some() || self.expected.offence.is_some() {
            // The log is written asynchronously.
            let logged = async {
                while Self::offences(self.victim, &self.expected) < self.offences + more {
                    tokio::time::sleep(std::time::Duration::from_millis(10)).await;
                }
            };
            tokio::time::timeout(std::time::Duration::from_secs(30), logged).await.ok();
            let offences = Self::offences(self.victim, &self.expected);
            assert_eq!(offences, self.offences + more, "{}: {}", self.name, self.victim.log());
        }
        self.victim.works(&format!("after {}", self.name)).await;
        self.victim.is_sound();
    }
}

async fn victim() -> (Victim, tempfile::TempDir) {
    let directory = tempfile::tempdir().expect("a directory");
    (Victim::start(directory.path()).await, directory)
}

async fn gossips(victim: &Victim, number: u8, case: &DeltaCase) {
    let member = Member::join(&victim.client, "rogue", number, Role::Writer).await;
    let good = format!("good/gossip/{number}");
    let bad = format!("bad/gossip/{number}");
    let attack = Attack::begin(victim, format!("{} by gossip", case.name), &case.expected).await;
    let topic = member.rogue.topic();
    let change = member.rogue.change(1, 1, &[], vec![put("good", 1)]);
    member.peer.gossip(topic, member.rogue.payload(&good, &[&change]));
    for delta in (case.deltas)(&member.rogue, &bad) {
        member.peer.gossip(topic, member.rogue.frame(delta));
    }
    attack.end().await;
    victim.shows(&good, &json!({"good": 1})).await;
    member.leave().await;
}

async fn answers(victim: &Victim, number: u8, case: &DeltaCase) {
    let member = Member::join(&victim.client, "rogue", number, Role::Writer).await;
    let good = format!("good/answer/{number}");
    let bad = format!("bad/answer/{number}");
    let attack = Attack::begin(victim, format!("{} in an answer", case.name), &case.expected).await;
    let change = member.rogue.change(1, 1, &[], vec![put("good", 1)]);
    let mut sent = (case.deltas)(&member.rogue, &bad);
    // The good delta comes last, to show that the bad one does not end the batch.
    sent.push(member.rogue.delta(&good, &[&change]));
    let answer = Response::Deltas {
        incarnations: vec![member.rogue.incarnation.certificate().clone()],
        deltas: sent.iter().map(|delta| ByteVec::from(codec::encode(delta))).collect(),
        more: false,
    };
    member.answer_a_fetch(&[&good, &bad], encode_message(&answer));
    attack.end().await;
    victim.shows(&good, &json!({"good": 1})).await;
    member.leave().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_bad_gossiped_delta_is_reported_once_and_is_harmless() {
    let (victim, _directory) = victim().await;
    for (number, case) in (1..).zip(&deltas()) {
        gossips(&victim, number, case).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_bad_fetched_delta_is_reported_once_and_is_harmless() {
    let (victim, _directory) = victim().await;
    for (number, case) in (1..).zip(&deltas()) {
        answers(&victim, number, case).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_other_bad_message_is_reported_once_and_is_harmless() {
    let (victim, _directory) = victim().await;
    for (number, MessageCase { name, build, expected }) in (1..).zip(&messages()) {
        let member = Member::join(&victim.client, "rogue", number, Role::Writer).await;
        let attack = Attack::begin(&victim, (*name).to_owned(), expected).await;
        match build(&member) {
            Sent::Gossip(payload) => {
                let topic = member.rogue.topic();
                member.peer.gossip(topic, payload);
            }
            Sent::Request(body) => member.peer.ask(body),
            Sent::Answer(answer) => member.answer_a_fetch(&["bad/answer"], answer),
        }
        attack.end().await;
        member.leave().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_writes_is_refused_and_the_node_goes_on() {
    let (victim, _directory) = victim().await;
    let member = Member::join(&victim.client, "rogue", 1, Role::Reader).await;
    let expected = Expected {
        event: "refused",
        code: Some("not_allowed"),
        metric: "starling_deltas_refused_total{code=\"{}\"}",
        offence: Some(("not_allowed", "not_allowed")),
    };
    let attack = Attack::begin(&victim, "a reader that writes".into(), &expected).await;
    let change = member.rogue.change(1, 1, &[], vec![put("x", 1)]);
    let topic = member.rogue.topic();
    let payload = member.rogue.payload("bad", &[&change]);
    member.peer.gossip(topic, payload);
    attack.end().await;
    member.leave().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn poison_is_quarantined_on_read_and_the_rest_stays_visible() {
    let (victim, _directory) = victim().await;
    let member = Member::join(&victim.client, "rogue", 1, Role::Writer).await;
    let metric = "starling_quarantined_total";
    let expected = Expected { event: "quarantined", code: None, metric, offence: None };
    let attack = Attack::begin(&victim, "poison".into(), &expected).await;
    let good = member.rogue.change(1, 1, &[], vec![put("good", 1)]);
    let bad = member.rogue.change(2, 2, &[good.hash], vec![poison(member.rogue.actor())]);
    let topic = member.rogue.topic();
    let payload = member.rogue.payload("poisoned", &[&good, &bad]);
    member.peer.gossip(topic, payload);
    victim.shows("poisoned", &json!({"good": 1})).await;
    attack.end().await;
    victim.shows("poisoned", &json!({"good": 1})).await;
    member.leave().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_frame_is_an_offence_and_never_read() {
    let (victim, _directory) = victim().await;
    let metric = "starling_offences_total{kind=\"{}\"}";
    let expected = Expected { event: "offence", code: Some("oversized_frame"), metric, offence: None };
    let attack = Attack::begin(&victim, "an oversized frame".into(), &expected).await;
    let announced = starling_crdt::base::limits::SYNC_FRAME_BYTES_MAX as u32 + 1;
    let peer = tokio::spawn(raw::ask(address(&victim.client).await, announced.to_be_bytes().to_vec()));
    attack.end().await;
    peer.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_that_asks_garbage_is_disconnected_and_the_node_goes_on() {
    let (victim, _directory) = victim().await;
    let metric = "starling_offences_total{kind=\"garbage\"}";
    let expected = Expected { event: "offence", code: Some("malformed_request"), metric, offence: None };
    let mut peer = Hostile::connect([201; 32], &address(&victim.client).await).await;
    let attack = Attack::begin(&victim, "a stranger's garbage".into(), &expected).await;
    peer.ask(vec![0xff; 40]);
    attack.end().await;
    let line = victim.lines("offence", Some("malformed_request")).remove(0);
    assert_eq!(line["offence"], "garbage", "{line}");
    assert_eq!(line["peer"], peer.handle.local().to_string(), "{line}");
    peer.wait(|event| matches!(event, Event::PeerDown { .. }).then_some(())).await;
    // The peer's violations are still reported after it has disconnected.
    let key = peer.handle.local().to_string();
    let charged = async {
        loop {
            let peers = victim.client.peers().await.expect("its peers").items;
            if let Some(known) = peers.into_iter().find(|known| known.key == key && !known.connected) {
                return known;
            }
            tokio::task::yield_now().await;
        }
    };
    let charged = tokio::time::timeout(victim::DEADLINE, charged).await.expect("it is told of in time");
    assert_eq!((charged.offences, charged.score, charged.sent_bytes), (Some(1), Some(10), None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unencrypted_gossip_is_rejected_and_the_node_continues() {
    let (victim, _directory) = victim().await;
    let metric = "starling_deltas_refused_total{code=\"{}\"}";
    let expected = Expected { event: "refused", code: Some("not_sealed"), metric, offence: None };
    let ticket = ticket(&victim.client, Role::Reader).await;
    let topic = seal::topic(ticket.genesis.space_id(), &ticket.epoch_key);
    let peer = Hostile::connect([202; 32], &address(&victim.client).await).await;
    let attack = Attack::begin(&victim, "unsealed gossip".into(), &expected).await;
    peer.gossip(topic, vec![0xff; 200]);
    attack.end().await;
}
