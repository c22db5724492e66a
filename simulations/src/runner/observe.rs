//! Hands the events of the simulated world to the oracle and the checks, and starts the processes that no fault keeps
//! down.

use starling_crdt::replica::LogEvent;
use starling_crdt::store::StoreError;

use super::erasing::REPEAT_AFTER;
use super::retention::Due;
use super::run::{Agenda, Run};
use crate::checks::application::{note_entries, note_value};
use crate::checks::freshness::check_holds_needed;
use crate::checks::oracle::anomaly::Anomaly;
use crate::checks::oracle::chunk::Hash;
use crate::checks::properties::{self, Property};
use crate::checks::pruning::views::check_reported_change;
use crate::checks::signatures::check_signatures;
use crate::checks::stores::{check_anomalies, check_monotonic_heads, check_monotonic_restart, check_rows};
use crate::world::event::{Observation, Seen};
use crate::world::queue::{SECOND, Time};

/// Delay before restarting a node that panicked, spun or could not open its store.
const START_RETRY: Time = 5 * SECOND;

impl Run<'_> {
    fn note_freshness(&mut self, node: usize) {
        if self.fleet.is_current(node) {
            self.check_caught_up(node, "became current");
        }
    }

    /// Checks that a wiped host has the fleet's earlier writes, if one of its seeds has survived.
    pub(super) fn check_caught_up(&mut self, node: usize, act: &str) {
        if let Some(wiped) = self.checks.freshness.take_wiped(&self.fleet, node) {
            self.inspect_store(node, None);
            self.fleet.recount_missing();
            self.findings.record(check_holds_needed(&mut self.fleet, node, &wiped, act), &self.fleet);
        }
    }

    /// Processes all pending observations.
    pub(super) fn observe(&mut self) {
        let mut seen = self.fleet.world.observations(std::mem::take(&mut self.seen));
        // Update the ledger first, so that replies are checked against current store contents.
        for one in &seen {
            self.update_oracle(one);
        }
        for one in seen.drain(..) {
            self.dispatch(one);
        }
        self.seen = seen;
    }

    fn update_oracle(&mut self, seen: &Seen) {
        match &seen.what {
            Observation::Stepped { node, .. } if self.fleet.retention.is_on() => self.observe_step(*node),
            Observation::Changed { node, change } if self.fleet.retention.is_on() => {
                self.findings.count_checks(Property::NoSelfFork, 1);
                self.findings.record(check_reported_change(&self.fleet, *node, change), &self.fleet);
                note_value(&self.fleet, &mut self.journal, *node, &change.document);
            }
            Observation::Started { node } if self.fleet.retention.is_on() => {
                self.observe_start(*node);
                self.fleet
                    .names_shown(*node)
                    .iter()
                    .for_each(|name| note_value(&self.fleet, &mut self.journal, *node, name));
                self.journal.started(self.fleet.world.now(), *node);
                self.checks.presences.process_started(&self.fleet, *node);
            }
            Observation::Changed { node, change } => {
                let name = change.document.as_str();
                self.inspect_store(*node, Some(name));
                self.fleet.note_resynced(*node, seen.at);
                self.findings.record(check_signatures(&self.fleet, *node, name), &self.fleet);
                let heads: Vec<Hash> = change.heads.iter().map(|head| head.0).collect();
                let before = self.fleet.oracle.ledger.holding(*node).heads.get(name).cloned();
                self.findings.record(
                    check_monotonic_heads(&self.fleet, *node, name, &before.unwrap_or_default(), &heads),
                    &self.fleet,
                );
                self.fleet.oracle.ledger.show(*node, name, heads);
                note_value(&self.fleet, &mut self.journal, *node, &change.document);
                self.findings.count_checks(Property::CausalClosure, 1);
                self.findings.count_checks(Property::NoSelfFork, 1);
                self.findings.count_checks(Property::SessionGuarantees, 1);
                self.fleet.recount_missing();
                self.fleet.maybe_converged();
            }
            Observation::Started { node } => {
                self.started(*node);
                self.checks.presences.process_started(&self.fleet, *node);
            }
            Observation::Ended { node } => self.journal.stopped(seen.at, *node),
            // Record a full disk before the refusals that it causes, or they would count as violations.
            Observation::Noted { node, note: LogEvent::StoreFault { error: StoreError::Full } } => {
                self.fleet.note_full_disk(*node, seen.at);
            }
            _ => {}
        }
    }

    fn started(&mut self, node: usize) {
        self.fleet.harm.unsound.remove(&node);
        let before = self.fleet.oracle.restarted(node);
        let destroyed = self.fleet.harm.destroyed.remove(&node);
        self.inspect_store(node, None);
        if !self.fleet.oracle.ledger.holds_founding(node) {
            self.fleet.harm.bare.insert(node);
        }
        self.show_all(node);
        self.journal.started(self.fleet.world.now(), node);
        if destroyed {
            let hostile = &self.fleet.oracle.hostile;
            self.fleet.oracle.ledger.excuse(&before, |node| !hostile.contains(&node));
        } else {
            self.findings.record(check_monotonic_restart(&mut self.fleet, node, &before), &self.fleet);
        }
        self.findings.count_checks(Property::SessionGuarantees, 1);
        self.findings.count_checks(Property::StoreIntegrity, 1);
        self.findings.record(check_rows(&self.fleet, node), &self.fleet);
        self.findings.record(self.checks.transfers.check_transfers(&self.fleet, node), &self.fleet);
        if let Some(goal) = self.fleet.oracle.goal {
            self.fleet.set_goal(goal.since);
        }
    }

    fn show_all(&mut self, node: usize) {
        for name in &self.fleet.names_shown(node) {
            note_value(&self.fleet, &mut self.journal, node, name);
            let Some(reader) = self.fleet.world.node(node).reader() else { return };
            if let Ok(known) = reader.document(self.fleet.space_id(name.as_str()), name)
                && !(known.heads.is_empty() && self.fleet.own_names.contains(name))
            {
                let heads = known.heads.iter().map(|head| head.0).collect();
                self.fleet.oracle.ledger.show(node, name.as_str(), heads);
            }
        }
    }

    fn dispatch(&mut self, seen: Seen) {
        let at = seen.at;
        match seen.what {
            Observation::Replied { node, ticket, reply } => {
                self.check_replied(node, ticket, &reply);
                self.commands.command_replied(&mut self.fleet, ticket, &reply);
                if let Some(event) = self.erasing.erasure_replied(&mut self.fleet, ticket, &reply) {
                    self.schedule(
                        self.fleet.world.now() + REPEAT_AFTER,
                        Agenda::Retention(Due::EraseAgain(event)),
                    );
                }
                self.checks.entries.entry_replied(&self.fleet, node, ticket, &reply);
                self.findings.record(
                    self.checks.probes.probe_replied(
                        &self.fleet,
                        &mut self.checks.acknowledgements,
                        node,
                        ticket,
                        &reply,
                    ),
                    &self.fleet,
                );
                self.checks.races.race_replied(&mut self.fleet, ticket, &reply);
                self.checks.winners.timed_write_replied(&self.fleet, node, ticket, &reply);
                self.checks.transfers.replied(node, ticket, &reply);
                self.own_write_replied(at, node, ticket, &reply);
                self.replied(at, node, ticket, &reply);
            }
            Observation::Panicked { node, words } => {
                self.handle_crash(node, properties::panics::Misbehaved::Panicked(words));
            }
            Observation::Spins { node } => self.handle_crash(node, properties::panics::Misbehaved::Spins),
            Observation::NotStarted { node, why } => self.not_started(node, &why),
            Observation::Fired { fault } => {
                if let Some(fault) = self.fleet.faults.get_mut(fault) {
                    fault.fired += 1;
                }
            }
            Observation::Taken { node, from, message, verdict } => self.findings.record(
                self.checks.receipts.check_gossip(&self.fleet, at, node, from, message, verdict),
                &self.fleet,
            ),
            Observation::Offence { node, peer } => {
                if let Some(charged) = self.fleet.world.nodes_of(peer).next() {
                    *self.fleet.offences.entry((node, charged)).or_default() += 1;
                }
            }
            Observation::Member { node, change } => {
                self.checks.presences.member_changed(&self.fleet, at, node, &change)
            }
            Observation::Ended { node } => {
                self.checks.presences.process_ended(&self.fleet, at, node);
                self.abandon_own_write(node);
            }
            Observation::Noted { node, note: LogEvent::Fork { document, author, seq, .. } } => {
                let Some(author) = self.fleet.world.nodes_of(author).next() else { return };
                let wrong =
                    Anomaly::Forked { author, actor: None, document: document.as_str().to_owned(), seq };
                self.findings.record(check_anomalies(&self.fleet, node, vec![wrong]), &self.fleet);
            }
            Observation::Stepped { node, inputs, effects } => {
                self.note_freshness(node);
                note_entries(&mut self.fleet, &mut self.journal, node);
                self.findings.count_checks(Property::BoundedResources, 1);
                if self.fleet.is_honest(node)
                    && let Some(found) = properties::bounds::check_step(node, inputs, effects)
                {
                    self.findings.record(found.into(), &self.fleet);
                }
            }
            _ => {}
        }
    }

    fn handle_crash(&mut self, node: usize, misbehaved: properties::panics::Misbehaved) {
        let found = properties::panics::check(node, &misbehaved);
        self.findings.record(found.into(), &self.fleet);
        let at = self.fleet.world.now() + START_RETRY;
        self.schedule(at, Agenda::Start(node));
    }

    fn not_started(&mut self, node: usize, why: &str) {
        let may_fail = self.fleet.harm.unsound.contains(&node) || self.fleet.harm.is_struck(node);
        if let Some(found) = properties::integrity::check_start(node, may_fail, why) {
            self.findings.record(found.into(), &self.fleet);
        }
        if self.fleet.harm.unsound.remove(&node) {
            // Follow the error's advice as an operator would: replace the store and rejoin the space.
            let empty = self.fleet.world.empty_disk(node);
            self.fleet.world.replace_disk(node, empty);
            self.fleet.harm.destroyed.insert(node);
            self.fleet.retention.roll_back(node, 0);
        }
        let at = self.fleet.world.now() + START_RETRY;
        self.schedule(at, Agenda::Start(node));
    }

    /// Starts a process unless a fault keeps it down. A node with an empty disk rejoins its spaces.
    pub(super) fn start(&mut self, node: usize) {
        if !self.fleet.is_held_down(node) && self.fleet.world.start(node) {
            self.rejoin(node);
        }
    }
}
