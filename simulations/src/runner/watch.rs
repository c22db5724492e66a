//! Dispatches the events of the simulated world to the test oracle, which records what each node holds, and to the
//! invariant checks.
//!
//! Checks are counted under the numbers of the invariants. A `Wrong` is an anomaly that the oracle found in a store. A
//! run that prunes or erases is compared with unpruned histories instead of the oracle's ledger.
//!
//! `harm` tracks the nodes that checks must exempt. A node is *struck* during a disk or process fault, `destroyed` from
//! the loss of its disk until its next start, `bare` until it has the initial (*founding*) documents again, and
//! `unsound` while bit rot may keep its store from opening.

use starling_crdt::base::id::DocumentName;
use starling_crdt::replica::Note;
use starling_crdt::store::StoreError;

use super::run::{Agenda, Run};
use crate::checks::oracle::anomaly::Wrong;
use crate::checks::oracle::chunk::Hash;
use crate::checks::oracle::ledger::Holding;
use crate::checks::properties;
use crate::checks::properties::Property;
use crate::world::event::{Observation, Seen};
use crate::world::queue::{SECOND, Time};

/// Delay before restarting a node that panicked, spun or could not open its store.
const START_RETRY: Time = 5 * SECOND;

impl Run<'_> {
    /// Processes all pending observations.
    pub(super) fn watch(&mut self) {
        let mut seen = self.world.observations(std::mem::take(&mut self.seen));
        // Update the ledger first, so that replies are checked against current store contents.
        for one in &seen {
            self.look(one);
        }
        for one in seen.drain(..) {
            self.dispatch(one);
        }
        self.seen = seen;
    }

    fn look(&mut self, seen: &Seen) {
        match &seen.what {
            Observation::Stepped { node, .. } if self.retention.is_on() => self.observe_step(*node),
            Observation::Changed { node, change } if self.retention.is_on() => {
                self.count_check(Property::NoSelfFork);
                self.check_reported_change(*node, change);
                self.note_value(*node, &change.document);
            }
            Observation::Started { node } if self.retention.is_on() => {
                self.observe_start(*node);
                self.names_shown(*node).iter().for_each(|name| self.note_value(*node, name));
                self.application.journal.started(self.world.now(), *node);
                self.runs_again(*node);
            }
            Observation::Changed { node, change } => {
                let name = change.document.as_str();
                self.inspect_store(*node, Some(name));
                self.note_resynced(*node, seen.at);
                self.check_signatures(*node, name);
                let heads: Vec<Hash> = change.heads.iter().map(|head| head.0).collect();
                let before = self.oracle.ledger.holding(*node).heads.get(name).cloned();
                self.check_monotonic_heads(*node, name, &before.unwrap_or_default(), &heads);
                self.oracle.ledger.show(*node, name, heads);
                self.note_value(*node, &change.document);
                self.count_check(Property::CausalClosure);
                self.count_check(Property::NoSelfFork);
                self.count_check(Property::SessionGuarantees);
                self.recount_missing();
                self.maybe_converged();
            }
            Observation::Started { node } => {
                self.started(*node);
                self.runs_again(*node);
            }
            Observation::Ended { node } => self.application.journal.stopped(seen.at, *node),
            // Record a full disk before the refusals that it causes, or they would count as violations.
            Observation::Noted { node, note: Note::StoreFault { error: StoreError::Full } } => {
                self.full(*node, seen.at);
            }
            _ => {}
        }
    }

    fn started(&mut self, node: usize) {
        self.harm.unsound.remove(&node);
        let before = self.oracle.restarted(node);
        let destroyed = self.harm.destroyed.remove(&node);
        self.inspect_store(node, None);
        if !self.oracle.ledger.holds_founding(node) {
            self.harm.bare.insert(node);
        }
        self.show_all(node);
        self.application.journal.started(self.world.now(), node);
        if destroyed {
            let hostile = &self.oracle.hostile;
            self.oracle.ledger.excuse(&before, |node| !hostile.contains(&node));
        } else {
            self.check_monotonic_restart(node, &before);
        }
        self.count_check(Property::SessionGuarantees);
        self.count_check(Property::StoreIntegrity);
        self.sweep_store(node);
        self.check_transfers(node);
        if let Some(goal) = self.oracle.goal {
            self.set_goal(goal.since);
        }
    }

    /// Checks that a node's heads and frontiers did not move backwards across a restart.
    fn check_monotonic_restart(&mut self, node: usize, before: &Holding) {
        let now = self.oracle.ledger.holding(node).clone();
        for (document, heads) in &before.heads {
            self.check_monotonic_heads(
                node,
                document,
                heads,
                now.heads.get(document).map_or(&[], Vec::as_slice),
            );
        }
        for (key, (from, _)) in &before.tips {
            let to = now.tips.get(key).map_or(0, |(to, _)| *to);
            if to < *from {
                let wrong = Wrong::Shrunk { document: key.0.clone(), from: *from, to };
                self.wrongs(node, vec![wrong]);
            }
        }
    }

    /// Checks that a document's new heads include or descend from its previous heads.
    fn check_monotonic_heads(&mut self, node: usize, document: &str, before: &[Hash], after: &[Hash]) {
        if !self.is_honest(node) || self.has_bit_rot(node) {
            return;
        }
        let dropped = self.oracle.ledger.dropped(document, before, after);
        // A quarantined change may leave the view.
        let dropped = dropped.filter(|head| !self.is_quarantined(node, document, *head));
        if let Some(found) = properties::sessions::monotonic_heads(node, document, dropped.is_some()) {
            self.find(found);
        }
    }

    /// Ends the impairment of a node that lost its disk, once it holds the initial documents again.
    fn note_resynced(&mut self, node: usize, at: Time) {
        if self.harm.bare.contains(&node) && self.oracle.ledger.holds_founding(node) {
            self.harm.bare.remove(&node);
            self.harm.note(node, at);
        }
    }

    /// The documents that a node may show, apart from the short-lived ones.
    fn names_shown(&self, node: usize) -> Vec<DocumentName> {
        let numbers =
            self.oracle.ledger.spaces_of(node).flat_map(|space| self.layout.spaces[space].documents());
        let mut names = Vec::from_iter(numbers.map(|number| self.layout.name(number).clone()));
        names.extend(self.application.names.iter().cloned());
        if self.scenario.workload.mix.transfer > 0 {
            names.extend(super::transfers::accounts());
        }
        names
    }

    fn show_all(&mut self, node: usize) {
        for name in &self.names_shown(node) {
            self.note_value(node, name);
            let Some(reader) = self.world.node(node).reader() else { return };
            if let Ok(known) = reader.document(self.space_id(name.as_str()), name)
                && !(known.heads.is_empty() && self.application.names.contains(name))
            {
                let heads = known.heads.iter().map(|head| head.0).collect();
                self.oracle.ledger.show(node, name.as_str(), heads);
            }
        }
    }

    pub(super) fn wrongs(&mut self, node: usize, wrongs: Vec<Wrong>) {
        if !self.is_honest(node) {
            return;
        }
        for wrong in wrongs {
            let forged = self.forged_fork(node, &wrong);
            if !forged.is_empty() {
                self.count_check(Property::Authenticity);
                for found in forged {
                    self.find(found);
                }
                continue;
            }
            let found = properties::selffork::check(node, &wrong, |author| self.is_honest(author))
                .or_else(|| properties::sessions::monotonic(node, &wrong))
                .or_else(|| properties::closure::bare(node, &wrong).filter(|_| !self.has_bit_rot(node)))
                .or_else(|| properties::authenticity::foreign(node, &wrong))
                .or_else(|| {
                    let hollow = properties::integrity::hollow(node, &wrong);
                    hollow.filter(|_| !self.has_bit_rot(node))
                });
            if let Some(found) = found {
                self.find(found);
            }
        }
    }

    fn dispatch(&mut self, seen: Seen) {
        let at = seen.at;
        match seen.what {
            Observation::Replied { node, ticket, reply } => {
                self.check_replied(node, ticket, &reply);
                self.command_replied(ticket, &reply);
                self.erasure_replied(ticket, &reply);
                self.entry_replied(node, ticket, &reply);
                self.probe_replied(node, ticket, &reply);
                self.replied(at, node, ticket, reply);
            }
            Observation::Panicked { node, words } => {
                self.misbehaved(node, properties::panics::Misbehaved::Panicked(words));
            }
            Observation::Spins { node } => self.misbehaved(node, properties::panics::Misbehaved::Spins),
            Observation::NotStarted { node, why } => self.not_started(node, &why),
            Observation::Fired { fault } => {
                if let Some(fault) = self.faults.get_mut(fault) {
                    fault.fired += 1;
                }
            }
            Observation::Taken { node, from, message, verdict } => {
                self.took(at, node, from, message, verdict)
            }
            Observation::Offence { node, peer } => {
                if let Some(charged) = self.world.nodes_of(peer).next() {
                    *self.offences.entry((node, charged)).or_default() += 1;
                }
            }
            Observation::Member { node, change } => self.member_changed(at, node, &change),
            Observation::Ended { node } => {
                self.ended(at, node);
                self.abandon_own_write(node);
            }
            Observation::Noted { node, note: Note::Fork { document, author, seq, .. } } => {
                let Some(author) = self.world.nodes_of(author).next() else { return };
                let wrong =
                    Wrong::Forked { author, actor: None, document: document.as_str().to_owned(), seq };
                self.wrongs(node, vec![wrong]);
            }
            Observation::Stepped { node, inputs, effects } => {
                self.note_freshness(node);
                self.note_entries(node);
                self.count_check(Property::BoundedResources);
                if self.is_honest(node)
                    && let Some(found) = properties::bounds::check_step(node, inputs, effects)
                {
                    self.find(found);
                }
            }
            _ => {}
        }
    }

    /// Marks a disk as having reached its capacity if it is full without an active fault.
    fn full(&mut self, node: usize, at: Time) {
        let bounded = self.plans.get(node).is_some_and(|plan| plan.group.disk.capacity.is_some());
        if bounded && !self.harm.is_struck(node) {
            self.harm.filled.entry(node).or_insert(at);
        }
    }

    fn misbehaved(&mut self, node: usize, misbehaved: properties::panics::Misbehaved) {
        let found = properties::panics::check(node, &misbehaved);
        self.find(found);
        let at = self.world.now() + START_RETRY;
        self.put(at, Agenda::Start(node));
    }

    fn not_started(&mut self, node: usize, why: &str) {
        let may_fail = self.harm.unsound.contains(&node) || self.harm.is_struck(node);
        if let Some(found) = properties::integrity::check_start(node, may_fail, why) {
            self.find(found);
        }
        if self.harm.unsound.remove(&node) {
            // Follow the error's advice as an operator would: replace the store and rejoin the space.
            let empty = self.world.empty_disk(node);
            self.world.replace_disk(node, empty);
            self.harm.destroyed.insert(node);
            self.retention.roll_back(node, 0);
        }
        let at = self.world.now() + START_RETRY;
        self.put(at, Agenda::Start(node));
    }

    /// Starts a process unless a fault keeps it down. A node with an empty disk rejoins its spaces.
    pub(super) fn start(&mut self, node: usize) {
        if !self.is_held_down(node) && self.world.start(node) {
            self.rejoin(node);
        }
    }
}
