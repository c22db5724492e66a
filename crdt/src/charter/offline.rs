//! Keys that have rights but never run a node: an offline admin key, or the key in a bootstrap secret.
//!
//! A *bootstrap secret* is a ticket whose invite key is itself a member, so a host that holds it can witness its own
//! join.
//!
//! Nodes should not dial offline keys, wait for them or report them as away. A grant marks a key as offline. That
//! changes no right, except that a bootstrap secret's key cannot be rotated.

use super::authority::TitleId;
use super::{Charter, Grant, Member, Role, StatementBody, VerifiedStatement};
use crate::base::id::{AuthorKey, StatementId};

/// A grant on the whole space with this name marks its key as offline. Only an admin can issue one.
pub const OFFLINE_KEY_NAME: &str = "(offline key)";

/// Maximum number of statements that precede a join in an introduction. Each secret takes two to four.
const INTRODUCTION_STATEMENTS_MAX: usize = 16;

pub(super) fn marked_by(statement: &VerifiedStatement) -> Option<AuthorKey> {
    let StatementBody::Grant(Grant { member, prefix: None, name: Some(name), .. }) = &statement.body else {
        return None;
    };
    (name.as_str() == OFFLINE_KEY_NAME).then_some(*member)
}

/// Returns true for a mark, and for the grant of a prefix to a bootstrap secret's key.
fn has_offline_name(statement: &VerifiedStatement) -> bool {
    matches!(&statement.body, StatementBody::Grant(Grant { name: Some(name), .. }) if name.as_str() == OFFLINE_KEY_NAME)
}

impl Charter {
    /// Returns true if a key is marked as offline. A struck grant marks nothing, so a revoked admin cannot hide a node.
    pub fn is_offline_key(&self, key: AuthorKey) -> bool {
        let mut marks =
            self.offline_keys.range((key, StatementId([0; 32]))..=(key, StatementId([u8::MAX; 32])));
        marks.any(|(_, grant)| self.stands(*grant))
    }

    /// Returns true if a title comes from a grant to an offline key and does not make it an admin.
    pub(super) fn is_bootstrap_title(&self, title: TitleId) -> bool {
        let title = self.authority.title(title);
        title.right.role < Role::Admin
            && title.links().any(|link| has_offline_name(self.graph.statement(link)))
    }

    /// Returns true if the key of any invite is itself a member.
    pub(crate) fn has_bootstrap_secret(&self) -> bool {
        self.invites().any(|state| self.is_member(state.invite().invite_key))
    }

    /// The statements with which `member` proves its membership to a stranger, in causal order: its latest join that
    /// was approved with a bootstrap secret's own key, after the latest statements that issued such secrets. A secret
    /// that was issued without a node reaches the fleet only this way. They name no other host.
    pub(crate) fn introduction(&self, member: AuthorKey) -> Vec<StatementId> {
        let is_own_join = |at: &usize| {
            let statement = self.graph.statement(*at);
            matches!(&statement.body, StatementBody::Join(join) if join.member == member && join.invite_key == statement.issuer)
        };
        let Some(join) = (0..self.len()).rev().find(is_own_join) else { return Vec::new() };
        let past = self.graph.closure_bits(self.graph.parents(join));
        let markers = self.ephemeral_markers();
        let issues_secret = |at: &usize| {
            let statement = self.graph.statement(*at);
            let is_secrets_invite = matches!(&statement.body, StatementBody::Invite(invite) if self.is_offline_key(invite.invite_key));
            past.contains(*at) && (is_secrets_invite || markers.contains(at) || has_offline_name(statement))
        };
        let secrets = Vec::from_iter((0..join).rev().filter(issues_secret).take(INTRODUCTION_STATEMENTS_MAX));
        secrets.into_iter().rev().chain([join]).map(|at| self.graph.statement(at).id()).collect()
    }

    /// Returns true if `key` is an offline key that has been rotated or revoked.
    pub(crate) fn is_retired_offline_key(&self, key: AuthorKey) -> bool {
        self.is_removed(key) && self.is_offline_key(key)
    }

    /// The members that run a node, ordered by key.
    pub fn nodes(&self) -> impl Iterator<Item = Member> + '_ {
        self.members().filter(|member| !self.is_offline_key(member.key))
    }
}
