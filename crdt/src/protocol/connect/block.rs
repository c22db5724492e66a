//! Temporary and permanent peer blocks, and persistence of peer records.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{ConnectPolicy, PeerRecord, StoredPeer};
use crate::base::id::AuthorKey;
use crate::base::limits::PEERS_BLOCKED_MAX;
use crate::base::time::{Moment, Now, WallTime};

/// An error from blocking a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// The block list is full.
    #[error("the block list is full ({PEERS_BLOCKED_MAX} peers); unblock some first")]
    TooMany,
    /// A node cannot block itself.
    #[error("a node cannot block itself")]
    Own,
}

impl ConnectPolicy {
    /// Blocks a peer for `duration`, or permanently if it is `None`. The peer is disconnected at the next tick. An
    /// existing block is never shortened.
    ///
    /// # Errors
    /// [`BlockError`] if the peer is this node, or the block list is full.
    pub fn block(
        &mut self,
        now: Moment,
        peer: AuthorKey,
        duration: Option<Duration>,
    ) -> Result<(), BlockError> {
        if peer == self.own {
            return Err(BlockError::Own);
        }
        let until = duration.map(|duration| now + duration);
        if self.blocked.len() >= PEERS_BLOCKED_MAX && !self.blocked.contains_key(&peer) {
            return Err(BlockError::TooMany);
        }
        let block = self.blocked.entry(peer).or_insert(until);
        *block = block.zip(until).map(|(held, new)| held.max(new));
        self.known.mark_dirty(peer);
        self.wake(now);
        Ok(())
    }

    /// Unblocks a peer and resets its backoff. Returns true if it was blocked.
    pub fn unblock(&mut self, now: Moment, peer: AuthorKey) -> bool {
        let was = self.blocked.remove(&peer).is_some();
        if was {
            self.known.reset_now(now, peer);
            self.known.mark_dirty(peer);
            for seed in self.seeds.values_mut().filter(|seed| seed.peer == Some(peer)) {
                seed.retry.reset_now(now);
            }
            self.wake(now);
        }
        was
    }

    /// Returns true if the peer is blocked at `now`.
    pub fn is_blocked(&self, now: Moment, peer: AuthorKey) -> bool {
        self.blocked.get(&peer).is_some_and(|until| until.is_none_or(|until| until > now))
    }

    /// The blocked peers, each with its expiry time if the block is temporary.
    pub fn blocked(&self) -> impl Iterator<Item = (AuthorKey, Option<Moment>)> + '_ {
        self.blocked.iter().map(|(peer, until)| (*peer, *until))
    }

    /// Removes expired blocks.
    pub(super) fn expire_blocks(&mut self, now: Moment) {
        let expired: Vec<AuthorKey> = self
            .blocked()
            .filter(|(_, until)| until.is_some_and(|until| until <= now))
            .map(|(peer, _)| peer)
            .collect();
        for peer in expired {
            self.unblock(now, peer);
        }
    }

    /// Returns true if any peer record needs to be stored.
    pub fn has_changed(&self) -> bool {
        self.known.has_changed()
    }

    /// Returns the peers whose records changed since the last call, to be stored in this step.
    pub fn take_changed(&mut self) -> BTreeSet<AuthorKey> {
        self.known.take_changed()
    }

    /// Marks every peer as changed, because records taken earlier may not have been stored.
    pub fn forget_stored(&mut self) {
        self.known.mark_all_dirty();
        self.blocked.keys().for_each(|peer| self.known.mark_dirty(*peer));
    }

    /// Returns the record to store for a peer. `None` means that the peer was forgotten and its stored record can be
    /// deleted.
    pub fn record(&self, now: Now, peer: AuthorKey) -> Option<PeerRecord> {
        let block = self.blocked.get(&peer);
        if block.is_none() && !self.known.is_known(peer) {
            return None;
        }
        let until = |until: Moment| {
            let remaining = i64::try_from(until.since(now.monotonic).as_millis()).unwrap_or(i64::MAX);
            WallTime(now.wall.0.saturating_add(remaining))
        };
        Some(PeerRecord {
            addresses: self.known.addresses(peer),
            last_contact: self.known.last_contact(peer),
            blocked: block.is_some(),
            blocked_until: block.copied().flatten().map(until),
        })
    }

    /// Like [`Self::record`], but in the stored format.
    pub(crate) fn stored(&self, now: Now, peer: AuthorKey) -> Option<StoredPeer> {
        let PeerRecord { addresses, last_contact, blocked, blocked_until } = self.record(now, peer)?;
        let reached = self.known.backoff_if_reached(peer).map(|_| true);
        let answered = self.known.answered_bits(peer);
        Some(StoredPeer { addresses, last_contact, blocked, blocked_until, reached, answered })
    }

    /// Like [`Self::restore`], but from the stored format.
    pub(crate) fn restore_stored(&mut self, now: Now, peer: AuthorKey, stored: StoredPeer) {
        let StoredPeer { addresses, last_contact, blocked, blocked_until, reached, answered } = stored;
        let marked = (0..u16::BITS).zip(&addresses).filter(|(bit, _)| answered.unwrap_or(0) >> bit & 1 == 1);
        let hosts = marked.map(|(_, address)| address.host().to_owned()).collect();
        self.restore(now, peer, PeerRecord { addresses, last_contact, blocked, blocked_until });
        self.known.restore_answered(peer, hosts);
        if reached == Some(true) {
            self.known.restore_reached(peer);
        }
    }

    /// Restores a stored peer record. An expired block is not restored.
    pub fn restore(&mut self, now: Now, peer: AuthorKey, record: PeerRecord) {
        if peer == self.own {
            return;
        }
        let PeerRecord { addresses, last_contact, blocked, blocked_until } = record;
        self.known.restore(peer, addresses, last_contact);
        let remaining = blocked_until.map(|until| until.0.saturating_sub(now.wall.0));
        let expired = remaining.is_some_and(|remaining| remaining <= 0);
        if blocked && !expired && self.blocked.len() < PEERS_BLOCKED_MAX {
            let remaining =
                remaining.and_then(|remaining| u64::try_from(remaining).ok()).map(Duration::from_millis);
            self.blocked.insert(peer, remaining.map(|remaining| now.monotonic + remaining));
        }
        self.wake(now.monotonic);
    }
}
