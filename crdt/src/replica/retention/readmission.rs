//! Writes overdue edits again: those that a person selects, and this node's own after a sync with a current member.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Progress;
use crate::codec;
use crate::document::OnClash;
use crate::id::{AuthorKey, ChangeHash, DocumentName};
use crate::replica::document_writer::DocumentWriter;
use crate::replica::documents::loads::WriteError;
use crate::replica::effect::Refusal;
use crate::replica::space::Space;
use crate::replica::step::Step;
use crate::store::StoreError;
use crate::store::retention::OverdueRecord;
use crate::time::Moment;
use crate::view::write_overdue;

/// Most edits written in one step.
const WRITTEN_MAX: usize = 64;
/// Most documents visited in one step.
const DOCUMENTS_MAX: usize = 16;
/// Time between the sync and the first write, in which the other neighbours can bring a rival baseline.
const DELAY: Duration = Duration::from_secs(3);

/// The documents in which this node may have edits to write by itself. After a start, it tries all of them once.
#[derive(Default)]
pub(super) struct Readmission {
    /// They wait for the next complete sync.
    untried: BTreeSet<DocumentName>,
    due: BTreeSet<DocumentName>,
    at: Moment,
}

impl Readmission {
    pub(super) fn add(&mut self, name: &DocumentName) {
        self.due.remove(name);
        self.untried.insert(name.clone());
    }

    /// Tries a document again at once, unless it waits for a sync: a later edit may have waited for one that is gone.
    pub(super) fn resume(&mut self, name: &DocumentName) {
        self.due.extend((!self.untried.contains(name)).then(|| name.clone()));
    }

    pub(super) fn forget(&mut self, name: &DocumentName) {
        self.due.remove(name);
        self.untried.remove(name);
    }

    pub(super) fn wakeup(&self) -> Option<Moment> {
        (!self.due.is_empty()).then_some(self.at)
    }
}

impl Space {
    /// Handles a complete sync with a member that does not await one itself.
    pub(crate) fn on_current_session(&mut self, now: Moment, peer: AuthorKey) {
        if !self.retention.overdue.readmission.untried.is_empty()
            && self.retention.agrees_with(peer)
            && self.may_readmit()
        {
            let Readmission { untried, due, at } = &mut self.retention.overdue.readmission;
            if due.is_empty() {
                *at = now + DELAY;
            }
            due.append(untried);
        }
    }

    /// Gives up one overdue edit, so that later ones no longer wait for it.
    pub(crate) fn discard_overdue(
        &mut self,
        step: &mut Step<'_>,
        name: &DocumentName,
        change: ChangeHash,
    ) -> Result<(), StoreError> {
        let records = OverdueRecord::all(&step.transaction, self.index, name)?;
        let later = records
            .into_iter()
            .skip_while(|record| record.change != change)
            .filter(|record| record.edit.is_some());
        let amended = later.filter_map(|record| {
            let mut edit = record.saved_edit()?;
            edit.require_same_counts();
            let edit = Some(codec::encode(&edit).into());
            (edit != record.edit).then_some(OverdueRecord { edit, ..record })
        });
        self.retention.overdue.add(step, self.index, name, &Vec::from_iter(amended));
        // The person may be about to discard the next one too.
        self.retention.overdue.readmission.add(name);
        self.retention.overdue.remove(step, self.index, name, &[change]);
        self.retention.schedule.wake();
        Ok(())
    }

    /// Returns true if no baseline or erasure is about to replace the documents, and a repeat would count once.
    fn may_readmit(&self) -> bool {
        let retention = &self.retention;
        retention.progress == Progress::Complete
            && retention.rivals.is_empty()
            && retention.pending_erasures().next().is_none()
            && !self.freshness.is_awaited()
            && self.counts_repeats_once()
    }
}

/// Writes some of this node's own edits, if they are due. Whatever cannot be tried now waits for another sync.
pub(super) fn readmit_own(writer: &mut DocumentWriter<'_>, step: &mut Step<'_>) -> Result<(), StoreError> {
    let mut count = 0;
    for _ in 0..DOCUMENTS_MAX {
        let (own, space) = (writer.own_key(), writer.space_mut());
        let queue = &space.retention.overdue.readmission;
        let Some(name) =
            queue.due.first().filter(|_| queue.at <= step.now.monotonic && count < WRITTEN_MAX).cloned()
        else {
            break;
        };
        space.retention.overdue.readmission.add(&name);
        space.retention.schedule.wake();
        if !space.may_readmit() {
            continue;
        }
        let keys = space.charter.lineage(own);
        let is_own = |record: &OverdueRecord| record.is_automatic.is_some() && keys.contains(&record.author);
        let outcome = write(writer, step, &name, is_own, OnClash::Refuse);
        let queue = &mut writer.space_mut().retention.overdue.readmission;
        let has_more = match outcome {
            Ok(written) => {
                count += written;
                written == WRITTEN_MAX
            }
            Err(WriteError::Loading) => {
                queue.at = step.now.monotonic + DELAY;
                true
            }
            Err(WriteError::Refused(Refusal::Store(error))) => return Err(error),
            // The space is full, or this node may not write the document. The warning stays.
            Err(WriteError::Refused(_)) => continue,
        };
        queue.forget(&name);
        queue.due.extend(has_more.then_some(name));
    }
    Ok(())
}

/// Writes some of a document's overdue edits again. Returns false if none of `changes` is overdue.
pub(crate) fn readmit_overdue(
    writer: &mut DocumentWriter<'_>,
    step: &mut Step<'_>,
    name: &DocumentName,
    changes: &BTreeSet<ChangeHash>,
    on_clash: OnClash,
) -> Result<bool, Refusal> {
    let is_overdue = changes.iter().any(|change| writer.space().retention.overdue.contains(name, change));
    if is_overdue {
        write(writer, step, name, |record| changes.contains(&record.change), on_clash)
            .map_err(WriteError::into_refusal)?;
    }
    Ok(is_overdue)
}

/// Returns the number of edits written.
fn write(
    writer: &mut DocumentWriter<'_>,
    step: &mut Step<'_>,
    name: &DocumentName,
    is_selected: impl Fn(&OverdueRecord) -> bool,
    on_clash: OnClash,
) -> Result<usize, WriteError> {
    let index = writer.space().index;
    let mut records = OverdueRecord::all(&step.transaction, index, name)?;
    if !records.iter().any(&is_selected) {
        return Ok(0);
    }
    // A later baseline may have let an original apply, or another node may have readmitted it. Only a build
    // tells whether an original that a peer has sent back applies.
    writer.build_for_write(step, name)?;
    writer.load_history_for(step, name, &Vec::from_iter(records.iter().map(|record| record.change)))?;
    let history = writer.history(name)?;
    let shown = history.reissues().iter().filter(|(hash, _)| history.shows(hash));
    let repeated = BTreeSet::from_iter(shown.flat_map(|(_, originals)| originals));
    let is_base_shown = |record: &OverdueRecord| {
        let head = history.tip(record.id.actor).filter(|(_, hash)| history.shows(hash));
        head.is_some_and(|(_, hash)| crate::retention::replaced_base_hash(hash) == record.change)
    };
    let is_done = |record: &mut OverdueRecord| {
        repeated.contains(&record.change) || history.shows(&record.change) || is_base_shown(record)
    };
    let mut done = Vec::from_iter(records.extract_if(.., is_done).map(|record| record.change));
    let mut written = Vec::new();
    writer.write_saved(step, name, |document, how| {
        let edits = write_overdue(document, &records, is_selected, (on_clash, how)).take(WRITTEN_MAX);
        edits.inspect(|(original, _)| written.push(*original)).flat_map(|(_, changes)| changes).collect()
    })?;
    done.extend(&written);
    let retention = &mut writer.space_mut().retention;
    retention.overdue.readmission.add(name);
    retention.overdue.remove(step, index, name, &done);
    retention.schedule.wake();
    Ok(written.len())
}
