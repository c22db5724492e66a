//! Every change of `crdt/tests/hostile_changes`, sent to a running node by a member of its space.

use serde_json::Value;
use starling_api::client::WriteOptions;
use starling_api::evidence::QuarantineQuery;
use starling_api::past::HistoryQuery;
use starling_api::space::Role;
use starling_crdt::history::chunk::ChangeChunk;
use tokio::time::{Instant, sleep};

use super::Attack;
use super::member::Member;
use super::victim::{DEADLINE, Expected, LOOK_PAUSE, Victim};
use starling_testkit::hostile_changes::{Case, Names, TAKEN, base, cases};
use starling_testkit::mesh::rogue::{Made, chunk_hash};

/// The expected report for a change that is rejected or orphaned. `None` if the change enters history.
fn expected(case: &Case) -> Option<Expected> {
    let event = "refused";
    let metric = "starling_deltas_refused_total{code=\"{}\"}";
    let offence =
        |kind, code| Some(Expected { event, code: Some(code), metric, offence: Some((kind, code)) });
    match case.node_verdict.unwrap_or(case.verdict) {
        "orphaned" => {
            Some(Expected { event: "orphaned", code: None, metric: "starling_orphans_total", offence: None })
        }
        code @ "foreign_actor" => offence("foreign_actor", code),
        code @ ("sequence" | "start_op") => offence("sequence_violation", code),
        code if code == TAKEN || code.starts_with("poison-") => None,
        code => offence("structure_violation", code),
    }
}

/// Waits until the change is visible or quarantined. Returns `TAKEN` or the quarantine code.
async fn await_verdict(victim: &Victim, name: &str, honest: &Value) -> String {
    let give_up = Instant::now() + DEADLINE;
    let query = QuarantineQuery { doc: Some(name.to_owned()), after: None };
    loop {
        if victim.client.document("shop", name).await.expect("it is readable").value != *honest {
            return TAKEN.to_owned();
        }
        if let [kept_out] = &victim.client.quarantine("shop", &query).await.expect("a page").items[..] {
            return kept_out.code.clone();
        }
        assert!(Instant::now() < give_up, "{name}: nothing came of it: {}", victim.log());
        sleep(LOOK_PAUSE).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_hostile_change_kept_in_a_file_is_named_and_its_document_stays() {
    let (victim, _directory) = super::victim().await;
    let honest: Value = serde_json::from_str(base()).expect("JSON");
    for (number, case) in (1..).zip(cases()) {
        let name = format!("hostile/{}", case.file);
        victim.client.put("shop", &name, base(), &WriteOptions::default()).await.expect("it takes writes");
        let history = victim.client.history("shop", Some(&name), &HistoryQuery::default()).await;
        let first = history.expect("a history").items.remove(0).writer;

        let member = Member::join(&victim.client, "rogue", number, Role::Writer).await;
        let hostile = member.rogue.actor().to_string();
        let bytes = case.bytes(&Names { hostile, honest: first.actor, base: first.change });
        let seq = ChangeChunk::parse(&bytes).map_or(1, |chunk| chunk.seq);
        let change = Made { hash: chunk_hash(&bytes), bytes, seq };
        let topic = member.rogue.topic();
        let payload = member.rogue.payload(&name, &[&change]);
        if let Some(expected) = expected(&case) {
            let attack = Attack::begin(&victim, case.file.to_owned(), &expected).await;
            member.peer.gossip(topic, payload);
            attack.end().await;
        } else {
            member.peer.gossip(topic, payload);
            assert_eq!(await_verdict(&victim, &name, &honest).await, case.verdict, "{name}");
        }
        if case.verdict != TAKEN {
            victim.shows(&name, &honest).await;
        }
        member.leave().await;
    }
    victim.works("after every hostile change").await;
    victim.is_sound();
}
