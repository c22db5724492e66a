//! Outgoing requests: builds the request for each session task, sends it and tracks it until the response.

use std::collections::VecDeque;

use minicbor::bytes::ByteVec;

use super::fetch::OFFERED_ITEMS_MAX;

use super::{InFlight, Sessions, Task};
use crate::base::codec;
use crate::base::id::{AuthorKey, SpaceId, StatementId};
use crate::base::limits::SYNC_CHUNK_BYTES;
use crate::base::time::Moment;
use crate::charter::JoinRequest;
use crate::protocol::sync::{Request, encode_message};
use crate::replica::interface::output::Output;
use crate::replica::state::step::Step;

impl Sessions<'_> {
    /// Returns a join task for each space whose join is not approved yet, and that the peer may hold.
    pub(super) fn join_tasks(&self, key: AuthorKey) -> Vec<Task> {
        let spaces = self.context.spaces;
        let peer = self.state.peers.get(&key);
        spaces
            .values()
            .filter_map(|space| {
                let invite = space.ticket.as_ref()?.invite;
                peer.filter(|peer| !peer.inbound || peer.may_hold(key, spaces, space))
                    .map(|_| Task::Join { space: space.id, invite })
            })
            .collect()
    }

    /// Sends a request and records it as in flight. Does nothing if the peer is not connected.
    pub(crate) fn ask(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        in_flight: InFlight,
        request: &Request,
    ) {
        let Some(peer) = self.state.peers.get_mut(&key) else { return };
        self.state.last_request_id += 1;
        let id = self.state.last_request_id;
        peer.in_flight.insert(id, in_flight);
        step.outputs.push(Output::SendRequest { peer: key, id, body: encode_message(request) });
    }

    /// Builds the request for a task about retention. Returns `None` for any other, or if there is nothing to request.
    pub(super) fn retention_request(&self, peer: AuthorKey, task: &Task) -> Option<(InFlight, Request)> {
        let (&Task::Retention { space } | &Task::Blobs { space }) = task else { return None };
        let held = self.context.spaces.shared_with(peer, space).filter(|held| !held.withholds_from(peer))?;
        let retention = Some(&held.retention).filter(|retention| retention.is_enabled())?;
        let (task, request) = match task {
            Task::Retention { .. } => (Task::Retention { space }, retention.status_request(peer)),
            _ => (
                Task::Blobs { space },
                retention.blobs_request(peer, self.state.peers.get(&peer)?.pace.bytes_max())?,
            ),
        };
        Some((InFlight::Task(task), Request::Retention(space, request)))
    }

    /// Returns true if nothing keeps this node from comparing a space's items with the peer's.
    pub(super) fn may_reconcile(&self, peer: AuthorKey, space: SpaceId) -> bool {
        self.context.spaces.get(&space).is_some_and(|space| {
            !space.withholds_from(peer) && space.charter.syncs_with(peer) && space.retention.agrees_with(peer)
        })
    }

    /// Builds the request for a task. Returns `None` if the task has nothing to request now.
    pub(super) fn task_request(&mut self, peer: AuthorKey, task: Task) -> Option<(InFlight, Request)> {
        match task {
            Task::Reconcile { space, .. }
            | Task::Offer { space, .. }
            | Task::Fetch { space, .. }
            | Task::FetchAgain { space, .. }
            | Task::Round { space, .. }
                if self
                    .context
                    .spaces
                    .get(&space)
                    .is_some_and(|space| space.withholds_from(peer) || !space.charter.syncs_with(peer)) =>
            {
                None
            }
            Task::Retention { .. } | Task::Blobs { .. } | Task::List(_) => None,
            Task::Reconcile { space, .. }
                if self
                    .context
                    .spaces
                    .get(&space)
                    .is_some_and(|space| !space.retention.agrees_with(peer)) =>
            {
                self.state.leave_incomplete(peer, space);
                None
            }
            Task::Hello => {
                // A sync requested from here on schedules another session after this one.
                if let Some(peer) = self.state.peers.get_mut(&peer) {
                    peer.due = Moment(u64::MAX);
                }
                Some((InFlight::Task(Task::Hello), Request::Hello(self.hello(peer))))
            }
            Task::Join { space, .. } => {
                // Since the task was queued, the join may have been approved or its ticket replaced.
                let ticket = self.context.spaces.get(&space)?.ticket.as_deref()?;
                let request =
                    JoinRequest::new(ticket, self.context.identity, self.context.options.name.clone());
                let body = Request::Join(ByteVec::from(codec::encode(&request)));
                Some((InFlight::Task(Task::Join { space, invite: ticket.invite }), body))
            }
            Task::Statements { space, pull } => {
                let pull = pull.resume(&self.context.spaces.get(&space)?.charter)?;
                let request = Request::Statements { space, tips: pull.tips.clone(), after: pull.after };
                Some((InFlight::Task(Task::Statements { space, pull }), request))
            }
            Task::Push { space, mut ids } => {
                let statements = self.statements_page(space, &mut ids);
                let is_empty = statements.is_empty();
                let request = Request::TakeStatements { space, statements };
                let pushed = InFlight::Task(Task::Push { space, ids });
                (!is_empty).then_some((pushed, request))
            }
            Task::Reconcile { space, fingerprints, mut reconciliation } => {
                // Resend unchanged the ranges that a busy peer did not answer.
                let ranges = reconciliation.repeat_ranges().or_else(|| reconciliation.next_ranges())?;
                let request = Request::Reconcile { space, salt: reconciliation.salt(), ranges };
                Some((InFlight::Task(Task::Reconcile { space, fingerprints, reconciliation }), request))
            }
            Task::Offer { space, mut items } => {
                let rest = items.split_off(items.len().min(OFFERED_ITEMS_MAX));
                let request = Request::Offer { space, items };
                Some((InFlight::Task(Task::Offer { space, items: rest }), request))
            }
            Task::Fetch { space, goals } => self.fetch_request(peer, space, goals),
            Task::Round { space, round } => self.round_request(peer, space, round),
            // These items lacked dependencies. Retry after the queued fetches, and only if some fetch made progress.
            again @ Task::FetchAgain { .. } if self.state.peers.get(&peer)?.plans_fetch() => {
                self.state.peers.get_mut(&peer)?.tasks.push_back(again);
                None
            }
            Task::FetchAgain { space, goals, productive_fetches } => {
                let has_progressed = self
                    .state
                    .peers
                    .get(&peer)
                    .is_some_and(|peer| peer.productive_fetches > productive_fetches);
                has_progressed.then(|| self.fetch_request(peer, space, goals)).flatten()
            }
        }
    }

    /// Removes as many statements from the front of `ids` as fit in one message, and returns them encoded.
    fn statements_page(&self, space: SpaceId, ids: &mut VecDeque<StatementId>) -> Vec<ByteVec> {
        let mut page = Vec::new();
        let mut bytes_left = SYNC_CHUNK_BYTES;
        let Some(space) = self.context.spaces.get(&space) else { return page };
        while let Some(id) = ids.front() {
            let bytes = space.charter.statement(*id).map(|statement| statement.to_bytes());
            let length = bytes.as_ref().map_or(0, Vec::len);
            if length > bytes_left {
                break;
            }
            bytes_left -= length;
            page.extend(bytes.map(ByteVec::from));
            ids.pop_front();
        }
        page
    }
}
