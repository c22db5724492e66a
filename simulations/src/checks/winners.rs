//! Checks which of a field's concurrent values is shown (property 21), also in a run that prunes or erases.
//!
//! It times the workload's writes of fields. Their values are unique, so each value of a conflict has one write.

use std::collections::BTreeMap;

use starling_crdt::base::id::{ChangeHash, DocumentName};
use starling_crdt::document::{Conflict, ConflictValue, Json};
use starling_crdt::replica::{Refusal, Reply, WriteOutcome};

use super::findings::Checked;
use super::fleet::Fleet;
use super::properties::winners::{Rank, WriteTime};
use super::properties::{Finding, Property};

#[derive(Default)]
pub(crate) struct Winners {
    /// The writes without a reply, by ticket.
    pending: BTreeMap<u64, Pending>,
    /// The acknowledged writes, by their change.
    times: BTreeMap<ChangeHash, WriteTime>,
}

struct Pending {
    rank: Rank,
    from_ms: i64,
    clock_steps: u64,
}

impl Winners {
    /// Starts to time a write that has just been submitted.
    pub(crate) fn time_write(&mut self, fleet: &Fleet<'_>, node: usize, ticket: u64, rank: Rank) {
        let clock_steps = fleet.world.node(node).clock.steps();
        let from_ms = fleet.world.wall_ms(node);
        self.pending.insert(ticket, Pending { rank, from_ms, clock_steps });
    }

    /// Records the time of a write, unless its node's clock has jumped since the request.
    pub(crate) fn timed_write_replied(
        &mut self,
        fleet: &Fleet<'_>,
        node: usize,
        ticket: u64,
        reply: &Result<Reply, Refusal>,
    ) {
        if let Some(Pending { rank, from_ms, clock_steps }) = self.pending.remove(&ticket)
            && clock_steps == fleet.world.node(node).clock.steps()
            && let Ok(Reply::Written(WriteOutcome { written, .. })) = reply
            && let ([head], true) = (written.heads.as_slice(), written.changed)
        {
            let until_ms = fleet.world.wall_ms(node);
            self.times.insert(*head, WriteTime { rank, from_ms, until_ms });
        }
    }

    /// Reports each conflict that hides a value which must be shown.
    pub(crate) fn check_winners(
        &self,
        fleet: &Fleet<'_>,
        checked: &mut Checked,
        node: usize,
        name: &DocumentName,
        conflicts: &[Conflict],
    ) {
        for Conflict { pointer, values, .. } in conflicts {
            let Some(shown) = values.first().and_then(|value| self.time_of(fleet, name, value)) else {
                continue;
            };
            let hidden =
                Vec::from_iter(values[1..].iter().filter_map(|value| self.time_of(fleet, name, value)));
            for time in hidden {
                checked.count(Property::Merges);
                if time.beats(&shown) {
                    let words = format!("shows the wrong one of two concurrent values at {pointer}");
                    checked.report(Finding::at(Property::Merges, node, words).in_document(name.as_str()));
                }
            }
        }
    }

    /// The time of the write that set a string. An overdue edit that returns by itself keeps its first time.
    fn time_of(&self, fleet: &Fleet<'_>, name: &DocumentName, value: &ConflictValue) -> Option<WriteTime> {
        let first = fleet.first_written(name, value.change).unwrap_or(value.change);
        self.times.get(&first).copied().filter(|_| matches!(value.value, Some(Json::String(_))))
    }
}
