//! Keys that have rights but never run a node: an offline admin key, or the key in a bootstrap secret.
//!
//! A *bootstrap secret* is a ticket whose invite key is itself a member, so a host that holds it can witness its own
//! join.
//!
//! Nodes should not dial offline keys, wait for them or report them as away. Marking a key as offline changes no right,
//! except that a bootstrap secret's key cannot be rotated.

use super::authority::TitleId;
use super::{Charter, Grant, Member, Role, StatementKind, VerifiedStatement};
use crate::id::{AuthorKey, StatementId};

/// A grant on the whole space with this name marks its key as offline. Only an admin can issue one.
pub const OFFLINE_KEY_NAME: &str = "(offline key)";

pub(super) fn marked_by(statement: &VerifiedStatement) -> Option<AuthorKey> {
    let StatementKind::Grant(Grant { member, prefix: None, name: Some(name), .. }) = statement.kind() else {
        return None;
    };
    (name.as_str() == OFFLINE_KEY_NAME).then_some(*member)
}

impl Charter {
    /// Returns true if a key is marked as offline. A struck grant marks nothing, so a revoked admin cannot hide a node.
    pub fn is_offline_key(&self, key: AuthorKey) -> bool {
        let mut marks =
            self.offline_keys.range((key, StatementId([0; 32]))..=(key, StatementId([u8::MAX; 32])));
        marks.any(|(_, grant)| self.stands(*grant))
    }

    /// Returns true if a title comes from a grant that marks its key as offline and does not make it an admin.
    pub(super) fn is_bootstrap_title(&self, title: TitleId) -> bool {
        let title = self.authority.title(title);
        title.right.role < Role::Admin
            && title.links().any(|link| marked_by(self.graph.statement(link)).is_some())
    }

    /// Returns true if the key of any invite is itself a member.
    pub(super) fn has_bootstrap_secret(&self) -> bool {
        self.invites().any(|state| self.is_member(state.invite().invite_key))
    }

    /// The latest join of `member` that was approved with a bootstrap secret's own key.
    pub(crate) fn self_approved_join(&self, member: AuthorKey) -> Option<StatementId> {
        let joins = self.statements().filter(|statement| match statement.kind() {
            StatementKind::Join(join) => join.member == member && join.invite_key == statement.issuer,
            _ => false,
        });
        joins.last().map(|statement| statement.id())
    }

    /// The members that run a node, ordered by key.
    pub fn nodes(&self) -> impl Iterator<Item = Member> + '_ {
        self.members().filter(|member| !self.is_offline_key(member.key))
    }
}
