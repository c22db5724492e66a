//! The workload's transfers: transactions that move one unit between two counters, and sometimes have a refused line.
//!
//! Each node has its own field in the two shared documents. Its copy must show a constant sum there after every crash,
//! whatever parts of other nodes' transfers have arrived.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use starling_crdt::base::id::DocumentName;
use starling_crdt::document::body;
use starling_crdt::replica::{Condition, Refusal, Reply, Write, WriteRequest};
use starling_crdt::view::ReadFault;

use super::findings::Checked;
use super::fleet::Fleet;
use super::properties::{Finding, Property};
use crate::scenario::layout::SHARED;
use crate::scenario::rng::{Purpose, RandomSource};

const ACCOUNTS: [&str; 2] = ["transfer/from", "transfer/to"];

/// The key of the random stream.
const STREAM: u64 = 1 << 43;

/// One in this many transfers ends with a line that fails.
const REFUSED_EVERY: u64 = 4;

/// The transfers that can succeed, by the number of their write. A retry has the same number.
#[derive(Default)]
pub(crate) struct Transfers {
    tickets: BTreeMap<u64, u64>,
    by_node: BTreeMap<usize, Numbers>,
}

#[derive(Default)]
struct Numbers {
    submitted: BTreeSet<u64>,
    acknowledged: BTreeSet<u64>,
}

impl Transfers {
    pub(crate) fn replied(&mut self, node: usize, ticket: u64, reply: &Result<Reply, Refusal>) {
        if let Some(number) = self.tickets.remove(&ticket).filter(|_| reply.is_ok()) {
            self.by_node.entry(node).or_default().acknowledged.insert(number);
        }
    }

    /// Makes a transfer in place of a planned write, by the weights of the mix. Returns false if the write stays.
    pub(crate) fn transfer(&mut self, fleet: &mut Fleet<'_>, planned: usize) -> bool {
        let node = fleet.writes[planned].node;
        let number = fleet.writes[planned].number;
        let mix = fleet.scenario.workload.mix;
        let weight = mix.transfer;
        if weight == 0
            || !fleet.is_honest(node)
            || !fleet.layout.spaces[SHARED].documents().contains(&fleet.writes[planned].document)
        {
            return false;
        }
        let mut draws = RandomSource::new(fleet.seed).stream(Purpose::Workload, STREAM, number);
        if draws.below(weight + u64::from(mix.map + mix.list + mix.text + mix.counter)) >= weight {
            return false;
        }
        let is_refused = draws.below(REFUSED_EVERY) == 0;
        let parts = ACCOUNTS.iter().zip([-1, 1]).map(
            |(doc, by)| json!({ "op": "increment", "doc": doc, "pointer": format!("/n{node}"), "by": by }),
        );
        let test = json!({ "op": "patch", "doc": "transfer/absent", "patch": [{ "op": "test", "path": "/n", "value": 1 }] });
        let writes = Vec::from_iter(parts.chain(is_refused.then_some(test)).map(|line| {
            let (document, edit) = body::batch_line(line.to_string().as_bytes()).1.expect("a valid line");
            Write {
                space: fleet.founding.space,
                document,
                edit,
                condition: Condition::default(),
                request_id: Some(format!("transfer-{number}")),
            }
            .into()
        }));
        let ticket = fleet.world.submit(node, WriteRequest::transaction(writes, Default::default()).into());
        let numbers = self.by_node.entry(node).or_default();
        if let Some(ticket) = ticket.filter(|_| !is_refused) {
            numbers.submitted.insert(number);
            self.tickets.insert(ticket, number);
        }
        true
    }

    /// Checks that a node holds each of its own transfers whole and once, or not at all.
    pub(crate) fn check_transfers(&self, fleet: &Fleet<'_>, node: usize) -> Checked {
        let mut checked = Checked::default();
        let Some(numbers) =
            self.by_node.get(&node).filter(|_| fleet.is_honest(node) && !fleet.loses_disk(node))
        else {
            return checked;
        };
        let possible = numbers.acknowledged.len() as i64..=numbers.submitted.len() as i64;
        let [Some(from), Some(to)] = accounts().map(|name| balance(fleet, node, &name)) else {
            return checked;
        };
        checked.count(Property::Durability);
        if from + to != 0 || !possible.contains(&to) {
            let words = format!(
                "shows {from} and {to} after {} acknowledged transfers of {}",
                possible.start(),
                possible.end()
            );
            checked.report(Finding::at(Property::Durability, node, words).in_document(ACCOUNTS[1]));
        }
        checked
    }
}

/// Returns `None` if the store cannot be read.
fn balance(fleet: &Fleet<'_>, node: usize, name: &DocumentName) -> Option<i64> {
    let value = match fleet
        .world
        .node(node)
        .reader()?
        .view(fleet.founding.space, name, |view, _| view.document().read(None, None))
    {
        Err(ReadFault::UnknownDocument(_)) => return Some(0),
        read => read.ok()?.0.ok()?,
    };
    Some(
        serde_json::from_str::<Value>(&value.to_text()).ok()?[format!("n{node}")]["$counter"]
            .as_i64()
            .unwrap_or(0),
    )
}

pub(crate) fn accounts() -> [DocumentName; 2] {
    ACCOUNTS.map(|name| DocumentName::new(name).expect("a valid name"))
}
