//! Repeats the reads that a prune or an erasure overtook.
//!
//! A read of history takes many rows, each from the store's latest commit. If changes are removed in between, it can
//! omit some, mistake the oldest version, or find what looks like damage.

use starling_api::Code;
use starling_crdt::base::id::DocumentName;
use starling_crdt::view::ReadFault;

use super::{Inspected, Inspector, problem};
use crate::storage::store_summary::last_commit;

/// A document is pruned at most once in seconds.
const READS_MAX: usize = 4;

impl Inspector<'_> {
    /// Repeats `read` if the document was pruned meanwhile, or if it found the store inconsistent while a commit passed.
    pub(crate) fn consistently<T>(
        &mut self,
        name: Option<&DocumentName>,
        mut read: impl FnMut(&mut Self) -> Inspected<T>,
    ) -> Inspected<T> {
        let (reader, space) = self.source();
        let commit = || last_commit(reader.store()).ok();
        // A prune gives a document a new base, or removes it if it is deleted.
        let start = || {
            let name = name.filter(|name| reader.document(space, name).is_ok())?;
            Some(reader.pruned(space, name).ok()?.map(|base| base.heads))
        };
        repeat_if_overtaken(commit, start, || read(self))
    }

    /// The same for a document from a listing. Returns the default if a prune has removed it since.
    pub(super) fn if_still_listed<T: Default>(
        &mut self,
        name: &DocumentName,
        read: impl FnMut(&mut Self) -> Inspected<T>,
    ) -> Inspected<T> {
        match self.consistently(Some(name), read) {
            Err(_)
                if matches!(self.reader.document(self.space, name), Err(ReadFault::UnknownDocument(_))) =>
            {
                Ok(T::default())
            }
            outcome => outcome,
        }
    }
}

fn repeat_if_overtaken<T, S: PartialEq>(
    commit: impl Fn() -> Option<u64>,
    start: impl Fn() -> S,
    mut read: impl FnMut() -> Inspected<T>,
) -> Inspected<T> {
    for reads in 1..=READS_MAX {
        let commit_before = commit();
        let start_before = start();
        match read() {
            _ if start() != start_before => {}
            Err(problem)
                if matches!(problem.code, Code::StoreFailed | Code::Internal)
                    && commit() != commit_before
                    && reads < READS_MAX => {}
            outcome => return outcome,
        }
    }
    Err(problem(Code::Busy, "the document's history was pruned during the read; try again"))
}

#[cfg(test)]
mod tests;
