//! The `readmit` command: restores valid changes that a revocation or a fork hides.
//!
//! A late change is shown again once a visible change depends on it, so this node *endorses* it with an empty change
//! that does. A change that a fork cut off cannot return, so its edit is written again as a new change. So is an
//! overdue edit.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

use automerge::{ActorId, Change, ExpandedChange};

use crate::base::id::{ChangeHash, DocumentName};
use crate::document::OnClash;
use crate::history::chunk::DELETION_MESSAGE;
use crate::replica::authority::forks::reissue_readmitted;
use crate::replica::authority::review::review;
use crate::replica::documents::writer::DocumentWriter;
use crate::replica::interface::refusal::Refusal;
use crate::replica::retention::readmit_overdue;
use crate::replica::state::step::Step;
use crate::store::tables::QuarantineRecord;
use crate::view::quarantine_rows;

pub(crate) fn readmit(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
    change: ChangeHash,
) -> Result<(), Refusal> {
    if readmit_overdue(writer, step, document, &BTreeSet::from([change]), OnClash::Refuse)? {
        return Ok(());
    }
    if !readmissible(writer, step, document)?.contains_key(&change) {
        return Err(Refusal::NotAllowed { action: "readmit a change that no removal or fork hides" });
    }
    let changes = writer.history(document)?.ancestors([change]);
    readmit_all(writer, step, document, &changes)
}

pub(crate) fn readmit_all(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
    changes: &BTreeSet<ChangeHash>,
) -> Result<(), Refusal> {
    readmit_overdue(writer, step, document, changes, OnClash::Refuse)?;
    let rows = readmissible(writer, step, document)?;
    let hidden = changes.iter().copied().filter(|change| rows.contains_key(change));
    let (cut, late): (BTreeSet<_>, BTreeSet<_>) = hidden.partition(|change| rows[change].is_forked());
    if late.is_empty() && !cut.is_empty() {
        return reissue_readmitted(writer, step, document, &cut);
    }
    for head in writer.history(document)?.heads_of(&late) {
        endorse(writer, step, document, head)?;
    }
    // The review makes the changes overdue that build on the new value of a cancelled erasure.
    review(writer, step, document)?;
    readmit_overdue(writer, step, document, &late, OnClash::Refuse)?;
    Ok(())
}

/// Checks that this node may write a document, reviews it and returns the rows of its hidden changes.
fn readmissible(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
) -> Result<BTreeMap<ChangeHash, QuarantineRecord>, Refusal> {
    writer.check_permission(document)?;
    writer.check_quota()?;
    review(writer, step, document)?;
    let mut rows = quarantine_rows(&step.transaction, writer.space().index, document)?;
    rows.retain(|_, row| row.is_readmissible());
    Ok(rows)
}

fn endorse(
    writer: &mut impl DocumentWriter,
    step: &mut Step<'_>,
    document: &DocumentName,
    change: ChangeHash,
) -> Result<(), Refusal> {
    let (max_op, deletes) = writer.history(document)?.end_of(&change).ok_or(Refusal::Internal)?;
    let incarnation = writer.single_use_actor()?;
    let endorsement = Change::from(ExpandedChange {
        operations: Vec::new(),
        actor_id: ActorId::from(incarnation.actor().0),
        hash: None,
        seq: 1,
        start_op: NonZeroU64::MIN.saturating_add(max_op),
        time: step.now.wall.0.div_euclid(1_000),
        // Any other change on top of a deletion would revive the document.
        message: deletes.then(|| DELETION_MESSAGE.to_owned()),
        deps: vec![automerge::ChangeHash(change.0)],
        extra_bytes: Vec::new(),
        author: None,
    });
    writer.write_single_use(step, document, &incarnation, endorsement.raw_bytes().to_vec())
}
