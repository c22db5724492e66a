//! Joining a space by invite: join requests, their validation and the use count of each invite.
//!
//! The *witness* is the member that approves a join: it checks the request and issues the statement.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};

use super::graph::Closure;
use super::{Charter, Invite, Join, Label, StatementBody, Ticket, covers};
use crate::base::id::{AuthorKey, SpaceId, StatementId};
use crate::base::identity::{Identity, Signature};
use crate::base::time::WallTime;

/// The state of one invite.
#[derive(Debug, Clone)]
pub struct InviteState {
    statement: StatementId,
    issuer: AuthorKey,
    time: WallTime,
    invite: Invite,
    /// The position and member of each join.
    joins: Vec<(usize, AuthorKey)>,
    closed: bool,
}

impl InviteState {
    /// ID of the invite statement.
    pub fn statement(&self) -> StatementId {
        self.statement
    }

    /// The admin who issued the invite.
    pub fn issuer(&self) -> AuthorKey {
        self.issuer
    }

    /// Time of issue, by the issuer's clock.
    pub fn time(&self) -> WallTime {
        self.time
    }

    /// The terms of the invite.
    pub fn invite(&self) -> &Invite {
        &self.invite
    }

    /// The members known to have joined by this invite.
    pub fn joined(&self) -> BTreeSet<AuthorKey> {
        self.joins.iter().map(|(_, member)| *member).collect()
    }

    /// The position and member of each join.
    pub(super) fn joins(&self) -> impl Iterator<Item = (usize, AuthorKey)> {
        self.joins.iter().copied()
    }

    /// Returns true if the invite was closed or its issuer was removed.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Returns true if the invite has no uses left.
    pub fn is_used_up(&self) -> bool {
        self.used_up_within(&Closure::All, self.invite.invite_key)
    }

    /// Returns true if the use limit was exceeded, which can happen with joins on both sides of a partition.
    pub fn is_overrun(&self) -> bool {
        self.invite.uses.is_some_and(|uses| self.joined().len() > uses as usize)
    }

    /// Returns true if the invite has expired at `wall`.
    pub fn is_expired(&self, wall: WallTime) -> bool {
        self.invite.expires.is_some_and(|expires| wall >= expires)
    }

    /// Returns true if the joins in `cited` leave no use for `joiner`. A key that has already joined needs none.
    pub(super) fn used_up_within(&self, cited: &Closure, joiner: AuthorKey) -> bool {
        let Some(uses) = self.invite.uses else {
            return false;
        };
        let known = self.joins.iter().filter(|(position, _)| cited.contains(*position));
        let joined: BTreeSet<AuthorKey> = known.map(|(_, member)| *member).collect();
        joined.len() >= uses as usize && !joined.contains(&joiner)
    }
}

/// Updates the invite states for the statement at `position`.
pub(super) fn apply(charter: &mut Charter, position: usize) {
    let statement = charter.graph.statement(position);
    match &statement.body {
        StatementBody::Invite(invite) => {
            let state = InviteState {
                statement: statement.id(),
                issuer: statement.issuer,
                time: statement.time,
                invite: invite.clone(),
                joins: Vec::new(),
                closed: charter.authority.invite_support(position, &Closure::All).is_empty(),
            };
            charter.invites.insert(state.statement, state);
        }
        StatementBody::Join(join) => {
            if let Some(state) = charter.invites.get_mut(&join.invite) {
                state.joins.push((position, join.member));
            }
        }
        StatementBody::CloseInvite(close) => update_invite(charter, close.invite),
        StatementBody::Revoke(revoke) if charter.authority.was_admin(revoke.member) => update_closed(charter),
        StatementBody::Grant(_)
        | StatementBody::Revoke(_)
        | StatementBody::Succession(_)
        | StatementBody::Frontier(_)
        | StatementBody::Retention(_)
        | StatementBody::ErasureRequest(_)
        | StatementBody::Erasure(_)
        | StatementBody::AcceptBaseline(_) => {}
    }
}

/// Updates which invites are closed, after a removal.
pub(super) fn update_closed(charter: &mut Charter) {
    charter.invites.clone().keys().for_each(|id| update_invite(charter, id));
}

fn update_invite(charter: &mut Charter, id: StatementId) {
    let is_closed = |at| charter.authority.invite_support(at, &Closure::All).is_empty();
    let closed = charter.graph.position(id).is_none_or(is_closed);
    if charter.invite(id).is_some_and(|state| state.closed != closed)
        && let Some(state) = charter.invites.get_mut(&id)
    {
        state.closed = closed;
    }
}

/// A ticket holder's request for a member to witness its join.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct JoinRequest {
    /// The space.
    #[n(0)]
    pub space: SpaceId,
    /// The invite.
    #[n(1)]
    pub invite: StatementId,
    /// The joining key.
    #[n(2)]
    pub member: AuthorKey,
    /// The name that the joining node chose.
    #[n(3)]
    pub name: Label,
    /// Signature of [`Join::signable`] by the ticket's secret.
    #[n(4)]
    pub invite_signature: Signature,
    /// Signature of [`Join::signable`] by the joining node.
    #[n(5)]
    pub member_signature: Signature,
}

impl JoinRequest {
    /// Signs a request with the ticket's secret and the node's own key.
    pub fn new(ticket: &Ticket, member: &Identity, name: Label) -> Self {
        let secret = ticket.invite_identity();
        let space = ticket.genesis.space_id();
        let invite = ticket.invite;
        let signable = Join::signable(space, invite, secret.key(), member.key(), &name);
        Self {
            space,
            invite,
            member: member.key(),
            name,
            invite_signature: secret.sign(&signable),
            member_signature: member.sign(&signable),
        }
    }
}

/// The reason for refusing a join request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefused {
    /// The request is for another space.
    #[error("the request is for space {0}")]
    ForeignSpace(SpaceId),
    /// The invite is unknown to this node. It may not have arrived yet.
    #[error("the invite is unknown to this node, or has not reached it yet")]
    UnknownInvite,
    /// A signature in the request is invalid.
    #[error("the request is not signed by the ticket's secret and the joining node")]
    BadSignature,
    /// The joining key is the ticket's own key.
    #[error("a ticket's own key cannot join")]
    InviteKeyJoins,
    /// An admin closed the invite.
    #[error("the invite was closed")]
    Closed,
    /// The invite has expired by this node's clock.
    #[error("the invite has expired")]
    Expired,
    /// The invite has no uses left.
    #[error("the invite has no uses left")]
    UsedUp,
    /// This node lacks the invited right. Another member may be able to witness the join.
    #[error("this node's role is too limited to approve the join; ask another member")]
    WitnessTooWeak,
}

impl JoinRefused {
    /// Stable code.
    pub fn code(self) -> &'static str {
        match self {
            JoinRefused::ForeignSpace(_) => "foreign_space",
            JoinRefused::UnknownInvite => "unknown_invite",
            JoinRefused::BadSignature => "bad_signature",
            JoinRefused::InviteKeyJoins => "invite_key_joins",
            JoinRefused::Closed => "invite_closed",
            JoinRefused::Expired => "invite_expired",
            JoinRefused::UsedUp => "invite_used_up",
            JoinRefused::WitnessTooWeak => "witness_too_weak",
        }
    }

    /// Returns true if the refusal is transient: a retry, later or with another member, may succeed.
    pub fn is_transient(self) -> bool {
        matches!(self, JoinRefused::UnknownInvite | JoinRefused::WitnessTooWeak)
    }
}

impl Charter {
    /// The invites that are closed here and open in `before`, of which this charter is an extended copy.
    pub(crate) fn closed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a InviteState> {
        let closed = self.invites.unshared(&before.invites).filter(|(_, state)| state.closed);
        closed.filter_map(|(id, _)| before.invite(*id)).filter(|state| !state.closed)
    }

    /// The invites by which `key` has joined, including by joins that are struck.
    pub(crate) fn invites_used_by(&self, key: AuthorKey) -> impl Iterator<Item = StatementId> {
        self.authority.links_of(key).filter_map(|at| match &self.graph.statement(at).body {
            StatementBody::Join(join) => Some(join.invite),
            _ => None,
        })
    }

    /// Returns true if `member` has the right that this invite gives. False while the invite is unknown.
    pub fn has_joined(&self, member: AuthorKey, invite: StatementId) -> bool {
        self.invite(invite).is_some_and(|state| {
            let Invite { role, prefix, .. } = state.invite();
            covers(&self.rights_of(member), *role, prefix.as_ref())
        })
    }

    /// Returns true if a removal bars `member` from joining by this invite. Only a grant readmits such a key.
    pub(crate) fn is_barred(&self, member: AuthorKey, invite: StatementId) -> bool {
        self.invite(invite).is_some_and(|state| {
            let Invite { role, prefix, .. } = state.invite();
            self.authority.bars(member, &super::Right { role: *role, prefix: prefix.clone() })
        })
    }

    /// Validates a request as the member `witness` at time `wall`. Returns the join statement to issue, or `None` if
    /// the joining node already has the invited right.
    ///
    /// # Errors
    /// [`JoinRefused`] with the first reason found.
    pub fn witness(
        &self,
        request: &JoinRequest,
        witness: AuthorKey,
        wall: WallTime,
    ) -> Result<Option<StatementBody>, JoinRefused> {
        if request.space != self.space() {
            return Err(JoinRefused::ForeignSpace(request.space));
        }
        let state = self.invite(request.invite).ok_or(JoinRefused::UnknownInvite)?;
        let Invite { invite_key, role, prefix, .. } = state.invite();
        let join = Join {
            invite: request.invite,
            invite_key: *invite_key,
            member: request.member,
            name: request.name.clone(),
            invite_signature: request.invite_signature,
            member_signature: request.member_signature,
        };
        join.verify(self.space()).map_err(|_| JoinRefused::BadSignature)?;
        if join.member == join.invite_key {
            return Err(JoinRefused::InviteKeyJoins);
        }
        if covers(&self.rights_of(join.member), *role, prefix.as_ref()) {
            return Ok(None);
        }
        if state.is_closed() || self.is_barred(join.member, join.invite) {
            return Err(JoinRefused::Closed);
        }
        if state.is_expired(wall) {
            return Err(JoinRefused::Expired);
        }
        if state.used_up_within(&Closure::All, join.member) {
            return Err(JoinRefused::UsedUp);
        }
        if !covers(&self.rights_of(witness), *role, prefix.as_ref()) {
            return Err(JoinRefused::WitnessTooWeak);
        }
        Ok(Some(StatementBody::Join(join)))
    }
}
