//! Counts the documents of a space that have open conflicts. Each update examines only the documents that have changed.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use starling_crdt::base::id::DocumentName;
use starling_crdt::view::{BuiltView, ReadFault};
use starling_crdt::view::{ValueRow, has_bases, is_conflict_free};

use super::{Inspected, Inspector, PAGE_DOCUMENTS_MAX, load_problem};

/// Bytes of history above which a document is not built only to be counted.
const BACKGROUND_BUILD_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// With this many documents waiting, the count waits for their stored values, which need the same builds.
const BULK_DOCUMENTS: usize = 64;
/// The longest such wait. A document gets its stored value after five quiet seconds.
const VALUE_WAIT_MAX: Duration = Duration::from_secs(10);

/// What an examination found out about a document's conflicts.
enum Found {
    Known(bool),
    /// It is large, is not cached and has no snapshot.
    TooLarge,
    /// It has no stored value yet.
    NotYet,
}

/// The conflict count of one space, and the progress of its scan.
#[derive(Default)]
pub(crate) struct Census {
    conflicted: BTreeSet<DocumentName>,
    /// Changed documents that were not examined yet.
    waiting: VecDeque<DocumentName>,
    /// Large documents, which are examined once a reader has built them.
    deferred: BTreeSet<DocumentName>,
    /// The commit up to which changes were listed.
    reached: u64,
    /// True if the last update reached the end of the change feed.
    is_current: bool,
    /// True if the last page did, in whichever update it was read.
    is_at_end: bool,
    /// True once the scan has caught up for the first time. Deferred documents do not delay that.
    has_caught_up: bool,
    /// The time from which the scan has found no stored value that it needed.
    lacks_values_since: Option<Instant>,
}

impl Census {
    /// Returns true if only a new change can alter the count.
    pub(crate) fn is_complete(&self) -> bool {
        self.has_caught_up && self.is_current && self.waiting.is_empty() && self.deferred.is_empty()
    }

    /// Returns true while the count lacks documents that the first scan has not reached.
    pub(crate) fn is_partial(&self) -> bool {
        !self.has_caught_up
    }

    fn waits_for_value(&mut self) -> bool {
        self.waiting.len() >= BULK_DOCUMENTS
            && self.lacks_values_since.get_or_insert_with(Instant::now).elapsed() < VALUE_WAIT_MAX
    }

    /// Documents with open conflicts.
    pub(crate) fn count(&self) -> usize {
        self.conflicted.len()
    }
}

impl Inspector<'_> {
    /// Examines changed documents until none is left or the deadline has passed.
    pub(crate) fn update_census(&mut self, census: &mut Census, deadline: Instant) -> Inspected<()> {
        let mut more = true;
        if census.waiting.is_empty() {
            census.waiting.extend(std::mem::take(&mut census.deferred));
        }
        while Instant::now() < deadline {
            match census.waiting.pop_front() {
                Some(name) => match self.has_conflicts(census, &name) {
                    Ok(Found::Known(true)) => drop(census.conflicted.insert(name)),
                    Ok(Found::TooLarge) => drop(census.deferred.insert(name)),
                    Ok(Found::NotYet) => {
                        census.waiting.push_front(name);
                        break;
                    }
                    // An unreadable document is not counted. Reads and `verify` report it.
                    Ok(Found::Known(false)) | Err(_) => drop(census.conflicted.remove(&name)),
                },
                None if more => {
                    let page = self.reader.changed_since(self.space, census.reached, PAGE_DOCUMENTS_MAX);
                    let page = page.map_err(|fault| load_problem(&fault))?;
                    census.reached = page.reached;
                    more = page.more;
                    census.is_at_end = !more;
                    let has_bases =
                        has_bases(self.reader, self.space).map_err(|fault| load_problem(&fault))?;
                    for (name, record) in page.documents {
                        if record.changes == 1 && !has_bases {
                            census.conflicted.remove(&name);
                        } else {
                            census.waiting.push_back(name);
                        }
                    }
                }
                None => break,
            }
            census.has_caught_up |= census.is_at_end && census.waiting.is_empty();
        }
        census.is_current = !more;
        census.lacks_values_since.take_if(|_| census.is_current && census.waiting.is_empty());
        Ok(())
    }

    fn has_conflicts(&mut self, census: &mut Census, name: &DocumentName) -> Result<Found, ReadFault> {
        let reader = self.reader;
        let space = self.space;
        let record = reader.document(space, name)?;
        if record.deleted || reader.actors(space, name)? < 2 {
            return Ok(Found::Known(false));
        }
        let any = |view: &BuiltView| view.document().conflicts().is_ok_and(|found| !found.is_empty());
        let index = reader.space(space)?.index;
        if let Some(row) = ValueRow::current(reader.store(), index, name, &record) {
            census.lacks_values_since = None;
            return Ok(Found::Known(row.has_conflicts));
        }
        let (found, poison) = if reader.is_cached(&(index, name.clone())) {
            reader.recent(space, name, |view, _| any(view), |_| true)?
        } else if record.bytes.is_some_and(|bytes| bytes > BACKGROUND_BUILD_BYTES_MAX) {
            return Ok(Found::TooLarge);
        } else if !ValueRow::exists(reader.store(), index, name) && census.waits_for_value() {
            return Ok(Found::NotYet);
        } else if is_conflict_free(reader.store(), index, name) {
            return Ok(Found::Known(false));
        } else {
            // Build outside the cache, so that counting evicts nothing that readers use.
            let mut view = BuiltView::empty();
            let poison = view.refresh(reader.store(), index, name)?;
            (any(&view), poison)
        };
        if !poison.is_empty() {
            self.unbuilt.push((name.clone(), poison));
        }
        Ok(Found::Known(found))
    }
}
