//! Finds the memberships and removals that a concurrent removal has struck, so that the node can warn of them. It lists
//! only those whose loss still matters: a right that is gone, or a removal that is undone.

use super::{Charter, InviteState, StatementBody, covers};
use crate::base::id::{AuthorKey, StatementId};

/// The lasting effect of a struck statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Struck {
    /// This key lacks the right that a grant, join or rotation gave it.
    Membership(AuthorKey),
    /// This revoked key is a member again.
    Revocation(AuthorKey),
    /// This closed invite is open again.
    Close(StatementId),
}

impl Charter {
    /// Lists the struck statements that no later grant, join or removal has settled.
    pub(crate) fn struck(&self) -> impl Iterator<Item = (StatementId, Struck)> {
        let positions = 0..if self.revision() > 0 { self.len() } else { 0 };
        positions.filter_map(|at| Some((self.graph.statement(at).id(), self.effect_of_striking(at)?)))
    }

    fn effect_of_striking(&self, at: usize) -> Option<Struck> {
        let (key, has_right) = match &self.graph.statement(at).body {
            _ if self.authority.gives(at) => return None,
            StatementBody::Grant(grant) => {
                (grant.member, covers(&self.rights_of(grant.member), grant.role, grant.prefix.as_ref()))
            }
            StatementBody::Join(join) => (join.member, self.has_joined(join.member, join.invite)),
            StatementBody::Succession(next) => (next.successor, self.is_member(next.successor)),
            _ if self.authority.stands(at) => return None,
            StatementBody::Revoke(revoke) => {
                let is_back = self.authority.has_title_within(revoke.member, revoke.scope.as_ref());
                return is_back.then_some(Struck::Revocation(revoke.member));
            }
            StatementBody::CloseInvite(close) => {
                let is_closed = self.invite(close.invite).is_none_or(InviteState::is_closed);
                return (!is_closed).then_some(Struck::Close(close.invite));
            }
            StatementBody::Invite(_)
            | StatementBody::Frontier(_)
            | StatementBody::Retention(_)
            | StatementBody::Erasure(_)
            | StatementBody::ErasureRequest(_)
            | StatementBody::AcceptBaseline(_) => return None,
        };
        // A key that was revoked by name, or admitted again and then retired, is out on purpose.
        let is_settled = has_right
            || (!self.is_member(key)
                && (self.authority.is_revoked(key) || self.authority.has_standing_admission(key)));
        (!is_settled).then_some(Struck::Membership(key))
    }
}
