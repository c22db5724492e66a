//! Pushes the first request of a wait for documents: it travels in the frame that has the changes.
//!
//! Every neighbour answers. During a run of writes that each need one copy, only the neighbour that was quickest is asked,
//! because an answer costs both sides about as much as the frame. If it is late, the others get an ordinary request.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use super::GOSSIP_TIME;
use super::batches::Batch;
use super::evidence::{Evidence, RETRY_DELAY};
use super::waiter::{Waiter, is_ephemeral};
use crate::base::feature::Release;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::limits::WAITERS_MAX;
use crate::base::time::Moment;
use crate::protocol::sync::confirm::{PushedAnswer, PushedRequest};
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;

/// Most requests whose answers are still accepted.
const SENT_MAX: usize = 2 * WAITERS_MAX;
/// Time after which all neighbours are asked again.
const QUICKEST_TIME: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Pushes {
    /// The latest first.
    sent: VecDeque<Sent>,
    quickest: Option<Quickest>,
}

struct Sent {
    digest: [u8; 32],
    batch: Batch,
    at: Moment,
    /// True if all neighbours were asked, and none has confirmed yet.
    is_race: bool,
}

#[derive(Clone, Copy)]
struct Quickest {
    space: SpaceId,
    peer: AuthorKey,
    took: Duration,
    until: Moment,
}

impl Pushes {
    /// Adds the requests of the new waits to the step's last deltas of their spaces.
    pub(super) fn send(
        &mut self,
        step: &mut Step<'_>,
        own: AuthorKey,
        spaces: &Spaces,
        waiters: &mut [Waiter],
        rng: &mut ChaCha8Rng,
    ) {
        let now = step.now.monotonic;
        let mut seen = BTreeSet::new();
        for at in (0..step.outgoing.len()).rev() {
            let outgoing = &step.outgoing[at];
            let is_able = outgoing.release_min > Release::PREVIOUS && seen.insert(outgoing.space);
            let Some(space) = spaces.get(&outgoing.space).filter(|_| is_able) else { continue };
            let is_new = |waiter: &Waiter| {
                waiter.space() == space.id
                    && waiter.has_heads()
                    && waiter.evidence().iter().any(|it| !it.was_asked())
            };
            let is_one_enough = waiters.iter().filter(|waiter| is_new(waiter)).all(Waiter::needs_one_copy);
            let only = self.quickest.filter(|it| is_one_enough && it.space == space.id && now < it.until);
            let timeout = only.map_or(GOSSIP_TIME, |it| GOSSIP_TIME.min(2 * it.took + RETRY_DELAY.0));
            loop {
                let parts = waiters.iter_mut().filter(|waiter| is_new(waiter)).flat_map(Waiter::evidence_mut);
                let on_taken = |part: &mut Evidence| part.on_pushed(now + timeout);
                let Some((batch, documents)) =
                    Batch::of(step, space, parts.filter(|it| !it.was_asked()), on_taken)
                else {
                    break;
                };
                let only = only.map(|it| it.peer.into());
                let nonce = rng.next_u64();
                let request = PushedRequest { author: own, nonce, documents, items: batch.items, only };
                self.sent.truncate(SENT_MAX - 1);
                self.sent.push_front(Sent {
                    digest: request.digest(),
                    batch,
                    at: now,
                    is_race: only.is_none(),
                });
                step.outgoing[at].requests.push(request);
            }
        }
    }

    /// Handles a neighbour's answer in a space. Returns true if it needs a sync.
    pub(super) fn on_answer(
        &mut self,
        now: Moment,
        spaces: &mut Spaces,
        waiters: &mut [Waiter],
        (space, answer): (SpaceId, &PushedAnswer),
    ) -> bool {
        let is_meant = |sent: &&mut Sent| sent.digest == answer.request && sent.batch.space == space;
        let Some(sent) = self.sent.iter_mut().find(is_meant) else { return false };
        let peer = answer.author;
        let counts = answer.held.iter().skip(1).all(|holds| *holds)
            && spaces.get(&space).is_some_and(|space| !is_ephemeral(space, peer));
        if counts && std::mem::take(&mut sent.is_race) {
            self.quickest =
                Some(Quickest { space, peer, took: now.since(sent.at), until: now + QUICKEST_TIME });
        }
        sent.batch.on_response(now, waiters, spaces, peer, Some(&answer.held))
    }
}
