//! Asks members that are not neighbours for confirmation, by gossip, until they acknowledge.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Waits;
use super::waiter::{Question, Then, Waiter};
use crate::codec;
use crate::exchange::confirm::{Ack, ConfirmRequest, REQUEST_DOCUMENTS_MAX, Signed};
use crate::gossip::ExtendedFrame;
use crate::id::{AuthorKey, SpaceId};
use crate::identity::Identity;
use crate::replica::effect::Effect;
use crate::replica::input::Nodes;
use crate::replica::space::Space;
use crate::replica::spaces::Spaces;
use crate::replica::step::Step;
use crate::replica::sync::sessions::Connected;
use crate::time::Moment;

/// A request is repeated after half the time waited so far, within these bounds.
const REPEAT: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(2));
/// How long a member may be silent before it is asked for a heartbeat too.
const PROMPT_AFTER: Duration = Duration::from_secs(1);
/// Members named in one request. Others are named once these have answered.
const TARGETS_MAX: usize = 1_024;
/// Bytes of documents and heads in one request. With the targets they fit into a gossip message.
const DOCUMENTS_BYTES_MAX: usize = 36 * 1024;

impl Waits {
    /// When a request is to be gossiped next, and in which space.
    pub(super) fn next_poll(&self, peers: &Connected) -> Option<(Moment, SpaceId)> {
        let due =
            self.waiters.iter().filter_map(|waiter| Some((Self::poll_due(waiter, peers)?, waiter.space)));
        due.min().map(|(at, space)| (at.max(self.polls.next_at()), space))
    }

    fn poll_due(waiter: &Waiter, peers: &Connected) -> Option<Moment> {
        if waiter.then == Then::Leave || peers.is_empty() {
            return None;
        }
        remote(waiter, peers).next()?;
        // Neighbours get a head start if there are enough of them.
        let needs_all = !matches!(waiter.nodes, Nodes::Count(count) if count <= peers.len());
        Some(waiter.poll_at.unwrap_or(if needs_all { waiter.began } else { waiter.began + REPEAT.0 }))
    }

    /// Gossips one request for the waits that are due. Called before any input is handled, so that it follows the
    /// changes it asks about. Returns the space and the members whose acknowledgement is overdue.
    pub(crate) fn poll_members(
        &mut self,
        step: &mut Step<'_>,
        identity: &Identity,
        spaces: &Spaces,
        peers: &Connected,
    ) -> Option<(SpaceId, BTreeSet<AuthorKey>)> {
        let now = step.now.monotonic;
        let (_, id) = self.next_poll(peers).filter(|(at, _)| *at <= now)?;
        let serial = self.polls.begin(now);
        let space = spaces.get(&id)?;
        let mut question = Question {
            space: id,
            everything: Vec::new(),
            items: space.items.fingerprint(),
            documents: Vec::new(),
        };
        let (mut documents, mut targets, mut overdue) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for place in self.due_waiters(now, id, peers) {
            let waiter = &self.waiters[place];
            let waited = now.since(waiter.began);
            targets.extend(remote(waiter, peers));
            // Without any answer the fault is more likely with this node's own link.
            if waited >= PROMPT_AFTER && !waiter.holders.is_empty() {
                overdue.extend(remote(waiter, peers).filter(|member| !waiter.acknowledged.contains(member)));
            }
            // A document with too many heads to name is confirmed with the whole space.
            match waiter.document.as_ref().filter(|_| bytes(waiter) <= DOCUMENTS_BYTES_MAX) {
                Some(document) => {
                    question.documents.push(waiter.ticket);
                    documents.push(document.clone());
                }
                None => question.everything.push(waiter.ticket),
            }
            self.waiters[place].poll_at = Some(now + (waited / 2).clamp(REPEAT.0, REPEAT.1));
        }
        let request = ConfirmRequest {
            number: (space.presence.own_counter(), serial),
            targets: targets.into_iter().take(TARGETS_MAX).map(Into::into).collect(),
            documents,
            items: (!question.everything.is_empty()).then_some(question.items),
        };
        let request = Signed::sign(identity, id, request);
        self.polls.remember(id, request.digest(), question);
        let payload = ExtendedFrame::ConfirmRequest(request.into_envelope()).seal(space.key.current());
        step.effects.push(Effect::Publish { topic: space.topic, payload });
        Some((id, overdue))
    }

    /// The places of as many due waiters as fit into one request, the longest overdue first.
    fn due_waiters(&self, now: Moment, space: SpaceId, peers: &Connected) -> Vec<usize> {
        let of_space = self.waiters.iter().enumerate().filter(|(_, waiter)| waiter.space == space);
        let due: BTreeSet<(Moment, usize)> = of_space
            .filter_map(|(place, waiter)| {
                Some((Self::poll_due(waiter, peers).filter(|at| *at <= now)?, place))
            })
            .collect();
        let mut total = 0;
        let fitting = due.into_iter().map(|(_, place)| place).take_while(|place| {
            total += bytes(&self.waiters[*place]).min(DOCUMENTS_BYTES_MAX);
            total <= DOCUMENTS_BYTES_MAX
        });
        fitting.take(REQUEST_DOCUMENTS_MAX).collect()
    }

    /// Applies another member's acknowledgement of a request of this node.
    pub(crate) fn on_ack(&mut self, now: Moment, space: &mut Space, ack: &Signed<Ack>) {
        if let Some(question) = self.polls.find(space.id, ack.request) {
            space.presence.on_progress(now, ack.author(), ack.progress);
            question.credit(&mut self.waiters, ack.author(), &ack.held);
        }
    }
}

fn bytes(waiter: &Waiter) -> usize {
    waiter.document.as_ref().map_or(0, |document| codec::encode(document).len())
}

/// The missing members that are not neighbours.
fn remote(waiter: &Waiter, peers: &Connected) -> impl Iterator<Item = AuthorKey> {
    waiter.missing.iter().copied().filter(|member| !peers.contains_key(member))
}
