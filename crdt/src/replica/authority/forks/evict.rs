//! Deletes the losing branch of a fork from the store, so that the winning branch can be fetched.
//!
//! A history holds only one branch per actor. Both are normally hidden from the cut on, but a revocation can pin one of
//! them. A node that holds the other must drop it first.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::{Actor, ChangeHash, DocumentName};
use crate::history::{Source, seqs};
use crate::history::{chunks_up_to, frontier};
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::Table;
use crate::store::tables::{
    DeltaRecord, EvictedRecord, NOT_REISSUED, delta_key, evicted_key, record, walk_prefix,
};
use crate::view::quarantine_rows;

/// Drops the cut changes of `losers` and their descendants. All of them are already quarantined. This node's own
/// edits among them have been re-issued, or remain listed in the quarantine.
pub(super) fn evict(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
    losers: &BTreeSet<Actor>,
) -> Result<(), Refusal> {
    let (space, history) = writer.space_and_history(document)?;
    let Space { id, index, .. } = *space;
    // The pinned change may have arrived since recovery was scheduled.
    let has_lost = |actor| {
        losers.contains(&actor) && space.pin(document, actor).is_some_and(|pin| !pin.is_in(history, actor))
    };
    let cuts = space.forks.cuts(document).into_iter().filter(|(actor, _)| has_lost(*actor));
    let dropped = history.descendants(cuts.flat_map(|(actor, cut)| history.chain_after(actor, cut - 1)));
    if dropped.is_empty() {
        return Ok(());
    }
    let tips = history.tips_without(&dropped);
    let actors = Vec::from_iter(history.actors());
    let mut shortened = BTreeMap::new();
    walk_prefix(&step.transaction, Table::Deltas, &index.document_rows(document), |key, row| {
        let Some((actor, first_seq)) = delta_key(key) else { return Ok(()) };
        let delta: DeltaRecord = record(row, "delta record")?;
        let admitted = (tips.get(&actor).map_or(0, |tip| tip.seq) + 1).saturating_sub(first_seq);
        if admitted < delta.admitted {
            // A delta that straddles the cut keeps its later changes, which its signature covers.
            shortened.insert(key.to_vec(), (admitted > 0).then_some(DeltaRecord { admitted, ..delta }));
        }
        Ok(())
    })?;
    let touch = writer.last_touch(step, document)?;
    keep_lost_edits(step, writer.space(), document, &dropped)?;
    for (key, delta) in shortened {
        match delta {
            Some(delta) => step.transaction.put(Table::Deltas, key, &delta),
            None => step.transaction.remove(Table::Deltas, key),
        }
    }
    for (actor, _) in actors {
        match tips.get(&actor) {
            Some(tip) => step.transaction.put(Table::Frontiers, index.actor_rows(document, actor), tip),
            None => step.transaction.remove(Table::Frontiers, index.actor_rows(document, actor)),
        }
    }
    dropped
        .iter()
        .for_each(|hash| step.transaction.remove(Table::Quarantine, index.quarantined(document, *hash)));
    writer.invalidate(document);
    writer.space().mark_for_review(step, document);
    if tips.is_empty() {
        step.touched.remove(&(id, document.clone()));
        return writer.put_record(step, document, None);
    }
    step.touch(id, document, touch);
    Ok(())
}

/// Stores the values of this node's edits in `dropped` that could not be re-issued.
fn keep_lost_edits(
    step: &mut Step<'_>,
    space: &Space,
    document: &DocumentName,
    dropped: &BTreeSet<ChangeHash>,
) -> Result<(), Refusal> {
    let index = space.index;
    let mut rows = quarantine_rows(&step.transaction, index, document)?;
    rows.retain(|hash, row| dropped.contains(hash) && row.code.as_deref() == Some(NOT_REISSUED));
    if rows.is_empty() {
        return Ok(());
    }
    let tips = frontier(&step.transaction, index, document)?;
    let pruned = seqs(&Source { store: &step.transaction, space: index, name: document }.pruned()?);
    for chunk in chunks_up_to(&step.transaction, index, document, &tips, &pruned, &|_| true)? {
        let Some(row) = rows.remove(&chunk.hash) else { continue };
        let author = space.author(&step.transaction, chunk.actor)?;
        let edit = EvictedRecord {
            change: chunk.hash,
            row,
            author,
            actor: chunk.actor,
            seq: chunk.seq,
            time_seconds: chunk.time,
        };
        step.transaction.put(Table::Meta, evicted_key(&index.quarantined(document, chunk.hash)), &edit);
    }
    Ok(())
}
