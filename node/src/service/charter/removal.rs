//! Revokes members and closes invites.
//!
//! A removal keeps only the changes and joins that this node has. So the node first syncs with a permanent member that
//! remains, and afterwards waits until one has the removal. Neither applies if there is none.

use std::collections::BTreeSet;
use std::time::Duration;

use starling_api::{
    Code, Problem,
    charter::{CharterChange, Revoke},
    member::Holder,
    prefix,
    space::Role,
};
use starling_crdt::admin::{Plan, PlanError, Planner, Removal};
use starling_crdt::base::id::{AuthorKey, SpaceId, StatementId};
use starling_crdt::charter::{Charter, InviteState, Prefix};
use starling_crdt::replica::Nodes;
use starling_crdt::replica::{CheckRequest, Need, Selection, Subject, WaitRequest};

use super::retention::UNDOES_PRUNES;
use super::{Planned, Signing, describe, find_member, key, malformed};
use crate::service::{
    Service, ServiceError,
    access::Part,
    backend::Backend,
    freshness::ALLOW_STALE,
    refused,
    roster::{PREFIX_DIGITS_MIN, Roster, is_live},
};

/// Time for a member to confirm a removal. With the longest sync before it, a request stays below a client's 30 s.
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(9);
/// Time for a leaf's hub to say which members are alive.
const HUB_TIME_MAX: Duration = Duration::from_secs(2);

impl Service {
    /// Revokes members and closes invites. Their changes that are visible on this node at this moment remain accepted.
    pub async fn revoke(&self, space: &str, request: Revoke) -> Result<CharterChange, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        if request.members.is_empty()
            && request.invites.is_empty()
            && request.away_for_s.is_none()
            && request.successor.is_none()
        {
            return Err(refused(Code::BadRequest, "give members, away_for_s or invites"));
        }
        let signing =
            Signing { issuer: request.issuer.as_deref().map(key).transpose()?, dry_run: request.dry_run };
        if !request.allow_stale {
            signing.await_issuer(node, space, ALLOW_STALE).await?;
        }
        if !request.allow_stale && !request.dry_run {
            // A node that is about to finish its first sync may not know the names yet.
            node.check(space, Need::Synced.into()).await?.ok();
            let mut effect_only = Removal::default();
            effect_only.is_preview = true;
            let preview = carry_out(node, space, signing.preview(), &request, effect_only).await?;
            if !preview.statements.is_empty() {
                sync(node, space, &request, &preview).await?;
            }
        }
        let mut change = carry_out(node, space, signing, &request, Removal::default()).await?;
        // A repeated request waits too. With drafts, their submission does.
        if !request.dry_run && change.drafts.as_ref().is_none_or(Vec::is_empty) {
            change.unconfirmed = !deliver(node, space).await?;
        }
        Ok(change)
    }
}

async fn carry_out(
    node: &Backend,
    space: SpaceId,
    signing: Signing,
    request: &Revoke,
    mut removal: Removal,
) -> Result<CharterChange, ServiceError> {
    let roster = if request.away_for_s.is_some() {
        Roster::load(node, space).await?
    } else {
        let texts = Vec::from_iter(request.members.iter().chain(&request.issuer).cloned());
        Roster::select(node, space, &texts).await?
    };
    removal.gone = gone(node, space).await?;
    let request = request.clone();
    let plan = move |planner: &Planner<'_>, roster: &Roster| plan_removal(planner, roster, &request, removal);
    signing.change(node, space, roster, plan).await
}

/// The short-lived hosts that are known to be gone. A leaf hears nothing of other leaves unless it asks its hub.
async fn gone(node: &Backend, space: SpaceId) -> Result<BTreeSet<AuthorKey>, ServiceError> {
    if node.handle.link().is_leaf && !node.gone_members(space).await?.is_empty() {
        let wait = WaitRequest::new(
            Subject::Statements(remaining(node, space).await?),
            Nodes::Reachable,
            HUB_TIME_MAX,
        );
        if !node.wait(space, wait).await.is_ok_and(|waited| !waited.holders.is_empty()) {
            return Ok(BTreeSet::new());
        }
    }
    Ok(node.gone_members(space).await?.iter().map(|report| report.member.key).collect())
}

/// The other permanent members that are not written off, and have not left the space.
async fn remaining(node: &Backend, space: SpaceId) -> Result<BTreeSet<AuthorKey>, ServiceError> {
    let reports = node.select(space, Selection { remaining: true, ..Selection::default() }).await?.reports;
    Ok(reports.iter().filter(|report| !report.is_ephemeral).map(|report| report.member.key).collect())
}

/// Fails unless this node's copy is recent enough for the previewed removal.
async fn sync(
    node: &Backend,
    space: SpaceId,
    request: &Revoke,
    preview: &CharterChange,
) -> Result<(), ServiceError> {
    let keys =
        |holders: &[Holder]| holders.iter().map(|holder| key(&holder.key)).collect::<Result<Vec<_>, _>>();
    let revoked = BTreeSet::from_iter(keys(&preview.revoked)?);
    let one_of = &remaining(node, space).await? - &revoked;
    let keepers = keys(&preview.keepers)?;
    let expels = "a removal could expel newer members and hide confirmed writes";
    // To a node that is cut off, every member is away, so it cannot tell that none remains.
    let is_by_absence = request.away_for_s.is_some();
    let (need, effect) = if !keepers.is_empty() && (is_by_absence || !one_of.is_empty()) {
        (Need::of_keepers(&keepers, node.key()), UNDOES_PRUNES)
    } else if is_by_absence {
        (Need::Recent, expels)
    } else {
        (Need::Synced, expels)
    };
    node.freshness()
        .require(space, CheckRequest { revoked, one_of, ..need.into() }, effect, ALLOW_STALE)
        .await
}

/// Waits until a permanent member has this node's statements. Returns false if there is one, and none confirms in time.
pub(super) async fn deliver(node: &Backend, space: SpaceId) -> Result<bool, ServiceError> {
    let members = remaining(node, space).await?;
    if members.is_empty() {
        return Ok(true);
    }
    let wait = WaitRequest::new(Subject::Statements(members), Nodes::Count(1), DELIVERY_TIME_MAX);
    Ok(node.wait(space, wait).await.is_ok_and(|waited| waited.satisfied))
}

/// Plans the rotation of a node's key that was saved. A node that still runs would lose its membership.
fn plan_succession(planner: &Planner<'_>, roster: &Roster, request: &Revoke, successor: &str) -> Planned {
    let is_alone = request.members.is_empty() && request.invites.is_empty() && request.away_for_s.is_none();
    let old = key(request
        .issuer
        .as_deref()
        .filter(|_| is_alone)
        .ok_or_else(|| malformed("successor needs issuer, and excludes members and invites"))?)?;
    if roster.get(old).is_some_and(is_live) {
        let problem = Problem::new(Code::NotAllowed, "this is the key of a node that is running");
        return Err(problem.with_hint("stop that node and run `starling id rotate` on its host").into());
    }
    let plan = planner.rotate(key(successor)?)?;
    Ok((describe(&plan, roster, [old]), plan.drafts))
}

/// Plans a removal without the members that are too senior, unless they were `named`. Also returns those members.
fn remove_juniors(
    planner: &Planner<'_>,
    removal: &mut Removal,
    named: &BTreeSet<AuthorKey>,
) -> Result<(Plan, Vec<AuthorKey>), PlanError> {
    let mut senior = Vec::new();
    loop {
        match planner.remove(removal) {
            Err(PlanError::Senior(key)) if !named.contains(&key) && removal.members.contains(&key) => {
                removal.members.remove(&key);
                senior.push(key);
            }
            plan => return Ok((plan?, senior)),
        }
    }
}

/// Plans a request. `removal` has what the node adds to it.
fn plan_removal(planner: &Planner<'_>, roster: &Roster, request: &Revoke, mut removal: Removal) -> Planned {
    if let Some(successor) = &request.successor {
        return plan_succession(planner, roster, request, successor);
    }
    let charter = planner.charter();
    removal.members =
        request.members.iter().map(|text| find_member(charter, roster, text)).collect::<Result<_, _>>()?;
    let named = removal.members.clone();
    removal.is_from_all_spaces = request.all_spaces;
    if let Some(seconds) = request.away_for_s {
        removal.members.extend(starling_crdt::charter::lasting_members(
            charter,
            roster.away_for(Duration::from_secs(seconds)),
        ));
    }
    let invite =
        |text: &String| find_statement(charter.invites().map(InviteState::statement), "invite", text);
    removal.invites = request.invites.iter().map(invite).collect::<Result<_, _>>()?;
    let scope = request.prefix.as_deref().map(prefix::stored);
    removal.scope = scope.map(Prefix::new).transpose().map_err(malformed)?;
    removal.keep_invites = request.keep_invites;
    removal.reject_from = request
        .reject_from
        .as_ref()
        .map(|text| find_statement(charter.ids(), "statement", text))
        .transpose()?;
    let (plan, senior) = remove_juniors(planner, &mut removal, &named)?;
    let mut change = describe(&plan, roster, removal.members.iter().copied());
    change.unclosed_invites = plan.unclosed.iter().map(ToString::to_string).collect();
    change.gone = roster.holders(plan.gone.iter().copied());
    change.senior = roster.holders(senior);
    name_bootstrap_keys(charter, &mut change);
    let remains = |key: &AuthorKey| plan.removed.binary_search(key).is_err();
    // A keeper's right covers the whole space, so a revocation within a prefix does not end it.
    let (kept, lost): (Vec<_>, Vec<_>) =
        charter.keepers().into_iter().partition(|key| removal.scope.is_some() || remains(key));
    let prunes = charter.retention_policy().is_some_and(|policy| policy.period().is_some());
    change.stops_pruning = prunes && kept.is_empty() && !lost.is_empty();
    change.keepers = roster.holders(lost);
    // Report the remaining members that a revoked one granted, invited or approved, for the operator to review.
    change.admitted = roster.holders(charter.admitted_through(&removal.members).into_iter().filter(remains));
    Ok((change, plan.drafts))
}

/// Labels the keys of bootstrap secrets in the result. Such a key runs no node, so the roster has no name for it.
fn name_bootstrap_keys(charter: &Charter, change: &mut CharterChange) {
    let is_secret = |key| {
        charter.is_offline_key(key)
            && !charter.is_admin(key)
            && charter.invites().any(|state| state.invite().invite_key == key)
    };
    for holder in change.members.iter_mut().chain(&mut change.revoked) {
        if holder.key.parse().is_ok_and(is_secret) {
            "the bootstrap secret's key".clone_into(&mut holder.name);
        }
    }
}

pub(super) fn find_statement(
    ids: impl Iterator<Item = StatementId>,
    what: &str,
    text: &str,
) -> Result<StatementId, ServiceError> {
    let found: Vec<_> =
        ids.filter(|id| text.len() >= PREFIX_DIGITS_MIN && id.to_string().starts_with(text)).collect();
    if let [one] = found[..] {
        return Ok(one);
    }
    // Quote only the start of the text: it may be a pasted ticket, which is a secret.
    let detail = format!(
        "{} {what} has an ID that starts with \"{text:.16}\"",
        if found.is_empty() { "no" } else { "more than one" }
    );
    Err(Problem::new(Code::BadRequest, detail)
        .with_hint("`starling invite list` and `starling charter` show IDs")
        .into())
}
