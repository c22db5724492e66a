//! Runs a scenario's `[[command]]` events in the shared space, with the requests that the real commands make.
//!
//! A command is a sequence of requests to one node. Each reply starts the next, so a node that dies ends the command.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use starling_crdt::admin::{Plan, PlanError, Planner, Removal};
use starling_crdt::base::identity::Identity;
use starling_crdt::charter::{Grant, Label, OFFLINE_KEY_NAME, Role, Ticket};
use starling_crdt::replica::{IncidentKind, LocalRequest, Refusal, Reply};

use crate::checks::findings::Checked;
use crate::checks::fleet::Fleet;
use crate::record::{FaultRecord, FaultSpan};
use crate::scenario::events::CommandKind;
use crate::scenario::rng::Purpose;
use crate::world::founding::FoundedSpace;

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
    /// The shared space with its newest bootstrap secret, once that has been replaced.
    pub(super) secret: Option<Rc<FoundedSpace>>,
}

impl Commands {
    pub(super) fn run_command(&mut self, fleet: &mut Fleet<'_>, index: usize) {
        fleet.last_command_at = fleet.world.now();
        let next = self.start_command(fleet, index);
        self.await_request(index, next);
    }

    /// Makes a command's first request. Returns its ticket, unless the node is down or refuses.
    fn start_command(&self, fleet: &mut Fleet<'_>, index: usize) -> Option<(u64, Awaited)> {
        let node = node_of_command(fleet, index);
        match &fleet.scenario.commands[index].kind {
            CommandKind::SetKeepers { keepers } => {
                let policy = fleet.scenario.retention.as_ref()?.policy(fleet.keys_of(keepers)).ok()?;
                Some((issue(fleet, node, |planner| planner.retention(policy))?, Awaited::End))
            }
            CommandKind::AcceptPrune => Some((
                fleet.world.submit(node, LocalRequest::Retention { space: fleet.founding.space })?,
                Awaited::Prunes,
            )),
            CommandKind::WriteOff { member } => {
                let keys = fleet.keys_of(std::slice::from_ref(member));
                Some((issue(fleet, node, |planner| planner.write_off(&keys, false))?, Awaited::End))
            }
            CommandKind::Discard => {
                discard_overdue(fleet, node);
                // Its reply shows that the node has handled the requests before it.
                Some((
                    fleet.world.submit(node, LocalRequest::Recovery { space: fleet.founding.space })?,
                    Awaited::End,
                ))
            }
            CommandKind::Dismiss => Some((
                fleet.world.submit(node, LocalRequest::Recovery { space: fleet.founding.space })?,
                Awaited::Incidents,
            )),
            CommandKind::Reissue => {
                let mut removal = Removal::default();
                removal
                    .invites
                    .insert(self.secret.as_ref().map_or(&fleet.founding.ticket, |new| &new.ticket).invite);
                fleet.world.expect_new_gossip_keys();
                Some((issue(fleet, node, |planner| planner.remove(&removal))?, Awaited::Closed))
            }
        }
    }

    /// Makes the request that follows the one with this ticket.
    pub(super) fn command_replied(
        &mut self,
        fleet: &mut Fleet<'_>,
        ticket: u64,
        reply: &Result<Reply, Refusal>,
    ) {
        let (Some((index, awaited)), Ok(reply)) = (self.open.remove(&ticket), reply) else { return };
        if matches!(awaited, Awaited::End) {
            self.done.insert(index);
        } else {
            let next = self.next_request(fleet, index, awaited, reply);
            self.await_request(index, next);
        }
    }

    fn next_request(
        &mut self,
        fleet: &mut Fleet<'_>,
        index: usize,
        awaited: Awaited,
        reply: &Reply,
    ) -> Option<(u64, Awaited)> {
        let node = node_of_command(fleet, index);
        let space = fleet.founding.space;
        match awaited {
            Awaited::Prunes => {
                let prunes = &fleet.retention.statuses.get(&(node, space))?.unaccepted_prunes;
                let last = prunes.first().map(|(_, digest)| *digest);
                let accept = |planner: &Planner<'_>| {
                    last.map_or(Ok(Plan::default()), |it| planner.accept_baseline(it))
                };
                Some((issue(fleet, node, accept)?, Awaited::End))
            }
            Awaited::Incidents => {
                let incidents = fleet.retention.incidents.get(&(node, space)).into_iter().flatten();
                let hidden = incidents.filter(|incident| {
                    matches!(incident.kind, IncidentKind::Excluded(..) | IncidentKind::Overdue(..))
                });
                let ids = Vec::from_iter(hidden.map(|incident| incident.id));
                if !ids.is_empty() {
                    fleet.note_dismissal(node);
                }
                Some((issue(fleet, node, |planner| planner.dismiss(ids))?, Awaited::End))
            }
            Awaited::Closed => {
                let secret = Identity::from_seed(&fleet.world.chance().bytes(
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
                Some((fleet.world.submit(node, invite)?, Awaited::Invite))
            }
            Awaited::Invite => {
                let Reply::Ticket(ticket) = reply else { return None };
                let name = Label::new(OFFLINE_KEY_NAME).ok();
                let grant =
                    Grant { member: ticket.invite_identity().key(), role: Role::Writer, prefix: None, name };
                Some((issue(fleet, node, |planner| planner.grant(grant))?, Awaited::Grant(ticket.clone())))
            }
            Awaited::Grant(ticket) => {
                let charter = fleet.world.charter(space, node)?;
                self.secret = Some(Rc::new(fleet.spaces[0].reissued(*ticket, charter)));
                self.done.insert(index);
                None
            }
            Awaited::End => None,
        }
    }

    fn await_request(&mut self, index: usize, request: Option<(u64, Awaited)>) {
        self.open.extend(request.map(|(ticket, awaited)| (ticket, (index, awaited))));
    }

    /// The commands that finished, as actions of the run record.
    pub(super) fn command_records(&self, fleet: &Fleet<'_>) -> Vec<FaultRecord> {
        let record = |index: &usize| {
            let command = &fleet.scenario.commands[*index];
            let node = node_of_command(fleet, *index);
            let span = FaultSpan { from_us: command.at.0, to_us: command.at.0, nodes: vec![node as u32] };
            let kind = command.kind.name();
            FaultRecord::action(kind, format!("{kind} at {}", fleet.plans[node].name), span)
        };
        self.done.iter().map(record).collect()
    }

    /// Makes the run undecided for each command that did not end.
    pub(super) fn check_commands(&self, fleet: &Fleet<'_>) -> Checked {
        let mut checked = Checked::default();
        let failed = (0..fleet.scenario.commands.len()).filter(|index| !self.done.contains(index));
        let words =
            failed.map(|index| format!("command {index} did not finish: its node was down or refused"));
        checked.undecided.extend(words);
        checked
    }
}

fn node_of_command(fleet: &Fleet<'_>, index: usize) -> usize {
    fleet.scenario.commands[index].by.candidates(fleet.scenario)[0]
}

/// Issues a plan, which may be empty. Returns the request's ticket.
fn issue(
    fleet: &mut Fleet<'_>,
    node: usize,
    plan: impl FnOnce(&Planner<'_>) -> Result<Plan, PlanError>,
) -> Option<u64> {
    let drafts = fleet.world.plan(fleet.founding.space, node, plan)?.drafts;
    fleet.world.submit(node, LocalRequest::Issue { space: fleet.founding.space, drafts })
}

/// Discards each overdue edit that a node holds in the shared space.
fn discard_overdue(fleet: &mut Fleet<'_>, node: usize) {
    let space = fleet.founding.space;
    for number in 0..fleet.retention.archives.len() {
        let document = fleet.name_of(number);
        let hidden =
            fleet.world.node(node).reader().and_then(|reader| reader.hidden(space, &document, |_| true).ok());
        for change in
            hidden.into_iter().flatten().filter(|hidden| hidden.is_overdue).map(|hidden| hidden.change)
        {
            fleet.give_up(number, &fleet.retention.archives[number].named_by(&change));
            fleet.world.submit(
                node,
                LocalRequest::DiscardOverdue {
                    space: fleet.founding.space,
                    document: document.clone(),
                    change,
                },
            );
        }
    }
}
