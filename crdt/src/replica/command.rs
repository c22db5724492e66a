//! Local requests about one space, added since 0.1.

use std::num::NonZeroU64;

use automerge::{ActorId, Change, ExpandedChange};

use super::core::Core;
use super::effect::{Effect, MemberReport, Refusal, Reply};
use super::step::Step;
use crate::charter::{Draft, Inserted, IssueError, VerifiedStatement, VoidReason};
use crate::chunk::DELETION_MESSAGE;
use crate::delta::VerifiedDelta;
use crate::entry::Put;
use crate::gossip::{Frame, ScreenedDelta};
use crate::id::{ChangeHash, DocumentName, SpaceId};
use crate::incarnation::VerifiedIncarnation;
use crate::store::tables::{QuarantineRecord, REVOKED, record};
use crate::store::{StoreRead, Table};

/// A local request about one space. The reply is [`Reply::Done`] unless stated.
#[derive(Debug)]
#[non_exhaustive]
pub enum Command {
    /// Adds signed statements, in causal order, and publishes them. Stops at the first that is refused.
    Submit(Vec<VerifiedStatement>),
    /// Signs drafts with this node's key and submits them.
    Issue(Vec<Draft>),
    /// Restores a change that a removal excluded, with its dependencies, by writing an empty change on top.
    Readmit {
        /// The document.
        document: DocumentName,
        /// The quarantined change.
        change: ChangeHash,
    },
    /// Lists the removed keys, as [`Reply::Members`].
    FormerMembers,
    /// Creates, refreshes or removes this node's expiring entry.
    PutEntry(Put),
}

impl Core {
    pub(super) fn command(
        &mut self,
        step: &mut Step<'_>,
        space: SpaceId,
        command: Command,
    ) -> Result<Reply, Refusal> {
        match command {
            Command::Submit(statements) => self.submit(step, space, statements)?,
            Command::Issue(drafts) => {
                let signed: Result<_, _> =
                    drafts.into_iter().map(|draft| draft.sign(&self.identity)).collect();
                self.submit(step, space, signed.map_err(IssueError::from)?)?;
            }
            Command::Readmit { document, change } => self.readmit(step, space, document, change)?,
            Command::PutEntry(put) => self.put_entry(step, space, put)?,
            Command::FormerMembers => return self.former_members(space).map(Reply::Members),
        }
        Ok(Reply::Done)
    }

    pub(super) fn submit(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        statements: Vec<VerifiedStatement>,
    ) -> Result<(), Refusal> {
        // A removal rotates the key, and its receivers still have the one from before.
        let (topic, key) = self.space(id).map(|space| (space.topic, space.key.clone()))?;
        for statement in statements {
            let charter = &self.space(id)?.charter;
            if statement.space != id {
                return Err(IssueError::Void(VoidReason::CitesVoid).into());
            }
            charter.check(&statement).map_err(IssueError::from)?;
            let payload = Frame::Statement(statement.to_bytes().into()).seal(&key);
            if self.insert_statement(step, id, statement)? != Inserted::Known {
                step.effects.push(Effect::Publish { topic, payload });
            }
        }
        Ok(())
    }

    fn readmit(
        &mut self,
        step: &mut Step<'_>,
        id: SpaceId,
        document: DocumentName,
        change: ChangeHash,
    ) -> Result<(), Refusal> {
        self.check_writer(id, &document)?;
        self.fullness(id).map_or(Ok(()), Err)?;
        self.load_history_for(step, (id, &document), &[], &[change])?;
        self.review_if_due(step, id, &document)?;
        let row = step
            .transaction
            .value(Table::Quarantine, &self.space(id)?.index.quarantined(&document, change))?;
        let row: Option<QuarantineRecord> = row.map(|row| record(&row, "quarantine record")).transpose()?;
        if row.and_then(|row| row.code).as_deref() != Some(REVOKED) {
            return Err(Refusal::NotAllowed { action: "readmit a change that no removal excludes" });
        }
        let (max_op, deletes) =
            self.loaded_history(id, &document)?.end_of(&change).ok_or(Refusal::Internal)?;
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
        self.write_beside(step, document, &incarnation, endorsement.raw_bytes().to_vec())
    }

    /// An actor for changes that do not build on the whole view, as those of the usual actor must.
    pub(super) fn single_use_actor(&mut self, id: SpaceId) -> Result<VerifiedIncarnation, Refusal> {
        let tips = self.space(id)?.charter.tips_for(self.identity.key());
        Ok(VerifiedIncarnation::sign(&self.identity, id, (self.nonces)(), tips))
    }

    /// Signs a change of such an actor, admits it like a remote one and publishes it.
    pub(super) fn write_beside(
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
        if self.take_delta(step, id, self.identity.key(), screened)? != super::receive::Taken::Whole {
            return Err(Refusal::Internal);
        }
        self.space(id)?.publish(step, &delta, Some(incarnation.certificate().clone()));
        Ok(())
    }

    fn former_members(&self, id: SpaceId) -> Result<Vec<MemberReport>, Refusal> {
        let space = self.space(id)?;
        Ok(space.charter.former_members().map(|member| self.member_report(self.now, space, member)).collect())
    }
}
