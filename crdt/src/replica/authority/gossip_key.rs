//! Rotates the gossip key after a removal, so that removed keys and withdrawn tickets stop reading.
//!
//! A key covers one exact set of standing removals. A node whose set changes draws a random key at once and sends it
//! to its connected members; among keys for the same set the lowest hash wins. Keys are sent to and taken from only
//! those who are members under that set, so nobody whom it removes holds or chooses its key. The topic never changes.
//! Gossip lost while keys differ is repaired by anti-entropy.

pub(crate) mod state;

use std::time::Duration;

use rand_chacha::ChaCha8Rng;

use self::state::{KeyRecord, Rotation};
use crate::codec::Signable;
use crate::exchange::notice::Notice;
use crate::gossip::Screener;
use crate::id::{AuthorKey, SpaceId};
use crate::planted::is_planted;
use crate::replica::core::Core;
use crate::replica::space::Space;
use crate::replica::step::Step;
use crate::seal::{self, EpochKey};
use crate::store::tables::{gossip_key_key, record};
use crate::store::{StoreError, StoreRead, Table};

/// Least time between two attempts to agree with a member whose gossip does not decrypt.
const RESEND_INTERVAL: Duration = Duration::from_secs(2);

impl Space {
    /// Restores a rotated key. A damaged row is replaced by a new key.
    pub(crate) fn load_key(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        if self.charter.revision() > 0
            && let Some(row) = store.value(Table::Meta, &gossip_key_key(self.index))?
            && let Ok(KeyRecord { covers, key }) = record(&row, "gossip key")
        {
            self.key = key.into_rotated();
            self.rotation = Rotation { covers: Some(covers), is_stored: true, ..Rotation::default() };
        }
        Ok(())
    }

    /// Draws a new key unless the current one covers the standing removals.
    pub(crate) fn refresh_key(&mut self, rng: &mut ChaCha8Rng, screener: &Screener) {
        let removals = self.charter.removals();
        let covers =
            removals.iter().fold(Signable::new("starling/removals"), |all, id| all.bytes(&id.0)).hash();
        if !removals.is_empty() && self.rotation.covers != Some(covers) && !is_planted("keep-gossip-key") {
            self.use_key(covers, EpochKey::random(rng));
        }
        screener.learn_key(self.topic, self.id, self.key.clone());
    }

    fn use_key(&mut self, covers: [u8; 32], key: EpochKey) {
        self.key = key.into_rotated();
        self.rotation = Rotation { covers: Some(covers), ..Rotation::default() };
    }
}

impl Core {
    /// Stores new keys and sends them to the connected members that lack them.
    pub(crate) fn rekey_tick(&mut self, step: &mut Step<'_>) {
        let peers = self.repair.peers();
        for space in self.spaces.values_mut() {
            let Some(covers) = space.rotation.covers else { continue };
            if !self.doubted && !std::mem::replace(&mut space.rotation.is_stored, true) {
                let row = KeyRecord { covers, key: space.key.clone() };
                step.transaction.put(Table::Meta, gossip_key_key(space.index), &row);
            }
            if !space.charter.is_member(self.identity.key()) {
                continue;
            }
            space.rotation.sent.retain(|key, sent| peers.get(key).is_some_and(|peer| peer.since <= *sent));
            for peer in peers.keys().filter(|peer| space.charter.is_member(**peer)) {
                space.rotation.sent.entry(*peer).or_insert_with(|| {
                    self.notices
                        .push(*peer, Notice::GossipKey { space: space.id, covers, key: space.key.clone() });
                    step.now.monotonic
                });
            }
        }
    }

    /// Handles the key that a member uses.
    pub(crate) fn take_key(&mut self, id: SpaceId, member: AuthorKey, covers: [u8; 32], key: EpochKey) {
        let now = self.now;
        let Some(space) = self.spaces.get_mut(&id) else { return };
        if space.rotation.covers != Some(covers) {
            return self.sessions().repair_soon(now, member);
        }
        let (theirs, ours) = (seal::topic(id, &key), seal::topic(id, &space.key));
        if theirs < ours {
            space.use_key(covers, key);
            self.screener.learn_key(space.topic, id, space.key.clone());
            // The last heartbeat may have been unreadable to others.
            space.presence.speak_soon(now, &mut self.rng);
        } else if theirs > ours {
            space.rotation.sent.remove(&member);
        }
    }

    /// Handles gossip that does not decrypt. Returns whether a key rotation explains it.
    pub(crate) fn excuse_other_key(&mut self, id: SpaceId, from: AuthorKey) -> bool {
        let now = self.now;
        let Some(space) = self.spaces.get_mut(&id) else { return false };
        if space.rotation.covers.is_none() || !space.charter.is_member(from) {
            return false;
        }
        if let Some(sent) = space.rotation.sent.get(&from) {
            if now.since(*sent) >= RESEND_INTERVAL {
                space.rotation.sent.remove(&from);
            }
            self.sessions().repair_later(now, from);
        }
        true
    }
}
