//! Runs a scenario's `[[erase]]` events with the requests that the real command makes, and plays the operator who erases
//! again if a warning asks for that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use starling_crdt::admin::{Erased, PlanError, Settling};
use starling_crdt::base::id::{AuthorKey, StatementId};
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::{
    LocalRequest, Nodes, OwnWrites, PendingErasure, Refusal, Reply, Selected, Selection, Subject, WaitRequest,
};

use crate::checks::findings::Checked;
use crate::checks::fleet::Fleet;
use crate::checks::oracle::archive::{Changes, Erasure};
use crate::checks::properties::exceptions::Exception;
use crate::record::{FaultRecord, FaultSpan};
use crate::scenario::events::Erase;
use crate::world::queue::{SECOND, Time};

/// Time for the writers to answer before a value is written afresh.
const ASK_TIME: Duration = Duration::from_secs(8);

/// The pause before an operator repeats a refused command, or follows a warning again.
pub(super) const REPEAT_AFTER: Time = 4 * SECOND;

/// One run of the command.
#[derive(Clone, Copy)]
struct Command {
    event: usize,
    admin: usize,
    is_repetition: bool,
}

/// The request that a command waits for.
enum Awaited {
    Status,
    /// The members. These keepers have departed.
    Members(Vec<AuthorKey>),
    /// The answers of the writers, before this keeper's erasure can be prepared.
    Writers(AuthorKey, Settling),
    Settled(AuthorKey),
}

#[derive(Default)]
pub(super) struct Erasing {
    /// Each open request's command and step, by ticket.
    open: BTreeMap<u64, (Command, Awaited)>,
    /// The requests that were submitted and are not in their issuer's store yet.
    uncommitted: Vec<(Command, Erasure)>,
    /// The event of each stored request.
    events: BTreeMap<StatementId, usize>,
    /// The time at which each event's command last began.
    began: BTreeMap<usize, Time>,
}

impl Erasing {
    /// The events that began, and have made no request.
    pub(super) fn failed(&self) -> impl Iterator<Item = usize> {
        self.began.keys().copied().filter(|event| !self.events.values().any(|done| done == event))
    }

    pub(super) fn erase(&mut self, fleet: &mut Fleet<'_>, event: usize) {
        let admin = fleet.scenario.erase[event].by.candidates(fleet.scenario)[0];
        self.begin_erasure(fleet, Command { event, admin, is_repetition: false });
    }

    fn begin_erasure(&mut self, fleet: &mut Fleet<'_>, command: Command) {
        self.began.insert(command.event, fleet.world.now());
        self.ask_for(
            fleet,
            command,
            LocalRequest::Retention { space: fleet.founding.space },
            Awaited::Status,
        );
    }

    fn ask_for(&mut self, fleet: &mut Fleet<'_>, command: Command, request: LocalRequest, awaited: Awaited) {
        let ticket = fleet.world.submit(command.admin, request);
        self.open.extend(ticket.map(|ticket| (ticket, (command, awaited))));
    }

    /// Makes a command's next request. Returns its event if it was refused, and the operator tries again later.
    pub(super) fn erasure_replied(
        &mut self,
        fleet: &mut Fleet<'_>,
        ticket: u64,
        reply: &Result<Reply, Refusal>,
    ) -> Option<usize> {
        let (command, awaited) = self.open.remove(&ticket)?;
        let space = fleet.founding.space;
        match (awaited, reply) {
            (Awaited::Status, Ok(Reply::Retention(_, status))) => {
                let selection = Selection { remaining: true, ..Selection::default() };
                let awaited = Awaited::Members(status.written_off_keepers.clone());
                self.ask_for(fleet, command, LocalRequest::Charter { space, selection }, awaited);
            }
            (Awaited::Members(departed), Ok(Reply::Charter(members))) => {
                return self.prepare_erasure(fleet, command, &departed, members);
            }
            (Awaited::Writers(keeper, settling), Ok(Reply::Waited(waited))) if waited.satisfied => {
                self.settle(fleet, command, keeper, settling);
            }
            (Awaited::Writers(keeper, _) | Awaited::Settled(keeper), Ok(_)) => {
                self.request_erasure(fleet, command, keeper)
            }
            _ => {}
        }
        None
    }

    fn prepare_erasure(
        &mut self,
        fleet: &mut Fleet<'_>,
        command: Command,
        departed: &[AuthorKey],
        Selected { charter, reports, .. }: &Selected,
    ) -> Option<usize> {
        let (space, own) = (fleet.founding.space, fleet.world.node(command.admin).key);
        let alive = reports.iter().filter(|report| report.state == Some(State::Alive));
        let candidates = Vec::from_iter([own].into_iter().chain(alive.map(|report| report.member.key)));
        let planned = fleet.world.inspect(space, command.admin, |planner| {
            let settling = planner.settling(&erased_by(fleet, command), own)?.pop();
            Ok((planner.erasing_keeper(departed, &candidates)?, settling))
        });
        match planned {
            Some(Ok((keeper, None))) => self.request_erasure(fleet, command, keeper),
            Some(Ok((keeper, Some(settling)))) => {
                let members = reports.iter().map(|report| report.member.key);
                let writers = members.filter(|key| charter.may_write(*key, &settling.document));
                let groups = Vec::from_iter(writers.map(|writer| BTreeSet::from([writer])));
                if settling.afresh.is_empty() || groups.is_empty() {
                    self.settle(fleet, command, keeper, settling);
                    return None;
                }
                let subject = Subject::of(
                    Some(settling.document.clone()),
                    Some(OwnWrites { since: u64::MAX, change: None }),
                );
                let wait = WaitRequest {
                    groups,
                    fetches: true,
                    ..WaitRequest::new(subject, Nodes::Count(0), ASK_TIME)
                };
                self.ask_for(
                    fleet,
                    command,
                    LocalRequest::Wait { space, wait },
                    Awaited::Writers(keeper, settling),
                );
            }
            // A member that has not been heard from holds the level back, and a keeper that is written off may return.
            Some(Err(PlanError::BelowLevel | PlanError::NoKeeper)) if !command.is_repetition => {
                return Some(command.event);
            }
            Some(Err(_)) | None => {}
        }
        None
    }

    fn settle(
        &mut self,
        fleet: &mut Fleet<'_>,
        command: Command,
        keeper: AuthorKey,
        Settling { document, afresh }: Settling,
    ) {
        let request = LocalRequest::Settle { space: fleet.founding.space, document, afresh };
        self.ask_for(fleet, command, request, Awaited::Settled(keeper));
    }

    fn request_erasure(&mut self, fleet: &mut Fleet<'_>, command: Command, keeper: AuthorKey) {
        let Command { event, admin, .. } = command;
        let (erased, own) = (erased_by(fleet, command), fleet.world.node(admin).key);
        let Some(statement) = fleet
            .world
            .administer(fleet.founding.space, admin, |planner| planner.erase(&erased, own, keeper))
        else {
            return;
        };
        let archive = &fleet.retention.archives[erased_document(fleet, &fleet.scenario.erase[event])];
        let view = archive.views.get(&admin).cloned().unwrap_or_default();
        let held = archive.select(|change| change.held.contains_key(&admin));
        let erasure = Erasure { statement, issuer: admin, at: fleet.world.now(), view, held };
        self.uncommitted.push((command, erasure));
    }

    /// Records the requests that a node has just stored. One whose commit fails never happens.
    pub(super) fn note_erasures(&mut self, fleet: &mut Fleet<'_>, node: usize) {
        for (command, erasure) in std::mem::take(&mut self.uncommitted) {
            if erasure.issuer != node || fleet.has_statement(node, erasure.statement) != Some(true) {
                self.uncommitted.push((command, erasure));
                continue;
            }
            let document = erased_document(fleet, &fleet.scenario.erase[command.event]);
            let nodes =
                (0..fleet.world.nodes().len()).filter(|_| fleet.exceptions.has(Exception::ErasedOverdue));
            let hidden = Changes::from_iter(nodes.flat_map(|node| fleet.listed(node, document)));
            let archive = &mut fleet.retention.archives[document];
            // The value must survive. The issuer's hidden changes need not, nor edits that are already overdue anywhere.
            for number in (&erasure.held | &hidden).difference(&erasure.view) {
                archive.changes[*number].is_erased |= archive.changes[*number].listed.is_some();
            }
            self.events.insert(erasure.statement, command.event);
            let span = FaultSpan { from_us: erasure.at, to_us: erasure.at, nodes: vec![node as u32] };
            archive.erasures.push(erasure);
            fleet.retention.unread.extend((0..fleet.world.nodes().len()).map(|node| (node, document)));
            let again = if command.is_repetition { " again" } else { "" };
            let words = format!("erase {}{again} at {}", fleet.name_of(document), fleet.plans[node].name);
            fleet.retention.actions.push(FaultRecord::action("erase", words, span));
        }
    }

    /// Erases again if a node's warning asks for that: on that node, or else on an admin's.
    pub(super) fn follow_erasure_warnings(
        &mut self,
        fleet: &mut Fleet<'_>,
        node: usize,
        pending: &[PendingErasure],
    ) {
        let now = fleet.world.now();
        // The operator leaves overdue edits to the scenario's own commands first.
        let last_readmit = fleet
            .scenario
            .readmit
            .iter()
            .map(|readmit| readmit.at.0)
            .fold(fleet.scenario.duration.0, Time::max);
        let is_stuck = |request: &&PendingErasure| match request {
            _ if !request.overdue.is_empty() => now > last_readmit + REPEAT_AFTER,
            PendingErasure { is_answered: true, .. } => false,
            _ => request.keeper.is_none() || (request.awaited.is_empty() && !request.unsettled.is_empty()),
        };
        for request in pending.iter().filter(is_stuck).filter(|_| fleet.is_honest(node)).collect::<Vec<_>>() {
            let Erasing { events, began, open, .. } = &self;
            let is_able = |admin: &usize| {
                let key = fleet.world.node(*admin).key;
                fleet.has_current_copy(*admin)
                    && open.values().all(|(command, _)| command.admin != *admin)
                    && fleet
                        .world
                        .charter(fleet.founding.space, *admin)
                        .is_some_and(|it| it.is_admin(key) && it.stands(request.statement))
            };
            let others = fleet.honest_running().into_iter().filter(|_| !request.overdue.is_empty());
            if let Some(event) =
                events.get(&request.statement).copied().filter(|event| began[event] + REPEAT_AFTER <= now)
                && let Some(admin) = [node].into_iter().chain(others).find(is_able)
            {
                self.begin_erasure(fleet, Command { event, admin, is_repetition: true });
            }
        }
    }

    /// Forgets the commands of a node that has restarted.
    pub(super) fn end_erase_commands(&mut self, node: usize) {
        self.open.retain(|_, (command, _)| command.admin != node);
    }

    /// Makes the run undecided for each erasure that was never requested.
    pub(super) fn check_requested(&self) -> Checked {
        let mut checked = Checked::default();
        for event in self.failed() {
            let words = format!("erase {} did not happen: its node was down or refused", event + 1);
            checked.undecided.push(words);
        }
        checked
    }
}

/// The number of the document that an `[[erase]]` names. Its own number counts only those of the shared space.
fn erased_document(fleet: &Fleet<'_>, erase: &Erase) -> usize {
    let names = &fleet.retention.names;
    let number = erase.document.unwrap_or(0);
    let numbered = number
        .checked_sub(fleet.scenario.workload.documents)
        .map_or(number as usize, |rank| names.short_lived.start + rank as usize);
    erase.doc.as_ref().and_then(|name| names.number(name)).unwrap_or(numbered)
}

fn erased_by(fleet: &Fleet<'_>, command: Command) -> Erased {
    Erased::Document(fleet.name_of(erased_document(fleet, &fleet.scenario.erase[command.event])))
}
