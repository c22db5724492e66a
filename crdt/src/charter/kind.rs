//! One enum for all kinds of statement.
//!
//! The released [`StatementBody`] cannot gain variants, so later kinds are an [`Amendment`] beside a placeholder body.
//! Match on [`StatementKind`] instead of either: it hides the placeholder, and the compiler finds a missed kind.

use super::statement::Content;
use super::{AcceptBaseline, Erasure, RetentionPolicy};
use super::{Amendment, CloseInvite, FrontierPart, Grant, Invite, Join, Revoke, StatementBody, Succession};
use crate::id::StatementId;

/// The content of a statement, from [`VerifiedStatement::kind`](super::VerifiedStatement::kind).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StatementKind<'a> {
    /// Grants a right.
    Grant(&'a Grant),
    /// Opens an invite.
    Invite(&'a Invite),
    /// Closes an invite.
    CloseInvite(&'a CloseInvite),
    /// Admits a member by an invite.
    Join(&'a Join),
    /// Ends a member's rights.
    Revoke(&'a Revoke),
    /// Passes the issuer's rights to a new key.
    Succession(&'a Succession),
    /// Lists accepted changes for a removal that follows.
    Frontier(&'a FrontierPart),
    /// Sets the retention policy.
    Retention(&'a RetentionPolicy),
    /// Erases the history of some documents.
    Erasure(&'a Erasure),
    /// Keeps a baseline valid after its signer stops being a keeper.
    AcceptBaseline(&'a AcceptBaseline),
}

impl StatementKind<'_> {
    /// The frontier part that the statement references, which must be in its causal past.
    pub(super) fn part(self) -> Option<StatementId> {
        match self {
            Self::Revoke(revoke) => revoke.frontier,
            Self::Succession(succession) => succession.frontier,
            Self::Frontier(part) => part.previous,
            Self::Erasure(erasure) => Some(erasure.frontier),
            Self::Grant(_)
            | Self::Invite(_)
            | Self::CloseInvite(_)
            | Self::Join(_)
            | Self::Retention(_)
            | Self::AcceptBaseline(_) => None,
        }
    }
}

impl Amendment {
    pub(super) fn kind(&self) -> StatementKind<'_> {
        match self {
            Self::Revoke(revoke) => StatementKind::Revoke(revoke),
            Self::Succession(succession) => StatementKind::Succession(succession),
            Self::Frontier(part) => StatementKind::Frontier(part),
            Self::Retention(policy) => StatementKind::Retention(policy),
            Self::Erasure(erasure) => StatementKind::Erasure(erasure),
            Self::AcceptBaseline(accepted) => StatementKind::AcceptBaseline(accepted),
        }
    }
}

impl Content {
    pub(super) fn kind(&self) -> StatementKind<'_> {
        match (&self.amendment, &self.statement.body) {
            (Some(amendment), _) => amendment.kind(),
            (None, StatementBody::Grant(grant)) => StatementKind::Grant(grant),
            (None, StatementBody::Invite(invite)) => StatementKind::Invite(invite),
            (None, StatementBody::CloseInvite(close)) => StatementKind::CloseInvite(close),
            (None, StatementBody::Join(join)) => StatementKind::Join(join),
        }
    }
}
