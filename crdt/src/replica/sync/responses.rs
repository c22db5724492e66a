//! Handles responses from peers: applies the statements and deltas in them, and advances the sync session.
//!
//! Responses to confirmation requests, comparisons and notices are passed to those components.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::requests::UNSUPPORTED;
use super::sessions::rounds::Round;
use super::sessions::{Asked, Goal, Goals, Pull, Task};
use crate::budget::Offence;
use crate::charter::VerifiedStatement;
use crate::exchange::{Greeting, RefusalCode, Response};
use crate::gossip::{ScreenedAnswer, ScreenedDelta};
use crate::history::ItemKey;
use crate::id::{AuthorKey, SpaceId};
use crate::incarnation::VerifiedIncarnation;
use crate::limits::STATEMENTS_MAX;
use crate::planted::is_planted;
use crate::replica::core::Core;
use crate::replica::documents::receive::Taken;
use crate::replica::effect::{Counted, Note};
use crate::replica::step::Step;
use crate::store::StoreError;
use crate::time::Moment;

impl Core {
    /// Handles the response to a request, or the request's failure.
    pub(crate) fn answered(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        id: u64,
        answer: Result<ScreenedAnswer, String>,
    ) -> Result<(), StoreError> {
        let Some(asked) = self.repair.take_question(key, id) else {
            return Ok(());
        };
        let asked = match asked {
            Asked::Confirm(question) => {
                let now = step.now.monotonic;
                if self.waits.on_response(
                    now,
                    &mut self.spaces,
                    &mut self.repair,
                    key,
                    &question,
                    answer.ok(),
                ) {
                    self.sessions().repair_soon(now, key);
                }
                return Ok(());
            }
            Asked::Compare(question) => {
                let (comparisons, mut context) = self.comparing(step);
                comparisons.on_response(step, &mut context, key, question, answer);
                return Ok(());
            }
            Asked::Notice => {
                self.notices.on_response(key, answer.ok());
                return Ok(());
            }
            asked => asked,
        };
        let forgets = answer.is_err() && is_planted("forget-want-after-timeout");
        if let (Asked::Fetch { space, goals, .. }, false) = (&asked, forgets) {
            self.sessions().release(key, *space, goals);
        }
        match answer {
            Err(_) => {
                self.repair.introduce_again(key);
                if let Asked::Fetch { space, .. } = &asked {
                    self.repair.fetch_lost(key, *space);
                }
                self.sessions().dialogue_failed(step.now.monotonic, key, None);
            }
            Ok(ScreenedAnswer::Malformed(error)) => {
                if error.is_newer() {
                    step.count(Counted::Refused(UNSUPPORTED), 1);
                } else {
                    self.peers.offend(step, key, Offence::Garbage, "malformed_answer");
                }
                step.note(Note::ExchangeRefused { peer: key, reason: error.to_string() });
                self.sessions().dialogue_failed(step.now.monotonic, key, None);
            }
            Ok(ScreenedAnswer::Plain(Response::Busy { retry_after_ms })) => {
                let retry = Duration::from_millis(retry_after_ms.into());
                self.sessions().dialogue_failed(step.now.monotonic, key, Some(retry));
                if let Asked::Task(task @ Task::Reconcile { .. }) = asked {
                    // Resume in the next session. A large reconciliation might never finish if it restarted.
                    self.sessions().push_task(key, task);
                }
            }
            Ok(ScreenedAnswer::Plain(Response::Refused { code, reason })) => {
                self.refused_by(step, key, asked, code, reason);
            }
            Ok(answer) => {
                let went_on = match self.take_answer(step, key, asked, answer) {
                    Ok(true) => self.sessions().next_task(step, key),
                    Ok(false) => {
                        self.peers.offend(step, key, Offence::Garbage, "unexpected_answer");
                        self.sessions().dialogue_failed(step.now.monotonic, key, None);
                        Ok(())
                    }
                    Err(error) => Err(error),
                };
                if went_on.is_err() {
                    self.sessions().dialogue_failed(step.now.monotonic, key, None);
                }
                return went_on;
            }
        }
        Ok(())
    }

    fn refused_by(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        asked: Asked,
        code: RefusalCode,
        reason: String,
    ) {
        if let Asked::Task(Task::Join { space, .. }) = asked {
            // Every peer is asked, but a refusal counts only from a known member (a founder) or a seed.
            let is_led_to = self.peers.policy().seeds().any(|(_, peer)| peer == Some(key));
            if code == RefusalCode::JoinRefused
                && let Some(space) = self.spaces.get_mut(&space).filter(|space| space.ticket.is_some())
                && (is_led_to || space.charter.is_member(key))
            {
                space.join_refused = Some(reason.clone());
                step.note(Note::JoinRefused { space: space.id, peer: key, reason });
            }
            // Another peer may witness the join. Continue with the spaces shared with this one.
            if self.sessions().next_task(step, key).is_ok() {
                return;
            }
        } else {
            step.note(Note::ExchangeRefused { peer: key, reason });
        }
        self.sessions().dialogue_failed(step.now.monotonic, key, None);
    }

    /// Handles a request that was never sent because its step failed to commit.
    pub(crate) fn question_lost(&mut self, now: Moment, key: AuthorKey, id: u64) {
        match self.repair.take_question(key, id) {
            None => return,
            Some(Asked::Confirm(question)) => return self.waits.ask_again(now, key, &question),
            Some(Asked::Notice) => return self.notices.settle(key, false),
            Some(Asked::Compare(question)) => return self.comparisons.retry(now, question),
            Some(Asked::Fetch { space, goals, .. }) => self.sessions().release(key, space, &goals),
            Some(Asked::Task(_)) => {}
        }
        self.sessions().dialogue_failed(now, key, None);
    }

    /// Applies a response. Returns false if it does not match the request.
    fn take_answer(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        asked: Asked,
        answer: ScreenedAnswer,
    ) -> Result<bool, StoreError> {
        match (asked, answer) {
            (Asked::Task(Task::Hello), ScreenedAnswer::Plain(Response::Hello(greetings))) => {
                self.take_greetings(step, key, &greetings);
            }
            (Asked::Task(Task::Join { space, .. }), ScreenedAnswer::Joined(statements)) => {
                self.take_statements(step, space, key, statements);
                // The response was truncated. The witness already treats this node as a member, so pull the rest.
                if let Some(held) = self.spaces.get(&space).filter(|space| space.ticket.is_some()) {
                    let pull = Pull::new(&held.charter);
                    self.sessions().push_task(key, Task::Statements { space, pull });
                }
            }
            (
                Asked::Task(Task::Statements { space, pull }),
                ScreenedAnswer::Statements { statements, lacking, more, tips },
            ) => {
                let after = pull.after + statements.len() as u64;
                let goes_on = more && after > pull.after && after < STATEMENTS_MAX as u64;
                self.take_statements(step, space, key, statements);
                if goes_on {
                    let pull = Pull { after, ..pull };
                    self.sessions().push_task(key, Task::Statements { space, pull });
                } else if !lacking.is_empty()
                    && let Some(held) = self.spaces.get(&space)
                    && held.charter.syncs_with(key)
                {
                    let ids = held.charter.beyond(&tips).map(VerifiedStatement::id).collect();
                    self.sessions().push_task(key, Task::Push { space, ids });
                }
            }
            (Asked::Task(Task::Push { space, ids }), ScreenedAnswer::Plain(Response::Done)) => {
                self.sessions().push_task(key, Task::Push { space, ids });
            }
            (
                Asked::Task(Task::Reconcile { space, holdings, mut run }),
                ScreenedAnswer::Plain(Response::Ranges(answers)),
            ) => {
                // Stop reconciling if this node has left the space.
                if let Some(held) = self.spaces.get(&space) {
                    run.take_answers(&held.items, answers);
                    self.sessions().reconcile_on(step, key, space, holdings, run);
                }
            }
            (Asked::Task(Task::Offer { space, items }), ScreenedAnswer::Plain(Response::Done)) => {
                if !items.is_empty() {
                    self.sessions().push_task(key, Task::Offer { space, items });
                }
            }
            (
                Asked::Fetch { space, goals, rest, round, at },
                ScreenedAnswer::Deltas { incarnations, deltas, more },
            ) => {
                if more || !rest.is_empty() {
                    self.repair.fetch_filled(key, step.now.monotonic.since(at));
                }
                self.take_deltas(step, key, space, incarnations, deltas, (goals, rest, round, more));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn take_greetings(&mut self, step: &mut Step<'_>, key: AuthorKey, greetings: &[Greeting]) {
        let tags = self.spaces.by_tag(key, self.identity.key());
        let theirs: BTreeMap<SpaceId, Greeting> = greetings
            .iter()
            .take(self.spaces.len())
            .filter_map(|greeting| Some((*tags.get(&greeting.tag)?, *greeting)))
            .collect();
        for (space, greeting) in &theirs {
            self.greeted(step, *space, key);
            if let Some(held) = self.spaces.get_mut(space) {
                held.views.on_greeting(step.now.monotonic, key);
                self.entries.on_greeting(step.now.monotonic, *space, key);
                if greeting.statements == held.charter.fingerprint() {
                    held.note_fingerprint(step.now.monotonic, key, greeting.items);
                }
            }
        }
        self.sessions().plan_statements(key, &theirs);
        self.sessions().plan_comparisons(step.now.monotonic, key, &theirs);
    }

    /// Admits the deltas of a fetch response independently of each other, then plans the next fetch.
    fn take_deltas(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        space: SpaceId,
        incarnations: Vec<VerifiedIncarnation>,
        deltas: Vec<ScreenedDelta>,
        (mut goals, rest, round, more): (Goals, Goals, Option<Box<Round>>, bool),
    ) {
        for incarnation in incarnations {
            if incarnation.space() == space {
                self.screener.learn_incarnation(incarnation);
            }
        }
        let asked = goals.len();
        // Items for which a delta arrived, and documents whose history grew.
        let (mut told, mut grown) = (BTreeSet::new(), BTreeSet::new());
        for delta in deltas {
            if let ScreenedDelta::Verified(delta, _) = &delta {
                step.count(Counted::FetchedBytes, delta.bytes() as u64);
            }
            let item = delta.item();
            let before = self.held_items(space);
            match self.take_delta(step, space, key, delta) {
                Ok(Taken::Unknown) => step.count(Counted::Refused("unknown_incarnation"), 1),
                Ok(Taken::AuthorsFault | Taken::Refused(_)) => {
                    // Another request would return the same delta.
                    if let Some((item, goal)) = item.and_then(|item| goals.remove_entry(&item)) {
                        let (Goal::Reach(seq) | Goal::Contradict(seq)) = goal;
                        self.repair.run_refused(step.now.monotonic, key, (space, item), seq);
                    }
                }
                Ok(Taken::Whole | Taken::Waiting | Taken::NoRoom) => {}
                // One unreadable document must not stop the others from syncing.
                Err(error) => step.note(Note::StoreFault { error }),
            }
            told.extend(item);
            grown.extend(item.filter(|_| self.held_items(space) != before).map(ItemKey::document));
        }
        if !grown.is_empty()
            && let Some(held) = self.spaces.get_mut(&space)
        {
            held.views.on_fetched(step.now.monotonic);
        }
        if let Some(mut round) = round {
            round.answered(goals, &told, !grown.is_empty());
            return self.sessions().round_on(key, space, !grown.is_empty(), round);
        }
        let in_vain = |item: &ItemKey| told.contains(item) && !grown.contains(&item.document());
        let (again, goals): (Goals, Goals) = goals.into_iter().partition(|(item, _)| in_vain(item));
        // Stop if the peer claims to have more but sent nothing that was requested.
        let goes_on = more && (!grown.is_empty() || goals.len() < asked);
        let goals = if goes_on { goals } else { Goals::new() };
        self.sessions().fetch_on(key, space, !grown.is_empty(), [goals, rest, again]);
    }

    fn held_items(&self, space: SpaceId) -> Option<u64> {
        self.spaces.get(&space).map(|space| space.items.fingerprint())
    }
}
