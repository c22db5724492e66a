//! Simulated clients: submits the planned writes and checks the replies.

pub(crate) mod reading;

use std::collections::BTreeMap;

use starling_crdt::document::{Edit, Json, Pointer};
use starling_crdt::replica::{LocalRequest, Refusal, Reply};

use super::clients::reading::{Written, read_locally};
use super::findings::Checked;
use super::fleet::Fleet;
use super::oracle::chunk::Hash;
use super::probes::confirmation_of;
use super::properties::winners::Rank;
use super::properties::{self, Property, availability};
use super::winners::Winners;
use crate::record::Writes;
use crate::world::queue::{SECOND, Time};
use crate::world::workload::{PlannedEdit, PlannedWrite};

/// One in this many writes is preceded by a read of its document, as in a read-modify-write.
const READ_EVERY: u64 = 16;

/// Time after a disk fault during which a node is not read. Its store recovers at the next commit.
const RECOVERY_TIME: Time = 10 * SECOND;

/// A submitted write.
#[derive(Clone, Copy)]
pub(crate) struct AskedWrite {
    pub(crate) planned: usize,
    pub(crate) node: usize,
    pub(crate) at: Time,
    pub(crate) starts: u64,
    pub(crate) answered: bool,
    /// True if the node was unimpaired at submission.
    pub(crate) fair: bool,
}

/// The clients' requests and replies.
#[derive(Default)]
pub(crate) struct Clients {
    /// Submitted writes, by request ticket.
    asked: BTreeMap<u64, AskedWrite>,
    /// The document of each pending write on a node that is to be revoked, by request ticket.
    untrusted: BTreeMap<u64, u32>,
    /// The heads in each acknowledgement, by write number.
    replies: BTreeMap<u64, Vec<[u8; 32]>>,
    /// Sums of each document's increments, as (acknowledged, possibly applied).
    increments: BTreeMap<u32, (i64, i64)>,
    /// Acknowledged writes that have an identifiable value, by document.
    written: BTreeMap<u32, Vec<Written>>,
}

/// The outcomes of the workload's writes and of the scenario's own.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) counts: Writes,
    /// Writes to unimpaired nodes, as (submitted, acknowledged).
    pub(crate) fair: (u64, u64),
}

impl Clients {
    /// Checks the writes that never got a reply (invariant 13). `fair.0` counts the writes to unharmed nodes.
    pub(crate) fn check_unanswered(&self, fleet: &Fleet<'_>, tally: &mut Tally) -> Checked {
        let mut checked = Checked::default();
        let now = fleet.world.now();

        let open: Vec<(usize, u64, u64, bool)> = self
            .asked
            .values()
            .filter(|asked| !asked.answered)
            .map(|asked| (asked.node, asked.at, asked.starts, asked.fair))
            .collect();
        for (node, at, starts, fair) in open {
            tally.counts.unanswered += 1;
            let harmed = fleet.world.node(node).starts != starts || fleet.is_harmed(node);
            tally.fair.0 += u64::from(fair && !harmed);
            let fared = availability::RequestOutcome { node, took: now - at, refused: None, harmed };
            if let Some(found) = availability::check(&fared) {
                checked.report(found);
            }
        }
        checked
    }

    /// A node that is to be revoked keeps writing, to a field that the workload's checks ignore.
    pub(crate) fn write_untrusted(&mut self, fleet: &mut Fleet<'_>, write: &PlannedWrite) {
        if fleet.is_to_be_revoked(write.node)
            && let LocalRequest::Write(mut request) = fleet.request(write)
        {
            let pointer = Pointer::root().child("map").child("untrusted");
            request.writes[0].outline.edit =
                Edit::Set { pointer, value: Json::String(write.number.to_string()) };
            let ticket = fleet.world.submit(write.node, LocalRequest::Write(request));
            self.untrusted.extend(ticket.filter(|_| !write.repeats).map(|ticket| (ticket, write.document)));
        }
    }

    /// Submits a planned write. Some are preceded by a read, which is checked.
    pub(crate) fn submit_write(
        &mut self,
        fleet: &mut Fleet<'_>,
        tally: &mut Tally,
        winners: &mut Winners,
        planned: usize,
    ) -> Checked {
        let mut checked = Checked::default();
        let write = fleet.writes[planned].clone();
        let node = write.node;
        tally.counts.asked += 1;
        let harmed = fleet.is_harmed(node);
        if !harmed && write.number.is_multiple_of(READ_EVERY) && has_recovered(fleet, node) {
            read_locally(fleet, &mut checked, node, write.document);
        }
        let mut request = fleet.request(&write);
        let workload = &fleet.scenario.workload;
        if let LocalRequest::Write(request) = &mut request
            && !workload.confirm_space
        {
            request.confirm = workload.confirmation(write.number).map(confirmation_of);
        }
        if let PlannedEdit::Counter(by) = write.what
            && !write.repeats
        {
            self.increments.entry(write.document).or_default().1 += by;
        }
        match fleet.world.submit(node, request) {
            Some(ticket) => {
                let starts = fleet.world.node(node).starts;
                let at = fleet.world.now();
                let asked = AskedWrite { planned, node, at, starts, answered: false, fair: !harmed };
                self.asked.insert(ticket, asked);
                // The reply to a retry may name the change of the first attempt.
                if matches!(write.what, PlannedEdit::Map(_)) && !write.repeats {
                    winners.time_write(fleet, node, ticket, Rank::Ordinary);
                }
            }
            None => tally.counts.unanswered += 1,
        }
        checked
    }

    /// The document of a write by a node that is to be revoked, if it has this ticket.
    pub(crate) fn take_untrusted(&mut self, ticket: u64) -> Option<u32> {
        self.untrusted.remove(&ticket)
    }

    /// Marks a write as answered. `None` for its second reply, which is that of its confirmation.
    pub(crate) fn take_asked(&mut self, ticket: u64) -> Option<AskedWrite> {
        let asked = self.asked.get_mut(&ticket).filter(|asked| !asked.answered)?;
        asked.answered = true;
        Some(*asked)
    }

    /// The heads in the first acknowledgement of the write with this number.
    pub(crate) fn acknowledged_heads(&self, write: u64) -> Option<&[Hash]> {
        self.replies.get(&write).map(Vec::as_slice)
    }

    /// The sum of a document's increments that were submitted and not acknowledged.
    pub(crate) fn uncertain_increments(&self, document: u32) -> Option<i64> {
        Some(self.increments.get(&document)?.1)
    }

    /// Records an acknowledgement, or checks that of a retry against the first.
    pub(crate) fn note_reply(&mut self, fleet: &Fleet<'_>, write: &PlannedWrite, heads: &[Hash]) -> Checked {
        let mut checked = Checked::default();
        if let Some(first) = self.replies.get(&write.number) {
            checked.count(Property::Idempotence);
            let name = fleet.layout.name(write.document).as_str();
            // A destroyed or rolled-back disk also loses its request IDs.
            if !fleet.loses_disk(write.node)
                && let Some(found) = properties::idempotence::check_replies(write.node, name, first, heads)
            {
                checked.report(found);
            }
            return checked;
        }
        self.replies.insert(write.number, heads.to_vec());
        if let PlannedEdit::Counter(by) = write.what {
            let sums = self.increments.entry(write.document).or_default();
            sums.0 += by;
            sums.1 -= by;
        }
        checked
    }
}

/// Returns true if the node's last impairment ended more than `RECOVERY_TIME` ago.
fn has_recovered(fleet: &Fleet<'_>, node: usize) -> bool {
    fleet.harm.last(node).is_none_or(|until| until + RECOVERY_TIME < fleet.world.now())
}

/// Counts a reply, and checks that an unimpaired node gave it in time and without refusing.
pub(crate) fn check_reply(
    fleet: &Fleet<'_>,
    tally: &mut Tally,
    at: Time,
    asked: &AskedWrite,
    reply: &Result<Reply, Refusal>,
) -> Checked {
    let mut checked = Checked::default();
    let node = asked.node;
    let document = fleet.writes[asked.planned].document as usize;
    let harmed = fleet.is_harmed(node)
        || fleet.harm.last(node).is_some_and(|until| until >= asked.at)
        || (matches!(reply, Err(Refusal::Edit(_))) && fleet.shows_bare_document(node, document))
        || (matches!(reply, Err(Refusal::NotAllowed { .. } | Refusal::Revoked))
            && (fleet.may_forget_members()
                || fleet.is_revoked_with_witness(node)
                || (fleet.has_closed_secret() && fleet.is_locked_out(node))));
    checked.count(Property::Availability);
    // Exclude a write whose node was impaired while it was pending.
    let fair = asked.fair && !harmed;
    tally.fair.0 += u64::from(fair);
    let refused = match reply {
        Ok(Reply::Written(_)) => {
            tally.counts.acknowledged += 1;
            tally.fair.1 += u64::from(fair);
            None
        }
        Ok(_) => return checked,
        Err(refusal) => {
            tally.counts.refused += 1;
            Some(refusal.to_string())
        }
    };
    let fared = properties::availability::RequestOutcome { node, took: at - asked.at, refused, harmed };
    if let Some(found) = properties::availability::check(&fared) {
        checked.report(found);
    }
    checked
}

/// Enters an acknowledgement in the ledger, and checks that the node holds its write.
pub(crate) fn check_own_write(
    fleet: &mut Fleet<'_>,
    at: Time,
    node: usize,
    document: &str,
    heads: &[Hash],
) -> Checked {
    let mut checked = Checked::default();
    let mut is_held = !heads.is_empty();
    for head in heads {
        fleet.oracle.ledger.acknowledge(document, head, at);
        is_held &= fleet.oracle.ledger.holds(node, document, head);
    }
    if let Some(found) = properties::sessions::own_write(node, document, is_held) {
        checked.report(found);
    }
    checked
}
