//! Submits the workload's writes and expiring entries, and hands their replies to the checks.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_crdt::document::Json;
use starling_crdt::protocol::entry::Put;
use starling_crdt::replica::{LocalRequest, Refusal, Reply, WriteOutcome};

use super::run::{Agenda, Run};
use crate::checks::clients::{AskedWrite, check_own_write, check_reply};
use crate::checks::oracle::chunk::Hash;
use crate::checks::properties::entries::TTL_MS;
use crate::checks::rules::refuse_workload_rules;
use crate::world::queue::{SECOND, Time};

const REFRESH_SECONDS: u64 = 7;

/// Refresh periods per cycle. A service is up for the first `UP` periods of each cycle.
const CYCLE: u64 = 12;

const UP: u64 = 4;

impl Run<'_> {
    /// Checks every node, submits the puts that are due, and reschedules itself in one second.
    pub(super) fn entries_due(&mut self) {
        let now = self.fleet.world.now();
        let count = self.fleet.scenario.workload.entries;
        self.schedule(now + SECOND, Agenda::Entries);
        self.findings.record(self.checks.entries.check_entries(&self.fleet), &self.fleet);
        let until = self.fleet.scenario.workload.until.unwrap_or(self.fleet.scenario.duration).0;
        for entry in (0..count).filter(|_| now < until) {
            let node = entry % self.fleet.plans.len();
            let phase = now / SECOND + 11 * entry as u64;
            if phase.is_multiple_of(REFRESH_SECONDS)
                && phase / REFRESH_SECONDS % CYCLE < UP
                && self.fleet.is_honest(node)
            {
                let name = format!("service/{entry}");
                let ttl = Duration::from_millis(TTL_MS.unsigned_abs());
                let put = Put::new(name.parse().expect("a valid name"), &Json::Map(BTreeMap::new()), ttl);
                let request = LocalRequest::PutEntry {
                    space: self.fleet.world.space(),
                    put: put.expect("within the limits"),
                };
                if let Some(ticket) = self.fleet.world.submit(node, request) {
                    self.checks.entries.entry_submitted(&self.fleet, node, ticket, name);
                }
            }
        }
    }

    pub(super) fn write(&mut self, planned: usize) {
        let write = self.fleet.writes[planned].clone();
        let node = write.node;
        self.checks.revocations.note_informed(&self.fleet);
        if !self.fleet.is_honest(node) {
            return self.checks.clients.write_untrusted(&mut self.fleet, &write);
        }
        self.findings.record(refuse_workload_rules(&self.fleet, node, write.document), &self.fleet);
        self.findings.record(
            self.checks.clients.submit_write(
                &mut self.fleet,
                &mut self.tally,
                &mut self.checks.winners,
                planned,
            ),
            &self.fleet,
        );
    }

    pub(super) fn replied(&mut self, at: Time, node: usize, ticket: u64, reply: &Result<Reply, Refusal>) {
        let untrusted = self.checks.clients.take_untrusted(ticket);
        let asked = self.checks.clients.take_asked(ticket);
        if let Ok(Reply::Written(WriteOutcome { written, .. })) = reply {
            let heads = Vec::from_iter(written.heads.iter().map(|head| head.0));
            if let Some(document) = untrusted.filter(|_| written.changed) {
                self.checks.acknowledgements.note_acknowledged(
                    at,
                    node,
                    self.fleet.layout.name(document),
                    &heads,
                );
            }
            if let Some(asked) = &asked {
                self.acknowledged(at, ticket, asked, &heads, written.changed);
            }
        }
        if let Some(asked) = &asked {
            self.findings.record(check_reply(&self.fleet, &mut self.tally, at, asked, reply), &self.fleet);
        }
    }

    fn acknowledged(&mut self, at: Time, ticket: u64, asked: &AskedWrite, heads: &[Hash], changed: bool) {
        let write = self.fleet.writes[asked.planned].clone();
        let name = self.fleet.layout.name(write.document);
        self.findings.record(
            self.checks.revocations.check_write_base(&self.fleet, write.node, asked.at, name.as_str(), heads),
            &self.fleet,
        );
        let is_retry = self.checks.clients.acknowledged_heads(write.number).is_some();
        self.findings.record(self.checks.clients.note_reply(&self.fleet, &write, heads), &self.fleet);
        if is_retry || !changed {
            return;
        }
        self.checks.acknowledgements.note_acknowledged(at, write.node, name, heads);
        if !self.checks.forks.note_if_cut(&self.fleet, &write, heads) {
            self.checks.clients.note_written(&self.fleet, write.node, &write, heads);
            self.checks.probes.confirm(&mut self.fleet, (write.node, ticket), write.number, name, heads);
            self.findings
                .record(check_own_write(&mut self.fleet, at, write.node, name.as_str(), heads), &self.fleet);
        }
    }
}
