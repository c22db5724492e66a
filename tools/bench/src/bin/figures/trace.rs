//! Reopening a text with a real editing history, against automerge's `load` of the same history.
//!
//! The history comes on stdin, as JSON in a format of the josephg/editing-traces collection.

use std::time::Instant;

use automerge::Automerge;
use serde_json::Value;
use starling_bench::history::{Author, History, authors};
use starling_bench::support::{Clock, founder, identity, median, name};
use starling_crdt::delta::VerifiedDelta;
use starling_crdt::document::{Commit, Document, Edit, Json, LocalChange};
use starling_crdt::replica::Event;
use starling_crdt::view::Reader;

use super::Outcome;

const ROUNDS: usize = 5;

pub(super) fn trace() -> Outcome<()> {
    let (trace, clock) = (serde_json::from_reader::<_, Value>(std::io::stdin().lock())?, Clock::new());
    let (mut node, space) = founder(&clock)?;
    let authors = authors(&mut node, space, u8::try_from(trace["numAgents"].as_u64().unwrap_or(1))?, &clock)?;
    let sign = |(agent, change): (usize, LocalChange)| {
        VerifiedDelta::sign(
            &identity(authors[agent].number()),
            space,
            name(0),
            change.chunk.actor,
            vec![change.bytes],
        )
    };
    let deltas = changes(&trace, &authors)?.into_iter().map(sign).collect::<Result<_, _>>()?;
    let (history, mut whole) = (History { document: name(0), deltas }, Automerge::new());
    history.publish(&mut node, space, &authors)?;
    whole.apply_changes(history.parsed())?;
    let (file, pointer, mut own, mut baseline) = (whole.save(), "/text".parse()?, Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let (reader, began) = (Reader::new(node.replica.store_reader(), usize::MAX), Instant::now());
        let (text, _) =
            reader.recent(space, &name(0), |view, _| view.document().read(Some(&pointer), None), |_| true)?;
        own.push(began.elapsed());
        if !matches!(text?, Json::Text(text) if trace["endContent"] == text) {
            return Err("the text differs from the trace's".into());
        }
        node.replica
            .advance(clock.now(), reader.take_snapshots().into_iter().map(Event::Snapshot).collect())?;
        let began = Instant::now();
        Automerge::load(&file)?;
        baseline.push(began.elapsed());
    }
    println!(
        "{} changes: reopen {:.1?}, automerge load {:.1?}",
        history.deltas.len(),
        median(&mut own),
        median(&mut baseline)
    );
    Ok(())
}

/// One change for each patch, with its agent.
fn changes(trace: &Value, authors: &[Author]) -> Outcome<Vec<(usize, LocalChange)>> {
    let commit =
        |agent: usize| Commit { actor: authors[agent].incarnation.actor(), time_seconds: 0, message: None };
    let number = |value: &Value| value.as_u64().unwrap_or(0) as usize;
    let (mut start, transactions) = (Document::new(), trace["txns"].as_array().ok_or("no txns")?);
    let first =
        start.edit(commit(0), &Edit::Set { pointer: "/text".parse()?, value: Json::Text(String::new()) })?;
    let mut agents = vec![(start, vec![false; transactions.len()]); authors.len()];
    let mut made: Vec<Vec<(usize, LocalChange)>> = Vec::new();
    for (rank, transaction) in transactions.iter().enumerate() {
        let (agent, mut open, mut missing) = (number(&transaction["agent"]), vec![rank], Vec::new());
        let (document, seen) = &mut agents[agent];
        while let Some(rank) = open.pop() {
            if !std::mem::replace(&mut seen[rank], true) {
                missing.push(rank);
                open.extend(transactions[rank]["parents"].as_array().into_iter().flatten().map(number));
            }
        }
        missing.sort_unstable();
        document.apply(&Vec::from_iter(
            missing
                .iter()
                .filter_map(|rank| made.get(*rank))
                .flatten()
                .map(|(_, change)| change.bytes.as_slice()),
        ));
        made.push(Vec::new());
        for patch in transaction["patches"].as_array().into_iter().flatten() {
            let insert = patch[2].as_str().unwrap_or_default().to_owned();
            let edit = Edit::Splice {
                pointer: "/text".parse()?,
                at: number(&patch[0]),
                delete: number(&patch[1]),
                insert,
            };
            made[rank].extend(
                document.edit(commit(agent), &edit)?.changes.into_iter().map(|change| (agent, change)),
            );
        }
    }
    Ok(first.changes.into_iter().map(|change| (0, change)).chain(made.into_iter().flatten()).collect())
}
