//! Plans revocations and the closing of invites.
//!
//! A bootstrap secret is a ticket whose invite key is itself a member, so that key is revoked with its invite.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::{Plan, PlanError, Planner, first_seen};
use crate::base::feature::Release;
use crate::base::id::{AuthorKey, StatementId};
use crate::charter::{
    Accepted, Charter, CloseInvite, Draft, InviteState, Prefix, Revoke, Right, Role, StatementBody,
};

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
    /// The ephemeral members that are gone. Those that joined by a closed secret lose the right that it gave them.
    pub gone: BTreeSet<AuthorKey>,
    /// Plan only the effect on rights and invites, which needs no scan of the documents. The drafts must not be signed.
    pub is_preview: bool,
}

impl Removal {
    /// Returns true if a right on `prefix` is within the removal's scope.
    fn covers(&self, prefix: Option<&Prefix>) -> bool {
        let scope = Right { prefix: self.scope.clone(), ..Right::FOUNDER };
        scope.covers(Role::Admin, prefix)
    }
}

/// The statements of a removal, without the changes that it accepts.
#[derive(Default)]
struct Statements {
    /// The members that are marked as revoked from all spaces.
    from_all_spaces: Vec<AuthorKey>,
    /// The keys whose joins end with their secret's key.
    ended_joins: Vec<AuthorKey>,
    acceptance: Option<StatementBody>,
    invites: BTreeSet<StatementId>,
    revoked: Vec<(AuthorKey, Option<Prefix>)>,
}

impl Planner<'_> {
    /// Plans revocations and invite closes that accept every change visible in this store.
    ///
    /// # Errors
    /// [`PlanError`] if any of them would be void or without effect, or no admin would remain.
    pub fn remove(&self, removal: &Removal) -> Result<Plan, PlanError> {
        let rejection = removal.reject_from.map(|from| self.reject(from, removal)).transpose()?;
        let (reduced, mut unordered) =
            rejection.map_or((None, Vec::new()), |(rest, keys)| (Some(rest), keys));
        let base = reduced.as_ref().unwrap_or(&self.charter);
        let retired = self.retired_keys(removal);
        let (mut statements, gone) = self.statements(base, removal, &retired)?;
        // Try the statements without the accepted changes first, to find out whose changes the frontier must list.
        let trial = self.draft(base, &statements, Vec::new());
        let after = self.charter.trial(trial).map_err(|_| PlanError::NotAdmin)?;
        self.check(removal, &after)?;
        let is_open = |id: &StatementId| after.invite(*id).is_some_and(|state| !state.is_closed());
        let unclosed = Vec::from_iter(statements.invites.extract_if(.., is_open));
        let draft = |accepted| self.draft(base, &statements, accepted);
        let mut plan = match removal.is_preview {
            true => Plan { drafts: draft(Vec::new()), ..self.effect(&after) },
            false => self.plan(&after, reduced.as_ref(), draft)?,
        };
        let is_reusable = |state: &&InviteState| state.invite().uses != Some(1) && self.is_usable(state);
        let left_open = after.invites().filter(is_reusable).filter(|_| !removal.members.is_empty());
        plan.left_open = left_open.map(InviteState::statement).collect();
        let used = self.invites_used(removal);
        plan.kept_open = plan.left_open.iter().copied().filter(|id| used.contains(id)).collect();
        let is_equal =
            |key: &AuthorKey| *key != self.issuer && self.charter.are_equal_admins(self.issuer, *key);
        plan.equals = removal.members.iter().copied().filter(is_equal).collect();
        unordered.retain(|key| after.is_member(*key));
        plan.removed.extend(retired);
        plan.removed.sort();
        Ok(Plan { unclosed, unordered, gone, ..plan })
    }

    /// Returns the statements that a removal needs, and the gone members of the secrets that it closes.
    fn statements(
        &self,
        base: &Charter,
        removal: &Removal,
        retired: &BTreeSet<AuthorKey>,
    ) -> Result<(Statements, Vec<AuthorKey>), PlanError> {
        // A key is revoked again only by a more senior admin, or to reject some of its statements.
        let is_due = |key: &AuthorKey| {
            removal.reject_from.is_some() || !self.charter.is_revoked_for(self.issuer, *key)
        };
        let members = Vec::from_iter(removal.members.iter().copied().filter(is_due));
        let mut statements = Statements {
            // A removal can end a keeper's role indirectly, so the baseline is accepted whoever signed it.
            acceptance: self.acceptance(|_| removal.reject_from.is_none())?,
            revoked: members.iter().map(|key| (*key, removal.scope.clone())).collect(),
            from_all_spaces: if removal.is_from_all_spaces && removal.scope.is_none() {
                members
            } else {
                Vec::new()
            },
            ..Statements::default()
        };
        statements.revoked.extend(retired.iter().map(|key| (*key, None)));
        let mut gone = BTreeSet::new();
        for id in self.invites_to_close(base, removal) {
            let state = base.invite(id).ok_or(PlanError::UnknownStatement(id))?;
            if !state.is_closed() {
                statements.invites.insert(id);
            }
            let key = state.invite().invite_key;
            // An invite could name any other member's key, so check that it is one that runs no node, and no admin's.
            if !base.is_offline_key(key) || base.rights_of(key).iter().any(|right| right.role == Role::Admin)
            {
                continue;
            }
            let ended_before = statements.ended_joins.len();
            for &member in removal.gone.difference(&removal.members) {
                for joined in base.joined_as(member, id) {
                    gone.insert(member);
                    // Only for 0.8.0: it would leave these members their rights.
                    if base.release_min() > Release::PREVIOUS {
                        statements.ended_joins.push(joined);
                    }
                }
            }
            let has_effect = base.is_member(key) || statements.ended_joins.len() > ended_before;
            if has_effect && !statements.revoked.contains(&(key, None)) {
                statements.revoked.push((key, None));
            }
        }
        // The issuer's own revocation goes last, because any statement after it would be void.
        statements.revoked.sort_by_key(|(key, _)| *key == self.issuer);
        Ok((statements, gone.into_iter().collect()))
    }

    fn draft(&self, base: &Charter, statements: &Statements, mut accepted: Vec<Accepted>) -> Vec<Draft> {
        if statements.invites.is_empty() && statements.revoked.is_empty() {
            return Vec::new();
        }
        let mut drafts = base.drafts_citing_all(self.issuer, self.time);
        drafts.frontier(statements.from_all_spaces.iter().copied().map(Accepted::all_spaces).collect());
        accepted.extend(statements.ended_joins.iter().copied().map(Accepted::ended_join));
        let frontier = drafts.frontier(accepted);
        if let Some(acceptance) = &statements.acceptance {
            drafts.push(acceptance.clone());
        }
        for &invite in &statements.invites {
            drafts.push(StatementBody::CloseInvite(CloseInvite { invite }));
        }
        for (member, scope) in statements.revoked.iter().cloned() {
            drafts.push(StatementBody::Revoke(Revoke { member, scope, frontier }));
        }
        drafts.finish()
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
    fn invites_used(&self, removal: &Removal) -> BTreeSet<StatementId> {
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
