//! Asks neighbours to confirm single documents. Each request serves several waits, and each peer has only a few in flight.

use std::time::Duration;

use super::BUSY_MAX;
use super::evidence::{Evidence, RETRY_DELAY};
use super::waiter::Waiter;
use crate::exchange::{Request, Response};
use crate::feature::Feature;
use crate::gossip::ScreenedAnswer;
use crate::id::{AuthorKey, SpaceId};
use crate::replica::state::spaces::Spaces;
use crate::replica::sync::confirm::CONFIRMED_DOCUMENTS_MAX;
use crate::replica::sync::sessions::{AntiEntropy, Connected, InFlight};
use crate::time::Moment;

/// Maximum confirmation requests in flight per peer. Allowing several spares a write from waiting for an earlier round
/// trip.
const IN_FLIGHT_MAX: usize = 6;
/// Batching delay for the next request while another is in flight.
const BATCH_DELAY: Duration = Duration::from_millis(8);

/// The waits covered by one confirmation request.
pub(crate) struct Batch {
    peer: AuthorKey,
    space: SpaceId,
    /// The items fingerprint sent in the request.
    items: u64,
    /// The ID of one wait's evidence per document, in request order.
    waits: Vec<u64>,
}

/// Returns the time of the next request for each peer that has one pending and is below its in-flight limit.
pub(super) fn next_requests(
    waiters: &[Waiter],
    peers: &Connected,
) -> impl Iterator<Item = (AuthorKey, Moment)> {
    peers.iter().take_while(|_| !waiters.is_empty()).filter_map(|(key, peer)| {
        let due = waiters.iter().filter_map(|waiter| waiter.evidence()?.request_due(*key)).min()?;
        let open = peer.in_flight.values().filter(|request| matches!(request, InFlight::Confirm(_))).count();
        let due = if open > 0 { due + BATCH_DELAY } else { due };
        (open < IN_FLIGHT_MAX).then(|| (*key, peer.confirm_not_before.max(due)))
    })
}

impl Batch {
    /// Builds a peer's next request. It covers one space, and the longest overdue waits go first.
    pub(super) fn next(
        now: Moment,
        waiters: &mut [Waiter],
        spaces: &Spaces,
        peer: AuthorKey,
    ) -> Option<(Self, Request)> {
        let due =
            waiters.iter_mut().filter_map(|waiter| Some((waiter.evidence()?.request_due(peer)?, waiter)));
        let mut due = Vec::from_iter(due.filter(|(due, _)| *due <= now));
        due.sort_by_key(|(due, _)| *due);
        let space = due.first()?.1.space();
        let items = spaces.get(&space)?.items.fingerprint();
        let mut waits = Vec::new();
        let mut documents = Vec::new();
        for (_, waiter) in
            due.into_iter().filter(|(_, waiter)| waiter.space() == space).take(CONFIRMED_DOCUMENTS_MAX)
        {
            documents.push(waiter.document()?.clone());
            let evidence = waiter.evidence_mut()?;
            evidence.on_request_sent(now, peer);
            waits.push(evidence.id());
        }
        // The answer to the fingerprint shows whether the peer is in sync.
        Some((Self { peer, space, items, waits }, Request::Confirm { space, documents, items: Some(items) }))
    }

    /// The evidence of the waits that still run, each with the position of its document.
    fn evidence<'a>(&self, waiters: &'a mut [Waiter]) -> impl Iterator<Item = (usize, &'a mut Evidence)> {
        let all = waiters.iter_mut().filter_map(Waiter::evidence_mut);
        all.filter_map(|evidence| Some((self.waits.iter().position(|id| *id == evidence.id())?, evidence)))
    }

    /// Handles the response or its absence, and schedules a retry. Returns true if the peer needs a sync.
    pub(super) fn on_response(
        &self,
        now: Moment,
        waiters: &mut [Waiter],
        spaces: &mut Spaces,
        anti_entropy: &mut AntiEntropy,
        answer: Option<ScreenedAnswer>,
    ) -> bool {
        let peer = self.peer;
        self.evidence(waiters).for_each(|(_, evidence)| evidence.on_request_ended(now, peer));
        let flags = match answer {
            Some(ScreenedAnswer::Plain(Response::Confirmed(flags))) => flags,
            Some(ScreenedAnswer::Plain(Response::Busy { retry_after_ms })) => {
                let pause = Duration::from_millis(retry_after_ms.into()).clamp(RETRY_DELAY.0, BUSY_MAX);
                anti_entropy.delay_confirming(peer, now + pause);
                return false;
            }
            _ => return false,
        };
        let Some(space) = spaces.get_mut(&self.space) else { return false };
        if flags.first() == Some(&true) {
            space.note_fingerprint(now, peer, self.items);
        }
        // An older node's answer covers quarantined changes too.
        let counts = space.retention.has_baselines_of(peer)
            || space.presence.lacking(Feature::RELEASE_0_5).all(|member| member != peer);
        let mut needs_sync = false;
        for (position, evidence) in self.evidence(waiters) {
            needs_sync |= evidence.on_document(now, peer, counts && flags.get(1 + position) == Some(&true));
        }
        needs_sync
    }
}
