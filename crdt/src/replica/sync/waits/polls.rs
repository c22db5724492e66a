//! Write confirmation from members that are not directly connected. A *poll* is a gossiped request for the waits of one
//! space. This file builds polls, limits their rate and matches each acknowledgement to its waits.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::evidence::Evidence;
use super::inclusion::Target;
use super::waiter::Waiter;
use crate::codec;
use crate::exchange::confirm::{Ack, ConfirmRequest, REQUEST_DOCUMENTS_MAX, Signed};
use crate::feature::Feature;
use crate::gossip::ExtendedFrame;
use crate::gossip::router::Routing;
use crate::id::{AuthorKey, SpaceId};
use crate::identity::Identity;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::Connected;
use crate::time::Moment;

/// Minimum interval between polls. Waits that start in between share the next one.
const SPACING: Duration = Duration::from_millis(50);
/// Number of recent polls whose acknowledgements are accepted: about 12 seconds' worth at the highest rate.
const OPEN_MAX: usize = 256;
/// Maximum number of members named in one request. The rest are named once these have confirmed.
const TARGETS_MAX: usize = 1_024;
/// If more members are missing, a request asks everyone. Each member receives it, so their names would cost more than the
/// needless acknowledgements, and would make the traffic quadratic.
const NAMED_MAX: usize = 64;
/// Maximum bytes of document names and heads per request, so that it fits in a gossip message with its targets.
const DOCUMENTS_BYTES_MAX: usize = 36 * 1024;

#[derive(Default)]
pub(super) struct Polls {
    open: VecDeque<Poll>,
    serial: u64,
    next_at: Moment,
}

/// A poll's waits, by the IDs of their evidence.
#[derive(Default)]
struct Poll {
    digest: [u8; 32],
    documents: Vec<u64>,
    whole_space: Vec<u64>,
    /// The state that its question is about.
    asked: Option<Target>,
}

impl Polls {
    /// Returns the time and the space of the next poll.
    pub(super) fn next(&self, waiters: &[Waiter], peers: &Connected) -> Option<(Moment, SpaceId)> {
        let due = waiters.iter().filter_map(|waiter| Some((waiter.poll_due(peers)?, waiter.space())));
        due.min().map(|(at, space)| (at.max(self.next_at), space))
    }

    /// Gossips one request for a space's waits that are due. Returns the members to prompt for a heartbeat.
    pub(super) fn send(
        &mut self,
        step: &mut Step<'_>,
        identity: &Identity,
        space: &Space,
        waiters: &mut [Waiter],
        peers: &Connected,
    ) -> BTreeSet<AuthorKey> {
        let now = step.now.monotonic;
        self.next_at = now + SPACING;
        self.serial += 1;
        let mut poll = Poll::default();
        let mut documents = Vec::new();
        let mut whole_space: Vec<&mut Evidence> = Vec::new();
        let mut targets = BTreeSet::new();
        let mut prompted = BTreeSet::new();
        for waiter in due_waiters(now, space.id, waiters, peers) {
            // A document with too many heads to list is confirmed with the whole space.
            let document = waiter.document().filter(|_| encoded_len(waiter) <= DOCUMENTS_BYTES_MAX).cloned();
            let Some(evidence) = waiter.evidence_mut() else { continue };
            targets.extend(evidence.polled(peers));
            prompted.extend(evidence.on_polled(now, peers));
            if let Some(document) = document {
                poll.documents.push(evidence.id());
                documents.push(document);
            } else {
                poll.whole_space.push(evidence.id());
                whole_space.push(evidence);
            }
        }
        // A poll has one question, so the waits take turns. The answer to a later one also serves the earlier ones.
        let asking = whole_space.into_iter().min_by_key(|it| (it.asked_at(), Reverse(it.target().at)));
        poll.asked = asking.as_ref().map(|evidence| evidence.target().clone());
        let outdated = || BTreeSet::from_iter(space.presence.lacking(Feature::RELEASE_0_4));
        let named = (targets.len() > NAMED_MAX).then(|| &targets & &outdated());
        let named = named.filter(|named| targets.len() - named.len() > NAMED_MAX);
        let request = ConfirmRequest {
            everyone: named.is_some().then_some(true),
            number: (space.presence.own_counter(), self.serial),
            targets: named.unwrap_or(targets).into_iter().take(TARGETS_MAX).map(Into::into).collect(),
            documents,
            items: asking.is_some().then(|| space.items.fingerprint()),
            question: asking.map(|evidence| evidence.ask(now, space).into()),
        };
        let request = Signed::sign(identity, space.id, request);
        self.open.push_front(Poll { digest: request.digest(), ..poll });
        self.open.truncate(OPEN_MAX);
        step.publish(
            Routing::BULK.flooded(),
            space.topic,
            ExtendedFrame::ConfirmRequest(request.into_envelope()).seal(space.key.current()),
        );
        prompted
    }

    /// Applies a member's acknowledgement. Documents that it omits are requested again later.
    pub(super) fn on_ack(&self, now: Moment, space: &mut Space, waiters: &mut [Waiter], ack: &Signed<Ack>) {
        let Some(poll) = self.open.iter().find(|poll| poll.digest == ack.request) else { return };
        space.presence.on_progress(now, ack.author(), ack.progress);
        let id = space.id;
        for evidence in
            waiters.iter_mut().filter(|waiter| waiter.space() == id).filter_map(Waiter::evidence_mut)
        {
            let position = poll.documents.iter().position(|id| *id == evidence.id());
            if let Some(holds) = position.and_then(|position| ack.held.get(1 + position)) {
                evidence.on_document(now, ack.author(), *holds);
            } else if let Some(asked) =
                poll.asked.as_ref().filter(|_| poll.whole_space.contains(&evidence.id()))
            {
                evidence.on_ack(now, space, asked, ack);
            }
        }
    }
}

/// Returns as many due waiters as fit in one request, longest overdue first.
fn due_waiters<'a>(
    now: Moment,
    space: SpaceId,
    waiters: &'a mut [Waiter],
    peers: &Connected,
) -> Vec<&'a mut Waiter> {
    let is_due =
        |waiter: &Waiter| waiter.space() == space && waiter.poll_due(peers).is_some_and(|at| at <= now);
    let mut due = Vec::from_iter(waiters.iter_mut().filter(|waiter| is_due(waiter)));
    due.sort_by_cached_key(|waiter| waiter.poll_due(peers));
    let mut total = 0;
    let fitting = due.into_iter().take_while(|waiter| {
        total += encoded_len(waiter).min(DOCUMENTS_BYTES_MAX);
        total <= DOCUMENTS_BYTES_MAX
    });
    fitting.take(REQUEST_DOCUMENTS_MAX).collect()
}

fn encoded_len(waiter: &Waiter) -> usize {
    waiter.document().map_or(0, |document| codec::encode(document).len())
}
