//! Authorisation of a charter statement: decides whether its issuer had the right to make it.
//!
//! The verdict depends only on the statement's closure, so it is permanent and the same on every node.
//!
//! `Act::Record` stands for a statement that changes no right, such as a frontier part.

use super::authority::{Act, Authorised, TitleId};
use super::graph::Closure;
use super::{
    Accepted, Charter, CloseInvite, Grant, Invite, InviteState, Join, MissingTips, Prefix, Revoke, Right,
    Role, StatementBody, Succession, VerifiedStatement,
};
use crate::base::id::{AuthorKey, StatementId};
use crate::base::limits::TITLE_KEYS_MAX;

/// The reason why a statement is void. It is permanent, because the statement's causal past is fixed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum VoidReason {
    /// The statement cites a void statement, which no honest node does, or references an invalid frontier.
    #[error("it cites a statement that has no effect")]
    CitesVoid,
    /// In the statement's causal past, the issuer was not an admin of the affected prefix, or had no title to pass to a
    /// new key.
    #[error("its issuer is not an admin according to the statements it cites")]
    NotAdmin,
    /// The invite is not in the statement's causal past.
    #[error("its invite is not among the statements it cites")]
    UnknownInvite,
    /// The join is signed by a key other than the invite's.
    #[error("the join is not signed by the invite's key")]
    WrongInviteKey,
    /// The joining key is the invite's own key, so every ticket holder would be that member.
    #[error("an invite's own key cannot join")]
    InviteKeyJoins,
    /// In the join's causal past, the witness lacks the invited right.
    #[error("the member that approved the join lacks the invited role")]
    WitnessTooWeak,
    /// In the join's causal past, the invite was closed.
    #[error("the invite was already closed")]
    InviteClosed,
    /// In the join's causal past, the invite had no uses left.
    #[error("the invite had no uses left")]
    InviteUsedUp,
}

impl VoidReason {
    /// Stable code.
    pub fn code(self) -> &'static str {
        match self {
            VoidReason::CitesVoid => "cites_void",
            VoidReason::NotAdmin => "not_admin",
            VoidReason::UnknownInvite => "unknown_invite",
            VoidReason::WrongInviteKey => "wrong_invite_key",
            VoidReason::InviteKeyJoins => "invite_key_joins",
            VoidReason::WitnessTooWeak => "witness_too_weak",
            VoidReason::InviteClosed => "invite_closed",
            VoidReason::InviteUsedUp => "invite_used_up",
        }
    }
}

impl Charter {
    /// Authorises a statement whose tips have all been evaluated (rule 1 of `docs/internals/charter-rules.md`).
    pub(super) fn authorise(&self, statement: &VerifiedStatement) -> Result<Authorised, VoidReason> {
        let cited = self.cited(&statement.tips).map_err(|_| VoidReason::CitesVoid)?;
        let issuer = statement.issuer;
        let before = self.last_cited_entry(&statement.body, &cited)?;
        let (act, prefix) = match &statement.body {
            StatementBody::Grant(Grant { member, role, prefix, .. }) => {
                (Act::Grant { member: *member, right: Right { role: *role, prefix: prefix.clone() } }, prefix)
            }
            StatementBody::Invite(Invite { role, prefix, .. }) => (Act::Invite { role: *role }, prefix),
            StatementBody::CloseInvite(CloseInvite { invite }) => {
                let (invite, state) = self.invite_within(*invite, &cited)?;
                (Act::Close { invite }, &state.invite().prefix)
            }
            StatementBody::Join(join) => return self.authorise_join(issuer, join, &cited),
            StatementBody::Revoke(revoke @ Revoke { member, scope, .. }) => {
                let joins = self.joins_ended_by(revoke, &cited);
                (Act::Revoke { member: *member, scope: scope.clone(), joins }, scope)
            }
            StatementBody::Succession(succession) => {
                return self.authorise_succession(issuer, succession, &cited);
            }
            StatementBody::Retention(_) | StatementBody::Erasure(_) | StatementBody::ErasureRequest(_) => {
                (Act::Record, &None)
            }
            StatementBody::AcceptBaseline(_) => {
                // Older releases stall on this kind, so it must not be a way for any member to opt in.
                let has_opted_in = self.retention.values().any(|at| cited.contains(*at));
                return Authorised::by(Act::Record, self.authority.support(issuer, &cited, |_| has_opted_in));
            }
            StatementBody::Frontier(part) => {
                // Items must ascend from one part to the next.
                if before.zip(part.entries.first()).is_some_and(|(before, first)| before.item >= first.item) {
                    return Err(VoidReason::CitesVoid);
                }
                return Authorised::by(Act::Record, self.authority.support(issuer, &cited, |_| true));
            }
        };
        self.authorise_admin(issuer, act, prefix.as_ref(), &cited)
    }

    /// Checks that the frontier part which a statement references is in its causal past, and returns its last entry.
    fn last_cited_entry(
        &self,
        body: &StatementBody,
        cited: &Closure,
    ) -> Result<Option<&Accepted>, VoidReason> {
        let last_entry = |part| {
            let part = self.graph.position(part).filter(|part| cited.contains(*part));
            part.and_then(|part| self.entries(part).last()).ok_or(VoidReason::CitesVoid)
        };
        body.part().map(last_entry).transpose()
    }

    /// Authorises a succession. The new key must have no title in the statement's past.
    fn authorise_succession(
        &self,
        issuer: AuthorKey,
        succession: &Succession,
        cited: &Closure,
    ) -> Result<Authorised, VoidReason> {
        let mut support = self.authority.support(issuer, cited, |_| true);
        let to = succession.successor;
        let is_named =
            self.genesis.is_founder(to) || self.authority.links_of(to).any(|link| cited.contains(link));
        support.retain(|title| !is_named && self.authority.title(*title).chain.len() < TITLE_KEYS_MAX);
        // A bootstrap secret is a ticket whose invite key is a member, so that hosts approve their own joins. Every
        // host has that key, and rotating it would strike the joins that it approved.
        support.retain(|title| !self.is_bootstrap_title(*title));
        Authorised::by(Act::Succession { from: issuer, to }, support)
    }

    /// The closure of `tips`.
    pub(super) fn cited(&self, tips: &[StatementId]) -> Result<Closure, MissingTips> {
        let missing = self.graph.missing(tips);
        let void: Vec<_> = tips.iter().filter(|tip| self.graph.is_void(**tip)).copied().collect();
        if !missing.is_empty() || !void.is_empty() {
            return Err(MissingTips { missing, void });
        }
        let positions: Vec<usize> = tips.iter().filter_map(|tip| self.graph.position(*tip)).collect();
        Ok(self.graph.closure(&positions))
    }

    fn authorise_admin(
        &self,
        issuer: AuthorKey,
        act: Act,
        prefix: Option<&Prefix>,
        cited: &Closure,
    ) -> Result<Authorised, VoidReason> {
        let support = self.authority.support(issuer, cited, |right| right.covers(Role::Admin, prefix));
        if support.is_empty() { Err(VoidReason::NotAdmin) } else { Ok(Authorised { act, support }) }
    }

    fn invite_within(&self, id: StatementId, cited: &Closure) -> Result<(usize, &InviteState), VoidReason> {
        let position = self.graph.position(id).ok_or(VoidReason::UnknownInvite)?;
        let invite = self.invites.get(&id).ok_or(VoidReason::UnknownInvite)?;
        if cited.contains(position) { Ok((position, invite)) } else { Err(VoidReason::UnknownInvite) }
    }

    fn authorise_join(
        &self,
        witness: AuthorKey,
        join: &Join,
        cited: &Closure,
    ) -> Result<Authorised, VoidReason> {
        let (invite, state) = self.invite_within(join.invite, cited)?;
        let Invite { invite_key, role, prefix, .. } = state.invite();
        if *invite_key != join.invite_key {
            return Err(VoidReason::WrongInviteKey);
        }
        if join.member == join.invite_key {
            return Err(VoidReason::InviteKeyJoins);
        }
        let witness = self.authority.support(witness, cited, |right| right.covers(*role, prefix.as_ref()));
        if witness.is_empty() {
            return Err(VoidReason::WitnessTooWeak);
        }
        let support = self.authority.invite_support(invite, cited);
        if support.is_empty() {
            return Err(VoidReason::InviteClosed);
        }
        if state.used_up_within(cited, join.member) {
            return Err(VoidReason::InviteUsedUp);
        }
        let right = Right { role: *role, prefix: prefix.clone() };
        Ok(Authorised { act: Act::Join { member: join.member, right, invite, witness }, support })
    }
}

impl Authorised {
    /// Authorises an act unless no title supports it.
    fn by(act: Act, support: Vec<TitleId>) -> Result<Self, VoidReason> {
        if support.is_empty() { Err(VoidReason::NotAdmin) } else { Ok(Self { act, support }) }
    }
}
