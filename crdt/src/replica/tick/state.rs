//! Timers for periodic maintenance.

use std::time::Duration;

use crate::time::Moment;

/// Between two passes that drop built documents and indexes not used since the one before.
pub(super) const DROP_IDLE_EVERY: Duration = Duration::from_secs(15);
/// Time between two writings of everything known of members; whose state changed is written with the peers.
/// After a crash a member's figures look that much older than they are.
pub(super) const SIGHTINGS_STORED_EVERY: Duration = Duration::from_secs(600);
/// When upkeep is due next.
pub(crate) struct Upkeep {
    pub(super) store_peers_at: Moment,
    /// When the writes of peers so far would have been due at the sustained rate.
    pub(super) peer_writes_paid_at: Moment,
    pub(super) store_sightings_at: Moment,
    pub(super) drop_idle_at: Moment,
}

impl Upkeep {
    /// What the store remembers is not known yet, so it is looked at soon.
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            store_peers_at: now,
            peer_writes_paid_at: now,
            store_sightings_at: now + SIGHTINGS_STORED_EVERY,
            drop_idle_at: now + DROP_IDLE_EVERY,
        }
    }
}
