//! The fleet-wide invariant checks of a simulated run: sweeps and final checks.
//!
//! A *sweep* inspects the store and documents of every running honest node. One runs at the final heal, when all faults
//! end, and one at the end of the run.
//!
//! Checks are counted under the numbers of the invariants. *Sound* nodes are honest and running. A node is *harmed*
//! while a disk or process fault keeps it from serving, and *bare* while it lacks initial documents after losing its
//! disk. A *run* in the oracle's ledger is one actor's changes to one document, keyed by (document, actor), and its
//! *tip* is the last (sequence number, hash). *Further* spaces are those besides the one that all nodes share.

use std::collections::BTreeMap;

use starling_crdt::store::Table;
use starling_crdt::view::Reader;
use starling_crdt::view::ValueRow;

use super::act::StagedFault;
use super::run::Run;
use crate::checks::oracle::ledger::RunKey;
use crate::checks::oracle::{self, chunk};
use crate::checks::properties::Property;
use crate::checks::properties::{
    self, Finding, availability, bounds, durability, integrity, isolation, quiescence,
};
use crate::scenario::FaultKind;
use crate::world::queue::Time;

/// The point in a run at which a sweep happens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Occasion {
    /// All faults have ended, but nodes may still differ.
    Heal,
    /// The end of the run.
    End,
}

/// Measurements taken at the final heal.
#[derive(Clone, Copy)]
pub(super) struct HealNoted {
    at: Time,
    bytes: u64,
    lacking: u64,
}

impl Run<'_> {
    /// Checks the store and documents of every running honest node.
    pub(super) fn sweep_all(&mut self, occasion: Occasion) {
        if self.retention.is_on() {
            return if occasion == Occasion::End {
                self.check_retention()
            };
        }
        for node in self.sound() {
            // Pick up commits whose effects have not been released, and so not observed, yet.
            self.inspect_store(node, None);
            self.recount_missing();
        }
        for node in self.sound() {
            self.sweep_store(node);
            self.disk_bounded(node);
        }
        self.read_all(occasion);
        self.check_separation();
    }

    /// Checks one node's store for integrity, causal closure and valid signatures.
    pub(super) fn sweep_store(&mut self, node: usize) {
        if !self.is_honest(node) {
            return;
        }
        let Some(reader) = self.world.node(node).reader() else { return };
        let store = reader.store();
        let mut findings = Vec::new();
        let tips =
            self.oracle.ledger.holdings().get(node).map(|holding| holding.tips.clone()).unwrap_or_default();
        let mut by_document: BTreeMap<String, Vec<chunk::Change>> = BTreeMap::new();
        for (key, tip) in &tips {
            let stored = self.oracle.stored(store, key, 0);
            if let Ok(changes) = &stored {
                let admitted = changes.iter().filter(|change| change.seq <= tip.0).cloned();
                by_document.entry(key.0.clone()).or_default().extend(admitted);
            }
            let stored =
                stored.map(|changes| changes.iter().map(|change| (change.seq, change.hash)).collect());
            let row = integrity::Row { node, document: key.0.clone(), tip: *tip, stored };
            // Bit rot is expected to corrupt rows. The only requirement is that they are never shown.
            if !self.has_bit_rot(node) {
                findings.extend(integrity::check(&row));
            }
            findings.extend(self.unsigned(node, store, key));
        }
        for (document, changes) in &by_document {
            if !self.has_bit_rot(node) {
                findings.extend(properties::closure::check(node, document, changes));
                findings.extend(self.wrong_value_row(node, reader, document));
            }
        }
        for property in [Property::CausalClosure, Property::Authenticity, Property::StoreIntegrity] {
            self.count_check(property);
        }
        for finding in findings {
            self.find(finding);
        }
    }

    fn wrong_value_row(&self, node: usize, reader: &Reader, document: &str) -> Option<Finding> {
        let name = document.parse().ok()?;
        let record = reader.document(self.space_id(document), &name).ok()?;
        let index = self.oracle.index_of(reader.store(), document);
        (ValueRow::is_wrong(reader.store(), index, &name, &record) && !self.is_harmed(node)).then(|| {
            Finding::at(
                Property::StoreIntegrity,
                node,
                "its stored value differs from its history".to_owned(),
            )
            .in_document(document)
        })
    }

    /// Runs the end-of-run checks.
    pub(super) fn check_end(&mut self) {
        self.exclude_stranded();
        self.check_ready();
        self.sweep_all(Occasion::End);
        let sound = self.sound();
        let missing: Vec<(usize, u64)> = sound.iter().map(|node| (*node, self.unexcused(*node))).collect();
        let states = self.oracle.ledger.states(sound.iter().copied());
        let all: u64 = missing.iter().map(|(_, missing)| missing).sum();
        let within = self.world.now() - self.healed.unwrap_or(0);
        self.count_check(Property::Liveness);
        let down = (0..self.world.nodes().len()).filter(|node| self.is_honest(*node));
        let down = down.filter(|node| !self.world.node(*node).runs()).collect();
        let settled = properties::liveness::Settled { missing, down, states, within };
        for finding in properties::liveness::check(&settled) {
            self.find(finding);
        }
        self.check_revocations();
        self.check_forks();
        self.check_commands();
        self.isolated(all);
        self.fates(&sound);
        self.answers();
        self.check_races();
        self.sound().into_iter().for_each(|node| self.check_transfers(node));
        self.idle(sound.len() as u64);
        self.storm(&sound);
        self.count_check(Property::NoPanic);
        let requested = self
            .faults
            .iter()
            .zip(0..)
            .filter(|(fault, index)| !fault.drawn && !self.scenario.is_optional(*index));
        let requested: Vec<(&str, u64)> =
            requested.map(|(fault, _)| (fault.kind.name(), fault.fired)).collect();
        self.findings.count_checks(Property::FaultsFired, (requested.len() + self.acts.len()) as u64);
        let mut never = properties::firing::check(requested);
        let behaved =
            self.plans.iter().enumerate().filter(|(_, plan)| plan.group.behaviour.hostility().is_some());
        let behaved =
            behaved.map(|(node, plan)| (plan.name.as_str(), self.acts.get(&node).copied().unwrap_or(0)));
        never.extend(properties::firing::check_behaviours(behaved));
        self.findings.undecided.extend(never);
        if self.world.unseen() > 0 {
            self.findings.undecided.push(format!(
                "{} events went unchecked because the observation buffer was full",
                self.world.unseen()
            ));
        }
        if sound.is_empty() {
            self.findings.undecided.push("no honest node was left to check".to_owned());
        }
        let mut workloads = self.layout.spaces.iter().map(|space| space.workload(self.scenario));
        if workloads.any(|workload| workload.rate > 0.0) && self.clients.counts.acknowledged == 0 {
            self.findings.undecided.push("no write was acknowledged".to_owned());
        }
    }

    /// Counts the acknowledged writes that a node lacks, excluding those lost with a disk.
    pub(super) fn unexcused(&self, node: usize) -> u64 {
        self.unexcused_before(node, u64::MAX)
    }

    /// Like `unexcused`, but counts only writes acknowledged by `until`.
    pub(super) fn unexcused_before(&self, node: usize, until: u64) -> u64 {
        if self.retention.is_on() {
            return self.unreceived(node, until);
        }
        if self.oracle.ledger.missing(node) == 0 {
            return 0;
        }
        let lacking = self.oracle.ledger.lacking(node);
        lacking.filter(|entry| entry.acknowledged.is_some_and(|at| at <= until) && !entry.excused).count()
            as u64
    }

    /// Checks that no acknowledged write of an honest node is lost (invariant 3).
    fn fates(&mut self, sound: &[usize]) {
        let holdings = self.oracle.ledger.holdings();
        let holds = |node: usize, key: &RunKey, seq: u64| {
            holdings.get(node).and_then(|holding| holding.tips.get(key)).is_some_and(|(held, _)| *held >= seq)
        };
        let mut findings = Vec::new();
        let mut checked = 0;
        for (key, seq, entry) in self.oracle.ledger.entries() {
            let Some(acknowledged) = entry.acknowledged.filter(|_| self.is_honest(entry.author)) else {
                continue;
            };
            checked += 1;
            let holders = sound.iter().filter(|node| holds(**node, key, seq)).count();
            let fate = durability::Fate {
                number: entry.number,
                author: entry.author,
                document: key.0.clone(),
                acknowledged,
                at_author: !self.world.node(entry.author).runs() || holds(entry.author, key, seq),
                holders,
                excused: entry.excused,
            };
            findings.extend(durability::check(&fate));
        }
        self.findings.count_checks(Property::Durability, checked);
        for finding in findings {
            self.find(finding);
        }
    }

    /// Checks the writes that never got a reply (invariant 13). `fair.0` counts the writes to unharmed nodes.
    fn answers(&mut self) {
        let now = self.world.now();
        self.clients.counts.unanswered += self.application.scripts.unanswered();
        let open: Vec<(usize, u64, u64, bool)> = self
            .clients
            .asked
            .values()
            .filter(|asked| !asked.answered)
            .map(|asked| (asked.node, asked.at, asked.starts, asked.fair))
            .collect();
        for (node, at, starts, fair) in open {
            self.clients.counts.unanswered += 1;
            let harmed = self.world.node(node).starts != starts || self.is_harmed(node);
            self.clients.fair.0 += u64::from(fair && !harmed);
            let fared = availability::Fared { node, took: now - at, refused: None, harmed };
            if let Some(found) = availability::check(&fared) {
                self.find(found);
            }
        }
    }

    /// Checks that hostile nodes blocked no honest write, and that no honest node was penalised.
    fn isolated(&mut self, missing: u64) {
        self.count_check(Property::Isolation);
        let harm = !self.oracle.hostile.is_empty();
        let honest = |node: usize| self.is_honest(node) && !self.has_bit_rot(node);
        let charged = self.offences.iter().filter(|((by, of), _)| honest(*by) && honest(*of));
        let charged = charged.map(|((by, of), times)| (*of, *by, *times)).collect();
        for finding in isolation::check(&isolation::Despite { harm, missing, charged }) {
            self.find(finding);
        }
    }

    /// Checks that honest writes keep arriving while hostile peers are the only fault.
    pub(super) fn progress(&mut self) {
        let now = self.world.now();
        let disturbs =
            |fault: &StagedFault| !matches!(fault.kind, FaultKind::Hostile { .. }) && fault.is_active_at(now);
        let staged = self.bands.iter().any(|band| band.to_us >= now);
        if staged || self.faults.iter().any(disturbs) || !self.harmed_now().is_empty() {
            self.disturbed = now;
        }
        let misbehaves = self.world.nodes().iter().any(|node| node.hostile.is_some());
        let Some(until) = now.checked_sub(isolation::ARRIVES_WITHIN).filter(|until| *until >= self.disturbed)
        else {
            return;
        };
        if !misbehaves {
            return;
        }
        self.count_check(Property::Isolation);
        for node in self.sound() {
            let progress = isolation::Progress { node, overdue: self.unexcused_before(node, until) };
            if let Some(found) = isolation::check_progress(&progress) {
                self.find(found);
            }
        }
    }

    fn harmed_now(&self) -> Vec<usize> {
        self.sound().into_iter().filter(|node| self.is_harmed(*node)).collect()
    }

    /// Records the data that nodes lack at the final heal, as a baseline for the traffic storm check.
    pub(super) fn note_heal(&mut self) {
        let lacking = self.sound().into_iter().flat_map(|node| self.oracle.ledger.lacking(node));
        let initial = self.application.initial_bytes * self.harm.bare.len() as u64;
        let lacking = lacking.map(|entry| entry.bytes).sum::<u64>() + initial;
        self.heal_noted =
            Some(HealNoted { at: self.world.now(), bytes: self.world.traffic().total(), lacking });
    }

    /// Checks that the traffic since the final heal is in proportion to the data that nodes lacked (invariant 14).
    fn storm(&mut self, nodes: &[usize]) {
        // The allowance does not cover baselines.
        let applies = self.oracle.hostile.is_empty() && !self.retention.is_on();
        let Some(noted) = self.heal_noted.filter(|_| applies) else { return };
        self.count_check(Property::Quiescence);
        let after: u64 = self
            .oracle
            .ledger
            .entries()
            .filter(|(_, _, entry)| entry.born > noted.at)
            .map(|(key, _, entry)| {
                entry.bytes * self.members_among(self.layout.space_of(&key.0), nodes).len() as u64
            })
            .sum();
        let ends: usize = nodes.iter().map(|node| self.world.node(*node).connected().count()).sum();
        // A clone and its original keep taking each other's connections, so over time each has all of them.
        let clones = self.world.nodes().len() - self.plans.len();
        let seconds = (self.world.now() - noted.at) / 1_000_000;
        let heal = quiescence::Heal {
            bytes: (self.world.traffic().total() - noted.bytes)
                .saturating_sub(self.further_idle_bytes_max(0) * seconds),
            seconds,
            nodes: nodes.len() as u64,
            lacking: noted.lacking + after,
            pairs: (ends / 2 + clones * (self.plans.len() - 1)) as u64,
        };
        if let Some(found) = quiescence::check_heal(&heal) {
            self.find(found);
        }
    }

    /// Checks that admitted changes account for a node's disk use.
    fn disk_bounded(&mut self, node: usize) {
        let Some(reader) = self.world.node(node).reader() else { return };
        let mut stored = 0;
        for table in Table::ALL {
            let Ok(rows) = oracle::rows(reader.store(), table, &[]) else { return };
            stored += rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
        }
        let further = self.oracle.ledger.spaces_of(node).skip(1).map(|space| &self.layout.spaces[space]);
        let initial =
            further.map(|space| bounds::space_bytes_max(space.members.len(), space.documents().len()));
        let stored = stored.saturating_sub(initial.sum::<u64>() + self.application.initial_bytes);
        let mut disk = bounds::Disk { stored, ..bounds::Disk::default() };
        let Some(holding) = self.oracle.ledger.holdings().get(node) else { return };
        for (key, (held, _)) in &holding.tips {
            let run = self.oracle.ledger.run(key).map_or(&[][..], Vec::as_slice);
            let held = run.iter().take(*held as usize);
            disk.changes += held.len() as u64;
            disk.admitted += held.map(|entry| entry.bytes).sum::<u64>();
        }
        self.count_check(Property::BoundedResources);
        if let Some(found) = bounds::check_disk(node, &disk) {
            self.find(found);
        }
    }

    /// The idle traffic that all further spaces together may add, in bytes per second, after `rested` idle seconds.
    fn further_idle_bytes_max(&self, rested: u64) -> u64 {
        let sizes = self.layout.spaces.iter().skip(1).map(|space| space.members.len() as u64);
        sizes.map(|members| members * quiescence::idle_bytes_max(members, rested)).sum()
    }

    fn idle(&mut self, nodes: u64) {
        let Some((from, bytes)) = self.idle_from else { return };
        let seconds = (self.world.now() - from) / 1_000_000;
        let rests = self.converged.is_some_and(|converged| converged <= from);
        // In the network model, two processes with the same key take over each other's connections indefinitely.
        let twins = self.world.nodes().len() > self.plans.len();
        // A keeper sets a mark in every retention period, and scenarios use periods of seconds.
        let prunes = self.scenario.retention.is_some();
        if seconds < 10 || !rests || twins || prunes || !self.oracle.hostile.is_empty() {
            return;
        }
        self.count_check(Property::Quiescence);
        let rested = self.healed.map_or(0, |healed| from.saturating_sub(healed) / 1_000_000);
        let bytes = (self.world.traffic().total() - bytes)
            .saturating_sub(self.further_idle_bytes_max(rested) * seconds);
        let idle = quiescence::Idle { bytes, seconds, nodes, rested };
        if let Some(found) = quiescence::check(&idle) {
            self.find(found);
        }
    }
}
