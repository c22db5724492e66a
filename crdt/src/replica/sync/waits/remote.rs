//! Write confirmation from members that are not directly connected: polls them by gossip until they confirm.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Waits;
use super::waiter::{OnConfirmed, PendingRequest, Waiter};
use crate::codec;
use crate::exchange::confirm::{Ack, ConfirmRequest, REQUEST_DOCUMENTS_MAX, Signed};
use crate::feature::Feature;
use crate::gossip::ExtendedFrame;
use crate::id::{AuthorKey, SpaceId};
use crate::identity::Identity;
use crate::replica::interface::input::Nodes;
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::Connected;
use crate::time::Moment;

/// Bounds on the interval between polls, which is half the time waited so far.
const REPEAT: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(2));
/// Time without an acknowledgement after which a member is also prompted for a heartbeat.
const PROMPT_AFTER: Duration = Duration::from_secs(1);
/// Maximum number of members named in one request. The rest are named once these have confirmed.
const TARGETS_MAX: usize = 1_024;
/// If more members are missing, a request asks everyone. Each member receives it, so their names would cost more than the
/// needless acknowledgements, and would make the traffic quadratic.
const NAMED_MAX: usize = 64;
/// Maximum bytes of document names and heads per request, so that it fits in a gossip message with its targets.
const DOCUMENTS_BYTES_MAX: usize = 36 * 1024;

impl Waits {
    /// Returns the time and the space of the next poll.
    pub(super) fn next_poll(&self, peers: &Connected) -> Option<(Moment, SpaceId)> {
        let due =
            self.waiters.iter().filter_map(|waiter| Some((Self::poll_due(waiter, peers)?, waiter.space)));
        due.min().map(|(at, space)| (at.max(self.polls.next_at()), space))
    }

    fn poll_due(waiter: &Waiter, peers: &Connected) -> Option<Moment> {
        if waiter.on_confirmed == OnConfirmed::Leave || peers.is_empty() {
            return None;
        }
        unconfirmed_non_neighbours(waiter, peers).next()?;
        // If the connected peers alone could satisfy the wait, delay the first poll.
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
        let mut pending = PendingRequest {
            space: id,
            sent_at: now,
            whole_space: Vec::new(),
            items: space.items.fingerprint(),
            documents: Vec::new(),
        };
        let mut documents = Vec::new();
        let mut targets = BTreeSet::new();
        let mut overdue = BTreeSet::new();
        for index in self.due_waiters(now, id, peers) {
            let waiter = &self.waiters[index];
            let waited = now.since(waiter.began);
            targets.extend(unconfirmed_non_neighbours(waiter, peers));
            // If no member has confirmed, this node's own link is the more likely fault.
            if waited >= PROMPT_AFTER && !waiter.holders.is_empty() {
                overdue.extend(
                    unconfirmed_non_neighbours(waiter, peers)
                        .filter(|member| !waiter.acknowledged.contains(member)),
                );
            }
            // A document with too many heads to list is confirmed through the whole space's fingerprint.
            match waiter.document.as_ref().filter(|_| encoded_len(waiter) <= DOCUMENTS_BYTES_MAX) {
                Some(document) => {
                    pending.documents.push(waiter.ticket);
                    documents.push(document.clone());
                }
                None => pending.whole_space.push(waiter.ticket),
            }
            self.waiters[index].poll_at = Some(now + (waited / 2).clamp(REPEAT.0, REPEAT.1));
        }
        let outdated = || BTreeSet::from_iter(space.presence.lacking(Feature::RELEASE_0_4));
        let named = (targets.len() > NAMED_MAX).then(|| &targets & &outdated());
        let named = named.filter(|named| targets.len() - named.len() > NAMED_MAX);
        let request = ConfirmRequest {
            everyone: named.is_some().then_some(true),
            number: (space.presence.own_counter(), serial),
            targets: named.unwrap_or(targets).into_iter().take(TARGETS_MAX).map(Into::into).collect(),
            documents,
            items: (!pending.whole_space.is_empty()).then_some(pending.items),
        };
        let request = Signed::sign(identity, id, request);
        self.polls.remember(id, request.digest(), pending);
        let payload = ExtendedFrame::ConfirmRequest(request.into_envelope()).seal(space.key.current());
        step.flood(space.topic, payload);
        Some((id, overdue))
    }

    /// Returns the indexes of as many due waiters as fit in one request, longest overdue first.
    fn due_waiters(&self, now: Moment, space: SpaceId, peers: &Connected) -> Vec<usize> {
        let of_space = self.waiters.iter().enumerate().filter(|(_, waiter)| waiter.space == space);
        let due: BTreeSet<(Moment, usize)> = of_space
            .filter_map(|(index, waiter)| {
                Some((Self::poll_due(waiter, peers).filter(|at| *at <= now)?, index))
            })
            .collect();
        let mut total = 0;
        let fitting = due.into_iter().map(|(_, index)| index).take_while(|index| {
            total += encoded_len(&self.waiters[*index]).min(DOCUMENTS_BYTES_MAX);
            total <= DOCUMENTS_BYTES_MAX
        });
        fitting.take(REQUEST_DOCUMENTS_MAX).collect()
    }

    /// Applies a member's acknowledgement of one of this node's polls.
    pub(crate) fn on_ack(&mut self, now: Moment, space: &mut Space, ack: &Signed<Ack>) {
        if let Some(pending) = self.polls.find(space.id, ack.request) {
            space.presence.on_progress(now, ack.author(), ack.progress);
            pending.apply_confirmations(&mut self.waiters, ack.author(), &ack.held);
        }
    }
}

fn encoded_len(waiter: &Waiter) -> usize {
    waiter.document.as_ref().map_or(0, |document| codec::encode(document).len())
}

/// Returns the members that have not confirmed and are not neighbours.
fn unconfirmed_non_neighbours(waiter: &Waiter, peers: &Connected) -> impl Iterator<Item = AuthorKey> {
    waiter.missing.iter().copied().filter(|member| !peers.contains_key(member))
}
