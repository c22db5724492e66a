//! Runs a scenario's `[[revoke]]` events, and checks property 15: no node builds on changes that it knows are revoked.
//!
//! The changes that a revocation accepts are determined from its issuer's store, independently of the statement.
//!
//! A change is *late* if the revoked member made it and the revocation does not accept it. *Sound* nodes are honest and
//! running. The keys of the oracle's ledger are (document, actor) pairs.

use std::collections::BTreeSet;

use starling_crdt::base::id::StatementId;
use starling_crdt::document::{Edit, Json, Pointer};
use starling_crdt::replica::{LocalRequest, Prune};
use starling_crdt::store::Table;

use super::freshness::Guarded;
use super::run::{Agenda, Run};
use crate::checks::oracle::archive::Change;
use crate::checks::oracle::chunk::Hash;
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::checks::properties::authority::Breach;
use crate::checks::properties::exceptions::Exception;
use crate::record::{FaultRecord, FaultSpan};
use crate::scenario::layout::SHARED;
use crate::world::queue::{SECOND, Time};
use crate::world::workload::PlannedWrite;

/// Time in which a node fetches another keeper's baseline, and then waits for a rival to it.
const RIVAL_WAIT: Time = 20 * SECOND;

pub(super) struct Revocation {
    space: usize,
    statement: StatementId,
    at: Time,
    pub(super) admin: usize,
    member: usize,
    accepted: BTreeSet<(String, Hash)>,
    /// The admin's baseline.
    baseline: Option<Prune>,
    /// For each node, the time at which it was first seen to hold the statement.
    known: Vec<Option<Time>>,
}

impl Run<'_> {
    pub(super) fn plan_revocations(&mut self) {
        for (event, revoke) in self.scenario.revoke.iter().enumerate() {
            // Counting the member as hostile exempts it from the checks of honest nodes.
            self.oracle.hostile.extend(revoke.member.candidates(self.scenario));
            self.put(revoke.at.0, Agenda::Guarded(Guarded::Revoke(event)));
        }
    }

    /// Revokes a member in every space that it shares with the admin.
    pub(super) fn revoke(&mut self, event: usize) {
        let revoke = &self.scenario.revoke[event];
        let [admin, member] = [&revoke.by, &revoke.member].map(|node| node.candidates(self.scenario)[0]);
        self.inspect_store(admin, None);
        let ledger = &self.oracle.ledger;
        let spaces: Vec<usize> =
            ledger.spaces_of(member).filter(|space| ledger.is_member(admin, *space)).collect();
        for space in spaces {
            let Some(revocation) = self.revoke_in(space, admin, member) else {
                let words = format!(
                    "revoke {} did not happen: its node was down or no admin, or the member had not joined yet",
                    event + 1
                );
                return self.findings.undecided.push(words);
            };
            self.revocations.push(revocation);
        }
    }

    fn revoke_in(&mut self, space: usize, admin: usize, member: usize) -> Option<Revocation> {
        let statement = self.world.revoke(self.spaces[space].id, admin, member)?;
        let written = self.written_by(member, space).into_iter().map(|(name, hash, _)| (name, hash));
        let shown = written.filter(|(name, hash)| {
            self.has_had(admin, name, hash) && !self.is_quarantined(admin, name, *hash)
        });
        let at = self.world.now();
        let known = vec![None; self.plans.len()];
        let baseline = self.baseline(admin, space);
        Some(Revocation { space, statement, at, admin, member, accepted: shown.collect(), baseline, known })
    }

    /// A node's changes in a space, each with its document and time. Only the archives have those that were pruned.
    fn written_by(&self, author: usize, space: usize) -> Vec<(String, Hash, Time)> {
        let stored = self
            .oracle
            .ledger
            .entries()
            .filter(|(.., entry)| entry.author == author && !self.retention.is_on());
        let stored = stored.map(|(key, _, entry)| (key.0.clone(), entry.hash, entry.born));
        let archived = self.retention.archives().flat_map(|(name, archive)| {
            let own = archive.changes.iter().filter(|change| change.author == author && change.born > 0);
            own.map(|change| (name.to_string(), change.hash, change.born))
        });
        stored.chain(archived).filter(|(name, ..)| self.layout.space_of(name) == space).collect()
    }

    fn has_had(&self, node: usize, document: &str, hash: &Hash) -> bool {
        match self.retention.archive(document) {
            Some(archive) => archive.change(hash).is_some_and(|change| change.held.contains_key(&node)),
            None => self.oracle.ledger.holds(node, document, hash),
        }
    }

    /// The author, time and dependencies of a change.
    fn origin(&self, document: &str, hash: &Hash) -> Option<(usize, Time, Vec<Hash>)> {
        let Some(archive) = self.retention.archive(document) else {
            let (.., entry) = self.oracle.ledger.change(document, hash)?;
            return Some((entry.author, entry.born, entry.dependencies.clone()));
        };
        let change = archive.change(hash).filter(|change| change.born > 0)?;
        Some((
            change.author,
            change.born,
            change.dependencies.iter().map(|below| archive.changes[*below].hash).collect(),
        ))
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
        self.revocations.iter().filter(|revocation| revocation.space == SHARED).map(record).collect()
    }

    /// Returns true if a change's author was revoked by a node that lacked the change.
    pub(super) fn is_late(&self, change: &Change) -> bool {
        self.revocations.iter().any(|Revocation { member, admin, at, .. }| {
            *member == change.author && change.held.get(admin).is_none_or(|since| since > at)
        })
    }

    pub(super) fn is_to_be_revoked(&self, node: usize) -> bool {
        self.scenario.revoke.iter().any(|revoke| revoke.member.candidates(self.scenario) == [node])
    }

    /// A node that is to be revoked keeps writing, to a field that the workload's checks ignore.
    pub(super) fn write_untrusted(&mut self, write: &PlannedWrite) {
        if self.is_to_be_revoked(write.node)
            && let LocalRequest::Write(mut request) = self.request(write)
        {
            let pointer = Pointer::root().child("map").child("untrusted");
            request.writes[0].outline.edit =
                Edit::Set { pointer, value: Json::String(write.number.to_string()) };
            let ticket = self.world.submit(write.node, LocalRequest::Write(request));
            self.clients
                .untrusted
                .extend(ticket.filter(|_| !write.repeats).map(|ticket| (ticket, write.document)));
        }
    }

    /// The members of the shared space whose revocations a node holds.
    pub(super) fn known_as_revoked(&self, node: usize) -> BTreeSet<usize> {
        let known = self.revocations.iter().filter(|it| self.has_statement(node, it.statement) == Some(true));
        known.map(|revocation| revocation.member).collect()
    }

    /// Records which nodes currently hold each revocation.
    pub(super) fn note_informed(&mut self) {
        for revocation in &mut self.revocations {
            for &node in self.layout.spaces[revocation.space].members.keys() {
                let Some(store) = self.world.node(node).reader().map(|reader| reader.store()) else {
                    continue;
                };
                let key = self.oracle.index_of_space(store, revocation.space).statement(revocation.statement);
                if let Ok(row) = store.value(Table::Statements, &key) {
                    let known = &mut revocation.known[node];
                    *known = row.map(|_| known.unwrap_or(self.world.now()));
                }
            }
        }
    }

    fn baseline(&self, node: usize, space: usize) -> Option<Prune> {
        self.retention.installed.get(&(node, self.spaces[space].id)).copied()
    }

    /// Returns true if a node lacks the revoking node's baseline, or has only just got another keeper's in its place.
    fn awaits_baseline(&self, node: usize, revocation: &Revocation, known_for: Time) -> bool {
        let needed = revocation.baseline.filter(|_| self.exceptions.has(Exception::DelayedRemoval));
        needed.is_some_and(|needed| {
            self.baseline(node, revocation.space).is_none_or(|held| {
                held.height < needed.height || (held.keeper != needed.keeper && known_for < RIVAL_WAIT)
            })
        })
    }

    /// Checks that a write does not build on a change excluded by a revocation that its node knew. Direct dependencies
    /// suffice: they were the heads, and such a change must never be a head.
    pub(super) fn check_write_base(&mut self, node: usize, asked_at: Time, document: &str, heads: &[Hash]) {
        let written = heads.iter().filter_map(|head| self.origin(document, head));
        let base =
            Vec::from_iter(written.filter(|(_, born, _)| *born >= asked_at).flat_map(|(.., below)| below));
        let space = self.layout.space_of(document);
        let knew = |revocation: &&Revocation| {
            let applies =
                |since| since <= asked_at && !self.awaits_baseline(node, revocation, asked_at - since);
            revocation.space == space && revocation.known[node].is_some_and(applies)
        };
        let known: Vec<_> = self.revocations.iter().filter(knew).collect();
        let breached = known.iter().find(|revocation| {
            self.has_late(revocation, document, &base) && self.is_in_force(node, revocation)
        });
        let finding =
            breached.map(|revocation| Breach::BuiltOnLate.at(node, revocation.member).in_document(document));
        self.findings.count_checks(Property::Revocation, known.len() as u64);
        finding.into_iter().for_each(|finding| self.find(finding));
    }

    pub(super) fn check_revocations(&mut self) {
        self.note_informed();
        let nodes: Vec<usize> = self.sound().into_iter().filter(|node| *node < self.plans.len()).collect();
        let mut findings = Vec::new();
        for revocation in &self.revocations {
            let nodes = self.members_among(revocation.space, &nodes);
            let known = nodes.iter().map(|node| revocation.known[*node]);
            if known.clone().all(|since| since.is_none()) {
                self.findings.undecided.push("a revocation reached no honest node".to_owned());
                continue;
            }
            let everywhere = known.map(|since| since.unwrap_or(Time::MAX)).max().unwrap_or(Time::MAX);
            findings.extend(nodes.iter().filter_map(|node| self.breach(*node, revocation, everywhere)));
            self.findings.count_checks(Property::Revocation, nodes.len() as u64);
        }
        findings.into_iter().for_each(|finding| self.find(finding));
    }

    /// Finds a node's first violation at the end of the run: it lacks the revocation, has a late change as a head,
    /// hides an accepted change, or the revoked member holds a change that it made after all nodes knew.
    fn breach(&self, node: usize, revocation: &Revocation, known_everywhere: Time) -> Option<Finding> {
        let ledger = &self.oracle.ledger;
        let member = revocation.member;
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
            let mut rivals = self
                .revocations
                .iter()
                .filter(|other| (other.space, other.member) == (revocation.space, member));
            rivals.all(|other| other.accepted.contains(*change))
        };
        let dropped = revocation
            .accepted
            .iter()
            .filter(accepted_by_all)
            .find(|(name, hash)| self.is_quarantined(node, name, *hash));
        let leaked = self.written_by(node, revocation.space).into_iter().find(|(name, hash, born)| {
            *born > known_everywhere.saturating_add(SECOND) && self.has_had(member, name, hash)
        });
        let (breach, document) = (late.map(|(name, _)| (Breach::ShowsLate, name)))
            .or(dropped.map(|(name, _)| (Breach::DroppedAccepted, name)))
            .or(leaked.as_ref().map(|(name, ..)| (Breach::Leaked, name)))?;
        self.is_in_force(node, revocation).then(|| breach.at(node, member).in_document(document))
    }

    fn has_late(&self, revocation: &Revocation, document: &str, changes: &[Hash]) -> bool {
        let is_pruned = |hash: &Hash| {
            self.retention.archive(document).and_then(|archive| archive.change(hash)?.is_pruned_unaware)
                == Some(true)
        };
        let is_late = |hash: &Hash| {
            self.origin(document, hash).is_some_and(|(author, ..)| author == revocation.member)
                && !revocation.accepted.contains(&(document.to_owned(), *hash))
                && !(self.exceptions.has(Exception::PrunedLateChange) && is_pruned(hash))
        };
        self.layout.space_of(document) == revocation.space && changes.iter().any(is_late)
    }

    /// Returns false if another revocation has overridden this one. The charter model checks those rules.
    fn is_in_force(&self, node: usize, revocation: &Revocation) -> bool {
        self.world
            .charter(self.spaces[revocation.space].id, node)
            .is_some_and(|charter| charter.stands(revocation.statement))
    }
}
