//! Applies the erasures of releases 0.3.0 to 0.8.0 (see `crate::view::retention::rewrites`). **Do not change the rules.**
//!
//! The node on which an erasure is submitted drops each document's history and writes its value again, in one commit.
//! Another node drops the history in the commit that admits that value, so that the document never seems absent. It
//! drops the remaining documents once a receipt shows that it has all the new values.
//!
//! An erasure's *writer* is the node that writes the new values. The erasure is *pending* on a node until it is applied
//! to every document there.

pub(super) mod cancelled;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Context;
use super::Retention;
use super::apply::{IfEmpty, apply_prune};
use super::overdue::OverdueIndex;
use crate::base::id::{AuthorKey, DocumentName, StatementId};
use crate::base::time::WallTime;
use crate::charter::{Accepted, Charter, Role, StatementBody, VerifiedStatement, covers};
use crate::document::Json;
use crate::history::incarnation::VerifiedIncarnation;
use crate::history::{ItemKey, Items, Source};
use crate::protocol::sync::retention::ERASED_MAX;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::refusal::{Refusal, store_error};
use crate::replica::maintenance::background::run_page;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::retention::OverdueRecord;
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead, Table};
use crate::view::BuiltView;
use crate::view::retention::{
    Coverage, Deleted, DocumentPrune, Erasures, Manifest, Names, Page, of_missed, of_missed_change,
};

/// The cost of erasing a document, in row writes.
const ERASE_WRITES: u64 = 32;

impl Retention {
    /// Returns true if the document was erased, and the actor is from before that.
    pub(crate) fn predates_erasure(
        &self,
        charter: &Charter,
        name: &DocumentName,
        incarnation: &VerifiedIncarnation,
    ) -> bool {
        self.terms.erasures.last(name).is_some_and(|erasure| {
            // Nodes may have taken the new value of a concurrent erasure, before that was cancelled.
            let is_concurrent = |id: &_| charter.past_of(&[erasure]).is_some_and(|cites| !cites(*id));
            let cancelled = || self.terms.cancelled.last(name).filter(is_concurrent);
            charter
                .past_of(incarnation.tips())
                .is_none_or(|cites| !cites(erasure) && !cancelled().is_some_and(cites))
        })
    }

    /// Indexes all erasures again if they have changed, and returns true if so.
    pub(super) fn read_erasures(&mut self, charter: &Charter) -> bool {
        if !self.terms.cancelled.ids().eq(charter.cancelled_erasures().map(|(id, ..)| id)) {
            self.terms.cancelled = Arc::new(Erasures::cancelled(charter));
        }
        let is_changed = !self.terms.erasures.ids().eq(charter.erasures().map(|(id, ..)| id));
        if is_changed {
            self.terms.erasures = Arc::new(Erasures::of(charter));
            self.pending = self.terms.erasures.ids().filter(|id| !self.state.applied.contains(id)).collect();
        }
        is_changed
    }

    /// Indexes the erasures among new statements, and returns true if there is one. `added` lists the statements, unless
    /// they may have affected earlier ones.
    pub(super) fn on_erasures(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        charter: &Charter,
        added: Option<&[StatementId]>,
    ) -> bool {
        let is_erasure = |id: &&StatementId| {
            charter.statement(**id).is_some_and(|new| matches!(&new.body, StatementBody::Erasure(_)))
        };
        let added = added.map(|added| Vec::from_iter(added.iter().filter(is_erasure).copied()));
        // A single new erasure that sorts last is appended, which avoids indexing all of them again.
        let is_erasure = match (added.as_deref(), charter.erasures().next_back()) {
            (Some([]), _) => false,
            (Some([new]), Some((last, erasure, entries))) if *new == last => {
                Arc::make_mut(&mut self.terms.erasures).push(last, erasure, entries);
                self.pending.extend(Some(last).filter(|id| !self.state.applied.contains(id)));
                true
            }
            _ => {
                if self.terms.erasures.ids().any(|id| !charter.stands(id)) {
                    self.refetch_bases(step, index);
                    self.schedule.must_resync = true;
                }
                self.read_erasures(charter)
            }
        };
        if is_erasure && self.pending.len() > 1 {
            let Self { overdue, terms, pending, state, .. } = self;
            step.attempt(|step| overdue.carry_over(step, index, &terms.erasures, pending, &state.own));
        }
        self.take_over_erasures(charter);
        is_erasure
    }

    /// Records that a statement is being submitted on this node.
    pub(crate) fn on_submit(&mut self, own: AuthorKey, statement: &VerifiedStatement) {
        match &statement.body {
            StatementBody::Erasure(erasure) if erasure.writer == own => {
                self.state.own.insert(statement.id());
            }
            StatementBody::Revoke(revoke) if revoke.scope.is_none() => {
                self.state.revoked.get_or_insert_default().insert(revoke.member);
            }
            _ => {}
        }
    }

    /// Takes over each pending erasure whose writer was revoked on this node: the revocation hides every new
    /// value that this node lacks.
    fn take_over_erasures(&mut self, charter: &Charter) {
        let orphaned =
            Vec::from_iter(self.pending_erasures().filter(|id| self.has_revoked_writer(charter, *id)));
        self.state.own.extend(orphaned);
    }

    pub(super) fn has_revoked_writer(&self, charter: &Charter, erasure: StatementId) -> bool {
        let revoked = self.state.revoked.as_ref().zip(writer_of(charter, erasure));
        revoked.is_some_and(|(revoked, key)| revoked.contains(&key) && !charter.is_member(key))
    }

    /// Leaves the erasures of other members to them. Releases before 0.8.0 took those over with any erasure of their own.
    pub(super) fn return_erasures(&mut self, charter: &Charter, own: AuthorKey) {
        self.state
            .own
            .retain(|id| writer_of(charter, *id).is_none_or(|key| key == own || !charter.is_member(key)));
    }

    /// The applied erasures for this node's receipt, newest first. A receipt also vouches for every erasure that these
    /// cite, so it leaves out one that cites an erasure whose new values are still to come.
    pub(super) fn reported_erasures(&self, charter: &Charter, items: &Items) -> Vec<StatementId> {
        let may_report = |id: &StatementId| {
            self.pending.is_empty()
                || charter
                    .past_of(&[*id])
                    .is_some_and(|cites| !self.cites_awaited_erasure(charter, items, &cites))
        };
        let applied = self.terms.erasures.ids().rev().filter(|id| self.state.applied.contains(id));
        applied.filter(may_report).take(ERASED_MAX).collect()
    }

    /// Returns true if a pending erasure is cited, and was not repeated by other cited ones. A repetition ends the wait
    /// for a lost writer, and cannot name the documents that this node lacks.
    fn cites_awaited_erasure(
        &self,
        charter: &Charter,
        items: &Items,
        cites: &dyn Fn(StatementId) -> bool,
    ) -> bool {
        let mut cited = charter.erasures().filter(|(id, ..)| self.pending.contains(id) && cites(*id));
        cited.any(|(id, _, entries)| {
            let (repeated, others): (Vec<&Accepted>, Vec<_>) = entries.partition(|entry| {
                self.terms.erasures.last_of_item(entry.item).is_some_and(|last| last != id && cites(last))
            });
            repeated.is_empty() || others.iter().any(|entry| document_of(items, entry.item).is_some())
        })
    }

    /// Returns true if an item may be the new value of a pending erasure. That is fetched even if the quota is full.
    pub(crate) fn may_be_new_value(&self, items: &Items, item: ItemKey) -> bool {
        self.terms.erasures.last_of_item(item).is_some_and(|id| self.pending.contains(&id))
            && items.item(item).is_none()
    }

    /// Returns true if a pending erasure has left a document without history, so that the next change is its new value.
    /// That is admitted even if the quota is full, because the document would otherwise seem deleted.
    pub(crate) fn awaits_new_value(&self, items: &Items, item: ItemKey) -> bool {
        self.may_be_new_value(items, item) && document_of(items, item).is_none()
    }

    /// The pending erasures whose new values this node has, or writes itself.
    pub(super) fn released_erasures(&self, charter: &Charter) -> BTreeSet<StatementId> {
        let mut released = BTreeSet::from_iter(self.pending_erasures());
        if !released.is_empty() {
            // A false receipt would make documents vanish until their new values arrive.
            let may_vouch = |key| {
                covers(&charter.rights_of(key), Role::Writer, None)
                    || charter.erasures().any(|(_, erasure, _)| erasure.writer == key)
            };
            let receipts = self.receipts.all().filter(|receipt| may_vouch(receipt.author()));
            let erased = receipts.flat_map(|receipt| receipt.erased.iter().copied());
            let erased = Vec::from_iter(BTreeSet::from_iter(erased.filter(|id| charter.stands(*id))));
            let is_vouched = charter.past_of(&erased);
            released.retain(|id| {
                self.state.own.contains(id) || is_vouched.as_ref().is_some_and(|cites| cites(*id))
            });
        }
        released
    }

    /// Refuses a plan of the node `own` that erases a document whose history another erasure has replaced since. It lists
    /// none of the present changes, so it would hide the value and write no new one.
    pub(crate) fn check_erasures(
        &self,
        charter: &Charter,
        items: &Items,
        own: AuthorKey,
        plan: &[VerifiedStatement],
    ) -> Result<(), Refusal> {
        let is_outdated = |statement: &VerifiedStatement| match &statement.body {
            StatementBody::Erasure(erasure) if erasure.writer == own => {
                charter.statement(statement.id()).is_none()
                    && self.is_replaced(charter, items, erasure.frontier, plan)
            }
            _ => false,
        };
        if plan.iter().any(is_outdated) { Err(Refusal::OutdatedErasure) } else { Ok(()) }
    }

    /// Returns true if an erased document has changes, but none by the actors that a frontier lists for it.
    fn is_replaced(
        &self,
        charter: &Charter,
        items: &Items,
        frontier: StatementId,
        plan: &[VerifiedStatement],
    ) -> bool {
        let find = |id| plan.iter().find(|statement| statement.id() == id).or_else(|| charter.statement(id));
        let part = |id| match &find(id)?.body {
            StatementBody::Frontier(part) => Some(part),
            _ => None,
        };
        let parts = std::iter::successors(part(frontier), |later| part(later.previous?));
        let listed = BTreeSet::from_iter(parts.flat_map(|part| &part.entries).map(|entry| entry.item));
        let documents = BTreeSet::from_iter(listed.iter().map(|item| item.first_of_document()));
        documents.into_iter().filter(|first| self.terms.erasures.covers(*first)).any(|first| {
            let held = items.range(first, None).map(|(item, _)| item);
            let held = BTreeSet::from_iter(held.take_while(|item| item.document() == first.document()));
            !held.is_empty() && held.is_disjoint(&listed)
        })
    }

    /// The record for a document that an erasure leaves without a value, unless it was deleted anyway.
    fn lost_value(
        &self,
        index: SpaceIndex,
        charter: &Charter,
        source: Source<'_>,
        now: WallTime,
        erasure: StatementId,
    ) -> Result<Option<OverdueRecord>, Refusal> {
        if source.has_rows(Table::Quarantine)? {
            // The visible value may be one that the erasure was meant to drop, so only the loss is reported.
            let mut erasures = charter.erasures();
            let is_taken_over =
                erasures.any(|(id, erased, _)| id == erasure && !charter.is_member(erased.writer));
            return Ok(if is_taken_over { of_missed(source, None, now, erasure)? } else { None });
        }
        let Some(value) = self.erased_value(index, source.store, source.name)? else { return Ok(None) };
        Ok(of_missed(source, Some(&value), now, erasure)?)
    }

    /// A document's value at the changes that its erasure covers; `None` if it is deleted.
    fn erased_value(
        &self,
        index: SpaceIndex,
        store: &dyn StoreRead,
        name: &DocumentName,
    ) -> Result<Option<Json>, Refusal> {
        let source = Source { store, space: index, name };
        let erased = self.terms.erasures.erased_changes(source, &source.frontier()?)?;
        let tips = source.shorten(source.shown_frontier()?, |chunk| Ok(erased.contains(chunk)))?;
        if tips.is_empty() {
            return Ok(None);
        }
        let document = BuiltView::version(source, tips)?.ok_or(Refusal::Internal)?;
        (!document.is_deleted(None))
            .then(|| document.read(None, None).map_err(|_| Refusal::Internal))
            .transpose()
    }
}

impl OverdueIndex {
    /// Counts the edits that an unfinished erasure has saved as saved by the next erasure of their document, if that is
    /// another node's. Its operator cannot be expected to have seen them.
    fn carry_over(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        erasures: &Erasures,
        pending: &[StatementId],
        own: &BTreeSet<StatementId>,
    ) -> Result<(), StoreError> {
        for name in self.names() {
            let erasure = erasures.last(&name).filter(|id| pending.contains(id) && !own.contains(id));
            let edits = erasure.map(|_| OverdueRecord::all(&step.transaction, index, &name)).transpose()?;
            for edit in edits.into_iter().flatten() {
                if edit.erasure != erasure && edit.erasure.is_some_and(|id| pending.contains(&id)) {
                    self.update(step, index, &name, &OverdueRecord { erasure, ..edit });
                }
            }
        }
        Ok(())
    }

    /// Removes the edits that were saved before their document's erasure, or that an erasure lists.
    fn erase(
        &mut self,
        step: &mut Step<'_>,
        index: SpaceIndex,
        erasures: &Erasures,
        released: &BTreeSet<StatementId>,
        (charter, own): (&Charter, AuthorKey),
    ) -> Result<(), StoreError> {
        let own_keys = &charter.lineage(own);
        for name in self.names() {
            let Some(last) = erasures.last(&name) else { continue };
            // An edit may have been saved by a later erasure, which has been cancelled since.
            let is_since = |id| id == last || charter.past_of(&[id]).is_some_and(|cites| cites(last));
            let is_earlier =
                |edit: &OverdueRecord| released.contains(&last) && !edit.erasure.is_some_and(is_since);
            // A concurrent erasure may have arrived first, and saved the changes that this one lists.
            let is_listed = |edit: &OverdueRecord| {
                edit.edit.is_some() && edit.id.seq <= erasures.listed(&name, edit.id.actor)
            };
            self.discard(step, index, &name, own_keys, |edit| is_earlier(edit) || is_listed(edit))?;
        }
        Ok(())
    }
}

pub(super) fn writer_of(charter: &Charter, erasure: StatementId) -> Option<AuthorKey> {
    match &charter.statement(erasure)?.body {
        StatementBody::Erasure(erasure) => Some(erasure.writer),
        _ => None,
    }
}

/// The name of an item's document, if this node has any change to it.
fn document_of(items: &Items, item: ItemKey) -> Option<DocumentName> {
    let (key, first) = items.range(item.first_of_document(), None).next()?;
    (key.document() == item.document()).then(|| first.document())
}

/// The pending erasures of which a session may have left a new value unfetched. `unfetched` is `None` if the session did
/// not compare the items.
pub(crate) fn erasures_without_values(
    space: &Space,
    store: &dyn StoreRead,
    unfetched: Option<&[(ItemKey, u64)]>,
) -> BTreeSet<StatementId> {
    let retention = &space.retention;
    let Some(unfetched) = unfetched else { return retention.pending_erasures().collect() };
    let lacks_value = |item: &ItemKey| {
        retention.may_be_new_value(&space.items, *item)
            && document_of(&space.items, *item)
                .is_none_or(|name| unapplied_erasure(space, store, &name) != Ok(None))
    };
    let lacked = unfetched.iter().map(|(item, _)| *item).filter(lacks_value);
    lacked.filter_map(|item| retention.terms.erasures.last_of_item(item)).collect()
}

/// The pending erasure of a document that still has history from before it.
pub(super) fn unapplied_erasure(
    space: &Space,
    store: &dyn StoreRead,
    name: &DocumentName,
) -> Result<Option<StatementId>, StoreError> {
    let Retention { terms, state, .. } = &space.retention;
    let Some(erasure) = terms.erasures.last(name).filter(|id| !state.applied.contains(id)) else {
        return Ok(None);
    };
    let source = Source { store, space: space.index, name };
    // The outline is the row that describes the base. It names the document's last erasure when the base was
    // installed, and so shows whether the base predates this one.
    let outline = source.outline()?;
    if outline
        .as_ref()
        .is_some_and(|base| base.erasure.is_none_or(|seen| seen != erasure && space.charter.stands(seen)))
    {
        return Ok(Some(erasure));
    }
    let pruned = outline.map(|base| base.tips()).unwrap_or_default();
    for (actor, _) in source.frontier()?.into_iter().filter(|(actor, tip)| pruned.get(actor) != Some(tip)) {
        if space
            .incarnation(store, actor)?
            .is_none_or(|incarnation| space.retention.predates_erasure(&space.charter, name, &incarnation))
        {
            return Ok(Some(erasure));
        }
    }
    Ok(None)
}

/// Reports dropped changes that only an erasure concurrent with the document's last one lists. That erasure's new value
/// has them, but it is void, and may have been lost with its writer. They may hold an erased value, so none is saved.
pub(super) fn missed_by_last_erasure(
    space: &Space,
    source: Source<'_>,
    prune: &DocumentPrune,
    now: WallTime,
) -> Result<Option<OverdueRecord>, StoreError> {
    let erasures = &space.retention.terms.erasures;
    let is_covered = prune.value.is_some() || prune.overdue.iter().any(|edit| edit.is_missed.is_some());
    let Some(last) = erasures.last(source.name).filter(|_| !is_covered) else { return Ok(None) };
    let is_cited = |id| id == last || space.charter.past_of(&[last]).is_some_and(|cites| cites(id));
    let mut dropped = prune.dropped.iter().map(|(actor, tip)| (*actor, *tip));
    let missed =
        dropped.find(|(actor, tip)| erasures.is_listed_apart(source.name, (*actor, tip.seq), is_cited));
    missed.map(|missed| of_missed_change(source, missed, None, now, last)).transpose()
}

/// Applies erasures to one page of documents. The last page also removes their overdue edits.
pub(super) fn erase_page(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    released: &BTreeSet<StatementId>,
    page: &Page,
) -> Result<Page, StoreError> {
    let own = writer.own_key();
    let space = writer.space_mut();
    let mut names = Vec::new();
    let erasures = space.retention.terms.erasures.clone();
    let mut next = page.next((&step.transaction, space.index), Names::All(&Manifest::new()), |source| {
        let is_erased = erasures.last(source.name).is_some_and(|erasure| released.contains(&erasure));
        names.extend(is_erased.then(|| source.name.clone()));
        Ok(u64::from(is_erased) * ERASE_WRITES)
    })?;
    if next.is_last {
        space.retention.overdue.erase(step, space.index, &erasures, released, (&space.charter, own))?;
    }
    next.has_skipped |= run_page(step, "erase", names, |step, name| {
        // The new value may be a base of a rival baseline, which can be merged only after the erasure.
        let is_in_rival =
            writer.space().retention.rivals.iter().any(|rival| rival.baseline.manifest.contains_key(name));
        let if_empty = if is_in_rival { IfEmpty::Replace } else { IfEmpty::Report };
        erase_document(writer, step, name, if_empty).map_err(store_error)
    })?;
    Ok(next)
}

/// Drops a document's history if a pending erasure covers it, and writes its value again if the erasure is this
/// node's.
pub(super) fn erase_document(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
    if_empty: IfEmpty,
) -> Result<(), Refusal> {
    let retention = &writer.space().retention;
    if retention.terms.erasures.last(name).is_none_or(|erasure| retention.state.applied.contains(&erasure)) {
        return Ok(());
    }
    writer.flush(step, name)?;
    let space = writer.space();
    let store = &step.transaction;
    let Some(erasure) = unapplied_erasure(space, store, name)? else { return Ok(()) };
    let source = Source { store, space: space.index, name };
    let is_own = space.retention.state.own.contains(&erasure);
    let value = if is_own { space.retention.erased_value(space.index, store, name)? } else { None };
    let mut prune = space
        .retention
        .rules(Context::of(space), step.now, writer.own_key(), None, Deleted::Drop)
        .erase(source)?;
    prune.value = value;
    match space.retention.terms.erasures.coverage(name, &source.frontier()?, space.retention.height()) {
        // This node lacks some of the changes that the erasure lists, so it reports that its value may be an older one.
        Coverage::Partial if is_own => prune.overdue.extend(of_missed(source, None, step.now.wall, erasure)?),
        // No new value has come, so its writer lacked the document.
        Coverage::Whole if !is_own && if_empty == IfEmpty::Report => {
            prune.overdue.extend(space.retention.lost_value(
                space.index,
                &space.charter,
                source,
                step.now.wall,
                erasure,
            )?);
        }
        _ => {}
    }
    apply_prune(writer, step, name, &prune, if_empty)?;
    let space = writer.space_mut();
    if !std::mem::replace(&mut space.retention.state.must_rewrite, true) {
        space.retention.save(step, space.index);
    }
    Ok(())
}
