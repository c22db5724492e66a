//! Prunes or erases one document in the store, as planned by `crate::view::retention::plan`.
//!
//! It deletes the dropped changes, stores the base that replaces them, and updates the frontier and the document's
//! record. Changes that no longer apply are saved as overdue edits.
//!
//! A member that does not know yet that a document is dormant may revive it by writing on top of the deletion. A keeper
//! then repairs the baseline, by signing one with a base for that document.

use std::collections::BTreeSet;

use super::rewrites::{missed_by_last_erasure, unapplied_erasure};
use crate::base::id::{Actor, DocumentName};
use crate::base::time::WallTime;
use crate::document::Annotation;
use crate::history::{Frontier, Source};
use crate::replica::documents::loads::WriteError;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::space::Space;
use crate::replica::state::step::{Step, Touch};
use crate::store::cache::Cache;
use crate::store::retention::{DormantRecord, Kind, name_in};
use crate::store::tables::{DeltaRecord, DocumentRecord, delta_key, evicted_key, record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};
use crate::view::ERASED_MESSAGE;
use crate::view::retention::{DocumentPrune, Plan, Rules, check_rewrite};

/// The treatment of a document that has no change left.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfEmpty {
    /// Watchers learn that it is gone, unless it was already deleted.
    Report,
    /// A new first change follows in this step, or a base when a rival baseline is merged.
    Replace,
}

/// Leaves a dormant document's pruned changes out of anti-entropy.
fn withdraw(space: &mut Space, name: &DocumentName, mut frontier: Frontier, dormant: &DormantRecord) {
    frontier.retain(|actor, tip| dormant.tips.get(actor) != Some(tip));
    space.items.replace(name, &frontier);
}

pub(crate) fn withdraw_dormant(space: &mut Space, store: &dyn StoreRead) -> Result<(), StoreError> {
    Kind::Dormant.each(store, space.index, |name, row| {
        if let Some((name, dormant)) = name_in(name).zip(record(row, "dormant document").ok()) {
            withdraw(space, &name, Source { store, space: space.index, name: &name }.frontier()?, &dormant);
        }
        Ok(())
    })
}

/// Removes the dropped and the overdue changes, and replaces the base. Returns the new frontier.
fn rewrite(
    space: &mut Space,
    step: &mut Step<'_>,
    name: &DocumentName,
    prune: &DocumentPrune,
) -> Result<Frontier, StoreError> {
    let index = space.index;
    let rows = space.index.document_rows(name);
    let source = Source { store: &step.transaction, space: index, name };
    let old = source.frontier()?;
    let missed = missed_by_last_erasure(space, source, prune, step.now.wall)?;
    let mut new = prune.base.as_ref().map(|base| base.tips()).unwrap_or_default();
    // An actor keeps the changes after its last pruned one (`dropped`) and before its first overdue one
    // (`rejected`).
    let dropped = |actor: Actor| prune.dropped.get(&actor).map_or(0, |tip| tip.seq);
    for (&actor, &tip) in &old {
        let last = match prune.rejected.get(&actor).map(|first| first - 1) {
            Some(seq) => source
                .chunk(actor, seq)?
                .map(|chunk| crate::store::tables::FrontierRecord { seq, hash: chunk.hash }),
            None => Some(tip),
        };
        new.extend(last.filter(|last| last.seq > dropped(actor)).map(|last| (actor, last)));
    }
    let mut removed = Vec::new();
    let mut shortened = Vec::new();
    for actor in BTreeSet::from_iter(prune.dropped.keys().chain(prune.rejected.keys()).copied()) {
        let first_kept = dropped(actor) + 1;
        let end = prune.rejected.get(&actor).copied().unwrap_or(u64::MAX);
        walk_prefix(source.store, Table::Deltas, &index.actor_rows(name, actor), |key, row| {
            let first = delta_key(key).map_or(0, |key| key.1);
            let mut delta = record::<DeltaRecord>(row, "delta record")?;
            let (from, until) = (first.max(first_kept), (delta.last_admitted(first) + 1).min(end));
            if (from, until) != (first, delta.last_admitted(first) + 1) || from >= until {
                removed.push((Table::Deltas, key.to_vec()));
                if from < until {
                    // The signature also covers the rest of a delta.
                    delta.changes.drain(..(from - first) as usize);
                    shortened.push((
                        index.delta(name, actor, from),
                        DeltaRecord { admitted: until - from, ..delta },
                    ));
                }
            }
            Ok(())
        })?;
    }
    // A fork proof is obsolete once the point of the fork (`cut`) is pruned, or the document has no change left.
    let mut settled = Vec::new();
    walk_prefix(source.store, Table::Forks, &rows, |key, row| {
        let last = |actor| dropped(actor).max(space.retention.terms.requests.last_hidden(name, actor));
        if let Some((actor, _)) = delta_key(key).filter(|(actor, cut)| new.is_empty() || *cut <= last(*actor))
        {
            settled.push((actor, row.len() as u64));
            removed.push((Table::Forks, key.to_vec()));
        }
        Ok(())
    })?;
    let caches = Cache::ALL.map(|cache| cache.key(index, name, &[]));
    for prefix in caches.into_iter().chain((new.is_empty() || prune.is_erased).then(|| evicted_key(&rows))) {
        walk_prefix(source.store, Table::Meta, &prefix, |key, _| {
            removed.push((Table::Meta, key.to_vec()));
            Ok(())
        })?;
    }
    if DormantRecord::of(source.store, index, name) != Ok(None) {
        removed.push((Table::Meta, Kind::Dormant.of_document(index, name)));
    }

    let transaction = &mut step.transaction;
    removed
        .extend(prune.unquarantined.iter().map(|hash| (Table::Quarantine, index.quarantined(name, *hash))));
    removed.extend(old.keys().map(|actor| (Table::Frontiers, index.actor_rows(name, *actor))));
    removed.into_iter().for_each(|(table, key)| transaction.remove(table, key));
    shortened.into_iter().for_each(|(key, delta)| transaction.put(Table::Deltas, key, &delta));
    new.iter()
        .for_each(|(actor, tip)| transaction.put(Table::Frontiers, index.actor_rows(name, *actor), tip));
    match &prune.base {
        Some(base) => transaction.put(Table::Meta, Kind::Base.of_document(index, name), base),
        None => transaction.remove(Table::Meta, Kind::Base.of_document(index, name)),
    }
    for (actor, bytes) in settled {
        space.forks.remove_cut(name, actor);
        space.proof_bytes = space.proof_bytes.saturating_sub(bytes);
    }
    space.items.replace(name, &new);
    // An actor's next change must depend on its last one.
    space.own.take_if(|own| old.get(&own.incarnation.actor()) != new.get(&own.incarnation.actor()));
    space.retention.overdue.add(step, index, name, &prune.overdue);
    space.retention.overdue.add(step, index, name, missed.as_slice());
    if !prune.overdue.is_empty() || missed.is_some() {
        space.retention.schedule.wake();
    }
    Ok(new)
}

/// Replaces or removes a document's record without an entry in the change feed.
fn amend_record(
    space: &mut Space,
    step: &mut Step<'_>,
    name: &DocumentName,
    old: &DocumentRecord,
    new: Option<DocumentRecord>,
) {
    space.replace_record(step, name, Some(old), new.as_ref());
    if new.is_none() {
        step.transaction.remove(Table::Changed, space.index.changed(old.commit, name));
    }
}

/// Records that the change feed lacks a deletion of this commit.
fn raise_feed_start(space: &Space, step: &mut Step<'_>, commit: u64) -> Result<(), StoreError> {
    if Kind::FeedStart.read(&step.transaction, space.index, &[])?.is_none_or(|start: u64| start < commit) {
        step.transaction.put(Table::Meta, Kind::FeedStart.key(space.index, &[]), &commit);
    }
    Ok(())
}

/// Installs a baseline in one document. The plan is made again if it is absent or the document has changed.
pub(super) fn install_document(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
    rules: &Rules,
    plan: Option<Plan>,
) -> Result<(), Refusal> {
    writer.flush(step, name)?;
    let space = writer.space_mut();
    if !rules.baseline.manifest.contains_key(name)
        && unapplied_erasure(space, &step.transaction, name)?.is_some()
    {
        // The erasure drops this history once the present value has arrived. It leaves a later history alone.
        return Ok(());
    }
    let source = Source { store: &step.transaction, space: space.index, name };
    let plan = match plan {
        Some(plan) if plan.is_current(source, rules)? => Some(plan),
        _ => rules.install(source)?,
    };
    match plan {
        Some(Plan::Prune(prune)) => apply_prune(writer, step, name, &prune, IfEmpty::Report)?,
        Some(Plan::Dormant { record, is_revived }) => {
            // A repair that failed must not start another.
            space.retention.schedule.needs_repair |=
                is_revived && DormantRecord::of(source.store, space.index, name)?.is_none();
            withdraw(space, name, source.frontier()?, &record);
            step.transaction.put(Table::Meta, Kind::Dormant.of_document(space.index, name), &record);
        }
        None => {}
    }
    Ok(())
}

/// Drops the planned history, and writes the plan's value again if it has one.
pub(super) fn apply_prune(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
    prune: &DocumentPrune,
    if_empty: IfEmpty,
) -> Result<(), Refusal> {
    let Some(value) = &prune.value else { return drop_history(writer, step, name, prune, if_empty) };
    writer.check_permission(name)?;
    check_rewrite(value.clone(), step.now.wall).map_err(Refusal::Edit)?;
    drop_history(writer, step, name, prune, IfEmpty::Replace)?;
    let annotation = Annotation::default().with_message(ERASED_MESSAGE).unwrap_or_default();
    let written = writer.rewrite(step, name, value.clone(), &annotation);
    if let Err(error) = written.map_err(WriteError::into_refusal) {
        // Committing now would lose the value.
        step.abort = Some(error);
    }
    Ok(())
}

fn drop_history(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
    prune: &DocumentPrune,
    if_empty: IfEmpty,
) -> Result<(), Refusal> {
    let space = writer.space_mut();
    let old = Source { store: &step.transaction, space: space.index, name }.record()?;
    let frontier = rewrite(space, step, name, prune)?;
    writer.invalidate(name);
    let space = writer.space_mut();
    match (old, prune.base.as_ref().zip(prune.removed)) {
        (Some(old), _) if frontier.is_empty() => {
            space.review.findings.forget(name);
            step.unreviewed.remove(&(space.id, name.clone()));
            if if_empty == IfEmpty::Report {
                raise_feed_start(space, step, if old.deleted { old.commit } else { step.commit })?;
            }
            match old.deleted || if_empty == IfEmpty::Replace {
                true => amend_record(space, step, name, &old, None),
                false => writer.put_record(step, name, None)?,
            }
        }
        (None, _) if frontier.is_empty() => {}
        // The heads are unchanged, so the record is updated without loading the history. `removed` holds the number and
        // the size of the dropped changes, and the new base counts as one change.
        (Some(old @ DocumentRecord { bytes: Some(bytes), pending: None, .. }), Some((base, removed))) => {
            let changes = (old.changes + 1).saturating_sub(removed.0);
            let bytes = Some((bytes + base.held.bytes).saturating_sub(removed.1));
            amend_record(space, step, name, &old, Some(DocumentRecord { changes, bytes, ..old.clone() }));
            if space.review.findings.has(name) {
                space.mark_for_review(step, name);
            }
        }
        (old, _) => record_pruned(writer, step, name, old, prune)?,
    }
    Ok(writer.store_value_later(step, name)?)
}

/// Derives a pruned document's record from its history. Watchers are told only if its heads changed.
fn record_pruned(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    name: &DocumentName,
    old: Option<DocumentRecord>,
    prune: &DocumentPrune,
) -> Result<(), Refusal> {
    // The old record describes a history that is gone, and would mislead the load.
    if let Some(old) = &old {
        amend_record(writer.space_mut(), step, name, old, Some(DocumentRecord { changes: 0, ..old.clone() }));
    }
    writer.load_history(step, name)?;
    let history = writer.history(name)?;
    match old.filter(|old| old.heads == history.view_heads()) {
        Some(old) => {
            let changes = history.changes();
            let bytes = Some(history.change_bytes());
            let pending = history.pending_bytes();
            let old = DocumentRecord { changes: 0, ..old };
            amend_record(
                writer.space_mut(),
                step,
                name,
                &old,
                Some(DocumentRecord { changes, bytes, pending, ..old.clone() }),
            );
        }
        None => {
            let last = prune.base.as_ref().and_then(|base| {
                let author = base.last_author()?;
                Some(Touch { author, time: WallTime(base.time_seconds.saturating_mul(1_000)) })
            });
            let touch = last.map_or_else(|| writer.last_touch(step, name), Ok)?;
            writer.write_record(step, name, touch)?;
        }
    }
    writer.space().mark_for_review(step, name);
    Ok(())
}
