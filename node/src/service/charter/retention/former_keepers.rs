//! The last step of ending a keeper's role. It can prune while the statement is on its way. No other node would
//! accept that prune, and the keeper could no longer give them the changes in it.

use std::collections::BTreeSet;
use std::time::Duration;

use starling_api::{Code, retention::RetentionChange};
use starling_crdt::base::id::{AuthorKey, SpaceId, StatementId};
use starling_crdt::replica::Nodes;
use starling_crdt::replica::{CheckRequest, Need, Shortfall, Subject, WaitRequest};
use tokio::time::timeout;

use crate::service::charter::{Signed, Signing};
use crate::service::{ServiceError, backend::Backend, refused};

/// Time for the keepers to receive the statement, and again for a sync with them. Clients time out after 30 s.
const ASK_TIME: Duration = Duration::from_secs(10);

/// Waits until the keepers that are up have stopped, and accepts their last prune if it does not count yet.
pub(super) async fn accept_last_prune(
    node: &Backend,
    space: SpaceId,
    keepers: BTreeSet<AuthorKey>,
    signing: Signing,
) -> Result<RetentionChange, ServiceError> {
    // Behind a load balancer, another node may have taken the statement.
    if node.charter(space).await?.keepers().iter().any(|keeper| keepers.contains(keeper)) {
        return Err(refused(Code::Busy, "one of these members is still a keeper, as far as this node knows"));
    }
    let unasked = &keepers - &stopped_keepers(node, space, &keepers).await?;
    let prunes = node.retention(space).await?.unaccepted_prunes;
    let last = prunes.into_iter().find(|(signer, _)| keepers.contains(signer)).map(|(_, digest)| digest);
    let planned = signing.run(node, space, move |planner, roster| {
        let plan = last.map(|digest| planner.accept_baseline(digest)).transpose()?;
        Ok((roster.holders(unasked), plan.unwrap_or_default().drafts))
    });
    let (unasked, Signed { applied, drafts }) = planned.await?;
    let mut change = RetentionChange::default();
    change.accepted_prune = last.map(|digest| StatementId(digest).to_string());
    change.unasked = unasked;
    change.applied = applied;
    change.drafts = drafts;
    Ok(change)
}

/// The keepers that have the statement, and whose last prune this node has seen since.
async fn stopped_keepers(
    node: &Backend,
    space: SpaceId,
    keepers: &BTreeSet<AuthorKey>,
) -> Result<BTreeSet<AuthorKey>, ServiceError> {
    let mut stopped = BTreeSet::from([node.key()]);
    if keepers.is_subset(&stopped) {
        return Ok(stopped);
    }
    let wait = WaitRequest::new(Subject::Statements(keepers.clone()), Nodes::Reachable, ASK_TIME);
    let informed = node.wait(space, wait).await?.holders;
    let members = node.members(space).await?.into_iter().filter(|it| informed.contains(&it.member.key));
    let (neighbours, distant): (Vec<_>, Vec<_>) = members.partition(|it| it.connected);
    // A distant keeper names its prune in its acknowledgement, and a neighbour offers it in a sync.
    stopped.extend(distant.iter().map(|it| it.member.key));
    if !neighbours.is_empty() {
        let check = CheckRequest { names_keepers: true, ..Need::Recent.into() };
        let unanswered = match timeout(ASK_TIME, node.check(space, check)).await {
            Ok(Ok(Err(Shortfall::Unanswered(members)))) => members,
            Ok(Ok(_)) => Vec::new(),
            Ok(Err(_)) | Err(_) => informed,
        };
        stopped.extend(neighbours.iter().map(|it| it.member.key).filter(|key| !unanswered.contains(key)));
    }
    Ok(stopped)
}
