//! Checks that simulated nodes do not act on stale data (property 27), in scenarios whose hosts have a bootstrap
//! secret.
//!
//! A revocation, an erasure or another command of an admin must first pass the freshness check of a real node. A host that lost its disk must have
//! caught up when it reports its copy as current.
//!
//! A *bootstrap secret* lets a host approve its own join. A *chain* (`RunKey`) is one actor's changes to one document,
//! keyed by (document, actor), and its *tip* is the last (sequence number, hash). *Sound* nodes are honest and running.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::replica::{CheckRequest, CopyState, Need, WaitReason};
use starling_crdt::replica::{LocalRequest, Refusal, Reply};

use super::run::{Agenda, Run};
use crate::checks::oracle::ledger::RunKey;
use crate::checks::properties::Finding;
use crate::checks::properties::Property;
use crate::world::queue::{SECOND, Time};

/// Interval at which the operator repeats a command until it is accepted.
const REPEAT_AFTER: Time = 5 * SECOND;

/// A `[[revoke]]`, an `[[erase]]` or a `[[command]]`, by its index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Guarded {
    Revoke(usize),
    Erase(usize),
    Command(usize),
}

#[derive(Default)]
pub(super) struct Freshness {
    /// The wiped hosts that are not current yet.
    wiped: BTreeMap<usize, Wiped>,
    /// The commands that wait for their checks, by ticket.
    asked: BTreeMap<u64, Guarded>,
    accepted: BTreeSet<Guarded>,
}

#[derive(Default)]
struct Wiped {
    /// The changes that every current member held at the wipe: the last sequence number of each chain.
    needed: BTreeMap<RunKey, u64>,
    /// Its seeds that were current then, and have kept their disks.
    seeds: BTreeSet<usize>,
}

impl Run<'_> {
    fn is_current(&self, node: usize) -> bool {
        self.world.node(node).copy.is_some_and(|copy| copy.state == CopyState::Current)
    }

    /// Returns true unless the node waits for a sync.
    pub(super) fn has_current_copy(&self, node: usize) -> bool {
        !self.scenario.secret || self.is_current(node)
    }

    /// Handles the loss of a node's disk, which leaves it waiting for this reason.
    pub(super) fn lose_copy(&mut self, node: usize, reason: WaitReason) {
        if !self.scenario.secret {
            return;
        }
        self.world.await_sync(node, reason);
        self.freshness.wiped.remove(&node);
        self.freshness.wiped.values_mut().for_each(|wiped| _ = wiped.seeds.remove(&node));
        if reason == WaitReason::Restored {
            return;
        } else if self.retention.is_on() {
            // Pruned stores cannot be compared change by change.
            self.freshness.wiped.insert(node, Wiped::default());
            return;
        }
        let holdings = self.oracle.ledger.holdings().iter().enumerate();
        let current =
            Vec::from_iter(holdings.filter(|(other, _)| self.is_current(*other)).map(|(_, held)| &held.tips));
        let common =
            |key: &RunKey| Some((key.clone(), current.iter().map(|tips| Some(tips.get(key)?.0)).min()??));
        let chains = current.iter().take(1).flat_map(|tips| tips.keys());
        let needed =
            chains.filter(|key| self.space_id(&key.0) == self.founding.space).filter_map(common).collect();
        let seeds =
            self.world.node(node).seeds.iter().copied().filter(|seed| self.is_current(*seed)).collect();
        self.freshness.wiped.insert(node, Wiped { needed, seeds });
    }

    pub(super) fn note_freshness(&mut self, node: usize) {
        if self.is_current(node) {
            self.check_caught_up(node, "became current");
        }
    }

    /// Checks that a wiped host has the fleet's earlier writes, if one of its seeds has survived.
    fn check_caught_up(&mut self, node: usize, act: &str) {
        let wiped = self.freshness.wiped.remove(&node);
        // A seed that has been revoked is of no use.
        let Some(wiped) = wiped.filter(|wiped| wiped.seeds.iter().any(|seed| self.is_honest(*seed))) else {
            return;
        };
        self.inspect_store(node, None);
        self.recount_missing();
        self.count_check(Property::NoStaleAction);
        let tips = &self.oracle.ledger.holding(node).tips;
        if let Some((key, _)) =
            wiped.needed.iter().find(|(key, seq)| tips.get(key).is_none_or(|tip| tip.0 < **seq))
        {
            let words =
                format!("{act} without a write that every current member held before its disk was wiped");
            self.find(Finding::at(Property::NoStaleAction, node, words).in_document(&key.0));
        }
    }

    /// Runs a command. With a secret, it must first pass the check that a real node makes.
    pub(super) fn attempt(&mut self, command: Guarded) {
        if !self.scenario.secret {
            return self.carry_out(command);
        } else if self.freshness.accepted.contains(&command) {
            return;
        }
        self.put(self.world.now() + REPEAT_AFTER, Agenda::Guarded(command));
        let (by, member) = match command {
            Guarded::Revoke(event) => {
                (&self.scenario.revoke[event].by, Some(&self.scenario.revoke[event].member))
            }
            Guarded::Erase(event) => (&self.scenario.erase[event].by, None),
            Guarded::Command(event) => (&self.scenario.commands[event].by, None),
        };
        let admin = by.candidates(self.scenario)[0];
        let revoked = member.map(|member| self.world.node(member.candidates(self.scenario)[0]).key);
        let Some(mut keepers) =
            self.world.charter(self.founding.space, admin).map(|charter| charter.keepers())
        else {
            return;
        };
        keepers.retain(|keeper| revoked.is_none_or(|revoked| revoked == *keeper));
        // Revoking a keeper could destroy what it has pruned. It therefore needs a member's
        // confirmation as well as a current copy.
        let need = match revoked {
            Some(_) if !keepers.is_empty() => Need::of_keepers(&keepers, self.world.node(admin).key),
            _ => Need::Synced,
        };
        let check = CheckRequest { revoked: revoked.into_iter().collect(), ..need.into() };
        self.freshness.asked.extend(
            self.world
                .submit(admin, LocalRequest::Check { space: self.founding.space, check })
                .map(|ticket| (ticket, command)),
        );
    }

    pub(super) fn check_replied(&mut self, node: usize, ticket: u64, reply: &Result<Reply, Refusal>) {
        if let Some(command) = self.freshness.asked.remove(&ticket)
            && matches!(reply, Ok(Reply::Checked(Ok(()))))
            && self.freshness.accepted.insert(command)
        {
            self.check_caught_up(node, "accepted a destructive command");
            self.carry_out(command);
        }
    }

    fn carry_out(&mut self, command: Guarded) {
        match command {
            Guarded::Revoke(event) => self.revoke(event),
            Guarded::Erase(event) => self.erase(event),
            Guarded::Command(event) => self.run_command(event),
        }
    }

    /// Checks that the healed fleet is ready. One that has lost every current copy may need an operator.
    pub(super) fn check_ready(&mut self) {
        if !self.scenario.secret {
            return;
        }
        // `check_commands` reports the commands that did not happen.
        let accepted = self.freshness.accepted.iter().filter(|it| !matches!(it, Guarded::Command(_)));
        if accepted.count() < self.scenario.revoke.len() + self.scenario.erase.len() {
            self.findings
                .undecided
                .push("a revoke or erase did not happen: its node never had a current copy".to_owned());
        }
        let nodes = self.sound();
        // Restored hosts become current together, unless they wait for the address of a revoked one.
        let may_need_operator = !(self.freshness.wiped.is_empty() && self.scenario.revoke.is_empty());
        if nodes.len() > 1 && (!may_need_operator || nodes.iter().any(|node| self.is_current(*node))) {
            self.count_check(Property::NoStaleAction);
            // With `true`, the copy must also be current on more than the node's own word.
            let is_late =
                |node: &usize| self.world.node(*node).copy.is_some_and(|copy| !copy.is_complete(true));
            if let Some(node) = nodes.into_iter().find(is_late) {
                self.find(Finding::at(
                    Property::NoStaleAction,
                    node,
                    "is not ready at the end, although every fault has healed",
                ));
            }
        }
    }
}
