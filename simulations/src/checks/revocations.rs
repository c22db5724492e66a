//! Checks that no node builds on changes that it knows are revoked.
//!
//! The changes that a revocation accepts are determined from its issuer's store, independently of the statement. The
//! revoked member's other changes are *late*.

use std::collections::BTreeSet;

use starling_crdt::base::id::StatementId;
use starling_crdt::replica::Prune;
use starling_crdt::store::Table;

use super::findings::Checked;
use super::fleet::Fleet;
use super::oracle::archive::Change;
use super::oracle::chunk::Hash;
use super::properties::authority::Breach;
use super::properties::exceptions::Exception;
use super::properties::{Finding, Property};
use crate::record::{FaultRecord, FaultSpan};
use crate::scenario::layout::SHARED;
use crate::world::queue::{SECOND, Time};

/// Time in which a node fetches another keeper's baseline, and then waits for a rival to it.
const RIVAL_WAIT: Time = 20 * SECOND;

/// The revocations that were issued, one for each space.
#[derive(Default)]
pub(crate) struct Revocations {
    all: Vec<Revocation>,
}

struct Revocation {
    space: usize,
    statement: StatementId,
    at: Time,
    admin: usize,
    member: usize,
    accepted: BTreeSet<(String, Hash)>,
    /// The admin's baseline.
    baseline: Option<Prune>,
    /// For each node, the time at which it was first seen to hold the statement.
    known: Vec<Option<Time>>,
}

impl Revocations {
    pub(crate) fn has_revocations(&self) -> bool {
        !self.all.is_empty()
    }

    /// Records a revocation that has just been issued, with the changes that its issuer shows.
    pub(crate) fn revoked(
        &mut self,
        fleet: &Fleet<'_>,
        space: usize,
        statement: StatementId,
        admin: usize,
        member: usize,
    ) {
        let written = written_by(fleet, member, space).into_iter().map(|(name, hash, _)| (name, hash));
        let shown = written.filter(|(name, hash)| {
            has_had(fleet, admin, name, hash) && !fleet.is_quarantined(admin, name, *hash)
        });
        let at = fleet.world.now();
        let known = vec![None; fleet.plans.len()];
        let baseline = baseline(fleet, admin, space);
        let accepted = shown.collect();
        self.all.push(Revocation { space, statement, at, admin, member, accepted, baseline, known });
    }

    /// The revocations as actions of the run record. One that stands lasts to the end.
    pub(crate) fn revocation_records(&self, fleet: &Fleet<'_>) -> Vec<FaultRecord> {
        let record = |revocation: &Revocation| {
            let [admin, member] = [revocation.admin, revocation.member].map(|node| &fleet.plans[node].name);
            let stands = fleet.honest_running().into_iter().any(|node| is_in_force(fleet, node, revocation));
            let (to_us, note) =
                if stands { (fleet.world.now(), "") } else { (revocation.at, ", not in force") };
            let span = FaultSpan { from_us: revocation.at, to_us, nodes: vec![revocation.member as u32] };
            FaultRecord::action("revoke", format!("revoke {member} at {admin}{note}"), span)
        };
        self.all.iter().filter(|revocation| revocation.space == SHARED).map(record).collect()
    }

    /// Returns true if a change's author was revoked by a node that lacked the change.
    pub(crate) fn is_late(&self, change: &Change) -> bool {
        self.all.iter().any(|Revocation { member, admin, at, .. }| {
            *member == change.author && change.held.get(admin).is_none_or(|since| since > at)
        })
    }

    /// The members of the shared space whose revocations a node holds.
    pub(crate) fn known_as_revoked(&self, fleet: &Fleet<'_>, node: usize) -> BTreeSet<usize> {
        let known = self.all.iter().filter(|it| fleet.has_statement(node, it.statement) == Some(true));
        known.map(|revocation| revocation.member).collect()
    }

    /// Records which nodes currently hold each revocation.
    pub(crate) fn note_informed(&mut self, fleet: &Fleet<'_>) {
        for revocation in &mut self.all {
            for &node in fleet.layout.spaces[revocation.space].members.keys() {
                let Some(store) = fleet.world.node(node).reader().map(|reader| reader.store()) else {
                    continue;
                };
                let key =
                    fleet.oracle.index_of_space(store, revocation.space).statement(revocation.statement);
                if let Ok(row) = store.value(Table::Statements, &key) {
                    let known = &mut revocation.known[node];
                    *known = row.map(|_| known.unwrap_or(fleet.world.now()));
                }
            }
        }
    }

    /// Checks that a write does not build on a change excluded by a revocation that its node knew. Direct dependencies
    /// suffice: they were the heads, and such a change must never be a head.
    pub(crate) fn check_write_base(
        &self,
        fleet: &Fleet<'_>,
        node: usize,
        asked_at: Time,
        document: &str,
        heads: &[Hash],
    ) -> Checked {
        let mut checked = Checked::default();
        let written = heads.iter().filter_map(|head| origin(fleet, document, head));
        let base =
            Vec::from_iter(written.filter(|(_, born, _)| *born >= asked_at).flat_map(|(.., below)| below));
        let space = fleet.layout.space_of(document);
        let knew = |revocation: &&Revocation| {
            let applies =
                |since| since <= asked_at && !awaits_baseline(fleet, node, revocation, asked_at - since);
            revocation.space == space && revocation.known[node].is_some_and(applies)
        };
        let known: Vec<_> = self.all.iter().filter(knew).collect();
        let breached = known.iter().find(|revocation| {
            has_late(fleet, revocation, document, &base) && is_in_force(fleet, node, revocation)
        });
        let finding =
            breached.map(|revocation| Breach::BuiltOnLate.at(node, revocation.member).in_document(document));
        checked.count_checks(Property::Revocation, known.len() as u64);
        finding.into_iter().for_each(|finding| checked.report(finding));
        checked
    }

    pub(crate) fn check_revocations(&mut self, fleet: &Fleet<'_>) -> Checked {
        let mut checked = Checked::default();
        self.note_informed(fleet);
        let nodes: Vec<usize> =
            fleet.honest_running().into_iter().filter(|node| *node < fleet.plans.len()).collect();
        let mut findings = Vec::new();
        for revocation in &self.all {
            let nodes = fleet.members_among(revocation.space, &nodes);
            let known = nodes.iter().map(|node| revocation.known[*node]);
            if known.clone().all(|since| since.is_none()) {
                checked.undecided.push("a revocation reached no honest node".to_owned());
                continue;
            }
            let everywhere = known.map(|since| since.unwrap_or(Time::MAX)).max().unwrap_or(Time::MAX);
            findings
                .extend(nodes.iter().filter_map(|node| self.breach(fleet, *node, revocation, everywhere)));
            checked.count_checks(Property::Revocation, nodes.len() as u64);
        }
        findings.into_iter().for_each(|finding| checked.report(finding));
        checked
    }

    /// Finds a node's first violation at the end of the run: it lacks the revocation, has a late change as a head,
    /// hides an accepted change, or the revoked member holds a change that it made after all nodes knew.
    fn breach(
        &self,
        fleet: &Fleet<'_>,
        node: usize,
        revocation: &Revocation,
        known_everywhere: Time,
    ) -> Option<Finding> {
        let ledger = &fleet.oracle.ledger;
        let member = revocation.member;
        if revocation.known[node].is_none() {
            return Some(Breach::Uninformed.at(node, member));
        }
        let late = ledger
            .holdings()
            .get(node)?
            .heads
            .iter()
            .find(|(name, heads)| has_late(fleet, revocation, name, heads));
        let accepted_by_all = |change: &&(String, Hash)| {
            let mut rivals =
                self.all.iter().filter(|other| (other.space, other.member) == (revocation.space, member));
            rivals.all(|other| other.accepted.contains(*change))
        };
        let dropped = revocation
            .accepted
            .iter()
            .filter(accepted_by_all)
            .find(|(name, hash)| fleet.is_quarantined(node, name, *hash));
        let leaked = written_by(fleet, node, revocation.space).into_iter().find(|(name, hash, born)| {
            *born > known_everywhere.saturating_add(SECOND) && has_had(fleet, member, name, hash)
        });
        let (breach, document) = (late.map(|(name, _)| (Breach::ShowsLate, name)))
            .or(dropped.map(|(name, _)| (Breach::DroppedAccepted, name)))
            .or(leaked.as_ref().map(|(name, ..)| (Breach::Leaked, name)))?;
        is_in_force(fleet, node, revocation).then(|| breach.at(node, member).in_document(document))
    }
}

/// A node's changes in a space, each with its document and time. Only the archives have those that were pruned.
fn written_by(fleet: &Fleet<'_>, author: usize, space: usize) -> Vec<(String, Hash, Time)> {
    let stored = fleet
        .oracle
        .ledger
        .entries()
        .filter(|(.., entry)| entry.author == author && !fleet.retention.is_on());
    let stored = stored.map(|(key, _, entry)| (key.0.clone(), entry.hash, entry.born));
    let archived = fleet.retention.archives().flat_map(|(name, archive)| {
        let own = archive.changes.iter().filter(|change| change.author == author && change.born > 0);
        own.map(|change| (name.to_string(), change.hash, change.born))
    });
    stored.chain(archived).filter(|(name, ..)| fleet.layout.space_of(name) == space).collect()
}

fn has_had(fleet: &Fleet<'_>, node: usize, document: &str, hash: &Hash) -> bool {
    match fleet.retention.archive(document) {
        Some(archive) => archive.change(hash).is_some_and(|change| change.held.contains_key(&node)),
        None => fleet.oracle.ledger.holds(node, document, hash),
    }
}

/// The author, time and dependencies of a change.
fn origin(fleet: &Fleet<'_>, document: &str, hash: &Hash) -> Option<(usize, Time, Vec<Hash>)> {
    let Some(archive) = fleet.retention.archive(document) else {
        let (.., entry) = fleet.oracle.ledger.change(document, hash)?;
        return Some((entry.author, entry.born, entry.dependencies.clone()));
    };
    let change = archive.change(hash).filter(|change| change.born > 0)?;
    Some((
        change.author,
        change.born,
        change.dependencies.iter().map(|below| archive.changes[*below].hash).collect(),
    ))
}

fn baseline(fleet: &Fleet<'_>, node: usize, space: usize) -> Option<Prune> {
    fleet.retention.installed.get(&(node, fleet.spaces[space].id)).copied()
}

/// Returns true if a node lacks the revoking node's baseline, or has only just got another keeper's in its place.
fn awaits_baseline(fleet: &Fleet<'_>, node: usize, revocation: &Revocation, known_for: Time) -> bool {
    let needed = revocation.baseline.filter(|_| fleet.exceptions.has(Exception::DelayedRemoval));
    needed.is_some_and(|needed| {
        baseline(fleet, node, revocation.space).is_none_or(|held| {
            held.height < needed.height || (held.keeper != needed.keeper && known_for < RIVAL_WAIT)
        })
    })
}

fn has_late(fleet: &Fleet<'_>, revocation: &Revocation, document: &str, changes: &[Hash]) -> bool {
    let is_pruned = |hash: &Hash| {
        fleet.retention.archive(document).and_then(|archive| archive.change(hash)?.is_pruned_unaware)
            == Some(true)
    };
    let is_late = |hash: &Hash| {
        origin(fleet, document, hash).is_some_and(|(author, ..)| author == revocation.member)
            && !revocation.accepted.contains(&(document.to_owned(), *hash))
            && !(fleet.exceptions.has(Exception::PrunedLateChange) && is_pruned(hash))
    };
    fleet.layout.space_of(document) == revocation.space && changes.iter().any(is_late)
}

/// Returns false if another revocation has overridden this one. The charter model checks those rules.
fn is_in_force(fleet: &Fleet<'_>, node: usize, revocation: &Revocation) -> bool {
    fleet
        .world
        .charter(fleet.spaces[revocation.space].id, node)
        .is_some_and(|charter| charter.stands(revocation.statement))
}
