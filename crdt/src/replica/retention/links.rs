//! Exchanges baselines and receipts with one peer, before reconciliation in a sync session.
//!
//! Two nodes reconcile only when each has processed the other's baselines. Otherwise one would fetch what it has just
//! pruned, or changes that build on a snapshot that it lacks.
//!
//! A node offers the baselines whose blobs it can serve: the installed one and its rivals. It has *processed* one that
//! it has installed completely, keeps as a rival or ignores.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minicbor::bytes::ByteVec;

use super::{Progress, Retention};

use crate::base::id::{AuthorKey, SpaceId, StatementId};
use crate::base::time::Moment;
use crate::charter::Charter;
use crate::history::ItemKey;
use crate::protocol::sync::retention::{BaselineId, Receipt, RetentionRequest, Status, Summary};
use crate::protocol::sync::{Response, Signed};
use crate::replica::interface::output::Metric;
use crate::replica::state::step::Step;
use crate::replica::sync::server::chunk::CHUNK_BYTES;
use crate::replica::sync::sessions::Task;
use crate::store::retention::BlobId;
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead};

/// Bounds on the delay before another session, while receipts wait for a complete one.
const RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));
/// Baselines that still differ at a retry with this delay are not about to be replaced.
const BLOCKED_AFTER: Duration = Duration::from_secs(4);

/// Time after which items that did not fit the baseline are fetched again.
const UNSTORED_TIME: Duration = Duration::from_secs(10 * 60);
/// Most such items for each peer. With as many, nothing more is fetched from it for that time.
const UNSTORED_MAX: usize = 16_384;

/// The items of a peer that this node could not store, because their baselines differ.
struct Unstored {
    baselines: [Option<BaselineId>; 2],
    items: BTreeSet<ItemKey>,
    until: Moment,
}

/// The state of this exchange with one connected peer.
#[derive(Default)]
pub(super) struct Link {
    /// The peer's last known state.
    pub(super) summary: Option<Summary>,
    /// The baseline that the peer had finished installing when it answered this node's last status request. The summary
    /// in the peer's own request does not count, because it can overtake the response to an earlier fetch.
    pub(super) installed: Option<BaselineId>,
    /// The position in the peer's list of receipts after which the next request continues.
    cursor: u64,
    /// Receipts to accept once a session with the peer is complete. Only then does this node hold every change that
    /// their authors held.
    held_back: BTreeMap<AuthorKey, Signed<Receipt>>,
    retry_at: Option<Moment>,
    retry_delay: Duration,
    unstored: Option<Unstored>,
}

impl Link {
    pub(super) fn offers(&self, id: BaselineId) -> bool {
        self.summary.as_ref().is_some_and(|summary| summary.offered.contains(&id))
    }

    pub(super) fn wakeup(&self) -> Option<Moment> {
        self.retry_at
    }

    /// Returns true if another session is due.
    pub(super) fn take_retry(&mut self, now: Moment) -> bool {
        let is_due = self.retry_at.is_some_and(|at| at <= now);
        if is_due {
            self.retry_delay = (self.retry_delay * 2).clamp(RETRY.0, RETRY.1);
            self.retry_at = Some(now + self.retry_delay);
        }
        is_due
    }
}

impl Retention {
    pub(super) fn summary(&self) -> Summary {
        let installed = self.installed.iter().map(Signed::id);
        let rivals = self.rivals.iter().map(|rival| rival.header.id());
        let finished = installed.clone().filter(|_| self.progress != Progress::Unfinished);
        Summary {
            offered: installed.chain(rivals.clone()).collect(),
            processed: finished.chain(rivals).chain(self.ignored.iter().copied()).collect(),
            receipts: self.receipts.digest(),
        }
    }

    /// Returns true if both nodes have processed every baseline that either offers.
    pub(crate) fn agrees_with(&self, peer: AuthorKey) -> bool {
        let Some(theirs) = self.links.get(&peer).and_then(|link| link.summary.as_ref()) else {
            return !self.is_enabled();
        };
        let own = self.summary();
        own.offered
            .iter()
            .chain(&theirs.offered)
            .all(|id| own.processed.contains(id) && theirs.processed.contains(id))
    }

    /// Returns true if this node has processed every baseline that a peer offers. Until then, the peer may store a
    /// change that it will never show.
    pub(crate) fn has_baselines_of(&self, peer: AuthorKey) -> bool {
        let Some(theirs) = self.links.get(&peer).and_then(|link| link.summary.as_ref()) else {
            return !self.is_enabled();
        };
        let processed = self.summary().processed;
        theirs.offered.iter().all(|id| processed.contains(id))
    }

    /// Returns true if both nodes have installed the same baseline.
    pub(crate) fn shares_baseline_with(&self, peer: AuthorKey) -> bool {
        self.links.get(&peer).and_then(|link| link.installed) == self.installed.as_ref().map(Signed::id)
    }

    /// Returns true if equal changes and statements give the same documents on a neighbour as here.
    pub(crate) fn has_same_baseline(&self, peer: AuthorKey) -> bool {
        !self.is_enabled() || (self.agrees_with(peer) && self.differing_baselines(peer).is_none())
    }

    /// Identifies the installed baseline to a distant member. `None` without retention, or during an installation.
    pub(crate) fn settled_baseline(&self) -> Option<BaselineId> {
        let installed = self.installed.as_ref().map_or(BlobId([0; 32]), Signed::id);
        (self.is_enabled() && !self.awaits_installation()).then_some(installed)
    }

    /// This node's and a peer's installed baselines, if each keeps its own after seeing the other's.
    pub(crate) fn differing_baselines(&self, peer: AuthorKey) -> Option<[Option<BaselineId>; 2]> {
        let theirs = self.links.get(&peer)?.summary.as_ref()?.offered.first().copied();
        let own = self.installed.as_ref().map(Signed::id);
        (own != theirs && self.agrees_with(peer)).then_some([own, theirs])
    }

    /// Records the items that a sync with a peer on another baseline left behind.
    pub(crate) fn on_unstored(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        items: impl Iterator<Item = ItemKey>,
    ) {
        let now = step.now.monotonic;
        let Some((baselines, link)) = self.differing_baselines(peer).zip(self.links.get_mut(&peer)) else {
            return;
        };
        link.unstored.take_if(|known| known.baselines != baselines || known.until <= now);
        let new = || Unstored { baselines, items: BTreeSet::new(), until: now + UNSTORED_TIME };
        let known = &mut link.unstored.get_or_insert_with(new).items;
        let room = UNSTORED_MAX - known.len();
        step.count(
            Metric::Refused("other_baseline"),
            items.filter(|item| known.insert(*item)).take(room).count() as u64,
        );
    }

    /// Returns a test for the items that would be fetched from a peer in vain.
    pub(crate) fn unstored(&self, now: Moment, peer: AuthorKey) -> impl Fn(ItemKey) -> bool {
        let known = self.links.get(&peer).and_then(|link| link.unstored.as_ref());
        let known = known
            .filter(|known| now < known.until && Some(known.baselines) == self.differing_baselines(peer));
        move |item| {
            known.is_some_and(|known| known.items.len() == UNSTORED_MAX || known.items.contains(&item))
        }
    }

    /// Returns true if a peer offers a baseline that this node has not looked at.
    pub(crate) fn is_offered_another(&self) -> bool {
        let own = self.summary();
        let mut offered =
            self.links.values().flat_map(|link| &link.summary).flat_map(|theirs| &theirs.offered);
        offered.any(|id| !own.offered.contains(id) && !own.processed.contains(id))
    }

    /// Returns true if a baseline is about to replace documents, so that changes may become overdue.
    pub(crate) fn awaits_installation(&self) -> bool {
        let is_ahead = |(peer, link): (&AuthorKey, &Link)| link.summary.is_some() && self.may_trail(*peer);
        self.is_enabled() && (self.progress == Progress::Unfinished || self.links.iter().any(is_ahead))
    }

    /// The opposite of [`Self::has_baselines_of`], except for a peer that has yet to install this node's last prune.
    pub(crate) fn may_trail(&self, peer: AuthorKey) -> bool {
        let theirs = self.links.get(&peer).and_then(|link| link.summary.as_ref());
        let is_behind = theirs.is_some_and(|theirs| theirs.offered == self.previous.as_slice());
        !(self.has_baselines_of(peer) || (is_behind && self.progress != Progress::Unfinished))
    }

    /// Returns true if the last exchange with a peer left nothing to do, and this node has not changed since. A peer that
    /// has changed sends its summary itself.
    pub(crate) fn is_settled_with(&self, peer: AuthorKey) -> bool {
        self.links
            .get(&peer)
            .is_some_and(|link| link.held_back.is_empty() && link.summary == Some(self.summary()))
            && !self.schedule.missed_header
            && self.work.missing().is_none()
    }

    pub(crate) fn status_request(&self, peer: AuthorKey) -> RetentionRequest {
        RetentionRequest::Status(self.summary(), self.links.get(&peer).map_or(0, |link| link.cursor))
    }

    /// The request for the blobs that this node needs, if the peer offers them.
    pub(crate) fn blobs_request(&self, peer: AuthorKey, bytes_max: Option<u64>) -> Option<RetentionRequest> {
        let (id, missing) = self.work.missing()?;
        self.links.get(&peer)?.offers(id).then_some(RetentionRequest::Blobs(missing, bytes_max))
    }

    pub(crate) fn on_peer_down(&mut self, peer: AuthorKey) {
        if self.links.remove(&peer).is_some() {
            self.schedule.wake();
        }
    }

    /// Accepts the receipts that waited for a complete session with a peer. One that would finish an erasure waits for
    /// another session if this one left a new value unfetched: its document would seem deleted.
    ///
    /// `without_values` holds those erasures. If `has_unfetched`, an erasure that this node does not know may be one too.
    pub(crate) fn on_session(
        &mut self,
        step: &mut Step<'_>,
        (index, charter): (SpaceIndex, &Charter),
        peer: AuthorKey,
        without_values: &BTreeSet<StatementId>,
        has_unfetched: bool,
    ) {
        // The value may be in a rival baseline, and a keeper merges none during an erasure. Any other node can wait for
        // that merge, and every node for an admin to accept a former keeper's baseline.
        let must_merge = self.keeper.is_some() && !self.rivals.is_empty();
        let is_blocked = must_merge && self.differing_baselines(peer).is_some();
        let Some(link) = self.links.get_mut(&peer) else { return };
        let is_blocked = is_blocked && link.retry_delay >= BLOCKED_AFTER;
        let is_early = |receipt: &Signed<Receipt>| match receipt.erased.as_slice() {
            erased if erased.iter().any(|id| charter.statement(*id).is_none()) => has_unfetched,
            _ if is_blocked || without_values.is_empty() => false,
            erased => charter.past_of(erased).is_none_or(|cites| without_values.iter().any(|id| cites(*id))),
        };
        let ready;
        (link.held_back, ready) =
            std::mem::take(&mut link.held_back).into_iter().partition(|(_, receipt)| is_early(receipt));
        if link.held_back.is_empty() {
            link.retry_at = None;
            link.retry_delay = Duration::ZERO;
        }
        for (author, receipt) in ready {
            if self.receipts.accept(step, index, receipt) {
                self.schedule.wake();
                let keeper = self.keeper.as_mut();
                if let Some(keeper) = keeper.filter(|keeper| {
                    keeper.mark().is_some_and(|mark| self.receipts.has_confirmed(author, mark.id))
                }) {
                    keeper.confirm(author);
                }
            }
        }
    }

    /// Records the summary in a connected peer's request. Returns true if it has news that this node should fetch.
    pub(crate) fn on_summary(&mut self, peer: AuthorKey, theirs: Summary) -> bool {
        let own = self.summary();
        let has_news =
            theirs.receipts != own.receipts || theirs.offered.iter().any(|id| !own.processed.contains(id));
        let known = &mut self.links.entry(peer).or_default().summary;
        known.replace(theirs) != *known && has_news
    }

    pub(crate) fn respond(
        &self,
        (store, index): (&dyn StoreRead, SpaceIndex),
        space: SpaceId,
        request: &RetentionRequest,
    ) -> Result<Response, StoreError> {
        Ok(match request {
            RetentionRequest::Status(theirs, cursor) => {
                let offered = self.installed.iter().chain(self.rivals.iter().map(|rival| &rival.header));
                let headers = offered.filter(|header| !theirs.processed.contains(&header.id()));
                let headers = headers.map(|header| header.envelope().clone()).collect();
                let (receipts, next) = self.receipts.after(*cursor, theirs.receipts);
                Response::Retention { space, summary: self.summary(), headers, receipts, next }
            }
            RetentionRequest::Blobs(ids, bytes_max) => {
                let mut blobs = Vec::new();
                let mut left = bytes_max.unwrap_or(u64::MAX).min(CHUNK_BYTES as u64);
                for id in ids {
                    let Some(blob) = id.read(store, index)? else { continue };
                    if blob.len() as u64 > left && !blobs.is_empty() {
                        break;
                    }
                    left = left.saturating_sub(blob.len() as u64);
                    blobs.push(ByteVec::from(blob));
                }
                Response::Blobs(blobs)
            }
        })
    }

    /// Stores the blobs that a peer sent, and returns the next request.
    pub(crate) fn on_blobs_response(
        &mut self,
        id: SpaceId,
        index: SpaceIndex,
        step: &mut Step<'_>,
        peer: AuthorKey,
        blobs: Vec<(BlobId, Vec<u8>)>,
        quota: Option<u64>,
    ) -> Option<Task> {
        let continues = self.on_blobs(step, index, peer, blobs) && !self.is_over(quota);
        continues.then_some(Task::Blobs { space: id })
    }

    /// Applies a member's status.
    pub(crate) fn on_status(
        &mut self,
        charter: &Charter,
        step: &Step<'_>,
        peer: AuthorKey,
        status: Status,
        quota: Option<u64>,
    ) -> FollowUp {
        let Status { summary, headers, receipts, next: (cursor, has_more) } = status;
        let link = self.links.entry(peer).or_default();
        let has_more = has_more && cursor > link.cursor && !receipts.is_empty();
        let mut has_unknown_author = false;
        for receipt in receipts.into_iter().filter(|receipt| self.receipts.is_new(receipt)) {
            match charter.is_member(receipt.author()) {
                true => _ = link.held_back.insert(receipt.author(), receipt),
                false => has_unknown_author |= !charter.is_removed(receipt.author()),
            }
        }
        // An unknown author's join may still arrive. The cursor stays, so that a later session gets the receipt again.
        let has_more = has_more && !has_unknown_author;
        if !has_unknown_author {
            link.cursor = cursor;
        }
        link.installed = summary.offered.first().copied().filter(|id| summary.processed.contains(id));
        if link.summary.replace(summary).is_none() {
            self.schedule.wake();
        }
        let must_reconcile = !link.held_back.is_empty();
        if must_reconcile {
            link.retry_at.get_or_insert(step.now.monotonic + RETRY.0 * 4);
        }
        headers.into_iter().for_each(|header| self.on_header(charter, peer, header, quota));
        let space = charter.space();
        let task = if has_more {
            Some(Task::Retention { space })
        } else {
            (!self.is_over(quota)).then_some(Task::Blobs { space })
        };
        let agrees = self.agrees_with(peer);
        FollowUp { must_reconcile: must_reconcile && agrees, task, agrees }
    }
}

/// The rest of a session with a peer, after its status.
pub(crate) struct FollowUp {
    /// True if the peer's receipts wait for a reconciliation, even if the items seem equal.
    pub(crate) must_reconcile: bool,
    /// The next request.
    pub(crate) task: Option<Task>,
    /// False if either node has a baseline to process, so that the session does not count as complete.
    pub(crate) agrees: bool,
}
