//! Peers that come, speak, misbehave and go.

use std::time::Duration;

use crate::address::Address;
use crate::budget::{Offence, OffenceAction};
use crate::connect::{AddressSource, BlockError, DialTarget, Direction};
use crate::id::{AuthorKey, SpaceId};
use crate::presence::{Reason, StateChange};
use crate::replica::core::Core;
use crate::replica::effect::{Effect, Refusal, Reply};
use crate::replica::step::Step;
use crate::replica::sync::sessions::Asked;
use crate::time::Moment;

impl Core {
    pub(crate) fn block(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        duration: Option<Duration>,
    ) -> Result<Reply, Refusal> {
        self.connect.block(step.now.monotonic, peer, duration).map_err(|error| match error {
            BlockError::TooMany => Refusal::TooMany { what: "blocked peers" },
            BlockError::Own => Refusal::ThisNode,
        })?;
        step.effects.push(Effect::Block(peer));
        self.store_peer(step, peer);
        Ok(Reply::Done)
    }

    pub(crate) fn peer_up(&mut self, step: &mut Step<'_>, peer: AuthorKey, address: Address, inbound: bool) {
        let now = step.now;
        let direction =
            if inbound { Direction::Inbound } else { Direction::Outbound(DialTarget::Peer(peer)) };
        self.connect.on_peer_up(now, &mut self.rng, peer, &direction);
        if peer == self.identity.key() {
            step.effects.push(Effect::Disconnect { peer, reason: "this_node" });
            return;
        }
        self.notices.open(peer);
        if address.is_relayed() {
            self.connect.on_relayed(peer);
        } else if !inbound {
            let reached = std::slice::from_ref(&address);
            self.connect.on_addresses(now.monotonic, &mut self.rng, peer, reached, AddressSource::Dialled);
        }
        self.repair.connect(now.monotonic, peer, address, inbound);
        self.sessions().admit_peers();
    }

    /// Sets this node's addresses. A new relay is announced at once: it may be the only way to reach this node.
    pub(crate) fn announce(&mut self, now: Moment, addresses: Vec<Address>) {
        if addresses.iter().any(|address| address.is_relayed() && !self.listening.contains(address)) {
            self.spaces.values_mut().for_each(|space| space.presence.speak_soon(now, &mut self.rng));
        }
        self.listening = addresses;
    }

    /// A connected peer spoke. A connection alone says little: one that the other side refuses stands
    /// for a moment, too, and would make a member come and go.
    pub(crate) fn heard(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        if !self.repair.first_heard(peer) {
            return;
        }
        for space in self.spaces.keys().copied().collect::<Vec<_>>() {
            self.presence_up(step, space, peer);
        }
    }

    /// A peer greeted in a space, which it does while it holds it.
    pub(crate) fn greeted(&mut self, step: &mut Step<'_>, space: SpaceId, peer: AuthorKey) {
        let now = step.now.monotonic;
        let Some(connected) = self.repair.peers().get(&peer).map(|known| now.since(known.since)) else {
            return;
        };
        if let Some(held) = self.spaces.get_mut(&space) {
            let change = held.presence.on_greeting(now, peer, connected);
            self.member_changes(step, space, change);
        }
    }

    pub(crate) fn presence_up(&mut self, step: &mut Step<'_>, space: SpaceId, peer: AuthorKey) {
        if let Some(held) = self.spaces.get_mut(&space) {
            let change = held.presence.on_peer_up(step.now.monotonic, peer);
            self.member_changes(step, space, change);
        }
    }

    pub(crate) fn peer_down(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        let now = step.now.monotonic;
        self.connect.on_peer_down(now, &mut self.rng, peer);
        self.fetches.forget(peer);
        self.entries.values_mut().for_each(|entries| entries.on_peer_down(peer));
        self.notices.close(peer);
        for asked in self.repair.disconnect(peer) {
            // Should it come back at once, it is asked again.
            if let Asked::Compare(question) = asked {
                self.compare_unasked(now, question);
            }
        }
        for space in self.spaces.keys().copied().collect::<Vec<_>>() {
            if let Some(held) = self.spaces.get_mut(&space) {
                held.views.on_peer_down(peer);
                // A connection that was never used says nothing. Often it only lost the race between TCP and QUIC.
                if held.presence.is_connected(peer) {
                    let change = held.presence.on_peer_down(now, &mut self.rng, peer);
                    self.member_changes(step, space, change);
                }
            }
        }
    }

    pub(crate) fn member_changes(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        changes: impl IntoIterator<Item = StateChange>,
    ) {
        let now = step.now.monotonic;
        for change in changes {
            self.want(now, change.author);
            // Unless a heartbeat caused the change, the neighbours may see it differently.
            if !change.is_doubt()
                && change.reason != Reason::Heard
                && let Some(held) = self.spaces.get_mut(&space)
            {
                held.views.check_soon(now, &mut self.rng);
            }
            step.effects.push(Effect::MemberChanged { space, change });
        }
    }

    /// Notes what a peer did wrong, and does about it what the budget says.
    pub(crate) fn offend(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        offence: Offence,
        code: &'static str,
    ) {
        step.effects.push(Effect::Offence { peer, offence, code });
        match self.budget.offend(step.now.monotonic, peer, offence) {
            OffenceAction::Ignore => {}
            OffenceAction::Disconnect => step.effects.push(Effect::Disconnect { peer, reason: code }),
            OffenceAction::Block(time) => {
                // A full block list leaves the disconnection.
                step.effects.push(Effect::Disconnect { peer, reason: code });
                self.block(step, peer, Some(time)).ok();
            }
        }
    }
}
