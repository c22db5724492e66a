//! Bounds on the size of a charter, arranged so that filling it cannot block a revocation.

use super::{Amendment, Charter, InsertError, Statement, StatementBody, VerifiedStatement};
use crate::id::AuthorKey;
use crate::limits::{
    REMOVALS_MAX, STATEMENTS_JOINS_MAX, STATEMENTS_MAX, STATEMENTS_RESERVE, STATEMENTS_STRUCK_MAX,
    STRUCK_REMOVALS_OF_KEY_MAX, SUCCESSIONS_OF_KEY_MAX,
};

impl Charter {
    /// Whether a statement that `from` sends may be inserted.
    ///
    /// From a non-member, only one join of its own may wait for missing statements, or strangers could evict what
    /// members sent. A removed key can backdate statements without end, so those are bounded too. They are not refused
    /// outright, because two admins who revoked each other must both be heard.
    #[must_use]
    pub fn may_bring(&self, from: AuthorKey, statement: &Statement) -> bool {
        if self.is_member(from) {
            return true;
        }
        if self.is_removed(statement.issuer) && self.authority.struck() >= STATEMENTS_STRUCK_MAX {
            return false;
        }
        self.graph.missing(&statement.tips).is_empty()
            || (statement.is_join_of(from) && !self.graph.awaits_join(from))
    }

    /// Whether this is a removal that only a member may deliver, so that removed keys cannot use up [`REMOVALS_MAX`].
    ///
    /// The bound must not apply between members: two that had reached it with different statements would never converge.
    pub(crate) fn is_excess_removal(&self, statement: &VerifiedStatement) -> bool {
        let issuer = statement.issuer;
        if !is_removal(statement) || !self.is_removed(issuer) {
            return false;
        }
        let is_own_and_struck =
            |at: &usize| self.graph.statement(*at).issuer == issuer && !self.authority.stands(*at);
        !self.authority.has_standing_admission(issuer)
            || self.authority.successions_of(issuer) >= SUCCESSIONS_OF_KEY_MAX
            || self.authority.removals().filter(is_own_and_struck).count() >= STRUCK_REMOVALS_OF_KEY_MAX
    }

    /// Checks that the charter has room for a statement.
    pub(super) fn room_for(&self, statement: &VerifiedStatement) -> Result<(), InsertError> {
        // Nodes can fill up with different statements, and a removal needs those that its issuer has.
        let is_needed = || self.graph.waiting().any(|waiting| self.has_reserve(waiting));
        if self.fits(statement, 1) || self.has_reserve(statement) || (self.fits(statement, 2) && is_needed())
        {
            Ok(())
        } else {
            Err(InsertError::Full(self.len()))
        }
    }

    /// Counts a statement that is about to be added.
    pub(super) fn charge(&mut self, statement: &VerifiedStatement) {
        if !self.fits(statement, 1) {
            *self.reserve_used.entry(statement.issuer).or_default() += 1;
        }
        self.joins += usize::from(self.counts_as_join(statement));
    }

    /// Whether the statement is within `factor` times the ordinary bounds.
    fn fits(&self, statement: &VerifiedStatement, factor: usize) -> bool {
        let kind_fits = if is_removal(statement) {
            self.authority.removals().len() < factor * REMOVALS_MAX
        } else {
            self.joins < factor * STATEMENTS_JOINS_MAX || !self.counts_as_join(statement)
        };
        kind_fits && self.len() < factor * STATEMENTS_MAX
    }

    /// Any member can issue frontier parts, so they share the bound on joins.
    fn counts_as_join(&self, statement: &VerifiedStatement) -> bool {
        match statement.amendment() {
            Some(Amendment::Frontier(_)) => !self.is_admin(statement.issuer),
            _ => matches!(statement.body, StatementBody::Join(_)),
        }
    }

    /// Whether the statement is part of a removal by an admin who has reserve left.
    fn has_reserve(&self, statement: &VerifiedStatement) -> bool {
        let issuer = statement.issuer;
        let removes = match statement.amendment() {
            Some(amendment) => !matches!(amendment, Amendment::Succession(_)),
            None => matches!(statement.body, StatementBody::CloseInvite(_)),
        };
        // An admin can appoint more admins, each with a reserve, so the last room is the founders'.
        let is_bounded =
            self.len() < 3 * STATEMENTS_MAX && self.authority.removals().len() < 3 * REMOVALS_MAX;
        removes
            && self.reserve_used.get(&issuer).is_none_or(|used| *used < STATEMENTS_RESERVE)
            && (is_bounded || self.genesis.is_founder(issuer))
            && self.is_admin(issuer)
    }
}

fn is_removal(statement: &VerifiedStatement) -> bool {
    match statement.amendment() {
        Some(amendment) => !matches!(amendment, Amendment::Frontier(_)),
        None => matches!(statement.body, StatementBody::CloseInvite(_)),
    }
}
