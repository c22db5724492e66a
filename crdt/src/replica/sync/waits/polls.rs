//! Tracks *polls*, the write confirmation requests that this node has recently gossiped. It limits their rate, and
//! matches each acknowledgement to its poll.

use std::collections::VecDeque;
use std::time::Duration;

use super::waiter::PendingRequest;
use crate::id::SpaceId;
use crate::time::Moment;

/// Minimum interval between polls. Waits that start in between share the next one.
const SPACING: Duration = Duration::from_millis(50);
/// Number of recent polls whose acknowledgements are accepted: about 12 seconds' worth at the highest rate.
const OPEN_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Polls {
    open: VecDeque<((SpaceId, [u8; 32]), PendingRequest)>,
    serial: u64,
    next_at: Moment,
}

impl Polls {
    /// Returns the earliest time for the next poll.
    pub(super) fn next_at(&self) -> Moment {
        self.next_at
    }

    /// Starts a poll and returns its serial number.
    pub(super) fn begin(&mut self, now: Moment) -> u64 {
        self.next_at = now + SPACING;
        self.serial += 1;
        self.serial
    }

    pub(super) fn remember(&mut self, space: SpaceId, digest: [u8; 32], pending: PendingRequest) {
        self.open.push_front(((space, digest), pending));
        self.open.truncate(OPEN_MAX);
    }

    pub(super) fn find(&self, space: SpaceId, digest: [u8; 32]) -> Option<&PendingRequest> {
        self.open.iter().find(|(id, _)| *id == (space, digest)).map(|(_, pending)| pending)
    }
}
