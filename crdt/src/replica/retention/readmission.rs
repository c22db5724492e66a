//! Reapplies overdue edits. This node's own are written in the step that saves them, and others when an operator
//! selects them.
//!
//! Where this node cannot write its edits yet, its clients go on without them. Those that a newer write supersedes are
//! then held for an operator's decision.
//!
//! Several nodes may re-issue one edit, and it still counts once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Context;
use super::Progress;
use super::Retention;
use super::decisions::{Decision, Decisions};
use super::overdue::Fate;

use crate::base::id::{AuthorKey, ChangeHash, DocumentName};
use crate::base::time::Moment;
use crate::document::{Edit, NewerWrite, OnClash};
use crate::history::Source;
use crate::replica::documents::loads::WriteError;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::StoreError;
use crate::store::retention::{ChangeId, OverdueRecord};
use crate::store::tables::SpaceIndex;
use crate::view::retention::Deleted;
use crate::view::{Choice, OverdueEdits, Rewritten, ShownEdits};

/// Edits after which a step leaves the rest to the next.
const WRITTEN_MAX: usize = 1_024;
/// Most documents visited in one step: all that one page of an installation can hold.
const DOCUMENTS_MAX: usize = 64;
/// Pause while a document is loaded in the background.
const LOADING_PAUSE: Duration = Duration::from_millis(250);

/// The documents whose overdue edits this node must look at.
#[derive(Default)]
pub(super) struct Readmission {
    due: BTreeSet<DocumentName>,
    at: Moment,
    /// They wait for the next complete sync.
    postponed: BTreeSet<DocumentName>,
    /// True if that sync has happened.
    has_synced: bool,
    /// False from a start until a sync or an installation. The store may be an old copy that lacks a decision.
    is_in_touch: bool,
}

impl Readmission {
    pub(super) fn on_saved(&mut self, name: &DocumentName) {
        self.is_in_touch = true;
        self.at = Moment::default();
        self.schedule(name);
    }

    pub(super) fn schedule(&mut self, name: &DocumentName) {
        self.due.insert(name.clone());
    }

    pub(super) fn postpone(&mut self, name: &DocumentName) {
        self.due.remove(name);
        self.postponed.insert(name.clone());
    }

    pub(super) fn has(&self, name: &DocumentName) -> bool {
        self.due.contains(name) || self.postponed.contains(name)
    }

    pub(super) fn forget(&mut self, name: &DocumentName) {
        self.due.remove(name);
        self.postponed.remove(name);
    }

    /// Handles a failed attempt at a document. Returns the number of edits written, which is 0.
    fn on_failure(
        &mut self,
        now: Moment,
        name: &DocumentName,
        error: WriteError,
    ) -> Result<usize, StoreError> {
        match error {
            WriteError::Loading => {
                self.at = now + LOADING_PAUSE;
                self.schedule(name);
            }
            WriteError::Refused(Refusal::Store(error)) => return Err(error),
            // The space is full, or this node may not write the document. The warning stays.
            WriteError::Refused(_) => {}
        }
        Ok(0)
    }

    pub(super) fn wakeup(&self) -> Option<Moment> {
        (!self.due.is_empty()).then_some(self.at)
    }
}

impl Retention {
    /// Handles a complete sync with a member that does not await one itself.
    pub(crate) fn on_current_session(&mut self, peer: AuthorKey) {
        if !self.overdue.readmission.postponed.is_empty() && self.agrees_with(peer) {
            self.overdue.readmission.has_synced = true;
        }
    }

    /// Resumes the postponed documents after a sync.
    pub(crate) fn resume_readmission(&mut self) {
        if self.overdue.readmission.has_synced {
            let queue = &mut self.overdue.readmission;
            queue.has_synced = false;
            queue.is_in_touch = true;
            queue.due.append(&mut queue.postponed);
        }
    }

    /// Returns true if this node or a connected author is about to write edits again, which a dismissal must let happen.
    pub(super) fn is_rewriting(&self) -> bool {
        let mark = self.installed.as_ref().map(|header| header.mark);
        let is_at_work = |author| {
            self.links.contains_key(&author)
                && self
                    .receipts
                    .of(author)
                    .is_none_or(|receipt| receipt.overdue.is_some() || receipt.installed != mark)
        };
        self.overdue.readmission.wakeup().is_some()
            || self.overdue.of(None).any(|edit| edit.is_automatic && is_at_work(edit.author))
    }

    /// Gives up an overdue edit, together with its undos.
    pub(crate) fn discard_overdue(
        &mut self,
        index: SpaceIndex,
        step: &mut Step<'_>,
        name: &DocumentName,
        change: ChangeHash,
    ) -> Result<(), StoreError> {
        let records = OverdueRecord::all(&step.transaction, index, name)?;
        let discarded = OverdueEdits::new(&records, &ShownEdits::default()).discarded_with(change);
        self.schedule.wake();
        self.overdue.decide(step, index, name, |record| {
            discarded.contains(&record.change).then_some(Decision::Discarded)
        })
    }

    /// Holds the overdue edits of the node `own` that its new write supersedes, even if that changed nothing.
    pub(crate) fn hold_superseded(
        &mut self,
        Context { index, charter, .. }: Context<'_>,
        step: &mut Step<'_>,
        own: AuthorKey,
        name: &DocumentName,
        write: &Edit,
        heads: &[ChangeHash],
    ) -> Result<(), StoreError> {
        let overdue = &mut self.overdue;
        let Some(write) = overdue.has(name).then(|| NewerWrite::of(write, heads)).flatten() else {
            return Ok(());
        };
        let keys = charter.lineage(own);
        let mut decisions = BTreeMap::new();
        for mut record in OverdueRecord::all(&step.transaction, index, name)? {
            let is_open = keys.contains(&record.author) && record.is_superseded.is_none();
            let Some(mut edit) = is_open.then(|| record.saved_edit()).flatten() else { continue };
            // Both decisions hold the edit, but only `Superseded` makes its readmission need `--force`. An edit that
            // only adds cannot overwrite the newer write.
            if !write.supersedes(&mut edit) {
                overdue.amend(step, index, name, &mut record, &edit);
            } else if !edit.only_adds() {
                decisions.insert(record.change, Decision::Superseded);
            } else if record.is_automatic.is_some() {
                decisions.insert(record.change, Decision::Held);
            }
        }
        if decisions.is_empty() {
            return Ok(());
        }
        overdue.decide(step, index, name, |record| decisions.get(&record.change).copied())
    }

    /// Returns true if no other baseline or erasure is about to replace a document.
    fn may_readmit(&self, name: &DocumentName) -> bool {
        self.overdue.readmission.is_in_touch
            && self.progress != Progress::Damaged
            && self.rivals.is_empty()
            && !self.is_offered_another()
            && self.terms.erasures.last(name).is_none_or(|erasure| !self.pending.contains(&erasure))
    }
}

/// Applies the known decisions to the documents that are due, and then writes this node's automatic edits.
pub(super) fn readmit_own(writer: &mut impl DocumentWriter, step: &mut Step<'_>) -> Result<(), StoreError> {
    let queue = &mut writer.space_mut().retention.overdue.readmission;
    if queue.wakeup().is_none_or(|due| due > step.now.monotonic) {
        return Ok(());
    }
    // After an error, they wait for the next sync.
    let names = Vec::from_iter(queue.due.iter().take(DOCUMENTS_MAX).cloned());
    names.iter().for_each(|name| queue.postpone(name));
    let Space { retention, index, charter, .. } = writer.space();
    let decisions = Decisions::read(&step.transaction, retention, *index, charter, writer.own_key())?;
    let mut written = 0;
    for name in &names {
        if written >= WRITTEN_MAX {
            writer.space_mut().retention.overdue.readmission.schedule(name);
            continue;
        }
        step.attempt(|step| readmit_document(writer, step, name, &decisions).map(|count| written += count));
    }
    writer.space_mut().retention.schedule.wake();
    Ok(())
}

/// Returns the number of edits written.
fn readmit_document(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
    decisions: &Decisions,
) -> Result<usize, StoreError> {
    let keys = BTreeSet::from_iter(writer.space().charter.lineage(writer.own_key()));
    let index = writer.space().index;
    let overdue = &mut writer.space_mut().retention.overdue;
    overdue.apply(step, index, name, |record| decisions.about(name, record.original()))?;
    // Another member's re-issue can arrive before this node saves the original.
    let mut repeated = Vec::from_iter(
        overdue.of(Some(name)).filter(|edit| !keys.contains(&edit.author)).map(|edit| edit.change),
    );
    if !repeated.is_empty() {
        let shown = ShownEdits::read(Source { store: &step.transaction, space: index, name })?;
        repeated.retain(|change| shown.repeats(*change));
        overdue.remove(step, index, name, repeated, Fate::Written);
    }
    if let Err(error) = remove_returned(writer, step, name) {
        return writer.space_mut().retention.overdue.readmission.on_failure(step.now.monotonic, name, error);
    }
    let overdue = &mut writer.space_mut().retention.overdue;
    if !overdue.of(Some(name)).any(|edit| edit.is_automatic && keys.contains(&edit.author)) {
        overdue.readmission.forget(name);
        return Ok(0);
    }
    let space = writer.space();
    if space.freshness.is_awaited() || !space.retention.may_readmit(name) {
        return Ok(0);
    }
    let outcome = write(writer, step, name, Choice::Automatic(&keys));
    let overdue = &mut writer.space_mut().retention.overdue;
    match outcome {
        Ok(Rewritten { done, held, has_more, .. }) => {
            let clashes =
                |record: &OverdueRecord| keys.contains(&record.author) && held.contains(&record.change);
            overdue.decide(step, index, name, |record| clashes(record).then_some(Decision::Held))?;
            if !has_more {
                overdue.readmission.forget(name);
            }
            Ok(done.len())
        }
        Err(error) => overdue.readmission.on_failure(step.now.monotonic, name, error),
    }
}

/// Removes the edits that a withdrawn prune took out of a document, once peers have sent their changes again.
fn remove_returned(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
) -> Result<(), WriteError> {
    let index = writer.space().index;
    let returned = |step: &Step<'_>| -> Result<Vec<ChangeHash>, StoreError> {
        let shown = Source { store: &step.transaction, space: index, name }.shown_frontier()?;
        let is_shown = |head: &ChangeId| shown.get(&head.actor).is_some_and(|tip| tip.seq >= head.seq);
        let mut records = OverdueRecord::all(&step.transaction, index, name)?;
        records
            .retain(|record| record.withdrawn_heads.as_ref().is_some_and(|heads| heads.iter().all(is_shown)));
        Ok(records.iter().map(|record| record.change).collect())
    };
    if !writer.space().retention.overdue.awaits_changes(name) || returned(step)?.is_empty() {
        return Ok(());
    }
    // Only a build tells whether they apply to the new base.
    writer.build(step, name)?;
    writer.flush(step, name)?;
    let changes = returned(step)?;
    let retention = &mut writer.space_mut().retention;
    retention.overdue.remove(step, index, name, changes, Fate::Written);
    retention.schedule.wake();
    Ok(())
}

/// Writes some of a document's overdue edits again. Returns false if none of `changes` is overdue.
pub(crate) fn readmit_overdue(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
    changes: &BTreeSet<ChangeHash>,
    on_clash: OnClash,
) -> Result<bool, Refusal> {
    let is_overdue = changes.iter().any(|change| writer.space().retention.overdue.contains(name, change));
    if is_overdue {
        write(writer, step, name, Choice::Named(changes, on_clash)).map_err(WriteError::into_refusal)?;
    }
    Ok(is_overdue)
}

fn write(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
    choice: Choice<'_>,
) -> Result<Rewritten, WriteError> {
    let index = writer.space().index;
    writer.check_quota()?;
    // A later baseline may have let an original apply, or another node may have readmitted it. Only a build
    // tells whether an original that a peer has sent back applies.
    writer.build_for_write(step, name)?;
    writer.flush(step, name)?;
    remove_returned(writer, step, name)?;
    let mut records = OverdueRecord::all(&step.transaction, index, name)?;
    let shown = ShownEdits::read(Source { store: &step.transaction, space: index, name })?;
    let rules = writer.space().retention.rules(
        Context::of(writer.space()),
        step.now,
        writer.own_key(),
        None,
        Deleted::Drop,
    );
    let history = writer.history(name)?;
    // The record of a replaced base names only one of its heads, so finding that head would not prove that it applies.
    let is_in_base = |record: &mut OverdueRecord| {
        rules.is_applied(name, record) || (!record.is_of_many_changes() && history.shows(&record.change))
    };
    let in_base = Vec::from_iter(records.extract_if(.., is_in_base).map(|record| record.change));
    let edits = OverdueEdits::new(&records, &shown);
    let mut result = Rewritten::default();
    writer.write_saved(step, name, |document, how| {
        result = edits.write(document, choice, how, WRITTEN_MAX);
        std::mem::take(&mut result.changes)
    })?;
    result.done.extend(in_base);
    let retention = &mut writer.space_mut().retention;
    retention.overdue.remove(step, index, name, result.done.iter().copied(), Fate::Written);
    retention.schedule.wake();
    Ok(result)
}
