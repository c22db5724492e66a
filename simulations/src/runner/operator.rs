//! Runs a scenario's revocations, forks and other commands.
//!
//! In a fleet with a bootstrap secret, an admin's command must first pass the freshness check of a real node.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::replica::{CheckRequest, LocalRequest, Need, Refusal, Reply};

use super::run::{Agenda, Run};
use crate::world::founding::document_name;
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

/// The commands that need a current copy.
#[derive(Default)]
pub(super) struct Guard {
    /// Those that wait for their checks, by ticket.
    asked: BTreeMap<u64, Guarded>,
    accepted: BTreeSet<Guarded>,
}

impl Run<'_> {
    pub(super) fn plan_commands(&mut self) {
        for (index, command) in self.fleet.scenario.commands.iter().enumerate() {
            self.schedule(command.at.0, Agenda::Guarded(Guarded::Command(index)));
        }
    }

    pub(super) fn plan_forks(&mut self) {
        for (event, fork) in self.fleet.scenario.equivocate.iter().enumerate() {
            self.fleet.oracle.hostile.extend(fork.by.candidates(self.fleet.scenario));
            self.schedule(fork.at.0, Agenda::Equivocate(event));
        }
    }

    pub(super) fn equivocate(&mut self, event: usize) {
        let fork = &self.fleet.scenario.equivocate[event];
        let author = fork.by.candidates(self.fleet.scenario)[0];
        let name = document_name(fork.document);
        for (branch, side) in fork.sides.iter().enumerate() {
            let Some(delta) = self.fleet.world.send_branch(
                author,
                &name,
                (event, branch),
                &side.candidates(self.fleet.scenario),
            ) else {
                self.findings.undecided.push(format!("equivocate {event} did not reach side {branch}"));
                continue;
            };
            self.fleet.oracle.ledger.forked.insert((name.to_string(), delta.delta().actor.0));
            self.checks.forks.add_branch(
                fork.document,
                author,
                delta.chunks().iter().map(|chunk| chunk.hash.0),
            );
        }
    }

    /// Runs a command. With a secret, it must first pass the check that a real node makes.
    pub(super) fn attempt(&mut self, command: Guarded) {
        if !self.fleet.scenario.secret {
            return self.carry_out(command);
        } else if self.guard.accepted.contains(&command) {
            return;
        }
        self.schedule(self.fleet.world.now() + REPEAT_AFTER, Agenda::Guarded(command));
        let (by, member) = match command {
            Guarded::Revoke(event) => {
                (&self.fleet.scenario.revoke[event].by, Some(&self.fleet.scenario.revoke[event].member))
            }
            Guarded::Erase(event) => (&self.fleet.scenario.erase[event].by, None),
            Guarded::Command(event) => (&self.fleet.scenario.commands[event].by, None),
        };
        let admin = by.candidates(self.fleet.scenario)[0];
        let revoked =
            member.map(|member| self.fleet.world.node(member.candidates(self.fleet.scenario)[0]).key);
        let Some(mut keepers) =
            self.fleet.world.charter(self.fleet.founding.space, admin).map(|charter| charter.keepers())
        else {
            return;
        };
        keepers.retain(|keeper| revoked.is_none_or(|revoked| revoked == *keeper));
        // Revoking a keeper could destroy what it has pruned. It therefore needs a member's
        // confirmation as well as a current copy.
        let need = match revoked {
            Some(_) if !keepers.is_empty() => Need::of_keepers(&keepers, self.fleet.world.node(admin).key),
            _ => Need::Synced,
        };
        let check = CheckRequest { revoked: revoked.into_iter().collect(), ..need.into() };
        self.guard.asked.extend(
            self.fleet
                .world
                .submit(admin, LocalRequest::Check { space: self.fleet.founding.space, check })
                .map(|ticket| (ticket, command)),
        );
    }

    pub(super) fn check_replied(&mut self, node: usize, ticket: u64, reply: &Result<Reply, Refusal>) {
        if let Some(command) = self.guard.asked.remove(&ticket)
            && matches!(reply, Ok(Reply::Checked(Ok(()))))
            && self.guard.accepted.insert(command)
        {
            self.check_caught_up(node, "accepted a destructive command");
            self.carry_out(command);
        }
    }

    fn carry_out(&mut self, command: Guarded) {
        match command {
            Guarded::Revoke(event) => self.revoke(event),
            Guarded::Erase(event) => self.erasing.erase(&mut self.fleet, event),
            Guarded::Command(event) => self.commands.run_command(&mut self.fleet, event),
        }
    }

    /// Makes the run undecided if a command was never accepted.
    pub(super) fn check_accepted(&mut self) {
        if !self.fleet.scenario.secret {
            return;
        }
        // `check_commands` reports the commands that did not happen.
        let accepted = self.guard.accepted.iter().filter(|it| !matches!(it, Guarded::Command(_)));
        if accepted.count() < self.fleet.scenario.revoke.len() + self.fleet.scenario.erase.len() {
            self.findings
                .undecided
                .push("a revoke or erase did not happen: its node never had a current copy".to_owned());
        }
    }

    pub(super) fn plan_revocations(&mut self) {
        for (event, revoke) in self.fleet.scenario.revoke.iter().enumerate() {
            // Counting the member as hostile exempts it from the checks of honest nodes.
            self.fleet.oracle.hostile.extend(revoke.member.candidates(self.fleet.scenario));
            self.schedule(revoke.at.0, Agenda::Guarded(Guarded::Revoke(event)));
        }
    }

    /// Revokes a member in every space that it shares with the admin.
    fn revoke(&mut self, event: usize) {
        let revoke = &self.fleet.scenario.revoke[event];
        let [admin, member] =
            [&revoke.by, &revoke.member].map(|node| node.candidates(self.fleet.scenario)[0]);
        self.inspect_store(admin, None);
        let ledger = &self.fleet.oracle.ledger;
        let spaces: Vec<usize> =
            ledger.spaces_of(member).filter(|space| ledger.is_member(admin, *space)).collect();
        for space in spaces {
            let Some(statement) = self.fleet.world.revoke(self.fleet.spaces[space].id, admin, member) else {
                let words = format!(
                    "revoke {} did not happen: its node was down or no admin, or the member had not joined yet",
                    event + 1
                );
                return self.findings.undecided.push(words);
            };
            self.checks.revocations.revoked(&self.fleet, space, statement, admin, member);
        }
    }
}
