//! Validates a revocation that a node has prepared, before it is submitted with the offline admin key's signature.
//!
//! The node is not trusted, so the signed charter determines which keys and invites the revocation may and must remove.

use std::collections::BTreeSet;

use starling_api::charter::{CharterChange, Revoke};
use starling_api::prefix;
use starling_crdt::base::id::{AuthorKey, StatementId};
use starling_crdt::charter::{self, Charter, InviteState, Member, Prefix, StatementBody, VerifiedStatement};

/// The keys that may be revoked and the invites that may be closed.
#[derive(Default)]
pub(crate) struct Removable {
    members: BTreeSet<AuthorKey>,
    /// The prefix within which the members are revoked.
    scope: Option<String>,
    /// The keys of the bootstrap secrets among `invites`.
    secrets: BTreeSet<AuthorKey>,
    pub(super) invites: BTreeSet<StatementId>,
    /// True if the user has named each member, and no name fits two. Only then may the signing key be among them.
    pub(super) is_by_name: bool,
}

impl Removable {
    /// The members and invites that the request names, the members' earlier keys, the invites that they joined by, and
    /// the keys of bootstrap secrets among those invites.
    pub(super) fn of(charter: &Charter, request: &Revoke) -> Self {
        let named = charter.members().chain(charter.former_members());
        let named = named.filter(|member| request.members.iter().any(|text| is_named(member, text)));
        let members: BTreeSet<_> = named.flat_map(|member| charter.lineage(member.key)).collect();
        let is_closed = |state: &&InviteState| {
            request.invites.iter().any(|text| is_prefix(text, &state.statement().to_string()))
                || (!request.keep_invites && !state.joined().is_disjoint(&members))
        };
        let closed: Vec<_> = charter.invites().filter(is_closed).collect();
        let secrets = closed.iter().map(|state| state.invite().invite_key);
        let secrets = secrets.filter(|key| charter.is_offline_key(*key) && !charter.is_admin(*key)).collect();
        let invites = closed.into_iter().map(InviteState::statement).collect();
        let is_by_name = request.away_for_s.is_none()
            && request
                .members
                .iter()
                .all(|text| charter.members().filter(|member| is_named(member, text)).count() <= 1);
        let scope = request.prefix.as_deref().map(|text| prefix::stored(text).to_owned());
        Self { members, scope, secrets, invites, is_by_name }
    }

    pub(super) fn permits(&self, revoke: &charter::Revoke) -> bool {
        let scope = revoke.scope.as_ref().map(Prefix::as_str);
        (self.members.contains(&revoke.member) && scope == self.scope.as_deref())
            || (self.secrets.contains(&revoke.member) && scope.is_none())
    }

    /// Checks that the statements remove what was requested, and strike nothing else. `before` and `now` are the
    /// charter from before and after the node prepared them.
    pub(super) fn check_effect(
        &self,
        [before, now]: [&Charter; 2],
        signed: &[VerifiedStatement],
        request: &Revoke,
        reported: &CharterChange,
    ) -> Result<(), &'static str> {
        let mut after = now.clone();
        for statement in signed {
            after.insert(statement.clone()).ok();
            after
                .statement(statement.id())
                .ok_or("a statement has no effect in the node's own membership log")?;
        }
        let is_removal = |statement: &&VerifiedStatement| {
            !matches!(&statement.body, StatementBody::Frontier(_) | StatementBody::AcceptBaseline(_))
        };
        let omits = |removal: &VerifiedStatement| {
            after.beyond(&[removal.id()]).any(|omitted| before.statement(omitted.id()).is_some())
        };
        if request.reject_from.is_none() && signed.iter().filter(is_removal).any(omits) {
            return Err("it does not accept every statement that the node knows");
        }
        let listed = BTreeSet::<AuthorKey>::from_iter(
            reported.revoked.iter().filter_map(|member| member.key.parse().ok()),
        );
        let is_reported = |key: AuthorKey| listed.contains(&key);
        let is_expected =
            |key| self.members.contains(&key) || self.secrets.contains(&key) || is_reported(key);
        // A restored node syncs before it prepares a removal, and may learn of other removals then.
        let has_only_grown = before.statements().all(|statement| now.statement(statement.id()).is_some());
        let known = if has_only_grown { now } else { before };
        if known.members().any(|member| !after.is_member(member.key) && !is_expected(member.key)) {
            return Err("it removes a member that the node did not list");
        }
        let is_revoked = |text: &String| after.former_members().any(|member| is_named(&member, text));
        let is_open = |text: &String| {
            after.invites().any(|state| is_prefix(text, &state.statement().to_string()) && !state.is_closed())
        };
        if (self.scope.is_none() && !request.members.iter().all(is_revoked))
            || request.invites.iter().any(is_open)
        {
            return Err("it leaves a member or an invite that you named");
        }
        Ok(())
    }
}

pub(super) fn is_named(member: &Member, text: &str) -> bool {
    member.name.as_ref().is_some_and(|name| name.as_str() == text) || is_prefix(text, &member.key.to_string())
}

/// Returns true if `text` is a prefix of `id`. Short names such as `a` or `db` must not match as key prefixes.
fn is_prefix(text: &str, id: &str) -> bool {
    text.len() >= 4 && id.starts_with(&text.to_ascii_lowercase())
}
