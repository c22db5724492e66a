//! Runs a scenario's `[[command]]` events in the shared space, with the requests that the real commands make.
//!
//! A command is a sequence of requests to one node. Each reply starts the next, so a node that dies ends the command.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use starling_crdt::admin::{Plan, PlanError, Planner, Removal};
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::identity::Identity;
use starling_crdt::charter::{Grant, Label, OFFLINE_KEY_NAME, Role, Ticket};
use starling_crdt::replica::{IncidentKind, LocalRequest, Refusal, Reply};

use super::freshness::Guarded;
use super::run::{Agenda, Run};
use crate::checks::properties::exceptions::Exception;
use crate::record::{FaultRecord, FaultSpan};
use crate::scenario::Selector;
use crate::scenario::events::CommandKind;
use crate::scenario::rng::Purpose;
use crate::world::founding::FoundedSpace;
use crate::world::queue::Time;

/// The request that a command waits for.
enum Awaited {
    /// The list of prunes that do not count. The latest is accepted.
    Prunes,
    Incidents,
    Closed,
    Invite,
    /// The grant that lets this ticket approve joins.
    Grant(Box<Ticket>),
    /// The last request.
    End,
}

#[derive(Default)]
pub(super) struct Commands {
    /// Each open request's command and step, by ticket.
    open: BTreeMap<u64, (usize, Awaited)>,
    /// The commands that have ended as the real one does with exit code 0.
    done: BTreeSet<usize>,
    /// The time at which the latest command began.
    pub(super) last_start: Time,
    /// The shared space with its newest bootstrap secret, once that has been replaced.
    pub(super) secret: Option<Rc<FoundedSpace>>,
}

impl Run<'_> {
    pub(super) fn plan_commands(&mut self) {
        for (index, command) in self.scenario.commands.iter().enumerate() {
            self.put(command.at.0, Agenda::Guarded(Guarded::Command(index)));
        }
    }

    pub(super) fn run_command(&mut self, index: usize) {
        self.commands.last_start = self.world.now();
        let next = self.start_command(index);
        self.await_request(index, next);
    }

    fn node_of_command(&self, index: usize) -> usize {
        self.scenario.commands[index].by.candidates(self.scenario)[0]
    }

    fn keys_of(&self, nodes: &[Selector]) -> Vec<AuthorKey> {
        nodes
            .iter()
            .flat_map(|nodes| nodes.candidates(self.scenario))
            .map(|node| self.world.node(node).key)
            .collect()
    }

    /// Returns true if a command has written a member off by now.
    pub(super) fn is_written_off(&self, key: AuthorKey) -> bool {
        let mut commands = self.scenario.commands.iter().filter(|command| command.at.0 <= self.world.now());
        self.exceptions.has(Exception::WrittenOff)
            && commands.any(|command| {
                matches!(&command.kind, CommandKind::WriteOff { member } if self.keys_of(std::slice::from_ref(member)) == [key])
            })
    }

    /// Returns true if a command has begun to replace the bootstrap secret.
    pub(super) fn has_closed_secret(&self) -> bool {
        let mut started = self.scenario.commands.iter().filter(|command| command.at.0 <= self.world.now());
        started.any(|command| matches!(command.kind, CommandKind::Reissue))
    }

    /// Makes a command's first request. Returns its ticket, unless the node is down or refuses.
    fn start_command(&mut self, index: usize) -> Option<(u64, Awaited)> {
        let node = self.node_of_command(index);
        match &self.scenario.commands[index].kind {
            CommandKind::SetKeepers { keepers } => {
                let policy = self.scenario.retention.as_ref()?.policy(self.keys_of(keepers)).ok()?;
                Some((self.issue(node, |planner| planner.retention(policy))?, Awaited::End))
            }
            CommandKind::AcceptPrune => Some((
                self.world.submit(node, LocalRequest::Retention { space: self.founding.space })?,
                Awaited::Prunes,
            )),
            CommandKind::WriteOff { member } => {
                let keys = self.keys_of(std::slice::from_ref(member));
                Some((self.issue(node, |planner| planner.write_off(&keys, false))?, Awaited::End))
            }
            CommandKind::Discard => {
                self.discard_overdue(node);
                // Its reply shows that the node has handled the requests before it.
                Some((
                    self.world.submit(node, LocalRequest::Recovery { space: self.founding.space })?,
                    Awaited::End,
                ))
            }
            CommandKind::Dismiss => Some((
                self.world.submit(node, LocalRequest::Recovery { space: self.founding.space })?,
                Awaited::Incidents,
            )),
            CommandKind::Reissue => {
                let mut removal = Removal::default();
                removal.invites.insert(
                    self.commands.secret.as_ref().map_or(&self.founding.ticket, |new| &new.ticket).invite,
                );
                self.world.expect_new_gossip_keys();
                Some((self.issue(node, |planner| planner.remove(&removal))?, Awaited::Closed))
            }
        }
    }

    /// Makes the request that follows the one with this ticket.
    pub(super) fn command_replied(&mut self, ticket: u64, reply: &Result<Reply, Refusal>) {
        let (Some((index, awaited)), Ok(reply)) = (self.commands.open.remove(&ticket), reply) else { return };
        if matches!(awaited, Awaited::End) {
            self.commands.done.insert(index);
        } else {
            let next = self.next_request(index, awaited, reply);
            self.await_request(index, next);
        }
    }

    fn next_request(&mut self, index: usize, awaited: Awaited, reply: &Reply) -> Option<(u64, Awaited)> {
        let node = self.node_of_command(index);
        let space = self.founding.space;
        match awaited {
            Awaited::Prunes => {
                let prunes = &self.retention.statuses.get(&(node, space))?.unaccepted_prunes;
                let last = prunes.first().map(|(_, digest)| *digest);
                let accept = |planner: &Planner<'_>| {
                    last.map_or(Ok(Plan::default()), |it| planner.accept_baseline(it))
                };
                Some((self.issue(node, accept)?, Awaited::End))
            }
            Awaited::Incidents => {
                let incidents = self.retention.incidents.get(&(node, space)).into_iter().flatten();
                let hidden = incidents.filter(|incident| {
                    matches!(incident.kind, IncidentKind::Excluded(..) | IncidentKind::Overdue(..))
                });
                let ids = Vec::from_iter(hidden.map(|incident| incident.id));
                if !ids.is_empty() {
                    self.note_dismissal(node);
                }
                Some((self.issue(node, |planner| planner.dismiss(ids))?, Awaited::End))
            }
            Awaited::Closed => {
                let secret = Identity::from_seed(&self.world.chance().bytes(
                    Purpose::Identity,
                    u64::MAX,
                    index as u64,
                ));
                let invite = LocalRequest::Invite {
                    space,
                    role: Role::Writer,
                    prefix: None,
                    uses: None,
                    expires_in: None,
                    secret,
                };
                Some((self.world.submit(node, invite)?, Awaited::Invite))
            }
            Awaited::Invite => {
                let Reply::Ticket(ticket) = reply else { return None };
                let name = Label::new(OFFLINE_KEY_NAME).ok();
                let grant =
                    Grant { member: ticket.invite_identity().key(), role: Role::Writer, prefix: None, name };
                Some((self.issue(node, |planner| planner.grant(grant))?, Awaited::Grant(ticket.clone())))
            }
            Awaited::Grant(ticket) => {
                let charter = self.world.charter(space, node)?;
                self.commands.secret = Some(Rc::new(self.spaces[0].reissued(*ticket, charter)));
                self.commands.done.insert(index);
                None
            }
            Awaited::End => None,
        }
    }

    fn await_request(&mut self, index: usize, request: Option<(u64, Awaited)>) {
        self.commands.open.extend(request.map(|(ticket, awaited)| (ticket, (index, awaited))));
    }

    /// Issues a plan, which may be empty. Returns the request's ticket.
    fn issue(
        &mut self,
        node: usize,
        plan: impl FnOnce(&Planner<'_>) -> Result<Plan, PlanError>,
    ) -> Option<u64> {
        let drafts = self.world.plan(self.founding.space, node, plan)?.drafts;
        self.world.submit(node, LocalRequest::Issue { space: self.founding.space, drafts })
    }

    /// The commands that finished, as actions of the run record.
    pub(super) fn command_records(&self) -> Vec<FaultRecord> {
        let record = |index: &usize| {
            let command = &self.scenario.commands[*index];
            let node = self.node_of_command(*index);
            let span = FaultSpan { from_us: command.at.0, to_us: command.at.0, nodes: vec![node as u32] };
            let kind = command.kind.name();
            FaultRecord::action(kind, format!("{kind} at {}", self.plans[node].name), span)
        };
        self.commands.done.iter().map(record).collect()
    }

    /// Makes the run undecided for each command that did not end.
    pub(super) fn check_commands(&mut self) {
        let failed = (0..self.scenario.commands.len()).filter(|index| !self.commands.done.contains(index));
        let words =
            failed.map(|index| format!("command {index} did not finish: its node was down or refused"));
        self.findings.undecided.extend(words);
    }
}
