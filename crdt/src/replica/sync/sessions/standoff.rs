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
use crate::id::{AuthorKey, SpaceId};
use crate::replica::space::Room;
use crate::time::Moment;

/// Initial delay for a stalled sync. It doubles with each further reconciliation that yields nothing.
const WAIT_FIRST: Duration = Duration::from_secs(60);
/// Maximum delay. If too long, a difference hidden by a fingerprint collision is found late. If too short, a large
/// permanent difference is listed too often.
const WAIT_MAX: Duration = Duration::from_secs(60 * 60);

/// Both nodes' item fingerprints at the start of a reconciliation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Holdings {
    pub(super) mine: u64,
    pub(super) theirs: u64,
}

/// The change in fingerprints since the last reconciliation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Nothing,
    /// A change that yields nothing to fetch: only this node changed, or only the peer did and the local quota is full.
    InVain,
    News,
}

/// A stalled sync: the last reconciliation left nothing to fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Standoff {
    holdings: Holdings,
    at: Moment,
    /// Reconciliations in this stall before which neither node had changed.
    repeated: u32,
    /// Reconciliations in this stall that followed a [`Change::InVain`].
    in_vain: u32,
}

impl Standoff {
    fn new(at: Moment, holdings: Holdings) -> Self {
        Self { holdings, at, repeated: 0, in_vain: 0 }
    }

    fn change(&self, holdings: Holdings, room: Room) -> Change {
        match (holdings.mine == self.holdings.mine, holdings.theirs == self.holdings.theirs) {
            (true, true) => Change::Nothing,
            (false, true) => Change::InVain,
            (true, false) if room == Room::UsedUp => Change::InVain,
            _ => Change::News,
        }
    }

    /// Returns true if another reconciliation would yield nothing and the delay has not elapsed.
    fn waits(&self, now: Moment, holdings: Holdings, room: Room) -> bool {
        let times = match self.change(holdings, room) {
            Change::News => return false,
            Change::Nothing => self.repeated,
            Change::InVain => self.in_vain,
        };
        let doubled = times.checked_sub(1).map(|doublings| WAIT_FIRST.saturating_mul(1 << doublings.min(16)));
        doubled.is_some_and(|wait| now.since(self.at) < wait.min(WAIT_MAX))
    }

    /// Returns the state after another reconciliation that left nothing to fetch.
    fn again(self, now: Moment, holdings: Holdings, room: Room) -> Self {
        let next = Self { holdings, at: now, ..self };
        match self.change(holdings, room) {
            Change::News => Self::new(now, holdings),
            Change::Nothing => Self { repeated: self.repeated.saturating_add(1), ..next },
            Change::InVain => Self { in_vain: self.in_vain.saturating_add(1), ..next },
        }
    }
}

impl Sessions<'_> {
    /// Returns true if reconciliation with a peer whose fingerprint is `theirs` should wait, because the sync is
    /// stalled.
    pub(crate) fn is_standoff(&self, now: Moment, peer: AuthorKey, space: SpaceId, theirs: u64) -> bool {
        let (Some(peer), Some(held)) = (self.state.peers.get(&peer), self.context.spaces.get(&space)) else {
            return false;
        };
        let holdings = Holdings { mine: held.items.fingerprint(), theirs };
        let room = held.room(self.context.options.space_bytes_max);
        peer.standoffs.get(&space).is_some_and(|standoff| standoff.waits(now, holdings, room))
    }

    /// Clears the stall after a reconciliation that may have something to fetch.
    pub(super) fn end_standoff(&mut self, peer: AuthorKey, space: SpaceId) {
        if let Some(peer) = self.state.peers.get_mut(&peer) {
            peer.standoffs.remove(&space);
            peer.busy = true;
        }
    }

    /// Records a reconciliation that left nothing to fetch. Only a new stall resets the peer's idle backoff.
    pub(super) fn stand_off(&mut self, now: Moment, peer: AuthorKey, space: SpaceId, holdings: Holdings) {
        let Some(room) =
            self.context.spaces.get(&space).map(|held| held.room(self.context.options.space_bytes_max))
        else {
            return;
        };
        let Some(peer) = self.state.peers.get_mut(&peer) else { return };
        let known = peer.standoffs.get(&space);
        let noted = known.map_or(Standoff::new(now, holdings), |known| known.again(now, holdings, room));
        peer.busy |= noted == Standoff::new(now, holdings);
        peer.standoffs.insert(space, noted);
        // Drop the stalls of spaces that this node has left.
        peer.standoffs.retain(|space, _| self.context.spaces.contains_key(space));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment(seconds * 1_000_000)
    }

    fn held(mine: u64, theirs: u64) -> Holdings {
        Holdings { mine, theirs }
    }

    /// Returns the seconds between successive reconciliations, where `change` gives the fingerprints before each.
    fn waits(room: Room, change: impl Fn(u64) -> Holdings) -> Vec<u64> {
        let mut standoff = Standoff::new(at(0), change(0));
        let mut now = 0;
        let mut waits = Vec::new();
        for number in 1..9 {
            let holdings = change(number);
            let from = now;
            while standoff.waits(at(now), holdings, room) {
                now += 1;
            }
            waits.push(now - from);
            standoff = standoff.again(at(now), holdings, room);
        }
        waits
    }

    const LONGER: [u64; 8] = [0, 60, 120, 240, 480, 960, 1_920, 3_600];

    #[test]
    fn a_difference_that_stays_is_compared_ever_more_rarely() {
        assert_eq!(waits(Room::Left, |_| held(1, 2)), LONGER);
        assert_eq!(waits(Room::UsedUp, |_| held(1, 2)), LONGER);
    }

    #[test]
    fn so_it_is_while_only_the_side_changes_of_which_the_other_takes_nothing() {
        assert_eq!(waits(Room::Left, |number| held(number, 2)), LONGER);
        assert_eq!(waits(Room::UsedUp, |number| held(1, number)), LONGER);
    }

    #[test]
    fn what_the_other_side_has_news_of_is_compared_at_once() {
        assert_eq!(waits(Room::Left, |number| held(1, number)), [0; 8]);
        assert_eq!(waits(Room::Left, |number| held(number, number)), [0; 8]);
        assert_eq!(waits(Room::UsedUp, |number| held(number, number)), [0; 8]);
    }

    #[test]
    fn the_first_own_news_in_an_old_standoff_are_offered_at_once() {
        let mut standoff = Standoff::new(at(0), held(1, 2));
        for number in 1..9 {
            standoff = standoff.again(at(number), held(1, 2), Room::Left);
        }
        assert!(standoff.waits(at(9), held(1, 2), Room::Left));
        assert!(!standoff.waits(at(9), held(3, 2), Room::Left));
    }
}
