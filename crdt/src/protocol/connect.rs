//! The connection policy: which peers to dial or disconnect, and when to retry.
//!
//! A *wanted* peer is a member of one of this node's spaces. The node's *degree* is its number of direct connections to
//! wanted peers.
//!
//! Seeds and hosts that once answered are redialled indefinitely, so a partition of any length heals by itself. Other
//! addresses get a few attempts. Below its target degree, the node dials each at least once a minute. At the target, it
//! dials only to *bridge* a possible partition: one away member, or one seed that leads to no live member, at a time. A
//! *stranded* node (one that has lost all or most of its peers) redials within seconds at first. Concurrent dials are
//! few and jittered, so a heal causes no storm. A leaf dials its hubs only.
//!
//! Blocked peers are disconnected and never dialled. Excess connections are *pruned* (closed), but between members only
//! if both have plenty of others. All state is bounded.
//!
//! The shell (the `node` crate) interprets addresses, owns the sockets and enforces the limit on total connections.

mod attempts;
mod block;
mod gone;
mod known;
mod leaf;
mod plan;
mod retry;
mod strangers;
mod wanted;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;

pub use block::BlockError;
pub(crate) use known::StoredPeer;
pub use known::{AddressSource, PeerRecord};
pub use retry::{RETRY_FIRST, RETRY_MAX};

use known::KnownPeers;
use retry::Retry;
use wanted::WantedPeers;

use crate::base::address::Address;
use crate::base::id::AuthorKey;
use crate::base::limits::{DEGREE_TARGET, SEEDS_MAX};
use crate::base::time::{Moment, Now};

/// Minimum interval between dials to away members while the node has enough connections.
pub const BRIDGE_SPACING: Duration = Duration::from_secs(20);
/// Time after which a dial with no reported result counts as failed.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum age of a connection before it can be pruned. A joining node needs the time to discover other peers.
pub const PRUNE_AGE_MIN: Duration = Duration::from_secs(60);
/// Minimum interval between pruning rounds, so that the pruned peers do not all dial elsewhere at once.
pub const PRUNE_SPACING: Duration = Duration::from_secs(10);
/// Most connections closed in one round.
pub const PRUNES_MAX: usize = 4;
/// A pruned member that redials within this time is assumed to have few other peers. Dial timeouts or the bridge
/// interval can delay its redial by a minute.
pub const PRUNE_RETURN_MAX: Duration = Duration::from_secs(120);
/// Time for which a member that redialled after pruning is exempt from pruning. Too short, and its connection flaps;
/// too long, and it occupies a slot after it has found other peers.
pub const PRUNE_EXEMPTION: Duration = Duration::from_secs(24 * 60 * 60);
/// A connection that breaks before this age counts as a failed dial. An older one resets the failure count.
pub const STABLE_AGE: Duration = Duration::from_secs(10);
/// After connectivity returns, the backoff of all other peers is reset at random times within this window.
pub const RECOVERY_SPREAD: Duration = Duration::from_secs(5);

/// The target of a dial, which is reported back with its result.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DialTarget {
    /// A specific peer. Any other peer at its address is refused.
    Peer(AuthorKey),
    /// Any peer at a seed's address.
    Seed(Address),
}

/// The side that opened a connection.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Direction {
    /// The remote peer opened it.
    Inbound,
    /// This node opened it by dialling this target.
    Outbound(DialTarget),
}

/// An action for the shell to perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConnectAction {
    /// Dial these addresses, in this order of preference, and report the result for `target`.
    Dial {
        /// The target to report with the result.
        target: DialTarget,
        /// The expected peer, or `None` for a seed.
        peer: Option<AuthorKey>,
        /// At most 16 addresses.
        addresses: Vec<Address>,
    },
    /// Close every connection with this peer.
    Disconnect {
        /// The peer to disconnect.
        peer: AuthorKey,
        /// The reason for disconnecting.
        reason: DisconnectReason,
    },
}

/// The reason for disconnecting a peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DisconnectReason {
    /// The peer is blocked.
    Blocked,
    /// There are more connections than needed.
    TooMany,
}

impl DisconnectReason {
    /// Stable code.
    pub fn code(self) -> &'static str {
        match self {
            DisconnectReason::Blocked => "blocked",
            DisconnectReason::TooMany => "too_many",
        }
    }
}

/// The limit on seed addresses is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many seed addresses (the limit is {SEEDS_MAX})")]
pub struct TooManySeeds;

#[derive(Debug, Clone, Default)]
struct Seed {
    /// The peer last reached at this address.
    peer: Option<AuthorKey>,
    retry: Retry,
}

#[derive(Debug, Clone)]
struct Connection {
    since: Moment,
    outbound: bool,
    /// True if the peer is a member of one of this node's spaces.
    wanted: bool,
    /// True if opened through a relay. Relayed connections do not count towards the degree.
    relayed: bool,
    /// True if the peer has reported that it can spare this connection.
    dispensable: bool,
}

/// The connection policy of one node, shared by all its spaces.
#[derive(Debug)]
pub struct ConnectPolicy {
    own: AuthorKey,
    seeds: BTreeMap<Address, Seed>,
    known: KnownPeers,
    connected: BTreeMap<AuthorKey, Connection>,
    /// Dials in flight and their deadlines.
    dialling: BTreeMap<DialTarget, Moment>,
    blocked: BTreeMap<AuthorKey, Option<Moment>>,
    /// Peers whose disconnection was requested but not yet reported.
    closing: BTreeSet<AuthorKey>,
    /// Members of this node's spaces, other than itself.
    wanted: WantedPeers,
    /// Short-lived members that are no longer expected back. Those that may still run are dialled occasionally.
    gone: gone::GonePeers,
    /// Unknown hosts that mDNS found. They are dialled in case they are members, which `is_trying` reports.
    strangers: strangers::Strangers,
    /// True if this node is a leaf, which dials only its hubs.
    is_leaf: bool,
    /// True if this leaf also redials its hubs rarely.
    is_metered: bool,
    /// Earliest time for the next dial to bridge a partition or, on a leaf, to find a hub.
    bridge_next: Moment,
    /// Earliest time for the next pruning round.
    prune_next: Moment,
    /// Earliest time for the next redial while stranded.
    redial_next: Moment,
    /// Time at which a direct outbound connection was last lost, other than by this node's own choice.
    last_loss: Option<Moment>,
    well_connected: bool,
    wakeup: Option<Moment>,
}

impl ConnectPolicy {
    /// Creates a policy with no seeds or known peers.
    pub fn new(own: AuthorKey) -> Self {
        Self {
            own,
            seeds: BTreeMap::new(),
            known: KnownPeers::default(),
            connected: BTreeMap::new(),
            dialling: BTreeMap::new(),
            blocked: BTreeMap::new(),
            closing: BTreeSet::new(),
            wanted: WantedPeers::default(),
            gone: gone::GonePeers::default(),
            strangers: strangers::Strangers::default(),
            is_leaf: false,
            is_metered: false,
            bridge_next: Moment(0),
            prune_next: Moment(0),
            redial_next: Moment(0),
            last_loss: None,
            well_connected: false,
            wakeup: Some(Moment(0)),
        }
    }

    pub(crate) fn set_leaf(&mut self) {
        self.is_leaf = true;
    }

    pub(crate) fn set_metered(&mut self) {
        self.is_metered = true;
    }

    pub(crate) fn is_leaf(&self) -> bool {
        self.is_leaf
    }

    /// Returns true if a dial has ever reached the peer.
    pub(crate) fn has_reached(&self, peer: AuthorKey) -> bool {
        self.known.backoff_if_reached(peer).is_some()
    }

    /// Returns true if this node follows a member's liveness. A leaf follows only that of its neighbours and hubs.
    pub(crate) fn follows(&self, member: AuthorKey) -> bool {
        !self.is_leaf || self.is_connected(member) || self.has_reached(member)
    }

    /// Adds a seed address from the operator or a ticket. It is dialled immediately and retried indefinitely. Adding it
    /// again resets its backoff.
    ///
    /// # Errors
    /// [`TooManySeeds`] past [`SEEDS_MAX`].
    pub fn add_seed(&mut self, now: Moment, address: Address) -> Result<(), TooManySeeds> {
        if self.seeds.len() >= SEEDS_MAX && !self.seeds.contains_key(&address) {
            return Err(TooManySeeds);
        }
        let seed = self.seeds.entry(address).or_default();
        seed.retry.reset_now(now);
        if seed.peer == Some(self.own) {
            // The address may since have moved to another node.
            seed.peer = None;
        }
        self.wake(now);
        Ok(())
    }

    /// Ends the backoff of the seeds and of the peers that were reached before.
    pub(crate) fn reset_backoff(&mut self, now: Moment) {
        self.seeds.values_mut().for_each(|seed| seed.retry.reset_now(now));
        Vec::from_iter(self.known.reached()).into_iter().for_each(|peer| self.known.reset_now(now, peer));
        self.wake(now);
    }

    /// Removes a seed and returns true if it existed. An open connection stays open, and a member is still dialled.
    pub fn remove_seed(&mut self, address: &Address) -> bool {
        let Some(seed) = self.seeds.remove(address) else { return false };
        if let Some(stranger) = seed.peer.filter(|peer| !self.wanted.contains(*peer)) {
            self.known.forget_reached(stranger);
        }
        true
    }

    /// The seeds, each with the peer last reached there.
    pub fn seeds(&self) -> impl Iterator<Item = (&Address, Option<AuthorKey>)> {
        self.seeds.iter().map(|(address, seed)| (address, seed.peer))
    }

    /// Records addresses of a peer. A new address resets its backoff.
    pub fn on_addresses(
        &mut self,
        now: Moment,
        rng: &mut ChaCha8Rng,
        peer: AuthorKey,
        addresses: &[Address],
        source: AddressSource,
    ) {
        if peer == self.own || addresses.is_empty() {
            return;
        }
        let is_stranger = !self.wanted.contains(peer);
        if is_stranger && source == AddressSource::LocalNetwork {
            self.strangers.add(now, peer);
            self.wake(now);
        }
        // A peer with a `Dialled` address counts as a possible hub, and would be sent this node's proof of membership.
        // A host of another space must not become one, so the source is capped.
        let source =
            if is_stranger && self.is_trying(peer) { source.min(AddressSource::Connection) } else { source };
        let worth = |peer: &AuthorKey| self.wanted.worth(*peer, self.connected.contains_key(peer));
        if self.known.learn(now, rng, peer, addresses, source, worth) {
            self.wake(now);
        }
    }

    /// Records that a dial to one of `addresses` reached `peer`, which may not be the peer that was expected there.
    pub(crate) fn on_found(
        &mut self,
        now: Moment,
        rng: &mut ChaCha8Rng,
        peer: AuthorKey,
        addresses: &[Address],
    ) {
        // If some of the addresses are already known to belong to `peer`, assume that the dial used one of those.
        let own =
            Vec::from_iter(addresses.iter().filter(|address| self.known.has_address(peer, address)).cloned());
        // A non-member that was known at all of these addresses has been replaced by `peer`. Stop redialling it.
        let is_replaced = |former: &AuthorKey| {
            *former != peer
                && !self.wanted.contains(*former)
                && addresses.iter().all(|address| self.known.has_address(*former, address))
        };
        for former in Vec::from_iter(self.known.reached().filter(is_replaced)) {
            self.known.forget_reached(former);
        }
        if own.is_empty() && self.connected.contains_key(&peer) {
            return;
        }
        self.on_addresses(
            now,
            rng,
            peer,
            if own.is_empty() { addresses } else { &own },
            AddressSource::Dialled,
        );
    }

    /// Records a new connection. Only the first connection to each peer is tracked.
    pub fn on_peer_up(&mut self, now: Now, rng: &mut ChaCha8Rng, peer: AuthorKey, direction: &Direction) {
        let moment = now.monotonic;
        match direction {
            // The address belongs to another node, possibly this one.
            Direction::Outbound(target @ DialTarget::Peer(expected)) if *expected != peer => {
                self.on_dial_failed(moment, rng, target);
            }
            Direction::Outbound(target) => {
                self.dialling.remove(target);
                self.seed_reached(moment, target, peer);
            }
            Direction::Inbound => {}
        }
        self.wake(moment);
        if peer == self.own {
            return;
        }
        self.closing.remove(&peer);
        let outbound = matches!(direction, Direction::Outbound(_));
        let worth = |peer: &AuthorKey| self.wanted.worth(*peer, self.connected.contains_key(peer));
        let failures = self.known.on_contact(now, peer, worth);
        let had_few_peers = self.connected.len() < DEGREE_TARGET / 2;
        let wanted = self.wanted.contains(peer);
        self.connected.entry(peer).or_insert(Connection {
            since: moment,
            outbound,
            wanted,
            relayed: false,
            dispensable: false,
        });
        if !outbound {
            self.known.on_inbound(moment, peer);
        }
        if had_few_peers && failures > 0 {
            // Connectivity has returned after an outage, so other peers are probably reachable too.
            self.known.reset_soon(moment, rng, RECOVERY_SPREAD);
            for seed in self.seeds.values_mut() {
                seed.retry.reset_soon(moment, rng, RECOVERY_SPREAD);
            }
        }
    }

    /// Records the peer reached at a seed's address. If it is this node, the seed is still retried later, because an
    /// address, especially a DNS name, can move.
    fn seed_reached(&mut self, now: Moment, target: &DialTarget, peer: AuthorKey) {
        if let DialTarget::Seed(address) = target
            && let Some(seed) = self.seeds.get_mut(address)
        {
            seed.peer = Some(peer);
            if peer == self.own {
                seed.retry.pause_for(now, RETRY_MAX);
            }
        }
    }

    /// Records that the last connection to a peer has closed.
    pub fn on_peer_down(&mut self, now: Moment, rng: &mut ChaCha8Rng, peer: AuthorKey) {
        let pruned = self.closing.remove(&peer);
        let Some(connection) = self.connected.remove(&peer) else {
            return;
        };
        if connection.outbound && !connection.relayed && !pruned {
            self.last_loss = Some(now);
        }
        let stable = now.since(connection.since) >= STABLE_AGE;
        for retry in self.retries(peer) {
            if pruned {
                retry.pause_for(now, PRUNE_AGE_MIN);
            } else {
                retry.on_connection_lost(now, rng, stable);
            }
        }
        self.wake(now);
    }

    /// Postpones the next dial to a peer, unless it becomes wanted before then.
    pub(crate) fn pause(&mut self, now: Moment, peer: AuthorKey, pause: Duration) {
        self.retries(peer).for_each(|retry| retry.pause_for(now, pause));
    }

    /// The redial schedules of a peer, and of the seeds at which it was reached.
    fn retries(&mut self, peer: AuthorKey) -> impl Iterator<Item = &mut Retry> {
        let seeds = self.seeds.values_mut().filter(move |seed| seed.peer == Some(peer));
        seeds.map(|seed| &mut seed.retry).chain(self.known.retry_mut(peer))
    }

    /// Records the source address of a direct inbound connection. That of a WebSocket is usually a reverse proxy's.
    pub(crate) fn on_connection_from(&mut self, peer: AuthorKey, address: &Address) {
        // A multiaddr spells a WebSocket with a path as `/x-parity-ws/PATH`.
        if !address.as_str().contains("/ws") && !address.as_str().contains("-ws/") {
            self.known.on_connection_from(peer, address);
        }
    }

    /// Marks the connection to a peer as relayed.
    pub(crate) fn on_relayed(&mut self, peer: AuthorKey) {
        if let Some(connection) = self.connected.get_mut(&peer) {
            connection.relayed = true;
        }
    }

    /// Records a peer's own [`Self::is_well_connected`] value. A member is never pruned until it reports true.
    pub fn on_connectivity(&mut self, now: Moment, peer: AuthorKey, well_connected: bool) {
        if let Some(connection) = self.connected.get_mut(&peer) {
            connection.dispensable = well_connected;
            self.wake(now);
        }
    }

    /// Returns true if this node can spare any one connection: it has reached its target degree and still has at least
    /// half of it.
    pub fn is_well_connected(&self) -> bool {
        self.well_connected
    }

    /// Number of direct connections to members.
    fn degree(&self) -> usize {
        self.connected.values().filter(|connection| connection.wanted && !connection.relayed).count()
    }

    /// Every address of a peer, including those through its relays.
    pub(crate) fn routes(&self, peer: AuthorKey) -> Vec<Address> {
        [self.known.relayed(peer), &self.known.addresses(peer)].concat()
    }

    /// Records a failed dial.
    pub fn on_dial_failed(&mut self, now: Moment, rng: &mut ChaCha8Rng, target: &DialTarget) {
        if self.dialling.remove(target).is_none() {
            return;
        }
        match target {
            DialTarget::Peer(peer) => {
                if let Some(retry) = self.known.retry_mut(*peer) {
                    retry.fail(now, rng);
                }
            }
            DialTarget::Seed(address) => {
                if let Some(seed) = self.seeds.get_mut(address) {
                    seed.retry.fail(now, rng);
                }
            }
        }
        self.wake(now);
    }

    /// Marks a member of one of this node's spaces as wanted, to be dialled while the node is below its target degree.
    /// `away` is its membership state: a connection to an away member may bridge a partition.
    pub fn want(&mut self, now: Moment, peer: AuthorKey, away: bool) {
        if peer == self.own {
            return;
        }
        self.gone.may_run.remove(&peer);
        let has_changed = self.wanted.contains(peer) && self.wanted.is_present(peer) == away;
        if !self.wanted.contains(peer) {
            self.retries(peer).for_each(|retry| retry.end_pause(now));
        }
        if self.wanted.insert(peer, away) {
            self.wake(now);
        }
        // On a leaf, the states of other members change whenever it asks for them.
        if has_changed && !self.is_leaf {
            self.known.renew_attempts(peer);
            self.wake(now);
        }
        if let Some(connection) = self.connected.get_mut(&peer) {
            connection.wanted = true;
        }
    }

    /// Records whether a wanted peer has announced its departure.
    pub(crate) fn set_left(&mut self, now: Moment, peer: AuthorKey, has_left: bool) {
        if self.wanted.set_left(peer, has_left) && !has_left {
            self.known.renew_attempts(peer);
            self.wake(now);
        }
    }

    /// Removes a peer that is no longer a member of any of this node's spaces.
    pub fn unwant(&mut self, now: Moment, peer: AuthorKey) {
        self.gone.may_run.remove(&peer);
        if self.wanted.remove(peer) {
            self.wake(now);
        }
        if let Some(connection) = self.connected.get_mut(&peer) {
            connection.wanted = false;
        }
    }

    /// The wanted peers, ordered by key.
    pub fn wanted(&self) -> impl Iterator<Item = AuthorKey> + '_ {
        self.wanted.peers()
    }

    /// Returns the actions that are due. Call it at [`Self::next_wakeup`].
    pub fn tick(&mut self, now: Moment, rng: &mut ChaCha8Rng) -> Vec<ConnectAction> {
        plan::tick(self, now, rng)
    }

    /// Time of the next [`Self::tick`], if one is needed.
    pub fn next_wakeup(&self) -> Option<Moment> {
        self.wakeup
    }

    /// The connected peers, and whether this node opened the connection.
    pub fn connected(&self) -> impl Iterator<Item = (AuthorKey, bool)> + '_ {
        self.connected.iter().map(|(peer, connection)| (*peer, connection.outbound))
    }

    /// Returns true if the peer is connected.
    pub fn is_connected(&self, peer: AuthorKey) -> bool {
        self.connected.contains_key(&peer)
    }

    /// The addresses of a peer, best first.
    pub fn addresses(&self, peer: AuthorKey) -> Vec<Address> {
        self.known.addresses(peer)
    }

    /// Brings the next wake-up forward to `at`.
    fn wake(&mut self, at: Moment) {
        self.wakeup = Some(self.wakeup.map_or(at, |wakeup| wakeup.min(at)));
    }
}

#[cfg(test)]
mod tests;
