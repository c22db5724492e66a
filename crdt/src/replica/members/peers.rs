//! Peer management: addresses, dials, blocks, rate limits and penalties for protocol violations.
//!
//! The sync state of connected peers is in `sync::sessions`, and the liveness of members in each space's `presence`.
//!
//! The connection policy does not dial a member that is gone, and `presence.members()` omits it, but it keeps its rights.

mod persist;
pub(crate) mod seeds;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;

use self::persist::WriteSchedule;
use super::raising::Raising;
use super::removed::RemovedPeers;
use crate::base::address::Address;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::limits::ADDRESSES_MAX;
use crate::base::time::{Moment, Now};
use crate::protocol::connect::{
    AddressSource, BlockError, ConnectAction, ConnectPolicy, DialTarget, Direction,
};
use crate::protocol::gossip::Refused;
use crate::protocol::membership::{MemberRecord, Reason, State};
use crate::protocol::rate_limit::{Offence, Penalty, RateLimited, RateLimiter, Usage};
use crate::replica::interface::output::{Metric, Output, Reply, Verdict};
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::space::Space;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::replica::sync::sessions::{Connected, FEW_SPACES_MAX};

/// Number of spaces above which several changes of membership are applied in one pass over all members.
const SPACES_FEW: usize = 16;

/// The number of spaces in which `key` is one of the other nodes.
fn count(spaces: &Spaces, key: AuthorKey) -> usize {
    spaces.values().filter(|space| space.presence.member(key).is_some()).count()
}

/// A state restored from the store is unconfirmed, so it counts as away.
fn is_away(sighting: &MemberRecord) -> bool {
    sighting.state == State::Away || sighting.reason == Reason::Remembered
}

/// Connection policy and rate limits for all peers, across spaces.
pub(crate) struct Peers {
    connect: ConnectPolicy,
    budget: RateLimiter,
    /// This node's own addresses.
    listening: Vec<Address>,
    seed_hosts: Vec<seeds::SeedHost>,
    /// Set when membership has changed, until `update_members` passes the change on.
    members_changed: bool,
    /// The same for single keys. A step's inputs bound it.
    changed: BTreeSet<(SpaceId, AuthorKey)>,
    /// The shell handles [`Output::Member`].
    reports_single_members: bool,
    writes: WriteSchedule,
    pub(crate) raising: Raising,
    pub(crate) removed: RemovedPeers,
}

impl Peers {
    pub(crate) fn new(own: AuthorKey, now: Moment) -> Self {
        Self {
            connect: ConnectPolicy::new(own),
            budget: RateLimiter::new(),
            listening: Vec::new(),
            seed_hosts: Vec::new(),
            members_changed: true,
            changed: BTreeSet::new(),
            reports_single_members: false,
            writes: WriteSchedule::new(now),
            raising: Raising::default(),
            removed: RemovedPeers::default(),
        }
    }

    pub(crate) fn policy(&self) -> &ConnectPolicy {
        &self.connect
    }

    pub(crate) fn set_leaf(&mut self) {
        self.connect.set_leaf();
    }

    pub(crate) fn set_metered(&mut self) {
        self.connect.set_metered();
    }

    pub(crate) fn budget(&self) -> &RateLimiter {
        &self.budget
    }

    pub(crate) fn listening(&self) -> &[Address] {
        &self.listening
    }

    /// Returns as many of this node's addresses as fit in a heartbeat or a ticket.
    pub(crate) fn announced_addresses(&self) -> Vec<Address> {
        self.listening.iter().take(ADDRESSES_MAX).cloned().collect()
    }

    /// Sets this node's addresses. Returns true if they include a new relay.
    pub(crate) fn set_listening(&mut self, addresses: Vec<Address>) -> bool {
        let is_new_relay = |address: &Address| address.is_relayed() && !self.listening.contains(address);
        let has_new_relay = addresses.iter().any(is_new_relay);
        self.listening = addresses;
        has_new_relay
    }

    /// Records the first connection to a peer.
    pub(crate) fn on_peer_up(&mut self, now: Now, rng: &mut ChaCha8Rng, peer: AuthorKey, inbound: bool) {
        let direction =
            if inbound { Direction::Inbound } else { Direction::Outbound(DialTarget::Peer(peer)) };
        self.connect.on_peer_up(now, rng, peer, &direction);
    }

    /// Records the remote address of a peer's first connection.
    pub(crate) fn on_route(
        &mut self,
        now: Moment,
        rng: &mut ChaCha8Rng,
        peer: AuthorKey,
        address: &Address,
        inbound: bool,
    ) {
        if address.is_relayed() {
            self.connect.on_relayed(peer);
        } else if inbound {
            self.connect.on_connection_from(peer, address);
        } else {
            self.connect.on_addresses(now, rng, peer, std::slice::from_ref(address), AddressSource::Dialled);
        }
    }

    pub(crate) fn on_peer_down(&mut self, now: Moment, rng: &mut ChaCha8Rng, peer: AuthorKey) {
        self.connect.on_peer_down(now, rng, peer);
    }

    /// Postpones the next dial to a peer, unless it becomes a member before then.
    pub(crate) fn pause_dials(&mut self, now: Moment, peer: AuthorKey, pause: Duration) {
        self.connect.pause(now, peer, pause);
    }

    pub(crate) fn on_dialled(&mut self, now: Now, rng: &mut ChaCha8Rng, peer: AuthorKey, target: DialTarget) {
        self.connect.on_peer_up(now, rng, peer, &Direction::Outbound(target));
    }

    pub(crate) fn on_dial_failed(&mut self, now: Moment, rng: &mut ChaCha8Rng, target: &DialTarget) {
        self.connect.on_dial_failed(now, rng, target);
    }

    pub(crate) fn on_discovered(
        &mut self,
        now: Moment,
        rng: &mut ChaCha8Rng,
        peer: AuthorKey,
        addresses: &[Address],
        source: AddressSource,
    ) {
        match source {
            AddressSource::Dialled => self.connect.on_found(now, rng, peer, addresses),
            source => {
                self.connect.on_addresses(now, rng, peer, addresses, source);
            }
        }
    }

    /// Records a peer's report of whether it has enough other connections to spare this one.
    pub(crate) fn on_connectivity(&mut self, now: Moment, peer: AuthorKey, is_well_connected: bool) {
        self.connect.on_connectivity(now, peer, is_well_connected);
    }

    /// Schedules [`Self::update_members`] for the end of the step.
    pub(crate) fn members_changed(&mut self) {
        self.members_changed = true;
    }

    /// Like [`Self::members_changed`], for one key in one space.
    pub(crate) fn member_changed(&mut self, space: SpaceId, key: AuthorKey) {
        self.changed.insert((space, key));
    }

    pub(crate) fn report_single_members(&mut self) {
        self.reports_single_members = true;
    }

    /// Passes membership changes to the connection policy and the shell. If there were any, returns the number of spaces
    /// of each `connected` peer that may be affected.
    pub(crate) fn update_members(
        &mut self,
        step: &mut Step<'_>,
        spaces: &Spaces,
        connected: &Connected,
    ) -> Option<Vec<(AuthorKey, usize)>> {
        let changed = std::mem::take(&mut self.changed);
        // Each single change looks at every space.
        let is_costly = changed.len() > 1 && spaces.values().nth(SPACES_FEW).is_some();
        if std::mem::take(&mut self.members_changed) || is_costly {
            let counts = self.want_all(step, spaces);
            self.list_members(step, spaces);
            return Some(connected.keys().map(|key| (*key, counts.get(key).copied().unwrap_or(0))).collect());
        }
        changed.first()?;
        for (id, key) in changed.iter().copied() {
            self.want(step.now.monotonic, spaces, key);
            if let Some(space) = spaces.get(&id).filter(|_| self.reports_single_members) {
                step.outputs.push(Output::Member {
                    topic: space.topic,
                    key,
                    name: space.charter.member(key).and_then(|member| member.name),
                    is_here: space.presence.member(key).is_some(),
                    is_anywhere: count(spaces, key) > 0,
                });
            }
        }
        if !self.reports_single_members {
            self.list_members(step, spaces);
        }
        let keys = changed.into_iter().map(|(_, key)| key).filter(|key| connected.contains_key(key));
        Some(keys.map(|key| (key, count(spaces, key))).collect())
    }

    /// Updates every member in the connection policy, and returns the number of spaces of each.
    fn want_all(&mut self, step: &Step<'_>, spaces: &Spaces) -> BTreeMap<AuthorKey, usize> {
        let now = step.now.monotonic;
        let mut counts = BTreeMap::new();
        let mut present = BTreeSet::new();
        let mut staying = BTreeSet::new();
        for (member, sighting) in spaces.values().flat_map(|space| space.presence.members()) {
            staying.extend((sighting.state != State::Left).then_some(member));
            *counts.entry(member).or_default() += 1;
            present.extend((!is_away(sighting)).then_some(member));
        }
        for member in Vec::from_iter(self.connect.wanted().filter(|member| !counts.contains_key(member))) {
            self.connect.unwant(now, member);
        }
        for member in counts.keys() {
            self.connect.want(now, *member, !present.contains(member));
            self.connect.set_left(now, *member, !staying.contains(member));
        }
        let members = spaces.values().flat_map(|space| space.presence.all_members());
        // The flag is true if the member may still be running, so that it is worth an occasional dial.
        let gone = BTreeMap::from_iter(
            members
                .filter(|(key, _)| !counts.contains_key(key))
                .map(|(key, seen)| (key, !seen.has_left_for_good())),
        );
        self.connect.set_all_gone(now, gone);
        for space in spaces.values().filter(|space| space.presence.has_gone_members()) {
            let gone = self.connect.connected().filter(|(peer, _)| space.presence.is_gone(*peer));
            gone.for_each(|(peer, _)| *counts.entry(peer).or_default() += 1);
        }
        counts
    }

    fn list_members(&self, step: &mut Step<'_>, spaces: &Spaces) {
        step.outputs.push(Output::Members(self.connect.wanted().chain(self.connect.gone()).collect()));
        let members = |space: &Space| space.presence.all_members().map(|(member, _)| member).collect();
        let topics = spaces.values().map(|space| (space.topic, space.charter.release_min(), members(space)));
        step.outputs.push(Output::TopicMembers(topics.collect()));
    }

    /// Updates one member in the connection policy. A member that is away in every shared space may be behind a
    /// partition. One that announced its departure is not.
    pub(crate) fn want(&mut self, now: Moment, spaces: &Spaces, member: AuthorKey) {
        let expecting = spaces.values().filter(|space| !space.presence.is_gone(member));
        let mut sighting = expecting.filter_map(|space| space.presence.member(member)).peekable();
        if sighting.peek().is_none() {
            self.connect.unwant(now, member);
            if let Some(gone) = spaces.values().find_map(|space| space.presence.member(member)) {
                self.connect.set_gone(now, member, !gone.has_left_for_good());
            }
        } else {
            let has_left = sighting.clone().all(|sighting| sighting.state == State::Left);
            self.connect.want(now, member, sighting.all(is_away));
            self.connect.set_left(now, member, has_left);
        }
    }

    /// Opens and closes connections as the policy requires.
    pub(crate) fn tick(&mut self, step: &mut Step<'_>, rng: &mut ChaCha8Rng, spaces: &Spaces) {
        let now = step.now.monotonic;

        if self.connect.next_wakeup().is_none_or(|wakeup| wakeup > now) {
            return;
        }
        // A node with many spaces does not probe for them, so a stranger could not recognise one.
        self.connect.seek_strangers(|| {
            spaces.len() <= FEW_SPACES_MAX
                && spaces.values().any(|space| space.charter.has_bootstrap_secret())
        });
        let blocked: Vec<AuthorKey> = self.connect.blocked().map(|(peer, _)| peer).collect();
        for action in self.connect.tick(now, rng) {
            step.outputs.push(match action {
                ConnectAction::Dial { target, peer, addresses } => Output::Dial { target, peer, addresses },
                ConnectAction::Disconnect { peer, reason } => {
                    Output::Disconnect { peer, reason: reason.code() }
                }
            });
        }
        // Lift expired blocks in the network layer too.
        let over = blocked.into_iter().filter(|peer| !self.connect.is_blocked(now, *peer));
        step.outputs.extend(over.map(Output::Unblock));
    }

    pub(crate) fn unblock(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        if self.connect.unblock(step.now.monotonic, peer) {
            step.outputs.push(Output::Unblock(peer));
            self.store_peer(step, peer);
        }
    }

    pub(crate) fn charge(&mut self, now: Moment, peer: AuthorKey, usage: Usage) -> Result<(), RateLimited> {
        self.budget.charge(now, peer, usage)
    }

    /// Charges a request to the peer's budget. Continuing to send while over the limit is a protocol violation.
    pub(crate) fn charge_request(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        usage: Usage,
    ) -> Result<(), RateLimited> {
        let now = step.now.monotonic;
        self.budget.charge(now, peer, usage).inspect_err(|_| {
            if self.budget.charge(now, peer, Usage::Refusal).is_err() {
                self.offend(step, peer, Offence::Flood, "too_many_requests");
            }
        })
    }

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
        step.outputs.push(Output::Block(peer));
        self.store_peer(step, peer);
        Ok(Reply::Done)
    }

    /// Records a protocol violation, and disconnects or blocks the peer if its penalty points require it.
    pub(crate) fn offend(
        &mut self,
        step: &mut Step<'_>,
        peer: AuthorKey,
        offence: Offence,
        code: &'static str,
    ) {
        step.outputs.push(Output::Offence { peer, offence, code });
        match self.budget.record_violation(step.now.monotonic, peer, offence) {
            Penalty::Ignore => {}
            Penalty::Disconnect => step.outputs.push(Output::Disconnect { peer, reason: code }),
            Penalty::Block(time) => {
                // Disconnect even if the block list is full.
                step.outputs.push(Output::Disconnect { peer, reason: code });
                self.block(step, peer, Some(time)).ok();
            }
        }
    }

    /// Handles a gossip frame that failed stateless validation. Penalises the sender for a protocol violation or too
    /// many frames that do not decrypt.
    pub(crate) fn refuse_frame(
        &mut self,
        step: &mut Step<'_>,
        from: AuthorKey,
        refused: &Refused,
    ) -> Verdict {
        let does_not_open = matches!(refused, Refused::Sealed(error) if !error.is_of_newer_version());
        let is_flood =
            does_not_open && self.budget.charge(step.now.monotonic, from, Usage::Unopened).is_err();
        let offence = if is_flood { Some(Offence::Flood) } else { refused.offence() };
        self.refuse(step, from, offence, refused.code());
        if offence.is_some() { Verdict::Reject } else { Verdict::Ignore }
    }

    /// Counts a rejection under `code`, and penalises `from` if it is a protocol violation.
    pub(crate) fn refuse(
        &mut self,
        step: &mut Step<'_>,
        from: AuthorKey,
        offence: Option<Offence>,
        code: &'static str,
    ) {
        step.count(Metric::Refused(code), 1);
        if let Some(offence) = offence {
            self.offend(step, from, offence, code);
        }
    }
}
