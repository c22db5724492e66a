//! Plans administrative operations, such as grants, member removals, key rotations and erasures. It also reports late
//! changes.
//!
//! A revocation or key rotation carries a frontier, which lists the old key's changes that stay valid. The planner
//! computes it from the changes that are visible in the store.
//!
//! This module only reads a snapshot of the store, so it can run alongside the replica on a space of any size. A
//! [`Plan`] takes effect when its drafts are signed and submitted.

mod first_seen;
mod frontier;
mod removal;
mod retention;
pub mod verify;

use std::sync::Arc;

pub use first_seen::{FirstSeen, first_seen};
pub use frontier::{LateRun, late_runs};
pub use removal::Removal;
pub use retention::{Erased, Settling};

use crate::base::feature::Release;
use crate::base::id::DocumentName;
use crate::base::id::{AuthorKey, StatementId};
use crate::base::time::WallTime;
use crate::charter::{
    Accepted, Charter, Draft, Grant, InviteState, Right, StatementBody, Succession, covers,
};
use crate::protocol::membership::StoredMember;
use crate::store::Table;
use crate::store::tables::{SpaceIndex, SpaceRecord};
use crate::store::{StoreError, StoreRead};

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
    /// The key has a right that includes the granted one, and a grant takes nothing away.
    #[error("{0:.12} has more than that, and a grant only adds rights")]
    HasMore(AuthorKey),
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
    /// No member can carry out an erasure.
    #[error("no keeper is left that could erase")]
    NoKeeper,
    /// Members of the previous release could not follow.
    #[error("this needs the space's level to be {}", Release::CURRENT)]
    BelowLevel,
    /// No document matches.
    #[error("this node has no such document")]
    NothingToErase,
    /// This node cannot write a document that must be prepared for its erasure.
    #[error("this node may not write {0:?}, so it cannot prepare it for the erasure")]
    NotWritable(DocumentName),
    /// The document's present value does not fit in one change.
    #[error("the value of {0:?} is too large to write as one change")]
    TooLarge(DocumentName),
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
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
    /// Those of them that the removal is meant to close, but only a more senior admin can.
    pub unclosed: Vec<StatementId>,
    /// The gone members that joined by the closed secrets. They keep their rights below the space's level.
    pub gone: Vec<AuthorKey>,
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

    /// Plans the dismissal of incidents: on every node if the issuer is an admin, and otherwise on its own.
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

    /// Plans a write-off of absent members. With `is_forced`, they are also left out of the warnings about versions and
    /// clocks.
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
                row.map(|row| crate::store::tables::record::<StoredMember>(&row, "sighting record"));
            let last = sighting.transpose()?.and_then(|sighting| sighting.heartbeat);
            // Without a readable heartbeat, only the time of the write-off shows whether the member has returned.
            let last = last.and_then(|bytes| {
                crate::base::codec::decode::<crate::protocol::membership::Heartbeat>(&bytes, "heartbeat").ok()
            });
            let counter = last.map_or(0, |last| last.counter);
            markers.push(Accepted::write_off(
                *member,
                counter,
                is_forced,
                self.charter.release_min() > Release::PREVIOUS,
            ));
        }
        let mut drafts = self.drafts();
        drafts.frontier(markers);
        Ok(Plan { drafts: drafts.finish(), ..Plan::default() })
    }

    /// Plans a grant. The plan is empty if the key has the right already.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`] or [`PlanError::HasMore`].
    pub fn grant(&self, grant: Grant) -> Result<Plan, PlanError> {
        let member = grant.member;
        let has_right = covers(&self.charter.rights_of(member), grant.role, grant.prefix.as_ref());
        let plan = self.grant_again(grant)?;
        // A grant to a successor is never redundant: it outlasts a rival succession by the old key.
        Ok(if has_right && self.charter.lineage(member).len() == 1 { Plan::default() } else { plan })
    }

    /// Like [`Self::grant`], even if the key has the right.
    ///
    /// # Errors
    /// [`PlanError::NotAdmin`] or [`PlanError::HasMore`].
    pub fn grant_again(&self, grant: Grant) -> Result<Plan, PlanError> {
        let member = grant.member;
        let right = Right { role: grant.role, prefix: grant.prefix.clone() };
        let draft = self.charter.draft(self.issuer, self.time, StatementBody::Grant(grant));
        let draft = draft.map_err(|_| PlanError::NotAdmin)?;
        let held = self.charter.rights_of(member);
        if covers(&held, right.role, right.prefix.as_ref()) && !held.contains(&right) {
            return Err(PlanError::HasMore(member));
        }
        Ok(Plan { drafts: vec![draft], granted: vec![member], ..Plan::default() })
    }

    /// Plans the issuer's succession by a new key.
    ///
    /// # Errors
    /// [`PlanError::NoSuccession`], or an error of the store.
    pub fn rotate(&self, successor: AuthorKey) -> Result<Plan, PlanError> {
        let acceptance = self.acceptance(|header| header.author() == self.issuer)?;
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

    /// Builds the plan. `after` is the charter with the plan applied, and `draft` builds the statements for a given
    /// frontier. `reduced` is the charter without the statements that the plan rejects, if it rejects any.
    fn plan(
        &self,
        after: &Charter,
        reduced: Option<&Charter>,
        draft: impl Fn(Vec<Accepted>) -> Vec<Draft>,
    ) -> Result<Plan, PlanError> {
        let effect = self.effect(after);
        let mut frontier =
            frontier::accepted(self.store, self.index, after, reduced, self.charter.len(), &effect.removed)?;
        frontier.entries.extend(self.baseline_marker(after)?);
        Ok(Plan {
            drafts: draft(frontier.entries),
            changes: frontier.changes,
            documents: frontier.documents,
            ..effect
        })
    }

    /// The rights and invites in which `after` differs from the charter.
    fn effect(&self, after: &Charter) -> Plan {
        let closed = after.closed_since(&self.charter).filter(|state| self.is_usable(state));
        Plan {
            removed: self.charter.with_more_rights_than(after),
            granted: after.with_more_rights_than(&self.charter),
            closed: closed.map(InviteState::statement).collect(),
            ..Plan::default()
        }
    }

    fn is_usable(&self, state: &InviteState) -> bool {
        !state.is_closed() && !state.is_used_up() && !state.is_expired(self.time)
    }
}
