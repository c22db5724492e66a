//! Backoff for stalled syncs.
//!
//! A sync is stalled if two nodes' items differ but reconciling them yields nothing to fetch. This happens when one
//! node's quota is full, or when they hold different branches of a fork.
//!
//! Waiting loses nothing, because the node that lacks changes is the one that requests them. A node reconciles
//! immediately if the peer's items changed and can be stored here. It also does so if its own items changed, unless the
//! peer fetched nothing from the previous offer.

use std::time::Duration;

use super::Sessions;
use crate::base::backoff::Backoff;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::Moment;
use crate::replica::state::space::QuotaState;

/// Initial delay for a stalled sync. It doubles with each further reconciliation that yields nothing.
const WAIT_FIRST: Duration = Duration::from_secs(60);
/// Maximum delay. If too long, a difference hidden by a fingerprint collision is found late. If too short, a large
/// permanent difference is listed too often.
const WAIT_MAX: Duration = Duration::from_secs(60 * 60);

/// Both nodes' item fingerprints at the start of a reconciliation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fingerprints {
    pub(super) mine: u64,
    pub(super) theirs: u64,
}

/// The change in fingerprints since the last reconciliation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Nothing,
    /// A change that yields nothing to fetch: only this node changed, or only the peer did and the local quota is full.
    Unproductive,
    Productive,
}

/// A stalled sync: the last reconciliation left nothing to fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Stall {
    fingerprints: Fingerprints,
    at: Moment,
    /// Reconciliations in this stall before which neither node had changed.
    repeated: u32,
    /// Reconciliations in this stall that followed a [`Change::Unproductive`].
    unproductive: u32,
}

impl Stall {
    fn new(at: Moment, fingerprints: Fingerprints) -> Self {
        Self { fingerprints, at, repeated: 0, unproductive: 0 }
    }

    /// Returns true if the two nodes differ by the same items as in the last reconciliation. Fingerprints are sums.
    pub(super) fn has_same_difference(&self, fingerprints: Fingerprints) -> bool {
        let [before, now] = [self.fingerprints, fingerprints].map(|both| both.mine.wrapping_sub(both.theirs));
        before == now && now != 0
    }

    fn change(&self, fingerprints: Fingerprints, quota_state: QuotaState) -> Change {
        match (fingerprints.mine == self.fingerprints.mine, fingerprints.theirs == self.fingerprints.theirs) {
            (true, true) => Change::Nothing,
            (false, true) => Change::Unproductive,
            (true, false) if quota_state == QuotaState::Exhausted => Change::Unproductive,
            _ => Change::Productive,
        }
    }

    /// Returns true if another reconciliation would yield nothing and the delay has not elapsed.
    fn waits(&self, now: Moment, fingerprints: Fingerprints, quota_state: QuotaState) -> bool {
        let times = match self.change(fingerprints, quota_state) {
            Change::Productive => return false,
            Change::Nothing => self.repeated,
            Change::Unproductive => self.unproductive,
        };
        let wait = times.checked_sub(1).map(|doublings| Backoff::new(WAIT_FIRST, WAIT_MAX).delay(doublings));
        wait.is_some_and(|wait| now.since(self.at) < wait)
    }

    /// Returns the state after another reconciliation that left nothing to fetch.
    fn again(self, now: Moment, fingerprints: Fingerprints, quota_state: QuotaState) -> Self {
        let next = Self { fingerprints, at: now, ..self };
        match self.change(fingerprints, quota_state) {
            Change::Productive => Self::new(now, fingerprints),
            Change::Nothing => Self { repeated: self.repeated.saturating_add(1), ..next },
            Change::Unproductive => Self { unproductive: self.unproductive.saturating_add(1), ..next },
        }
    }
}

impl Sessions<'_> {
    /// Returns true if reconciliation with a peer whose fingerprint is `theirs` should wait, because the sync is
    /// stalled.
    pub(crate) fn is_stalled(&self, now: Moment, peer: AuthorKey, space: SpaceId, theirs: u64) -> bool {
        let (Some(peer), Some(held)) = (self.state.peers.get(&peer), self.context.spaces.get(&space)) else {
            return false;
        };
        let fingerprints = Fingerprints { mine: held.items.fingerprint(), theirs };
        let quota_state = self.quota_state(space);
        peer.stalls.get(&space).is_some_and(|stall| stall.waits(now, fingerprints, quota_state))
    }

    /// Clears the stall after a reconciliation that may have something to fetch.
    pub(super) fn clear_stall(&mut self, peer: AuthorKey, space: SpaceId) {
        if let Some(peer) = self.state.peers.get_mut(&peer) {
            peer.stalls.remove(&space);
            peer.found_work = true;
        }
    }

    /// Records a reconciliation that left nothing to fetch. Only a new stall resets the peer's idle backoff.
    pub(super) fn record_stall(
        &mut self,
        now: Moment,
        peer: AuthorKey,
        space: SpaceId,
        fingerprints: Fingerprints,
    ) {
        let quota_state = self.quota_state(space);
        let Some(peer) = self.state.peers.get_mut(&peer) else { return };
        let known = peer.stalls.get(&space);
        let noted =
            known.map_or(Stall::new(now, fingerprints), |known| known.again(now, fingerprints, quota_state));
        peer.found_work |= noted == Stall::new(now, fingerprints);
        peer.stalls.insert(space, noted);
        // Drop the stalls of spaces that this node has left.
        peer.stalls.retain(|space, _| self.context.spaces.contains_key(space));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment(seconds * 1_000_000)
    }

    fn held(mine: u64, theirs: u64) -> Fingerprints {
        Fingerprints { mine, theirs }
    }

    /// Returns the seconds between successive reconciliations, where `change` gives the fingerprints before each.
    fn waits(quota_state: QuotaState, change: impl Fn(u64) -> Fingerprints) -> Vec<u64> {
        let mut stall = Stall::new(at(0), change(0));
        let mut now = 0;
        let mut waits = Vec::new();
        for number in 1..9 {
            let fingerprints = change(number);
            let from = now;
            while stall.waits(at(now), fingerprints, quota_state) {
                now += 1;
            }
            waits.push(now - from);
            stall = stall.again(at(now), fingerprints, quota_state);
        }
        waits
    }

    const LONGER: [u64; 8] = [0, 60, 120, 240, 480, 960, 1_920, 3_600];

    #[test]
    fn a_permanent_difference_backs_off_exponentially() {
        assert_eq!(waits(QuotaState::Available, |_| held(1, 2)), LONGER);
        assert_eq!(waits(QuotaState::Exhausted, |_| held(1, 2)), LONGER);
    }

    #[test]
    fn unproductive_changes_back_off_exponentially() {
        assert_eq!(waits(QuotaState::Available, |number| held(number, 2)), LONGER);
        assert_eq!(waits(QuotaState::Exhausted, |number| held(1, number)), LONGER);
    }

    #[test]
    fn new_changes_at_the_peer_end_the_stall() {
        assert_eq!(waits(QuotaState::Available, |number| held(1, number)), [0; 8]);
        assert_eq!(waits(QuotaState::Available, |number| held(number, number)), [0; 8]);
        assert_eq!(waits(QuotaState::Exhausted, |number| held(number, number)), [0; 8]);
    }

    #[test]
    fn the_first_local_change_in_a_stall_is_offered_immediately() {
        let mut stall = Stall::new(at(0), held(1, 2));
        for number in 1..9 {
            stall = stall.again(at(number), held(1, 2), QuotaState::Available);
        }
        assert!(stall.waits(at(9), held(1, 2), QuotaState::Available));
        assert!(!stall.waits(at(9), held(3, 2), QuotaState::Available));
    }
}
