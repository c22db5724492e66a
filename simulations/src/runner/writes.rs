//! Simulated clients: submits the planned writes and checks the replies.

use std::collections::BTreeMap;

use starling_crdt::replica::{LocalRequest, Refusal, Reply, WriteOutcome};

use super::reading::Written;
use super::run::Run;
use crate::checks::properties;
use crate::checks::properties::Property;
use crate::checks::properties::winners::Rank;
use crate::record::Writes;
use crate::world::queue::{SECOND, Time};
use crate::world::workload::{PlannedEdit, PlannedWrite};

/// One in this many writes is preceded by a read of its document, as in a read-modify-write.
const READ_EVERY: u64 = 16;
/// Time after a disk fault during which a node is not read. Its store recovers at the next commit.
const RECOVERY_TIME: Time = 10 * SECOND;

/// A submitted write.
pub(super) struct AskedWrite {
    pub(super) planned: usize,
    pub(super) node: usize,
    pub(super) at: Time,
    pub(super) starts: u64,
    pub(super) answered: bool,
    /// True if the node was unimpaired at submission.
    pub(super) fair: bool,
}

/// The clients' requests and replies.
#[derive(Default)]
pub(super) struct Clients {
    /// Submitted writes, by request ticket.
    pub(super) asked: BTreeMap<u64, AskedWrite>,
    /// The document of each pending write on a node that is to be revoked, by request ticket.
    pub(super) untrusted: BTreeMap<u64, u32>,
    /// The heads in each acknowledgement, by write number.
    pub(super) replies: BTreeMap<u64, Vec<[u8; 32]>>,
    /// Sums of each document's increments, as (acknowledged, possibly applied).
    pub(super) increments: BTreeMap<u32, (i64, i64)>,
    /// Acknowledged writes that have an identifiable value, by document.
    pub(super) written: BTreeMap<u32, Vec<Written>>,
    pub(super) counts: Writes,
    /// Writes to unimpaired nodes, as (submitted, acknowledged).
    pub(super) fair: (u64, u64),
}

impl Run<'_> {
    /// Returns true if the node's last impairment ended more than `RECOVERY_TIME` ago.
    fn has_recovered(&self, node: usize) -> bool {
        self.harm.last(node).is_none_or(|until| until + RECOVERY_TIME < self.world.now())
    }

    pub(super) fn write(&mut self, planned: usize) {
        let write = self.writes[planned].clone();
        let node = write.node;
        self.note_informed();
        if !self.is_honest(node) {
            return self.write_untrusted(&write);
        }
        self.refuse_workload_rules(node, write.document);
        self.clients.counts.asked += 1;
        let harmed = self.is_harmed(node);
        if !harmed && write.number.is_multiple_of(READ_EVERY) && self.has_recovered(node) {
            self.read_locally(node, write.document);
        }
        let mut request = self.request(&write);
        let workload = &self.scenario.workload;
        if let LocalRequest::Write(request) = &mut request
            && !workload.confirm_space
        {
            request.confirm = workload.confirmation(write.number).map(super::probes::confirmation_of);
        }
        if let PlannedEdit::Counter(by) = write.what
            && !write.repeats
        {
            self.clients.increments.entry(write.document).or_default().1 += by;
        }
        match self.world.submit(node, request) {
            Some(ticket) => {
                let starts = self.world.node(node).starts;
                let at = self.world.now();
                let asked = AskedWrite { planned, node, at, starts, answered: false, fair: !harmed };
                self.clients.asked.insert(ticket, asked);
                // The reply to a retry may name the change of the first attempt.
                if matches!(write.what, PlannedEdit::Map(_)) && !write.repeats {
                    self.time_write(node, ticket, Rank::Ordinary);
                }
            }
            None => self.clients.counts.unanswered += 1,
        }
    }

    pub(super) fn replied(&mut self, at: Time, node: usize, ticket: u64, reply: Result<Reply, Refusal>) {
        self.race_replied(ticket, &reply);
        self.timed_write_replied(node, ticket, &reply);
        self.transfers.replied(node, ticket, &reply);
        self.own_write_replied(at, node, ticket, &reply);
        if let Some(document) = self.clients.untrusted.remove(&ticket)
            && let Ok(Reply::Written(WriteOutcome { written, .. })) = &reply
            && written.changed
        {
            let heads = Vec::from_iter(written.heads.iter().map(|head| head.0));
            self.note_acknowledged(at, node, self.layout.name(document), &heads);
        }
        // A second reply is that of the write's confirmation.
        let Some(asked) = self.clients.asked.get_mut(&ticket).filter(|asked| !asked.answered) else { return };
        asked.answered = true;
        let asked_at = asked.at;
        let planned = asked.planned;
        let fair = asked.fair;
        let took = at - asked_at;
        let write = self.writes[planned].clone();
        let harmed = self.is_harmed(node)
            || self.harm.last(node).is_some_and(|until| until >= asked_at)
            || (matches!(reply, Err(Refusal::Edit(_)))
                && self.shows_bare_document(node, write.document as usize))
            || (matches!(reply, Err(Refusal::NotAllowed { .. } | Refusal::Revoked))
                && (self.may_forget_members()
                    || self.is_revoked_with_witness(node)
                    || (self.has_closed_secret() && self.is_locked_out(node))));
        self.count_check(Property::Availability);
        // Exclude a write whose node was impaired while it was pending.
        let fair = fair && !harmed;
        self.clients.fair.0 += u64::from(fair);
        let refused = match reply {
            Ok(Reply::Written(WriteOutcome { written, .. })) => {
                self.clients.counts.acknowledged += 1;
                self.clients.fair.1 += u64::from(fair);
                let heads: Vec<[u8; 32]> = written.heads.iter().map(|head| head.0).collect();
                self.check_write_base(node, asked_at, self.layout.name(write.document).as_str(), &heads);
                self.acknowledged(at, (node, ticket), &write, heads, written.changed);
                None
            }
            Ok(_) => return,
            Err(refusal) => {
                self.clients.counts.refused += 1;
                Some(refusal.to_string())
            }
        };
        let fared = properties::availability::Fared { node, took, refused, harmed };
        if let Some(found) = properties::availability::check(&fared) {
            self.find(found);
        }
    }

    fn acknowledged(
        &mut self,
        at: Time,
        (node, ticket): (usize, u64),
        write: &PlannedWrite,
        heads: Vec<[u8; 32]>,
        changed: bool,
    ) {
        let name = self.layout.name(write.document);
        let first = self.clients.replies.get(&write.number).cloned();
        if let Some(first) = first {
            self.count_check(Property::Idempotence);
            // A destroyed or rolled-back disk also loses its request IDs.
            if !self.loses_disk(node)
                && let Some(found) =
                    properties::idempotence::check_replies(node, name.as_str(), &first, &heads)
            {
                self.find(found);
            }
            return;
        }
        self.clients.replies.insert(write.number, heads.clone());
        if let PlannedEdit::Counter(by) = write.what {
            let sums = self.clients.increments.entry(write.document).or_default();
            sums.0 += by;
            sums.1 -= by;
        }
        if changed {
            self.note_acknowledged(at, node, name, &heads);
        }
        if !changed || self.note_if_cut(write, &heads) {
            return;
        }
        self.note_written(node, write, &heads);
        self.confirm((node, ticket), write.number, name, &heads);
        let mut is_held = !heads.is_empty();
        for head in &heads {
            self.oracle.ledger.acknowledge(name.as_str(), head, at);
            is_held &= self.oracle.ledger.holds(node, name.as_str(), head);
        }
        if let Some(found) = properties::sessions::own_write(node, name.as_str(), is_held) {
            self.find(found);
        }
    }
}
