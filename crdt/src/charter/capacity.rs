//! Size limits of a charter, designed so that filling it cannot block a revocation.
//!
//! A node issues statements up to the ordinary bounds. It accepts more from others, because members that are apart
//! can each use the last room. Beyond that, each admin has a *reserve* for revocations, invite closes and their frontier
//! parts.
//!
//! A removal also needs every statement that it cites, and nodes can fill up with different statements. A full node
//! therefore records the missing ancestors of an admin's waiting removal, and admits exactly those IDs when a sync
//! sends them again.

use std::collections::BTreeSet;

use super::graph::Graph;
use super::{Charter, InsertError, Statement, StatementBody, VerifiedStatement};
use crate::base::id::{AuthorKey, StatementId};
use crate::base::limits::{
    REMOVALS_MAX, STATEMENTS_JOINS_MAX, STATEMENTS_MAX, STATEMENTS_RESERVE, STATEMENTS_STRUCK_MAX,
    STRUCK_REMOVALS_OF_KEY_MAX, SUCCESSIONS_OF_KEY_MAX,
};

/// Multiple of the ordinary bounds that admins' removals and their past may reach.
const ADMIN_FACTOR: usize = 3;
/// Percentage of the ordinary bounds up to which statements are accepted. It is half of [`ADMIN_FACTOR`], so that this
/// node's charter and the past of a removal fit together, even if they were filled with different statements.
pub(super) const ACCEPTED_PERCENT: usize = 100 * ADMIN_FACTOR / 2;
/// Multiple of the ordinary bounds that the past of founders' removals may reach. It fits both this node's charter and
/// the founder's, even if admins have filled both.
const FOUNDER_FACTOR: usize = 8;
/// Number of IDs at which a [`MissingAncestors`] is cleared. The limit is needed because an admin can cite statements
/// that do not exist.
const PAST_IDS_MAX: usize = 4 * STATEMENTS_MAX;

/// The missing dependencies of waiting removals. Founders have a separate set, so that other admins cannot displace it.
#[derive(Debug, Clone, Default)]
pub(super) struct ReservedIds {
    by_admins: MissingAncestors,
    by_founders: MissingAncestors,
}

/// Missing statements that removals cite, directly or indirectly. An ID stays if the statement that cited it is evicted.
#[derive(Debug, Clone, Default)]
struct MissingAncestors(BTreeSet<StatementId>);

impl MissingAncestors {
    /// Adds the missing `tips` and, through waiting statements, their missing ancestors.
    fn trace(&mut self, graph: &Graph, tips: &[StatementId]) {
        if self.0.len() >= PAST_IDS_MAX {
            self.0.clear();
        }
        let mut open = graph.missing(tips);
        while let Some(id) = open.pop() {
            if self.0.insert(id)
                && let Some(waiting) = graph.waiting(id)
            {
                open.extend(graph.missing(&waiting.tips));
            }
        }
    }
}

impl Charter {
    /// Returns true if a statement sent by `from` may be inserted.
    ///
    /// A non-member may have only one waiting statement, its own join, or it could evict those that members sent. A
    /// removed key can backdate any number of statements, so those are limited too. They are not rejected outright,
    /// because when two admins revoke each other both revocations must be delivered.
    #[must_use]
    pub fn may_deliver(&self, from: AuthorKey, statement: &Statement) -> bool {
        if self.is_member(from) {
            return true;
        }
        if self.is_removed(statement.issuer) && self.authority.struck() >= STATEMENTS_STRUCK_MAX {
            return false;
        }
        self.graph.missing(&statement.tips).is_empty()
            || (statement.is_join_of(from) && !self.graph.awaits_join(from))
    }

    /// Returns true for a removal that only a member may deliver, so that removed keys cannot exhaust [`REMOVALS_MAX`]
    /// or undo the replacement of an offline key.
    ///
    /// The bound must not apply between members: two that had reached it with different statements would never
    /// converge.
    pub(crate) fn is_excess_removal(&self, statement: &VerifiedStatement) -> bool {
        let issuer = statement.issuer;
        if !is_removal(statement) || !self.is_removed(issuer) {
            return false;
        }
        let is_own_and_struck =
            |at: &usize| self.graph.statement(*at).issuer == issuer && !self.authority.stands(*at);
        // A replaced admin key has probably leaked, and one backdated removal would void its replacement.
        self.is_retired_offline_key(issuer)
            // The key's own admission was struck, or it has already issued too many successions or struck removals.
            || !self.authority.has_standing_admission(issuer)
            || self.authority.successions_of(issuer) >= SUCCESSIONS_OF_KEY_MAX
            || self.authority.removals().filter(is_own_and_struck).count() >= STRUCK_REMOVALS_OF_KEY_MAX
    }

    /// Reserves capacity for a statement's dependencies, if it is an admin's removal or in the past of one.
    pub(super) fn reserve_past(&mut self, statement: &VerifiedStatement) {
        let removes = is_removal(statement) && self.has_reserve(statement);
        let is_founder = self.genesis.is_founder(statement.issuer);
        let ReservedIds { by_admins, by_founders } = &mut self.needed;
        for (past, is_issuers_set) in [(by_admins, !is_founder), (by_founders, is_founder)] {
            if (removes && is_issuers_set) || past.0.contains(&statement.id()) {
                past.trace(&self.graph, &statement.tips);
            }
        }
    }

    /// Returns true for a valid join of `member` that only the limits keep out.
    pub(crate) fn has_no_room_for_join(&self, member: AuthorKey, statement: &VerifiedStatement) -> bool {
        statement.is_join_of(member) && !self.may_issue(statement) && self.check(statement).is_ok()
    }

    /// Returns true unless the statement is new, and beyond the ordinary bounds and its issuer's reserve.
    pub(crate) fn may_issue(&self, statement: &VerifiedStatement) -> bool {
        self.fits(statement, 100)
            || self.graph.is_known(statement.id())
            || self.has_reserve(statement)
            || self.release_min.is_first_of_issuer(statement)
    }

    /// Checks that the charter has capacity for a statement that was issued elsewhere.
    pub(super) fn check_capacity(&self, statement: &VerifiedStatement) -> Result<(), InsertError> {
        let is_in = |past: &MissingAncestors| past.0.contains(&statement.id());
        if self.fits(statement, ACCEPTED_PERCENT)
            || self.may_issue(statement)
            || (is_in(&self.needed.by_admins) && self.is_below(ADMIN_FACTOR))
            || (is_in(&self.needed.by_founders) && self.is_below(FOUNDER_FACTOR))
        {
            Ok(())
        } else {
            Err(InsertError::Full(self.len()))
        }
    }

    /// Counts a statement that is about to be added.
    pub(super) fn charge(&mut self, statement: &VerifiedStatement) {
        self.needed.by_admins.0.remove(&statement.id());
        self.needed.by_founders.0.remove(&statement.id());
        // A ticket holder can make an admin witness joins, so joins must not consume the admin's reserve.
        if !self.fits(statement, 100) && may_use_reserve(statement) {
            *self.reserve_used.entry(statement.issuer).or_default() += 1;
        }
        self.joins += usize::from(self.counts_as_join(statement));
    }

    /// Returns true if the statement is within this percentage of the ordinary bounds.
    fn fits(&self, statement: &VerifiedStatement, percent: usize) -> bool {
        let is_below = |count: usize, max: usize| count * 100 < max * percent;
        let kind_fits = if is_removal(statement) {
            is_below(self.authority.removals().len(), REMOVALS_MAX)
        } else {
            is_below(self.joins, STATEMENTS_JOINS_MAX) || !self.counts_as_join(statement)
        };
        kind_fits && is_below(self.len(), STATEMENTS_MAX)
    }

    /// The used share of the ordinary bound that is nearest, in percent.
    pub(crate) fn used_percent(&self) -> usize {
        let used = [
            (self.len(), STATEMENTS_MAX),
            (self.joins, STATEMENTS_JOINS_MAX),
            (self.authority.removals().len(), REMOVALS_MAX),
        ];
        used.into_iter().map(|(count, max)| count * 100 / max).max().unwrap_or(0)
    }

    /// Returns true if the charter is below `factor` times the bounds on statements and removals.
    fn is_below(&self, factor: usize) -> bool {
        self.len() < factor * STATEMENTS_MAX && self.authority.removals().len() < factor * REMOVALS_MAX
    }

    /// Returns true if the statement counts towards the bound on joins. Frontier parts by non-admins do, because any
    /// member can issue them.
    fn counts_as_join(&self, statement: &VerifiedStatement) -> bool {
        match &statement.body {
            StatementBody::Frontier(_) | StatementBody::AcceptBaseline(_) => !self.is_admin(statement.issuer),
            StatementBody::Join(_) => true,
            StatementBody::Grant(_)
            | StatementBody::Invite(_)
            | StatementBody::CloseInvite(_)
            | StatementBody::Revoke(_)
            | StatementBody::Succession(_)
            | StatementBody::Retention(_)
            | StatementBody::Erasure(_)
            | StatementBody::ErasureRequest(_) => false,
        }
    }

    /// Returns true if the statement is part of a removal by an admin who has reserve left.
    fn has_reserve(&self, statement: &VerifiedStatement) -> bool {
        let issuer = statement.issuer;
        // An admin can appoint more admins, each with a reserve, so only founders may use the last of the capacity.
        may_use_reserve(statement)
            && self.reserve_used.get(&issuer).is_none_or(|used| *used < STATEMENTS_RESERVE)
            && (self.is_below(ADMIN_FACTOR) || self.genesis.is_founder(issuer))
            && self.is_admin(issuer)
    }
}

fn may_use_reserve(statement: &VerifiedStatement) -> bool {
    match &statement.body {
        StatementBody::CloseInvite(_)
        | StatementBody::Revoke(_)
        | StatementBody::Frontier(_)
        | StatementBody::AcceptBaseline(_) => true,
        StatementBody::Grant(_)
        | StatementBody::Invite(_)
        | StatementBody::Join(_)
        | StatementBody::Succession(_)
        | StatementBody::Retention(_)
        | StatementBody::Erasure(_)
        | StatementBody::ErasureRequest(_) => false,
    }
}

fn is_removal(statement: &VerifiedStatement) -> bool {
    match &statement.body {
        StatementBody::CloseInvite(_) | StatementBody::Revoke(_) | StatementBody::Succession(_) => true,
        StatementBody::Grant(_)
        | StatementBody::Invite(_)
        | StatementBody::Join(_)
        | StatementBody::Frontier(_)
        | StatementBody::Retention(_)
        | StatementBody::Erasure(_)
        | StatementBody::ErasureRequest(_)
        | StatementBody::AcceptBaseline(_) => false,
    }
}
