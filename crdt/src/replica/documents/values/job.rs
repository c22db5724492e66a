//! Computes the value rows of some documents on any thread, and stores those that are still current afterwards.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::base::id::DocumentName;
use crate::base::time::WallTime;
use crate::history::Source;
use crate::replica::state::step::Step;
use crate::store::retention::BlobId;
use crate::store::tables::{DocumentRecord, SpaceIndex};
use crate::store::{Row, StoreRead, Table};
use crate::view::value_row::{ValueRow, inspect};

/// A job ends once the histories that it has replayed and their rows have this size.
const BYTES_MAX: u64 = 512 * 1024;

/// A document's record and base. Every write, prune, erasure and repair changes one of them.
type Version = (DocumentRecord, Vec<BlobId>);

fn version(source: Source<'_>) -> Option<Version> {
    Some((source.record().ok()??, source.base_parts().ok()?))
}

/// The input of a job, and after [`Self::run`] its result.
#[derive(Clone)]
pub(crate) struct ValueJob {
    pub(super) space: SpaceIndex,
    /// The documents that are left.
    pub(super) names: VecDeque<DocumentName>,
    /// A stale row that was written after this time is kept for now.
    refresh_until: WallTime,
    now: WallTime,
    /// The commits of the documents with such a row.
    pub(super) postponed: Vec<u64>,
    rows: Vec<(DocumentName, Version, Row)>,
    /// Documents up to this commit are examined for [corrections](super::corrections).
    unexamined: u64,
    pub(super) corrected: Vec<(DocumentName, DocumentRecord)>,
}

impl std::fmt::Debug for ValueJob {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("ValueJob").field("space", &self.space).finish_non_exhaustive()
    }
}

impl ValueJob {
    pub(super) fn new(
        space: SpaceIndex,
        names: VecDeque<DocumentName>,
        refresh_until: WallTime,
        now: WallTime,
        unexamined: u64,
    ) -> Self {
        Self {
            space,
            names,
            refresh_until,
            now,
            postponed: Vec::new(),
            rows: Vec::new(),
            unexamined,
            corrected: Vec::new(),
        }
    }

    /// Skips the documents that cannot be read. Reads and `verify` report those.
    pub(crate) fn run(mut self, store: &dyn StoreRead) -> Self {
        let mut bytes = 0;
        while bytes < BYTES_MAX
            && let Some(name) = self.names.pop_front()
        {
            let source = Source { store, space: self.space, name: &name };
            let Some((record, base)) = version(source) else { continue };
            if record.deleted || (ValueRow::is_tiny(&record) && base.is_empty()) {
                continue;
            }
            if record.commit <= self.unexamined && !source.frontier().is_ok_and(|tips| tips.len() < 2) {
                bytes += record.bytes.unwrap_or(BYTES_MAX);
                let build = || inspect(source, &record, |document| Some(document.depends_on_merge_rules()));
                if !matches!(catch_unwind(AssertUnwindSafe(build)), Ok(Some(false))) {
                    self.corrected.push((name.clone(), record.clone()));
                }
            }
            match ValueRow::stored(source) {
                Some(row) if row.heads == record.heads => {}
                // A row from the future means that the clock was set back.
                Some(row) if self.refresh_until < row.written_at && row.written_at <= self.now => {
                    self.postponed.push(record.commit)
                }
                _ => {
                    bytes += record.bytes.unwrap_or(BYTES_MAX);
                    if let Ok(Some(row)) =
                        catch_unwind(AssertUnwindSafe(|| ValueRow::compute(source, &record, self.now)))
                    {
                        let row = row.seal(self.space, &name);
                        bytes += row.1.len() as u64;
                        self.rows.push((name, (record, base), row));
                    }
                }
            }
        }
        self
    }

    /// Drops the row of a document that has changed meanwhile, because it may hold an erased value.
    pub(super) fn store(&mut self, step: &mut Step<'_>) {
        for (name, computed_at, (key, value)) in self.rows.drain(..) {
            if version(Source { store: &step.transaction, space: self.space, name: &name })
                == Some(computed_at)
            {
                step.transaction.put_bytes(Table::Meta, key, value);
            }
        }
    }
}
