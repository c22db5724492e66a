//! Tells members that have left for good from those that are expected back.

use super::{Sighting, State};

/// The heartbeat interval in a final leave announcement. The field is signed, and older nodes ignore it there.
pub(super) const NO_NEXT_HEARTBEAT: u32 = u32::MAX;

/// The kind of a leave announcement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Departure {
    /// The node stops, and may return with changes that nobody else has.
    Temporary,
    /// The node has nothing more to deliver.
    Final,
}

impl Sighting {
    pub(crate) fn has_left_for_good(&self) -> bool {
        self.state == State::Left
            && self.beacon.as_ref().is_some_and(|last| last.period_ms == NO_NEXT_HEARTBEAT)
    }
}
