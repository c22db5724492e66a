//! Tests the merge rules (property 21) with a workload's `races`: documents that several simulated nodes create,
//! replace, edit and delete concurrently.
//!
//! Each node of a race creates the document and then makes a second write, which depends on the kind of race and on the
//! node's *rank*, its position in the race. Where the kind has a removal or a deletion, rank 0 makes it.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use starling_crdt::base::id::DocumentName;
use starling_crdt::document::{Annotation, Conflict, Document, Json, body};
use starling_crdt::replica::{Condition, Refusal, Reply, Write, WriteOutcome, WriteRequest};

use super::findings::Checked;
use super::fleet::Fleet;
use super::oracle::causal::Causality;
use super::oracle::chunk::Hash;
use super::properties::merging::{self, Outcome, Race};
use super::properties::{Finding, Property};
use crate::scenario::rng::{Purpose, RandomSource};
use crate::world::queue::{MILLISECOND, SECOND, Time};
use crate::world::workload;

/// Maximum nodes in one race.
const NODES_MAX: usize = 3;

/// One write of a race.
#[derive(Clone, Copy)]
pub(crate) struct RaceWrite {
    race: usize,
    rank: usize,
    node: usize,
    creates: bool,
    /// The node's wall clock at the request and at the reply.
    times: [i64; 2],
}

#[derive(Default)]
pub(crate) struct Races {
    /// Writes with an unknown outcome, by ticket. Their races are not checked.
    uncertain: BTreeMap<u64, RaceWrite>,
    /// The acknowledged writes of each race, with their changes.
    acknowledged: BTreeMap<usize, Vec<(RaceWrite, Hash)>>,
}

impl Races {
    pub(crate) fn write_race(&mut self, fleet: &mut Fleet<'_>, write: RaceWrite) {
        if !fleet.is_honest(write.node) {
            return;
        }
        let mut line = if write.creates {
            json!({"op": "put", "value": merging::first_version()})
        } else {
            kind(write.race).write(write.rank)
        };
        line["doc"] = json!(name(write.race).as_str());
        let (document, edit) = body::batch_line(line.to_string().as_bytes()).1.expect("a valid line");
        let condition = Condition { absent: write.creates, present: !write.creates, ..Condition::default() };
        let request = Write { space: fleet.founding.space, document, edit, condition, request_id: None };
        let mut annotation = Annotation::default();
        if !write.creates && kind(write.race).wins(write.rank) {
            annotation = annotation.with_wins(&request.edit);
        }
        let ticket = fleet.world.submit(write.node, WriteRequest::single(request, annotation.into()).into());
        let write = RaceWrite { times: [wall_clock(fleet, write.node); 2], ..write };
        self.uncertain.extend(ticket.map(|ticket| (ticket, write)));
    }

    pub(crate) fn race_replied(
        &mut self,
        fleet: &mut Fleet<'_>,
        ticket: u64,
        reply: &Result<Reply, Refusal>,
    ) {
        if matches!(reply, Ok(_) | Err(Refusal::Precondition { .. } | Refusal::Edit(_)))
            && let Some(mut write) = self.uncertain.remove(&ticket)
            && let Ok(Reply::Written(WriteOutcome { written, .. })) = reply
            && let ([head], true) = (written.heads.as_slice(), written.changed)
        {
            write.times[1] = wall_clock(fleet, write.node);
            write.times.sort_unstable();
            self.acknowledged.entry(write.race).or_default().push((write, head.0));
        }
    }

    /// Checks every race on every node that holds all changes.
    pub(crate) fn check_races(&mut self, fleet: &Fleet<'_>) -> Checked {
        let mut checked = Checked::default();
        let mut nodes = fleet.honest_running();
        nodes.retain(|node| fleet.oracle.ledger.missing(*node) == 0 && !fleet.has_bit_rot(*node));
        for (race, writes) in std::mem::take(&mut self.acknowledged) {
            let is_uncertain = self.uncertain.values().any(|write| write.race == race);
            if is_uncertain || writes.iter().any(|(write, _)| fleet.loses_disk(write.node)) {
                continue;
            }
            let name = name(race);
            let causality = Causality::of(&fleet.oracle.ledger, name.as_str());
            for node in &nodes {
                let Some(reader) = fleet.world.node(*node).reader() else { continue };
                let seen = reader.view(fleet.founding.space, &name, |view, _| {
                    outcome(kind(race), &writes, &causality, view.document())
                });
                let Ok((Some(outcome), _)) = seen else { continue };
                checked.count(Property::Merges);
                if let Some(words) = kind(race).check(&outcome) {
                    checked.report(Finding::at(Property::Merges, *node, words).in_document(name.as_str()));
                }
            }
        }
        checked
    }
}

/// The writes of all races, each with its time.
pub(crate) fn plan_races(fleet: &Fleet<'_>) -> Vec<(Time, RaceWrite)> {
    let mut planned = Vec::new();
    let chance = RandomSource::new(fleet.seed);
    let workload = &fleet.scenario.workload;
    let writers = workload::writers(fleet.scenario, fleet.layout, &chance);
    let from = workload.from.0;
    let end = fleet.scenario.duration.0;
    let until = workload.until.map_or(end, |until| until.0.min(end));
    let mut draws = chance.stream(Purpose::Workload, Property::Merges.number().into(), 0);
    for race in 0..workload.races {
        let at = from + draws.below(until.saturating_sub(from).max(1));
        let mut left = writers.clone();
        // The second writes come either before or after the creations have replicated.
        let then = at + 1 + draws.below(2) * SECOND;
        for rank in 0..NODES_MAX.min(writers.len()) {
            let node = left.swap_remove(draws.below(left.len() as u64) as usize);
            let write = RaceWrite { race, rank, node, creates: true, times: [0; 2] };
            planned.push((at, write));
            planned.push((then + draws.below(50 * MILLISECOND), RaceWrite { creates: false, ..write }));
        }
    }
    planned
}

fn wall_clock(fleet: &mut Fleet<'_>, node: usize) -> i64 {
    let now = fleet.world.now();
    fleet.world.clock_mut(node).now(now).wall.0
}

fn kind(race: usize) -> Race {
    Race::ALL[race % Race::ALL.len()]
}

fn name(race: usize) -> DocumentName {
    DocumentName::new(format!("race/{race}")).expect("a valid name")
}

/// Reads the result of a race. Returns `None` if the race's writes do not determine an expected result.
fn outcome(
    race: Race,
    writes: &[(RaceWrite, Hash)],
    causality: &Causality,
    document: &Document,
) -> Option<Outcome> {
    let first = writes.iter().find(|(write, _)| write.rank == 0 && !write.creates).map(|(_, hash)| hash);
    let is_concurrent = first.is_some_and(|first| {
        let mut rivals = writes.iter().filter(|(write, _)| !write.creates || race == Race::Deletion);
        rivals.any(|(_, hash)| hash != first && !causality.is_ancestor(hash, first))
    });
    // A node that was paused creates the document again after its deletion.
    if first.is_some_and(|first| {
        writes.iter().any(|(write, hash)| write.creates && causality.is_ancestor(first, hash))
    }) {
        return None;
    }
    let plain = |value: Option<&Json>| {
        value
            .and_then(|value| starling_api::internal::json::parse(&value.to_text()).ok())
            .unwrap_or(Value::Null)
    };
    let listed = |conflict: Conflict| {
        (
            conflict.pointer.to_string(),
            conflict.values.iter().map(|listed| plain(listed.value.as_ref())).collect(),
        )
    };
    let second = || writes.iter().filter(|(write, _)| !write.creates);
    let latest = second()
        .filter(|(_, hash)| !second().any(|(_, later)| later != hash && causality.is_ancestor(hash, later)));
    Some(Outcome {
        latest: latest.map(|(write, _)| (write.rank, write.times)).collect(),
        writers: second().map(|(write, _)| write.rank).collect(),
        is_concurrent,
        deleted: first
            .filter(|_| race == Race::Deletion)
            .map_or(Some(Vec::new()), |it| deleted(it, writes, causality))?,
        shown: plain(document.read(None, None).ok().filter(|_| !document.is_deleted(None)).as_ref()),
        conflicts: document.conflicts().unwrap_or_default().into_iter().map(listed).collect(),
    })
}

/// The ranks whose second write stays deleted, because every write that the deletion missed belongs to a new document.
/// `None` if such a write may have gone to either a deleted or a remaining map.
fn deleted(deletion: &Hash, writes: &[(RaceWrite, Hash)], causality: &Causality) -> Option<Vec<usize>> {
    let is_in = |past: &Hash, of: &Hash| past == of || causality.is_ancestor(past, of);
    let creations = |of: Hash| writes.iter().filter(move |(write, hash)| write.creates && is_in(hash, &of));
    let (seen, missed): (Vec<_>, Vec<_>) = writes.iter().partition(|(_, hash)| is_in(hash, deletion));
    let is_new = missed.iter().all(|(_, head)| creations(*head).any(|(_, hash)| !is_in(hash, deletion)));
    let mut ranks = Vec::new();
    for (write, hash) in seen.iter().filter(|(write, _)| is_new && !write.creates && write.rank > 0) {
        let remains =
            |(_, creation): &(RaceWrite, Hash)| missed.iter().any(|(_, head)| is_in(creation, head));
        if !creations(*hash).any(remains) {
            ranks.push(write.rank);
        } else if !creations(*hash).all(remains) {
            return None;
        }
    }
    Some(ranks)
}
