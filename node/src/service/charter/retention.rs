//! Sets retention policies, starts erasures of document history, and reports the progress of both.
//!
//! Both are planned as unsigned statements (*drafts*), which this node or an admin key kept elsewhere then signs. A
//! space *opts in* with its first policy or erasure, and uses the storage formats of retention from then on.

mod former_keepers;

use std::time::Duration;

use starling_api::{
    Code, Problem,
    member::Holder,
    prefix,
    retention::{
        Awaited, Erase, Erasure, ErasureProgress, ExpiryRule, GRACE_DEFAULT_S, Policy, Prune, Retention,
        RetentionChange, SetRetention, Usage,
    },
    space::Role,
};
use starling_crdt::internal::RULES_DOCUMENT;
use starling_crdt::{
    admin::{Erased, Planner},
    charter::{Charter, Prefix, RetentionPolicy},
    id::{AuthorKey, SpaceId},
    internal::{Backoff, CheckRequest, Need, Subject, WaitRequest},
    replica::{LocalRequest, Nodes, Refusal, Reply, RetentionStatus},
};
use tokio::time::sleep;

use super::{Signed, Signing, key, malformed};
use crate::service::freshness::ALLOW_STALE;
use crate::service::{Service, ServiceError, access::Part, backend::Backend, read, report, roster::Roster};
use starling_crdt::view::Reader;
use std::collections::BTreeMap;

/// The effect of ending a keeper's role on an old copy.
pub(super) const UNDOES_PRUNES: &str =
    "it may lack a keeper's latest prunes, which would stop counting on every member";
const ERASE_RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
const ERASE_RETRIES: u32 = 8;
/// Time for the members to answer before an erasure.
const ERASE_ASK_TIME: Duration = Duration::from_secs(8);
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
            let ((_, policy), _) = signing.preview().run(node, space, plan.clone()).await?;
            let RetentionStatus { policy: old, mut keepers, .. } = node.retention(space).await?;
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

    /// Erases the history of documents on every member. It returns once the statement is durable, and this node then
    /// writes the present values again. Drafts must therefore be submitted to this node.
    pub async fn erase(&self, space: &str, request: Erase) -> Result<Erasure, ServiceError> {
        let outdated = ServiceError::from(Refusal::OutdatedErasure);
        for attempt in 0..ERASE_RETRIES {
            match self.try_erase(space, request.clone()).await {
                // The replica refuses a plan if another erasure has replaced one of its documents meanwhile.
                Err(error) if error == outdated => sleep(ERASE_RETRY.delay(attempt)).await,
                outcome => return outcome,
            }
        }
        self.try_erase(space, request).await
    }

    async fn try_erase(&self, space: &str, request: Erase) -> Result<Erasure, ServiceError> {
        let (node, space) = self.authorize_space(Role::Admin, space, Part::Whole)?;
        let erased = match (&request.doc, request.prefix) {
            (Some(doc), None) => Erased::Document(read::document_name(doc)?),
            (None, Some(written)) if !written.is_empty() => {
                Erased::Prefix(prefix::parse(&written)?.to_owned())
            }
            _ => return Err(malformed("give either doc or a prefix that is not empty")),
        };
        let signing =
            Signing { issuer: request.issuer.as_deref().map(key).transpose()?, dry_run: request.dry_run };
        let syncs = !request.allow_stale && !request.dry_run;
        let unasked = unasked_members(node, space, syncs).await?;
        if syncs {
            let need = Need::of_keepers(&node.charter(space).await?.keepers(), node.key());
            node.freshness()
                .require(space, need, "it could keep an old value and erase newer ones", ALLOW_STALE)
                .await?;
        }
        let own = node.key();
        let planned = signing.run_with(node, space, Roster::new([]), move |planner, _| {
            let plan = planner.erase(&erased, own)?;
            let mut erasure = Erasure::default();
            if plan.documents == 0 && !request.force {
                let hint = "check the name; if it was deleted and pruned, pass --force to erase its overdue edits \
                            and leftover bytes";
                return Err(Problem::new(Code::UnknownDocument, "this node has no such document").with_hint(hint).into());
            }
            erasure.statement = plan.drafts.last().map(|draft| draft.id().to_string()).unwrap_or_default();
            erasure.documents = plan.documents;
            erasure.changes = plan.changes;
            erasure.names =
                request.issuer.map(|_| plan.erased.iter().map(|name| name.as_str().to_owned()).collect());
            erasure.opts_in = !planner.charter().has_retention_formats();
            Ok((erasure, plan.drafts))
        });
        let (mut erasure, Signed { applied, drafts }) = planned.await?;
        erasure.applied = applied;
        erasure.unasked = unasked;
        erasure.drafts = drafts;
        Ok(erasure)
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

/// The members that may have newer values than this node. `syncs` if every connected one must finish a sync anyway.
async fn unasked_members(node: &Backend, space: SpaceId, syncs: bool) -> Result<Vec<Holder>, ServiceError> {
    let (members, charter) = tokio::try_join!(node.members(space), node.charter(space))?;
    let others = members.iter().filter(|it| !it.this_node && !charter.is_offline_key(it.member.key));
    let mut unasked = Vec::from_iter(others.filter(|it| !(syncs && it.connected)));
    if !unasked.is_empty() && members.iter().any(|it| it.connected && !it.this_node) {
        let wait = WaitRequest::new(Subject::Space(None), Nodes::Reachable, ERASE_ASK_TIME);
        // The wait fails while this node has overdue edits.
        let waited = node.wait(space, wait).await;
        unasked.retain(|it| {
            !waited.as_ref().map_or(it.connected, |waited| waited.holders.contains(&it.member.key))
        });
    }
    Ok(unasked.into_iter().map(|it| report::holder(it.member.key, std::slice::from_ref(it))).collect())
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
            let id: starling_crdt::id::StatementId =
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
        if request.grace_s.is_some() || request.expire.is_some() || !request.keepers.is_empty() {
            return Err(malformed("keepers, a grace period and expiry rules need a retention period"));
        }
        return Ok(RetentionPolicy::default());
    }
    let current = charter.retention_policy().filter(|policy| policy.period().is_some());
    let mut keepers = match request.keepers.as_slice() {
        [] => charter.expected_keepers(),
        named => named.iter().map(|text| find_keeper(text)).collect::<Result<_, _>>()?,
    };
    if keepers.is_empty() {
        keepers.push(node);
    }
    let grace = request.grace_s.or(current.map(|policy| policy.grace().as_secs())).unwrap_or(GRACE_DEFAULT_S);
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
            .into_iter()
            .flat_map(RetentionPolicy::expiry)
            .map(|(prefix, age)| (prefix.clone(), age))
            .collect(),
    };
    RetentionPolicy::new(Duration::from_secs(request.period_s), Duration::from_secs(grace), keepers, expiry)
        .map_err(malformed)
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
        progress.awaited = roster.holders(erasure.awaited);
        progress
    });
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
