//! Gossip key rotation, which stops removed members and holders of withdrawn tickets from reading gossip.
//!
//! Each key belongs to one exact set of effective removals. When that set changes, a node immediately generates a
//! random key and sends it to its connected members. Among keys for the same set, the lowest hash wins. Keys are
//! exchanged only between nodes that are members under that set, so a removed node can neither learn nor choose the
//! key.
//!
//! The topic never changes. Anti-entropy recovers gossip that is lost while keys differ.

use std::collections::BTreeMap;
use std::time::Duration;

use minicbor::{Decode, Encode};
use rand_chacha::ChaCha8Rng;

use crate::base::codec::Signable;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::planted::is_planted;
use crate::base::seal::{self, EpochKey};
use crate::base::time::Moment;
use crate::charter::Charter;
use crate::protocol::sync::Request;
use crate::replica::state::step::Step;
use crate::replica::sync::notices::Outbox;
use crate::replica::sync::sessions::Connected;
use crate::store::tables::{SpaceIndex, gossip_key_key, record};
use crate::store::{StoreError, StoreRead, Table};

/// Minimum interval between resends of the key to a member whose gossip does not decrypt.
const RESEND_INTERVAL: Duration = Duration::from_secs(2);

/// The stored form of a rotated key.
#[derive(Encode, Decode)]
#[cbor(map)]
struct KeyRecord {
    #[cbor(n(0), with = "minicbor::bytes")]
    covers: [u8; 32],
    #[n(1)]
    key: EpochKey,
}

/// The gossip key of one space.
pub(crate) struct GossipKey {
    current: EpochKey,
    /// The first key, which tickets carry and from which the topic derives.
    initial: EpochKey,
    /// Hash of the removals that the current key covers. `None` while the initial key is in use.
    covers: Option<[u8; 32]>,
    is_stored: bool,
    /// Time at which the current key was last sent to each connected member.
    sent: BTreeMap<AuthorKey, Moment>,
}

/// The result of comparing a member's key with this node's.
pub(crate) enum KeyOffer {
    /// The member has a different set of removals, so the charters need a sync.
    OtherRemovals,
    Adopted,
    Declined,
}

/// The likely cause of gossip that does not decrypt.
pub(crate) enum KeyMismatch {
    /// No rotation explains it.
    Unexplained,
    /// The sender has yet to receive the current key.
    KeyNotSent,
    /// The key was sent, so the sender probably has a different set of removals.
    KeySent,
}

impl GossipKey {
    pub(crate) fn new(initial: EpochKey) -> Self {
        Self { current: initial.clone(), initial, covers: None, is_stored: false, sent: BTreeMap::new() }
    }

    pub(crate) fn current(&self) -> &EpochKey {
        &self.current
    }

    pub(crate) fn initial(&self) -> &EpochKey {
        &self.initial
    }

    /// Restores a rotated key. A corrupt row is ignored, and [`Self::refresh`] then generates a new key.
    pub(crate) fn load(
        &mut self,
        store: &dyn StoreRead,
        index: SpaceIndex,
        charter: &Charter,
    ) -> Result<(), StoreError> {
        if charter.revision() > 0
            && let Some(row) = store.value(Table::Meta, &gossip_key_key(index))?
            && let Ok(KeyRecord { covers, key }) = record(&row, "gossip key")
        {
            self.replace(covers, key);
            self.is_stored = true;
        }
        Ok(())
    }

    /// Generates a new key unless the current one covers the effective removals.
    pub(crate) fn refresh(&mut self, charter: &Charter, rng: &mut ChaCha8Rng) {
        let removals = charter.removals();
        let covers =
            removals.iter().fold(Signable::new("starling/removals"), |all, id| all.bytes(&id.0)).hash();
        if !removals.is_empty() && self.covers != Some(covers) && !is_planted("keep-gossip-key") {
            self.replace(covers, EpochKey::random(rng));
        }
    }

    /// Writes a rotated key that is not stored yet.
    pub(crate) fn store(&mut self, step: &mut Step<'_>, index: SpaceIndex) {
        if let Some(covers) = self.covers
            && !std::mem::replace(&mut self.is_stored, true)
        {
            let row = KeyRecord { covers, key: self.current.clone() };
            step.transaction.put(Table::Meta, gossip_key_key(index), &row);
        }
    }

    /// Sends a rotated key to the connected members that lack it.
    pub(crate) fn distribute(
        &mut self,
        now: Moment,
        charter: &Charter,
        peers: &Connected,
        outbox: &mut Outbox,
    ) {
        let Some(covers) = self.covers else { return };
        self.sent.retain(|key, sent| peers.get(key).is_some_and(|peer| peer.since <= *sent));
        for peer in peers.keys().filter(|peer| charter.is_member(**peer)) {
            self.sent.entry(*peer).or_insert_with(|| {
                outbox.push(
                    *peer,
                    Request::GossipKey { space: charter.space(), covers, key: self.current.clone() },
                );
                now
            });
        }
    }

    /// Handles a key received from a member. If this node's key wins, it is resent to the member.
    pub(crate) fn on_offer(
        &mut self,
        space: SpaceId,
        member: AuthorKey,
        covers: [u8; 32],
        key: EpochKey,
    ) -> KeyOffer {
        if self.covers != Some(covers) {
            return KeyOffer::OtherRemovals;
        }
        let (theirs, ours) = (seal::topic(space, &key), seal::topic(space, &self.current));
        if theirs < ours {
            self.replace(covers, key);
            return KeyOffer::Adopted;
        }
        if theirs > ours {
            self.sent.remove(&member);
        }
        KeyOffer::Declined
    }

    /// Handles gossip that does not decrypt.
    pub(crate) fn on_mismatch(&mut self, now: Moment, charter: &Charter, from: AuthorKey) -> KeyMismatch {
        if self.covers.is_none() || !charter.is_member(from) {
            return KeyMismatch::Unexplained;
        }
        let Some(sent) = self.sent.get(&from) else { return KeyMismatch::KeyNotSent };
        if now.since(*sent) >= RESEND_INTERVAL {
            self.sent.remove(&from);
        }
        KeyMismatch::KeySent
    }

    fn replace(&mut self, covers: [u8; 32], key: EpochKey) {
        self.current = key.into_rotated();
        self.covers = Some(covers);
        self.is_stored = false;
        self.sent.clear();
    }
}
