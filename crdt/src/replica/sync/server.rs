//! Serves the read-only requests of anti-entropy, within each peer's byte budget.
//!
//! Fetches are queued, and one is served per step: reading a chunk takes as long as many writes, and after a heal every
//! peer wants some. Spaces take turns, and each is served in order of arrival. A full queue answers "busy".

pub(crate) mod chunk;
pub(crate) mod queue;

use std::collections::BTreeMap;
use std::ops::Bound;

use minicbor::bytes::ByteVec;

use self::chunk::deltas;
use self::queue::{Fetch, Fetches};
use crate::base::id::{AuthorKey, Position, StatementId};
use crate::base::limits::{COMPARED_ITEMS_MAX, STATEMENT_TIPS_SENT_MAX};
use crate::base::time::Moment;
use crate::history::{ItemKey, Items};
use crate::protocol::gossip::MessageValidator;
use crate::protocol::rate_limit::{RateLimited, Usage};
use crate::protocol::sync::{
    ItemName, LISTED_ITEMS_MAX, OfferedItem, RangeResponse, RefusalCode, Response, SyncStatus, Tiles,
    answer_counting, encode_message, offered,
};
use crate::replica::interface::output::{LogEvent, Metric, Output};
use crate::replica::members::peers::Peers;
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::store::tables::frontier_key;
use crate::store::{KeyRange, StoreError, StoreRead, Table, after_prefix};

/// Retry delay returned after a store error.
pub(crate) const FAULT_RETRY_MS: u32 = 5_000;
/// Size of a page of statements. It takes a second at 1 Mbit/s, so the requester can tell a slow link from a stall.
pub(crate) const STATEMENTS_PAGE_BYTES: usize = 128 * 1024;
/// Budget cost of one item in a reconciliation, in bytes served. Its key, sequence number and hash are read.
const ITEM_COST: u64 = 72;

/// The serving side of anti-entropy. Callers pass only spaces of which the peer is a member.
pub(crate) struct Server {
    validator: MessageValidator,
    fetches: Fetches,
    /// Earliest time at which each connected peer is served again after exceeding its budget.
    served_from: BTreeMap<AuthorKey, Moment>,
}

impl Server {
    pub(crate) fn new(validator: MessageValidator) -> Self {
        Self { validator, fetches: Fetches::default(), served_from: BTreeMap::new() }
    }

    pub(crate) fn on_peer_up(&mut self, now: Moment, peer: AuthorKey) {
        self.served_from.insert(peer, now);
    }

    pub(crate) fn on_peer_down(&mut self, peer: AuthorKey) {
        self.served_from.remove(&peer);
        self.fetches.forget(peer);
    }

    /// Answers with a page of the statements that a holder of `tips` lacks.
    pub(crate) fn statements(
        &mut self,
        now: Moment,
        peers: &mut Peers,
        peer: AuthorKey,
        space: &Space,
        tips: &[StatementId],
        after: u64,
    ) -> Result<Response, RateLimited> {
        self.check_budget(now, peer)?;
        let (response, bytes) = statements(space, tips, after);
        self.charge(now, peers, peer, bytes as u64)?;
        Ok(response)
    }

    /// Answers one round of set reconciliation.
    pub(crate) fn reconcile(
        &mut self,
        now: Moment,
        peers: &mut Peers,
        peer: AuthorKey,
        space: &Space,
        salt: u64,
        ranges: &Tiles,
    ) -> Result<Response, RateLimited> {
        self.check_budget(now, peer)?;
        // A refusal would abort the peer's session, and with it the sync of other spaces.
        let none = Items::new(space.id);
        let items = if space.withholds_from(peer) { &none } else { &space.items };
        let (answers, terms) = answer_counting(items, salt, ranges);
        self.charge(now, peers, peer, terms as u64 * ITEM_COST)?;
        Ok(Response::Ranges(answers))
    }

    /// Answers with up to `limit` items that follow `after` in name order.
    pub(crate) fn list(
        &mut self,
        step: &mut Step<'_>,
        peers: &mut Peers,
        peer: AuthorKey,
        space: &Space,
        (after, limit): (Option<ItemKey>, u64),
    ) -> Result<Response, RateLimited> {
        let limit = if space.withholds_from(peer) { 0 } else { limit.min(LISTED_ITEMS_MAX) };
        self.check_budget(step.now.monotonic, peer)?;
        self.charge(step.now.monotonic, peers, peer, limit * ITEM_COST)?;
        // An empty page ends the listing, and the reconciliation after it does not read these rows.
        let page = items_by_name(&step.transaction, space, after, limit as usize).unwrap_or_else(|error| {
            step.note(LogEvent::StoreFault { error });
            Vec::new()
        });
        Ok(Response::Ranges(vec![Some(RangeResponse::Items(page))]))
    }

    /// Answers a comparison with this node's state and the names of `items`.
    pub(crate) fn look(
        now: Moment,
        peers: &mut Peers,
        peer: AuthorKey,
        space: Option<&Space>,
        position: Position,
        items: &[ItemKey],
    ) -> Result<Response, RateLimited> {
        peers.charge(now, peer, Usage::BytesServed(items.len() as u64 * ITEM_COST))?;
        Ok(space.map_or_else(not_admitted, |space| Response::Looked(describe_state(space, position, items))))
    }

    /// Queues a fetch. Returns a response only if it is rejected.
    pub(crate) fn enqueue_fetch(&mut self, now: Moment, fetch: Fetch) -> Option<Response> {
        match self.check_budget(now, fetch.peer) {
            Ok(()) => self.fetches.enqueue(fetch),
            Err(over) => Some(busy(over)),
        }
    }

    pub(crate) fn has_fetches(&self) -> bool {
        !self.fetches.is_empty()
    }

    /// Swaps the fetch queue, to keep it out of a step that is likely to fail.
    pub(crate) fn replace_fetches(&mut self, fetches: Fetches) -> Fetches {
        std::mem::replace(&mut self.fetches, fetches)
    }

    /// Serves the next queued fetch.
    pub(crate) fn tick(&mut self, step: &mut Step<'_>, spaces: &Spaces, peers: &mut Peers) {
        let Some(fetch) = self.fetches.take() else { return };
        let response = self.fetch(step, spaces, peers, &fetch).unwrap_or_else(busy);
        step.outputs.push(Output::SendResponse {
            peer: fetch.peer,
            id: fetch.id,
            body: encode_message(&response),
        });
    }

    fn fetch(
        &mut self,
        step: &mut Step<'_>,
        spaces: &Spaces,
        peers: &mut Peers,
        fetch: &Fetch,
    ) -> Result<Response, RateLimited> {
        let now = step.now.monotonic;
        self.check_budget(now, fetch.peer)?;
        // The peer may have been removed while the fetch was queued.
        let Some(space) = spaces.shared_with(fetch.peer, fetch.space) else { return Ok(not_admitted()) };
        let wants = if space.withholds_from(fetch.peer) { &[] } else { &fetch.wants[..] };
        let (chunk, faults) = deltas(step, space, wants, fetch.bytes_max, &self.validator);
        faults.into_iter().for_each(|error| step.note(LogEvent::StoreFault { error }));
        self.charge(now, peers, fetch.peer, (chunk.bytes + chunk.oversized_bytes) as u64)?;
        step.count(Metric::ServedBytes, chunk.bytes as u64);
        Ok(Response::Deltas { incarnations: chunk.incarnations, deltas: chunk.deltas, more: chunk.more })
    }

    /// The cost of a request is known only after most of the work, so a peer over its budget is rejected up front.
    pub(crate) fn check_budget(&self, now: Moment, peer: AuthorKey) -> Result<(), RateLimited> {
        let from = self.served_from.get(&peer).copied().unwrap_or(now);
        if now < from { Err(RateLimited { retry_after: from.since(now) }) } else { Ok(()) }
    }

    pub(crate) fn charge(
        &mut self,
        now: Moment,
        peers: &mut Peers,
        peer: AuthorKey,
        bytes: u64,
    ) -> Result<(), RateLimited> {
        peers.charge(now, peer, Usage::BytesServed(bytes)).inspect_err(|over| {
            self.served_from.entry(peer).and_modify(|from| *from = now + over.retry_after);
        })
    }
}

fn items_by_name(
    store: &dyn StoreRead,
    space: &Space,
    after: Option<ItemKey>,
    limit: usize,
) -> Result<Vec<OfferedItem>, StoreError> {
    let start = match after.map(|after| space.items.item(after)) {
        None => space.index.all(),
        Some(Some(item)) => space.index.actor_rows(&item.document(), item.actor),
        Some(None) => return Ok(Vec::new()),
    };
    let end = after_prefix(&space.index.all());
    let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let rows = store.rows(Table::Frontiers, KeyRange { start: Bound::Excluded(&start), end }, limit)?;
    let keys =
        rows.iter().filter_map(|(key, _)| frontier_key(key)).map(|(name, actor)| ItemKey::of(&name, actor));
    Ok(keys.filter_map(|key| Some(offered(key, space.items.item(key)?))).collect())
}

/// Returns this node's position and fingerprints in a space, and the names of `items`.
fn describe_state(space: &Space, position: Position, items: &[ItemKey]) -> SyncStatus {
    let named = items.iter().take(COMPARED_ITEMS_MAX).map(|key| {
        let item = space.items.item(*key)?;
        Some(ItemName { document: item.document(), actor: item.actor })
    });
    SyncStatus {
        position,
        statements: space.charter.fingerprint(),
        items: space.items.fingerprint(),
        named: named.collect(),
    }
}

pub(crate) fn refused(code: RefusalCode, reason: impl Into<String>) -> Response {
    Response::Refused { code, reason: reason.into() }
}

pub(crate) fn not_admitted() -> Response {
    refused(RefusalCode::NotAdmitted, "this node shares no such space with you")
}

/// Returns the encoded "busy" response that is sent while the store is failing.
pub(crate) fn store_failing_response() -> Vec<u8> {
    encode_message(&Response::Busy { retry_after_ms: FAULT_RETRY_MS })
}

pub(crate) fn busy(over: RateLimited) -> Response {
    Response::Busy { retry_after_ms: u32::try_from(over.retry_after.as_millis()).unwrap_or(u32::MAX) }
}

/// Returns a page of the statements that a holder of `tips` lacks, and its size in bytes.
fn statements(space: &Space, tips: &[StatementId], after: u64) -> (Response, usize) {
    let tips = tips.get(..STATEMENT_TIPS_SENT_MAX).unwrap_or(tips);
    let lacking = tips.iter().filter(|tip| space.charter.statement(**tip).is_none()).copied().collect();
    let mut statements = Vec::new();
    let mut bytes = 0;
    let mut more = false;
    // Each request repeats the tips, so many of them call for fewer pages.
    let bytes_max = STATEMENTS_PAGE_BYTES + 4 * size_of_val(tips);
    for statement in space.charter.beyond(tips).skip(usize::try_from(after).unwrap_or(usize::MAX)) {
        let encoded = statement.to_bytes();
        if bytes + encoded.len() > bytes_max {
            more = true;
            break;
        }
        bytes += encoded.len();
        statements.push(ByteVec::from(encoded));
    }
    // The requester reads only the last page's tips.
    let tips = if more { Vec::new() } else { space.charter.advertised_tips() };
    (Response::Statements { statements, lacking, more, tips }, bytes)
}
