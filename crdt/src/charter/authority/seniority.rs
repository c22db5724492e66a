//! Queries about the seniority of admins, which decides who may revoke whom, and about the keys that are revoked.

use super::{Act, Authority, Level, MEMBER_LEVEL, Prefix, Role, TitleId, is_within};
use crate::base::id::AuthorKey;

impl Authority {
    /// Returns true if the statement stands as a link of a title, an invite or a frontier part.
    pub(in crate::charter) fn gives(&self, at: usize) -> bool {
        self.outcome.links.contains_key(&at)
    }

    /// The titles by which a statement's issuer made it.
    pub(in crate::charter) fn support_of(&self, at: usize) -> &[TitleId] {
        &self.statements[at].support
    }

    /// Returns true if the statement's issuer was an admin of the whole space.
    pub(in crate::charter) fn is_by_admin(&self, at: usize) -> bool {
        self.statements[at].support.iter().any(|title| self.title(*title).right.covers(Role::Admin, None))
    }

    pub(in crate::charter) fn has_title_within(&self, key: AuthorKey, scope: Option<&Prefix>) -> bool {
        self.live(key).iter().any(|title| is_within(&self.title(*title).right, scope))
    }

    /// Returns true if a standing revocation names `key`.
    pub(in crate::charter) fn is_revoked(&self, key: AuthorKey) -> bool {
        self.removals_naming(key)
            .any(|at| self.stands(at) && matches!(self.statements[at].act, Act::Revoke { .. }))
    }

    /// Returns true if both keys are admins of the same level, so that each can revoke the other.
    pub(in crate::charter) fn are_equal_admins(&self, one: AuthorKey, other: AuthorKey) -> bool {
        self.acting_level_of(one) == self.acting_level_of(other) && self.acting_level_of(one) != MEMBER_LEVEL
    }

    /// Returns true if `issuer` is senior to every standing removal of one of the titles of `key`.
    pub(in crate::charter) fn outranks_removals_of(&self, issuer: AuthorKey, key: AuthorKey) -> bool {
        let own = self.acting_level_of(issuer);
        self.given(key).iter().any(|title| {
            let removals = self.removals_ending(&self.outcome, self.title(*title));
            removals.filter_map(|at| self.outcome.removals.get(&at)).min().is_some_and(|level| own < *level)
        })
    }

    fn acting_level_of(&self, key: AuthorKey) -> Level {
        let levels = self.live(key).iter().map(|title| self.outcome.acting_level(self.title(*title)));
        levels.min().unwrap_or(MEMBER_LEVEL)
    }
}
