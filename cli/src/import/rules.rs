//! Validates a write without a node, for `--dry-run` and `apply`. It runs the node's own parser and checks, so the two
//! agree.
//!
//! Permissions, quotas and the current content of documents are not known here.

use starling_api::document::BatchLine;
use starling_crdt::base::id::DocumentName;
use starling_crdt::base::limits::CHANGE_OPS_MAX;
pub(crate) use starling_crdt::document::RULES_DOCUMENT;
use starling_crdt::document::{Edit, EditError, body};
use starling_crdt::document::{check_edit, count_values};

use super::{Size, steps};

/// Returns an error if every node would reject the line.
pub(crate) fn check(line: &BatchLine, size: Size) -> Result<(), String> {
    let has_dot_segment = DocumentName::new(line.doc()).is_ok_and(|name| name.has_dot_segment());
    if has_dot_segment && !matches!(line, BatchLine::Delete { .. }) {
        return Err(format!("a new document's name cannot have a `.` or `..` segment: {:?}", line.doc()));
    }
    if let Some((doc, value)) = steps::large_put(line, size) {
        DocumentName::new(doc).map_err(|error| error.to_string())?;
        return steps::plan(value).map(drop).map_err(|problem| problem.to_string());
    }
    let text = serde_json::to_vec(line).map_err(|error| error.to_string())?;
    let (_, edit) = body::batch_line(&text).1.map_err(|error| error.to_string())?;
    // The cost of other edits depends on the document's content.
    let operations = match &edit {
        Edit::Insert { value, .. } => steps::Cost::of(value).operations,
        Edit::Splice { insert, delete, .. } => insert.chars().count().saturating_add(*delete),
        _ => 0,
    };
    let checked =
        if operations as u64 > CHANGE_OPS_MAX { Err(EditError::TooLarge) } else { check_edit(&edit) };
    checked.map_err(|error| error.to_string())
}

/// Such a line fits only if the document has most of its values, so the node decides before anyone parses it.
pub(crate) fn is_long(line: &str) -> bool {
    count_values(line) as u64 > CHANGE_OPS_MAX
}
