//! Readmission of changes that a removal or a fork hides, and the single-use actors that readmission and fork recovery
//! write with.
//!
//! To readmit a late change, this node *endorses* it: it writes an empty change that depends on it. A review keeps
//! every late change that a change in the view depends on. A cut change cannot return, so its edit is re-issued.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

use automerge::{ActorId, Change, ExpandedChange};

use crate::chunk::DELETION_MESSAGE;
use crate::delta::VerifiedDelta;
use crate::gossip::ScreenedDelta;
use crate::id::{ChangeHash, DocumentName, SpaceId};
use crate::incarnation::VerifiedIncarnation;
use crate::replica::authority::review::quarantine_rows;
use crate::replica::core::Core;
use crate::replica::documents::receive::DeltaOutcome;
use crate::replica::effect::Refusal;
use crate::replica::step::Step;
use crate::store::tables::QuarantineRecord;

impl Core {
    pub(crate) fn readmit(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
        change: ChangeHash,
    ) -> Result<(), Refusal> {
        if self.readmit_overdue(step, id, document, &BTreeSet::from([change]))? {
            return Ok(());
        }
        if !self.readmissible(step, id, document)?.contains_key(&change) {
            return Err(Refusal::NotAllowed { action: "readmit a change that no removal or fork hides" });
        }
        let changes = self.loaded_history(id, document)?.ancestors([change]);
        self.readmit_all(step, id, document, &changes)
    }

    pub(crate) fn readmit_all(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
        changes: &BTreeSet<ChangeHash>,
    ) -> Result<(), Refusal> {
        self.readmit_overdue(step, id, document, changes)?;
        let rows = self.readmissible(step, id, document)?;
        let hidden = changes.iter().copied().filter(|change| rows.contains_key(change));
        let (cut, late): (BTreeSet<_>, BTreeSet<_>) = hidden.partition(|change| rows[change].is_forked());
        if late.is_empty() && !cut.is_empty() {
            return self.reissue_readmitted(step, id, document, &cut);
        }
        for head in self.loaded_history(id, document)?.heads_of(&late) {
            self.endorse(step, id, document, head)?;
        }
        Ok(())
    }

    /// Checks that this node may write a document, reviews it and returns the rows of its hidden changes.
    fn readmissible(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
    ) -> Result<BTreeMap<ChangeHash, QuarantineRecord>, Refusal> {
        self.check_write_permission(id, document)?;
        self.quota_refusal(id).map_or(Ok(()), Err)?;
        self.review(step, id, document)?;
        let mut rows = quarantine_rows(&step.transaction, self.space(id)?.index, document)?;
        rows.retain(|_, row| row.is_readmissible());
        Ok(rows)
    }

    fn endorse(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: &DocumentName,
        change: ChangeHash,
    ) -> Result<(), Refusal> {
        let (max_op, deletes) =
            self.loaded_history(id, document)?.end_of(&change).ok_or(Refusal::Internal)?;
        let incarnation = self.single_use_actor(id)?;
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
        self.write_single_use(step, document.clone(), &incarnation, endorsement.raw_bytes().to_vec())
    }

    /// Creates an actor for changes that build on only part of the view. The regular actor's changes must build on all
    /// of it.
    pub(crate) fn single_use_actor(&mut self, id: SpaceId) -> Result<VerifiedIncarnation, Refusal> {
        let tips = self.space(id)?.charter.tips_for(self.identity.key());
        Ok(VerifiedIncarnation::sign(&self.identity, id, (self.nonces)(), tips))
    }

    /// Signs a change by a single-use actor, admits it like a remote change and publishes it.
    pub(crate) fn write_single_use(
        &mut self,
        step: &mut Step<'_>,
        document: DocumentName,
        incarnation: &VerifiedIncarnation,
        change: Vec<u8>,
    ) -> Result<(), Refusal> {
        let (id, actor) = (incarnation.space(), incarnation.actor());
        let delta = VerifiedDelta::sign(&self.identity, id, document, actor, vec![change]);
        let delta = delta.map_err(|_| Refusal::Internal)?;
        let screened = ScreenedDelta::Verified(delta.clone(), Some(incarnation.clone()));
        if self.receive_delta(step, id, self.identity.key(), screened)? != DeltaOutcome::Whole {
            return Err(Refusal::Internal);
        }
        self.space(id)?.publish(step, &delta, Some(incarnation.certificate().clone()));
        Ok(())
    }
}
