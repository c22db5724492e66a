//! The index of a space's overdue edits. Every change to their records goes through it.
//!
//! An edit is automatic, so that its author's node writes it again, until it first clashes with the document's current
//! value. From then on it is held for an operator. It ends written or given up.

use std::collections::{BTreeMap, BTreeSet};

use super::decisions::{Decision, Unrecorded};
use super::readmission::Readmission;
use crate::base::codec;
use crate::base::codec::Signable;
use crate::base::id::{AuthorKey, ChangeHash, DocumentName};
use crate::charter::Charter;
use crate::document::SavedEdit;
use crate::protocol::sync::retention::OverdueSummary;
use crate::replica::interface::recovery::Affected;
use crate::replica::state::step::Step;
use crate::store::retention::{ChangeId, Kind, OverdueRecord, name_in};
use crate::store::tables::{SpaceIndex, record};
use crate::store::{StoreError, StoreRead, Table};
use crate::view::retention::Rules;

#[derive(Default)]
pub(super) struct OverdueIndex {
    /// It mirrors the stored records.
    edits: BTreeMap<DocumentName, BTreeMap<ChangeHash, Overdue>>,
    pub(super) readmission: Readmission,
    pub(super) unrecorded: Unrecorded,
}

/// The part of a record that is kept in memory.
#[derive(Clone, Copy)]
pub(crate) struct Overdue {
    pub(crate) change: ChangeHash,
    /// The commit that saved it, or in which its request was last repeated.
    pub(crate) commit: u64,
    pub(super) author: AuthorKey,
    /// `None` if it stands for a whole version.
    pub(super) id: Option<ChangeId>,
    pub(super) is_automatic: bool,
    /// True if it writes an earlier edit again.
    pub(super) is_reissue: bool,
    /// True if a withdrawn prune took it out of the document, so that a peer may send its changes again.
    pub(super) may_return: bool,
}

/// An event in the life of an overdue edit, which waits follow.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Saved,
    Written,
    GivenUp,
}

/// The events of one step, by space and document.
pub(crate) type OverdueEvents = BTreeMap<SpaceIndex, BTreeMap<DocumentName, Vec<(Overdue, Fate)>>>;

impl From<&OverdueRecord> for Overdue {
    fn from(record: &OverdueRecord) -> Self {
        Self {
            change: record.change,
            commit: record.commit.unwrap_or(0),
            author: record.author,
            id: (!record.is_replaced_base).then_some(record.id),
            is_automatic: record.is_automatic.is_some(),
            is_reissue: record.original() != record.change,
            may_return: record.withdrawn_heads.is_some(),
        }
    }
}

impl OverdueIndex {
    pub(super) fn load(store: &dyn StoreRead, index: SpaceIndex) -> Result<Self, StoreError> {
        let mut found = Self::default();
        Kind::Overdue.each(store, index, |key, row| {
            if let Some((name, edit)) = name_in(key).zip(record::<OverdueRecord>(row, "overdue edit").ok()) {
                found.readmission.postpone(&name);
                found.edits.entry(name).or_default().insert(edit.change, (&edit).into());
            }
            Ok(())
        })?;
        Ok(found)
    }

    pub(super) fn has(&self, name: &DocumentName) -> bool {
        self.edits.contains_key(name)
    }

    pub(super) fn contains(&self, name: &DocumentName, change: &ChangeHash) -> bool {
        self.edits.get(name).is_some_and(|edits| edits.contains_key(change))
    }

    /// Returns true if a change that arrives for the document may make one of its edits obsolete.
    pub(super) fn awaits_changes(&self, name: &DocumentName) -> bool {
        self.of(Some(name)).any(|edit| edit.may_return)
    }

    /// The edits of one document, or of all.
    pub(super) fn of(&self, name: Option<&DocumentName>) -> impl Iterator<Item = &Overdue> {
        let documents = match name {
            Some(name) => self.edits.range::<DocumentName, _>(name..=name),
            None => self.edits.range::<DocumentName, _>(..),
        };
        documents.flat_map(|(_, edits)| edits.values())
    }

    /// Makes the edits that `is_selected` accepts count as saved in this commit.
    pub(super) fn renew(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        is_selected: impl Fn(&Overdue) -> bool,
    ) -> Result<(), StoreError> {
        let selected = self.of(Some(name)).filter(|edit| edit.commit < step.commit && is_selected(edit));
        for key in Vec::from_iter(selected.map(|edit| OverdueRecord::key(index, name, edit.change))) {
            let row = step.transaction.value(Table::Meta, &key)?.unwrap_or_default();
            self.update(
                step,
                index,
                name,
                &OverdueRecord { commit: Some(step.commit), ..record(&row, "overdue edit")? },
            );
        }
        Ok(())
    }

    /// Schedules every document, because a decision may have arrived.
    pub(super) fn review_all(&mut self) {
        self.edits.keys().for_each(|name| self.readmission.schedule(name));
    }

    /// Saves new edits. One that is saved already keeps its state.
    pub(super) fn add(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        edits: &[OverdueRecord],
    ) {
        for edit in edits {
            let mut edit = OverdueRecord { commit: Some(step.commit), ..edit.clone() };
            let known = self.edits.get(name).and_then(|edits| edits.get(&edit.change));
            edit.is_automatic.take_if(|_| known.is_some_and(|known| !known.is_automatic));
            self.update(step, index, name, &edit);
            self.readmission.on_saved(name);
            step.overdue
                .entry(index)
                .or_default()
                .entry(name.clone())
                .or_default()
                .push(((&edit).into(), Fate::Saved));
        }
    }

    pub(super) fn update(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        edit: &OverdueRecord,
    ) {
        step.transaction.put(Table::Meta, OverdueRecord::key(index, name, edit.change), edit);
        self.edits.entry(name.clone()).or_default().insert(edit.change, edit.into());
    }

    pub(super) fn remove(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        changes: impl IntoIterator<Item = ChangeHash>,
        fate: Fate,
    ) {
        let Some(edits) = self.edits.get_mut(name) else { return };
        for edit in changes.into_iter().filter_map(|change| edits.remove(&change)) {
            step.transaction.remove(Table::Meta, OverdueRecord::key(index, name, edit.change));
            step.overdue.entry(index).or_default().entry(name.clone()).or_default().push((edit, fate));
            // An automatic edit may have waited for this one.
            self.readmission.schedule(name);
        }
        if edits.is_empty() {
            self.edits.remove(name);
            self.readmission.forget(name);
        }
    }

    /// Applies decisions to a document's edits. Returns those that changed an edit, each with its original change.
    pub(super) fn apply(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        decide: impl Fn(&OverdueRecord) -> Option<Decision>,
    ) -> Result<Vec<(Decision, ChangeHash)>, StoreError> {
        let mut applied = Vec::new();
        let mut follows_discard = false;
        for mut record in OverdueRecord::all(&step.transaction, index, name)? {
            // Its author had seen increments that the counter may now lack.
            if follows_discard && let Some(mut edit) = record.saved_edit() {
                edit.require_same_counts();
                self.amend(step, index, name, &mut record, &edit);
            }
            let Some(decision) = decide(&record) else { continue };
            match decision {
                Decision::Discarded => {
                    follows_discard = true;
                    self.remove(step, index, name, [record.change], Fate::GivenUp);
                }
                Decision::Held if record.is_automatic.is_none() => continue,
                Decision::Superseded if record.is_superseded.is_some() => continue,
                Decision::Held | Decision::Superseded => {
                    record.is_automatic = None;
                    record.is_superseded = (decision == Decision::Superseded).then_some(true);
                    self.update(step, index, name, &record);
                }
            }
            applied.push((decision, record.original()));
        }
        Ok(applied)
    }

    /// Like [`Self::apply`] for decisions that this node makes, which must also be recorded in the space.
    pub(super) fn decide(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        decide: impl Fn(&OverdueRecord) -> Option<Decision>,
    ) -> Result<(), StoreError> {
        let applied = self.apply(step, index, name, decide)?;
        self.unrecorded.add(name, applied);
        Ok(())
    }

    /// Stores another version of a record's saved edit, if it differs.
    pub(super) fn amend(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        record: &mut OverdueRecord,
        edit: &SavedEdit,
    ) {
        let encoded = Some(codec::encode(edit).into());
        if record.edit.is_some() && record.edit != encoded {
            record.edit = encoded;
            self.update(step, index, name, record);
        }
    }

    pub(super) fn names(&self) -> Vec<DocumentName> {
        self.edits.keys().cloned().collect()
    }

    /// Removes the edits that a keeper had after all, or that were readmitted on another node.
    pub(super) fn on_installed(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        rules: &Rules,
        height: u64,
    ) -> Result<(), StoreError> {
        for name in self.names() {
            for mut edit in OverdueRecord::all(&step.transaction, index, &name)? {
                if rules.is_applied(&name, &edit) {
                    self.remove(step, index, &name, [edit.change], Fate::Written);
                } else if rules.ordered_from >= height && edit.is_only_copy.take().is_some() {
                    // The baseline merges a rival, which may have had the original.
                    self.update(step, index, &name, &edit);
                }
            }
        }
        self.review_all();
        Ok(())
    }

    /// Discards all edits, if an operator has dismissed the warning about exactly these.
    pub(super) fn discard_dismissed(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        charter: &Charter,
        own: AuthorKey,
    ) -> Result<(), StoreError> {
        if self.summary().is_none_or(|summary| !charter.dismissed(own).contains(&summary.id)) {
            return Ok(());
        }
        let keys = charter.lineage(own);
        self.names().iter().try_for_each(|name| self.discard(step, index, name, &keys, |_| true))
    }

    /// Discards the selected edits. Another member may still write its automatic ones, so only this node's copies of those go.
    pub(super) fn discard(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        name: &DocumentName,
        own_keys: &BTreeSet<AuthorKey>,
        is_selected: impl Fn(&OverdueRecord) -> bool,
    ) -> Result<(), StoreError> {
        let is_final = |edit: &OverdueRecord| edit.is_automatic.is_none() || own_keys.contains(&edit.author);
        self.decide(step, index, name, |edit| {
            (is_selected(edit) && is_final(edit)).then_some(Decision::Discarded)
        })?;
        self.apply(step, index, name, |edit| is_selected(edit).then_some(Decision::Discarded)).map(drop)
    }

    pub(super) fn summary(&self) -> Option<OverdueSummary> {
        let hash = self
            .of(None)
            .fold(Signable::new("starling/overdue"), |all, edit| all.bytes(&edit.change.0))
            .hash();
        (!self.edits.is_empty()).then(|| OverdueSummary {
            id: std::array::from_fn(|at| hash[at]),
            changes: self.of(None).count() as u64,
            documents: self.edits.len() as u64,
        })
    }

    /// Adds the details that only the holder knows.
    pub(super) fn describe(&self, affected: &mut Affected) {
        affected.first_document = self.edits.keys().next().cloned();
        affected.authors = self.of(None).map(|edit| edit.author).collect();
    }
}
