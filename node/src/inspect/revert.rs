//! Finds the version that a revert restores, and the changes that it also takes back. Of a long history, it loads only
//! that version.

use std::collections::VecDeque;

use starling_api::{Code, Problem, past::Writer};
use starling_crdt::base::id::{Actor, AuthorKey, ChangeHash, DocumentName};
use starling_crdt::document::Json;
use starling_crdt::view::Witness;

use super::{Inspected, Inspector, heads_of, load_problem, moment, read_problem, store_problem};

/// Maximum changes that a revert names for one document.
const NAMED_CHANGES_MAX: usize = 10;

impl Inspector<'_> {
    /// Resolves the version that a revert restores.
    pub(crate) fn revert_target(&mut self, name: &DocumentName, to: &str) -> Inspected<Vec<ChangeHash>> {
        if moment::has_fraction(to) {
            self.version_to_restore(name, to)?;
        }
        self.heads(name, to)
    }

    /// Resolves the target of a revert. The flag is true if `to` is a time, and the version includes a change of that very
    /// second.
    ///
    /// Changes are dated in whole seconds, so such a change may have been made before or after a time inside the second.
    pub(super) fn version_to_restore(
        &mut self,
        name: &DocumentName,
        to: &str,
    ) -> Inspected<(Vec<ChangeHash>, bool)> {
        let Some(seconds) = moment::seconds(to) else { return Ok((self.heads(name, to)?, false)) };
        let with = self.value_at(name, Some(seconds))?.1;
        let without = match self.value_at(name, Some(seconds - 1)) {
            // The oldest available version is dated in this very second.
            Err(_) if !moment::has_fraction(to) => Vec::new(),
            without => without?.1,
        };
        if with == without || !moment::has_fraction(to) {
            let is_same_second = with != without;
            return Ok((with, is_same_second));
        }
        let [before, end] =
            [seconds - 1, seconds].map(|seconds| moment::rfc3339(seconds).unwrap_or_default());
        let detail = format!("a change is dated {end}, and may have been made before or after {}", to.trim());
        let versions = [without, with].into_iter().filter(|heads| !heads.is_empty());
        let problem = Problem::new(Code::AmbiguousHeads, detail)
            .with_hint(format!(
                "revert to {before} to undo the changes of that second, or to {end} to keep them"
            ))
            .with_candidates(versions.map(|heads| heads_of(&heads).to_string()).collect());
        Err(Box::new(problem))
    }

    /// The value at `heads`, and the latest changes since that are concurrent with them or not by the key `own`.
    pub(super) fn restored(
        &mut self,
        name: &DocumentName,
        heads: &[ChangeHash],
        own: AuthorKey,
        witness: &mut Witness<'_>,
    ) -> Inspected<(Option<Json>, Vec<Writer>)> {
        let mut named = VecDeque::new();
        let mut note = |hash: ChangeHash, actor: Actor, time: i64, is_concurrent: bool| {
            let author = witness.author(actor)?;
            if author != own || is_concurrent {
                named.push_front((hash, actor, time, author));
                named.truncate(NAMED_CHANGES_MAX);
            }
            Ok(())
        };
        let value = if let Some(version) = self.version_of(name, heads)? {
            self.reader
                .each_change_after(self.space, name, &version, |it, is_concurrent| {
                    note(it.hash, it.actor, it.time, is_concurrent)
                })
                .map_err(|fault| load_problem(&fault))?;
            version.existing_value(None)
        } else {
            let (value, later) = self.with_document(name, |document, _| {
                Ok((
                    document.existing_value(Some(heads)),
                    document.changes_since(heads).map_err(|error| read_problem(&error))?,
                ))
            })??;
            for (it, is_concurrent) in later.into_iter().rev() {
                note(it.hash, it.actor, it.time_seconds, is_concurrent)
                    .map_err(|error| store_problem(&error))?;
            }
            value
        };
        let writers =
            named.into_iter().map(|(hash, actor, time, author)| self.writer_of(hash, actor, time, author));
        Ok((value.map_err(|error| read_problem(&error))?, writers.collect()))
    }
}
