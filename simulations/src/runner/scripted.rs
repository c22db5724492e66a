//! Makes the writes of a scenario's `[[write]]` tables in virtual time.
//!
//! Each node runs one script, as an application would: a write begins, and its `if` is read, only when the node runs
//! and the previous write has its reply and its confirmation.
//!
//! The journal counts their outcomes and checks the scenario's assertions.

use std::collections::{BTreeMap, VecDeque};

use starling_crdt::document::{Annotation, Edit};
use starling_crdt::replica::{
    Condition, LocalRequest, OwnWrites, Refusal, Reply, Subject, WaitRequest, Write, WriteOptions,
    WriteRequest,
};

use super::run::{Agenda, Run};
use crate::checks::application::read_value;
use crate::checks::journal::{self, OwnWrite};
use crate::checks::probes::confirmation_of;
use crate::checks::rules::validator;
use crate::scenario::FaultKind;
use crate::world::queue::Time;

pub(super) struct Scripts {
    writes: Vec<OwnWrite>,
    /// The indexes of the writes that are due, by node.
    due: BTreeMap<usize, VecDeque<usize>>,
    /// The request whose reply each node waits for.
    pending: BTreeMap<usize, Request>,
    /// The writes that were attempted and have no reply.
    unanswered: u64,
}

struct Request {
    ticket: u64,
    write: OwnWrite,
    is_confirmation: bool,
}

impl Scripts {
    pub(super) fn new(writes: Vec<OwnWrite>) -> Self {
        Self { writes, due: BTreeMap::new(), pending: BTreeMap::new(), unanswered: 0 }
    }

    pub(super) fn unanswered(&self) -> u64 {
        self.unanswered
    }

    fn next(&mut self, node: usize) -> Option<OwnWrite> {
        let due = self.due.get_mut(&node).filter(|_| !self.pending.contains_key(&node))?;
        Some(self.writes[due.pop_front()?].clone())
    }

    fn take_request(&mut self, node: usize, ticket: u64) -> Option<Request> {
        self.pending.get(&node).filter(|request| request.ticket == ticket)?;
        self.pending.remove(&node)
    }
}

impl Run<'_> {
    pub(super) fn plan_own_writes(&mut self) {
        for index in 0..self.scripts.writes.len() {
            self.schedule(self.scripts.writes[index].at, Agenda::OwnWrite(index));
        }
    }

    pub(super) fn write_own(&mut self, index: usize) {
        let node = self.scripts.writes[index].node;
        self.scripts.due.entry(node).or_default().push_back(index);
        self.run_script(node);
    }

    /// Continues the scripts after a change of the faults, which may have ended a pause.
    pub(super) fn resume_scripts(&mut self) {
        Vec::from_iter(self.scripts.due.keys().copied()).into_iter().for_each(|node| self.run_script(node));
    }

    /// Gives up the request of a node that has died.
    pub(super) fn abandon_own_write(&mut self, node: usize) {
        self.scripts.pending.remove(&node);
        self.run_script(node);
    }

    fn run_script(&mut self, node: usize) {
        let now = self.fleet.world.now();
        // A crash waits for a step of a commit, but a real process would be gone at once.
        let is_up = self.fleet.world.node(node).runs()
            && !self
                .fleet
                .faults
                .iter()
                .any(|fault| fault.kind == FaultKind::Crash && fault.holds_down(node, now));
        if (is_up && self.fleet.world.node(node).paused) || now > journal::write_deadline(self.fleet.scenario)
        {
            return;
        }
        while let Some(write) = self.scripts.next(node) {
            self.journal.begin(&write, now);
            // A delayed write is no idle traffic.
            self.checks.traffic.restart_idle(&self.fleet);
            if (self.fleet.is_honest(node) || self.fleet.is_to_be_revoked(node))
                && (!is_up || self.is_allowed(&write))
            {
                let counted = u64::from(self.fleet.is_honest(node));
                self.tally.counts.asked += counted;
                let removes_entry = write.operation.entry.as_ref().is_some_and(|(_, ttl)| ttl.is_zero());
                if is_up
                    && removes_entry
                    && read_value(&self.fleet, node, write.operation.document()).is_none()
                {
                    self.tally.counts.acknowledged += counted;
                    self.journal.unchanged(&write);
                    continue;
                }
                if let Some(violation) = self.entry_violation(&write).filter(|_| is_up && !removes_entry) {
                    self.tally.counts.refused += counted;
                    self.journal.refused(&write, None, &violation);
                    continue;
                }
                self.scripts.unanswered += counted;
                if is_up && let Some(ticket) = self.submit_own(&write) {
                    self.scripts.pending.insert(node, Request { ticket, write, is_confirmation: false });
                }
            }
        }
    }

    fn is_allowed(&mut self, write: &OwnWrite) -> bool {
        let value = write
            .operation
            .condition
            .as_ref()
            .and_then(|_| read_value(&self.fleet, write.node, write.operation.document()));
        self.journal.allows(write, value.as_ref())
    }

    /// The rule that refuses an expiring entry. The core checks only documents.
    fn entry_violation(&self, OwnWrite { node, operation, .. }: &OwnWrite) -> Option<String> {
        let Edit::Put { value, .. } = &operation.entry.as_ref().map(|_| &operation.lines[0])?.edit else {
            return None;
        };
        validator(&self.fleet, *node, operation.documents())?.violation(operation.document(), value, None)
    }

    fn submit_own(&mut self, OwnWrite { node, operation, confirm_from, .. }: &OwnWrite) -> Option<u64> {
        if let Some((put, _)) = &operation.entry {
            return self.fleet.world.submit(
                *node,
                LocalRequest::PutEntry { space: self.fleet.founding.space, put: put.clone() },
            );
        }
        let mut writes = Vec::from_iter(operation.lines.iter().map(|line| Write {
            space: self.fleet.founding.space,
            document: line.document.clone(),
            edit: line.edit.clone(),
            condition: Condition { absent: line.if_absent, ..Condition::default() },
            request_id: None,
        }));
        let mut options =
            WriteOptions::default().with_check(validator(&self.fleet, *node, operation.documents()));
        let mut request = if operation.is_transaction {
            WriteRequest::transaction(writes.into_iter().map(Into::into).collect(), options)
        } else {
            let write = writes.pop()?;
            if operation.wins {
                options.annotation = Annotation::default().with_wins(&write.edit);
            } else if operation.always {
                options.annotation = Annotation::default().with_always(&write.edit);
            }
            WriteRequest::single(write, options)
        };
        request.confirm = operation.confirm.filter(|_| confirm_from.is_none()).map(confirmation_of);
        self.fleet.world.submit(*node, request.into())
    }

    pub(super) fn own_write_replied(
        &mut self,
        at: Time,
        node: usize,
        ticket: u64,
        reply: &Result<Reply, Refusal>,
    ) {
        let Some(Request { write, is_confirmation, .. }) = self.scripts.take_request(node, ticket) else {
            return;
        };
        if !is_confirmation {
            self.record_own_write(at, &write, reply);
            if reply.is_ok()
                && let Some(ticket) = self.request_confirmation(&write, ticket)
            {
                self.scripts.pending.insert(node, Request { ticket, write, is_confirmation: true });
            }
        } else if matches!(reply, Ok(Reply::Waited(waited)) if waited.satisfied) {
            self.journal.confirmed(&write);
            write
                .operation
                .documents()
                .for_each(|document| self.checks.acknowledgements.note_confirmed(node, document, None));
        }
        self.run_script(node);
    }

    fn record_own_write(&mut self, at: Time, write: &OwnWrite, reply: &Result<Reply, Refusal>) {
        // The writes of a node that is to be revoked need not arrive.
        let is_honest = self.fleet.is_honest(write.node);
        if is_honest {
            let is_healthy = !self.fleet.is_harmed(write.node);
            self.scripts.unanswered -= 1;
            // `fair` counts the writes to unimpaired nodes, as (submitted, acknowledged).
            self.tally.fair.0 += u64::from(is_healthy);
            self.tally.fair.1 += u64::from(is_healthy && reply.is_ok());
            self.tally.counts.acknowledged += u64::from(reply.is_ok());
            self.tally.counts.refused += u64::from(reply.is_err());
        }
        let outcome = match reply {
            Err(refusal) => {
                let (refusal, index) = refusal.split();
                let why = match refusal {
                    Refusal::FailsRule(rule) => rule.clone(),
                    refusal => refusal.to_string(),
                };
                return self.journal.refused(write, index, &why);
            }
            Ok(Reply::Written(outcome)) if write.operation.entry.is_none() => outcome,
            Ok(_) => return self.journal.made(at, write, vec![(0, Vec::new())]),
        };
        let mut changed = Vec::new();
        for (index, written) in outcome.results().enumerate().filter(|(_, it)| it.changed) {
            let document = &write.operation.lines[index].document;
            let heads = Vec::from_iter(written.heads.iter().map(|head| head.0));
            for head in heads.iter().filter(|_| is_honest) {
                self.fleet.oracle.ledger.acknowledge(document.as_str(), head, at);
            }
            self.checks.acknowledgements.note_acknowledged(at, write.node, document, &heads);
            self.checks.pruning.note_own_edit(
                &self.fleet,
                document,
                &written.heads,
                &write.operation.lines[index].edit,
            );
            changed.push((index, written.heads.iter().map(ToString::to_string).collect()));
        }
        match changed.is_empty() {
            true => self.journal.unchanged(write),
            false => self.journal.made(at, write, changed),
        }
    }

    /// Returns the ticket whose next reply confirms a write. That is the write's own, unless the members are named.
    fn request_confirmation(
        &mut self,
        OwnWrite { node, operation, confirm_from, .. }: &OwnWrite,
        ticket: u64,
    ) -> Option<u64> {
        let confirm = confirmation_of(operation.confirm?);
        let Some(group) = confirm_from else { return Some(ticket) };
        // Among its own writes, one that changed nothing may have left no document.
        let own = operation.is_transaction.then_some(OwnWrites { since: 0, change: None });
        let subject = Subject::Documents(operation.documents().map(|name| (name.clone(), own)).collect());
        let mut wait = WaitRequest::new(subject, confirm.nodes, confirm.timeout);
        let others = group.iter().filter(|other| *other != node);
        wait.groups.push(others.map(|other| self.fleet.world.node(*other).key).collect());
        self.fleet.world.submit(*node, LocalRequest::Wait { space: self.fleet.founding.space, wait })
    }
}
