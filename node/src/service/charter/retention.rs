//! Sets retention policies, and reports the progress of pruning and erasure.
//!
//! A space opts in with its first policy or erasure, and uses the storage formats of retention from then on.

mod former_keepers;

use std::time::Duration;

use starling_api::{
    member::Holder,
    prefix,
    retention::{
        Awaited, ErasureProgress, ExpiryRule, PendingErasure, Policy, Prune, Retention, RetentionChange,
        SetRetention, Usage,
    },
    space::Role,
};
use starling_crdt::admin::Planner;
use starling_crdt::base::feature::Release;
use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::charter::{Charter, Prefix, RetentionPolicy};
use starling_crdt::document::RULES_DOCUMENT;
use starling_crdt::replica::{CheckRequest, Need};
use starling_crdt::replica::{LocalRequest, Reply, RetentionStatus};

use super::{Signed, Signing, key, malformed};
use crate::service::freshness::ALLOW_STALE;
use crate::service::{Service, ServiceError, access::Part, backend::Backend, report, roster::Roster};
use starling_crdt::view::Reader;
use std::collections::{BTreeMap, BTreeSet};

/// The effect of ending a keeper's role on an old copy.
pub(super) const UNDOES_PRUNES: &str =
    "it may lack a keeper's latest prunes, which would stop counting on every member";
/// Documents that one read lists for a count.
const COUNT_PAGE: usize = 1_000;

impl Service {
    /// The retention policy, and the progress of pruning and of the last erasure.
    pub async fn retention(&self, space: &str) -> Result<Retention, ServiceError> {
        let caller = self.allow_stale();
        let (node, space) = caller.authorize_space(Role::Reader, space, Part::Whole)?;
        let (status, roster) = tokio::try_join!(node.retention(space), Roster::load(node, space))?;
        Ok(describe(space, status, &roster))
    }

    /// Sets the retention policy. Settings that the request omits keep their values.
    pub async fn set_retention(
        &self,
        space: &str,
        request: SetRetention,
    ) -> Result<RetentionChange, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        let signing =
            Signing { issuer: request.issuer.as_deref().map(key).transpose()?, dry_run: request.dry_run };
        if !request.former_keepers.is_empty() {
            if request.period_s != 0 || request.accept_prune.is_some() {
                return Err(malformed("former_keepers needs a period of 0, and no accept_prune"));
            }
            let keepers = request.former_keepers.iter().map(|text| key(text)).collect::<Result<_, _>>()?;
            return former_keepers::accept_last_prune(node, space, keepers, signing).await;
        }
        let own = node.key();
        let freshness = node.freshness();
        let dry_run = request.dry_run;
        let needs_sync = !request.allow_stale && !dry_run;
        let plan =
            move |planner: &Planner<'_>, roster: &Roster| plan_retention(planner, roster, &request, own);
        if needs_sync {
            freshness
                .require(space, Need::Synced, "it may not know the current policy and members", ALLOW_STALE)
                .await?;
        }
        let RetentionStatus { policy: old, mut keepers, last_prune, .. } = node.retention(space).await?;
        // Only for 0.8.0: a prune from below the level stops counting when its keeper loses the role.
        let may_withdraw = node.charter(space).await?.release_min() == Release::PREVIOUS
            || last_prune.is_some_and(|prune| !prune.is_lasting);
        if needs_sync && may_withdraw {
            let ((_, policy), _) = signing.preview().run(node, space, plan.clone()).await?;
            // Changing the keepers or turning retention off can invalidate prunes that this node lacks. A member must
            // have confirmed its copy recently, or must do so now if another member stops being a keeper.
            if old.is_some_and(|old| old != policy)
                && (keepers != policy.keepers() || policy.period().is_none())
            {
                keepers.retain(|keeper| !policy.keepers().contains(keeper));
                let check = CheckRequest { names_keepers: true, ..Need::of_keepers(&keepers, own).into() };
                freshness.require(space, check, UNDOES_PRUNES, ALLOW_STALE).await?;
            }
        }
        let ((mut change, policy), Signed { applied, drafts }) = signing.run(node, space, plan).await?;
        change.applied = applied;
        change.drafts = drafts;
        change.unasked.retain(|_| may_withdraw);
        if dry_run {
            change.covered = node.run_blocking(move |reader| count_covered(reader, space, &policy)).await??;
        } else if applied && !change.unasked.is_empty() {
            let keepers = change.unasked.iter().map(|keeper| key(&keeper.key)).collect::<Result<_, _>>()?;
            // The policy is in force, so a failure only leaves the keepers unasked.
            if let Ok(last) = former_keepers::accept_last_prune(node, space, keepers, signing).await {
                change.unasked = last.unasked;
                change.accepted_prune = last.accepted_prune;
            }
        }
        Ok(change)
    }
}

impl Backend {
    pub(in crate::service) async fn retention(
        &self,
        space: SpaceId,
    ) -> Result<RetentionStatus, ServiceError> {
        match self.request(LocalRequest::Retention { space }).await? {
            Reply::Retention(_, status) => {
                self.handle.recovery().set_retention(space, RetentionStatus::clone(&status));
                Ok(*status)
            }
            other => Err(crate::service::backend::unexpected(&other)),
        }
    }
}

fn plan_retention(
    planner: &Planner<'_>,
    roster: &Roster,
    request: &SetRetention,
    own: AuthorKey,
) -> super::Planned<(RetentionChange, RetentionPolicy)> {
    let charter = planner.charter();
    let (policy, plan) = match &request.accept_prune {
        Some(id) => {
            let id: starling_crdt::base::id::StatementId =
                id.parse().map_err(|_| malformed("a prune's ID has 64 hex digits"))?;
            let policy =
                charter.retention_policy().ok_or_else(|| malformed("the space has never had a retention"))?;
            (policy.clone(), planner.accept_baseline(id.0)?)
        }
        None => {
            let policy = requested_policy(charter, request, own, |text| {
                roster.resolve_unique(charter, text, |key| !charter.is_member(key))
            })?;
            (policy.clone(), planner.retention(policy)?)
        }
    };
    let mut change = RetentionChange::default();
    change.policy = describe_policy(&policy, roster);
    change.keepers = roster.holders(policy.keepers().iter().copied().filter(|_| policy.period().is_none()));
    if request.accept_prune.is_none() && !request.dry_run {
        change.unasked =
            roster.holders(charter.keepers().into_iter().filter(|key| !policy.keepers().contains(key)));
    }
    change.statement = plan.drafts.last().map(|draft| draft.id().to_string());
    change.opts_in = !plan.drafts.is_empty() && !charter.has_retention_formats();
    Ok(((change, policy), plan.drafts))
}

/// Counts the documents that each expiry rule covers. Blocks.
fn count_covered(
    reader: &Reader,
    space: SpaceId,
    policy: &RetentionPolicy,
) -> Result<BTreeMap<String, u64>, ServiceError> {
    let mut counts = BTreeMap::new();
    for prefix in policy.expiry().map(|(prefix, _)| prefix.as_str()) {
        let count = counts.entry(prefix.to_owned()).or_default();
        let mut after = None::<String>;
        loop {
            let page = reader.list(space, prefix, after.as_deref(), COUNT_PAGE, false)?;
            *count += page
                .documents
                .iter()
                .filter(|(name, _)| {
                    policy.expiry_prefix(name) == Some(prefix) && name.as_str() != RULES_DOCUMENT
                })
                .count() as u64;
            after = page.next;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(counts)
}

/// The policy that a request asks for, with the charter's values for the settings that it omits. `node` is the keeper
/// if there is no other, and `find_keeper` resolves a name. The holder of an admin key checks a draft against this.
pub fn requested_policy(
    charter: &Charter,
    request: &SetRetention,
    node: AuthorKey,
    find_keeper: impl Fn(&str) -> Result<AuthorKey, ServiceError>,
) -> Result<RetentionPolicy, ServiceError> {
    if request.period_s == 0 {
        if request.expire.is_some() {
            return Err(malformed("expiry rules need a retention period"));
        }
        if request.grace_s.is_none() && request.keepers.is_empty() {
            return Ok(RetentionPolicy::default());
        }
    }
    let current = charter.retention_policy();
    let mut keepers = match request.keepers.as_slice() {
        [] => charter.expected_keepers(),
        named => named.iter().map(|text| find_keeper(text)).collect::<Result<_, _>>()?,
    };
    if keepers.is_empty() {
        keepers.push(node);
    }
    let grace = request
        .grace_s
        .map_or(current.map_or(RetentionPolicy::GRACE_DEFAULT, RetentionPolicy::grace), Duration::from_secs);
    let is_stored = |text: &str| {
        current.into_iter().flat_map(RetentionPolicy::expiry).any(|(stored, _)| stored.as_str() == text)
    };
    let rule = |rule: &ExpiryRule| -> Result<_, ServiceError> {
        let text = if is_stored(&rule.prefix) { &rule.prefix } else { prefix::parse(&rule.prefix)? };
        Ok((Prefix::new(text).map_err(malformed)?, Duration::from_secs(rule.age_s)))
    };
    let expiry = match &request.expire {
        Some(rules) => rules.iter().map(rule).collect::<Result<_, _>>()?,
        None => current
            .filter(|_| request.period_s > 0)
            .into_iter()
            .flat_map(RetentionPolicy::expiry)
            .map(|(prefix, age)| (prefix.clone(), age))
            .collect(),
    };
    RetentionPolicy::new(Duration::from_secs(request.period_s), grace, keepers, expiry).map_err(malformed)
}

fn describe(space: SpaceId, status: RetentionStatus, roster: &Roster) -> Retention {
    let mut retention = Retention::default();
    retention.opted_in = status.has_opted_in;
    retention.busy = status.is_busy;
    retention.usage = usage(space, &status);
    retention.policy = status.policy.and_then(|policy| describe_policy(&policy, roster));
    retention.keepers = roster.holders(status.keepers);
    retention.unjoined_keepers = roster.holders(status.unjoined_keepers);
    retention.absent = roster.holders(status.absent);
    retention.next_prune_ms = status.next_prune_in.map(report::millis);
    retention.last_prune = status.last_prune.map(|last| {
        let mut prune = Prune::default();
        let keeper = roster.holder(last.keeper);
        prune.keeper = keeper.key;
        prune.keeper_name = keeper.name;
        prune.height = last.height;
        prune.claimed_time = report::time(last.time);
        prune
    });
    retention.waiting_for = Vec::from_iter(status.waiting_for.into_iter().map(|(key, grace_left)| {
        let mut awaited = Awaited::default();
        let Holder { key, name } = roster.holder(key);
        awaited.key = key;
        awaited.name = name;
        awaited.grace_left_ms = grace_left.map(report::millis);
        awaited
    }));
    retention.erasure = status.erasure.map(|erasure| {
        let mut progress = ErasureProgress::default();
        progress.statement = erasure.statement.to_string();
        [progress.erased, progress.needs_restart, progress.pending] =
            [erasure.erased, erasure.needs_restart, erasure.pending].map(|keys| roster.holders(keys));
        progress.awaited =
            roster.holders(BTreeSet::from_iter(erasure.awaited.into_iter().map(|(_, writer)| writer)));
        progress
    });
    retention.pending_erasures = Vec::from_iter(status.pending_erasures.into_iter().map(|request| {
        let mut pending = PendingErasure::default();
        pending.statement = request.statement.to_string();
        pending.claimed_time = report::time(request.time);
        pending.keeper = request.keeper.map(|keeper| roster.holder(keeper));
        pending.answered = request.is_answered;
        pending.awaited = roster.holders(request.awaited);
        pending.unsettled = request.unsettled.iter().map(ToString::to_string).collect();
        pending.overdue = request.overdue.iter().map(ToString::to_string).collect();
        pending
    }));
    retention
}

fn describe_policy(policy: &RetentionPolicy, roster: &Roster) -> Option<Policy> {
    let mut described = Policy::default();
    described.period_s = policy.period()?.as_secs();
    described.grace_s = policy.grace().as_secs();
    described.keepers = roster.holders(policy.keepers().iter().copied());
    described.expire = Vec::from_iter(policy.expiry().map(|(prefix, age)| {
        let mut rule = ExpiryRule::default();
        rule.prefix = prefix.as_str().to_owned();
        rule.age_s = age.as_secs();
        rule
    }));
    Some(described)
}

pub(in crate::service) fn usage(space: SpaceId, status: &RetentionStatus) -> Usage {
    let mut usage = Usage::default();
    let counted = status.usage;
    usage.space = space.to_string();
    usage.live = counted.live;
    usage.history = counted.history;
    usage.deleted = counted.deleted;
    usage.deleted_documents = counted.deleted_documents;
    usage.quarantined = counted.quarantined;
    usage.retention_s =
        status.policy.as_ref().and_then(RetentionPolicy::period).map(|period| period.as_secs());
    usage
}
