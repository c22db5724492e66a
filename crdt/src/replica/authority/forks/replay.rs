//! Extracts the operations of a change that a fork cut off, and replays them on another base.
//!
//! Map fields, counters and deletion are replayed by path. List and text positions are meaningless on another base, so
//! a change that uses one is not replayed at all.

use std::collections::{BTreeMap, BTreeSet};

use crate::document::{Annotation, Commit, Deed, Document, Edit, Json, Pointer, Telling, Told};
use crate::history::{DocumentHistory, StoredChange, reissue_message};
use crate::id::ChangeHash;
use crate::limits::CHANGE_MESSAGE_BYTES_MAX;

/// Maximum length, in characters, of the values described in a quarantine row.
const VALUES_CHARS_MAX: usize = 64 * 1024;

/// A change by this node that a fork cut off.
pub(super) struct LostChange {
    pub(super) hash: ChangeHash,
    /// Human-readable description of its operations.
    pub(super) values: String,
    /// Commit message of the re-issue. It names this change and any changes that this change re-issued.
    message: String,
    /// Its merge tag, such as `~set`.
    tag: String,
    annotation: Annotation,
    /// The operations that no honest change has overwritten, or `None` if some could not be read. A deletion is a
    /// removal of the root.
    operations: Option<Vec<Told>>,
}

/// Returns the `lost` changes in causal order, without the operations that a later change in `honest` overwrote.
///
/// `honest` holds the lost changes and the other quarantined changes, except those of equivocators and those past a
/// cutoff. `full_document` is a document that contains all of them.
pub(super) fn lost_edits(
    full_document: &Document,
    history: &DocumentHistory,
    changes: &[StoredChange],
    honest: &BTreeSet<ChangeHash>,
    lost: &BTreeSet<ChangeHash>,
) -> Vec<LostChange> {
    let (mut edits, mut overwriters) = (Vec::new(), BTreeMap::<Vec<String>, Vec<ChangeHash>>::new());
    for change in changes.iter().filter(|change| honest.contains(&change.chunk.hash)) {
        let (hash, described) = (change.chunk.hash, read_operations(full_document, change));
        if !lost.contains(&hash) {
            for operation in described
                .told
                .iter()
                .filter(|operation| !operation.gone && matches!(operation.deed, Deed::Set(_) | Deed::Remove))
            {
                overwriters.entry(operation.pointer.steps().to_vec()).or_default().push(hash);
            }
            continue;
        }
        let earlier = history.reissues().get(&hash).into_iter().flatten().copied();
        let tag = change
            .chunk
            .message
            .as_deref()
            .and_then(|message| message.lines().next_back()?.split(' ').next());
        edits.push(LostChange {
            hash,
            values: describe(&described),
            message: reissue_message(earlier.chain([hash])),
            tag: tag.filter(|tag| tag.starts_with('~')).unwrap_or("~op").to_owned(),
            annotation: Annotation::of(&change.chunk),
            operations: (described.omitted == 0
                && (!described.told.is_empty() || Annotation::is_carrier(&change.chunk)))
            .then_some(described.told),
        });
    }
    // Drop each lost operation at or below a path that a causally later change set or removed.
    for (path, overwriters) in overwriters {
        let is_below = |operation: &Told| operation.pointer.steps().starts_with(&path);
        if edits.iter().flat_map(|edit| edit.operations.iter().flatten()).any(is_below) {
            let overwritten = history.ancestors(overwriters);
            let edits = edits.iter_mut().filter(|edit| overwritten.contains(&edit.hash));
            for LostChange { operations, values, .. } in edits {
                for operation in operations
                    .iter_mut()
                    .flat_map(|operations| operations.extract_if(.., |operation| is_below(operation)))
                {
                    values.push_str(&format!(
                        "; left out {}, which another cut change overwrote",
                        operation.pointer
                    ));
                }
            }
        }
    }
    edits
}

fn read_operations(full_document: &Document, change: &StoredChange) -> Telling {
    if change.chunk.deletes() {
        return Telling {
            told: vec![Told { pointer: Pointer::root(), deed: Deed::Remove, gone: false }],
            omitted: 0,
        };
    }
    let read =
        full_document.contains(&change.chunk.hash).then(|| full_document.tell(&[&change.bytes]).ok()?.pop());
    read.flatten().unwrap_or(Telling { told: Vec::new(), omitted: change.chunk.ops as usize })
}

impl LostChange {
    /// Replays the change on `base` and appends the new changes to `new_changes`. Returns `None` unless every operation was
    /// replayed.
    pub(super) fn replay(
        &self,
        base: &mut Document,
        commit: Commit<'_>,
        new_changes: &mut Vec<Vec<u8>>,
    ) -> Option<()> {
        let operations = self.operations.as_ref()?;
        operations.iter().try_for_each(|operation| self.edits(base, operation).map(drop))?;
        for operation in operations {
            for (edit, tag) in self.edits(base, operation)? {
                // Keep the annotation if it fits, so that the re-issue is undone with its unit.
                let annotated = format!("{}\n{}", self.message, self.annotation.tagged(tag));
                let fits = annotated.len() <= CHANGE_MESSAGE_BYTES_MAX;
                let message = if fits { annotated } else { format!("{}\n{tag}", self.message) };
                let edited = base.edit(Commit { message: Some(&message), ..commit }, &edit).ok()?;
                new_changes.extend(edited.changes.into_iter().map(|change| change.bytes));
            }
        }
        Some(())
    }

    /// Returns the edits that replay one operation, each with its merge tag.
    fn edits(&self, base: &Document, operation: &Told) -> Option<Vec<(Edit, &str)>> {
        let exists = base.changes() > 0 && !base.is_deleted(None);
        let read = |pointer: &Pointer| base.read(Some(pointer), None).ok().filter(|_| exists);
        let (mut edits, mut parent) = (Vec::new(), Pointer::root());
        for pair in operation.pointer.steps().windows(2) {
            parent = parent.child(&pair[0]);
            match read(&parent) {
                Some(Json::Map(_)) => {}
                // A numeric step may have been a list index.
                None if pair[1].parse::<usize>().is_err() => {
                    edits.push((
                        Edit::Set { pointer: parent.clone(), value: Json::Map(BTreeMap::new()) },
                        "~set",
                    ));
                }
                _ => return None,
            }
        }
        let pointer = operation.pointer.clone();
        edits.push(match (&operation.deed, read(&pointer)) {
            _ if operation.gone => return None,
            (Deed::Remove, None) => return Some(Vec::new()),
            (Deed::Remove, Some(_)) if pointer.is_root() => (Edit::Remove, "~op"),
            (Deed::Remove, Some(_)) => (Edit::Unset { pointer }, "~op"),
            (Deed::Set(Json::Counter(by)), Some(Json::Counter(_))) if self.tag == "~inc" => {
                (Edit::Increment { pointer, by: *by }, "~op")
            }
            (Deed::Set(value), _) => (Edit::Set { pointer, value: value.clone() }, self.tag.as_str()),
            (Deed::Increment(by), None) => (Edit::Increment { pointer, by: *by }, "~inc"),
            (Deed::Increment(by), Some(Json::Counter(_))) => (Edit::Increment { pointer, by: *by }, "~op"),
            _ => return None,
        });
        Some(edits)
    }
}

fn describe(described: &Telling) -> String {
    let operations = described.told.iter().map(|Told { pointer, deed, .. }| match deed {
        Deed::Remove if pointer.is_root() => "delete the document".to_owned(),
        Deed::Remove => format!("remove at {pointer}"),
        Deed::Set(value) => format!("set {pointer} to {}", value.to_text()),
        Deed::Increment(by) => format!("add {by} to {pointer}"),
        Deed::Insert(value) => format!("insert {} into {pointer}", value.to_text()),
        Deed::InsertText(text) => format!("insert {text:?} into {pointer}"),
        Deed::RemoveText(count) => format!("erase {count} characters of {pointer}"),
    });
    let omitted = (described.omitted > 0).then(|| format!("{} more operations", described.omitted));
    let text = Vec::from_iter(operations.chain(omitted)).join("; ");
    match text.char_indices().nth(VALUES_CHARS_MAX) {
        Some((end, _)) => format!("{} (truncated)", &text[..end]),
        None if text.is_empty() => "no values".to_owned(),
        None => text,
    }
}
