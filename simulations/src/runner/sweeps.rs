//! Runs the final heal and the end-of-run checks.
//!
//! A *sweep* inspects the store and documents of every running honest node. One runs when all faults have ended, and
//! one at the end of the run. A run that prunes or erases has only the second.

use super::run::Run;
use crate::checks::clients::reading::Occasion;
use crate::checks::isolation::check_isolation;
use crate::checks::outcome::{check_durability, check_evidence, check_liveness};
use crate::checks::properties::Property;
use crate::checks::stores::{check_anomalies, check_disk_use, check_rows, check_separation};
use crate::checks::stranded::exclude_stranded;

impl Run<'_> {
    /// Checks the store and documents of every running honest node.
    fn sweep_all(&mut self, occasion: Occasion) {
        if self.fleet.retention.is_on() {
            if occasion == Occasion::End {
                for node in self.fleet.honest_running() {
                    self.observe_all(node);
                }
                self.findings.record(self.erasing.check_requested(), &self.fleet);
                self.findings.record(
                    self.checks.pruning.check_retention(
                        &self.fleet,
                        &self.checks.revocations,
                        &self.checks.winners,
                        &self.checks.clients,
                    ),
                    &self.fleet,
                );
            }
            return;
        }
        for node in self.fleet.honest_running() {
            // Pick up commits whose effects have not been released, and so not observed, yet.
            self.inspect_store(node, None);
            self.fleet.recount_missing();
        }
        for node in self.fleet.honest_running() {
            self.findings.record(check_rows(&self.fleet, node), &self.fleet);
            self.findings.record(check_disk_use(&self.fleet, node), &self.fleet);
        }
        self.findings.record(
            self.checks.clients.read_all(&self.fleet, &self.checks.forks, &self.checks.winners, occasion),
            &self.fleet,
        );
        self.findings.record(check_separation(&self.fleet), &self.fleet);
    }

    /// Runs the end-of-run checks.
    pub(super) fn check_end(&mut self) {
        self.findings.record(exclude_stranded(&mut self.fleet), &self.fleet);
        self.check_accepted();
        self.findings.record(self.checks.freshness.check_ready(&self.fleet), &self.fleet);
        self.sweep_all(Occasion::End);
        let sound = self.fleet.honest_running();
        self.findings.record(check_liveness(&self.fleet, &sound), &self.fleet);
        self.findings.record(self.checks.revocations.check_revocations(&self.fleet), &self.fleet);
        self.findings.record(self.checks.forks.check_forks(&mut self.fleet), &self.fleet);
        self.findings.record(self.commands.check_commands(&self.fleet), &self.fleet);
        self.findings.record(check_isolation(&self.fleet), &self.fleet);
        self.findings.record(check_durability(&self.fleet, &sound), &self.fleet);
        self.tally.counts.unanswered += self.scripts.unanswered();
        self.findings.record(self.checks.clients.check_unanswered(&self.fleet, &mut self.tally), &self.fleet);
        self.findings.record(self.checks.races.check_races(&self.fleet), &self.fleet);
        for &node in &sound {
            self.findings.record(self.checks.transfers.check_transfers(&self.fleet, node), &self.fleet);
        }
        self.findings.record(self.checks.traffic.check_idle(&self.fleet, sound.len() as u64), &self.fleet);
        self.findings.record(self.checks.traffic.check_storm(&self.fleet, &sound), &self.fleet);
        self.findings.count_checks(Property::NoPanic, 1);
        self.findings.record(
            check_evidence(&self.fleet, &self.injected.acts, self.tally.counts.acknowledged),
            &self.fleet,
        );
    }

    /// Updates the oracle from a node's store, for one document or for all, and reports anomalies.
    pub(super) fn inspect_store(&mut self, node: usize, document: Option<&str>) {
        if self.fleet.retention.is_on() {
            return;
        }
        let wrong = self.fleet.oracle.look(&self.fleet.world, node, document);
        self.findings.record(check_anomalies(&self.fleet, node, wrong), &self.fleet);
        self.checks.delays.count_waits(&mut self.fleet);
    }

    pub(super) fn heal(&mut self) {
        self.heal_faults();
        // A disk error may have failed the first attempt.
        self.fleet.harm.bare.clone().into_iter().for_each(|node| self.rejoin(node));
        let now = self.fleet.world.now();
        let harm = self.fleet.faults.iter().any(|fault| fault.is_active_at(now));
        self.fleet.healed = Some(now);
        if harm || self.fleet.oracle.goal.is_none() {
            self.fleet.set_goal(now);
        }
        self.checks.traffic.note_heal(&self.fleet);
        self.sweep_all(Occasion::Heal);
        self.fleet.maybe_converged();
    }
}
