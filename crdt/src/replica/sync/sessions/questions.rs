//! The questions of a dialogue: what each task asks, and how what was asked is remembered.

use std::collections::VecDeque;

use minicbor::bytes::ByteVec;

use super::fetch::OFFERED_ITEMS_MAX;
use super::greetings::greetings_for;
use super::{Asked, Sessions, Task};
use crate::charter::JoinRequest;
use crate::codec;
use crate::exchange::{Request, encode_message};
use crate::id::{AuthorKey, SpaceId, StatementId};
use crate::limits::EXCHANGE_CHUNK_BYTES;
use crate::replica::effect::Effect;
use crate::replica::step::Step;
use crate::time::Moment;

impl Sessions<'_> {
    /// The request that asks `peer` to witness this node's join, while that is pending.
    pub(super) fn join_tasks(&self) -> Vec<Task> {
        let pending = self.context.spaces.values().filter_map(|space| space.ticket.as_deref());
        pending
            .map(|ticket| {
                let request =
                    JoinRequest::new(ticket, self.context.identity, self.context.options.name.clone());
                Task::Join { space: request.space, request: codec::encode(&request) }
            })
            .collect()
    }

    /// Sends a question and remembers what it was.
    pub(crate) fn ask(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        asked: Asked,
        request: &impl minicbor::Encode<()>,
    ) {
        let Some(peer) = self.state.peers.get_mut(&key) else { return };
        self.state.questions += 1;
        let id = self.state.questions;
        peer.asked.insert(id, asked);
        step.effects.push(Effect::Ask { peer: key, id, body: encode_message(request) });
    }

    /// What a task asks; nothing when it has nothing left to ask.
    pub(super) fn question(&mut self, peer: AuthorKey, task: Task) -> Option<(Asked, Request)> {
        match task {
            Task::Reconcile { space, .. }
            | Task::Offer { space, .. }
            | Task::Fetch { space, .. }
            | Task::FetchAgain { space, .. }
            | Task::Round { space, .. }
                if self.context.spaces.get(&space).is_some_and(|space| !space.charter.syncs_with(peer)) =>
            {
                None
            }
            Task::Hello => {
                // Whoever asks for a repair from now on gets another dialogue after this one.
                if let Some(peer) = self.state.peers.get_mut(&peer) {
                    peer.due = Moment(u64::MAX);
                }
                let greetings =
                    greetings_for(self.context.identity.key(), peer, self.context.spaces.values());
                Some((Asked::Task(Task::Hello), Request::Hello(greetings)))
            }
            Task::Join { space, request } => {
                let body = Request::Join(ByteVec::from(request.clone()));
                Some((Asked::Task(Task::Join { space, request }), body))
            }
            Task::Statements { space, pull } => {
                let request = Request::Statements { space, tips: pull.tips.clone(), after: pull.after };
                Some((Asked::Task(Task::Statements { space, pull }), request))
            }
            Task::Push { space, mut ids } => {
                let statements = self.statements_page(space, &mut ids);
                let is_empty = statements.is_empty();
                let request = Request::TakeStatements { space, statements };
                let pushed = Asked::Task(Task::Push { space, ids });
                (!is_empty).then_some((pushed, request))
            }
            Task::Reconcile { space, holdings, mut run } => {
                // What a busy peer did not answer is asked again as it was.
                let ranges = run.repeat_ranges().or_else(|| run.next_ranges())?;
                let request = Request::Reconcile { space, salt: run.salt(), ranges };
                Some((Asked::Task(Task::Reconcile { space, holdings, run }), request))
            }
            Task::Offer { space, mut items } => {
                let rest = items.split_off(items.len().min(OFFERED_ITEMS_MAX));
                let request = Request::Offer { space, items };
                Some((Asked::Task(Task::Offer { space, items: rest }), request))
            }
            Task::Fetch { space, goals } => self.fetch_question(peer, space, goals),
            Task::Round { space, round } => self.round_question(peer, space, round),
            // What came of these runs rests on something else: that may have come since, or comes with what is planned.
            again @ Task::FetchAgain { .. } if self.state.peers.get(&peer)?.plans_fetch() => {
                self.state.peers.get_mut(&peer)?.tasks.push_back(again);
                None
            }
            Task::FetchAgain { space, goals, brought } => {
                let came = self.state.peers.get(&peer).is_some_and(|peer| peer.brought > brought);
                came.then(|| self.fetch_question(peer, space, goals)).flatten()
            }
        }
    }

    /// Takes from the front of `ids` as many statements as fit into one message.
    fn statements_page(&self, space: SpaceId, ids: &mut VecDeque<StatementId>) -> Vec<ByteVec> {
        let (mut page, mut room) = (Vec::new(), EXCHANGE_CHUNK_BYTES);
        let Some(space) = self.context.spaces.get(&space) else { return page };
        while let Some(id) = ids.front() {
            let bytes = space.charter.statement(*id).map(|statement| statement.to_bytes());
            let length = bytes.as_ref().map_or(0, Vec::len);
            if length > room {
                break;
            }
            room -= length;
            page.extend(bytes.map(ByteVec::from));
            ids.pop_front();
        }
        page
    }
}
