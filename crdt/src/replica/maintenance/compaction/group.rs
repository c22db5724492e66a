//! The unit of compaction: a run of one actor's consecutive deltas, merged into one delta under the last signature.

use crate::base::id::Actor;
use crate::base::limits::{DELTA_BYTES_MAX, DELTA_CHANGES_MAX};
use crate::store::tables::DeltaRecord;

/// Consecutive deltas of one actor that fit under one signature.
pub(super) struct Group {
    pub(super) key: Vec<u8>,
    pub(super) actor: Actor,
    pub(super) first_seq: u64,
    pub(super) merged: DeltaRecord,
    bytes: usize,
    /// Size of the original rows, in bytes.
    pub(super) row_bytes: u64,
    pub(super) parts: u64,
    /// Keys of the rows to remove: every part after the first, and deltas that the group already contains.
    pub(super) obsolete: Vec<Vec<u8>>,
}

impl Group {
    pub(super) fn of(
        key: Vec<u8>,
        (actor, first_seq): (Actor, u64),
        stored: DeltaRecord,
        row_bytes: u64,
    ) -> Self {
        let bytes = stored.changes.iter().map(|change| change.len()).sum();
        Self { key, actor, first_seq, merged: stored, bytes, row_bytes, parts: 1, obsolete: Vec::new() }
    }

    fn next_seq(&self) -> u64 {
        self.first_seq.saturating_add(self.merged.changes.len() as u64)
    }

    fn is_whole(stored: &DeltaRecord) -> bool {
        stored.admitted == stored.changes.len() as u64
    }

    /// Returns true if the group already contains all changes of a later delta.
    fn covered(&self, first_seq: u64, stored: &DeltaRecord) -> bool {
        let at = usize::try_from(first_seq.saturating_sub(self.first_seq)).unwrap_or(usize::MAX);
        self.merged.changes.get(at..).is_some_and(|rest| rest.starts_with(&stored.changes))
    }

    /// Returns true if a fully admitted delta directly follows the group and fits, or is already contained in it.
    pub(super) fn takes(&self, actor: Actor, first_seq: u64, stored: &DeltaRecord) -> bool {
        if actor != self.actor || !Self::is_whole(&self.merged) || !Self::is_whole(stored) {
            return false;
        }
        let bytes: usize = stored.changes.iter().map(|change| change.len()).sum();
        let follows = first_seq == self.next_seq()
            && self.merged.changes.len() + stored.changes.len() <= DELTA_CHANGES_MAX
            && self.bytes + bytes <= DELTA_BYTES_MAX;
        follows || self.covered(first_seq, stored)
    }

    pub(super) fn take(&mut self, key: Vec<u8>, first_seq: u64, stored: DeltaRecord, row_bytes: u64) {
        self.parts += 1;
        self.row_bytes += row_bytes;
        self.obsolete.push(key);
        if first_seq != self.next_seq() {
            return;
        }
        self.bytes += stored.changes.iter().map(|change| change.len()).sum::<usize>();
        self.merged.admitted += stored.admitted;
        self.merged.signature = stored.signature;
        // Keep the earliest arrival number, so that changes that depend on the first part are served after it.
        self.merged.arrival = self.merged.arrival.min(stored.arrival);
        self.merged.changes.extend(stored.changes);
    }

    pub(super) fn last_key(&self) -> Vec<u8> {
        self.obsolete.last().unwrap_or(&self.key).clone()
    }
}
