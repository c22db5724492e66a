//! The progress of compaction.

use std::ops::Bound;
use std::time::Duration;

use minicbor::{Decode, Encode};

use crate::id::{DocumentName, SpaceId};
use crate::replica::effect::Compacted;
use crate::replica::input::RequestTicket;
use crate::store::tables::{SpaceIndex, record};
use crate::store::{StoreError, StoreRead, Table};
use crate::time::Moment;

/// Key in [`Table::Meta`] of how far compaction has come.
pub(super) const COMPACTED_KEY: &[u8] = b"compacted";
/// Between two passes that nobody asked for.
pub(super) const PASS_EVERY: Duration = Duration::from_secs(600);
/// How long a pass waits for that where a node never rests.
pub(super) const PASS_WAIT_MAX: Duration = Duration::from_secs(600);
/// How far compaction has come, across restarts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub(super) struct CompactedRecord {
    /// Documents changed by later commits have not been looked at.
    #[n(0)]
    pub(super) commit: u64,
    /// Deltas stored when the last pass began.
    #[n(1)]
    pub(super) arrival: u64,
}

/// Compaction between steps.
pub(crate) struct Compaction {
    pub(super) done: CompactedRecord,
    pub(super) pass: Option<Pass>,
    pub(super) due: Moment,
    /// When the pass has waited long enough for the node to rest.
    pub(super) overdue: Moment,
    pub(super) busy: Moment,
}

/// One pass over what changed.
pub(super) struct Pass {
    pub(super) begun: CompactedRecord,
    /// Documents of commits up to this one were looked at by an earlier pass.
    pub(super) since: u64,
    pub(super) space: Option<SpaceId>,
    /// The last row of the order of changes that was taken.
    pub(super) after: Vec<u8>,
    /// The document on the way, and where in its deltas.
    pub(super) document: Option<(SpaceIndex, DocumentName, Bound<Vec<u8>>)>,
    pub(super) told: Compacted,
    pub(super) waiting: Vec<RequestTicket>,
}

impl Compaction {
    pub(crate) fn new(now: Moment) -> Self {
        let due = now + PASS_EVERY;
        Self { done: CompactedRecord::default(), pass: None, due, overdue: due + PASS_WAIT_MAX, busy: now }
    }

    /// A pass ended: the next one is due later.
    pub(super) fn end_pass(&mut self, now: Moment) {
        self.due = now + PASS_EVERY;
        self.overdue = self.due + PASS_WAIT_MAX;
    }

    /// Reads how far it has come. A pass on the way is given up.
    pub(crate) fn reload(&mut self, store: &dyn StoreRead) -> Result<(), StoreError> {
        let row = store.value(Table::Meta, COMPACTED_KEY)?;
        // How far it came is worth nothing when it cannot be read: then everything is looked at again.
        self.done = row.and_then(|row| record(&row, "compaction record").ok()).unwrap_or_default();
        self.pass = None;
        Ok(())
    }

    /// A delta was stored: idle work waits.
    pub(crate) fn note_work(&mut self, now: Moment) {
        self.busy = now;
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| !pass.waiting.is_empty())
    }
}

impl Pass {
    pub(super) fn new(since: u64, begun: CompactedRecord) -> Self {
        Self {
            begun,
            since,
            space: None,
            after: Vec::new(),
            document: None,
            told: Compacted::default(),
            waiting: Vec::new(),
        }
    }
}
