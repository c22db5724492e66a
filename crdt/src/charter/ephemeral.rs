//! Charter support for short-lived hosts, which keeps it usable when thousands have joined.
//!
//! Such hosts join with a [bootstrap secret](super::offline). An admin can mark a secret as *ephemeral*, which makes its
//! hosts ephemeral members. That changes no right: it only lets nodes stop waiting for them after a set time of absence.
//!
//! Closing a secret revokes its key. That revocation can list hosts whose joins end with it, so that any number of them
//! take one removal. Their keys are not revoked, and can join with another secret.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::graph::Closure;
use super::{Accepted, Charter, Draft, Drafts, InviteState, Revoke, StatementBody};
use crate::base::id::{AuthorKey, StatementId};
use crate::base::limits::TIPS_MAX;
use crate::base::time::WallTime;

/// The earliest statements, which a trimmed charter keeps. They usually admit the lasting hosts.
const FIRST_STATEMENTS: usize = 64;

/// The terms on which a member joined with an ephemeral secret.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    /// The absence after which it is gone.
    pub(crate) gone_after: Duration,
    pub(crate) joined: WallTime,
}

/// The part of a charter that decides which members are ephemeral.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct EphemeralSecrets {
    gone_after: BTreeMap<AuthorKey, Duration>,
    keepers: Vec<AuthorKey>,
}

impl EphemeralSecrets {
    pub(crate) fn of(charter: &Charter) -> Self {
        let markers = charter.write_offs();
        let keys = charter.invites().map(|state| state.invite().invite_key);
        let gone_after = BTreeMap::from_iter(keys.filter_map(|key| Some((key, markers.gone_after(key)?))));
        Self { keepers: if gone_after.is_empty() { Vec::new() } else { charter.keepers() }, gone_after }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.gone_after.is_empty()
    }

    /// Returns `None` for an admin, a keeper, and a member with a right from anything but an ephemeral secret.
    pub(crate) fn terms(&self, charter: &Charter, member: AuthorKey) -> Option<Terms> {
        if self.is_empty() || self.keepers.contains(&member) || charter.is_admin(member) {
            return None;
        }
        let terms = charter.authority.live(member).iter().map(|title| {
            let statement = charter.graph.statement(charter.authority.title(*title).chain[0].link?);
            let StatementBody::Join(join) = &statement.body else { return None };
            Some(Terms { gone_after: *self.gone_after.get(&join.invite_key)?, joined: statement.time })
        });
        terms.collect::<Option<Vec<_>>>()?.into_iter().max_by_key(|terms| terms.joined)
    }
}

/// Drafts the marker for the secret with this key.
#[must_use]
pub fn mark_ephemeral(
    charter: &Charter,
    admin: AuthorKey,
    time: WallTime,
    secret: AuthorKey,
    gone_after: Duration,
) -> Vec<Draft> {
    let mut drafts = Drafts::new(charter.space, admin, charter.tips_for(admin), time);
    drafts.frontier(vec![Accepted::ephemeral(secret, gone_after)]);
    drafts.finish()
}

/// Returns those of `members` that are not ephemeral.
pub fn lasting_members(charter: &Charter, members: impl Iterator<Item = AuthorKey>) -> Vec<AuthorKey> {
    let secrets = EphemeralSecrets::of(charter);
    members.filter(|member| secrets.terms(charter, *member).is_none()).collect()
}

/// The part of a charter that a new secret by `admin` needs. With ephemeral hosts, that omits most joins.
///
/// It has every removal with its causal past, so the secret admits and trusts no removed key. It has an earlier invite, so
/// its hosts know that the fleet exists.
#[must_use]
pub fn charter_for_secret(charter: &Charter, admin: AuthorKey) -> Charter {
    if EphemeralSecrets::of(charter).is_empty() {
        return charter.clone();
    }
    let Charter { graph, authority, .. } = charter;
    let first_invite =
        charter.invites().map(InviteState::statement).filter_map(|id| graph.position(id)).min();
    let titles = authority.live(admin).iter().flat_map(|title| authority.title(*title).links());
    let mut needed =
        Vec::from_iter((0..charter.len().min(FIRST_STATEMENTS)).chain(first_invite).chain(titles));
    needed.extend(authority.removals());
    let kept = graph.closure_bits(&needed);
    let mut trimmed = Charter::new(charter.genesis.clone());
    let mut statements = (0..charter.len()).filter(|at| kept.contains(*at)).map(|at| graph.statement(at));
    if statements.all(|statement| trimmed.insert(statement.clone()).is_ok()) {
        trimmed
    } else {
        charter.clone()
    }
}

impl Charter {
    /// The joins that a revocation ends: those by the revoked secret, in its causal past, whose key its frontier lists.
    pub(super) fn joins_ended_by(&self, revoke: &Revoke, cited: &Closure) -> Vec<usize> {
        let secrets = self.invites().filter(|state| state.invite().invite_key == revoke.member);
        let mut joins = Vec::from_iter(secrets.flat_map(InviteState::joins));
        if joins.is_empty() || revoke.scope.is_some() {
            return Vec::new();
        }
        let entries = self.parts_from(revoke.frontier).flat_map(|part| self.entries(part));
        let listed = BTreeSet::from_iter(entries.map(|entry| entry.item));
        joins.retain(|(at, member)| {
            cited.contains(*at) && listed.contains(&Accepted::ended_join(*member).item)
        });
        joins.into_iter().map(|(at, _)| at).collect()
    }

    /// The keys under which a member has joined by an invite, if it still has a right from that.
    pub(crate) fn joined_as(
        &self,
        member: AuthorKey,
        invite: StatementId,
    ) -> impl Iterator<Item = AuthorKey> {
        self.authority.live(member).iter().filter_map(move |title| {
            match &self.graph.statement(self.authority.title(*title).chain[0].link?).body {
                StatementBody::Join(join) if join.invite == invite => Some(join.member),
                _ => None,
            }
        })
    }

    /// Drafts anchors that cite the tips, once there are more than one statement can cite.
    ///
    /// No join with a secret cites another, so each stays a tip. Peers compare charters by their tips, and beyond the
    /// number that they tell each other, every difference would resend all later joins.
    pub(crate) fn merge_tips(&self, issuer: AuthorKey, time: WallTime) -> Vec<Draft> {
        if self.graph.tips(TIPS_MAX + 1).len() <= TIPS_MAX {
            return Vec::new();
        }
        self.drafts_citing_all(issuer, time).finish()
    }
}
