//! Diffs between two versions of a document.

use starling_api::{
    past::{Diff, DiffQuery, Difference, PatchOp},
    undo::{DocumentDiff, Effect},
};
use starling_crdt::base::id::DocumentName;
use starling_crdt::document::{self, Json, compare};

use super::{Inspected, Inspector, heads_of, moment, to_api_value};

impl Inspector<'_> {
    /// Returns a JSON Patch from one version of a document to another.
    ///
    /// # Errors
    /// A problem if the document or either version is unknown.
    pub fn diff(&mut self, name: &DocumentName, query: &DiffQuery) -> Inspected<Diff> {
        moment::check(&query.from)?;
        query.to.as_deref().map_or(Ok(()), moment::check)?;
        let (before, from) = self.read(name, Some(&query.from), None)?;
        let (after, to) = self.read(name, Some(query.to.as_deref().unwrap_or(moment::NOW)), None)?;
        let patch = compare(&before, &after).iter().map(difference).collect::<Inspected<_>>()?;
        Ok(Diff { from: heads_of(&from), to: heads_of(&to), patch })
    }
}

/// Describes how a document differs between two values. `None` stands for an absent document.
pub(super) fn document_diff(
    name: &str,
    before: Option<&Json>,
    after: Option<&Json>,
) -> Inspected<DocumentDiff> {
    let mut diff = summary(name, before, after);
    let empty = Json::Map(Default::default());
    let differences = compare(before.unwrap_or(&empty), after.unwrap_or(&empty));
    diff.patch = differences.iter().map(difference).collect::<Inspected<_>>()?;
    Ok(diff)
}

/// Like `document_diff`, without the patch.
pub(super) fn summary(name: &str, before: Option<&Json>, after: Option<&Json>) -> DocumentDiff {
    let mut diff = DocumentDiff::default();
    diff.doc = name.to_owned();
    diff.effect = match (before, after) {
        _ if before == after => Effect::Unchanged,
        (None, _) => Effect::Created,
        (_, None) => Effect::Deleted,
        _ => Effect::Changed,
    };
    diff
}

fn difference(found: &document::Difference) -> Inspected<Difference> {
    let op = match (&found.before, &found.after) {
        (None, _) => PatchOp::Add,
        (Some(_), None) => PatchOp::Remove,
        (Some(_), Some(_)) => PatchOp::Replace,
    };
    let value = |side: &Option<document::Json>| side.as_ref().map(to_api_value).transpose();
    Ok(Difference {
        op,
        path: found.pointer.to_string(),
        value: value(&found.after)?,
        before: value(&found.before)?,
    })
}
