//! Requests the erasure of documents' history, after it has prepared the documents that need that.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_api::{
    Code, Problem, prefix,
    retention::{Erase, Erasure},
    space::Role,
};
use starling_crdt::admin::{Erased, Settling};
use starling_crdt::base::backoff::Backoff;
use starling_crdt::base::feature::Release;
use starling_crdt::base::id::{AuthorKey, SpaceId, StatementId};
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::{LocalRequest, Nodes, RetentionStatus};
use starling_crdt::replica::{Need, OwnWrites, Selected, Selection, Subject, WaitRequest};
use tokio::time::sleep;

use super::{Signed, Signing, key, malformed};
use crate::service::freshness::ALLOW_STALE;
use crate::service::warnings::join_names;
use crate::service::{Service, ServiceError, access::Part, backend::Backend, read, roster::Roster};

/// The pauses while a document loads, or a new level arrives. They add up to about 12 s.
const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
const RETRIES: u32 = 28;
/// Time for the writers to answer before a value is written afresh.
const ASK_TIME: Duration = Duration::from_secs(8);
/// Documents that are prepared at once, so that they share commits.
const SETTLED_AT_ONCE: usize = 64;

impl Service {
    /// Asks the keeper to erase the history of documents on every member. It returns once the request is durable.
    pub async fn erase(&self, space: &str, request: Erase) -> Result<Erasure, ServiceError> {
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
        if !request.allow_stale && !request.dry_run {
            node.freshness()
                .require(space, Need::Synced, "it may lack some of the documents", ALLOW_STALE)
                .await?;
        }
        let own = node.key();
        let status = node.retention(space).await?;
        let remaining = node.select(space, Selection { remaining: true, ..Selection::default() }).await?;
        let lost = lost_erasures(&status, &remaining, own, request.force);
        let repeats = signing.inspect(node, space, {
            let erased = erased.clone();
            move |planner| Ok(planner.repeats(&erased, &lost)?)
        });
        let mut erasure = Erasure::default();
        let mut keeper = None;
        if !repeats.await? {
            await_level(node, space).await?;
            let alive = remaining.reports.iter().filter(|report| report.state == Some(State::Alive));
            let candidates = Vec::from_iter([own].into_iter().chain(alive.map(|report| report.member.key)));
            let planned = signing.inspect(node, space, {
                let erased = erased.clone();
                move |planner| {
                    let keeper = planner.erasing_keeper(&status.written_off_keepers, &candidates)?;
                    Ok((keeper, planner.settling(&erased, own)?))
                }
            });
            let (chosen, settling) = planned.await?;
            keeper = Some(chosen);
            if !request.dry_run {
                let unasked = settle(node, space, &remaining, settling).await?;
                erasure.unasked = Roster::new(remaining.reports).holders(unasked);
            }
        }
        let planned = signing.run_with(node, space, Roster::new([]), move |planner, _| {
            let plan = match keeper {
                Some(keeper) => planner.erase(&erased, own, keeper)?,
                None => planner.erase_by_rewrite(&erased, own)?,
            };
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
        erasure.drafts = drafts;
        Ok(erasure)
    }
}

/// Only for 0.8.0: the unfinished erasures of the old kind whose writers are not expected back, or all if forced.
fn lost_erasures(
    status: &RetentionStatus,
    remaining: &Selected,
    own: AuthorKey,
    is_forced: bool,
) -> Vec<StatementId> {
    let is_expected =
        |writer| writer == own || remaining.reports.iter().any(|report| report.member.key == writer);
    let unfinished = status.erasure.iter().flat_map(|erasure| &erasure.awaited);
    unfinished.filter(|(_, writer)| is_forced || !is_expected(*writer)).map(|(id, _)| *id).collect()
}

/// Fails if a member holds the space's level back. If none does, the level is about to rise.
async fn await_level(node: &Backend, space: SpaceId) -> Result<(), ServiceError> {
    for attempt in 0..RETRIES {
        if node.charter(space).await?.release_min() > Release::PREVIOUS {
            break;
        }
        let holding_back = node.recovery(space).await.holding_back;
        if !holding_back.is_empty() {
            let members = Roster::load(node, space).await?.holders(holding_back);
            let detail = format!(
                "erasing needs the space's level to be {}, and these members hold it back: {}",
                Release::CURRENT,
                join_names(members.into_iter().map(|member| member.name)).unwrap_or_default()
            );
            let hint = format!(
                "upgrade them, or write off those that are gone for good; until then, a member on {} can still erase",
                Release::PREVIOUS
            );
            return Err(Problem::new(Code::PreconditionFailed, detail).with_hint(hint).into());
        }
        sleep(RETRY.delay(attempt)).await;
    }
    Ok(())
}

/// Prepares the documents. Returns the writers that did not answer, for whose sake no value is written afresh.
async fn settle(
    node: &Backend,
    space: SpaceId,
    Selected { charter, reports, .. }: &Selected,
    mut settling: Vec<Settling>,
) -> Result<BTreeSet<AuthorKey>, ServiceError> {
    let rewritten =
        Vec::from_iter(settling.iter().filter(|it| !it.afresh.is_empty()).map(|it| it.document.clone()));
    let members = reports.iter().map(|report| report.member.key);
    let mut unasked =
        BTreeSet::from_iter(members.filter(|key| rewritten.iter().any(|name| charter.may_write(*key, name))));
    if !unasked.is_empty() {
        // This node's overdue edits are about to be erased, and must not fail the wait.
        let ignored = Some(OwnWrites { since: u64::MAX, change: None });
        let subject = Subject::Documents(rewritten.into_iter().map(|name| (name, ignored)).collect());
        let groups = unasked.iter().map(|writer| [*writer].into()).collect();
        let wait =
            WaitRequest { groups, fetches: true, ..WaitRequest::new(subject, Nodes::Count(0), ASK_TIME) };
        let answered = node.wait(space, wait).await?.holders;
        unasked.retain(|writer| !answered.contains(writer));
    }
    settling.retain(|it| {
        it.afresh.is_empty() || unasked.iter().all(|key| !charter.may_write(*key, &it.document))
    });
    let settle_one = async |Settling { document, afresh }| {
        let send = || {
            node.request(LocalRequest::Settle { space, document: document.clone(), afresh: afresh.clone() })
        };
        for attempt in 0..RETRIES {
            match send().await {
                Err(error) if error.code() == Code::Busy => sleep(RETRY.delay(attempt)).await,
                outcome => return outcome.map(drop),
            }
        }
        send().await.map(drop)
    };
    let requests = Vec::from_iter(settling.into_iter().map(settle_one));
    stream::iter(requests).buffer_unordered(SETTLED_AT_ONCE).try_collect::<()>().await?;
    Ok(unasked)
}
