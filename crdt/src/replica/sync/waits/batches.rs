//! Asks neighbours to confirm documents. Each request serves several waits, and each peer has only a few in flight.

use std::ops::Range;
use std::time::Duration;

use super::evidence::{Evidence, RETRY_DELAY};
use super::parts::{append, are_held};
use super::waiter::Waiter;
use super::{BUSY_MAX, due_parts};
use crate::exchange::{Request, Response};
use crate::gossip::ScreenedAnswer;
use crate::id::{AuthorKey, SpaceId};
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::{AntiEntropy, Connected};
use crate::replica::sync::slots::{Kind, Slots};
use crate::time::Moment;

/// Batching delay for the next request while another is in flight.
const BATCH_DELAY: Duration = Duration::from_millis(8);

/// The waits covered by one confirmation request.
pub(crate) struct Batch {
    peer: AuthorKey,
    space: SpaceId,
    /// The items fingerprint sent in the request.
    items: u64,
    /// The last commit before it.
    commit: u64,
    /// The ID of each part's evidence, with the positions of its flags in the response.
    parts: Vec<(u64, Range<usize>)>,
}

/// Returns the time of the next request for each peer that has one pending and is below its in-flight limit.
pub(super) fn next_requests(
    waiters: &[Waiter],
    peers: &Connected,
) -> impl Iterator<Item = (AuthorKey, Moment)> {
    let slots = Slots::new(peers);
    peers.iter().filter_map(move |(key, peer)| {
        let due =
            waiters.iter().flat_map(Waiter::evidence).filter_map(|part| part.request_due(*key)).min()?;
        let due = if slots.count(*key, Kind::Confirm) > 0 { due + BATCH_DELAY } else { due };
        slots.has_room(*key, Kind::Confirm).then(|| (*key, peer.confirm_not_before.max(due)))
    })
}

impl Batch {
    /// Builds a peer's next request. It covers one space, and the longest overdue waits go first.
    pub(super) fn next(
        step: &Step<'_>,
        waiters: &mut [Waiter],
        spaces: &Spaces,
        peer: AuthorKey,
    ) -> Option<(Self, Request)> {
        let (now, commit) = (step.now.monotonic, step.commit - 1);
        let due = due_parts(now, waiters, |_, part| part.request_due(peer));
        let space = due.first()?.target().space;
        let items = spaces.get(&space)?.items.fingerprint();
        let mut parts = Vec::new();
        let mut documents = Vec::new();
        for evidence in due.into_iter().filter(|evidence| evidence.target().space == space) {
            if let Some(flags) = append(&mut documents, evidence.part().heads()) {
                parts.push((evidence.id(), flags));
                evidence.on_request_sent(now, peer);
            }
        }
        // The answer to the fingerprint shows whether the peer is in sync.
        Some((
            Self { peer, space, items, commit, parts },
            Request::Confirm { space, documents, items: Some(items) },
        ))
    }

    /// The evidence of the waits that still run, each with the positions of its flags.
    fn evidence<'a>(
        &self,
        waiters: &'a mut [Waiter],
    ) -> impl Iterator<Item = (&Range<usize>, &'a mut Evidence)> {
        let all = waiters.iter_mut().flat_map(Waiter::evidence_mut);
        all.filter_map(|evidence| {
            Some((&self.parts.iter().find(|(id, _)| *id == evidence.id())?.1, evidence))
        })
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
            // The answer says nothing of statements or baselines.
            if space.presence.holds_statements(peer, space.charter.fingerprint())
                && space.retention.has_same_baseline(peer)
            {
                space.presence.on_held(now, peer, self.commit);
            }
        }
        let mut needs_sync = false;
        for (positions, evidence) in self.evidence(waiters) {
            needs_sync |= evidence.on_document(now, peer, are_held(&flags, positions));
        }
        needs_sync
    }
}
