//! The overdue edits of a space: an index for warnings, and their readmission.

use std::collections::{BTreeMap, BTreeSet};

use super::admission::prepare_write;
use crate::codec::Signable;
use crate::document::{Commit, Document, Edit, Json, reapply};
use crate::exchange::retention::OverdueSummary;
use crate::history::reissue_message;
use crate::id::{AuthorKey, ChangeHash, DocumentName, StatementId};
use crate::planted::is_planted;
use crate::replica::document_writer::DocumentWriter;
use crate::replica::documents::loads::WriteError;
use crate::replica::effect::Refusal;
use crate::replica::recovery::Affected;
use crate::replica::step::Step;
use crate::retention::{Erasures, Ledger};
use crate::store::retention::{Kind, OverdueRecord, name_in};
use crate::store::tables::{SpaceIndex, record};
use crate::store::{StoreError, StoreRead, Table};

/// Most edits readmitted in one step.
const READMITTED_MAX: usize = 256;

/// The author of each overdue edit, by document. It mirrors the stored records.
#[derive(Default)]
pub(super) struct OverdueIndex(BTreeMap<DocumentName, BTreeMap<ChangeHash, AuthorKey>>);

impl OverdueIndex {
    pub(super) fn load(store: &dyn StoreRead, index: SpaceIndex) -> Result<Self, StoreError> {
        let mut found = Self::default();
        Kind::Overdue.each(store, index, |key, row| {
            if let Some((name, edit)) = name_in(key).zip(record::<OverdueRecord>(row, "overdue edit").ok()) {
                found.0.entry(name).or_default().insert(edit.change, edit.author);
            }
            Ok(())
        })?;
        Ok(found)
    }

    pub(super) fn has(&self, name: &DocumentName) -> bool {
        self.0.contains_key(name)
    }

    pub(super) fn add(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        edits: &[OverdueRecord],
    ) {
        for edit in edits {
            step.transaction.put(Table::Meta, OverdueRecord::key(index, name, edit.change), edit);
            self.0.entry(name.clone()).or_default().insert(edit.change, edit.author);
        }
    }

    pub(super) fn remove(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        changes: &[ChangeHash],
    ) {
        let Some(edits) = self.0.get_mut(name) else { return };
        for change in changes.iter().filter(|change| edits.remove(change).is_some()) {
            step.transaction.remove(Table::Meta, OverdueRecord::key(index, name, *change));
        }
        if edits.is_empty() {
            self.0.remove(name);
        }
    }

    fn remove_where(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        is_removed: impl Fn(&DocumentName, &OverdueRecord) -> bool,
    ) -> Result<(), StoreError> {
        for name in Vec::from_iter(self.0.keys().cloned()) {
            let edits = OverdueRecord::all(&step.transaction, index, &name)?;
            let removed =
                Vec::from_iter(edits.iter().filter(|edit| is_removed(&name, edit)).map(|edit| edit.change));
            self.remove(step, index, &name, &removed);
        }
        Ok(())
    }

    /// Removes the edits that a keeper had after all, or that were readmitted on another node.
    pub(super) fn clear_applied(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        ledger: &Ledger,
    ) -> Result<(), StoreError> {
        self.remove_where(step, index, |name, edit| {
            ledger.has_repeated(name, edit.change)
                || (!edit.is_replaced_base && ledger.contains(name, edit.id))
        })
    }

    /// Removes the edits that were saved before their document's erasure.
    pub(super) fn erase(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        erasures: &Erasures,
        released: &BTreeSet<StatementId>,
    ) -> Result<(), StoreError> {
        self.remove_where(step, index, |name, edit| {
            erasures
                .last(name)
                .is_some_and(|erasure| released.contains(&erasure) && edit.erasure != Some(erasure))
        })
    }

    pub(super) fn summary(&self) -> Option<OverdueSummary> {
        let changes = || self.0.values().flat_map(BTreeMap::keys);
        let hash =
            changes().fold(Signable::new("starling/overdue"), |all, change| all.bytes(&change.0)).hash();
        let id = std::array::from_fn(|at| hash[at]);
        (!self.0.is_empty()).then(|| OverdueSummary {
            id,
            changes: changes().count() as u64,
            documents: self.0.len() as u64,
        })
    }

    /// Adds the details that only the holder knows.
    pub(super) fn describe(&self, affected: &mut Affected) {
        affected.first_document = self.0.keys().next().cloned();
        affected.authors = self.0.values().flat_map(BTreeMap::values).copied().collect();
    }
}

/// Makes an overdue edit on `document`, and returns the changes. `None` if it alters a list element that is gone.
fn repeat(document: &mut Document, edit: &OverdueRecord, commit: Commit<'_>) -> Option<Vec<Vec<u8>>> {
    let exists = |document: &Document| document.changes() > 0 && !document.is_deleted(None);
    let mut edits = Vec::new();
    if let Some(to) = &edit.to {
        let mut onto = Json::Map(BTreeMap::new());
        if exists(document) {
            onto = document.read(None, None).ok()?;
        } else {
            onto = edit.before.as_ref().map_or(Ok(onto), Json::parse).ok()?;
            edits.push((Edit::Put { value: onto.clone(), base: None }, "~set"));
        }
        let (from, to) = (Json::parse(&edit.from).ok()?, Json::parse(to).ok()?);
        for _ in 0..=usize::from(is_planted("readmit-twice")) {
            edits.extend(reapply([&from, &to, &onto], &edit.intent, &mut |_| false)?.0);
        }
    }
    let (names, mut written) = (reissue_message([edit.change].into_iter()), Vec::new());
    for (edit, tag) in edits {
        written.extend(
            document
                .edit(Commit { message: Some(&format!("{names}\n{tag}")), ..commit }, &edit)
                .ok()?
                .changes,
        );
    }
    if written.is_empty() {
        // An empty change tells the other holders that the edit is done. A deletion's message cannot.
        let is_deleted = edit.to.is_none();
        written
            .push(document.commit_empty(Commit { message: Some(&format!("{names}\n~op")), ..commit }).ok()?);
        if is_deleted {
            written.extend(document.edit(commit, &Edit::Remove).ok()?.changes);
        }
    }
    Some(written.into_iter().map(|change| change.bytes).collect())
}

/// Writes some of a document's overdue edits again. Returns false if none of `changes` is overdue.
pub(crate) fn readmit_overdue(
    writer: &mut DocumentWriter<'_>,
    step: &mut Step<'_>,
    name: &DocumentName,
    changes: &BTreeSet<ChangeHash>,
) -> Result<bool, Refusal> {
    let space = writer.space();
    if !space
        .retention
        .overdue
        .0
        .get(name)
        .is_some_and(|edits| changes.iter().any(|change| edits.contains_key(change)))
    {
        return Ok(false);
    }
    let index = space.index;
    writer.check_permission(name)?;
    writer.check_quota()?;
    prepare_write(writer, step, name)?;
    let mut document = writer.build(step, name).map_err(WriteError::into_refusal)?.clone();
    let incarnation = writer.single_use_actor()?;
    let commit =
        Commit { actor: incarnation.actor(), time_seconds: step.now.wall.0.div_euclid(1_000), message: None };
    let mut done = Vec::new();
    for edit in OverdueRecord::all(&step.transaction, index, name)?
        .iter()
        .filter(|edit| changes.contains(&edit.change))
    {
        // A later baseline may have let the original apply, or another node may have readmitted it.
        writer.load_history_for(step, name, &[edit.change])?;
        let history = writer.history(name)?;
        let is_repeated = history
            .reissues()
            .iter()
            .any(|(hash, named)| named.contains(&edit.change) && history.shows(hash));
        if !is_repeated && !history.shows(&edit.change) {
            let mut next = document.clone();
            let Some(written) = repeat(&mut next, edit, commit) else { continue };
            document = next;
            written
                .into_iter()
                .try_for_each(|change| writer.write_single_use(step, name, &incarnation, change))?;
        }
        done.push(edit.change);
        if done.len() == READMITTED_MAX {
            break;
        }
    }
    let retention = &mut writer.space_mut().retention;
    retention.overdue.remove(step, index, name, &done);
    retention.schedule.wake();
    Ok(true)
}
