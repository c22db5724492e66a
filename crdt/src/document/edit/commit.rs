//! Turns an edit into a change: the automerge transaction, its limit checks, and rollback.
//!
//! The change's message ends in a merge tag. In a trimmed document, automerge holds a shortened history under other
//! hashes, the *aliases*.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::transaction::{CommitOptions, Transactable};
use automerge::{Change, ExpandedChange, ReadDoc};

use super::made::{self, RecordedOps};
use super::{Commit, Edit, EditError, Form, LocalChange, MERGED_HEADS_MAX, Script, steps};
use crate::base::id::ChangeHash;
use crate::base::limits::OP_COUNTER_MAX;
use crate::document::annotation::{Annotation, carrier_message, is_always, is_declarative};
use crate::document::capacity::Capacity;
use crate::document::conflicts::DeletionConflict;
use crate::document::index::Index;
use crate::document::merge::Scope;
use crate::document::tag::{Intent, Tag};
use crate::document::write::Writer;
use crate::document::{DELETION_MESSAGE, Document, Json, Origin, RejectionReason, bridge};
use crate::history::chunk::ChangeChunk;

/// Action that ends a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Finish {
    Commit,
    /// Dry run, to find out whether the edit changes anything.
    Rollback,
}

/// Starting state of an edit.
#[derive(Clone, Copy)]
pub(super) struct Start<'a> {
    /// Heads that the client read, if they differ from the current ones.
    pub(super) base: Option<&'a [ChangeHash]>,
    /// True if every root field is removed first.
    pub(super) clears: bool,
    /// The writes to make in place of the edit.
    pub(super) script: Option<&'a Script>,
    pub(super) form: Form,
    /// As [`Writer::whole_lines`].
    pub(super) whole_lines: bool,
}

/// Result of an edit that changes the document. `change` is `None` after a dry run.
pub(super) struct Outcome {
    pub(super) change: Option<LocalChange>,
    /// True if an increment created its counter.
    pub(super) created: bool,
}

impl Document {
    /// Writes the edit in a transaction, then commits or rolls back according to `finish`. Returns `None` if nothing
    /// changes.
    pub(super) fn attempt(
        &mut self,
        commit: Commit<'_>,
        edit: &Edit,
        start: Start<'_>,
        finish: Finish,
    ) -> Result<Option<Outcome>, EditError> {
        match self.transact(commit, edit, start, finish) {
            // Words take fewer operations than lines.
            Err(EditError::TooLarge | EditError::Exhausted) if start.whole_lines && !self.damaged => {
                self.transact(commit, edit, Start { whole_lines: false, ..start }, finish)
            }
            outcome => outcome,
        }
    }

    fn transact(
        &mut self,
        commit: Commit<'_>,
        edit: &Edit,
        start: Start<'_>,
        finish: Finish,
    ) -> Result<Option<Outcome>, EditError> {
        let declared = is_declarative(commit.message).then_some(Intent::Set);
        let exists = self.exists();
        let counters_left = self.counters_left();
        // The flag is true for a deletion, which may use a reserve beyond the size limits.
        let capacity = self.capacity.ops_available(&self.index, matches!(edit, Edit::Remove));
        // Unless a dormant conflict is settled now, it would appear when this edit changes the visible value.
        let settlements = self.dormant_settlements(edit)?;
        self.automerge.set_actor(bridge::actor_id(commit.actor));
        let mut tx = self.automerge.transaction();
        let mut scope = Scope::new(&self.index, None);
        // The edit needs the root map even if the document is deleted.
        scope.is_deleted = false;
        let base = start.base.map(|heads| Scope::new(&self.index, Some(heads)));
        let annotation = Annotation::parse(commit.message);
        let mut writer = Writer {
            tx: &mut tx,
            scope: &scope,
            base: base.as_ref(),
            value_bytes: 0,
            made: RecordedOps::default(),
            tag: Tag { intent: declared.unwrap_or(Intent::of(edit, false)), settlements, ..Tag::default() },
            whole_lines: start.whole_lines,
            may_compact: start.whole_lines && Origin::parse(commit.message).is_none(),
            is_bulk: annotation.unit().is_some(),
            last_text: None,
            resolves_conflict: false,
            always: matches!(edit, Edit::Set { .. }) && is_always(commit.message),
            records_repeat: start.script.is_none() && edit.records_repeat(commit.message),
            wins: start.script.is_none() && is_always(commit.message) && annotation.wins(),
        };
        let last_put = self.last_put.as_ref().filter(|_| base.is_none() && matches!(edit, Edit::Put { .. }));
        let known = last_put.and_then(|put| put.fields(&self.index));
        let write = || {
            if start.clears {
                writer.clear()?;
            }
            match (start.script, known, edit) {
                (Some(script), ..) => script.write(&mut writer),
                (None, Some(old), Edit::Put { value: Json::Map(new), .. }) => {
                    writer.change_known_map(&[automerge::ROOT], &old, new)?;
                    Ok(false)
                }
                _ => steps::write(&mut writer, edit),
            }
        };
        let Ok(written) = catch_unwind(AssertUnwindSafe(write)) else {
            // Dropping the transaction would roll it back, which may panic again and abort.
            std::mem::forget(tx);
            self.damaged = true;
            return Err(EditError::Crash);
        };
        let Writer { made, mut tag, resolves_conflict, always, .. } = writer;
        let ops = tx.pending_ops();
        let created = match written {
            Ok(created) if (ops as u64) < counters_left => created,
            outcome => {
                tx.rollback();
                return Err(outcome.err().unwrap_or(EditError::Exhausted));
            }
        };
        // Creating or deleting a document needs a change even if no field changes.
        let exists_after = !matches!(edit, Edit::Remove);
        if ops == 0 && exists == exists_after && !resolves_conflict && !always && start.script.is_none() {
            tx.rollback();
            return Ok(None);
        }
        // An empty change counts as one operation.
        if ops.max(1) as u64 > capacity {
            tx.rollback();
            return Err(EditError::Exhausted);
        }
        if finish == Finish::Rollback {
            tx.rollback();
            return Ok(Some(Outcome { change: None, created }));
        }
        tag.intent = declared.unwrap_or(tag.intent);
        // The intent was chosen as if no counter were created. `Increment` otherwise merges like `Explicit`, but is
        // written as a tag. An untagged write could end an open conflict between a deletion and edits.
        if created || (tag.intent == Intent::Explicit && DeletionConflict::needs_tagged_write(&self.index)) {
            tag.intent = Intent::Increment;
        }
        if start.form == Form::Current {
            tag.choose_mark(commit.message);
        }
        tag.guesses &= annotation.stamp().is_some();
        let message = tag.message(commit.message, edit);
        let commit = Commit { message: message.as_deref(), ..commit };
        let options = options(commit);
        let hash = if ops > 0 {
            catch_unwind(AssertUnwindSafe(|| tx.commit_with(options).0)).ok().flatten()
        } else {
            tx.rollback();
            catch_unwind(AssertUnwindSafe(|| self.automerge.empty_commit(options))).ok()
        };
        let Some(hash) = hash else {
            self.damaged = true;
            return Err(EditError::Crash);
        };
        let expected = made.change(commit, ops, self.heads(), &self.index);
        let change = self.export(commit, &hash, expected)?;
        Ok(Some(Outcome { change: Some(change), created }))
    }

    /// Validates and indexes the change just committed, and returns its bytes. An invalid change is rolled back, so
    /// that this node never sends one that peers would reject. `expected` is the precomputed change, if any.
    fn export(
        &mut self,
        commit: Commit<'_>,
        hash: &automerge::ChangeHash,
        expected: Option<Change>,
    ) -> Result<LocalChange, EditError> {
        let change = expected.filter(|expected| expected.hash() == *hash).or_else(|| self.collect(hash));
        let Some(change) = change else {
            self.damaged = true;
            return Err(EditError::Crash);
        };
        // In a trimmed document, automerge's change follows the shortened history. Rebuild it on the real heads.
        let change = match self.index.base() {
            Some(_) => made::build_change(change.decode().operations, commit, self.heads(), &self.index),
            None => change,
        };
        let verdict = made::admit(&change, &mut self.index);
        if let (Ok(change), Some(aliases)) = (&verdict, self.index.aliases_mut()) {
            aliases.committed(&change.chunk, *hash);
        }
        if verdict.is_err() {
            self.roll_back(&[bridge::hash(hash)]);
        }
        verdict
    }

    fn collect(&mut self, hash: &automerge::ChangeHash) -> Option<Change> {
        #[cfg(test)]
        {
            self.collected += 1;
        }
        catch_unwind(AssertUnwindSafe(|| self.automerge.get_change_by_hash(hash))).ok()?
    }

    /// Writes empty merge changes until the change for `edit` can depend on all remaining heads.
    pub(super) fn merge_heads(
        &mut self,
        commit: Commit<'_>,
        edit: &Edit,
    ) -> Result<Vec<LocalChange>, EditError> {
        let mut merges = Vec::new();
        while self.index.heads_count() > MERGED_HEADS_MAX {
            // A full document accepts only deletions, so the merge changes must be marked as deletions too.
            let deletes =
                matches!(edit, Edit::Remove) && self.capacity.ops_available(&self.index, false) == 0;
            let tip = self.index.tip(commit.actor);
            let mut dependencies: BTreeSet<ChangeHash> =
                self.heads().into_iter().take(MERGED_HEADS_MAX).collect();
            dependencies.extend(tip.map(|tip| tip.hash));
            let start_op =
                1 + dependencies.iter().filter_map(|hash| self.index.max_op(hash)).max().unwrap_or(0);
            let expanded = ExpandedChange {
                operations: Vec::new(),
                actor_id: bridge::actor_id(commit.actor),
                hash: None,
                seq: tip.map_or(1, |tip| tip.seq + 1),
                start_op: NonZeroU64::MIN.saturating_add(u64::from(start_op) - 1),
                time: commit.time_seconds,
                message: deletes.then(|| DELETION_MESSAGE.to_owned()),
                deps: dependencies.iter().map(bridge::automerge_hash).collect(),
                extra_bytes: Vec::new(),
                author: None,
            };
            let merge =
                self.add_built(&Change::from(expanded)).inspect_err(|_| self.roll_back(&hashes(&merges)))?;
            merges.push(merge);
        }
        Ok(merges)
    }

    /// Adds a local change that was built without a transaction.
    pub(super) fn add_built(&mut self, change: &Change) -> Result<LocalChange, EditError> {
        let bytes = change.raw_bytes().to_vec();
        match self.apply(&[&bytes]).first().map(|poison| poison.reason) {
            None => {
                Ok(LocalChange { chunk: ChangeChunk::parse(&bytes).map_err(|_| EditError::Crash)?, bytes })
            }
            Some(RejectionReason::NoRoom) => Err(EditError::Exhausted),
            Some(_) => Err(EditError::Crash),
        }
    }

    /// Number of operation counters left, including the next change's first.
    fn counters_left(&self) -> u64 {
        let used = self.index.heads_max_op();
        OP_COUNTER_MAX.saturating_sub(u64::from(used) + 1)
    }

    /// Rolls back the latest changes by rebuilding the document without them. Needed only for the rare edit that turns
    /// out to be too large after automerge has encoded it.
    pub(in crate::document) fn roll_back(&mut self, changes: &[ChangeHash]) {
        // A trimmed document cannot be rebuilt here, because automerge does not hold its original changes.
        self.damaged |= !changes.is_empty() && self.index.base().is_some();
        if changes.is_empty() || self.damaged {
            return;
        }
        let gone = |change: &Change| changes.contains(&bridge::hash(&change.hash()));
        let rebuilt = catch_unwind(AssertUnwindSafe(|| {
            let mut kept = self.automerge.get_changes(&[]);
            kept.retain(|change| !gone(change));
            let mut automerge = bridge::empty();
            automerge.apply_changes(kept).ok()?;
            Some(automerge)
        }));
        match rebuilt {
            Ok(Some(automerge)) => {
                self.automerge = automerge;
                self.rebuild_index();
            }
            _ => self.damaged = true,
        }
    }
}

/// Builds the empty change that carries a deletion's annotation. A full document is deleted without one.
pub(in crate::document) fn carrier(commit: Commit<'_>, index: &Index, capacity: Capacity) -> Option<Change> {
    let message = carrier_message(commit.message)?;
    let commit = Commit { message: Some(&message), ..commit };
    (index.heads_count() > 0 && capacity.ops_available(index, false) > 0)
        .then(|| made::build_change(Vec::new(), commit, index.heads(), index))
}

pub(in crate::document) fn hashes(changes: &[LocalChange]) -> Vec<ChangeHash> {
    changes.iter().map(|change| change.chunk.hash).collect()
}

fn options(commit: Commit<'_>) -> CommitOptions {
    CommitOptions { message: commit.message.map(str::to_owned), time: Some(commit.time_seconds) }
}
