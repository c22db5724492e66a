//! Handles responses from peers: applies the statements and deltas in them, and advances the sync session.
//!
//! Responses to confirmation requests, comparisons and notices are passed to those components.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::base::id::{AuthorKey, SpaceId};
use crate::base::limits::{FETCH_WANTS_MAX, STATEMENTS_MAX};
use crate::base::planted::is_planted;
use crate::base::time::Moment;
use crate::charter::VerifiedStatement;
use crate::history::ItemKey;
use crate::history::incarnation::VerifiedIncarnation;
use crate::protocol::gossip::{ValidatedDelta, ValidatedResponse};
use crate::protocol::rate_limit::Offence;
use crate::protocol::sync::retention::RetentionAnswer;
use crate::protocol::sync::{Greeting, RangeResponse, RefusalCode, Response};
use crate::replica::core::Core;
use crate::replica::core::answering::requests::UNSUPPORTED;
use crate::replica::documents::arrival::{Arrival, DeltaOutcome};
use crate::replica::interface::output::{LogEvent, Metric};
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::discovery::tagged;
use crate::replica::sync::sessions::listing::ListTask;
use crate::replica::sync::sessions::rounds::Round;
use crate::replica::sync::sessions::{Goal, Goals, InFlight, Pull, Task};
use crate::replica::sync::waits::Context;
use crate::store::StoreError;

impl Core {
    /// Handles the response to a request, or the request's failure.
    pub(crate) fn on_response(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        id: u64,
        answer: Result<ValidatedResponse, String>,
    ) -> Result<(), StoreError> {
        if let Ok(ValidatedResponse::Retention(answer)) = answer {
            return self.on_retention_response(step, key, id, answer);
        }
        let Some(in_flight) = self.anti_entropy.take_in_flight(key, id) else {
            return Ok(());
        };
        let in_flight = match in_flight {
            InFlight::Confirm(batch) => {
                let now = step.now.monotonic;
                if self.waits.on_batch_response(
                    now,
                    &mut self.spaces,
                    &mut self.anti_entropy,
                    (key, &batch),
                    answer.ok(),
                ) {
                    self.sessions().sync_soon(now, key);
                }
                return Ok(());
            }
            InFlight::Inclusion(space, request) => {
                if let Some(space) = self.spaces.get_mut(&space) {
                    let own = self.identity.key();
                    let mut context = Context { step, own, space, anti_entropy: &mut self.anti_entropy };
                    self.waits.on_check_response(&mut context, key, request, answer.ok());
                }
                return Ok(());
            }
            InFlight::Compare(pending) => {
                let (comparisons, mut context) = self.comparing(step);
                comparisons.on_response(step, &mut context, key, pending, answer);
                return Ok(());
            }
            InFlight::Notice => {
                self.notices.finish_in_flight(key, answer.is_ok());
                return Ok(());
            }
            in_flight => in_flight,
        };
        let forgets = answer.is_err() && is_planted("forget-want-after-timeout");
        if let (InFlight::Fetch { space, goals, .. }, false) = (&in_flight, forgets) {
            self.sessions().release_items(key, *space, goals);
        }
        match answer {
            Err(_) => {
                self.anti_entropy.introduce_again(key);
                if let InFlight::Fetch { space, .. } | InFlight::Task(Task::List(ListTask { space, .. })) =
                    &in_flight
                {
                    self.anti_entropy.fetch_lost(key, *space);
                }
                self.anti_entropy.record_failure(step, key);
                self.sessions().session_failed(step.now.monotonic, key, None);
            }
            Ok(ValidatedResponse::Malformed(error)) => {
                if error.is_newer() {
                    step.count(Metric::Refused(UNSUPPORTED), 1);
                } else {
                    self.peers.offend(step, key, Offence::Garbage, "malformed_answer");
                }
                step.note(LogEvent::SyncRefused { peer: key, reason: error.to_string() });
                self.anti_entropy.record_failure(step, key);
                self.sessions().session_failed(step.now.monotonic, key, None);
            }
            Ok(ValidatedResponse::Plain(Response::Busy { retry_after_ms })) => {
                let retry = Duration::from_millis(retry_after_ms.into());
                self.anti_entropy.introduce_again(key);
                self.sessions().session_failed(step.now.monotonic, key, Some(retry));
                if let InFlight::Task(task @ Task::Reconcile { .. }) = in_flight {
                    // Resume in the next session. A large reconciliation might never finish if it restarted.
                    self.sessions().push_task(key, task);
                }
            }
            Ok(ValidatedResponse::Plain(Response::Refused { code, reason })) => {
                self.refused_by(step, key, in_flight, code, reason);
            }
            Ok(answer) => {
                let continued = match self.apply_response(step, key, in_flight, answer) {
                    Ok(true) => self.sessions().next_task(step, key),
                    Ok(false) => {
                        self.peers.offend(step, key, Offence::Garbage, "unexpected_answer");
                        self.sessions().session_failed(step.now.monotonic, key, None);
                        Ok(())
                    }
                    Err(error) => Err(error),
                };
                if continued.is_err() {
                    self.sessions().session_failed(step.now.monotonic, key, None);
                }
                return continued;
            }
        }
        Ok(())
    }

    /// Handles the response to a request about retention.
    fn on_retention_response(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        id: u64,
        answer: RetentionAnswer,
    ) -> Result<(), StoreError> {
        let is_expected = |in_flight: &InFlight| {
            matches!(in_flight, InFlight::Task(Task::Retention { .. } | Task::Blobs { .. }))
        };
        if !self
            .anti_entropy
            .peers()
            .get(&key)
            .and_then(|peer| peer.in_flight.get(&id))
            .is_some_and(is_expected)
        {
            return self.on_response(step, key, id, Err("unexpected response".to_owned()));
        }
        if let Some(InFlight::Task(task)) = self.anti_entropy.take_in_flight(key, id)
            && self.on_retention_answer(step, key, &task, answer)
        {
            return self.sessions().next_task(step, key);
        }
        self.peers.offend(step, key, Offence::Garbage, "unexpected_answer");
        self.sessions().session_failed(step.now.monotonic, key, None);
        Ok(())
    }

    fn refused_by(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        in_flight: InFlight,
        code: RefusalCode,
        reason: String,
    ) {
        if let (InFlight::Task(Task::Push { space, .. }), RefusalCode::NotAdmitted) = (&in_flight, code) {
            self.sessions().record_push_refused(key, *space);
        }
        // A host with a secret approves its own join, and pushes it.
        let is_own_join =
            matches!(in_flight, InFlight::Task(Task::Push { .. })) && code == RefusalCode::JoinRefused;
        if let InFlight::Task(Task::Join { space, invite: refused }) = in_flight
            && let Some(invite) =
                self.spaces.get(&space).and_then(|space| Some(space.ticket.as_ref()?.invite))
            && invite != refused
        {
            // The refused ticket has been replaced, so ask again with the new one.
            self.sessions().push_task(key, Task::Join { space, invite });
            if self.sessions().next_task(step, key).is_ok() {
                return;
            }
        } else if let InFlight::Task(Task::Join { space, .. } | Task::Push { space, .. }) = in_flight
            && (is_own_join || matches!(in_flight, InFlight::Task(Task::Join { .. })))
        {
            // Every peer is asked, but a refusal counts only from a known member (a founder) or a seed.
            let is_seed = self.peers.policy().seeds().any(|(_, peer)| peer == Some(key));
            if code == RefusalCode::JoinRefused
                && let Some(space) =
                    self.spaces.get_mut(&space).filter(|space| is_own_join || space.ticket.is_some())
                && (is_seed || is_own_join || space.charter.is_member(key))
            {
                space.join_refused = Some(reason.clone());
                step.note(LogEvent::JoinRefused { space: space.id, peer: key, reason });
            }
            // Another peer may witness the join. Continue with the spaces shared with this one.
            if self.sessions().next_task(step, key).is_ok() {
                return;
            }
        } else if let InFlight::Task(Task::Retention { space }) = in_flight {
            // The peer withholds this space. Continue with the other spaces.
            if code == RefusalCode::NotAdmitted {
                let theirs = self.anti_entropy.claim_of(key, space);
                self.spaces.entry(space).and_modify(|space| space.freshness.on_withheld(key, theirs));
            }
            self.anti_entropy.leave_incomplete(key, space);
            if self.sessions().next_task(step, key).is_ok() {
                return;
            }
        } else {
            step.note(LogEvent::SyncRefused { peer: key, reason });
            self.anti_entropy.record_failure(step, key);
        }
        self.sessions().session_failed(step.now.monotonic, key, None);
    }

    /// Handles a request that was never sent because its step failed to commit.
    pub(crate) fn on_request_unsent(&mut self, now: Moment, key: AuthorKey, id: u64) {
        match self.anti_entropy.take_in_flight(key, id) {
            // An inclusion check resends its request after a timeout.
            None | Some(InFlight::Inclusion(..)) => return,
            Some(InFlight::Confirm(batch)) => {
                self.waits.on_batch_response(
                    now,
                    &mut self.spaces,
                    &mut self.anti_entropy,
                    (key, &batch),
                    None,
                );
                return;
            }
            Some(InFlight::Notice) => return self.notices.finish_in_flight(key, false),
            Some(InFlight::Compare(pending)) => return self.comparisons.retry(now, pending),
            Some(InFlight::Fetch { space, goals, .. }) => self.sessions().release_items(key, space, &goals),
            Some(InFlight::Task(_)) => {}
        }
        self.sessions().session_failed(now, key, None);
    }

    /// Applies a response. Returns false if it does not match the request.
    fn apply_response(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        in_flight: InFlight,
        answer: ValidatedResponse,
    ) -> Result<bool, StoreError> {
        match (in_flight, answer) {
            (InFlight::Task(Task::Hello), ValidatedResponse::Plain(Response::Hello(greetings))) => {
                self.receive_greetings(step, key, &greetings);
            }
            (InFlight::Task(Task::Join { space, .. }), ValidatedResponse::Joined(statements)) => {
                self.receive_statements(step, space, key, statements);
                // The response was truncated. The witness already treats this node as a member, so pull the rest.
                if self.spaces.get(&space).is_some_and(|space| space.ticket.is_some()) {
                    self.sessions().push_task(key, Task::Statements { space, pull: Pull::default() });
                }
            }
            (
                InFlight::Task(Task::Statements { space, pull }),
                ValidatedResponse::Statements { statements, lacking, more, tips },
            ) => {
                let after = pull.after + statements.len() as u64;
                let continues = more && after > pull.after && after < STATEMENTS_MAX as u64;
                let count = |core: &Self| core.spaces.get(&space).map_or(0, |space| space.charter.len());
                let before = count(self);
                self.receive_statements(step, space, key, statements);
                let added = count(self).saturating_sub(before);
                self.sessions().record_pulled(key, added);
                self.note_claim(key, space);
                if self.peers.policy().is_leaf() && added > 0 {
                    // The next greeting gets this node the heartbeats of new members.
                    self.sessions().sync_soon(step.now.monotonic, key);
                }
                if continues {
                    let pull = Pull { after, ..pull };
                    self.sessions().push_task(key, Task::Statements { space, pull });
                } else if !lacking.is_empty()
                    && let Some(space_state) = self.spaces.get(&space)
                    && space_state.charter.syncs_with(key)
                    && let ids =
                        VecDeque::from_iter(space_state.charter.beyond(&tips).map(VerifiedStatement::id))
                    && self
                        .anti_entropy
                        .peers()
                        .get(&key)
                        .is_some_and(|peer| !peer.pulls_for_itself(step.now.monotonic, ids.len()))
                {
                    self.sessions().push_task(key, Task::Push { space, ids });
                }
            }
            (InFlight::Task(Task::Push { space, ids }), ValidatedResponse::Plain(Response::Done)) => {
                self.sessions().push_task(key, Task::Push { space, ids });
            }
            (
                InFlight::Task(Task::Reconcile { space, fingerprints, mut reconciliation }),
                ValidatedResponse::Plain(Response::Ranges(answers)),
            ) => {
                // Stop reconciling if this node has left the space.
                if let Some(space_state) = self.spaces.get(&space) {
                    reconciliation.take_answers(&space_state.items, answers);
                    self.sessions().continue_reconcile(step, key, space, fingerprints, reconciliation);
                }
            }
            (InFlight::Task(Task::List(task)), ValidatedResponse::Plain(Response::Ranges(answers))) => {
                let [Some(RangeResponse::Items(page))] = answers.as_slice() else { return Ok(false) };
                self.sessions().continue_listing(key, task, page);
            }
            (InFlight::Task(Task::Offer { space, items }), ValidatedResponse::Plain(Response::Done)) => {
                if !items.is_empty() {
                    self.sessions().push_task(key, Task::Offer { space, items });
                }
            }
            (
                InFlight::Fetch { space, goals, rest, round, at },
                ValidatedResponse::Deltas { incarnations, deltas, more },
            ) => {
                // The latency sets the size of later responses, so only a large fetch is measured.
                if more || !rest.is_empty() || goals.len() > FETCH_WANTS_MAX / 2 {
                    self.anti_entropy.record_fetch_latency(key, step.now.monotonic.since(at));
                }
                self.receive_deltas(step, key, space, incarnations, deltas, (goals, rest, round, more));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn receive_greetings(&mut self, step: &mut Step<'_>, key: AuthorKey, greetings: &[Greeting]) {
        let greetings = &tagged(greetings);
        let mut theirs = self.sessions().recognise(key, greetings);
        theirs.retain(|space, _| self.spaces.get(space).is_some_and(|space| !space.presence.refuses(key)));
        for (space, greeting) in &theirs {
            self.record_greeting(step, *space, key);
            self.membership().on_mark(*space, key, greeting, greetings);
            self.membership().on_accepted(step.now.monotonic, *space, key);
            if let Some(space_state) = self.spaces.get_mut(space) {
                self.entries.on_greeting(step.now.monotonic, *space, key);
                if greeting.statements == space_state.charter.fingerprint() {
                    space_state.note_fingerprint(step.now.monotonic, key, greeting.items);
                    self.peers.raising.on_equal_statements(step.now.monotonic, space_state, key);
                }
            }
        }
        let is_equal =
            theirs.iter().all(|(space, theirs)| self.items_fingerprint(*space) == Some(theirs.items));
        self.anti_entropy.record_progress(step, key, is_equal);
        self.sessions().plan_statements(key, &theirs);
        self.sessions().plan_coverage(key, &theirs, greetings);
        theirs.keys().for_each(|space| self.note_claim(key, *space));
        self.sessions().plan_reconciliations(step.now.monotonic, key, &theirs, greetings);
    }

    /// Passes on a peer's claim as soon as it is a known member, which is before any change is fetched from it.
    fn note_claim(&mut self, key: AuthorKey, space: SpaceId) {
        if let Some(theirs) = self.spaces.shared_with(key, space).and(self.anti_entropy.claim_of(key, space))
        {
            self.spaces.entry(space).and_modify(|space| _ = space.freshness.on_claim(key, theirs));
        }
    }

    /// Admits the deltas of a fetch response independently of each other, then plans the next fetch.
    ///
    /// `goals` are the requested items, and `rest` those that did not fit in the request. `round` is present if one
    /// document is being fetched in rounds. `more` is true if the peer has further deltas for `goals`.
    fn receive_deltas(
        &mut self,
        step: &mut Step<'_>,
        key: AuthorKey,
        space: SpaceId,
        incarnations: Vec<VerifiedIncarnation>,
        deltas: Vec<ValidatedDelta>,
        (mut goals, rest, round, more): (Goals, Goals, Option<Box<Round>>, bool),
    ) {
        for incarnation in incarnations {
            if incarnation.space() == space {
                self.validator.learn_incarnation(incarnation);
            }
        }
        let requested = goals.len();
        // Items for which a delta arrived, and documents whose history grew.
        let mut received = BTreeSet::new();
        let mut grown = BTreeSet::new();
        let mut bytes = 0;
        for delta in deltas {
            if let ValidatedDelta::Verified(delta, _) = &delta {
                step.count(Metric::FetchedBytes, delta.bytes() as u64);
                bytes += delta.bytes();
            }
            let item = delta.item();
            let before = self.items_fingerprint(space);
            match self.receive_delta(step, space, key, Arrival::Fetched, delta) {
                Ok(DeltaOutcome::Unknown) => step.count(Metric::Refused("unknown_incarnation"), 1),
                Ok(DeltaOutcome::AuthorsFault | DeltaOutcome::Refused(_)) => {
                    // Another request would return the same delta.
                    if let Some((item, goal)) = item.and_then(|item| goals.remove_entry(&item)) {
                        let (Goal::Reach(seq) | Goal::ProveFork(seq)) = goal;
                        self.anti_entropy.record_refused_item(step.now.monotonic, key, (space, item), seq);
                    }
                }
                Ok(DeltaOutcome::Deferred) => self.anti_entropy.leave_incomplete(key, space),
                Ok(DeltaOutcome::Whole | DeltaOutcome::Waiting) => {}
                // One unreadable document must not stop the others from syncing.
                Err(error) => step.note(LogEvent::StoreFault { error }),
            }
            received.extend(item);
            grown.extend(item.filter(|_| self.items_fingerprint(space) != before).map(ItemKey::document));
        }
        if !grown.is_empty()
            && let Some(space_state) = self.spaces.get_mut(&space)
        {
            space_state.views.on_fetched(step.now.monotonic);
            self.anti_entropy.record_progress(step, key, true);
            self.sessions().record_delivery(key, bytes);
        }
        if let Some(mut round) = round {
            round.on_response(goals, &received, !grown.is_empty());
            return self.sessions().continue_round(key, space, !grown.is_empty(), round);
        }
        // Deltas that added nothing may lack dependencies. Their items are retried after another fetch makes progress.
        let unproductive = |item: &ItemKey| received.contains(item) && !grown.contains(&item.document());
        let (again, goals): (Goals, Goals) = goals.into_iter().partition(|(item, _)| unproductive(item));
        // Stop if the peer claims to have more but sent nothing that was requested.
        let continues = more && (!grown.is_empty() || goals.len() < requested);
        let goals = if continues { goals } else { Goals::new() };
        self.sessions().continue_fetch(key, space, !grown.is_empty(), [goals, rest, again]);
    }

    fn items_fingerprint(&self, space: SpaceId) -> Option<u64> {
        self.spaces.get(&space).map(|space| space.items.fingerprint())
    }

    /// Applies a retention response, and plans the request that follows it. Returns false if it does not match the request.
    fn on_retention_answer(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        task: &Task,
        answer: RetentionAnswer,
    ) -> bool {
        let quota = self.options.space_bytes_max;
        let next = match (task, answer) {
            (Task::Retention { space }, RetentionAnswer::Status(id, status)) if id == *space => {
                let Some(space) = self.spaces.get_mut(&id).filter(|space| space.charter.is_member(peer))
                else {
                    return true;
                };
                let follow_up = space.retention.on_status(&space.charter, step, peer, status, quota);
                if follow_up.must_reconcile {
                    self.sessions().ensure_reconcile(peer, id);
                }
                if !follow_up.agrees {
                    self.anti_entropy.leave_incomplete(peer, id);
                }
                follow_up.task
            }
            (Task::Blobs { space }, RetentionAnswer::Blobs(blobs)) => {
                self.spaces.get_mut(space).and_then(|space| {
                    space.retention.on_blobs_response(space.id, space.index, step, peer, blobs, quota)
                })
            }
            _ => return false,
        };
        if let Some(task) = next {
            self.sessions().push_task(peer, task);
        }
        true
    }
}
