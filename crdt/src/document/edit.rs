//! Local edits of a document, such as put, set, increment, patch and delete: their types, checks and entry points.
//!
//! Each edit produces one automerge change, or none.

mod commit;
mod cost;
mod made;
mod patch;
mod repair;
mod resolve;
mod script;
pub(super) mod settle;
mod steps;

use automerge::ReadDoc;

use super::json::Json;
use super::patch::{Patch, PatchStep};
use super::pointer::Pointer;
use super::read::ReadError;
use super::write::{LastPut, WriteError};
use super::{DELETION_MESSAGE, Document, is_deletion};
use crate::base::id::{Actor, ChangeHash};
use crate::base::limits::{
    CHANGE_DEPENDENCIES_MAX, CHANGE_MESSAGE_BYTES_MAX, CHANGE_TIME_SECONDS_MAX, COUNTER_START_MAX,
    COUNTER_STEP_MAX, DOCUMENT_DEPTH_MAX,
};
use crate::base::planted::is_planted;
use crate::history::chunk::{ChangeChunk, Share};
use commit::{Finish, Start};
pub(super) use commit::{carrier, hashes};
pub(super) use cost::Cost;
pub(super) use made::{RecordedOps, admit, build_change, op_id};
pub(super) use script::{Script, Step};
pub(super) use steps::patched;

/// Maximum number of heads that one change merges. One dependency is reserved for the actor's own previous change.
pub(super) const MERGED_HEADS_MAX: usize = CHANGE_DEPENDENCIES_MAX - 1;

/// Maximum number of root fields that a deletion leaves in place. The write that recreates the document must
/// remove them within its own limits, so a deletion of a larger document removes them itself.
const KEPT_FIELDS_MAX: usize = 10_000;

/// The form of a new change. Stored histories hold both, so both must merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// A deletion only marks the document as deleted, and recreating it removes the old fields. So a concurrent edit
    /// brings back the whole document. Texts are rewritten by line.
    Current,
    /// A deletion removes every root field, texts are rewritten by word, and tags have no mark. Only tests write this.
    Early,
}

impl Form {
    /// Returns true if the edit must first remove all root fields: either it is a deletion that cannot leave them in
    /// place, or it recreates a deleted document. `members` counts the fields.
    pub(super) fn clears(self, edit: &Edit, is_deleted: bool, members: impl FnOnce() -> usize) -> bool {
        match edit {
            Edit::Remove => {
                !is_deleted
                    && (self == Self::Early
                        || members() > KEPT_FIELDS_MAX
                        || is_planted("delete-by-clearing"))
            }
            _ => is_deleted,
        }
    }
}

/// Author and metadata for a new change.
#[derive(Debug, Clone, Copy)]
pub struct Commit<'a> {
    /// The actor of the writing incarnation.
    pub actor: Actor,
    /// Wall-clock time, in seconds since 1970.
    pub time_seconds: i64,
    /// Commit message, for example that of a reissued change. Deletions use a fixed message. A message replaces the tag
    /// that makes equal concurrent writes count once; an empty string gives a change with no message.
    pub message: Option<&'a str>,
}

/// An edit to a document.
#[derive(Debug, Clone, PartialEq)]
pub enum Edit {
    /// Writes the differences between `value` and the version that the client read: the document at `base`, or else the
    /// current one. Changes that others made since are preserved.
    Put {
        /// The whole document, an object.
        value: Json,
        /// Heads of the document the client read.
        base: Option<Vec<ChangeHash>>,
    },
    /// Sets the value at `pointer`. The parent must exist. In a list, the last step is a position, or `-` to append.
    Set {
        /// Location to write.
        pointer: Pointer,
        /// The new value.
        value: Json,
    },
    /// Removes the field or list element at `pointer`.
    Unset {
        /// Location of the value.
        pointer: Pointer,
    },
    /// Inserts an element into a list, before the position that is the last step of `pointer`.
    Insert {
        /// Location of the new element.
        pointer: Pointer,
        /// The new element.
        value: Json,
    },
    /// Replaces characters of a text. Positions count Unicode code points.
    Splice {
        /// Location of the text.
        pointer: Pointer,
        /// Position of the first character replaced.
        at: usize,
        /// Number of characters to remove.
        delete: usize,
        /// Text to insert in their place.
        insert: String,
    },
    /// Applies a JSON Merge Patch (RFC 7396) to the value at `pointer`. A special form in it is one
    /// value.
    Merge {
        /// Location to patch; the root pointer patches the whole document.
        pointer: Pointer,
        /// The patch.
        patch: Json,
    },
    /// Applies a JSON Patch (RFC 6902) to the document: all of its operations, or none.
    Patch(Patch),
    /// Adds to a counter, creating it if there is no value at `pointer`.
    Increment {
        /// Location of the counter.
        pointer: Pointer,
        /// Amount to add; may be negative.
        by: i64,
    },
    /// Resolves a conflict by replacing all values and lost edits at `pointer` with one value. At the root, it resolves
    /// a conflict between a deletion and edits in favour of the edits.
    Resolve {
        /// Location of the conflict.
        pointer: Pointer,
        /// The value to keep; defaults to the visible one.
        value: Option<Json>,
    },
    /// Restores the document's value at earlier heads. Deletes the document if it was deleted at those heads.
    Revert {
        /// Heads of the version to restore.
        to: Vec<ChangeHash>,
    },
    /// Deletes the document.
    Remove,
}

impl Edit {
    /// Estimated memory use in bytes.
    pub fn estimated_size(&self) -> usize {
        match self {
            Self::Put { value, .. } | Self::Set { value, .. } | Self::Insert { value, .. } => {
                value.estimated_size()
            }
            Self::Merge { patch, .. } => patch.estimated_size(),
            Self::Patch(patch) => patch.estimated_size(),
            Self::Splice { insert, .. } => insert.len(),
            Self::Resolve { value, .. } => value.as_ref().map_or(0, Json::estimated_size),
            Self::Unset { .. } | Self::Increment { .. } | Self::Revert { .. } | Self::Remove => 0,
        }
    }
}

/// A locally created change, to be signed and stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalChange {
    /// Parsed metadata, including the hash.
    pub chunk: ChangeChunk,
    /// The uncompressed change chunk.
    pub bytes: Vec<u8>,
}

/// Result of an edit.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Edited {
    /// The new changes, in causal order. Empty if nothing changed. Otherwise there is one change, preceded by merge
    /// changes if the document had too many heads, by changes that keep a deleted document's values out of this one, by
    /// the carrier of a deletion's [`super::Annotation`], and by the change that clears a deleted document for an
    /// increment.
    pub changes: Vec<LocalChange>,
    /// True if an increment created its counter.
    pub created: bool,
}

/// Reason why an edit failed. The document is unchanged unless the variant states otherwise.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    /// The root of a document must be an object.
    #[error("a document must be a JSON object")]
    RootNotObject,
    /// The parent does not exist.
    #[error("the parent {0} does not exist; create it first")]
    MissingParent(Pointer),
    /// The parent is neither an object nor a list.
    #[error("{0} is neither an object nor a list")]
    NotAContainer(Pointer),
    /// A list has no such position.
    #[error("the list has no position {0}; use a smaller one, or `-` to append")]
    NoPosition(Pointer),
    /// A set that must win is inside a record of this list that has no ID, or changes that ID.
    #[error(
        "a write inside this record of {0} cannot win, so nothing was written: apart from the written field, the record \
         has no ID of its own, and a concurrent put would replace it"
    )]
    WinInUnnamedRecord(Pointer),
    /// The value to increment is not a counter.
    #[error("{0} is not a counter; create one with {{\"$counter\": 0}}")]
    NotACounter(Pointer),
    /// There is no value to change or remove.
    #[error("nothing at {0}")]
    NotFound(Pointer),
    /// The value is not a text.
    #[error("{0} is not a text; create one with {{\"$text\": \"\"}}")]
    NotAText(Pointer),
    /// The value is not a list.
    #[error("{0} is not a list")]
    NotAList(Pointer),
    /// A text has no such position.
    #[error("position out of range: the text at {pointer} has {length} characters")]
    TextTooShort {
        /// Location of the text.
        pointer: Pointer,
        /// Its length in code points.
        length: usize,
    },
    /// A JSON Patch `test` failed. Nothing was written.
    #[error("the patch's test failed at {0}")]
    TestFailed(Pointer),
    /// A value cannot be moved into itself.
    #[error("{0} cannot be moved into itself")]
    IntoItself(Pointer),
    /// A counter's initial value or increment is out of range, or the result would overflow 64 bits.
    #[error(
        "out of range: a counter starts within ±{COUNTER_START_MAX}, moves by at most {COUNTER_STEP_MAX} at once, \
         and stays within 64 bits"
    )]
    CounterOverflow,
    /// The value nests too deep.
    #[error("the document would have more than {DOCUMENT_DEPTH_MAX} levels below its root")]
    TooDeep,
    /// The value contains an infinity or NaN, which JSON cannot represent.
    #[error("the number is not finite; store it as a string")]
    NotFinite,
    /// The change would exceed the limits of one change.
    #[error("the edit is too large for one change; split it")]
    TooLarge,
    /// The message is too long.
    #[error("the message has {0} bytes; the limit is {CHANGE_MESSAGE_BYTES_MAX}")]
    MessageTooLong(usize),
    /// The message is reserved for deletions.
    #[error("the message {DELETION_MESSAGE:?} is reserved for deletions")]
    ReservedMessage,
    /// The document has no such change.
    #[error("the document has no change {0} to compare with; read it again")]
    UnknownBase(ChangeHash),
    /// The document has used up its operation counters or reached its size limit. It can still be deleted.
    #[error("the document's history has reached its size limit; copy its value to a new document")]
    Exhausted,
    /// The document must be rebuilt from its changes.
    #[error("internal error: automerge failed and the document must be rebuilt; try again")]
    Damaged,
    /// Automerge failed or produced a change that the validator rejects, which is a bug. The document may need to be
    /// rebuilt ([`Document::is_damaged`]).
    #[error("internal error: automerge failed on the edit; please report this bug")]
    Crash,
}

impl EditError {
    /// A short, stable name for responses and metrics.
    pub fn code(&self) -> &'static str {
        match self {
            Self::RootNotObject => "root-not-object",
            Self::MissingParent(_) => "missing-parent",
            Self::NotAContainer(_) => "not-a-container",
            Self::NoPosition(_) => "no-position",
            Self::WinInUnnamedRecord(_) => "win-in-unnamed-record",
            Self::NotACounter(_) => "not-a-counter",
            Self::NotFound(_) => "not-found",
            Self::NotAText(_) => "not-a-text",
            Self::NotAList(_) => "not-a-list",
            Self::TextTooShort { .. } => "text-too-short",
            Self::TestFailed(_) => "test-failed",
            Self::IntoItself(_) => "into-itself",
            Self::CounterOverflow => "counter-overflow",
            Self::TooDeep => "too-deep",
            Self::NotFinite => "not-finite",
            Self::TooLarge => "edit-too-large",
            Self::MessageTooLong(_) => "message-too-long",
            Self::ReservedMessage => "reserved-message",
            Self::UnknownBase(_) => "unknown-base",
            Self::Exhausted => "document-exhausted",
            Self::Damaged => "document-damaged",
            Self::Crash => "document-crash",
        }
    }
}

impl From<WriteError> for EditError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::TooLarge => Self::TooLarge,
            WriteError::CounterOverflow => Self::CounterOverflow,
            WriteError::Automerge => Self::Crash,
        }
    }
}

impl From<ReadError> for EditError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::UnknownHead(hash) => Self::UnknownBase(hash),
            ReadError::Damaged => Self::Damaged,
            ReadError::NotFound(_) | ReadError::Crash => Self::Crash,
        }
    }
}

impl From<automerge::AutomergeError> for EditError {
    fn from(_: automerge::AutomergeError) -> Self {
        Self::Crash
    }
}

impl Document {
    /// Makes one edit as `commit.actor`. If that actor has written to the document before, its last change must be part
    /// of the document.
    ///
    /// # Errors
    /// [`EditError`] if the edit cannot be made.
    pub fn edit(&mut self, commit: Commit<'_>, edit: &Edit) -> Result<Edited, EditError> {
        self.edit_in(Form::Current, commit, edit)
    }

    /// Like [`Document::edit`], as releases before 0.5.0 could write it. Tests make the changes of old stores with this.
    ///
    /// # Errors
    /// [`EditError`] if the edit cannot be made.
    pub fn edit_in_early_form(&mut self, commit: Commit<'_>, edit: &Edit) -> Result<Edited, EditError> {
        self.edit_in(Form::Early, commit, edit)
    }

    fn edit_in(&mut self, form: Form, commit: Commit<'_>, edit: &Edit) -> Result<Edited, EditError> {
        // After a put on the current version, the document equals the put's value. The next put can compare with that
        // value instead of reading automerge.
        let resulting_value = match edit {
            Edit::Put { value, base } if base.as_ref().is_none_or(|base| same_heads(base, &self.heads())) => {
                Some(value)
            }
            _ => None,
        };
        let edited = self.make(commit, (edit, None), form)?;
        self.last_put = resulting_value.and_then(|value| LastPut::new(&self.index, value)).map(Into::into);
        Ok(edited)
    }

    /// Makes an edit, or else runs the script that it outlines.
    /// A *script* is several writes in one change, which reapply or undo an earlier edit. `edit` is then not written:
    /// it only stands in for the script in the checks, and reaches every value that the script does.
    fn make(
        &mut self,
        commit: Commit<'_>,
        (edit, script): (&Edit, Option<&Script>),
        form: Form,
    ) -> Result<Edited, EditError> {
        if self.damaged {
            return Err(EditError::Damaged);
        }
        if let Edit::Revert { to } = edit {
            let edit = self.revert_edit(to)?;
            return self.edit_in(form, commit, &edit);
        }
        let commit = checked(commit, edit)?;
        let base = match edit {
            Edit::Put { base: Some(heads), .. } => {
                self.check_heads(heads).map(|()| Some(heads.as_slice()))?
            }
            _ => None,
        };
        let is_deleted = self.is_deleted(None);
        // Ignore a base equal to the current heads, which are cheaper to read. A deleted document is recreated in full.
        let base = base.filter(|base| !is_deleted && !same_heads(base, &self.heads()));
        self.check_cost(edit, base)?;
        let mut start = Start {
            base,
            script,
            form,
            whole_lines: form == Form::Current,
            clears: form.clears(edit, is_deleted, || self.automerge.length(automerge::ROOT)),
        };
        let mut changes = Vec::new();
        let repairs = self.plan_repair()?;
        if self.index.heads_count() > MERGED_HEADS_MAX || !repairs.is_empty() {
            // Do a dry run first, so that an edit that fails or changes nothing writes no other changes.
            if self.attempt(commit, edit, start, Finish::Rollback)?.is_none() {
                return Ok(Edited::default());
            }
            changes = self.merge_heads(commit, edit)?;
            match self.write_repair(commit, (repairs, repair::MESSAGE), &mut changes) {
                // A full document can still be deleted.
                Err(EditError::Exhausted) if matches!(edit, Edit::Remove) => {}
                written => written.inspect_err(|_| self.roll_back(&hashes(&changes)))?,
            }
        }
        // A deletion has a fixed message, so metadata such as the user's message goes into a carrier.
        if matches!(edit, Edit::Remove) && !is_deleted {
            let carrier = carrier(commit, &self.index, self.capacity);
            changes.extend(carrier.and_then(|carrier| self.add_built(&carrier).ok()));
        }
        if is_deleted && let Some(clear) = self.clearing_before(edit) {
            // Two changes with one share would cancel each other.
            let message = commit.message.and_then(Share::remove_from);
            let commit = Commit { message: message.as_deref().or(commit.message), ..commit };
            let removed = self.attempt(commit, &clear, Start { script: None, ..start }, Finish::Commit);
            let removed = removed.inspect_err(|_| self.roll_back(&hashes(&changes)))?;
            changes.extend(removed.and_then(|outcome| outcome.change));
            start.clears = false;
        }
        match self.attempt(commit, edit, start, Finish::Commit) {
            Ok(None) => Ok(Edited { changes, created: false }),
            Ok(Some(outcome)) => {
                changes.extend(outcome.change);
                Ok(Edited { changes, created: outcome.created })
            }
            Err(error) => {
                self.roll_back(&hashes(&changes));
                Err(error)
            }
        }
    }
}

impl Document {
    /// Adds a change without operations on top of all heads.
    pub(crate) fn commit_empty(&mut self, commit: Commit<'_>) -> Result<LocalChange, EditError> {
        let commit = checked(commit, &Edit::Remove)?;
        self.add_built(&build_change(Vec::new(), commit, self.index.heads(), &self.index))
    }

    /// The edit that must empty a deleted document in a change of its own, because `edit` counts at one of its old
    /// fields. A removal cancels every increment that its change has seen, which includes one in the same change.
    fn clearing_before(&self, edit: &Edit) -> Option<Edit> {
        let Edit::Increment { pointer, .. } = edit else { return None };
        let [key] = pointer.steps() else { return None };
        self.automerge.get(automerge::ROOT, key.as_str()).ok()??;
        Some(Edit::Put { value: Json::Map(Default::default()), base: None })
    }

    /// Translates a revert into the equivalent put or deletion.
    fn revert_edit(&self, to: &[ChangeHash]) -> Result<Edit, EditError> {
        self.check_heads(to)?;
        if self.is_deleted(Some(to)) {
            return Ok(Edit::Remove);
        }
        Ok(Edit::Put { value: self.read(None, Some(to))?, base: None })
    }
}

/// Returns true if `heads` is the same set as `present`, which is sorted and distinct.
fn same_heads(heads: &[ChangeHash], present: &[ChangeHash]) -> bool {
    heads.len() == present.len() && present.iter().all(|head| heads.contains(head))
}

/// Runs the checks that do not need the document, and returns the commit with its time clamped to the valid range.
pub(super) fn checked<'c>(commit: Commit<'c>, edit: &Edit) -> Result<Commit<'c>, EditError> {
    check(commit, edit)?;
    // A badly wrong clock is not a reason to reject a write.
    let time_seconds = commit.time_seconds.clamp(-CHANGE_TIME_SECONDS_MAX, CHANGE_TIME_SECONDS_MAX);
    Ok(Commit { time_seconds, ..commit })
}

fn check(commit: Commit<'_>, edit: &Edit) -> Result<(), EditError> {
    if let Some(message) = commit.message {
        if message.len() > CHANGE_MESSAGE_BYTES_MAX {
            return Err(EditError::MessageTooLong(message.len()));
        }
        if is_deletion(Some(message)) && !matches!(edit, Edit::Remove) {
            return Err(EditError::ReservedMessage);
        }
    }
    check_edit(edit)
}

/// Runs the checks that hold whatever the document contains.
///
/// # Errors
/// [`EditError`] if no document accepts the edit.
pub fn check_edit(edit: &Edit) -> Result<(), EditError> {
    match edit {
        Edit::Put { value, .. } => check_value(&Pointer::root(), value),
        Edit::Set { pointer, value } | Edit::Insert { pointer, value } => check_value(pointer, value),
        Edit::Merge { pointer, patch } => check_value(pointer, patch),
        Edit::Patch(patch) => patch.steps().iter().try_for_each(|step| match step {
            PatchStep::Add { path, value } | PatchStep::Replace { path, value } => check_value(path, value),
            PatchStep::Remove { .. }
            | PatchStep::Move { .. }
            | PatchStep::Copy { .. }
            | PatchStep::Test { .. } => Ok(()),
        }),
        Edit::Increment { by, .. } if by.unsigned_abs() > COUNTER_STEP_MAX.unsigned_abs() => {
            Err(EditError::CounterOverflow)
        }
        Edit::Resolve { pointer, value: Some(value) } => check_value(pointer, value),
        Edit::Increment { .. }
        | Edit::Unset { .. }
        | Edit::Splice { .. }
        | Edit::Resolve { value: None, .. }
        | Edit::Revert { .. }
        | Edit::Remove => Ok(()),
    }
}

/// Checks a value that is to be written at `place`.
fn check_value(place: &Pointer, value: &Json) -> Result<(), EditError> {
    if place.is_root() && !matches!(value, Json::Map(_)) {
        return Err(EditError::RootNotObject);
    }
    if !value.is_finite() {
        return Err(EditError::NotFinite);
    }
    if !value.counters_fit() {
        return Err(EditError::CounterOverflow);
    }
    // The depth of the value's outermost container equals the pointer's number of steps.
    if (place.steps().len() + value.depth()).saturating_sub(1) > DOCUMENT_DEPTH_MAX {
        return Err(EditError::TooDeep);
    }
    Ok(())
}
