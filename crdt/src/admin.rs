//! Plans administrative operations, such as grants, member removals, key rotations and erasures. It also reports *late*
//! changes: those that a removal did not accept.
//!
//! A revocation or key rotation carries a frontier, which lists the old key's changes that stay valid. The planner
//! computes it from the changes that are visible in the store.
//!
//! This module only reads a snapshot of the store, so it can run alongside the replica on a space of any size. A
//! [`Plan`] takes effect when its drafts are signed and submitted.
//!
//! A *draft* is an unsigned statement. A frontier is stored as a chain of statements, its *parts*. Parts also carry
//! *markers*: entries that accept no change and record something else, such as a dismissal or a write-off. A key's
//! *lineage* is the key and those from which it inherited rights by rotation. A *void* statement is an unauthorised
//! one.

mod first_seen;
mod frontier;
mod retention;

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

pub use first_seen::{FirstSeen, first_seen};
pub use frontier::{LateRun, late_runs};
pub use retention::Erased;

use crate::charter::{
    Accepted, Charter, CloseInvite, Draft, Grant, InviteState, Prefix, Revoke, Right, Role, StatementBody,
    Succession,
};
use crate::id::DocumentName;
use crate::id::{AuthorKey, StatementId};
use crate::presence::SightingRecord;
use crate::store::Table;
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
    /// The key is not a node that may write the whole space.
    #[error("{0:.12} cannot be a keeper: it is not a node that may write the whole space")]
    NotKeeper(AuthorKey),
    /// No document matches.
    #[error("this node has no such document")]
    NothingToErase,
    /// This node cannot write the document's present value again.
    #[error("this node may not write {0:?}, so it cannot keep its present value")]
    NotWritable(DocumentName),
    /// The document's present value does not fit in one change.
    #[error("the value of {0:?} is too large to write as one change")]
    TooLarge(DocumentName),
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
    /// Accept neither this statement, nor any that cites it, nor the joins by the closed invites that reached this node
    /// after it.
    pub reject_from: Option<StatementId>,
    /// Record that the members are revoked from all of the issuer's spaces.
    pub is_from_all_spaces: bool,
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
    /// The reusable invites that still work. A removed host may hold their secrets.
    pub left_open: Vec<StatementId>,
    /// Those of them by which a removed host has joined.
    pub kept_open: Vec<StatementId>,
    /// The revoked admins that are as senior as the issuer, and so can still revoke it in turn.
    pub equals: Vec<AuthorKey>,
    /// The members that stay although they may have joined after the rejected statement: this node does not know.
    pub unordered: Vec<AuthorKey>,
    /// Number of accepted changes by the removed keys, or of erased changes.
    pub changes: u64,
    /// Number of documents that contain those changes.
    pub documents: u64,
    /// The documents whose history is erased.
    pub erased: Vec<DocumentName>,
}

/// Plans statements of one issuer in one space.
pub struct Planner<'a> {
    store: &'a dyn StoreRead,
    index: SpaceIndex,
    charter: Arc<Charter>,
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
        Ok(Self::with_charter(store, space.index, Arc::new(Charter::load(store, space)?), issuer, time))
    }

    /// Uses a charter that was taken from the replica just before the snapshot `store`. A statement that arrived in
    /// between is concurrent with the plan.
    pub fn with_charter(
        store: &'a dyn StoreRead,
        index: SpaceIndex,
        charter: Arc<Charter>,
        issuer: AuthorKey,
        time: WallTime,
    ) -> Self {
        Self { store, index, charter, issuer, time }
    }

    /// The charter before any plan.
    #[must_use]
    pub fn charter(&self) -> &Charter {
        &self.charter
    }

    /// Returns true if a revocation of `key` stands that is at least as senior as one by the issuer would be.
    #[must_use]
    pub fn is_revoked(&self, key: AuthorKey) -> bool {
        self.charter.is_revoked_for(self.issuer, key)
    }

    /// Plans the dismissal of *incidents*, the reports of hidden work or reversed decisions: on every node if the
    /// issuer is an admin, and otherwise on its own.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`] if the issuer is not a member.
    pub fn dismiss(&self, incidents: impl IntoIterator<Item = [u8; 16]>) -> Result<Plan, PlanError> {
        if !self.charter.is_member(self.issuer) {
            return Err(PlanError::NotAdmin);
        }
        let mut drafts = self.drafts();
        drafts.frontier(incidents.into_iter().map(Accepted::marker).collect());
        Ok(Plan { drafts: drafts.finish(), ..Plan::default() })
    }

    /// Plans a *write-off*, which declares that absent members are gone. It lapses if a member is heard from again.
    /// With `is_forced`, they are also left out of the warnings about versions and clocks.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`], or an error of the store.
    pub fn write_off(&self, members: &[AuthorKey], is_forced: bool) -> Result<Plan, PlanError> {
        if !self.charter.is_admin(self.issuer) {
            return Err(PlanError::NotAdmin);
        }
        let mut markers = Vec::new();
        for member in members {
            let row =
                self.store.value(Table::Sightings, &[self.index.all().as_slice(), &member.0].concat())?;
            let sighting =
                row.map(|row| crate::store::tables::record::<SightingRecord>(&row, "sighting record"));
            let last = sighting.transpose()?.and_then(|sighting| sighting.beacon);
            // Without a readable heartbeat, only the time of the write-off shows whether the member has returned.
            let last = last
                .and_then(|bytes| crate::codec::decode::<crate::presence::Beacon>(&bytes, "heartbeat").ok());
            markers.push(Accepted::write_off(*member, last.map_or(0, |last| last.counter), is_forced));
        }
        let mut drafts = self.drafts();
        drafts.frontier(markers);
        Ok(Plan { drafts: drafts.finish(), ..Plan::default() })
    }

    /// Plans a grant. The plan is empty if the key has the right already.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`].
    pub fn grant(&self, grant: Grant) -> Result<Plan, PlanError> {
        let member = grant.member;
        let has_right =
            crate::charter::covers(&self.charter.rights_of(member), grant.role, grant.prefix.as_ref());
        let plan = self.grant_again(grant)?;
        // A grant to a successor is never redundant: it outlasts a rival succession by the old key.
        Ok(if has_right && self.charter.lineage(member).len() == 1 { Plan::default() } else { plan })
    }

    /// Like [`Self::grant`], even if the key has the right.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`].
    pub fn grant_again(&self, grant: Grant) -> Result<Plan, PlanError> {
        let granted = vec![grant.member];
        let draft = self.charter.draft(self.issuer, self.time, StatementBody::Grant(grant));
        Ok(Plan { drafts: vec![draft.map_err(|_| PlanError::NotAdmin)?], granted, ..Plan::default() })
    }

    /// Plans revocations and invite closes that accept every change visible in this store.
    ///
    /// # Errors
    /// [`PlanError`] if any of them would be void or without effect, or no admin would remain.
    pub fn remove(&self, removal: &Removal) -> Result<Plan, PlanError> {
        let rejection = removal.reject_from.map(|from| self.reject(from, removal)).transpose()?;
        let (reduced, mut unordered) =
            rejection.map_or((None, Vec::new()), |(rest, keys)| (Some(rest), keys));
        let base = reduced.as_ref().unwrap_or(&self.charter);
        let mut invites = self.invites_to_close(base, removal);
        let mut revoked: Vec<_> = removal.members.iter().map(|key| (*key, removal.scope.clone())).collect();
        let retired = self.retired_keys(removal);
        revoked.extend(retired.iter().map(|key| (*key, None)));
        for id in &invites {
            let key = base.invite(*id).ok_or(PlanError::UnknownStatement(*id))?.invite().invite_key;
            // A bootstrap secret is a ticket whose invite key is itself a member, so revoke that key with its invite.
            // Check that it is an offline writer (one that runs no node), because an invite could name any other
            // member's key.
            let is_bootstrap_key = base.is_offline_key(key)
                && base.rights_of(key).iter().map(|right| right.role).max() == Some(Role::Writer);
            revoked.extend((is_bootstrap_key && !removal.members.contains(&key)).then_some((key, None)));
        }
        invites.retain(|id| base.invite(*id).is_some_and(|state| !state.is_closed()));
        // The issuer's own revocation goes last, because any statement after it would be void.
        revoked.sort_by_key(|(key, _)| *key == self.issuer);
        let has_removals = !(invites.is_empty() && revoked.is_empty());
        // A removal can end a keeper's role indirectly, so the baseline is accepted whoever signed it.
        let acceptance = self.acceptance(|_| removal.reject_from.is_none())?;
        let draft = |accepted| {
            if !has_removals {
                return Vec::new();
            }
            let mut drafts = base.drafts_citing_all(self.issuer, self.time);
            if removal.is_from_all_spaces && removal.scope.is_none() {
                drafts.frontier(removal.members.iter().copied().map(Accepted::all_spaces).collect());
            }
            let frontier = drafts.frontier(accepted);
            acceptance.clone().map(|accepted| drafts.push(accepted));
            for &invite in &invites {
                drafts.push(StatementBody::CloseInvite(CloseInvite { invite }));
            }
            for (member, scope) in revoked.iter().cloned() {
                drafts.push(StatementBody::Revoke(Revoke { member, scope, frontier }));
            }
            drafts.finish()
        };
        // Try the statements without a frontier first, to find out whose changes the frontier must list.
        let after = self.charter.trial(draft(Vec::new())).map_err(|_| PlanError::NotAdmin)?;
        self.check(removal, &after)?;
        let is_reusable = |state: &&InviteState| state.invite().uses != Some(1) && self.is_usable(state);
        let left_open = after.invites().filter(is_reusable).filter(|_| !removal.members.is_empty());
        let is_equal =
            |key: &AuthorKey| *key != self.issuer && self.charter.are_equal_admins(self.issuer, *key);
        unordered.retain(|key| after.is_member(*key));
        let left_open = Vec::from_iter(left_open.map(InviteState::statement));
        let used = self.invites_used(removal);
        let mut plan = Plan {
            kept_open: left_open.iter().copied().filter(|id| used.contains(id)).collect(),
            left_open,
            equals: removal.members.iter().copied().filter(is_equal).collect(),
            unordered,
            ..self.plan(&after, reduced.as_ref(), draft)?
        };
        plan.removed.extend(retired);
        plan.removed.sort();
        Ok(plan)
    }

    /// Plans the issuer's succession by a new key.
    ///
    /// # Errors
    /// [`PlanError::NoSuccession`], or an error of the store.
    pub fn rotate(&self, successor: AuthorKey) -> Result<Plan, PlanError> {
        let acceptance = self.acceptance(|signer| signer == self.issuer)?;
        let draft = |accepted| {
            let mut drafts = self.charter.drafts_citing_all(self.issuer, self.time);
            let frontier = drafts.frontier(accepted);
            acceptance.clone().map(|accepted| drafts.push(accepted));
            drafts.push(StatementBody::Succession(Succession { successor, frontier }));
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
        if after.admins().next().is_some() { Ok(()) } else { Err(PlanError::LastAdmin) }
    }

    /// Builds the plan. `after` is the charter with the plan applied, and `draft` builds the statements for a given
    /// frontier. `reduced` is the charter without the statements that the plan rejects, if it rejects any.
    fn plan(
        &self,
        after: &Charter,
        reduced: Option<&Charter>,
        draft: impl Fn(Vec<Accepted>) -> Vec<Draft>,
    ) -> Result<Plan, PlanError> {
        let removed = self.charter.with_more_rights_than(after);
        let mut frontier =
            frontier::accepted(self.store, self.index, after, reduced, self.charter.len(), &removed)?;
        frontier.entries.extend(self.baseline_marker(after)?);
        let closed = after
            .closed_since(&self.charter)
            .filter(|state| self.is_usable(state))
            .map(InviteState::statement);
        Ok(Plan {
            drafts: draft(frontier.entries),
            removed,
            granted: after.with_more_rights_than(&self.charter),
            closed: closed.collect(),
            changes: frontier.changes,
            documents: frontier.documents,
            ..Plan::default()
        })
    }

    fn is_usable(&self, state: &InviteState) -> bool {
        !state.is_closed() && !state.is_used_up() && !state.is_expired(self.time)
    }

    /// Returns the named invites and, unless they are to be kept, those in scope that the members or their earlier keys
    /// joined by and whose secret still works.
    fn invites_to_close(&self, base: &Charter, removal: &Removal) -> BTreeSet<StatementId> {
        let invites = self.invites_used(removal).into_iter();
        let is_live =
            |state: &&InviteState| self.is_usable(state) || base.is_member(state.invite().invite_key);
        invites
            .filter_map(|id| base.invite(id))
            .filter(is_live)
            .filter(|state| !removal.keep_invites && removal.covers(state.invite().prefix.as_ref()))
            .map(InviteState::statement)
            .chain(removal.invites.iter().copied())
            .collect()
    }

    /// The invites by which the members of a removal have joined, under any of their keys.
    pub(super) fn invites_used(&self, removal: &Removal) -> BTreeSet<StatementId> {
        let keys = removal.members.iter().flat_map(|key| self.charter.lineage(*key));
        keys.flat_map(|key| Vec::from_iter(self.charter.invites_used_by(key))).collect()
    }

    /// Returns the charter without the statements that a removal rejects, starting with `from`. Also returns the keys
    /// that joined by an invite that it closes, at an unknown time relative to `from`.
    fn reject(&self, from: StatementId, removal: &Removal) -> Result<(Charter, Vec<AuthorKey>), PlanError> {
        self.charter.statement(from).ok_or(PlanError::UnknownStatement(from))?;
        let seen = first_seen(self.store, self.index)?;
        let closed = self.invites_to_close(&self.charter, removal);
        let arrival = |id| seen.get(&id).map(|seen| seen.commit);
        let concurrent = BTreeSet::from_iter(self.charter.beyond(&[from]).map(|statement| statement.id()));
        let named: BTreeSet<_> = removal.members.iter().flat_map(|key| self.charter.lineage(*key)).collect();
        let mut charter = Charter::new(self.charter.genesis().clone());
        let mut unordered = Vec::new();
        for statement in self.charter.statements().filter(|statement| statement.id() != from) {
            if let StatementBody::Join(join) = &statement.body
                && closed.contains(&join.invite)
                && concurrent.contains(&statement.id())
                && !named.contains(&join.member)
            {
                // Concurrent statements have no causal order, so the commit in which each reached this node decides.
                match arrival(statement.id()).cmp(&arrival(from)) {
                    Ordering::Greater => continue,
                    Ordering::Equal => unordered.push(join.member),
                    Ordering::Less => {}
                }
            }
            // This skips a statement that cites a missing one, which drops the descendants of the rejected ones too.
            charter.restore(statement.clone());
        }
        Ok((charter, unordered))
    }
}
