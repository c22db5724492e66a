//! The answering side of exchanges: from what this node holds, keeping nothing about who asked.

use std::collections::BTreeSet;

use minicbor::bytes::ByteVec;

use super::fetches::state::Fetch;
use super::sessions::greetings::greetings_for;
use crate::budget::{Offence, OverBudget, Usage};
use crate::charter::JoinRequest;
use crate::codec;
use crate::exchange::{
    DocumentHeads, Greeting, ItemName, Look, MessageError, RefusalCode, Request, Response, Standing,
    answer_ranges, encode_message, items_asked,
};
use crate::gossip::ScreenedRequest;
use crate::history::{ItemKey, Source};
use crate::id::{AuthorKey, ChangeHash, DocumentName, SpaceId, StatementId};
use crate::limits::{COMPARED_ITEMS_MAX, EXCHANGE_CHUNK_BYTES, SPACES_MAX, STATEMENT_TIPS_TOLD_MAX};
use crate::replica::authority::admission::WitnessFault;
use crate::replica::core::Core;
use crate::replica::effect::{Counted, Effect, Note};
use crate::replica::space::Space;
use crate::replica::step::Step;
use crate::store::tables::document_record;
use crate::store::{StoreError, StoreRead, Table};
use crate::time::Moment;

/// Counted for messages of a version or kind that this node does not know.
pub(crate) const UNSUPPORTED: &str = "unsupported";
/// When to ask again after this node could not read its own rows.
const FAULT_RETRY_MS: u32 = 5_000;
/// When to ask again what is held here while the last commit is in doubt: the questions have the store tried.
const DOUBT_RETRY_MS: u32 = 100;
/// What one item costs in a reconciliation, as bytes served: its key, number and hash are read.
const ITEM_COST: u64 = 72;
/// Documents of one question about which it is told whether they are held; the asker asks about the others again.
pub(crate) const CONFIRMED_DOCUMENTS_MAX: usize = 64;

fn refused(code: RefusalCode, reason: impl Into<String>) -> Response {
    Response::Refused { code, reason: reason.into() }
}

pub(crate) fn not_admitted() -> Response {
    refused(RefusalCode::NotAdmitted, "this node shares no such space with you")
}

impl Core {
    /// Answers a peer's question.
    pub(crate) fn asked(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        id: u64,
        request: Result<ScreenedRequest, MessageError>,
    ) -> Result<(), StoreError> {
        let now = step.now.monotonic;
        let usage = match &request {
            Ok(ScreenedRequest::Plain(Request::Confirm { documents, .. })) => {
                Usage::Confirm(documents.len() as u64)
            }
            _ => Usage::Request,
        };
        let response = match self.peers.charge_request(step, peer, usage) {
            Err(over) => busy(over),
            Ok(()) => match request {
                Err(error) => self.unreadable(step, peer, error),
                Ok(ScreenedRequest::Plain(Request::Fetch { space, wants, bytes_max }))
                    if self.spaces.shared_with(peer, space).is_some() =>
                {
                    let fetch = Fetch { peer, id, space, wants, bytes_max };
                    let refused = match self.serves(now, peer) {
                        Ok(()) => self.fetches.put_off(fetch),
                        Err(over) => Some(busy(over)),
                    };
                    match refused {
                        // It is answered at the end of this step or of one soon after.
                        None => return Ok(()),
                        Some(busy) => busy,
                    }
                }
                Ok(request) => self.respond(step, peer, request).unwrap_or_else(|error| {
                    step.note(Note::StoreFault { error });
                    Response::Busy { retry_after_ms: FAULT_RETRY_MS }
                }),
            },
        };
        step.effects.push(Effect::Answer { peer, id, body: encode_message(&response) });
        Ok(())
    }

    fn unreadable(&mut self, step: &mut Step<'_>, peer: AuthorKey, error: MessageError) -> Response {
        if error.is_newer() {
            step.count(Counted::Refused(UNSUPPORTED), 1);
            return refused(RefusalCode::Unsupported, error.to_string());
        }
        self.peers.offend(step, peer, Offence::Garbage, "malformed_request");
        refused(RefusalCode::Malformed, error.to_string())
    }

    fn respond(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        request: ScreenedRequest,
    ) -> Result<Response, StoreError> {
        let request = match request {
            // A statement speaks for itself, whoever brings it: so a new member shows its own join.
            ScreenedRequest::TakeStatements { space, statements } if self.spaces.contains_key(&space) => {
                return Ok(self.take_brought(step, space, peer, statements));
            }
            ScreenedRequest::TakeStatements { .. } => return Ok(not_admitted()),
            ScreenedRequest::Plain(request) => request,
        };
        Ok(match request {
            Request::Hello(greetings) => self.greet(step, peer, &greetings),
            Request::Join(request) => self.answer_join(step, peer, &request),
            // Whatever is of this kind was told apart above.
            Request::TakeStatements { .. } => not_admitted(),
            Request::Statements { space, tips, after } => {
                self.answer_statements(step, peer, space, &tips, after)
            }
            Request::Reconcile { space, salt, ranges } => {
                let Some(held) = self.spaces.shared_with(peer, space) else { return Ok(not_admitted()) };
                let now = step.now.monotonic;
                if let Err(over) = self.serves(now, peer) {
                    return Ok(busy(over));
                }
                let bytes = items_asked(&held.items, &ranges) as u64 * ITEM_COST;
                if let Err(over) = self.charge_served(now, peer, bytes) {
                    return Ok(busy(over));
                }
                match self.spaces.shared_with(peer, space) {
                    None => not_admitted(),
                    Some(space) => Response::Ranges(answer_ranges(&space.items, salt, &ranges)),
                }
            }
            // Those of members were put off.
            Request::Fetch { .. } => not_admitted(),
            Request::Offer { space, items } => {
                if self.spaces.shared_with(peer, space).is_none() {
                    return Ok(not_admitted());
                }
                self.sessions().take_offer(step.now.monotonic, peer, space, &items);
                Response::Done
            }
            Request::Look(Look { space, items }) => {
                let usage = Usage::BytesServed(items.len() as u64 * ITEM_COST);
                if let Err(over) = self.peers.charge(step.now.monotonic, peer, usage) {
                    return Ok(busy(over));
                }
                match self.spaces.shared_with(peer, space) {
                    None => not_admitted(),
                    Some(space) => Response::Looked(self.standing(step, space, &items)),
                }
            }
            Request::Confirm { space, documents, items } => {
                if self.spaces.shared_with(peer, space).is_none() {
                    return Ok(not_admitted());
                }
                self.confirm(step, peer, space, &documents, items)?
            }
        })
    }

    /// Whether a peer has a share left of what it is served. What a question costs is known only when most of the work is
    /// done, so for whom there was no room none is done again before there is.
    pub(crate) fn serves(&self, now: Moment, peer: AuthorKey) -> Result<(), OverBudget> {
        let from = self.repair.peers().get(&peer).map_or(now, |known| known.served_from);
        if now < from { Err(OverBudget { retry_after: from.since(now) }) } else { Ok(()) }
    }

    /// Charges a peer for what it is served.
    pub(crate) fn charge_served(
        &mut self,
        now: Moment,
        peer: AuthorKey,
        bytes: u64,
    ) -> Result<(), OverBudget> {
        let charged = self.peers.charge(now, peer, Usage::BytesServed(bytes));
        if let Err(over) = charged {
            self.repair.delay_serving(peer, now + over.retry_after);
        }
        charged
    }

    fn greet(&mut self, step: &mut Step<'_>, peer: AuthorKey, greetings: &[Greeting]) -> Response {
        let tags = self.spaces.by_tag(peer, self.identity.key());
        let common: BTreeSet<SpaceId> = greetings
            .iter()
            .take(SPACES_MAX)
            .filter_map(|greeting| tags.get(&greeting.tag).copied())
            .filter(|space| self.spaces.shared_with(peer, *space).is_some())
            .collect();
        common.iter().for_each(|space| self.greeted(step, *space, peer));
        Response::Hello(greetings_for(
            self.identity.key(),
            peer,
            common.iter().filter_map(|space| self.spaces.get(space)),
        ))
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
            Err(WitnessFault::Refused(reason)) if reason.is_passing() => {
                refused(RefusalCode::NotAdmitted, reason.to_string())
            }
            Err(WitnessFault::Refused(reason)) => refused(RefusalCode::JoinRefused, reason.to_string()),
            Err(WitnessFault::Revoked) => refused(
                RefusalCode::JoinRefused,
                "this key was revoked; only an admin's `starling grant` readmits it",
            ),
            Err(WitnessFault::Failed) => refused(RefusalCode::NotAdmitted, "this node cannot witness now"),
        }
    }

    fn answer_statements(
        &mut self,
        step: &Step<'_>,
        peer: AuthorKey,
        space: SpaceId,
        tips: &[StatementId],
        after: u64,
    ) -> Response {
        let Some(space) = self.spaces.shared_with(peer, space) else { return not_admitted() };
        let now = step.now.monotonic;
        if let Err(over) = self.serves(now, peer) {
            return busy(over);
        }
        let (response, bytes) = statements(space, tips, after);
        self.charge_served(now, peer, bytes as u64).map_or_else(busy, |()| response)
    }

    /// Tells what is durable here. What this very step takes in is durable when the answer leaves; what the store shows
    /// after a commit that failed may not be.
    pub(crate) fn confirm(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        id: SpaceId,
        documents: &[DocumentHeads],
        items: Option<u64>,
    ) -> Result<Response, StoreError> {
        if self.doubted {
            step.tries_store = true;
            return Ok(Response::Busy { retry_after_ms: DOUBT_RETRY_MS });
        }
        let Some(space) = self.spaces.get(&id) else { return Ok(not_admitted()) };
        // Who asks about everything may remove its own copy then, so a node that is to remove its own says no.
        let keeps = !self.is_to_leave(id);
        let mut held = vec![items.is_none_or(|items| keeps && items == space.items.fingerprint())];
        for DocumentHeads { document, heads } in documents.iter().take(CONFIRMED_DOCUMENTS_MAX) {
            match self.holds(step, peer, id, document, heads)? {
                Ok(holds) => held.push(holds),
                Err(over) => return Ok(busy(over)),
            }
        }
        Ok(Response::Confirmed(held))
    }

    /// Whether a document has these changes. Its history is read only where nothing at hand tells, at the asker's cost.
    fn holds(
        &mut self,
        step: &Step<'_>,
        peer: AuthorKey,
        id: SpaceId,
        document: &DocumentName,
        heads: &[ChangeHash],
    ) -> Result<Result<bool, OverBudget>, StoreError> {
        let Some(space) = self.spaces.get(&id) else { return Ok(Ok(false)) };
        if self.documents.history(&(space.index, document.clone())).is_none() {
            let known = step.transaction.value(Table::Documents, &space.index.document(document.as_str()))?;
            let Some(known) = known else { return Ok(Ok(heads.is_empty())) };
            let known = document_record(document, &known)?;
            if heads.iter().all(|head| known.heads.binary_search(head).is_ok()) {
                return Ok(Ok(true));
            }
            let unread =
                Source { store: &step.transaction, space: space.index, name: document }.unsummarised()?;
            let usage = Usage::HistoryRead(known.bytes.unwrap_or(0).div_ceil(known.changes.max(1)) * unread);
            if let Err(over) = self.peers.charge(step.now.monotonic, peer, usage) {
                return Ok(Err(over));
            }
        }
        if !self.has_history(step, id, document)? {
            return Ok(Ok(false));
        }
        self.load_history(step, id, document)?;
        if self.loaded_history(id, document).is_ok_and(|history| history.missed_before(heads)) {
            self.load_history_for(step, (id, document), &[], heads)?;
        }
        let history = self.loaded_history(id, document);
        Ok(Ok(history.is_ok_and(|history| heads.iter().all(|head| history.contains(head)))))
    }

    /// How this node stands in a space, and what these items are of.
    fn standing(&self, step: &Step<'_>, space: &Space, items: &[ItemKey]) -> Standing {
        let named = items.iter().take(COMPARED_ITEMS_MAX).map(|key| {
            let item = space.items.item(*key)?;
            Some(ItemName { document: (*item.document).clone(), actor: item.actor })
        });
        Standing {
            position: self.position_of(step),
            statements: space.charter.fingerprint(),
            items: space.items.fingerprint(),
            named: named.collect(),
        }
    }
}

/// The answer of a node whose store fails.
pub(crate) fn not_now() -> Vec<u8> {
    encode_message(&Response::Busy { retry_after_ms: FAULT_RETRY_MS })
}

pub(crate) fn busy(over: OverBudget) -> Response {
    Response::Busy { retry_after_ms: u32::try_from(over.retry_after.as_millis()).unwrap_or(u32::MAX) }
}

/// A page of what a holder of `tips` lacks, and its bytes.
fn statements(space: &Space, tips: &[StatementId], after: u64) -> (Response, usize) {
    let tips = tips.get(..STATEMENT_TIPS_TOLD_MAX).unwrap_or(tips);
    let lacking = tips.iter().filter(|tip| space.charter.statement(**tip).is_none()).copied().collect();
    let (mut statements, mut bytes, mut more) = (Vec::new(), 0, false);
    for statement in space.charter.beyond(tips).skip(usize::try_from(after).unwrap_or(usize::MAX)) {
        let encoded = statement.to_bytes();
        if bytes + encoded.len() > EXCHANGE_CHUNK_BYTES {
            more = true;
            break;
        }
        bytes += encoded.len();
        statements.push(ByteVec::from(encoded));
    }
    (Response::Statements { statements, lacking, more, tips: space.charter.told_tips() }, bytes)
}
