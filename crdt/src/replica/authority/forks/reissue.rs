//! Re-issues this node's edits that another author's fork cut off (rule 13 of `docs/charter-rules.md`).
//!
//! A local change is *lost* if a fork put it in quarantine, usually because it depends on a cut change. A *re-issue* is
//! a new change that repeats the edit without that dependency, and names the original in its commit message. For
//! example, this node sets `/a` on top of change X, and X is then cut. The node sets `/a` again on top of X's surviving
//! ancestors.
//!
//! Each lost change is handled once. Its quarantine row records the outcome and the values it wrote.

use std::collections::{BTreeMap, BTreeSet};

use super::replay::{self, LostChange};
use crate::document::{Commit, Document, RULES, fits};
use crate::history::{DocumentHistory, StoredChange, changes_up_to, frontier};
use crate::id::{ChangeHash, DocumentName, SpaceId};
use crate::planted::is_planted;
use crate::replica::authority::review::quarantine_rows;
use crate::replica::core::Core;
use crate::replica::effect::{Note, Refusal};
use crate::replica::step::Step;
use crate::store::Table;
use crate::store::tables::{FORKED, NOT_REISSUED, QuarantineRecord, REISSUED};

type Hashes = BTreeSet<ChangeHash>;

/// A document's changes, classified by author.
#[derive(Default)]
struct Authorship {
    /// Changes by this node's key or its predecessors that no removal excludes.
    own: Hashes,
    /// Changes by authors with a proven fork in the document, and changes past a removal's cutoff.
    suspect: Hashes,
}

impl Core {
    pub(super) fn reissue(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
    ) -> Result<(), Refusal> {
        self.review(step, id, document)?;
        let index = self.space(id)?.index;
        let rows = quarantine_rows(&step.transaction, index, document)?;
        let Authorship { own, suspect } = self.authorship(step, id, document)?;
        let is_lost =
            |hash: &ChangeHash| rows.get(hash).is_some_and(|row| row.code.as_deref() == Some(FORKED));
        let lost: Hashes = own.iter().copied().filter(is_lost).collect();
        // Re-issuing builds the whole history. If that is too large, the edits stay in quarantine.
        if lost.is_empty()
            || !fits(self.loaded_history(id, document)?.shown())
            || is_planted("forget-cut-edits")
        {
            return Ok(());
        }
        let tips = frontier(&step.transaction, index, document)?;
        let changes = changes_up_to(&step.transaction, index, document, &tips, &BTreeMap::new(), &|_| false)?;
        let may_write = self.check_write_permission(id, document).is_ok();
        let incarnation = self.single_use_actor(id)?;
        let history = self.loaded_history(id, document)?;
        // A node restored from a backup may find re-issues that it wrote after the backup was taken.
        let reissues = history.reissues().iter().filter(|(reissue, _)| own.contains(*reissue));
        let already_reissued: Hashes = reissues.flat_map(|(_, originals)| originals).copied().collect();
        let honest: Hashes = history.excluded().difference(&suspect).chain(&lost).copied().collect();
        let edits = replay::lost_edits(
            &build(&changes, &history.ancestors(honest.iter().copied())),
            history,
            &changes,
            &honest,
            &lost,
        );
        let mut base = build(&changes, &base(history, &changes, &lost, &suspect));
        let commit = Commit {
            actor: incarnation.actor(),
            time_seconds: step.now.wall.0.div_euclid(1_000),
            message: None,
        };
        for edit in edits {
            let (change, mut new_changes) = (edit.hash, Vec::new());
            let is_reissued = already_reissued.contains(&change)
                || (may_write
                    && !suspect.contains(&change)
                    && edit.replay(&mut base, commit, &mut new_changes).is_some());
            for change in new_changes {
                self.write_single_use(step, document.clone(), &incarnation, change)?;
            }
            let row = outcome(&edit, if is_reissued { REISSUED } else { NOT_REISSUED }, rows.get(&change));
            step.transaction.put(Table::Quarantine, index.quarantined(document, change), &row);
            if !is_reissued {
                step.note(Note::Quarantined {
                    space: id,
                    document: document.clone(),
                    change,
                    reason: row.reason,
                });
            }
        }
        Ok(())
    }

    fn authorship(
        &mut self,
        step: &Step<'_>,
        id: SpaceId,
        document: &DocumentName,
    ) -> Result<Authorship, Refusal> {
        let space = self.spaces.get_mut(&id).ok_or(Refusal::UnknownSpace(id))?;
        let history = self.documents.history(&(space.index, document.clone())).ok_or(Refusal::Internal)?;
        let (keys, suspects) =
            (space.charter.lineage(self.identity.key()), space.equivocators(&step.transaction, document)?);
        let mut found = Authorship::default();
        for (actor, last) in history.actors() {
            let author = space.author(&step.transaction, actor)?;
            let accepted_seq =
                space.cutoff(&step.transaction, document, actor)?.map_or(last, |cutoff| cutoff.seq.min(last));
            found.suspect.extend(
                history.chain_after(actor, if suspects.contains(&author) { 0 } else { accepted_seq }),
            );
            if keys.contains(&author) {
                found.own.extend(history.chain_after(actor, 0).zip(0..accepted_seq).map(|(hash, _)| hash));
            }
        }
        Ok(found)
    }
}

/// Returns the changes on which lost edits are replayed: their ancestors that are still in the view, plus re-issues of
/// their ancestors.
///
/// If a re-issue has itself been lost, all `suspect` changes are omitted. Otherwise an attacker could make this node
/// re-issue an edit indefinitely by proving ever earlier forks.
fn base(history: &DocumentHistory, changes: &[StoredChange], lost: &Hashes, suspect: &Hashes) -> Hashes {
    let (mut causal_past, reissues) = (history.ancestors(lost.iter().copied()), history.reissues());
    let originals: Hashes =
        causal_past.iter().filter_map(|hash| reissues.get(hash)).flatten().copied().collect();
    causal_past.extend(originals);
    let is_repeated = lost.iter().any(|hash| reissues.contains_key(hash));
    let mut base = Hashes::new();
    for StoredChange { chunk, .. } in changes {
        let is_in_causal_past = causal_past.contains(&chunk.hash)
            || reissues
                .get(&chunk.hash)
                .and_then(|named| named.first())
                .is_some_and(|first| causal_past.contains(first));
        let is_safe = history.shows(&chunk.hash) && !(is_repeated && suspect.contains(&chunk.hash));
        if is_in_causal_past && is_safe && chunk.dependencies.iter().all(|hash| base.contains(hash)) {
            base.insert(chunk.hash);
        }
    }
    base
}

fn build(changes: &[StoredChange], wanted: &Hashes) -> Document {
    let wanted = changes.iter().filter(|change| wanted.contains(&change.chunk.hash));
    let mut document = Document::new();
    document.apply(&Vec::from_iter(wanted.map(|change| change.bytes.as_slice())));
    document
}

fn outcome(edit: &LostChange, code: &str, old: Option<&QuarantineRecord>) -> QuarantineRecord {
    let result = if code == REISSUED { "written again" } else { "not written again" };
    QuarantineRecord {
        reason: format!("cut off by a fork and {result}: {}", edit.values),
        code: Some(code.into()),
        since: old.and_then(|old| old.since),
        rules: Some(RULES),
    }
}
