//! Diffs between two versions of a document.

use starling_api::past::{Diff, DiffQuery, Difference, PatchOp};
use starling_crdt::{
    document::{self, compare},
    id::DocumentName,
};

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
