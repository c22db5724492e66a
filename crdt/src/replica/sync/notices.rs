//! The outbox for notices (one-way requests). Each peer has at most one in flight, and queued acknowledgements are
//! batched.
//!
//! Delivery is best effort: the senders of confirmation requests and membership views repeat them.
//!
//! A node is *well connected* if it has enough connections to spare any one of them. It reports each change of that
//! status to its peers, which close a surplus connection only if both ends can spare it.

use std::collections::{BTreeMap, VecDeque};

use super::sessions::{InFlight, Sessions};
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::limits::SPACES_PER_PEER_BASE;
use crate::protocol::sync::confirm::Envelope;
use crate::protocol::sync::{NOTICE_ITEMS_MAX, Request};
use crate::replica::state::step::Step;

/// Maximum number of queued notices for each space that a peer shares: a membership view, heartbeats and a gossip key.
/// Further notices are dropped.
const QUEUED_PER_SPACE_MAX: usize = 3;
/// The limit for a peer that shares few spaces.
const QUEUED_MAX: usize = 2 * SPACES_PER_PEER_BASE;

/// Maximum attempts to notify a peer that this node's "well connected" status changed.
const WELL_CONNECTED_SENDS_MAX: u8 = 4;

/// One queue for each connected peer.
#[derive(Default)]
pub(crate) struct Outbox(BTreeMap<AuthorKey, Queue>);

#[derive(Default)]
struct Queue {
    notices: VecDeque<Request>,
    /// Number of spaces that the peer shares.
    spaces: usize,
    in_flight: bool,
    /// The "well connected" status last sent to the peer.
    well_connected: bool,
    /// Remaining attempts to deliver that status.
    sends_left: u8,
}

impl Outbox {
    pub(crate) fn open(&mut self, peer: AuthorKey) {
        self.0.insert(peer, Queue::default());
    }

    /// Sets the number of spaces that a peer shares, which bounds its queue.
    pub(crate) fn set_spaces(&mut self, peer: AuthorKey, spaces: usize) {
        self.0.entry(peer).and_modify(|queue| queue.spaces = spaces);
    }

    pub(crate) fn close(&mut self, peer: AuthorKey) {
        self.0.remove(&peer);
    }

    pub(crate) fn push(&mut self, peer: AuthorKey, notice: Request) {
        let has_room =
            |queue: &&mut Queue| queue.notices.len() < QUEUED_MAX.max(queue.spaces * QUEUED_PER_SPACE_MAX);
        // Each wait on a leaf asks for a membership view, and one answer serves them all.
        if let Some(queue) = self.0.get_mut(&peer).filter(has_room)
            && !(matches!(notice, Request::View { .. }) && queue.notices.contains(&notice))
        {
            queue.notices.push_back(notice);
        }
    }

    /// Returns the number of notices queued for a peer, or `None` if it is disconnected.
    pub(crate) fn queued(&self, peer: AuthorKey) -> Option<usize> {
        self.0.get(&peer).map(|queue| queue.notices.len())
    }

    /// Each notice takes a round trip, so acknowledgements share one, wherever it is in the queue.
    pub(crate) fn push_ack(&mut self, peer: AuthorKey, space: SpaceId, ack: Envelope, hops: u8) {
        let mut queued = self.0.get_mut(&peer).into_iter().flat_map(|queue| &mut queue.notices);
        let open = queued.find_map(|notice| match notice {
            Request::Acks { space: id, acks } if *id == space && acks.len() < NOTICE_ITEMS_MAX => Some(acks),
            _ => None,
        });
        match open {
            Some(acks) => acks.push((ack, hops)),
            None => self.push(peer, Request::Acks { space, acks: vec![(ack, hops)] }),
        }
    }

    /// Drops the heartbeats queued in reply to the peer's previous membership view.
    pub(crate) fn drop_heartbeats(&mut self, peer: AuthorKey, space_id: SpaceId) {
        if let Some(queue) = self.0.get_mut(&peer) {
            queue
                .notices
                .retain(|notice| !matches!(notice, Request::Heartbeats { space, .. } if *space == space_id));
        }
    }

    /// Returns true if the peer is connected and has none queued. One may still be in flight.
    pub(crate) fn is_queue_empty(&self, peer: AuthorKey) -> bool {
        self.0.get(&peer).is_some_and(|queue| queue.notices.is_empty())
    }

    /// Records that the notice in flight was answered or lost.
    pub(crate) fn finish_in_flight(&mut self, peer: AuthorKey, is_answered: bool) {
        if let Some(queue) = self.0.get_mut(&peer) {
            queue.in_flight = false;
            queue.sends_left = if is_answered { 0 } else { queue.sends_left.saturating_sub(1) };
        }
    }

    pub(crate) fn send(&mut self, step: &mut Step<'_>, sessions: &mut Sessions<'_>, is_well_connected: bool) {
        for (peer, notice) in self.take_ready(is_well_connected) {
            sessions.ask(step, peer, InFlight::Notice, &notice);
        }
    }

    /// Returns the next notice for each peer with none in flight. A changed "well connected" status goes first.
    fn take_ready(&mut self, well_connected: bool) -> Vec<(AuthorKey, Request)> {
        let idle = self.0.iter_mut().filter(|(_, queue)| !queue.in_flight);
        idle.filter_map(|(peer, queue)| {
            let has_changed = std::mem::replace(&mut queue.well_connected, well_connected) != well_connected;
            if has_changed {
                queue.sends_left = WELL_CONNECTED_SENDS_MAX;
            }
            let notice = if queue.sends_left > 0 {
                Request::WellConnected(well_connected)
            } else {
                queue.notices.pop_front()?
            };
            queue.in_flight = true;
            Some((*peer, notice))
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::Identity;
    use crate::protocol::membership::Progress;
    use crate::protocol::sync::confirm::{Ack, Signed};

    #[test]
    fn acknowledgements_share_a_notice_despite_others_between_them() {
        let (author, peer) = (Identity::from_seed(&[1; 32]), AuthorKey([2; 32]));
        let mut outbox = Outbox::default();
        outbox.open(peer);
        for space in [1, 2, 1, 2, 1].map(|byte| SpaceId([byte; 32])) {
            let ack =
                Ack::new(peer, [0; 32], Vec::new(), Progress { fingerprint: 0, documents: 0, changes: 0 });
            outbox.push_ack(peer, space, Signed::sign(&author, space, ack).into_envelope(), 0);
        }
        assert_eq!(outbox.queued(peer), Some(2));
    }
}
