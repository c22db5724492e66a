//! Handles incoming requests and notices: applies rate limits, checks membership and dispatches.
//!
//! The responder keeps no session state. `server` builds the responses that read a space.

use minicbor::bytes::ByteVec;

use crate::base::codec;
use crate::base::id::{AuthorKey, SpaceId};
use crate::charter::JoinRequest;
use crate::protocol::gossip::ValidatedRequest;
use crate::protocol::membership::View;
use crate::protocol::rate_limit::{Offence, Usage};
use crate::protocol::sync::retention::RetentionRequest;
use crate::protocol::sync::{
    Greeting, MessageError, RefusalCode, Request, Response, StatusRequest, encode_message, greeting_tag,
};
use crate::replica::core::Core;
use crate::replica::core::governing::admission::WitnessFault;
use crate::replica::core::governing::statements::LOG_FULL;
use crate::replica::freshness::{Claim, Claimed, fetching};
use crate::replica::interface::output::{LogEvent, Metric, Output};
use crate::replica::interface::status::JOIN_OF_REVOKED_KEY;
use crate::replica::state::step::Step;
use crate::replica::sync::server::queue::Fetch;
use crate::replica::sync::server::{FAULT_RETRY_MS, Server, busy, not_admitted, refused};
use crate::replica::sync::sessions::discovery::tagged;
use crate::replica::sync::sessions::greetings::greetings_for;
use crate::replica::sync::sessions::listing::size_greeting;
use crate::store::StoreError;

/// Rejection code counted for messages of an unknown version or kind.
pub(crate) const UNSUPPORTED: &str = "unsupported";
/// Retry delay for a wait, while this node fetches the heartbeats of new members.
const INTRODUCTION_RETRY_MS: u32 = 50;

impl Core {
    /// Handles a peer's request.
    pub(crate) fn on_request(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        id: u64,
        request: Result<ValidatedRequest, MessageError>,
    ) -> Result<(), StoreError> {
        let now = step.now.monotonic;
        let usage = match &request {
            Ok(ValidatedRequest::Plain(Request::Confirm { documents, .. })) => {
                Usage::Confirm(documents.len() as u64)
            }
            Ok(ValidatedRequest::Acks(_, acks)) => Usage::Confirm(acks.len() as u64),
            Ok(ValidatedRequest::Heartbeats(_, relayed)) => Usage::Confirm(relayed.len() as u64),
            _ => self.request_usage(peer),
        };
        let refusal = match self.peers.charge_request(step, peer, usage) {
            Err(over) => Some(busy(over)),
            Ok(()) => request.as_ref().ok().and_then(|request| self.refuse_request(step, peer, request)),
        };
        let response = match refusal {
            Some(refusal) => refusal,
            None => match request {
                Err(error) => self.unreadable(step, peer, error),
                Ok(ValidatedRequest::Plain(Request::Fetch { space, wants, bytes_max }))
                    if self.spaces.shared_with(peer, space).is_some() =>
                {
                    let fetch = Fetch { peer, id, space, wants, bytes_max };
                    match self.server.enqueue_fetch(now, fetch) {
                        // Queued. The response is sent at the end of this step or a later one.
                        None => return Ok(()),
                        Some(busy) => busy,
                    }
                }
                Ok(request) => self.respond(step, peer, request).unwrap_or_else(|error| {
                    step.note(LogEvent::StoreFault { error });
                    Response::Busy { retry_after_ms: FAULT_RETRY_MS }
                }),
            },
        };
        step.outputs.push(Output::SendResponse { peer, id, body: encode_message(&response) });
        Ok(())
    }

    /// A session with a hub takes several requests for each of its spaces, so they count against the higher limit.
    fn request_usage(&self, peer: AuthorKey) -> Usage {
        let is_hub = self.anti_entropy.peers().get(&peer).is_some_and(|peer| peer.discovery.is_hub());
        if is_hub { Usage::Confirm(1) } else { Usage::Request }
    }

    fn unreadable(&mut self, step: &mut Step<'_>, peer: AuthorKey, error: MessageError) -> Response {
        if error.is_newer() {
            step.count(Metric::Refused(UNSUPPORTED), 1);
            return refused(RefusalCode::Unsupported, error.to_string());
        }
        self.peers.offend(step, peer, Offence::Garbage, "malformed_request");
        refused(RefusalCode::Malformed, error.to_string())
    }

    fn respond(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        request: ValidatedRequest,
    ) -> Result<Response, StoreError> {
        // Statements are signed, so a non-member may push them. A new member presents its own join this way. A `Look`
        // is charged before it is refused.
        let is_for_members = !matches!(
            request,
            ValidatedRequest::TakeStatements { .. } | ValidatedRequest::Plain(Request::Look(_))
        );
        if is_for_members
            && request.space().is_some_and(|space| self.spaces.shared_with(peer, space).is_none())
        {
            return Ok(not_admitted());
        }
        match request {
            ValidatedRequest::Plain(request) => return self.respond_to_plain(step, peer, request),
            ValidatedRequest::TakeStatements { space, statements } if self.spaces.contains_key(&space) => {
                return Ok(self.receive_pushed_statements(step, space, peer, statements));
            }
            ValidatedRequest::TakeStatements { .. } => return Ok(not_admitted()),
            ValidatedRequest::Acks(space, acks) => self.receive_acks(step.now.monotonic, space, acks),
            ValidatedRequest::Heartbeats(space, relayed) => {
                self.membership().receive_relayed_heartbeats(step, space, peer, relayed)
            }
            ValidatedRequest::Entries(space, page) => {
                self.entries.on_page(step.now, &self.spaces, space, page)
            }
            ValidatedRequest::Fork(verified) => step.attempt(|step| self.receive_proof(step, *verified)),
            ValidatedRequest::Refused(why) => self.peers.refuse(step, peer, why.offence(), why.code()),
        }
        Ok(Response::Done)
    }

    /// Answers a request without signed content. The caller has checked the peer's membership.
    fn respond_to_plain(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        request: Request,
    ) -> Result<Response, StoreError> {
        let now = step.now.monotonic;
        Ok(match request {
            Request::Hello(greetings) => self.greet(step, peer, &greetings),
            Request::Join(request) => self.answer_join(step, peer, &request),
            Request::Statements { space, tips, after } => {
                self.spaces.get(&space).map_or_else(not_admitted, |space| {
                    self.server
                        .statements(now, &mut self.peers, peer, space, &tips, after)
                        .unwrap_or_else(busy)
                })
            }
            Request::Reconcile { space, salt, ranges } => {
                self.spaces.get(&space).map_or_else(not_admitted, |space| {
                    self.server
                        .reconcile(now, &mut self.peers, peer, space, salt, &ranges)
                        .unwrap_or_else(busy)
                })
            }
            Request::List { space, after, limit } => {
                self.spaces.get(&space).map_or_else(not_admitted, |space| {
                    self.server.list(step, &mut self.peers, peer, space, (after, limit)).unwrap_or_else(busy)
                })
            }
            Request::Offer { space, items } => {
                self.sessions().receive_offer(now, peer, space, &items);
                Response::Done
            }
            Request::Look(StatusRequest { space, items }) => {
                let space = self.spaces.shared_with(peer, space).filter(|space| !space.withholds_from(peer));
                let position = self.position_of(step);
                Server::look(now, &mut self.peers, peer, space, position, &items).unwrap_or_else(busy)
            }
            Request::Confirm { space, documents, items } => {
                // The last request of a wait for the space names no heads.
                let is_whole = matches!(&documents[..], [only] if only.heads.is_empty());
                let held = is_whole.then(|| self.spaces.get_mut(&space)).flatten();
                if held.is_some_and(|held| held.views.introductions().ask(now, &held.presence, peer)) {
                    return Ok(Response::Busy { retry_after_ms: INTRODUCTION_RETRY_MS });
                }
                self.confirm(step, peer, space, &documents, items)?
            }
            Request::Retention(space, request) => self.answer_retention(step, peer, space, request),
            Request::Fetched(space, progress) => {
                self.spaces
                    .entry(space)
                    .and_modify(|held| held.note_fingerprint(now, peer, progress.fingerprint));
                self.sessions().on_fetched(space, peer, progress);
                Response::Done
            }
            Request::View { space, view } => {
                self.receive_view(step, space, peer, &view);
                Response::Done
            }
            Request::Roster(space, roster) => {
                self.membership().receive_roster(space, peer, &roster);
                Response::Done
            }
            Request::WellConnected(is) => {
                self.peers.on_connectivity(now, peer, is);
                Response::Done
            }
            Request::EntryDigest { space, digest, is_reply } => {
                self.entries.on_digest(space, peer, &digest, is_reply);
                Response::Done
            }
            Request::GossipKey { space, covers, key } => {
                self.receive_gossip_key(space, peer, covers, key);
                Response::Done
            }
            // Unreachable: a member's fetch was queued, and validation gives signed content variants of its own.
            Request::Fetch { .. }
            | Request::TakeStatements { .. }
            | Request::Acks { .. }
            | Request::Heartbeats { .. }
            | Request::Entries { .. }
            | Request::Fork { .. } => not_admitted(),
        })
    }

    fn receive_view(&mut self, step: &mut Step<'_>, space: SpaceId, peer: AuthorKey, view: &View) {
        self.membership().receive_membership_view(step, space, peer, view);
        if !view.is_request_by(peer) {
            self.waits.on_liveness(space);
        }
    }

    /// Answers a `Hello`, which has one greeting for each space. Extra greetings carry the sender's freshness claim, a
    /// leaf's mark, and a space's number of items.
    fn greet(&mut self, step: &mut Step<'_>, peer: AuthorKey, greetings: &[Greeting]) -> Response {
        let tagged = tagged(greetings);
        let mut sessions = self.sessions();
        let mut common = sessions.recognise(peer, &tagged);
        sessions.on_hello(peer, &tagged, &common);
        common.retain(|space, _| self.spaces.shared_with(peer, *space).is_some());
        for (space, greeting) in &common {
            self.record_greeting(step, *space, peer);
            self.membership().on_mark(*space, peer, greeting, &tagged);
            let theirs = Claimed::of(&tagged, greeting.tag);
            let Some(state) = self.spaces.get_mut(space) else { continue };
            if matches!(theirs.claim, Claim::Restored | Claim::Behind) {
                state.presence.forget_held(peer);
            }
            if state.freshness.on_claim(peer, theirs) {
                self.sessions().sync_soon(step.now.monotonic, peer);
                // Two nodes that both wait would greet each other without a pause.
                if theirs == Claim::Current.into() {
                    self.anti_entropy.request_session(step.now.monotonic, peer);
                }
            }
        }
        let own = self.identity.key();
        let is_leaf = self.peers.policy().is_leaf();
        let spaces = common.iter().filter_map(|(space, theirs)| Some((self.spaces.get(space)?, theirs)));
        let mut greetings = greetings_for(own, peer, spaces.clone().map(|(space, _)| space), is_leaf);
        greetings.extend(spaces.clone().filter_map(|(space, _)| {
            let tag = greeting_tag(space.id, own, peer);
            fetching::greeting(step.now.monotonic, space, self.anti_entropy.peers(), peer, tag)
        }));
        let differing = spaces.filter(|(space, theirs)| {
            space.items.fingerprint() != theirs.items
                && space.charter.is_member(own)
                && !space.withholds_from(peer)
        });
        greetings.extend(
            differing.map(|(space, _)| size_greeting(greeting_tag(space.id, own, peer), &space.items)),
        );
        Response::Hello(greetings)
    }

    fn answer_join(&mut self, step: &mut Step<'_>, peer: AuthorKey, request: &[u8]) -> Response {
        if let Err(over) = self.peers.charge(step.now.monotonic, peer, Usage::Join) {
            return busy(over);
        }
        let request: JoinRequest = match codec::decode(request, "join request") {
            Ok(request) => request,
            Err(error) => {
                self.peers.offend(step, peer, Offence::Garbage, "malformed_join");
                return refused(RefusalCode::Malformed, error.to_string());
            }
        };
        match self.witness(step, peer, &request) {
            Ok(statements) => Response::Joined(statements.into_iter().map(ByteVec::from).collect()),
            Err(WitnessFault::UnknownSpace) => not_admitted(),
            Err(WitnessFault::Refused(reason)) if reason.is_transient() => {
                refused(RefusalCode::NotAdmitted, reason.to_string())
            }
            Err(WitnessFault::Refused(reason)) => refused(RefusalCode::JoinRefused, reason.to_string()),
            Err(WitnessFault::Revoked) => refused(RefusalCode::JoinRefused, JOIN_OF_REVOKED_KEY),
            Err(WitnessFault::Full) => refused(RefusalCode::JoinRefused, LOG_FULL),
            Err(WitnessFault::Failed) => refused(RefusalCode::NotAdmitted, "this node cannot witness now"),
        }
    }

    /// Answers a member's retention request.
    fn answer_retention(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        id: SpaceId,
        request: RetentionRequest,
    ) -> Response {
        let now = step.now.monotonic;
        let Some(space) = self.spaces.get_mut(&id).filter(|space| !space.withholds_from(peer)) else {
            return not_admitted();
        };
        if let Err(over) = self.server.check_budget(now, peer) {
            return busy(over);
        }
        let Ok(response) = space.retention.respond((&step.transaction, space.index), id, &request) else {
            return Response::Busy { retry_after_ms: FAULT_RETRY_MS };
        };
        let bytes = encode_message(&response).len() as u64;
        if let Err(over) = self.server.charge(now, &mut self.peers, peer, bytes) {
            return busy(over);
        }
        if let RetentionRequest::Status(theirs, _) = request
            && self.anti_entropy.peers().contains_key(&peer)
            && space.retention.on_summary(peer, theirs)
        {
            self.sessions().sync_soon(now, peer);
        }
        response
    }
}
