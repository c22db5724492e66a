//! Background validation: builds remotely changed documents, so that every node quarantines invalid changes even if no
//! client reads them.
//!
//! A remote change is validated once the node is briefly idle, or after ten minutes of uptime at the latest. A step
//! builds only a few documents and hands slow ones to a reader. The meta record holds the commit up to which validation
//! is complete, so a restart skips nothing. Changes quarantined under another release's rules are revalidated in the
//! same way.
//!
//! A short history without concurrent writes to one place is validated without a build. A document's value row proves
//! it valid too, so validation lets the writer of those rows go first. Stored signatures are checked again when a
//! history is next loaded.
//!
//! A document that would exceed the whole memory budget for documents is built only on first use. Otherwise a small
//! host would run out of memory after every start.

use crate::base::id::{DocumentName, SpaceId};
use crate::base::limits::{
    BUILD_BYTES_MAX, CHECK_BYTES_MAX, CHECK_GRAPH_BYTES_MAX, CHECK_GRAPH_WORK_MAX, CHECK_OPS_MAX,
    DOCUMENT_OPS_MAX,
};
use crate::document::{OP_BYTES, RejectedChange};
use crate::history::{DocumentHistory, Source};
use crate::replica::core::Core;
use crate::replica::documents::cache::Documents;
use crate::replica::documents::loads::WriteError;
use crate::replica::interface::output::{LogEvent, Output};
use crate::replica::interface::refusal::store_error;
use crate::replica::state::spaces::Spaces;
use crate::replica::state::step::Step;
use crate::store::StoreError;
use crate::store::cache::is_long;
use crate::view::DocumentKey;
use crate::view::peek::peek_short;
use crate::view::value_row::ValueRow;

/// Maximum number of documents built in one step.
const STEP_BUILDS_MAX: usize = 32;
/// Maximum number of documents validated in one step, with or without a build.
const STEP_DOCUMENTS_MAX: usize = 512;
/// Maximum number of changes validated in one step, not counting the last document. Building takes about 10 µs per
/// change.
const STEP_CHANGES_MAX: u64 = 2_000;
/// A document with more changes than this stays cached after validation, because rebuilding it for each change would
/// cost more.
const CHEAP_CHANGES: u64 = 4;
/// A large history whose changes average at most this much memory probably consists of overwrites and has a small
/// snapshot.
const SMALL_CHANGE_BYTES: u64 = 16 * 1024;

/// The outcome of validating one document in a step.
enum Validation {
    /// The document can be dequeued. `changes` counts against the step's budget.
    Done { changes: u64 },
    /// The document is too slow to build in a step.
    TakesLong,
}

/// The outcome of validating one document without a build.
enum Shortcut {
    Valid {
        changes: u64,
    },
    /// Its value row is about to be computed.
    AwaitsRow,
}

impl Core {
    /// Validates a batch of documents and starts a slow build, if either is due.
    pub(crate) fn validation_tick(&mut self, step: &mut Step<'_>) {
        let now = step.now.monotonic;
        if self.documents.validation_queue().is_due(now) {
            self.validate_batch(step);
            self.documents.validation_queue().pause(now);
        }
        if let Some(document) = self.documents.validation_queue().next_slow(now) {
            self.start_slow_build(step, document);
        }
    }

    fn validate_batch(&mut self, step: &mut Step<'_>) {
        step.attempt(|step| self.documents.validation_queue().refill(&step.transaction, step.commit));
        let mut validated = 0;
        let mut builds = 0;
        for _ in 0..STEP_DOCUMENTS_MAX {
            let has_budget = validated < STEP_CHANGES_MAX && builds < STEP_BUILDS_MAX;
            let Some(document) = self.documents.validation_queue().next().filter(|_| has_budget) else {
                break;
            };
            match validate_without_build(step, &self.spaces, &mut self.documents, &document) {
                Some(Shortcut::Valid { changes }) => {
                    validated += changes;
                    self.documents.validation_queue().dequeue(&document);
                    continue;
                }
                Some(Shortcut::AwaitsRow) => break,
                None => {}
            }
            builds += 1;
            match self.validate_document(step, &document) {
                Ok(Validation::Done { changes }) => validated += changes,
                Ok(Validation::TakesLong) => {
                    self.documents.validation_queue().takes_long(&document);
                    break;
                }
                Err(error) => step.note(LogEvent::StoreFault { error }),
            }
            // A document that cannot be built now is built, or fails, on first use.
            self.documents.validation_queue().dequeue(&document);
        }
    }

    /// Builds one document, unless it is slow.
    fn validate_document(
        &mut self,
        step: &mut Step<'_>,
        document: &DocumentKey,
    ) -> Result<Validation, StoreError> {
        let Some(space) = self.spaces.by_index(document.0).map(|space| space.id) else {
            return Ok(Validation::Done { changes: 0 });
        };
        if !self.has_history(step, space, &document.1)? {
            // The document is queued again when its load finishes.
            return Ok(Validation::Done { changes: 0 });
        }
        let before = self.documents.cached_parts(document);
        self.load_history(step, space, &document.1)?;
        if let Some(history) = self.documents.history(document).filter(|history| takes_long(history)) {
            let is_snapshot_likely_small = building_bytes(history) / history.changes() <= SMALL_CHANGE_BYTES;
            // The replica's budget is half of the total for built documents. Readers have the other half.
            let is_too_large = building_bytes(history) / 2 > self.documents.budget() as u64;
            let source = Source { store: &step.transaction, space: document.0, name: &document.1 };
            let is_too_large = is_too_large && !is_snapshot_likely_small && !source.has_snapshot()?;
            // Loading the history may have used up the step's time.
            let done = Validation::Done { changes: STEP_CHANGES_MAX };
            return Ok(if is_too_large { done } else { Validation::TakesLong });
        }
        match self.load(step, space, &document.1) {
            Ok(()) => {}
            Err(WriteError::Loading) => return Ok(Validation::TakesLong),
            Err(WriteError::Refused(refusal)) => return Err(store_error(refusal)),
        }
        let changes = self.documents.history(document).map_or(0, |history| history.changes());
        // A document that this step touched is saved at its end.
        if !step.touched.contains_key(&(space, document.1.clone())) {
            self.save_caches(step, document);
        }
        // The end of the step needs the history to write the record of a document with newly quarantined changes.
        if changes <= CHEAP_CHANGES && !step.touched.contains_key(&(space, document.1.clone())) {
            self.documents.evict_unless_in(document, &before);
        }
        Ok(Validation::Done { changes })
    }

    /// Asks the shell to build a slow document on a reader.
    fn start_slow_build(&mut self, step: &mut Step<'_>, document: DocumentKey) {
        let Some(space) = self.spaces.by_index(document.0).map(|space| space.id) else {
            return self.documents.validation_queue().slow_build_finished(step.now.monotonic);
        };
        if self.documents.validation_queue().take_outdated(&document)
            && let Err(refusal) = self.release_outdated(step, space, &document.1)
        {
            step.note(LogEvent::StoreFault { error: store_error(refusal) });
        }
        step.outputs.push(Output::Build { space, document: document.1 });
    }

    /// Handles the end of a reader's build, and quarantines the invalid changes that it found.
    pub(crate) fn on_slow_build_finished(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        document: &DocumentName,
        poison: &[RejectedChange],
    ) -> Result<(), StoreError> {
        self.documents.validation_queue().slow_build_finished(step.now.monotonic);
        if poison.is_empty() || self.space(space).is_err() {
            return Ok(());
        }
        self.quarantine(step, space, document, poison).map_err(store_error)
    }
}

/// Returns `None` if only a build can decide.
fn validate_without_build(
    step: &Step<'_>,
    spaces: &Spaces,
    documents: &mut Documents,
    key @ (space, name): &DocumentKey,
) -> Option<Shortcut> {
    // The record of a touched document is outdated until the end of the step.
    if documents.validation_queue().is_outdated(key)
        || step.touched.contains_key(&(spaces.by_index(*space)?.id, name.clone()))
    {
        return None;
    }
    let source = Source { store: &step.transaction, space: *space, name };
    // A partly admitted delta waits for its dependency only once the history is loaded.
    let record = source.record().ok()?.filter(|record| record.pending.is_none())?;
    // The build of a long history also saves its summary and snapshot.
    if !(record.deleted || ValueRow::is_tiny(&record) || is_long(&record)) {
        let now = step.now.monotonic;
        match ValueRow::current(source.store, *space, name, &record) {
            Some(row) if row.text.is_some() => return Some(Shortcut::Valid { changes: 1 }),
            None if !documents.validation_queue().is_overdue(now)
                && documents.values().is_about_to_read(now, *space, record.commit) =>
            {
                return Some(Shortcut::AwaitsRow);
            }
            _ => {}
        }
    }
    peek_short(source.store, *space, name, &record).map(|_| Shortcut::Valid { changes: record.changes })
}

/// Returns true if building the document takes much time or memory.
pub(crate) fn takes_long(history: &DocumentHistory) -> bool {
    history.ops() > CHECK_OPS_MAX
        || history.change_bytes() > CHECK_BYTES_MAX
        || history.shown().graph_bytes() > CHECK_GRAPH_BYTES_MAX
        || history.shown().graph_work() > CHECK_GRAPH_WORK_MAX
}

/// Estimates the memory needed to build a document, in bytes.
fn building_bytes(history: &DocumentHistory) -> u64 {
    let ops = history.ops().min(DOCUMENT_OPS_MAX) * OP_BYTES as u64;
    let changes = history.change_bytes();
    ops + changes + changes.min(BUILD_BYTES_MAX) + history.shown().graph_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{Actor, ChangeHash, StoreId};
    use crate::base::time::Moment;
    use crate::history::chunk::ChangeChunk;
    use crate::store::MemoryStore;

    /// Creates a history in which each of `actors` actors has one change of `bytes` bytes.
    fn history(actors: u128, bytes: u32) -> DocumentHistory {
        let mut history = DocumentHistory::default();
        for number in 1..=actors {
            let actor = Actor(number.to_be_bytes());
            let mut hash = [1; 32];
            hash[16..].copy_from_slice(&actor.0);
            history.insert(&ChangeChunk {
                hash: ChangeHash(hash),
                dependencies: Vec::new(),
                actor,
                seq: 1,
                start_op: 1,
                ops: 0,
                time: 0,
                message: None,
                other_actors: Vec::new(),
                name_bytes: 0,
                bytes,
            });
        }
        history
    }

    #[test]
    fn documents_with_many_actors_or_bytes_are_slow() {
        let takes_long = |actors, bytes| takes_long(&history(actors, bytes));
        assert_eq!([600, 5_000].map(|actors| takes_long(actors, 100)), [false, true]);
        assert_eq!([7, 9].map(|changes| takes_long(changes, 1 << 20)), [false, true]);
    }

    #[test]
    fn a_document_over_the_memory_budget_is_not_built_in_the_background() {
        let is_built = |documents_bytes: usize| {
            let store = MemoryStore::new(StoreId([1; 16]));
            let (mut core, mut step, space) = Core::alone(&store);
            core.documents.set_budget(documents_bytes / 2);
            let name = DocumentName::new("a").expect("a sound name");
            let document = core.document_key(space, &name).expect("it is held");
            core.documents.insert_history(document.clone(), history(9, 1 << 20), Vec::new());
            core.documents.validation_queue().note(Moment(0), 1, document);
            core.validate_batch(&mut step);
            core.documents.validation_queue().next_slow(Moment(0)).is_some()
        };
        // The changes count twice: once stored, and once while they are applied.
        assert_eq!([16 << 20, 20 << 20].map(is_built), [false, true]);
    }

    #[test]
    fn a_step_loads_at_most_one_slow_document() {
        for megabytes in [9, 900] {
            let store = MemoryStore::new(StoreId([1; 16]));
            let (mut core, mut step, space) = Core::alone(&store);
            let documents = ["a", "b"].map(|name| {
                let name = DocumentName::new(name).expect("a sound name");
                core.document_key(space, &name).expect("it is held")
            });
            for document in &documents {
                core.documents.insert_history(document.clone(), history(megabytes, 1 << 20), Vec::new());
                core.documents.validation_queue().note(Moment(0), 1, document.clone());
            }
            core.validate_batch(&mut step);
            assert_eq!(core.documents.validation_queue().next().as_ref(), Some(&documents[1]));
        }
    }
}
