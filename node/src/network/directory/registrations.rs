//! The directory's record store: this node's registrations and those of its peers. Kademlia calls a registration a
//! provider record.
//!
//! A peer can hold as many registrations as a node can have spaces, and the total is at most [`REGISTRATIONS_MAX`].
//! Expired registrations are never served and are evicted first. Next to be evicted are those of the peer that holds
//! the most, so that a few peers cannot crowd out the rest. A full store cheaply rejects that peer's new registrations.
//! Kademlia value records are always rejected.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Values;
use std::iter::{Empty, Map, empty};
use std::time::{Duration, Instant};

use crate::network::limits::TOPICS_MAX;
use libp2p::PeerId;
use libp2p::kad::store::{Error, RecordStore, Result};
use libp2p::kad::{ProviderRecord, Record, RecordKey};

use super::truncate_to_fit;
use crate::network::limits::{REGISTRATION_KEY_BYTES, REGISTRATIONS_MAX};

/// Minimum interval between expiry sweeps. A sweep scans every record, and any peer can trigger one.
const SWEEP_PAUSE: Duration = Duration::from_secs(1);

/// A bounded store of provider records.
pub(crate) struct Registrations {
    local: PeerId,
    own: BTreeMap<Vec<u8>, ProviderRecord>,
    /// Records by key, then by peer. The inner maps are never empty.
    others: BTreeMap<Vec<u8>, BTreeMap<PeerId, ProviderRecord>>,
    /// The number of records per peer, never zero.
    held: BTreeMap<PeerId, usize>,
    /// The time of the last expiry sweep.
    swept: Option<Instant>,
}

impl Registrations {
    pub(super) fn new(local: PeerId) -> Self {
        Self { local, own: BTreeMap::new(), others: BTreeMap::new(), held: BTreeMap::new(), swept: None }
    }

    fn is_full(&self) -> bool {
        self.held.values().sum::<usize>() >= REGISTRATIONS_MAX
    }

    fn is_under_quota(&self, peer: &PeerId) -> bool {
        self.held.get(peer).is_none_or(|held| *held < TOPICS_MAX)
    }

    /// Returns true if no other peer has more registrations.
    fn has_most_records(&self, peer: &PeerId) -> bool {
        self.held.get(peer).is_some_and(|held| self.held.values().all(|other| other <= held))
    }

    /// Evicts the oldest registration of the peer with the most.
    fn evict_one(&mut self) {
        let all = self.others.values().flat_map(BTreeMap::values);
        let first = all.min_by_key(|record| (Reverse(self.held.get(&record.provider)), record.expires));
        if let Some((record_key, peer)) = first.map(|record| (record.key.clone(), record.provider)) {
            self.remove_provider(&record_key, &peer);
        }
    }

    fn forget_expired(&mut self, now: Instant) {
        if self.swept.is_some_and(|last| now.saturating_duration_since(last) < SWEEP_PAUSE) {
            return;
        }
        self.swept = Some(now);
        self.others.retain(|_, peers| {
            peers.retain(|_, record| !record.is_expired(now));
            !peers.is_empty()
        });
        self.held.clear();
        for peer in self.others.values().flat_map(BTreeMap::keys) {
            *self.held.entry(*peer).or_default() += 1;
        }
    }
}

impl RecordStore for Registrations {
    type RecordsIter<'a> = Empty<Cow<'a, Record>>;
    type ProvidedIter<'a> =
        Map<Values<'a, Vec<u8>, ProviderRecord>, fn(&'a ProviderRecord) -> Cow<'a, ProviderRecord>>;

    fn get(&self, _: &RecordKey) -> Option<Cow<'_, Record>> {
        None
    }

    fn put(&mut self, _: Record) -> Result<()> {
        Err(Error::MaxRecords)
    }

    fn remove(&mut self, _: &RecordKey) {}

    fn records(&self) -> Self::RecordsIter<'_> {
        empty()
    }

    fn add_provider(&mut self, mut record: ProviderRecord) -> Result<()> {
        let record_key = record.key.to_vec();
        let peer = record.provider;
        if record_key.len() != REGISTRATION_KEY_BYTES {
            return Err(Error::ValueTooLarge);
        }
        truncate_to_fit(&mut record.addresses, 0);
        if peer == self.local {
            self.own.insert(record_key, record);
            return Ok(());
        }
        if let Some(held) = self.others.get_mut(&record_key).and_then(|peers| peers.get_mut(&peer)) {
            *held = record;
            return Ok(());
        }
        if self.is_full() || !self.is_under_quota(&peer) {
            self.forget_expired(Instant::now());
        }
        if !self.is_under_quota(&peer) {
            return Err(Error::MaxProvidedKeys);
        }
        if self.is_full() {
            if self.has_most_records(&peer) {
                return Err(Error::MaxProvidedKeys);
            }
            self.evict_one();
        }
        *self.held.entry(peer).or_default() += 1;
        self.others.entry(record_key).or_default().insert(peer, record);
        Ok(())
    }

    /// Returns the newest first. A response holds only some records, and renewals rotate them.
    fn providers(&self, record_key: &RecordKey) -> Vec<ProviderRecord> {
        let now = Instant::now();
        let own = self.own.get(record_key.as_ref()).into_iter();
        let others = self.others.get(record_key.as_ref()).into_iter().flat_map(BTreeMap::values);
        let mut found: Vec<_> = own.chain(others).filter(|record| !record.is_expired(now)).cloned().collect();
        found.sort_by_key(|record| Reverse(record.expires));
        found
    }

    fn provided(&self) -> Self::ProvidedIter<'_> {
        self.own.values().map(Cow::Borrowed)
    }

    fn remove_provider(&mut self, record_key: &RecordKey, peer: &PeerId) {
        if *peer == self.local {
            self.own.remove(record_key.as_ref());
            return;
        }
        let Some(peers) = self.others.get_mut(record_key.as_ref()) else { return };
        if peers.remove(peer).is_none() {
            return;
        }
        if peers.is_empty() {
            self.others.remove(record_key.as_ref());
        }
        if let Some(held) = self.held.get_mut(peer) {
            *held -= 1;
            if *held == 0 {
                self.held.remove(peer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use libp2p::Multiaddr;

    use super::*;
    use crate::network::limits::DIRECTORY_ADDRESSES_BYTES_MAX;

    fn record(record_key: u16, peer: PeerId, lives: bool) -> ProviderRecord {
        let mut key = [0; REGISTRATION_KEY_BYTES];
        key[..2].copy_from_slice(&record_key.to_be_bytes());
        let expires = if lives { Instant::now() + Duration::from_secs(600) } else { Instant::now() };
        ProviderRecord {
            key: RecordKey::new(&key),
            provider: peer,
            expires: Some(expires),
            addresses: Vec::new(),
        }
    }

    #[test]
    fn one_peer_registers_for_as_many_spaces_as_a_node_can_have() {
        let mut held = Registrations::new(PeerId::random());
        let one = PeerId::random();
        let two = PeerId::random();
        for record_key in 0..TOPICS_MAX as u16 {
            held.add_provider(record(record_key, one, true)).expect("room");
        }
        held.add_provider(record(0, one, true)).expect("a renewal needs no room");
        assert!(held.add_provider(record(u16::MAX, one, true)).is_err());
        held.add_provider(record(u16::MAX, two, true)).expect("others have their own share");
        held.remove_provider(&record(0, one, true).key, &one);
        held.add_provider(record(u16::MAX, one, true)).expect("room again");
        assert_eq!(held.providers(&record(u16::MAX, one, true).key).len(), 2);
    }

    #[test]
    fn the_total_is_bounded_and_expired_records_are_evicted_first() {
        let mut held = Registrations::new(PeerId::random());
        for record_key in 0..REGISTRATIONS_MAX as u16 {
            held.add_provider(record(record_key, PeerId::random(), record_key != 7)).expect("room");
        }
        assert_eq!(held.providers(&record(7, PeerId::random(), true).key), Vec::new(), "it has expired");
        held.add_provider(record(0, PeerId::random(), true)).expect("in the place of the expired");
        assert_eq!(held.providers(&record(0, PeerId::random(), true).key).len(), 2, "nobody else made room");
        held.add_provider(record(1, PeerId::random(), true)).expect("in the place of the oldest");
        assert_eq!(held.providers(&record(0, PeerId::random(), true).key).len(), 1);
        assert_eq!(held.others.values().map(BTreeMap::len).sum::<usize>(), REGISTRATIONS_MAX);
    }

    #[test]
    fn flooding_keys_do_not_crowd_out_other_peers() {
        let mut held = Registrations::new(PeerId::random());
        let early = PeerId::random();
        let late = PeerId::random();
        held.add_provider(record(0, early, true)).expect("room");
        for _ in 0..=REGISTRATIONS_MAX / TOPICS_MAX {
            let flooding = PeerId::random();
            for record_key in 1..=TOPICS_MAX as u16 {
                held.add_provider(record(record_key, flooding, true)).expect("others make room");
            }
        }
        held.add_provider(record(0, late, true)).expect("others make room");
        let found = held.providers(&record(0, late, true).key);
        assert_eq!(found.iter().map(|record| record.provider).collect::<Vec<_>>(), [late, early]);
        assert_eq!(held.others.values().map(BTreeMap::len).sum::<usize>(), REGISTRATIONS_MAX);
    }

    #[test]
    fn a_full_directory_rejects_the_peer_with_the_most_records() {
        let mut held = Registrations::new(PeerId::random());
        let first = PeerId::random();
        held.add_provider(record(0, first, true)).expect("room");
        for record_key in 1..REGISTRATIONS_MAX as u16 {
            held.add_provider(record(record_key, PeerId::random(), true)).expect("room");
        }
        assert!(held.add_provider(record(1, first, true)).is_err(), "nobody has more than one");
        assert_eq!(held.providers(&record(1, first, true).key).len(), 1);
        held.add_provider(record(0, first, true)).expect("a renewal needs no room");
        held.add_provider(record(1, PeerId::random(), true)).expect("others make room");
    }

    #[test]
    fn long_addresses_are_truncated_to_the_per_peer_limit() {
        let mut held = Registrations::new(PeerId::random());
        let mut announced = record(1, PeerId::random(), true);
        let address = |port| format!("/dns/{}/tcp/{port}", "x".repeat(250)).parse().expect("a multiaddr");
        announced.addresses = (1..=16).map(address).collect();
        let record_key = announced.key.clone();
        held.add_provider(announced).expect("room");
        let kept: usize = held.providers(&record_key)[0].addresses.iter().map(Multiaddr::len).sum();
        assert!((1..=DIRECTORY_ADDRESSES_BYTES_MAX).contains(&kept), "{kept}");
    }

    #[test]
    fn invalid_keys_and_value_records_are_refused() {
        let mut held = Registrations::new(PeerId::random());
        let mut long = record(1, PeerId::random(), true);
        long.key = RecordKey::new(&[1; REGISTRATION_KEY_BYTES + 1]);
        assert!(held.add_provider(long).is_err());
        assert!(held.put(Record::new(record(1, PeerId::random(), true).key, vec![1])).is_err());
    }
}
