//! Recovers the edits that a fork hid, by writing them again (rule 13 of `docs/internals/charter-rules.md`).
//!
//! A change is *lost* if a fork put it in quarantine, usually because it depends on a cut change. Its re-issue repeats
//! the edit without that dependency, and names the original in its commit message. For example, this node sets `/a` on
//! top of change X, and X is then cut. The node sets `/a` again on top of X's surviving ancestors.
//!
//! A node re-issues its own edits by itself, unless the fork is its own. `readmit` re-issues anybody's.
//!
//! An edit of a list or text may refer to elements from another author's lost change. It then waits for that change's
//! re-issue: briefly if only the order of elements depends on it, and indefinitely if it removes or alters them.
//!
//! A `Fit` grades how well the lists and texts match those that the edit's author saw: they are the `Same`, lack a
//! neighbour of an insertion (`Shifted`), or lack elements that the edit removes (`Partial`).

use std::collections::BTreeSet;

use super::authorship::Authorship;
use super::replay::Replay;
use crate::base::id::{AuthorKey, ChangeHash, DocumentName};
use crate::base::planted::is_planted;
use crate::document::{Document, Fit, NotWritten, VALIDATION_VERSION, fits};
use crate::history::{DocumentHistory, StoredChange, changes_up_to, frontier};
use crate::history::{Source, seqs};
use crate::replica::authority::review::review;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::output::LogEvent;
use crate::replica::interface::refusal::Refusal;
use crate::replica::state::step::Step;
use crate::store::Table;
use crate::store::tables::{FORKED, NOT_REISSUED, QuarantineRecord, REISSUED};
use crate::view::quarantine_rows;

/// Maximum number of edits that one pass re-issues, so that a step stays short.
const PASS_CHANGES_MAX: usize = 256;

type Hashes = BTreeSet<ChangeHash>;

/// The lost changes to re-issue in one pass. They have one author, whose edits are replayed in order on one base.
struct Pass<'a> {
    /// The author's keys.
    keys: BTreeSet<AuthorKey>,
    /// The changes that an operator has readmitted, of any author. Empty for an automatic re-issue.
    readmitted: &'a Hashes,
    /// The worst fit that is written while another author's earlier edit is still lost.
    fit_max: Fit,
}

/// The result of a pass.
#[derive(Default)]
pub(super) struct Progress {
    reissued: usize,
    /// True if a later pass has more to do, even without news from other nodes.
    pub(super) has_more: bool,
}

/// Re-issues this node's own lost edits. `fit_max` is as in [`Pass`].
pub(super) fn reissue(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
    fit_max: Fit,
) -> Result<Progress, Refusal> {
    let keys = writer.space().charter.lineage(writer.own_key());
    reissue_pass(writer, step, document, &Pass { keys, readmitted: &Hashes::new(), fit_max })
}

/// Re-issues some of the `readmitted` lost changes, and at least one if any can be.
pub(in crate::replica::authority) fn reissue_readmitted(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
    readmitted: &Hashes,
) -> Result<(), Refusal> {
    let authorship = authorship(writer, step, document)?;
    let own = writer.own_key();
    let mut authors: BTreeSet<_> = readmitted.iter().filter_map(|hash| authorship.author(hash)).collect();
    // Other nodes do not trust an equivocator's re-issues of their edits, and would write them a second time.
    authors.retain(|author| *author == own || !authorship.equivocators.contains(&own));
    for fit_max in [Fit::Same, Fit::Shifted] {
        for author in &authors {
            let pass = Pass { keys: BTreeSet::from([*author]), readmitted, fit_max };
            if reissue_pass(writer, step, document, &pass)?.reissued > 0 {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn reissue_pass(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
    pass: &Pass<'_>,
) -> Result<Progress, Refusal> {
    review(writer, step, document)?;
    let index = writer.space().index;
    let mut progress = Progress::default();
    let mut rows = quarantine_rows(&step.transaction, index, document)?;
    rows.retain(|_, row| row.is_forked() && row.is_readmissible());
    let authorship = authorship(writer, step, document)?;
    let is_trusted = |hash: &ChangeHash| pass.readmitted.contains(hash) || !authorship.is_suspect(hash);
    let is_selected = |hash: &ChangeHash| {
        authorship.author(hash).is_some_and(|author| pass.keys.contains(&author))
            && (pass.readmitted.contains(hash)
                || (pass.readmitted.is_empty() && !authorship.late.contains(hash)))
    };
    let may_write = writer.check_permission(document).is_ok();
    let history = writer.history(document)?;
    let (lost, others): (Hashes, Hashes) = rows.keys().copied().partition(is_selected);
    // Re-issuing builds the whole history in the step, which delays other writes. If that is too large, the edits stay
    // in quarantine.
    if lost.is_empty() || !fits(history.shown()) || is_planted("forget-cut-edits") {
        return Ok(progress);
    }
    let tips = frontier(&step.transaction, index, document)?;
    // The origin is the document before its first stored change. It is empty unless the history was pruned.
    let origin = Source { store: &step.transaction, space: index, name: document }.origin()?;
    let changes = changes_up_to(&step.transaction, index, document, &tips, &seqs(&origin.tips()), &|hash| {
        origin.can_follow(hash)
    })?;
    let after_others = history.descendants(others.into_iter().filter(is_trusted));
    // The replay omits a field that one of these overwrote later, because that change's author writes it again.
    let overwriters: Hashes = history.excluded().difference(&lost).copied().filter(is_trusted).collect();
    let full = build(&origin, &changes, &history.ancestors(overwriters.union(&lost).copied()));
    let base = build(&origin, &changes, &base(history, (&origin, &changes), &lost, &authorship));
    let mut replay = Replay::new(full, base, &changes, &overwriters);
    let incarnation = writer.single_use_actor()?;
    let mut how = writer.space().rewrite_as(incarnation.actor(), step.now);
    for change in changes.iter().filter(|change| lost.contains(&change.chunk.hash)) {
        let hash = change.chunk.hash;
        if progress.reissued == PASS_CHANGES_MAX {
            progress.has_more = true;
            break;
        }
        let fit_max = if after_others.contains(&hash) { pass.fit_max } else { Fit::Partial };
        let history = writer.history(document)?;
        let outcome =
            (may_write && is_trusted(&hash)).then(|| replay.apply(change, history, &mut how, fit_max));
        let code = match outcome {
            Some(Ok(new_changes)) => {
                for new in new_changes {
                    writer.write_single_use(step, document, &incarnation, new.bytes)?;
                }
                progress.reissued += 1;
                REISSUED
            }
            Some(Err(NotWritten::Waits)) if fit_max == Fit::Same => {
                progress.has_more = true;
                continue;
            }
            // An earlier pass has already recorded and logged the failure.
            _ if rows.get(&hash).is_some_and(|row| row.code.as_deref() != Some(FORKED)) => continue,
            _ => NOT_REISSUED,
        };
        let row = outcome_row(&replay.describe(change), code, rows.get(&hash));
        step.transaction.put(Table::Quarantine, index.quarantined(document, hash), &row);
        if code == NOT_REISSUED {
            step.note(LogEvent::Quarantined {
                space: writer.space().id,
                document: document.clone(),
                change: hash,
                reason: row.reason,
            });
        }
    }
    Ok(progress)
}

fn authorship(
    writer: &mut impl DocumentWriter,
    step: &Step<'_>,
    document: &DocumentName,
) -> Result<Authorship, Refusal> {
    let (space, history) = writer.space_and_history(document)?;
    Ok(space.authorship(&step.transaction, document, history)?)
}

/// Returns the changes on which lost edits are replayed: their ancestors that are still in the view, plus re-issues of
/// their ancestors.
///
/// If a re-issue has itself been lost, all suspect changes are omitted. Otherwise an attacker could make this node
/// re-issue an edit indefinitely by proving ever earlier forks.
fn base(
    history: &DocumentHistory,
    (origin, changes): (&Document, &[StoredChange]),
    lost: &Hashes,
    authorship: &Authorship,
) -> Hashes {
    let mut causal_past = history.ancestors(lost.iter().copied());
    let reissues = history.reissues();
    let originals: Hashes =
        causal_past.iter().filter_map(|hash| reissues.get(hash)).flatten().copied().collect();
    causal_past.extend(originals);
    let repeats_past = |named: &[ChangeHash]| named.first().is_some_and(|first| causal_past.contains(first));
    let repeats = reissues.iter().filter(|(hash, named)| history.shows(hash) && repeats_past(named));
    let repeats = history.ancestors(repeats.map(|(hash, _)| *hash));
    let is_repeated = lost.iter().any(|hash| reissues.contains_key(hash));
    let mut base = Hashes::new();
    for StoredChange { chunk, .. } in changes {
        let is_wanted = causal_past.contains(&chunk.hash) || repeats.contains(&chunk.hash);
        let is_safe = history.shows(&chunk.hash) && !(is_repeated && authorship.is_suspect(&chunk.hash));
        if is_wanted
            && is_safe
            && chunk.dependencies.iter().all(|hash| base.contains(hash) || origin.can_follow(hash))
        {
            base.insert(chunk.hash);
        }
    }
    base
}

fn build(origin: &Document, changes: &[StoredChange], wanted: &Hashes) -> Document {
    let wanted = changes.iter().filter(|change| wanted.contains(&change.chunk.hash));
    let mut document = origin.clone();
    document.apply(&Vec::from_iter(wanted.map(|change| change.bytes.as_slice())));
    document
}

fn outcome_row(values: &str, code: &str, old: Option<&QuarantineRecord>) -> QuarantineRecord {
    let result = if code == REISSUED { "written again" } else { "not written again" };
    QuarantineRecord {
        reason: format!("cut off by a fork and {result}: {values}"),
        code: Some(code.into()),
        since: old.and_then(|old| old.since),
        rules: Some(VALIDATION_VERSION),
    }
}
