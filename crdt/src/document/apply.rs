//! Applies remote changes to a document: each is validated separately, then they are applied in batches.
//!
//! A rejected change is left out and returned as a `RejectedChange` with the reason, so that the caller can quarantine it.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::{Automerge, Change};
use sha2::{Digest, Sha256};

use super::{Document, bridge, validate};
use crate::base::id::ChangeHash;
use crate::base::limits::{APPLY_BYTES_PER_OP, APPLY_OPS_MAX};
use crate::history::chunk::ChangeChunk;

/// Bytes before the hashed part of a change chunk: magic and checksum.
const UNHASHED_BYTES: usize = 8;

/// Version of the validation rules, including automerge's own. Raise it in any release that changes a rule or fixes a
/// validation bug, so that changes quarantined by earlier releases are validated again.
pub const VALIDATION_VERSION: u32 = 3;

/// A rejected change, which was left out when the document was built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejectedChange {
    /// Hash of the change.
    pub hash: ChangeHash,
    /// Reason for the rejection.
    pub reason: RejectionReason,
}

/// Reason for rejecting a change. Every reason except [`RejectionReason::Fork`], [`RejectionReason::NoRoom`] and
/// [`RejectionReason::Crash`] depends only on the change and its causal past, so all nodes agree on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RejectionReason {
    /// The change depends on a change that is not part of the document.
    #[error("depends on change {0}, which is not part of the document")]
    Dependency(ChangeHash),
    /// The bytes are not a valid change in this protocol.
    #[error("is not a valid change")]
    Malformed,
    /// The dependencies omit the actor's previous change, or include another change by that actor.
    #[error("does not follow its actor's previous change")]
    Sequence,
    /// The actor made another change with the same sequence number. The result depends on arrival order, so the caller
    /// must exclude forked changes before it builds a document.
    #[error("reuses the sequence number of another change by its actor")]
    Fork,
    /// The first operation counter is not one above the largest in the causal past.
    #[error("has operation counters that do not follow its dependencies")]
    StartOp,
    /// The change writes to an object that is not in its causal past.
    #[error("writes to an object that is not in its causal past")]
    UnknownObject,
    /// The change refers to a list or text element that is not in its causal past.
    #[error("refers to an element that is not in its causal past")]
    UnknownElement,
    /// A field name is used in a list or text, or an element ID in a map.
    #[error("uses the wrong kind of key for the object")]
    KeyKind,
    /// A predecessor is missing or repeated, or is not a value at the same location in the causal past.
    #[error("has invalid predecessors")]
    Predecessor,
    /// The change increments a value that is not a counter.
    #[error("increments a value that is not a counter")]
    NoCounter,
    /// A counter's initial value or an increment is out of range.
    #[error("has a counter or increment out of range")]
    CounterRange,
    /// The change writes something other than single characters to a text.
    #[error("writes something other than characters to a text")]
    NotText,
    /// A number is infinite or NaN, which JSON cannot represent.
    #[error("contains a number that is not finite")]
    NotFinite,
    /// A mark, a table, or a value of an unknown type.
    #[error("contains a mark, a table or an unknown value type")]
    Unsupported,
    /// The change exceeds the maximum nesting depth.
    #[error("nested too deep")]
    TooDeep,
    /// The document has reached its size limit. The result depends on arrival order.
    #[error("would exceed the document's size limit")]
    NoRoom,
    /// Automerge failed on a change that the validator accepts. This is a bug in Starling. The failure is local, so
    /// this node may show a different document from other nodes.
    #[error("is valid, but automerge failed on it; please report this bug")]
    Crash,
}

impl RejectionReason {
    /// A short, stable name for the quarantine and for metrics.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Dependency(_) => "poison-dependency",
            Self::Malformed => "poison-malformed",
            Self::Sequence => "poison-sequence",
            Self::Fork => "poison-fork",
            Self::StartOp => "poison-start-op",
            Self::UnknownObject => "poison-object",
            Self::UnknownElement => "poison-element",
            Self::KeyKind => "poison-key",
            Self::Predecessor => "poison-predecessor",
            Self::NoCounter => "poison-counter",
            Self::CounterRange => "poison-counter-range",
            Self::NotText => "poison-text",
            Self::NotFinite => "poison-number",
            Self::Unsupported => "poison-unsupported",
            Self::TooDeep => "poison-depth",
            Self::NoRoom => "poison-no-room",
            Self::Crash => "poison-crash",
        }
    }

    /// Returns true if other nodes may reach a different verdict, so this node must be reported as diverged.
    pub fn diverges(&self) -> bool {
        Self::code_diverges(self.code())
    }

    /// Like `diverges`, for a reason that is known only by its code, as stored in the quarantine.
    pub fn code_diverges(code: &str) -> bool {
        [Self::NoRoom, Self::Crash].iter().any(|reason| reason.code() == code)
    }
}

impl Document {
    /// Applies `changes`, given in causal order, in batches. Changes already applied are skipped. Rejected changes and
    /// their descendants are left out and returned; all others become part of the document.
    ///
    /// The changes should have passed [`super::canonical`]. Otherwise a change may be accepted although automerge would
    /// encode it differently. No input causes a panic.
    ///
    /// If automerge fails on a change that the validator accepts (a bug), an initially empty document isolates that
    /// change and continues without it. A non-empty document becomes damaged ([`Document::is_damaged`]) and isolates
    /// the change when it is rebuilt, because a copy to roll back to would cost more than applying the changes. A
    /// damaged document accepts no changes.
    pub fn apply(&mut self, changes: &[&[u8]]) -> Vec<RejectedChange> {
        self.apply_by(changes, |automerge, batch| automerge.apply_changes(batch).is_ok())
    }

    /// Implements [`Document::apply`]. The closure passes one batch to automerge and returns true on success.
    fn apply_by(
        &mut self,
        changes: &[&[u8]],
        mut accepts: impl FnMut(&mut Automerge, Vec<Change>) -> bool,
    ) -> Vec<RejectedChange> {
        let was_empty = self.changes() == 0;
        let mut poison = Vec::new();
        let mut rest = changes.iter();
        if self.damaged {
            return poison;
        }
        while !self.damaged {
            let batch = self.next_batch(&mut rest, APPLY_OPS_MAX, &mut poison);
            if batch.is_empty() {
                return poison;
            }
            let automerge = &mut self.automerge;
            let outcome = catch_unwind(AssertUnwindSafe(|| accepts(automerge, batch)));
            self.damaged = !matches!(outcome, Ok(true));
        }
        if was_empty {
            *self = Self { capacity: self.capacity, ..Self::new() };
            return self.apply_isolating_failures(changes);
        }
        poison
    }

    /// Applies changes to an empty document, isolating those on which automerge fails.
    fn apply_isolating_failures(&mut self, changes: &[&[u8]]) -> Vec<RejectedChange> {
        let mut poison = Vec::new();
        let mut rest = changes.iter();
        let batches = std::iter::from_fn(|| {
            let batch = self.next_batch(&mut rest, APPLY_OPS_MAX, &mut poison);
            (!batch.is_empty()).then_some(batch)
        });
        let batches = batches.collect();
        self.apply_bisecting(batches, &mut poison, apply_to_copy);
        poison
    }

    /// Validates and indexes changes until their total cost reaches `cost_max`, and returns them as one batch. The
    /// batch is empty once the input is exhausted.
    fn next_batch(
        &mut self,
        changes: &mut std::slice::Iter<'_, &[u8]>,
        cost_max: u64,
        poison: &mut Vec<RejectedChange>,
    ) -> Vec<Change> {
        let mut batch = Vec::new();
        let mut sum = 0;
        while sum < cost_max
            && let Some(bytes) = changes.next()
        {
            match self.validate(bytes) {
                Ok(Some((change, cost))) => {
                    sum += cost;
                    batch.push(change);
                }
                Ok(None) => {}
                Err(refused) => poison.push(refused),
            }
        }
        batch
    }

    /// Validates and indexes a change, and returns it with the cost of applying it, in operations. `None` if the
    /// document already contains it. For a trimmed document, the change is translated to refer to automerge's shortened
    /// history.
    fn validate(&mut self, bytes: &[u8]) -> Result<Option<(Change, u64)>, RejectedChange> {
        let Ok(chunk) = ChangeChunk::parse(bytes) else {
            let hash = Sha256::digest(bytes.get(UNHASHED_BYTES..).unwrap_or_default());
            return Err(RejectedChange { hash: ChangeHash(hash.into()), reason: RejectionReason::Malformed });
        };
        let hash = chunk.hash;
        if self.index.contains(&hash) {
            return Ok(None);
        }
        if !self.capacity.accepts(self.index.working(), &chunk) {
            return Err(RejectedChange { hash, reason: RejectionReason::NoRoom });
        }
        let Ok(Ok(change)) = catch_unwind(AssertUnwindSafe(|| Change::try_from(bytes))) else {
            return Err(RejectedChange { hash, reason: RejectionReason::Malformed });
        };
        match validate::admit(&mut self.index, &chunk, bytes) {
            Ok(()) => {
                let change = match self.index.aliases_mut() {
                    Some(aliases) => catch_unwind(AssertUnwindSafe(|| aliases.translate(&chunk, &change)))
                        .map_err(|_| RejectedChange { hash, reason: RejectionReason::Crash })?,
                    None => change,
                };
                let bytes = chunk.name_bytes + u64::from(chunk.bytes);
                Ok(Some((change, chunk.charged_ops() + bytes / APPLY_BYTES_PER_OP)))
            }
            Err(reason) => Err(RejectedChange { hash, reason }),
        }
    }

    /// Applies batches to an empty document. If automerge fails, bisection finds the failing changes, which are left
    /// out together with their descendants.
    fn apply_bisecting(
        &mut self,
        batches: Vec<Vec<Change>>,
        poison: &mut Vec<RejectedChange>,
        apply_to_copy: impl Fn(&Automerge, &[Change]) -> Option<Automerge>,
    ) {
        let mut dropped: BTreeSet<ChangeHash> = BTreeSet::new();
        // Stack of pending batches, earliest on top.
        let mut waiting: Vec<Vec<Change>> = batches.into_iter().rev().collect();
        while let Some(mut batch) = waiting.pop() {
            batch.retain(|change| {
                let mut dependencies = change.deps().iter().map(bridge::hash);
                let Some(culprit) = dependencies.find(|hash| dropped.contains(hash)) else {
                    return true;
                };
                let hash = bridge::hash(&change.hash());
                dropped.insert(hash);
                let reason = RejectionReason::Dependency(culprit);
                poison.push(RejectedChange { hash, reason });
                false
            });
            if batch.is_empty() {
                continue;
            }
            if let Some(automerge) = apply_to_copy(&self.automerge, &batch) {
                self.automerge = automerge;
            } else if batch.len() == 1 {
                let hash = bridge::hash(&batch[0].hash());
                let reason = RejectionReason::Crash;
                dropped.insert(hash);
                poison.push(RejectedChange { hash, reason });
            } else {
                let later = batch.split_off(batch.len() / 2);
                waiting.push(later);
                waiting.push(batch);
            }
        }
        if !dropped.is_empty() {
            self.rebuild_index();
        }
    }

    /// Rebuilds the index from the changes in automerge.
    pub(super) fn rebuild_index(&mut self) {
        self.index = super::Index::new();
        for change in self.automerge.get_changes(&[]) {
            let bytes = change.raw_bytes();
            let chunk = ChangeChunk::parse(bytes).ok();
            let admitted = chunk.and_then(|chunk| validate::admit(&mut self.index, &chunk, bytes).ok());
            // Each change was already admitted once with the same causal past, so this should not fail.
            self.damaged |= admitted.is_none();
        }
    }
}

/// Returns the document with the changes applied, or `None` if automerge fails. Works on a full copy, because a failure
/// leaves automerge in an undefined state.
fn apply_to_copy(automerge: &Automerge, changes: &[Change]) -> Option<Automerge> {
    catch_unwind(AssertUnwindSafe(|| {
        let mut next = automerge.clone();
        next.apply_changes(changes.to_vec()).ok()?;
        Some(next)
    }))
    .ok()
    .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::Actor;
    use crate::document::capacity::Capacity;
    use crate::document::{Commit, Edit, EditError, Json, ReadError};

    fn history(document: &mut Document, actor: u8, members: &[&str]) -> Vec<Vec<u8>> {
        let commit = Commit { actor: Actor([actor; 16]), time_seconds: 0, message: None };
        let set = |key: &&str| {
            let pointer = [(*key).to_owned()].into_iter().collect();
            let edit = Edit::Set { pointer, value: Json::Bool(true) };
            document.edit(commit, &edit).expect("fits").changes.remove(0).bytes
        };
        members.iter().map(set).collect()
    }

    #[test]
    fn a_change_that_crashes_automerge_is_left_out_with_its_descendants() {
        let mut others = history(&mut Document::new(), 1, &["a", "b", "c", "d", "e"]);
        let bystander = history(&mut Document::new(), 2, &["x", "y"]);
        others.splice(2..2, bystander);
        let mut document = Document::new();
        let changes: Vec<Change> =
            others.iter().map(|bytes| document.validate(bytes).expect("sound").expect("new").0).collect();
        // The change that sets `c`; it fails in any batch.
        let failing = changes[4].hash();
        let mut poison = Vec::new();
        document.apply_bisecting(vec![changes], &mut poison, |automerge, batch| {
            let fails = batch.iter().any(|change| change.hash() == failing);
            if fails { None } else { apply_to_copy(automerge, batch) }
        });
        let reasons: Vec<_> = poison.iter().map(|poison| poison.reason.code()).collect();
        assert_eq!(reasons, ["poison-crash", "poison-dependency", "poison-dependency"]);
        let left = Json::parse(r#"{"a": true, "b": true, "x": true, "y": true}"#);
        assert_eq!(document.read(None, None).ok(), left.ok());
        assert_eq!(document.changes(), 4);
        assert_eq!(document.heads().len(), 2);
        assert!(!document.is_damaged());
        assert_eq!(history(&mut document, 3, &["z"]).len(), 1);
    }

    #[test]
    fn the_operation_limit_is_enforced() {
        let mut writer = Document::new();
        let changes = history(&mut writer, 1, &["a", "b", "c", "d"]);
        let changes: Vec<&[u8]> = changes.iter().map(Vec::as_slice).collect();
        let capacity = Capacity { ops: 2, ..Capacity::new() };
        let mut document = Document { capacity, ..Document::new() };
        let refused: Vec<_> = document.apply(&changes).iter().map(|poison| poison.reason.code()).collect();
        assert_eq!(refused, ["poison-no-room"; 2]);
        assert_eq!(document.read(None, None).ok(), Json::parse(r#"{"a": true, "b": true}"#).ok());
        let commit = Commit { actor: Actor([2; 16]), time_seconds: 0, message: None };
        let put = Edit::Put { value: Json::Map([("c".to_owned(), Json::Null)].into()), base: None };
        assert_eq!(document.edit(commit, &put), Err(EditError::Exhausted));
        let deletion = document.edit(commit, &Edit::Remove).expect("there is a reserve").changes.remove(0);
        let mut other = Document { capacity, ..Document::new() };
        assert_eq!(other.apply(&[changes[0], changes[1], &deletion.bytes]), []);
        assert!(other.is_deleted(None));
    }

    #[test]
    fn a_new_document_is_rebuilt_after_a_partial_apply() {
        let changes = history(&mut Document::new(), 1, &["a", "b", "c", "d"]);
        let changes: Vec<&[u8]> = changes.iter().map(Vec::as_slice).collect();
        let fails = |automerge: &mut Automerge, batch: Vec<Change>| {
            automerge.apply_changes(batch[..1].to_vec()).expect("sound");
            false
        };
        let mut document = Document::new();
        assert_eq!(document.apply_by(&changes[..2], fails), []);
        assert_eq!(document.read(None, None).ok(), Json::parse(r#"{"a": true, "b": true}"#).ok());
        assert_eq!(document.apply_by(&changes[2..], fails), []);
        assert!(document.is_damaged(), "it held something before");
    }

    #[test]
    fn changes_of_many_operations_or_bytes_are_applied_in_parts() {
        let sizes = |members: &[&str], cost_max| {
            let changes = history(&mut Document::new(), 1, members);
            let changes: Vec<&[u8]> = changes.iter().map(Vec::as_slice).collect();
            let mut document = Document::new();
            let mut rest = changes.iter();
            let batches = std::iter::from_fn(|| {
                let batch = document.next_batch(&mut rest, cost_max, &mut Vec::new()).len();
                (batch > 0).then_some(batch)
            });
            batches.collect::<Vec<_>>()
        };
        let short = ["a", "b", "c", "d", "e"];
        assert_eq!((sizes(&short, 2), sizes(&short, 5)), (vec![2, 2, 1], vec![5]));
        let long = ["a", "b"].map(|name| name.repeat(1_000));
        assert_eq!(sizes(&[long[0].as_str(), long[1].as_str()], 4), [1, 1]);
    }

    #[test]
    fn a_damaged_document_rejects_everything_until_rebuilt() {
        let mut document = Document::new();
        let changes = history(&mut document, 1, &["a"]);
        document.damaged = true;
        assert_eq!(document.read(None, None), Err(ReadError::Damaged));
        assert!(document.apply(&[&changes[0]]).is_empty());
        let commit = Commit { actor: Actor([1; 16]), time_seconds: 0, message: None };
        assert_eq!(document.edit(commit, &Edit::Remove), Err(EditError::Damaged));
    }
}
