//! Size limits for one document.
//!
//! The limits bound the memory needed to build a document, regardless of what peers write. All nodes agree on whether a
//! whole history fits. If it does not, arrival order decides which changes are left out, so nodes may disagree. Limits
//! on a single change are in `chunk`. Build time is not limited here.
//!
//! [`HistoryTotals`] holds the totals that are limited. A document has two sets: one for its whole history, and the
//! *live size*, which covers only its snapshot and the changes after it.

use super::index::Index;
use crate::base::limits::{
    CHANGE_BYTES_MAX, CHANGE_DEPENDENCIES_MAX, DOCUMENT_BYTES_MAX, DOCUMENT_GRAPH_BYTES_MAX,
    DOCUMENT_OPS_MAX, DOCUMENT_ZERO_HASHES_MAX,
};
use crate::history::HistoryTotals;
use crate::history::chunk::ChangeChunk;

/// Extra capacity that only deletions may use, so that a document that has filled up in normal use can still be
/// deleted. A malicious writer can exhaust the reserve too.
const RESERVE: Capacity = Capacity {
    ops: 100_000,
    zero_hashes: 64,
    bytes: 16 * 1024 * 1024,
    graph_bytes: 16 * 1024 * 1024,
    is_live: false,
};

/// Size limits of one document.
#[derive(Debug, Clone, Copy)]
pub(super) struct Capacity {
    /// Maximum number of operations, counted by [`ChangeChunk::charged_ops`].
    pub(super) ops: u64,
    /// Maximum number of *zero hashes*: changes whose hash begins with a zero byte. Automerge's memory use is quadratic
    /// in their number.
    pub(super) zero_hashes: u64,
    /// Maximum total size of the changes in bytes.
    pub(super) bytes: u64,
    /// Maximum size of automerge's change graph in bytes ([`HistoryTotals::graph_bytes`]).
    pub(super) graph_bytes: u64,
    /// True if a local edit is also allowed when only the live size has capacity left.
    pub(super) is_live: bool,
}

impl Capacity {
    pub(super) const UNLIMITED: Self =
        Self { ops: 1 << 62, zero_hashes: 1 << 62, bytes: 1 << 62, graph_bytes: 1 << 62, is_live: false };

    /// Returns the standard limits.
    pub(super) fn new() -> Self {
        Self {
            ops: DOCUMENT_OPS_MAX,
            zero_hashes: DOCUMENT_ZERO_HASHES_MAX,
            bytes: DOCUMENT_BYTES_MAX,
            graph_bytes: DOCUMENT_GRAPH_BYTES_MAX,
            is_live: false,
        }
    }

    /// Returns the limits plus the part of the reserve that a change may use. A deletion gets the whole reserve. Other
    /// changes are credited with the operations and zero hashes that deletions have used, so their capacity is the same
    /// whether a deletion arrives before or after them. A deletion adds few bytes and little graph memory, so those are
    /// not credited.
    fn with_reserve(self, held: &HistoryTotals, deletes: bool) -> Self {
        let used = Self {
            ops: RESERVE.ops.min(held.deleting_ops),
            zero_hashes: RESERVE.zero_hashes.min(held.deleting_zero_hashes),
            bytes: 0,
            graph_bytes: 0,
            ..self
        };
        let more = if deletes { RESERVE } else { used };
        Self {
            ops: self.ops + more.ops,
            zero_hashes: self.zero_hashes + more.zero_hashes,
            bytes: self.bytes + more.bytes,
            graph_bytes: self.graph_bytes + more.graph_bytes,
            ..self
        }
    }

    fn fits(self, held: &HistoryTotals) -> bool {
        held.ops <= self.ops
            && held.zero_hashes <= self.zero_hashes
            && held.bytes <= self.bytes
            && held.graph_bytes() <= self.graph_bytes
    }

    /// Returns the number of operations available to the next local change. Its other properties are not known yet, so
    /// the worst case is assumed.
    pub(super) fn ops_left(self, held: &HistoryTotals, deletes: bool) -> u64 {
        let next = HistoryTotals {
            changes: held.changes + 1,
            actors: held.actors + 1,
            zero_hashes: held.zero_hashes + 1,
            merges: held.merges + CHANGE_DEPENDENCIES_MAX as u64,
            bytes: held.bytes + CHANGE_BYTES_MAX as u64,
            ..*held
        };
        let capacity = self.with_reserve(held, deletes);
        if capacity.fits(&next) { capacity.ops - held.ops } else { 0 }
    }

    /// Returns the larger of [`Capacity::ops_left`] for the whole history and, if enabled, for the live size.
    pub(super) fn ops_available(self, index: &Index, deletes: bool) -> u64 {
        let live = if self.is_live { self.for_live_size().ops_left(index.working(), deletes) } else { 0 };
        self.ops_left(index.held(), deletes).max(live)
    }

    /// Limits for the live size. Nodes take snapshots at different times, so local edits may use only half of each
    /// limit.
    fn for_live_size(self) -> Self {
        Self {
            ops: self.ops / 2,
            zero_hashes: self.zero_hashes / 2,
            bytes: self.bytes / 2,
            graph_bytes: self.graph_bytes / 2,
            ..self
        }
    }

    /// Returns true if the change fits within the limits.
    pub(super) fn accepts(self, held: &HistoryTotals, chunk: &ChangeChunk) -> bool {
        let mut next = *held;
        next.add(&chunk.into());
        self.with_reserve(held, chunk.deletes()).fits(&next)
    }
}

/// Returns true if a document of this size can accept another change that is not a deletion.
pub(crate) fn has_capacity(held: &HistoryTotals) -> bool {
    Capacity::new().ops_left(held, false) > 0
}

/// Percentage used of the limit that the document is closest to.
pub(crate) fn percent_used(held: &HistoryTotals) -> u64 {
    percent_of(Capacity::new(), held)
}

/// Like `percent_used`, for the live size: the snapshot plus later changes.
pub(crate) fn live_percent_used(working: &HistoryTotals) -> u64 {
    percent_of(Capacity::new().for_live_size(), working)
}

/// Returns true if a document of this size is within the limits for building it in memory.
pub(crate) fn fits(held: &HistoryTotals) -> bool {
    Capacity::new().with_reserve(held, false).fits(held)
}

fn percent_of(capacity: Capacity, held: &HistoryTotals) -> u64 {
    let shares = [
        (held.ops, capacity.ops),
        (held.zero_hashes, capacity.zero_hashes),
        (held.bytes, capacity.bytes),
        (held.graph_bytes(), capacity.graph_bytes),
    ];
    shares.into_iter().map(|(used, limit)| used.saturating_mul(100) / limit).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{Actor, ChangeHash};
    use crate::document::{Commit, Document, Edit, EditError, Json, LocalChange};

    fn commit(actor: u8, time_seconds: i64) -> Commit<'static> {
        Commit { actor: Actor([actor; 16]), time_seconds, message: None }
    }

    fn put(text: &str) -> Edit {
        Edit::Put { value: Json::parse(text).expect("JSON"), base: None }
    }

    /// An actor's first change, with no dependencies.
    fn first(actor: u8, time_seconds: i64, text: &str) -> LocalChange {
        let edited = Document::new().edit(commit(actor, time_seconds), &put(text));
        edited.expect("it can be made").changes.remove(0)
    }

    fn refused(document: &mut Document, changes: &[LocalChange]) -> Vec<&'static str> {
        let changes: Vec<&[u8]> = changes.iter().map(|change| change.bytes.as_slice()).collect();
        document.apply(&changes).iter().map(|poison| poison.reason.code()).collect()
    }

    #[test]
    fn the_nearest_limit_gives_the_share_used() {
        let held = HistoryTotals {
            ops: DOCUMENT_OPS_MAX / 2,
            bytes: DOCUMENT_BYTES_MAX / 4,
            ..HistoryTotals::default()
        };
        assert_eq!([held, HistoryTotals { ops: 1, ..held }].map(|held| percent_used(&held)), [50, 25]);
    }

    #[test]
    fn the_limit_follows_the_live_size_only_when_enabled() {
        let mut whole = Document::new();
        let mut compactor = crate::document::Compactor::new();
        for number in 0..10 {
            let change = whole
                .edit(commit(1, 0), &put(&format!(r#"{{"a":{number}}}"#)))
                .expect("it fits")
                .changes
                .remove(0);
            compactor.add(change.chunk, change.bytes).expect("it is valid");
        }
        let restored =
            compactor.snapshot(0, std::iter::empty()).and_then(|snapshot| Document::restore(&snapshot));
        let mut writer =
            Document { capacity: Capacity { ops: 10, ..Capacity::new() }, ..restored.expect("a snapshot") };
        let mut receiver = writer.clone();
        assert_eq!(writer.edit(commit(1, 0), &put("{}")), Err(EditError::Exhausted));
        writer.limit_live_size(true);
        let changes = writer.edit(commit(1, 0), &put("{}")).expect("the live size is small").changes;
        assert!(refused(&mut receiver, &changes).is_empty());
        assert_eq!(writer.edit(commit(1, 0), &put(r#"{"a":[1,2]}"#)), Err(EditError::Exhausted));
    }

    #[test]
    fn the_zero_hash_limit_is_enforced() {
        // One hash in 256 begins with a zero byte.
        let ground = |actor| {
            let mut made = (0..).map(|time| first(actor, time, r#"{"a": 1}"#));
            made.find(|change| change.chunk.hash.begins_with_zero()).expect("there is no end of them")
        };
        let changes = [1, 2, 3].map(ground);
        let capacity = Capacity { zero_hashes: 2, ..Capacity::new() };
        let mut document = Document { capacity, ..Document::new() };
        assert_eq!(refused(&mut document, &changes), ["poison-no-room"]);
        assert_eq!(document.edit(commit(4, 0), &put("{}")), Err(EditError::Exhausted));
        assert!(document.edit(commit(4, 0), &Edit::Remove).is_ok());
    }

    #[test]
    fn a_change_without_operations_is_charged_for_one() {
        let changes = [1, 2, 3].map(|actor| first(actor, 0, "{}"));
        assert_eq!(changes[0].chunk.ops, 0);
        let mut document = Document { capacity: Capacity { ops: 2, ..Capacity::new() }, ..Document::new() };
        assert_eq!(refused(&mut document, &changes), ["poison-no-room"]);
        let mut full = Document { capacity: Capacity { ops: 0, ..Capacity::new() }, ..Document::new() };
        assert_eq!(full.edit(commit(1, 0), &put("{}")), Err(EditError::Exhausted));
    }

    #[test]
    fn the_byte_limit_is_enforced_and_local_changes_assume_the_worst_case() {
        let long = |actor| first(actor, 0, &format!(r#"{{"a": "{}"}}"#, "x".repeat(1_000)));
        let changes = [1, 2, 3].map(long);
        let bytes = u64::from(changes[0].chunk.bytes);
        let mut document =
            Document { capacity: Capacity { bytes: 2 * bytes, ..Capacity::new() }, ..Document::new() };
        assert_eq!(refused(&mut document, &changes), ["poison-no-room"]);
        assert_eq!(document.edit(commit(4, 0), &put("{}")), Err(EditError::Exhausted));
        assert!(document.edit(commit(4, 0), &Edit::Remove).is_ok());
        let full = |bytes| HistoryTotals { bytes, ..HistoryTotals::default() };
        let limit = DOCUMENT_BYTES_MAX - CHANGE_BYTES_MAX as u64;
        assert_eq!([limit, limit + 1].map(|bytes| has_capacity(&full(bytes))), [true, false]);
    }

    #[test]
    fn the_graph_limit_bounds_the_number_of_actors() {
        let changes: Vec<LocalChange> = (1..=20).map(|actor| first(actor, 0, "{}")).collect();
        // Sixteen changes by as many actors are charged for four clocks of sixteen numbers.
        let capacity = Capacity { graph_bytes: 4 * 4 * 16 - 1, ..Capacity::new() };
        let mut document = Document { capacity, ..Document::new() };
        assert_eq!(refused(&mut document, &changes), ["poison-no-room"; 5]);
        let next = |seq| ChangeChunk { seq, hash: ChangeHash([1; 32]), ..changes[0].chunk.clone() };
        let accepts = [1, 2].map(|seq| capacity.accepts(document.index.held(), &next(seq)));
        assert_eq!(accepts, [false, true], "only a new actor makes it longer");
        assert_eq!(document.edit(commit(1, 0), &put(r#"{"a": 1}"#)), Err(EditError::Exhausted));
        assert!(document.edit(commit(1, 0), &Edit::Remove).is_ok());
    }

    #[test]
    fn a_deletion_uses_no_capacity_of_later_changes() {
        let [one, other, last] = [1, 2, 3].map(|actor| first(actor, 0, "{}"));
        let mut document = Document { capacity: Capacity { ops: 2, ..Capacity::new() }, ..Document::new() };
        assert!(refused(&mut document, &[one]).is_empty());
        assert!(document.edit(commit(4, 0), &Edit::Remove).is_ok());
        assert_eq!(refused(&mut document, &[other, last]), ["poison-no-room"]);
    }

    #[test]
    fn a_full_document_of_more_heads_than_one_change_merges_can_be_deleted() {
        let changes: Vec<LocalChange> = (0..=255).map(|actor| first(actor, 0, "{}")).collect();
        let capacity = Capacity { ops: changes.len() as u64, ..Capacity::new() };
        let mut document = Document { capacity, ..Document::new() };
        assert!(refused(&mut document, &changes).is_empty());
        let mut other = document.clone();
        assert_eq!(document.edit(commit(0, 1), &put(r#"{"a": 1}"#)), Err(EditError::Exhausted));
        let deletion = document.edit(commit(0, 1), &Edit::Remove).expect("there is a reserve");
        assert!(refused(&mut other, &deletion.changes).is_empty());
        assert!(document.is_deleted(None) && other.is_deleted(None));
    }
}
