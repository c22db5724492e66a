//! Planning of member removals, and reports on *late* changes: those that a removal did not accept.
//!
//! A revocation or key rotation carries a frontier, which lists the old key's changes that stay valid. The planner
//! computes it from the changes that are visible in the store.
//!
//! This module only reads a snapshot of the store, so it can run alongside the replica on a space of any size. A
//! [`Plan`] takes effect when its drafts are signed and submitted.

mod frontier;

use std::collections::BTreeSet;

pub use frontier::{LateRun, late_runs};

use crate::charter::{
    Accepted, Amendment, Charter, CloseInvite, Draft, Drafts, Grant, InviteState, Prefix, Revoke, Right,
    Role, StatementBody, Succession,
};
use crate::id::{AuthorKey, StatementId};
use crate::store::tables::{SpaceIndex, SpaceRecord};
use crate::store::{StoreError, StoreRead};
use crate::time::WallTime;

/// An error from planning an administrative operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PlanError {
    /// The issuer lacks the right.
    #[error("the signing key is not an admin of everything that this affects")]
    NotAdmin,
    /// The key has no right that the revocation would end.
    #[error("{0:.12} has no right to revoke there")]
    NothingToRevoke(AuthorKey),
    /// The target is senior to the issuer. Only an admin at least as near to the founders can remove this member or
    /// close its admin invite.
    #[error("{0:.12} is a more senior admin than the signing key")]
    Senior(AuthorKey),
    /// The space would have no admin left.
    #[error("this would remove the last admin of the space")]
    LastAdmin,
    /// There is no such statement or invite.
    #[error("unknown statement {0:.12}")]
    UnknownStatement(StatementId),
    /// The key is not a member, has been rotated too often, or its successor is already known.
    #[error("the key has no right that it can pass to the new key")]
    NoSuccession,
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The members to revoke and the invites to close.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Removal {
    /// The keys to revoke.
    pub members: BTreeSet<AuthorKey>,
    /// Revoke only rights within this prefix.
    pub scope: Option<Prefix>,
    /// Invites to close.
    pub invites: BTreeSet<StatementId>,
    /// Leave open the reusable invites by which the members joined.
    pub keep_invites: bool,
    /// Accept neither this statement nor any that cites it.
    pub reject_from: Option<StatementId>,
}

impl Removal {
    /// Returns true if a right on `prefix` is within the removal's scope.
    fn covers(&self, prefix: Option<&Prefix>) -> bool {
        let scope = Right { prefix: self.scope.clone(), ..Right::FOUNDER };
        scope.covers(Role::Admin, prefix)
    }
}

/// Unsigned statements and a summary of their effect.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Plan {
    /// The unsigned statements in causal order, frontier parts first.
    pub drafts: Vec<Draft>,
    /// The keys that lose a right, and the retired keys that are revoked with them, sorted.
    pub removed: Vec<AuthorKey>,
    /// The keys that gain or regain a right.
    pub granted: Vec<AuthorKey>,
    /// The usable invites that stop working.
    pub closed: Vec<StatementId>,
    /// The reusable invites that a removed key joined by and that still work.
    pub left_open: Vec<StatementId>,
    /// Number of accepted changes by the removed keys.
    pub changes: u64,
    /// Number of documents that contain those changes.
    pub documents: u64,
}

/// Plans statements of one issuer in one space.
pub struct Planner<'a> {
    store: &'a dyn StoreRead,
    index: SpaceIndex,
    charter: Charter,
    issuer: AuthorKey,
    time: WallTime,
}

impl<'a> Planner<'a> {
    /// Loads the space's charter.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be read.
    pub fn new(
        store: &'a dyn StoreRead,
        space: &SpaceRecord,
        issuer: AuthorKey,
        time: WallTime,
    ) -> Result<Self, StoreError> {
        Ok(Self { store, index: space.index, charter: Charter::load(store, space)?, issuer, time })
    }

    /// The charter before any plan.
    #[must_use]
    pub fn charter(&self) -> &Charter {
        &self.charter
    }

    /// Plans a grant. The plan is empty if the key has the right already.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`].
    pub fn grant(&self, grant: Grant) -> Result<Plan, PlanError> {
        let member = grant.member;
        let has_right =
            crate::charter::covers(&self.charter.rights_of(member), grant.role, grant.prefix.as_ref());
        let draft = self.charter.draft(self.issuer, self.time, StatementBody::Grant(grant));
        let drafts = vec![draft.map_err(|_| PlanError::NotAdmin)?];
        // A grant to a successor is never redundant: it outlasts a rival succession by the old key.
        if has_right && self.charter.lineage(member).len() == 1 {
            return Ok(Plan::default());
        }
        Ok(Plan { drafts, granted: vec![member], ..Plan::default() })
    }

    /// Plans revocations and invite closes that accept every change visible in this store.
    ///
    /// # Errors
    /// [`PlanError`] if any of them would be void or without effect, or no admin would remain.
    pub fn remove(&self, removal: &Removal) -> Result<Plan, PlanError> {
        let reduced = removal.reject_from.map(|from| self.without(from)).transpose()?;
        let base = reduced.as_ref().unwrap_or(&self.charter);
        let used = self.reusable_invites(base, removal);
        let mut invites = removal.invites.clone();
        invites.extend(used.iter().filter(|_| !removal.keep_invites));
        let mut revoked: Vec<_> = removal.members.iter().map(|key| (*key, removal.scope.clone())).collect();
        let retired = self.retired_keys(removal);
        revoked.extend(retired.iter().map(|key| (*key, None)));
        for id in &invites {
            let key = base.invite(*id).ok_or(PlanError::UnknownStatement(*id))?.invite().invite_key;
            // A bootstrap secret's key is itself a member, so revoke it with its invite. Check that the key is an
            // offline writer, because an invite could name any other member's key.
            let is_bootstrap_key = base.is_offline_key(key)
                && base.rights_of(key).iter().map(|right| right.role).max() == Some(Role::Writer);
            revoked.extend((is_bootstrap_key && !removal.members.contains(&key)).then_some((key, None)));
        }
        invites.retain(|id| base.invite(*id).is_some_and(|state| !state.is_closed()));
        // The issuer's own revocation goes last, because any statement after it would be void.
        revoked.sort_by_key(|(key, _)| *key == self.issuer);
        let tips = base.tips_covering(self.issuer, invites.iter().copied());
        let draft = |accepted| {
            let mut drafts = Drafts::new(self.charter.space(), self.issuer, tips.clone(), self.time);
            let frontier = drafts.frontier(accepted);
            for &invite in &invites {
                drafts.push(StatementBody::CloseInvite(CloseInvite { invite }));
            }
            for (member, scope) in revoked.iter().cloned() {
                drafts.amend(Amendment::Revoke(Revoke { member, scope, frontier }));
            }
            drafts.finish()
        };
        // Try the statements without a frontier first, to find out whose changes the frontier must list.
        let after = self.charter.trial(draft(Vec::new())).map_err(|_| PlanError::NotAdmin)?;
        self.check(removal, &after)?;
        let left_open =
            used.into_iter().filter(|id| after.invite(*id).is_some_and(|state| !state.is_closed()));
        let mut plan = Plan { left_open: left_open.collect(), ..self.plan(&after, reduced.as_ref(), draft)? };
        plan.removed.extend(retired);
        plan.removed.sort();
        Ok(plan)
    }

    /// Plans the issuer's succession by a new key.
    ///
    /// # Errors
    /// [`PlanError::NoSuccession`], or an error of the store.
    pub fn rotate(&self, successor: AuthorKey) -> Result<Plan, PlanError> {
        let draft = |accepted| {
            let tips = self.charter.tips_for(self.issuer);
            let mut drafts = Drafts::new(self.charter.space(), self.issuer, tips, self.time);
            let frontier = drafts.frontier(accepted);
            drafts.amend(Amendment::Succession(Succession { successor, frontier }));
            drafts.finish()
        };
        let after = self.charter.trial(draft(Vec::new())).map_err(|_| PlanError::NoSuccession)?;
        self.plan(&after, None, draft)
    }

    /// Returns the retired keys from which the members inherited their rights. Unless it is also revoked, such a key
    /// can still discard accepted work with a rival succession or a fork.
    fn retired_keys(&self, removal: &Removal) -> BTreeSet<AuthorKey> {
        // Revoking a predecessor of the issuer would void the rest of the plan.
        let issuer_lineage = self.charter.lineage(self.issuer);
        let members = removal.members.iter().filter(|_| removal.scope.is_none());
        let keys = members.flat_map(|key| self.charter.original_keys(*key));
        keys.filter(|key| !issuer_lineage.contains(key) && !removal.members.contains(key)).collect()
    }

    /// Checks that the removal takes full effect in `after`, the charter with the plan applied, and leaves an admin.
    fn check(&self, removal: &Removal, after: &Charter) -> Result<(), PlanError> {
        let has_right = |charter: &Charter, key| {
            charter.rights_of(key).iter().any(|right| removal.covers(right.prefix.as_ref()))
        };
        for &key in &removal.members {
            // A removed key may be revoked again: to reject its statements, or to stop it rejoining if it was removed
            // only because the member that witnessed its join was revoked.
            if !has_right(&self.charter, key) && !self.charter.is_removed(key) {
                return Err(PlanError::NothingToRevoke(key));
            }
            if has_right(after, key) {
                return Err(PlanError::Senior(key));
            }
        }
        if let Some(open) =
            removal.invites.iter().filter_map(|id| after.invite(*id)).find(|state| !state.is_closed())
        {
            return Err(PlanError::Senior(open.issuer()));
        }
        if after.members().any(|member| after.is_admin(member.key)) {
            Ok(())
        } else {
            Err(PlanError::LastAdmin)
        }
    }

    /// Builds the plan. `after` is the charter with the plan applied, and `draft` builds the statements for a given
    /// frontier. `reduced` is the charter without the statements that the plan rejects, if it rejects any.
    fn plan(
        &self,
        after: &Charter,
        reduced: Option<&Charter>,
        draft: impl Fn(Vec<Accepted>) -> Vec<Draft>,
    ) -> Result<Plan, PlanError> {
        let removed = with_more_rights(&self.charter, after);
        let frontier =
            frontier::accepted(self.store, self.index, after, reduced, self.charter.len(), &removed)?;
        let closed = self.charter.invites().filter(|state| self.is_usable(state)).map(InviteState::statement);
        Ok(Plan {
            drafts: draft(frontier.entries),
            removed,
            granted: with_more_rights(after, &self.charter),
            closed: closed.filter(|id| after.invite(*id).is_some_and(InviteState::is_closed)).collect(),
            left_open: Vec::new(),
            changes: frontier.changes,
            documents: frontier.documents,
        })
    }

    fn is_usable(&self, state: &InviteState) -> bool {
        !state.is_closed() && !state.is_used_up() && !state.is_expired(self.time)
    }

    /// Returns the invites in scope that the members or their earlier keys joined by, and whose secret still works.
    fn reusable_invites(&self, base: &Charter, removal: &Removal) -> Vec<StatementId> {
        let keys: BTreeSet<AuthorKey> =
            removal.members.iter().flat_map(|key| self.charter.lineage(*key)).collect();
        let invites = self.charter.invites().filter(|state| !state.joined().is_disjoint(&keys));
        let is_live =
            |state: &&InviteState| self.is_usable(state) || base.is_member(state.invite().invite_key);
        invites
            .filter_map(|state| base.invite(state.statement()))
            .filter(is_live)
            .filter(|state| removal.covers(state.invite().prefix.as_ref()))
            .map(InviteState::statement)
            .collect()
    }

    /// The charter without one statement and everything that cites it.
    fn without(&self, rejected: StatementId) -> Result<Charter, PlanError> {
        self.charter.statement(rejected).ok_or(PlanError::UnknownStatement(rejected))?;
        let mut charter = Charter::new(self.charter.genesis().clone());
        for statement in self.charter.statements().filter(|statement| statement.id() != rejected) {
            charter.restore(statement.clone());
        }
        Ok(charter)
    }
}

/// The keys that have a right in `one` that they lack in `other`.
fn with_more_rights(one: &Charter, other: &Charter) -> Vec<AuthorKey> {
    let members = one.members().filter(|member| {
        let others = other.rights_of(member.key);
        member.rights.iter().any(|right| !crate::charter::covers(&others, right.role, right.prefix.as_ref()))
    });
    members.map(|member| member.key).collect()
}
