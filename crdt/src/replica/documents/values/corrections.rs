//! Reports, once, each document that an older release may have shown with another value.
//!
//! Its heads are unchanged, so nothing else would make a follower read it again. The pass over all commits that follows a
//! start finds these documents. Each then moves to a new commit, which takes it out of the pass after a restart.

use crate::base::id::{DocumentName, SpaceId};
use crate::history::Source;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::refusal::store_error;
use crate::replica::state::step::Step;
use crate::store::tables::{DocumentRecord, META_KEY, MetaRecord};
use crate::store::{StoreError, Table};
use crate::view::corrections::mark;

#[derive(Default)]
pub(crate) struct Corrections {
    /// As [`crate::view::corrections::unexamined`].
    unexamined: u64,
    /// True if the pass has skipped documents, so that the next start must repeat it.
    has_skipped: bool,
    /// The documents that the last job found, each with its record at that time.
    found: Vec<Correction>,
}

pub(crate) struct Correction {
    pub(crate) space: SpaceId,
    pub(super) name: DocumentName,
    pub(super) record: DocumentRecord,
}

impl Corrections {
    pub(crate) fn new(unexamined: u64) -> Self {
        Self { unexamined, ..Self::default() }
    }

    pub(crate) fn unexamined(&self) -> u64 {
        self.unexamined
    }

    pub(super) fn add(&mut self, found: impl Iterator<Item = Correction>) {
        self.found.extend(found);
    }

    /// The documents to report in this step.
    pub(crate) fn take(&mut self) -> Vec<Correction> {
        std::mem::take(&mut self.found)
    }

    pub(crate) fn skip(&mut self) {
        self.has_skipped = true;
    }

    /// Call this when a pass over all commits has ended.
    pub(super) fn end(&mut self, step: &mut Step<'_>) {
        if !self.has_skipped && std::mem::take(&mut self.unexamined) > 0 {
            // Any write makes the step store the current row, which overwrites this placeholder.
            step.transaction.put(Table::Meta, META_KEY.to_vec(), &MetaRecord::default());
        }
    }
}

impl Correction {
    pub(crate) fn report(
        &self,
        writer: &mut impl DocumentWriter,
        step: &mut Step<'_>,
    ) -> Result<(), StoreError> {
        writer.flush(step, &self.name).map_err(store_error)?;
        let space = writer.space().index;
        let record = Source { store: &step.transaction, space, name: &self.name }.record()?;
        let Some(record) = record.filter(|record| record.heads == self.record.heads) else { return Ok(()) };
        mark(&mut step.transaction, space, &record.heads);
        let record = DocumentRecord { commit: step.commit, ..record };
        writer.put_record(step, &self.name, Some(record)).map_err(store_error)
    }
}
