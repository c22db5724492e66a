//! Keeps pruned and erased changes out of history when a peer sends them again, so that deleted values never return.
//!
//! A delta is checked against the ledger and the charter's erasures. Before a document is created afresh, this module
//! also drops what remains of its erased history, or its rows if it is dormant.

use super::apply::{IfEmpty, install_document};
use super::rewrites::erase_document;
use super::{Context, Fate, Progress, Retention};
use crate::base::id::{Actor, AuthorKey, DocumentName};
use crate::base::planted::is_planted;
use crate::document::{Annotation, Compactor, RejectionReason};
use crate::history::chunk::{ChangeChunk, Serial};
use crate::history::delta::VerifiedDelta;
use crate::history::incarnation::VerifiedIncarnation;
use crate::history::{ItemKey, Items, Source, originals};
use crate::replica::documents::arrival::{Arrival, DeltaOutcome};
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::output::Metric;
use crate::replica::interface::refusal::{Refusal, store_error};
use crate::replica::state::space::{OwnIncarnation, Space};
use crate::replica::state::step::Step;
use crate::store::retention::{DECISIONS_SUFFIX, DormantRecord};
use crate::store::tables::SpaceIndex;
use crate::store::{StoreError, StoreRead, Table};
use crate::view::ERASED_MESSAGE;
use crate::view::retention::Deleted;

impl Retention {
    /// The serial number for this node's next write, if the space has a retention policy or a request for erasure. Each
    /// actor numbers its writes across documents, so that the ledger can list them as ranges. A document's first change
    /// also carries the height of its author's baseline.
    pub(crate) fn next_serial(&self, own: Option<&OwnIncarnation>, is_first_change: bool) -> Option<Serial> {
        let own = own.filter(|_| self.terms.policy.is_some())?;
        let baseline = Some(self.height()).filter(|height| is_first_change && *height > 0);
        Some(Serial { number: own.writes, baseline })
    }

    /// The last of an actor's changes to a document that is in its base, or was erased while it was hidden.
    pub(crate) fn last_pruned(
        &self,
        index: SpaceIndex,
        store: &dyn StoreRead,
        name: &DocumentName,
        actor: Actor,
    ) -> Result<u64, StoreError> {
        if self.installed.is_none() {
            return Ok(0);
        }
        Ok(Source { store, space: index, name }
            .last_pruned(actor)?
            .max(self.terms.requests.last_hidden(name, actor)))
    }

    /// The number of a delta's first changes that the ledger lists.
    fn pruned_prefix(
        &self,
        index: SpaceIndex,
        items: &Items,
        store: &dyn StoreRead,
        delta: &VerifiedDelta,
    ) -> Result<usize, StoreError> {
        let sent = delta.delta();
        let Some(ledger) = &self.ledger else { return Ok(0) };
        let hidden = self.terms.requests.last_hidden(&sent.document, sent.actor);
        let is_gone =
            |chunk: &&ChangeChunk| chunk.seq <= hidden || ledger.contains(&sent.document, (*chunk).into());
        let count = delta.chunks().iter().take_while(is_gone).count();
        let previous = sent.first_seq - 1;
        // After a change that is not pruned, a listed serial number can only have been used twice.
        let follows_stored = count > 0
            && items
                .item(ItemKey::of(&sent.document, sent.actor))
                .is_some_and(|item| item.tip.seq >= previous)
            && previous > self.last_pruned(index, store, &sent.document, sent.actor)?;
        Ok(if follows_stored || is_planted("admit-pruned-changes") { 0 } else { count })
    }

    /// Returns true if a first change must wait for a baseline, which may drop the document that has its name here.
    fn awaits_baseline(&self, from: AuthorKey, delta: &VerifiedDelta) -> bool {
        let first = delta.chunks().first();
        let Some(height) = first.and_then(|first| Serial::of(first.message.as_deref())?.baseline) else {
            return false;
        };
        let erasure = self.terms.erasures.last(&delta.delta().document);
        // The sender's baseline may be a rival. That decides whether erasing this node's base loses an edit.
        let is_erasing = erasure.is_some_and(|id| !self.state.applied.contains(&id));
        let may_be_rival = is_erasing && !self.agrees_with(from);
        // This node will not install the sender's baseline, and an erasure's new value must not wait for that.
        if is_erasing && self.differing_baselines(from).is_some() {
            return false;
        }
        // The next height is always awaited. A greater one is awaited only until both nodes have processed each other's
        // baselines, which shows that the claimed height is false.
        may_be_rival
            || self.progress == Progress::Unfinished
            || height
                .checked_sub(self.height())
                .is_some_and(|ahead| ahead == 1 || (ahead > 1 && !self.agrees_with(from)))
    }

    /// Returns true if a change that depends only on the document's base may be stored.
    ///
    /// One that the base rejects would stay in quarantine until another prune, and its sender drops it on installing the
    /// baseline. But an older release can store it after that, and this node must then hold the same items.
    pub(crate) fn admits_on_base(
        &self,
        index: SpaceIndex,
        store: &dyn StoreRead,
        name: &DocumentName,
        (chunk, bytes): (&ChangeChunk, &[u8]),
        from: AuthorKey,
        arrival: Arrival,
    ) -> Result<bool, StoreError> {
        let own = self.installed.as_ref().map(|header| header.id());
        let theirs = self.links.get(&from).and_then(|link| link.installed);
        // A dormant document's base is an earlier baseline's, which the sender may have dropped to create it afresh.
        if arrival == Arrival::Fetched && own == theirs && DormantRecord::of(store, index, name)?.is_none() {
            return Ok(true);
        }
        let source = Source { store, space: index, name };
        // The usual change follows every head, which shows that it applies without loading the base.
        if source
            .outline()?
            .is_none_or(|base| base.heads.iter().all(|head| chunk.dependencies.contains(head)))
        {
            return Ok(true);
        }
        let base = source.base()?.and_then(|base| Compactor::resume(&base.snapshot));
        let verdict = base.ok_or_else(|| source.damaged_base())?.add(chunk.clone(), bytes.to_vec());
        Ok(!matches!(verdict, Err(RejectionReason::Dependency(_))))
    }
}

/// Clears the overdue edits that an admitted delta writes again, decides about, or brings back.
pub(crate) fn note_reissues(
    space: &mut Space,
    step: &mut Step<'_>,
    delta: &VerifiedDelta,
) -> Result<(), StoreError> {
    let name = &delta.delta().document;
    if name.as_str().ends_with(DECISIONS_SUFFIX) {
        space.retention.overdue.review_all();
    }
    if !space.retention.overdue.has(name) {
        return Ok(());
    }
    if space.retention.overdue.awaits_changes(name) {
        space.retention.overdue.readmission.schedule(name);
    }
    let named = Vec::from_iter(
        delta.chunks().iter().filter_map(|chunk| originals(chunk.message.as_deref()?)).flatten(),
    );
    if !named.is_empty() && !space.is_late(&step.transaction, delta.delta())? {
        space.retention.overdue.remove(step, space.index, name, named, Fate::Written);
        space.retention.schedule.wake();
    }
    Ok(())
}

/// Returns the part of a delta that may be admitted, or the outcome if there is none.
pub(crate) fn without_pruned(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    from: AuthorKey,
    delta: VerifiedDelta,
    unstored: Option<&VerifiedIncarnation>,
) -> Result<Result<VerifiedDelta, DeltaOutcome>, StoreError> {
    let space = writer.space();
    if !space.retention.is_enabled() {
        return Ok(Ok(delta));
    }
    let name = delta.delta().document.clone();
    let actor = delta.delta().actor;
    let mut is_erased = false;
    if space.retention.terms.erasures.last(&name).is_some() {
        let incarnation = match unstored {
            Some(known) => Some(known.clone()),
            None => writer.incarnation(step, actor)?,
        };
        is_erased = incarnation
            .is_none_or(|incarnation| space.retention.predates_erasure(&space.charter, &name, &incarnation));
    }
    let pruned = space.retention.pruned_prefix(space.index, &space.items, &step.transaction, &delta)?;
    let Some(delta) = delta.without_first(pruned).filter(|_| !is_erased) else {
        step.count(Metric::Refused(if is_erased { "erased" } else { "pruned" }), 1);
        return Ok(Err(DeltaOutcome::AuthorsFault));
    };
    let source = Source { store: &step.transaction, space: space.index, name: &name };
    if delta.chunks()[0].dependencies.is_empty() {
        if space.retention.awaits_baseline(from, &delta) && source.has_rows(Table::Frontiers)? {
            return Ok(Err(DeltaOutcome::Waiting));
        }
        // Any other creation, as by a writer that has lost its disk, leaves the erased document without its value.
        let is_rewrite = Annotation::of(&delta.chunks()[0]).message() == Some(ERASED_MESSAGE);
        if is_rewrite {
            writer.space_mut().retention.on_rewrite(delta.author(), step.now.wall);
        }
        erase_document(writer, step, &name, if is_rewrite { IfEmpty::Replace } else { IfEmpty::Report })
            .map_err(store_error)?;
        if writer.check_quota().is_ok() {
            drop_dormant(writer, step, &name).map_err(store_error)?;
        }
    } else if space.retention.keeper.is_some()
        && space.retention.state.dormant.is_some()
        && DormantRecord::of(source.store, space.index, &name)?.is_some()
    {
        // The change may create a dormant document again on top of its deletion. The keeper must then give it a base.
        let schedule = &mut writer.space_mut().retention.schedule;
        schedule.needs_repair = true;
        schedule.wake();
    }
    Ok(Ok(delta))
}

/// Finishes this node's own erasure of a document, and drops a dormant one, so that a local write starts afresh.
pub(crate) fn prepare_write(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
) -> Result<(), Refusal> {
    let retention = &writer.space().retention;
    if retention.terms.erasures.last(name).is_some_and(|erasure| retention.state.own.contains(&erasure)) {
        erase_document(writer, step, name, IfEmpty::Report)?;
    }
    drop_dormant(writer, step, name)
}

/// Drops a dormant history beside which a hidden creation has become visible. Members that received the creation later
/// have dropped theirs, and all must judge it alike.
pub(crate) fn drop_replaced_dormant(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
) -> Result<(), Refusal> {
    let space = writer.space();
    let index = space.index;
    if space.retention.state.dormant.is_none() {
        return Ok(());
    }
    let Some(dormant) = DormantRecord::of(&step.transaction, index, name)? else { return Ok(()) };
    writer.flush(step, name)?;
    let shown = Source { store: &step.transaction, space: index, name }.shown_frontier()?;
    if shown.keys().all(|actor| dormant.tips.contains_key(actor)) {
        return Ok(());
    }
    drop_dormant(writer, step, name)
}

fn drop_dormant(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
) -> Result<(), Refusal> {
    let space = writer.space();
    if space.retention.state.dormant.is_none()
        || DormantRecord::of(&step.transaction, space.index, name)?.is_none()
    {
        return Ok(());
    }
    let rules =
        space.retention.rules(Context::of(space), step.now, writer.own_key(), None, Deleted::DropUnused);
    install_document(writer, step, name, &rules, None)?;
    let Space { retention, index, .. } = writer.space_mut();
    let generation = retention.installed.as_ref().map(|header| header.generation);
    if retention.keeper.is_some()
        && retention.state.dropped_early != generation
        && DormantRecord::of(&step.transaction, *index, name)?.is_none()
    {
        retention.state.dropped_early = generation;
        retention.save(step, *index);
    }
    Ok(())
}
