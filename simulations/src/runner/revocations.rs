//! Runs a scenario's `[[revoke]]` events and checks property 15.
//!
//! The changes that a revocation accepts are determined from its issuer's store, independently of the statement.

use std::collections::BTreeSet;

use starling_crdt::document::{Edit, Json, Pointer};
use starling_crdt::id::StatementId;
use starling_crdt::replica::LocalRequest;
use starling_crdt::store::Table;

use super::run::{Agenda, Run};
use super::workload::PlannedWrite;
use crate::oracle::chunk::Hash;
use crate::properties::Finding;
use crate::properties::authority::{Breach, REVOCATION};
use crate::record::{FaultRecord, FaultSpan};
use crate::world::queue::{SECOND, Time};

pub(super) struct Revocation {
    statement: StatementId,
    at: Time,
    admin: usize,
    member: usize,
    accepted: BTreeSet<(String, Hash)>,
    /// For each node, the time at which it was first seen to hold the statement.
    known: Vec<Option<Time>>,
}

impl Run<'_> {
    pub(super) fn plan_revocations(&mut self) {
        for (event, revoke) in self.extensions.revoke.iter().enumerate() {
            self.oracle.hostile.extend(revoke.member.candidates(self.scenario));
            self.put(revoke.at.0, Agenda::Revoke(event));
        }
    }

    pub(super) fn revoke(&mut self, event: usize) {
        let revoke = &self.extensions.revoke[event];
        let [admin, member] = [&revoke.by, &revoke.member].map(|node| node.candidates(self.scenario)[0]);
        self.inspect_store(admin, None);
        let Some(statement) = self.world.revoke(admin, member) else {
            return self
                .findings
                .undecided
                .push(format!("revoke {event} did not happen: its node was down or refused"));
        };
        let ledger = &self.oracle.ledger;
        let written = ledger.entries().filter(|(_, _, entry)| entry.author == member);
        let written = written.map(|(key, _, entry)| (key.0.clone(), entry.hash));
        let shown = written.filter(|(name, hash)| {
            ledger.holds(admin, name, hash) && !self.is_quarantined(admin, name, *hash)
        });
        let (at, known) = (self.world.now(), vec![None; self.plans.len()]);
        let revocation = Revocation { statement, at, admin, member, accepted: shown.collect(), known };
        self.revocations.push(revocation);
    }

    /// The revocations as actions of the run record. One that stands lasts to the end.
    pub(super) fn revocation_records(&self) -> Vec<FaultRecord> {
        let record = |revocation: &Revocation| {
            let [admin, member] = [revocation.admin, revocation.member].map(|node| &self.plans[node].name);
            let stands = self.sound().into_iter().any(|node| self.is_in_force(node, revocation));
            let (to_us, note) =
                if stands { (self.world.now(), "") } else { (revocation.at, ", not in force") };
            let span = FaultSpan { from_us: revocation.at, to_us, nodes: vec![revocation.member as u32] };
            FaultRecord::action("revoke", format!("revoke {member} at {admin}{note}"), span)
        };
        self.revocations.iter().map(record).collect()
    }

    /// A node that is to be revoked keeps writing, to a field that the workload's checks ignore.
    pub(super) fn write_untrusted(&mut self, write: &PlannedWrite) {
        let is_target = self
            .extensions
            .revoke
            .iter()
            .any(|revoke| revoke.member.candidates(self.scenario) == [write.node]);
        if is_target
            && let LocalRequest::Write(mut request) =
                write.request(self.founding.space, self.scenario.workload.value.0)
        {
            let pointer = Pointer::root().child("map").child("untrusted");
            request.edit = Edit::Set { pointer, value: Json::String(write.number.to_string()) };
            self.world.submit(write.node, LocalRequest::Write(request));
        }
    }

    /// Records which nodes currently hold each revocation.
    pub(super) fn note_informed(&mut self) {
        for revocation in &mut self.revocations {
            let key = self.oracle.space_index().statement(revocation.statement);
            for (node, known) in revocation.known.iter_mut().enumerate() {
                if let Some(Ok(row)) =
                    self.world.node(node).reader().map(|reader| reader.store().value(Table::Statements, &key))
                {
                    *known = row.map(|_| known.unwrap_or(self.world.now()));
                }
            }
        }
    }

    /// Checks that a write does not build on a change excluded by a revocation that its node knew. Direct dependencies
    /// suffice: they were the heads, and such a change must never be a head.
    pub(super) fn check_write_base(&mut self, node: usize, asked_at: Time, document: &str, heads: &[Hash]) {
        let written = heads.iter().filter_map(|head| self.oracle.ledger.change(document, head));
        let base: Vec<Hash> = written
            .filter(|(_, _, entry)| entry.born >= asked_at)
            .flat_map(|(_, _, entry)| entry.dependencies.clone())
            .collect();
        let knew = |revocation: &&Revocation| revocation.known[node].is_some_and(|since| since <= asked_at);
        let known: Vec<_> = self.revocations.iter().filter(knew).collect();
        let breached = known.iter().find(|revocation| {
            self.has_late(revocation, document, &base) && self.is_in_force(node, revocation)
        });
        let finding =
            breached.map(|revocation| Breach::BuiltOnLate.at(node, revocation.member).in_document(document));
        self.findings.count_checks(REVOCATION, known.len() as u64);
        finding.into_iter().for_each(|finding| self.find(finding));
    }

    pub(super) fn check_revocations(&mut self) {
        self.note_informed();
        let nodes: Vec<usize> = self.sound().into_iter().filter(|node| *node < self.plans.len()).collect();
        let mut findings = Vec::new();
        for revocation in &self.revocations {
            let known = nodes.iter().map(|node| revocation.known[*node]);
            if known.clone().all(|since| since.is_none()) {
                self.findings.undecided.push("a revocation reached no honest node".to_owned());
                continue;
            }
            let everywhere = known.map(|since| since.unwrap_or(Time::MAX)).max().unwrap_or(Time::MAX);
            findings.extend(nodes.iter().filter_map(|node| self.breach(*node, revocation, everywhere)));
            self.findings.count_checks(REVOCATION, nodes.len() as u64);
        }
        findings.into_iter().for_each(|finding| self.find(finding));
    }

    fn breach(&self, node: usize, revocation: &Revocation, known_everywhere: Time) -> Option<Finding> {
        let (ledger, member) = (&self.oracle.ledger, revocation.member);
        if revocation.known[node].is_none() {
            return Some(Breach::Uninformed.at(node, member));
        }
        let late = ledger
            .holdings()
            .get(node)?
            .heads
            .iter()
            .find(|(name, heads)| self.has_late(revocation, name, heads));
        let accepted_by_all = |change: &&(String, Hash)| {
            self.revocations.iter().all(|other| other.member != member || other.accepted.contains(*change))
        };
        let dropped = revocation
            .accepted
            .iter()
            .filter(accepted_by_all)
            .find(|(name, hash)| self.is_quarantined(node, name, *hash));
        let leaked = ledger.entries().find(|(key, _, entry)| {
            entry.author == node
                && entry.born > known_everywhere.saturating_add(SECOND)
                && ledger.holds(member, &key.0, &entry.hash)
        });
        let (breach, document) = (late.map(|(name, _)| (Breach::ShowsLate, name)))
            .or(dropped.map(|(name, _)| (Breach::DroppedAccepted, name)))
            .or(leaked.map(|(key, ..)| (Breach::Leaked, &key.0)))?;
        self.is_in_force(node, revocation).then(|| breach.at(node, member).in_document(document))
    }

    fn has_late(&self, revocation: &Revocation, document: &str, changes: &[Hash]) -> bool {
        let mut changes = changes.iter().filter_map(|hash| self.oracle.ledger.change(document, hash));
        changes.any(|(key, _, entry)| {
            entry.author == revocation.member && !revocation.accepted.contains(&(key.0.clone(), entry.hash))
        })
    }

    /// Returns false if another revocation has overridden this one. The charter model checks those rules.
    fn is_in_force(&self, node: usize, revocation: &Revocation) -> bool {
        self.world.charter(node).is_some_and(|charter| charter.stands(revocation.statement))
    }
}
