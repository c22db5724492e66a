//! The address book: each known peer's addresses, ranked by how far their source is trusted, and its dial history.
//!
//! A host has *answered* if a dial reached the peer there, or the peer connected from it. Addresses on other hosts are
//! *unverified*, and get only a few attempts (see `attempts`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minicbor::{Decode, Encode};
use rand_chacha::ChaCha8Rng;

use super::attempts::Attempts;
use super::retry::Retry;
use super::wanted::Worth;
use super::{PRUNE_EXEMPTION, PRUNE_RETURN_MAX};
use crate::base::address::{Address, decode_addresses};
use crate::base::id::AuthorKey;
use crate::base::limits::{ADDRESSES_MAX, PEERS_BLOCKED_MAX, PEERS_KNOWN_MAX};
use crate::base::time::{Moment, Now, WallTime};

/// Time for which an address keeps the rank of its source without being seen again. It is twice the longest heartbeat
/// interval; heartbeats list all of a member's addresses.
const ADDRESS_TRUSTED: Duration = Duration::from_secs(2 * 60 * 60);
/// Number of a peer's addresses that mDNS can always supply, even by evicting more trusted ones. After a move to
/// another network, they are the only ones that work.
const LOCAL_PLACES: usize = 4;

/// The source of an address, from least to most trusted.
///
/// If a peer has too many addresses, the least trusted is dropped, then the least recently seen. An address not seen
/// for two hours ranks as stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AddressSource {
    /// Loaded from the store, and possibly stale.
    Stored,
    /// Reported by a node that has met both peers.
    Directory,
    /// Discovered on the local network, where any host can claim any identity.
    LocalNetwork,
    /// A heartbeat of the peer.
    Heartbeat,
    /// The peer itself, over a connection.
    Connection,
    /// A successful dial.
    Dialled,
    /// The operator.
    Operator,
}

/// The persistent state of a peer.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct PeerRecord {
    /// The peer's addresses, best first; at most 16.
    #[cbor(n(0), decode_with = "decode_addresses")]
    pub addresses: Vec<Address>,
    /// Time of the last connection, by this node's clock.
    #[n(1)]
    pub last_contact: Option<WallTime>,
    /// True if the peer is blocked.
    #[n(2)]
    pub blocked: bool,
    /// Expiry time of the block; absent means permanent.
    #[n(3)]
    pub blocked_until: Option<WallTime>,
}

/// A [`PeerRecord`] as it is stored.
#[derive(Encode, Decode)]
#[cbor(map)]
pub(crate) struct StoredPeer {
    #[cbor(n(0), decode_with = "decode_addresses")]
    pub(super) addresses: Vec<Address>,
    #[n(1)]
    pub(super) last_contact: Option<WallTime>,
    #[n(2)]
    pub(super) blocked: bool,
    #[n(3)]
    pub(super) blocked_until: Option<WallTime>,
    /// `Some(true)` if this node has ever dialled the peer successfully. Release 0.1.0 ignores this field.
    #[n(4)]
    pub(super) reached: Option<bool>,
    /// One bit for each address, from the lowest, which is set if its host has answered. Earlier releases ignore it.
    #[n(5)]
    pub(super) answered: Option<u16>,
}

#[derive(Debug, Clone, Default)]
struct KnownPeer {
    /// Each direct address, with its most trusted source and the time at which it was last seen.
    addresses: BTreeMap<Address, (AddressSource, Moment)>,
    last_contact: Option<WallTime>,
    /// Time of the last update to this entry.
    updated_at: Moment,
    retry: Retry,
    /// The peer is exempt from pruning until this time. An inbound connection before then extends the exemption.
    prune_exempt_until: Moment,
    /// The relayed addresses in the peer's last heartbeat.
    relayed: Vec<Address>,
    /// The hosts at which a dial has reached the peer, or from which it has connected. The peer is dialled there
    /// indefinitely.
    answered: BTreeSet<String>,
    /// The attempts at unverified addresses. Its `pause` is the delay before the next, or `None` if none is left.
    attempts: Attempts,
    /// True if a dial has ever reached the peer.
    reached: bool,
}

impl KnownPeer {
    fn has_answered(&self, address: &Address) -> bool {
        // Earlier releases did not store the host that answered.
        self.answered.contains(address.host()) || (self.reached && self.answered.is_empty())
    }

    /// Records the host of `address` as one that has answered, and forgets those of no known address. Returns true if
    /// it is new.
    fn add_answered(&mut self, address: &Address) -> bool {
        let addresses = &self.addresses;
        self.answered
            .retain(|host| host == address.host() || addresses.keys().any(|known| known.host() == host));
        self.answered.insert(address.host().to_owned())
    }

    /// Adds or refreshes an address. Returns true if it was added.
    fn add(&mut self, address: &Address, source: AddressSource, now: Moment) -> bool {
        if let Some((stored_source, last_seen)) = self.addresses.get_mut(address) {
            *stored_source = (*stored_source).max(source);
            *last_seen = now;
            return false;
        }
        if self.addresses.len() >= ADDRESSES_MAX {
            let rank = |stored_source: AddressSource, last_seen: Moment| {
                let trusted = now.since(last_seen) < ADDRESS_TRUSTED;
                (if trusted { stored_source } else { AddressSource::Stored }, last_seen)
            };
            let ranked = self
                .addresses
                .iter()
                .map(|(address, (stored_source, last_seen))| (rank(*stored_source, *last_seen), address));
            let is_local = |source| source == AddressSource::LocalNetwork;
            let has_place = is_local(source)
                && ranked.clone().filter(|((other, _), _)| is_local(*other)).count() < LOCAL_PLACES;
            let worst = ranked
                .filter(|((other, _), _)| !(has_place && is_local(*other)))
                .min()
                .map(|((stored_source, _), address)| (stored_source, address.clone()));
            match worst {
                Some((stored_source, worst)) if has_place || stored_source <= source => {
                    self.addresses.remove(&worst)
                }
                _ => return false,
            };
        }
        self.addresses.insert(address.clone(), (source, now));
        true
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct KnownPeers {
    peers: BTreeMap<AuthorKey, KnownPeer>,
    /// Peers whose records changed since they were last taken for storing.
    changed: BTreeSet<AuthorKey>,
}

impl KnownPeers {
    /// Returns the earliest time for the next dial and the failure count, if the peer has an address to dial among those
    /// that `is_usable` accepts. The unverified addresses of a peer that has left are not dialled.
    pub(super) fn next_attempt(
        &self,
        peer: AuthorKey,
        has_left: bool,
        is_usable: impl Fn(&Address) -> bool,
    ) -> Option<(Moment, u32)> {
        let known = self.peers.get(&peer)?;
        let usable = || known.addresses.keys().filter(|address| is_usable(address));
        let pause = match !known.answered.is_empty() || known.reached {
            true if usable().any(|address| known.has_answered(address)) => Duration::ZERO,
            _ => known.attempts.pause().filter(|_| !has_left && usable().next().is_some())?,
        };
        Some((known.retry.due() + pause, known.retry.failures()))
    }

    /// Returns the addresses for a dial, best first, and counts it as an attempt at the unverified ones.
    pub(super) fn begin_dial(&mut self, now: Moment, peer: AuthorKey, has_left: bool) -> Vec<Address> {
        let mut addresses = self.addresses(peer);
        if let Some(known) = self.peers.get_mut(&peer) {
            if has_left || known.attempts.pause().is_none() {
                addresses.retain(|address| known.has_answered(address));
            }
            // Only a few addresses are dialled at once, and those of earlier networks may take long to fail.
            if let Some(rest) = addresses.get_mut(LOCAL_PLACES..) {
                rest.sort_by_key(|address| known.addresses[address].0 != AddressSource::LocalNetwork);
            }
            known.attempts.on_dial(now);
        }
        addresses
    }

    pub(super) fn attempts(&self, peer: AuthorKey) -> Option<&Attempts> {
        self.peers.get(&peer).map(|known| &known.attempts)
    }

    /// Allows new attempts at a member that has failed or returned, unless it is behind NAT.
    pub(super) fn renew_attempts(&mut self, peer: AuthorKey) {
        if let Some(known) = self.peers.get_mut(&peer).filter(|known| !known.attempts.is_behind_nat()) {
            known.attempts.renew();
        }
    }

    /// Records the source address of a peer's connection. If the peer announces the same host, no NAT lies in between.
    pub(super) fn on_connection_from(&mut self, peer: AuthorKey, address: &Address) {
        let known = self.peers.get_mut(&peer).filter(|known| !known.attempts.is_behind_nat());
        // The hosts of a record from an earlier release all count, until a dial shows the right one.
        let known = known.filter(|known| !(known.reached && known.answered.is_empty()));
        if known.is_some_and(|known| known.add_answered(address)) {
            self.mark_dirty(peer);
        }
    }

    /// The value of [`StoredPeer::answered`].
    pub(super) fn answered_bits(&self, peer: AuthorKey) -> Option<u16> {
        let known = self.peers.get(&peer)?;
        let bit = |address: &Address| u16::from(known.answered.contains(address.host()));
        Some(self.addresses(peer).iter().rev().fold(0, |bits, address| bits << 1 | bit(address)))
            .filter(|bits| *bits != 0)
    }

    pub(super) fn restore_answered(&mut self, peer: AuthorKey, hosts: BTreeSet<String>) {
        self.peers.entry(peer).and_modify(|known| known.answered = hosts);
    }

    /// The backoff of a peer that this node has dialled successfully before.
    pub(super) fn backoff_if_reached(&self, peer: AuthorKey) -> Option<&Retry> {
        self.peers.get(&peer).filter(|known| known.reached).map(|known| &known.retry)
    }

    /// The peers that this node has dialled successfully before.
    pub(super) fn reached(&self) -> impl Iterator<Item = AuthorKey> {
        self.peers.iter().filter(|(_, known)| known.reached).map(|(peer, _)| *peer)
    }

    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = AuthorKey> {
        self.peers.keys().copied()
    }

    /// The peers that have a direct address.
    pub(super) fn with_address(&self) -> impl Iterator<Item = AuthorKey> {
        self.peers.iter().filter(|(_, known)| !known.addresses.is_empty()).map(|(peer, _)| *peer)
    }

    pub(super) fn restore_reached(&mut self, peer: AuthorKey) {
        self.peers.entry(peer).and_modify(|known| known.reached = true);
    }

    pub(super) fn forget_reached(&mut self, peer: AuthorKey) {
        if let Some(known) = self.peers.get_mut(&peer).filter(|known| known.reached) {
            known.reached = false;
            known.answered = BTreeSet::new();
            self.mark_dirty(peer);
        }
    }

    /// The recently seen addresses at which a dial has reached a peer.
    pub(super) fn recently_reached_at(&self, now: Moment, peer: AuthorKey) -> impl Iterator<Item = &Address> {
        let addresses = self.peers.get(&peer).into_iter().flat_map(|known| &known.addresses);
        addresses
            .filter(move |(_, (source, last_seen))| {
                *source == AddressSource::Dialled && now.since(*last_seen) < ADDRESS_TRUSTED
            })
            .map(|(address, _)| address)
    }

    pub(super) fn has_address(&self, peer: AuthorKey, address: &Address) -> bool {
        self.peers.get(&peer).is_some_and(|known| known.addresses.contains_key(address))
    }

    pub(super) fn relayed(&self, peer: AuthorKey) -> &[Address] {
        self.peers.get(&peer).map_or(&[], |known| &known.relayed)
    }

    pub(super) fn retry_mut(&mut self, peer: AuthorKey) -> Option<&mut Retry> {
        self.peers.get_mut(&peer).map(|known| &mut known.retry)
    }

    pub(super) fn addresses(&self, peer: AuthorKey) -> Vec<Address> {
        let mut addresses: Vec<_> =
            self.peers.get(&peer).into_iter().flat_map(|known| &known.addresses).collect();
        addresses.sort_by(|(a, rank_a), (b, rank_b)| rank_b.cmp(rank_a).then(a.cmp(b)));
        addresses.into_iter().map(|(address, _)| address.clone()).collect()
    }

    /// Orders peers by their last sign of life.
    pub(super) fn recency(&self, peer: AuthorKey) -> Option<(Moment, Option<WallTime>)> {
        self.peers.get(&peer).map(|known| (known.updated_at, known.last_contact))
    }

    pub(super) fn last_contact(&self, peer: AuthorKey) -> Option<WallTime> {
        self.peers.get(&peer).and_then(|known| known.last_contact)
    }

    /// Records addresses, and returns true if the peer may now be worth dialling. At capacity, evicts the stalest peer
    /// of the least `worth`, which ranks non-members below absent members, and those below running ones.
    pub(super) fn learn(
        &mut self,
        now: Moment,
        rng: &mut ChaCha8Rng,
        peer: AuthorKey,
        addresses: &[Address],
        source: AddressSource,
        worth: impl Fn(&AuthorKey) -> Worth,
    ) -> bool {
        if !self.ensure_capacity(peer, worth) {
            return false;
        }
        let known = self.peers.entry(peer).or_default();
        known.updated_at = now;
        let mut new = source >= AddressSource::Dialled && !std::mem::replace(&mut known.reached, true);
        let (relayed, direct): (Vec<_>, Vec<_>) =
            addresses.iter().take(ADDRESSES_MAX).partition(|address| address.is_relayed());
        if source == AddressSource::Heartbeat {
            if !relayed.is_empty() {
                known.attempts.on_relayed_address();
                // A peer that needs a relay may be behind a firewall, so a connection from it does not show that it can
                // be dialled. Its hosts count as answered only if a dial has reached it.
                known.answered.retain(|_| known.reached);
            }
            known.relayed = relayed.into_iter().cloned().collect();
        }
        for address in direct {
            new |= known.add(address, source, now);
            new |= source >= AddressSource::Dialled && known.add_answered(address);
        }
        if new || source == AddressSource::Operator {
            known.attempts.renew();
        }
        let may_retry = source == AddressSource::Heartbeat && known.attempts.on_heartbeat(now);
        match source {
            AddressSource::Operator => known.retry.reset_now(now),
            _ if new && known.retry.failures() > 0 => known.retry.reset_soon(now, rng, Duration::ZERO),
            _ => {}
        }
        if new {
            self.mark_dirty(peer);
        }
        new || may_retry || source == AddressSource::Operator
    }

    /// Records a connection. Returns the number of preceding failed dials.
    pub(super) fn on_contact(
        &mut self,
        now: Now,
        peer: AuthorKey,
        worth: impl Fn(&AuthorKey) -> Worth,
    ) -> u32 {
        if !self.ensure_capacity(peer, worth) {
            return 0;
        }
        let known = self.peers.entry(peer).or_default();
        known.last_contact = Some(now.wall);
        known.updated_at = now.monotonic;
        let failures = known.retry.failures();
        self.mark_dirty(peer);
        failures
    }

    /// Records that the peer's connection was pruned.
    pub(super) fn on_pruned(&mut self, now: Moment, peer: AuthorKey) {
        if let Some(known) = self.peers.get_mut(&peer) {
            known.prune_exempt_until = now + PRUNE_RETURN_MAX;
        }
    }

    /// Records an inbound connection. One that comes soon after pruning suggests that the peer has few other
    /// connections, so the peer's exemption from pruning is extended.
    pub(super) fn on_inbound(&mut self, now: Moment, peer: AuthorKey) {
        if let Some(known) = self.peers.get_mut(&peer).filter(|known| known.prune_exempt_until > now) {
            known.prune_exempt_until = now + PRUNE_EXEMPTION;
        }
    }

    pub(super) fn prune_exempt_until(&self, peer: AuthorKey) -> Moment {
        self.peers.get(&peer).map_or(Moment(0), |known| known.prune_exempt_until)
    }

    pub(super) fn reset_now(&mut self, now: Moment, peer: AuthorKey) {
        if let Some(known) = self.peers.get_mut(&peer) {
            known.retry.reset_now(now);
            known.attempts.renew();
        }
    }

    pub(super) fn reset_soon(&mut self, now: Moment, rng: &mut ChaCha8Rng, spread: Duration) {
        for known in self.peers.values_mut().filter(|known| known.retry.failures() > 0) {
            known.retry.reset_soon(now, rng, spread);
        }
    }

    pub(super) fn restore(
        &mut self,
        peer: AuthorKey,
        addresses: Vec<Address>,
        last_contact: Option<WallTime>,
    ) {
        if self.peers.len() >= PEERS_KNOWN_MAX {
            return;
        }
        let known = self.peers.entry(peer).or_default();
        // Artificial last-seen times preserve the stored order, best first.
        for (rank, address) in addresses.iter().rev().enumerate() {
            known.add(address, AddressSource::Stored, Moment(rank as u64));
        }
        known.last_contact = known.last_contact.max(last_contact);
    }

    /// Marks the record of `peer` as dirty. If the dirty set is full the mark is dropped, which only leaves the stored
    /// record stale.
    pub(super) fn mark_dirty(&mut self, peer: AuthorKey) {
        if self.changed.len() < PEERS_KNOWN_MAX + PEERS_BLOCKED_MAX {
            self.changed.insert(peer);
        }
    }

    /// Marks every record as dirty.
    pub(super) fn mark_all_dirty(&mut self) {
        let all: Vec<AuthorKey> = self.peers.keys().copied().collect();
        all.into_iter().for_each(|peer| self.mark_dirty(peer));
    }

    pub(super) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(super) fn take_changed(&mut self) -> BTreeSet<AuthorKey> {
        std::mem::take(&mut self.changed)
    }

    pub(super) fn is_known(&self, peer: AuthorKey) -> bool {
        self.peers.contains_key(&peer)
    }

    /// Returns true if `peer` fits in the table, evicting one that is unwanted or worth less if necessary.
    fn ensure_capacity(&mut self, peer: AuthorKey, worth: impl Fn(&AuthorKey) -> Worth) -> bool {
        if self.peers.len() < PEERS_KNOWN_MAX || self.peers.contains_key(&peer) {
            return true;
        }
        let stalest =
            self.peers.iter().min_by_key(|(peer, known)| (worth(peer), known.last_contact, known.updated_at));
        let is_evictable = |other: &AuthorKey| worth(other) == Worth::Unwanted || worth(other) < worth(&peer);
        match stalest.map(|(peer, _)| *peer).filter(is_evictable) {
            Some(stalest) => {
                self.peers.remove(&stalest);
                self.mark_dirty(stalest);
                true
            }
            None => false,
        }
    }
}
