//! Runs a scenario's `[[erase]]` events with the requests that the real command makes, and plays the operator who erases
//! again if a warning asks for that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use starling_crdt::admin::{Erased, PlanError, Settling};
use starling_crdt::base::id::{AuthorKey, StatementId};
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::{LocalRequest, Nodes, PendingErasure, Refusal, Reply};
use starling_crdt::replica::{OwnWrites, Selected, Selection, Subject, WaitRequest};

use super::Due;
use crate::checks::oracle::archive::{Changes, Erasure};
use crate::checks::properties::exceptions::Exception;
use crate::record::{FaultRecord, FaultSpan};
use crate::runner::run::{Agenda, Run};
use crate::world::queue::{SECOND, Time};

/// Time for the writers to answer before a value is written afresh.
const ASK_TIME: Duration = Duration::from_secs(8);
/// The pause before an operator repeats a refused command, or follows a warning again.
const REPEAT_AFTER: Time = 4 * SECOND;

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
}

impl Run<'_> {
    pub(in crate::runner) fn erase(&mut self, event: usize) {
        let admin = self.scenario.erase[event].by.candidates(self.scenario)[0];
        self.begin_erasure(Command { event, admin, is_repetition: false });
    }

    fn begin_erasure(&mut self, command: Command) {
        self.retention.erasing.began.insert(command.event, self.world.now());
        self.ask_for(command, LocalRequest::Retention { space: self.founding.space }, Awaited::Status);
    }

    fn ask_for(&mut self, command: Command, request: LocalRequest, awaited: Awaited) {
        let ticket = self.world.submit(command.admin, request);
        self.retention.erasing.open.extend(ticket.map(|ticket| (ticket, (command, awaited))));
    }

    pub(in crate::runner) fn erasure_replied(&mut self, ticket: u64, reply: &Result<Reply, Refusal>) {
        let Some((command, awaited)) = self.retention.erasing.open.remove(&ticket) else { return };
        let space = self.founding.space;
        match (awaited, reply) {
            (Awaited::Status, Ok(Reply::Retention(_, status))) => {
                let selection = Selection { remaining: true, ..Selection::default() };
                let awaited = Awaited::Members(status.written_off_keepers.clone());
                self.ask_for(command, LocalRequest::Charter { space, selection }, awaited);
            }
            (Awaited::Members(departed), Ok(Reply::Charter(members))) => {
                self.prepare_erasure(command, &departed, members)
            }
            (Awaited::Writers(keeper, settling), Ok(Reply::Waited(waited))) if waited.satisfied => {
                self.settle(command, keeper, settling);
            }
            (Awaited::Writers(keeper, _) | Awaited::Settled(keeper), Ok(_)) => {
                self.request_erasure(command, keeper)
            }
            _ => {}
        }
    }

    fn erased_by(&self, command: Command) -> Erased {
        Erased::Document(self.name_of(self.erased_document(&self.scenario.erase[command.event])))
    }

    fn prepare_erasure(
        &mut self,
        command: Command,
        departed: &[AuthorKey],
        Selected { charter, reports, .. }: &Selected,
    ) {
        let (space, own) = (self.founding.space, self.world.node(command.admin).key);
        let alive = reports.iter().filter(|report| report.state == Some(State::Alive));
        let candidates = Vec::from_iter([own].into_iter().chain(alive.map(|report| report.member.key)));
        let planned = self.world.inspect(space, command.admin, |planner| {
            let settling = planner.settling(&self.erased_by(command), own)?.pop();
            Ok((planner.erasing_keeper(departed, &candidates)?, settling))
        });
        match planned {
            Some(Ok((keeper, None))) => self.request_erasure(command, keeper),
            Some(Ok((keeper, Some(settling)))) => {
                let members = reports.iter().map(|report| report.member.key);
                let writers = members.filter(|key| charter.may_write(*key, &settling.document));
                let groups = Vec::from_iter(writers.map(|writer| BTreeSet::from([writer])));
                if settling.afresh.is_empty() || groups.is_empty() {
                    return self.settle(command, keeper, settling);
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
                self.ask_for(command, LocalRequest::Wait { space, wait }, Awaited::Writers(keeper, settling));
            }
            // A member that has not been heard from holds the level back, and a keeper that is written off may return.
            Some(Err(PlanError::BelowLevel | PlanError::NoKeeper)) if !command.is_repetition => {
                self.put(self.world.now() + REPEAT_AFTER, Agenda::Retention(Due::EraseAgain(command.event)));
            }
            Some(Err(_)) | None => {}
        }
    }

    fn settle(&mut self, command: Command, keeper: AuthorKey, Settling { document, afresh }: Settling) {
        let request = LocalRequest::Settle { space: self.founding.space, document, afresh };
        self.ask_for(command, request, Awaited::Settled(keeper));
    }

    fn request_erasure(&mut self, command: Command, keeper: AuthorKey) {
        let Command { event, admin, .. } = command;
        let (erased, own) = (self.erased_by(command), self.world.node(admin).key);
        let Some(statement) =
            self.world.administer(self.founding.space, admin, |planner| planner.erase(&erased, own, keeper))
        else {
            return;
        };
        let archive = &self.retention.archives[self.erased_document(&self.scenario.erase[event])];
        let view = archive.views.get(&admin).cloned().unwrap_or_default();
        let held = archive.select(|change| change.held.contains_key(&admin));
        let erasure = Erasure { statement, issuer: admin, at: self.world.now(), view, held };
        self.retention.erasing.uncommitted.push((command, erasure));
    }

    /// Records the requests that a node has just stored. One whose commit fails never happens.
    pub(super) fn note_erasures(&mut self, node: usize) {
        for (command, erasure) in std::mem::take(&mut self.retention.erasing.uncommitted) {
            if erasure.issuer != node || self.has_statement(node, erasure.statement) != Some(true) {
                self.retention.erasing.uncommitted.push((command, erasure));
                continue;
            }
            let document = self.erased_document(&self.scenario.erase[command.event]);
            let nodes =
                (0..self.world.nodes().len()).filter(|_| self.exceptions.has(Exception::ErasedOverdue));
            let hidden = Changes::from_iter(nodes.flat_map(|node| self.listed(node, document)));
            let archive = &mut self.retention.archives[document];
            // The value must survive. The issuer's hidden changes need not, nor edits that are already overdue anywhere.
            for number in (&erasure.held | &hidden).difference(&erasure.view) {
                archive.changes[*number].is_erased |= archive.changes[*number].listed.is_some();
            }
            self.retention.erasing.events.insert(erasure.statement, command.event);
            let span = FaultSpan { from_us: erasure.at, to_us: erasure.at, nodes: vec![node as u32] };
            archive.erasures.push(erasure);
            self.retention.unread.extend((0..self.world.nodes().len()).map(|node| (node, document)));
            let again = if command.is_repetition { " again" } else { "" };
            let words = format!("erase {}{again} at {}", self.name_of(document), self.plans[node].name);
            self.retention.actions.push(FaultRecord::action("erase", words, span));
        }
    }

    /// Erases again if a node's warning asks for that: on that node, or else on an admin's.
    pub(super) fn follow_erasure_warnings(&mut self, node: usize, pending: &[PendingErasure]) {
        let now = self.world.now();
        // The operator leaves overdue edits to the scenario's own commands first.
        let last_readmit = self
            .scenario
            .readmit
            .iter()
            .map(|readmit| readmit.at.0)
            .fold(self.scenario.duration.0, Time::max);
        let is_stuck = |request: &&PendingErasure| match request {
            _ if !request.overdue.is_empty() => now > last_readmit + REPEAT_AFTER,
            PendingErasure { is_answered: true, .. } => false,
            _ => request.keeper.is_none() || (request.awaited.is_empty() && !request.unsettled.is_empty()),
        };
        for request in pending.iter().filter(is_stuck).filter(|_| self.is_honest(node)).collect::<Vec<_>>() {
            let Erasing { events, began, open, .. } = &self.retention.erasing;
            let is_able = |admin: &usize| {
                let key = self.world.node(*admin).key;
                self.has_current_copy(*admin)
                    && open.values().all(|(command, _)| command.admin != *admin)
                    && self
                        .world
                        .charter(self.founding.space, *admin)
                        .is_some_and(|it| it.is_admin(key) && it.stands(request.statement))
            };
            let others = self.sound().into_iter().filter(|_| !request.overdue.is_empty());
            if let Some(event) =
                events.get(&request.statement).copied().filter(|event| began[event] + REPEAT_AFTER <= now)
                && let Some(admin) = [node].into_iter().chain(others).find(is_able)
            {
                self.begin_erasure(Command { event, admin, is_repetition: true });
            }
        }
    }

    /// Forgets the commands of a node that has restarted.
    pub(super) fn end_erase_commands(&mut self, node: usize) {
        self.retention.erasing.open.retain(|_, (command, _)| command.admin != node);
    }
}
