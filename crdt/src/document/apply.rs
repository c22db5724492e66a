//! Changes of others into a document: validated one by one, applied in one batch.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::{Automerge, Change};
use sha2::{Digest, Sha256};

use super::{Document, bridge, validate};
use crate::chunk::ChangeChunk;
use crate::id::ChangeHash;
use crate::limits::{APPLY_BYTES_PER_OP, APPLY_OPS_MAX};

/// Bytes before the hashed part of a change chunk: magic and checksum.
const UNHASHED_BYTES: usize = 8;

/// Version of the rules by which changes are kept out of documents, automerge's part included. Raised with each release in
/// which one of them changed or a defect was mended, it has whatever earlier ones kept out judged anew.
pub const RULES: u32 = 3;

/// A change that a document was built without.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Poison {
    /// The change.
    pub hash: ChangeHash,
    /// Why it is left out.
    pub reason: PoisonReason,
}

/// Why a change is not part of its document. Every reason but [`PoisonReason::Fork`], [`PoisonReason::NoRoom`] and
/// [`PoisonReason::Crash`] follows from the change and its causal past, so every node finds the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PoisonReason {
    /// It stands on a change that is not part of the document.
    #[error("depends on change {0}, which is not part of the document")]
    Dependency(ChangeHash),
    /// The bytes are no change that this protocol admits.
    #[error("is not a valid change")]
    Malformed,
    /// Its dependencies hold not exactly its actor's change before it.
    #[error("does not follow its actor's previous change")]
    Sequence,
    /// Its actor made another change with its sequence number. Which of the two came first decides
    /// here, so forks must be cut before a document is built.
    #[error("reuses the sequence number of another change by its actor")]
    Fork,
    /// Its first operation counter is not one above the largest in its causal past.
    #[error("has operation counters that do not follow its dependencies")]
    StartOp,
    /// It writes into something that is no object in its causal past.
    #[error("writes to an object that is not in its causal past")]
    UnknownObject,
    /// It refers to something that is no element of the list or text in its causal past.
    #[error("refers to an element that is not in its causal past")]
    UnknownElement,
    /// A name used in a list or text, or an element used in a map.
    #[error("uses the wrong kind of key for the object")]
    KeyKind,
    /// A predecessor that is missing, repeated, or no earlier value at the same place in its
    /// causal past.
    #[error("has invalid predecessors")]
    Predecessor,
    /// An increment of something that is no counter.
    #[error("increments a value that is not a counter")]
    NoCounter,
    /// A counter that starts, or an increment that moves one, farther than the limits allow.
    #[error("has a counter or increment out of range")]
    CounterRange,
    /// Something other than one character inserted into a text.
    #[error("writes something other than characters to a text")]
    NotText,
    /// A number that is infinite or none, which JSON cannot say.
    #[error("contains a number that is not finite")]
    NotFinite,
    /// A mark, a table, or a value of an unknown type.
    #[error("contains a mark, a table or an unknown value type")]
    Unsupported,
    /// Nested deeper than a document may be.
    #[error("nested too deep")]
    TooDeep,
    /// The document holds as much as a node builds of one. Which changes came first decides here.
    #[error("would exceed the document's size limit")]
    NoRoom,
    /// Automerge failed on a change that the validator accepts: a defect of this program, found on
    /// this node alone, which then shows another document than others may.
    #[error("is valid, but automerge failed on it; please report this bug")]
    Crash,
}

impl PoisonReason {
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

    /// Whether other nodes may judge otherwise, so that this one must be shown as diverged.
    pub fn diverges(&self) -> bool {
        Self::code_diverges(self.code())
    }

    /// The same of a reason of which only the code is known, as in the quarantine.
    pub fn code_diverges(code: &str) -> bool {
        [Self::NoRoom, Self::Crash].iter().any(|reason| reason.code() == code)
    }
}

impl Document {
    /// Applies `changes`, given in causal order, in batches. Changes already applied are skipped.
    /// Those that are refused, and those that stand on them, are left out and returned; all others
    /// are part of the document afterwards.
    ///
    /// The changes should have passed [`super::canonical`]: one that has not may be accepted with
    /// bytes that automerge would write differently. Whatever they are, nothing panics.
    ///
    /// Should automerge fail on a change that the validator accepts, which is a defect of this
    /// program, then a document without changes finds it and goes on without it. A document that
    /// already held some is damaged ([`Document::is_damaged`]), and finds it when it is built anew:
    /// a copy to go back to would cost more than applying. A damaged document takes no changes.
    pub fn apply(&mut self, changes: &[&[u8]]) -> Vec<Poison> {
        self.apply_by(changes, |automerge, part| automerge.apply_changes(part).is_ok())
    }

    /// As [`Document::apply`]; `takes` has automerge take a part in, and tells whether it did.
    fn apply_by(
        &mut self,
        changes: &[&[u8]],
        mut takes: impl FnMut(&mut Automerge, Vec<Change>) -> bool,
    ) -> Vec<Poison> {
        let (was_empty, mut poison, mut rest) = (self.changes() == 0, Vec::new(), changes.iter());
        if self.damaged {
            return poison;
        }
        while !self.damaged {
            let part = self.next_part(&mut rest, APPLY_OPS_MAX, &mut poison);
            if part.is_empty() {
                return poison;
            }
            let automerge = &mut self.automerge;
            let outcome = catch_unwind(AssertUnwindSafe(|| takes(automerge, part)));
            self.damaged = !matches!(outcome, Ok(true));
        }
        if was_empty {
            *self = Self { room: self.room, ..Self::new() };
            return self.apply_to_copies(changes);
        }
        poison
    }

    /// Applies changes to a document that holds none, and finds those on which automerge fails.
    fn apply_to_copies(&mut self, changes: &[&[u8]]) -> Vec<Poison> {
        let (mut poison, mut rest) = (Vec::new(), changes.iter());
        let parts = std::iter::from_fn(|| {
            let part = self.next_part(&mut rest, APPLY_OPS_MAX, &mut poison);
            (!part.is_empty()).then_some(part)
        });
        let parts = parts.collect();
        self.apply_from_nothing(parts, &mut poison, applied);
        poison
    }

    /// Takes changes, with their operations in the index, until applying them costs as much; none when there are no more.
    fn next_part(
        &mut self,
        changes: &mut std::slice::Iter<'_, &[u8]>,
        cost_max: u64,
        poison: &mut Vec<Poison>,
    ) -> Vec<Change> {
        let (mut part, mut sum) = (Vec::new(), 0);
        while sum < cost_max
            && let Some(bytes) = changes.next()
        {
            match self.validate(bytes) {
                Ok(Some((change, cost))) => {
                    sum += cost;
                    part.push(change);
                }
                Ok(None) => {}
                Err(refused) => poison.push(refused),
            }
        }
        part
    }

    /// The change and what applying it costs, with its operations in the index; none when it is known already.
    fn validate(&mut self, bytes: &[u8]) -> Result<Option<(Change, u64)>, Poison> {
        let Ok(chunk) = ChangeChunk::parse(bytes) else {
            let hash = Sha256::digest(bytes.get(UNHASHED_BYTES..).unwrap_or_default());
            return Err(Poison { hash: ChangeHash(hash.into()), reason: PoisonReason::Malformed });
        };
        let hash = chunk.hash;
        if self.index.contains(&hash) {
            return Ok(None);
        }
        if !self.room.takes(self.index.working(), &chunk) {
            return Err(Poison { hash, reason: PoisonReason::NoRoom });
        }
        let Ok(Ok(change)) = catch_unwind(AssertUnwindSafe(|| Change::try_from(bytes))) else {
            return Err(Poison { hash, reason: PoisonReason::Malformed });
        };
        match validate::admit(&mut self.index, &chunk, bytes) {
            Ok(()) => {
                let change = match self.index.aliases_mut() {
                    Some(aliases) => catch_unwind(AssertUnwindSafe(|| aliases.translate(&chunk, &change)))
                        .map_err(|_| Poison { hash, reason: PoisonReason::Crash })?,
                    None => change,
                };
                let bytes = chunk.name_bytes + u64::from(chunk.bytes);
                Ok(Some((change, chunk.charged_ops() + bytes / APPLY_BYTES_PER_OP)))
            }
            Err(reason) => Err(Poison { hash, reason }),
        }
    }

    /// Applies changes to a document that holds none. Should automerge fail, then halving finds the
    /// changes on which it does; they and all that stand on them are left out.
    fn apply_from_nothing(
        &mut self,
        parts: Vec<Vec<Change>>,
        poison: &mut Vec<Poison>,
        applied: impl Fn(&Automerge, &[Change]) -> Option<Automerge>,
    ) {
        let mut dropped: BTreeSet<ChangeHash> = BTreeSet::new();
        // Parts still to apply, the earliest on top.
        let mut waiting: Vec<Vec<Change>> = parts.into_iter().rev().collect();
        while let Some(mut part) = waiting.pop() {
            part.retain(|change| {
                let mut dependencies = change.deps().iter().map(bridge::hash);
                let Some(culprit) = dependencies.find(|hash| dropped.contains(hash)) else {
                    return true;
                };
                let hash = bridge::hash(&change.hash());
                dropped.insert(hash);
                let reason = PoisonReason::Dependency(culprit);
                poison.push(Poison { hash, reason });
                false
            });
            if part.is_empty() {
                continue;
            }
            if let Some(automerge) = applied(&self.automerge, &part) {
                self.automerge = automerge;
            } else if part.len() == 1 {
                let hash = bridge::hash(&part[0].hash());
                let reason = PoisonReason::Crash;
                dropped.insert(hash);
                poison.push(Poison { hash, reason });
            } else {
                let later = part.split_off(part.len() / 2);
                waiting.push(later);
                waiting.push(part);
            }
        }
        if !dropped.is_empty() {
            self.rebuild_index();
        }
    }

    /// Builds the index anew from the changes automerge holds.
    pub(super) fn rebuild_index(&mut self) {
        self.index = super::Index::new();
        for change in self.automerge.get_changes(&[]) {
            let bytes = change.raw_bytes();
            let chunk = ChangeChunk::parse(bytes).ok();
            let admitted = chunk.and_then(|chunk| validate::admit(&mut self.index, &chunk, bytes).ok());
            // Each of them was admitted before, on the same past.
            self.damaged |= admitted.is_none();
        }
    }
}

/// The document with the changes, or none when automerge fails. Works on a copy of the whole document, since a failure
/// can leave anything behind.
fn applied(automerge: &Automerge, changes: &[Change]) -> Option<Automerge> {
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
    use crate::document::room::Room;
    use crate::document::{Commit, Edit, EditError, Json, ReadError};
    use crate::id::Actor;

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
    fn a_change_on_which_automerge_fails_is_left_out_with_what_stands_on_it() {
        let mut others = history(&mut Document::new(), 1, &["a", "b", "c", "d", "e"]);
        let bystander = history(&mut Document::new(), 2, &["x", "y"]);
        others.splice(2..2, bystander);
        let mut document = Document::new();
        let changes: Vec<Change> =
            others.iter().map(|bytes| document.validate(bytes).expect("sound").expect("new").0).collect();
        // The change that sets `c`, wherever it comes.
        let failing = changes[4].hash();
        let mut poison = Vec::new();
        document.apply_from_nothing(vec![changes], &mut poison, |automerge, part| {
            let fails = part.iter().any(|change| change.hash() == failing);
            if fails { None } else { applied(automerge, part) }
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
    fn a_document_takes_no_more_operations_than_a_node_builds_one_of() {
        let mut writer = Document::new();
        let changes = history(&mut writer, 1, &["a", "b", "c", "d"]);
        let changes: Vec<&[u8]> = changes.iter().map(Vec::as_slice).collect();
        let room = Room { ops: 2, ..Room::new() };
        let mut document = Document { room, ..Document::new() };
        let refused: Vec<_> = document.apply(&changes).iter().map(|poison| poison.reason.code()).collect();
        assert_eq!(refused, ["poison-no-room"; 2]);
        assert_eq!(document.read(None, None).ok(), Json::parse(r#"{"a": true, "b": true}"#).ok());
        let commit = Commit { actor: Actor([2; 16]), time_seconds: 0, message: None };
        let put = Edit::Put { value: Json::Map([("c".to_owned(), Json::Null)].into()), base: None };
        assert_eq!(document.edit(commit, &put), Err(EditError::Exhausted));
        let deletion = document.edit(commit, &Edit::Remove).expect("there is a reserve").changes.remove(0);
        let mut other = Document { room, ..Document::new() };
        assert_eq!(other.apply(&[changes[0], changes[1], &deletion.bytes]), []);
        assert!(other.is_deleted(None));
    }

    #[test]
    fn a_new_document_that_automerge_left_half_changed_is_made_again() {
        let changes = history(&mut Document::new(), 1, &["a", "b", "c", "d"]);
        let changes: Vec<&[u8]> = changes.iter().map(Vec::as_slice).collect();
        let fails = |automerge: &mut Automerge, part: Vec<Change>| {
            automerge.apply_changes(part[..1].to_vec()).expect("sound");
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
            let (mut document, mut rest) = (Document::new(), changes.iter());
            let parts = std::iter::from_fn(|| {
                let part = document.next_part(&mut rest, cost_max, &mut Vec::new()).len();
                (part > 0).then_some(part)
            });
            parts.collect::<Vec<_>>()
        };
        let short = ["a", "b", "c", "d", "e"];
        assert_eq!((sizes(&short, 2), sizes(&short, 5)), (vec![2, 2, 1], vec![5]));
        let long = ["a", "b"].map(|name| name.repeat(1_000));
        assert_eq!(sizes(&[long[0].as_str(), long[1].as_str()], 4), [1, 1]);
    }

    #[test]
    fn a_damaged_document_refuses_everything_until_it_is_built_anew() {
        let mut document = Document::new();
        let changes = history(&mut document, 1, &["a"]);
        document.damaged = true;
        assert_eq!(document.read(None, None), Err(ReadError::Damaged));
        assert!(document.apply(&[&changes[0]]).is_empty());
        let commit = Commit { actor: Actor([1; 16]), time_seconds: 0, message: None };
        assert_eq!(document.edit(commit, &Edit::Remove), Err(EditError::Damaged));
    }
}
