//! Fast path that encodes a local edit's change from its operations, without reading it back from automerge.
//!
//! Automerge returns a change's bytes only by reconstructing the change from the document. That costs more than the
//! edit, and for a counter it visits every past increment. The encoding of operations on map fields is predictable, so
//! their change is built here and used only if its hash matches the one that automerge committed. A change with any
//! other operation is read back.

use std::num::NonZeroU64;

use automerge::legacy::{Key, ObjectId, Op, OpId, OpType};
use automerge::{Change, ExpandedChange, ObjId};

use super::{Commit, EditError, LocalChange};
use crate::base::id::ChangeHash;
use crate::document::index::Index;
use crate::document::{bridge, check_form, validate};
use crate::history::chunk::{ChangeChunk, ChunkError};

/// Maximum number of operations recorded per edit. A larger change is read back, which is then relatively cheap.
const OPERATIONS_MAX: usize = 64;

/// The operations on map fields that an edit has written to its transaction.
#[derive(Default)]
pub(in crate::document) struct RecordedOps {
    operations: Vec<Op>,
    /// Set when the limit was exceeded or an operation could not be recorded.
    is_incomplete: bool,
}

impl RecordedOps {
    /// Returns true if another operation can be recorded.
    pub(in crate::document) fn can_record(&self) -> bool {
        !self.is_incomplete && self.operations.len() < OPERATIONS_MAX
    }

    /// Records an operation on a field. `values` are its predecessors.
    pub(in crate::document) fn record(&mut self, map: &ObjId, key: &str, action: OpType, values: &[ObjId]) {
        let obj = match map {
            ObjId::Root => Some(ObjectId::Root),
            id => op_id(id).map(ObjectId::Id),
        };
        let pred = values.iter().map(op_id).collect::<Option<Vec<_>>>();
        match obj.zip(pred).filter(|_| self.can_record()) {
            Some((obj, pred)) => {
                let key = Key::Map(key.into());
                self.operations.push(Op { action, obj, key, pred: pred.into(), insert: false });
            }
            None => self.is_incomplete = true,
        }
    }

    /// Builds the change from the recorded operations on top of `heads`. Returns `None` unless all `ops` operations of
    /// the transaction were recorded.
    pub(super) fn change(
        self,
        commit: Commit<'_>,
        ops: usize,
        heads: Vec<ChangeHash>,
        index: &Index,
    ) -> Option<Change> {
        let is_whole = !self.is_incomplete && self.operations.len() == ops;
        is_whole.then(|| build_change(self.operations, commit, heads, index))
    }
}

/// Builds a change with exactly these operations on top of `heads`.
pub(in crate::document) fn build_change(
    operations: Vec<Op>,
    commit: Commit<'_>,
    heads: Vec<ChangeHash>,
    index: &Index,
) -> Change {
    let tip = index.tip(commit.actor);
    let mut dependencies = heads;
    dependencies.extend(tip.as_ref().map(|tip| tip.hash));
    dependencies.sort_unstable();
    dependencies.dedup();
    Change::from(ExpandedChange {
        operations,
        actor_id: bridge::actor_id(commit.actor),
        hash: None,
        seq: tip.map_or(1, |tip| tip.seq + 1),
        start_op: NonZeroU64::MIN.saturating_add(u64::from(index.heads_max_op())),
        time: commit.time_seconds,
        message: commit.message.map(str::to_owned),
        deps: dependencies.iter().map(bridge::automerge_hash).collect(),
        extra_bytes: Vec::new(),
        author: None,
    })
}

/// Runs a receiver's checks on a local change and adds it to the index. On failure the index is unchanged.
pub(in crate::document) fn admit(change: &Change, index: &mut Index) -> Result<LocalChange, EditError> {
    let bytes = change.raw_bytes().to_vec();
    let chunk = ChangeChunk::parse(&bytes).map_err(limit_error)?;
    check_form(&chunk, &bytes).map_err(|_| EditError::Crash)?;
    validate::admit(index, &chunk, &bytes).map_err(|_| EditError::Crash)?;
    Ok(LocalChange { chunk, bytes })
}

/// Maps a parse error to the limit that the edit exceeded. Any other parse error is a bug.
fn limit_error(error: ChunkError) -> EditError {
    match error {
        ChunkError::TooLong { .. }
        | ChunkError::TooManyOps
        | ChunkError::TooManyPredecessors
        | ChunkError::Names { .. }
        | ChunkError::TooManyActors { .. } => EditError::TooLarge,
        ChunkError::OpCounter { .. } => EditError::Exhausted,
        _ => EditError::Crash,
    }
}

/// The operation that an object ID refers to; `None` for the root.
pub(in crate::document) fn op_id(id: &ObjId) -> Option<OpId> {
    match id {
        ObjId::Root => None,
        ObjId::Id(counter, actor, _) => Some(OpId(*counter, actor.clone())),
    }
}

#[cfg(test)]
mod tests {
    use crate::base::id::Actor;
    use crate::document::{Commit, Document, Edit, Json};

    fn edit(document: &mut Document, actor: u8, edit: &Edit) -> Vec<Vec<u8>> {
        let commit = Commit { actor: Actor([actor; 16]), time_seconds: 1_000, message: None };
        let edited = document.edit(commit, edit).expect("it can be edited");
        edited.changes.into_iter().map(|change| change.bytes).collect()
    }

    fn increment(pointer: &str, by: i64) -> Edit {
        Edit::Increment { pointer: pointer.parse().expect("a pointer"), by }
    }

    fn put(text: &str) -> Edit {
        Edit::Put { value: Json::parse(text).expect("JSON"), base: None }
    }

    #[test]
    fn the_change_of_an_increment_is_not_collected_from_the_document() {
        let mut document = Document::new();
        edit(&mut document, 1, &put(r#"{"n":{"$counter":0},"deep":{"er":{"n":{"$counter":7}}}}"#));
        let before = document.collected;
        for round in 0..40 {
            for pointer in ["/n", "/deep/er/n"] {
                edit(&mut document, 1 + round % 3, &increment(pointer, i64::from(round) - 5));
            }
        }
        // Adding zero to a counter produces no change.
        assert_eq!(document.collected, before);
    }

    #[test]
    fn concurrent_counters_at_one_place_are_incremented_by_a_change_made_beforehand() {
        let (mut one, mut other) = (Document::new(), Document::new());
        let mut changes = edit(&mut one, 1, &increment("/n", 1));
        changes.extend(edit(&mut other, 2, &increment("/n", 2)));
        let changes: Vec<&[u8]> = changes.iter().map(Vec::as_slice).collect();
        assert!(one.apply(&changes[1..]).is_empty());
        assert!(other.apply(&changes[..1]).is_empty());
        let before = one.collected;
        let made = edit(&mut one, 1, &increment("/n", 5));
        assert_eq!(one.collected, before);
        assert!(other.apply(&[&made[0]]).is_empty());
        assert_eq!(one.heads(), other.heads());
    }

    #[test]
    fn changes_of_members_of_maps_are_not_collected() {
        let mut document = Document::new();
        let texts = [
            r#"{"a":1,"deep":{"er":{"x":null,"y":true}},"f":1.5,"s":"text"}"#,
            r#"{"a":2,"deep":{"er":{"x":"x"}},"new":{"$bytes":"AAEC"}}"#,
            r#"{"a":{"b":{}},"n":{"$counter":4},"at":{"$time":"2026-01-01T00:00:00Z"}}"#,
            r#"{"n":{"$counter":9}}"#,
        ];
        for (actor, text) in (1..).zip(texts) {
            edit(&mut document, actor % 3 + 1, &put(text));
        }
        edit(&mut document, 1, &increment("/new", 5));
        edit(&mut document, 1, &Edit::Remove);
        edit(&mut document, 2, &put("{}"));
        assert_eq!((document.collected, document.changes()), (0, 7));
    }

    #[test]
    fn a_member_that_several_wrote_at_once_is_written_without_collecting() {
        let (mut one, mut other) = (Document::new(), Document::new());
        let mut changes = edit(&mut one, 1, &put(r#"{"a":1,"m":{"x":1}}"#));
        changes.extend(edit(&mut other, 2, &put(r#"{"a":2,"m":{"y":2}}"#)));
        let changes: Vec<&[u8]> = changes.iter().map(Vec::as_slice).collect();
        assert!(one.apply(&changes[1..]).is_empty());
        assert!(other.apply(&changes[..1]).is_empty());
        let made = edit(&mut one, 1, &put(r#"{"a":3,"m":{"x":1,"y":3}}"#));
        assert_eq!(one.collected, 0);
        assert!(other.apply(&[&made[0]]).is_empty());
        assert_eq!(one.heads(), other.heads());
    }

    #[test]
    fn sequence_edits_and_large_changes_are_collected() {
        let mut document = Document::new();
        edit(&mut document, 1, &put(r#"{"list":[{"$counter":1}]}"#));
        edit(&mut document, 1, &increment("/list/0", 5));
        edit(&mut document, 1, &put(r#"{"list":[1],"text":{"$text":"t"}}"#));
        assert_eq!(document.collected, 3);
        let members: Vec<String> = (0..=super::OPERATIONS_MAX).map(|n| format!("\"{n}\":{n}")).collect();
        edit(&mut document, 1, &put(&format!("{{{}}}", members.join(","))));
        assert_eq!(document.collected, 4);
    }
}
