//! Document review: quarantines or restores a document's changes according to the proven forks and the removals.
//!
//! A removal accepts the changes that its issuer had seen, up to each actor's cutoff. A late change stays in history
//! and is replicated like any other, because a member may turn out to have built on it. A review only adds or removes
//! its quarantine row.
//!
//! For example, with a cutoff of 5, changes 6 and 7 are quarantined. If a member's change that depends on 6 then
//! arrives, 6 returns to the view and 7 stays in quarantine.
//!
//! A document is reviewed before this node writes to it (invariant 15), at the end of a step that admitted a late
//! change, and by the `sweep` after the space's removals change.

mod evaluate;
mod findings;
pub(crate) mod state;
mod sweep;

use std::collections::BTreeMap;

use self::evaluate::Exclusions;
use crate::base::id::{ChangeHash, DocumentName, StatementId};
use crate::document::VALIDATION_VERSION;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::output::{LogEvent, Metric};
use crate::replica::interface::refusal::{Refusal, store_error};
use crate::replica::maintenance::background::run_page;
use crate::replica::retention::{drop_cancelled_rewrites, drop_replaced_dormant};
use crate::replica::state::space::Space;
use crate::replica::state::step::Step;
use crate::store::tables::{FORKED, QuarantineRecord, REISSUED, REVOKED};
use crate::store::{StoreError, Table};
use crate::view::quarantine_rows;

/// Maximum number of quarantined changes logged per review of a document. `starling quarantine` lists them all.
const LOGGED_MAX: usize = 8;

/// Maximum number of documents that a sweep reviews per step. Each may need its history loaded and verified.
const PAGE_DOCUMENTS: usize = 64;
/// A sweep starts no further review in a step once it has covered this many changes.
const PAGE_CHANGES: u64 = 2_000;

/// The reason a valid change is excluded from the view.
#[derive(Clone, Copy)]
pub(crate) enum Exclusion {
    /// This removal does not accept the change, and no change in the view depends on it.
    Revoked(StatementId),
    /// The change is on a cut branch or depends on one.
    Forked,
    /// Like `Forked`, and its edit has been written again.
    Reissued,
}

impl Exclusion {
    fn row(self) -> QuarantineRecord {
        let (code, reason) = match self {
            Self::Forked => {
                (FORKED, "it lies on a forked branch, or depends on a change that does".to_owned())
            }
            Self::Reissued => (REISSUED, "cut off by a fork and written again".to_owned()),
            Self::Revoked(removal) => {
                (REVOKED, format!("statement {removal:.12} ended its author's right and did not accept it"))
            }
        };
        QuarantineRecord { reason, code: Some(code.into()), since: None, rules: Some(VALIDATION_VERSION) }
    }
}

impl Space {
    /// Marks a document for review at the end of this step, if the space has removals or the document has a fork.
    pub(crate) fn mark_for_review(&self, step: &mut Step<'_>, document: &DocumentName) {
        if self.may_hide_changes(document) {
            step.unreviewed.insert((self.id, document.clone()));
        }
    }

    /// Like [`Self::mark_for_review`], but leaves the review to the sweep.
    pub(crate) fn queue_for_review(&mut self, document: &DocumentName) {
        if self.may_hide_changes(document) {
            self.review.queue.insert(document.clone());
        }
    }

    fn may_hide_changes(&self, document: &DocumentName) -> bool {
        // Findings outlast a proof that was pruned or set aside, until a review clears them.
        self.charter.revision() > 0 || self.forks.affects(document) || self.review.findings.has(document)
    }
}

/// Reviews a document if it is marked or a sweep is pending.
pub(crate) fn review_if_due(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
) -> Result<(), Refusal> {
    let id = writer.space().id;
    let is_marked = !step.unreviewed.is_empty() && step.unreviewed.remove(&(id, document.clone()));
    if is_marked || writer.space().review.wakeup(step.now.monotonic).is_some() {
        review(writer, step, document).inspect_err(|_| {
            step.unreviewed.extend(is_marked.then(|| (id, document.clone())));
        })?;
    }
    Ok(())
}

/// Continues a space's sweep by one page. After a store error, the sweep is retried later.
pub(crate) fn sweep_page(writer: &mut impl DocumentWriter, step: &mut Step<'_>) {
    let space = writer.space_mut();
    let scanned = if space.review.queue.is_empty() {
        space.scan(&step.transaction, step.now.monotonic)
    } else {
        Ok(())
    };
    if let Err(error) = scanned.and(review_queued(writer, step)) {
        step.note(LogEvent::StoreFault { error });
        writer.space_mut().review.retry_later(step.now.monotonic);
    }
}

fn review_queued(writer: &mut impl DocumentWriter, step: &mut Step<'_>) -> Result<(), StoreError> {
    let mut changes = 0;
    let page = Vec::from_iter(writer.space().review.queue.iter().take(PAGE_DOCUMENTS).cloned());
    let has_skipped = run_page(step, "review", page, |step, document| {
        if changes >= PAGE_CHANGES {
            return Ok(());
        }
        writer.space_mut().review.queue.remove(document);
        if !writer.has_history(step, document)? {
            // The document is queued again once it has loaded.
            return Ok(());
        }
        review(writer, step, document).map_err(store_error)?;
        let space = writer.space_mut();
        if space.forks.affects(document) {
            // A restart may have interrupted its recovery, or a new pin may require the other branch.
            space.forks.schedule_recovery(step.now.monotonic, document, []);
        }
        changes += writer.history(document).map_or(0, |history| history.changes());
        Ok(())
    })?;
    if has_skipped {
        writer.space_mut().review.retry_later(step.now.monotonic);
    }
    Ok(())
}

pub(crate) fn review(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
) -> Result<(), Refusal> {
    writer.load_for_review(step, document)?;
    let is_forked = writer.space().forks.affects(document);
    if is_forked {
        // Store pending local changes first: items must not get ahead of the store.
        writer.sign_pending(step, document)?;
    }
    let own = writer.own_key();
    let (space, history) = writer.space_and_history(document)?;
    let Exclusions { excluded, withheld, losers } =
        space.evaluate(&step.transaction, document, history, own)?;
    if is_forked {
        // Nodes hold different branches, so their items can match only without the cut changes.
        space.items.replace(document, &history.tips_without(&withheld));
        if !losers.is_empty() || excluded.keys().any(|hash| history.shows(hash)) {
            space.forks.schedule_recovery(step.now.monotonic, document, losers);
        }
    }
    if !(excluded.is_empty() && history.excluded().is_empty()) {
        exclude(writer, step, document, &excluded)?;
    }
    let (space, history) = writer.space_and_history(document)?;
    space.record_findings(&step.transaction, document, history, &excluded, &withheld)?;
    drop_replaced_dormant(writer, step, document)?;
    drop_cancelled_rewrites(writer, step, document)
}

/// Sets the quarantine to `excluded`, the invalid changes and the descendants of both.
fn exclude(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
    excluded: &BTreeMap<ChangeHash, Exclusion>,
) -> Result<(), Refusal> {
    let Space { id, index, .. } = *writer.space();
    let mut rows = quarantine_rows(&step.transaction, index, document)?;
    // A row without a code only depends on a quarantined change. An overruled one is due to a fork or a removal.
    let is_invalid = |row: &QuarantineRecord| row.code.is_some() && !row.is_overruled();
    let invalid = rows.iter().filter(|(_, row)| is_invalid(row)).map(|(hash, _)| hash);
    let history = writer.history(document)?;
    history.exclude_only(invalid.chain(excluded.keys()).copied());
    let is_changed = !rows.keys().eq(history.excluded());
    let mut logged = 0;
    for &change in history.excluded() {
        let old = rows.remove(&change);
        let mut row =
            excluded.get(&change).map_or_else(|| QuarantineRecord::of_descendant(None), |why| why.row());
        row.since = old.as_ref().map_or(Some(step.now.wall), |old| old.since);
        // Keep a row that records a validation failure or the outcome of a re-issue.
        let stays = |old: &QuarantineRecord| {
            let is_newly_reissued = old.is_readmissible() && !row.is_readmissible();
            is_invalid(old) || *old == row || (old.is_forked() && row.is_forked() && !is_newly_reissued)
        };
        if !old.as_ref().is_some_and(stays) {
            step.transaction.put(Table::Quarantine, index.quarantined(document, change), &row);
        }
        if old.is_none() {
            step.count(Metric::Quarantined, 1);
            logged += 1;
        }
        if old.is_none() && logged <= LOGGED_MAX {
            step.note(LogEvent::Quarantined {
                space: id,
                document: document.clone(),
                change,
                reason: row.reason,
            });
        }
    }
    for returned in rows.into_keys() {
        step.transaction.remove(Table::Quarantine, index.quarantined(document, returned));
        writer.validate_later(step, document);
    }
    if is_changed { writer.view_changed(step, document) } else { Ok(()) }
}
