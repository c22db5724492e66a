//! Unsigned charter statements, prepared for signing elsewhere, such as with an offline admin key.
//!
//! A statement's ID does not depend on its signature, so a node can prepare a whole chain for a key that it does not
//! hold.

use super::{Accepted, FrontierPart, Statement, StatementBody, StatementError, VerifiedStatement};
use crate::base::id::{AuthorKey, SpaceId, StatementId};
use crate::base::identity::{BadSignature, Identity, Signature};
use crate::base::limits::{FRONTIER_PART_ENTRIES_MAX, TIPS_MAX};
use crate::base::time::WallTime;

/// Maximum entries in the first part of a frontier, which must also fit [`TIPS_MAX`] tips.
const FIRST_PART_ENTRIES_MAX: usize = 24;

/// A statement that lacks only its issuer's signature.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Draft(pub(super) Statement);

impl Draft {
    /// The ID that the signed statement will have.
    #[must_use]
    pub fn id(&self) -> StatementId {
        self.0.id()
    }

    /// Returns true for a frontier part, which has no effect by itself.
    #[must_use]
    pub fn is_frontier(&self) -> bool {
        matches!(&self.0.body, StatementBody::Frontier(_))
    }

    /// The encoded statement, with a zero signature.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.to_bytes()
    }

    /// Decodes the output of [`Self::to_bytes`].
    ///
    /// # Errors
    /// [`StatementError`] if the bytes are not a statement.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, StatementError> {
        Statement::from_bytes(bytes).map(Self)
    }

    /// Signs the draft.
    ///
    /// # Errors
    /// [`BadSignature`] if it was drafted for another issuer, or is a join that contains an invalid signature.
    pub fn sign(mut self, issuer: &Identity) -> Result<VerifiedStatement, BadSignature> {
        self.0.signature = issuer.sign(&self.0.signable());
        self.0.verify()
    }
}

/// Builds consecutive statements of one issuer, each citing the one before.
#[derive(Clone, Debug)]
pub struct Drafts {
    space: SpaceId,
    issuer: AuthorKey,
    time: WallTime,
    tips: Vec<StatementId>,
    drafts: Vec<Draft>,
}

impl Drafts {
    /// Starts a chain whose first statement cites `tips`.
    #[must_use]
    pub fn new(space: SpaceId, issuer: AuthorKey, mut tips: Vec<StatementId>, time: WallTime) -> Self {
        tips.sort();
        tips.dedup();
        tips.truncate(TIPS_MAX);
        Self { space, issuer, time, tips, drafts: Vec::new() }
    }

    /// Appends a statement.
    pub fn push(&mut self, body: StatementBody) -> StatementId {
        let Self { space, issuer, time, .. } = *self;
        let tips = std::mem::take(&mut self.tips);
        let draft = Draft(Statement { space, issuer, tips, time, body, signature: Signature([0; 64]) });
        let id = draft.id();
        self.tips.push(id);
        self.drafts.push(draft);
        id
    }

    /// Appends the parts of a frontier. Returns the last one, for a removal to name.
    pub fn frontier(&mut self, mut entries: Vec<Accepted>) -> Option<StatementId> {
        entries.sort_by_key(|entry| entry.item);
        entries.dedup_by_key(|entry| entry.item);
        let (first, rest) = entries.split_at(entries.len().min(FIRST_PART_ENTRIES_MAX));
        let parts = first.chunks(FIRST_PART_ENTRIES_MAX).chain(rest.chunks(FRONTIER_PART_ENTRIES_MAX));
        let mut previous = None;
        for entries in parts {
            previous = Some(
                self.push(StatementBody::Frontier(FrontierPart { previous, entries: entries.to_vec() })),
            );
        }
        previous
    }

    /// Makes the next statement cite `tips` too. They must fit in [`TIPS_MAX`].
    pub(super) fn cite(&mut self, tips: &[StatementId]) {
        self.tips.extend(tips);
        self.tips.sort();
    }

    /// The statements, in order.
    #[must_use]
    pub fn finish(self) -> Vec<Draft> {
        self.drafts
    }
}
