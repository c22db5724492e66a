//! The readiness checks `joined` and `synced`.
//!
//! A join is complete once the node has caught up with the members that it found, current or not. A *bootstrapped* node
//! joined with a bootstrap secret, which needs no member's approval, so its join also completes if it finds none.

use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use starling_api::{Code, Problem};
use starling_crdt::{
    id::SpaceId,
    replica::{MemberReport, SpaceReport},
};

use super::Freshness;
use crate::{
    recovery::lock,
    service::{
        ServiceError,
        limits::{CHECK_PAUSE_FACTOR, CHECK_PAUSE_MAX, SPACES_AT_ONCE_MAX},
    },
    sync_record::Ready,
};

/// Interval between checks of a space until its first sync.
pub(in crate::service) const CHECK_PERIOD: Duration = Duration::from_millis(250);

/// Time for which a bootstrapped node looks for members before its join completes. The first value applies
/// without any peer, the second with peers that may still turn out to be members.
const ALONE_AFTER: Duration = Duration::from_secs(10);
const ALONE_WITH_PEERS_AFTER: Duration = Duration::from_secs(60);

const HINT: &str = "wait and try again; `starling status` shows what the node is waiting for";
const REFUSED_HINT: &str = "this node was refused or revoked; `starling status` shows why and what to do";

impl Freshness<'_> {
    /// Records that this node may find no member of the space to sync with.
    pub(in crate::service) fn allow_alone(self, space: SpaceId) {
        lock(&self.state.bootstrapped).entry(space).or_insert_with(Instant::now);
    }

    /// Runs a check. The error names no space, because the monitoring listener is unauthenticated.
    ///
    /// A node that has passed it stays ready while it is a member of any space, so that neither a further space nor a
    /// restart takes it out of its load balancer.
    pub(in crate::service) async fn check(
        self,
        check: Ready,
        spaces: &[SpaceReport],
    ) -> Result<(), ServiceError> {
        let passed = self.record().ready().filter(|_| spaces.iter().any(|space| space.membership.is_some()));
        if passed >= Some(check) {
            return Ok(());
        }
        if passed.is_none() {
            self.check_joined(spaces)?;
        }
        if check == Ready::Synced && spaces.iter().any(|space| self.awaits_sync(space.id).is_some()) {
            let problem =
                Problem::new(Code::Busy, "this node has not synced since it joined or was restored");
            return Err(problem.with_hint(HINT).into());
        }
        if self.record().pass(check) {
            self.save().await;
        }
        Ok(())
    }

    fn check_joined(self, spaces: &[SpaceReport]) -> Result<(), ServiceError> {
        let reason = if spaces.is_empty() {
            "this node has no space"
        } else if spaces.iter().any(|space| space.membership.is_none()) {
            "this node is not a member of its space"
        } else if spaces.iter().any(|space| self.record().entry(space.id).joining) {
            "the first sync has not finished"
        } else {
            return Ok(());
        };
        let hint = if spaces.iter().any(is_refused) { REFUSED_HINT } else { HINT };
        Err(Problem::new(Code::Busy, reason).while_joining().with_hint(hint).into())
    }

    /// Adds a note and a hint to an error whose likely cause is an unfinished join. The error code stays the same.
    pub(in crate::service) fn note_unfinished_join(
        self,
        space: SpaceId,
        mut error: ServiceError,
    ) -> ServiceError {
        let plausible = matches!(error.code(), Code::UnknownDocument | Code::UnknownHeads | Code::NotAllowed);
        if plausible && self.record().entry(space).joining {
            *error.0 = error.0.while_joining();
            let hint = if lock(&self.state.refused).contains(&space) { REFUSED_HINT } else { HINT };
            error.0.hint = Some(hint.to_owned());
        }
        error
    }

    /// Completes joins. Never returns.
    pub(super) async fn track_joins(self) {
        loop {
            let (joining, began) = (self.record().spaces(|entry| entry.joining), Instant::now());
            if joining.is_empty() {
                self.state.joins.notified().await;
                continue;
            }
            if let Ok(status) = self.node.status().await {
                *lock(&self.state.refused) =
                    status.spaces.iter().filter(|space| is_refused(space)).map(|space| space.id).collect();
                let reports = Vec::from_iter(
                    status.spaces.iter().filter(|space| joining.binary_search(&space.id).is_ok()),
                );
                stream::iter(reports)
                    .for_each_concurrent(SPACES_AT_ONCE_MAX, |space| {
                        self.try_to_complete(space, status.peers)
                    })
                    .await;
            }
            if self.record().spaces(|entry| entry.joining) != joining {
                self.save().await;
            }
            tokio::time::sleep((began.elapsed() * CHECK_PAUSE_FACTOR).clamp(CHECK_PERIOD, CHECK_PAUSE_MAX))
                .await;
        }
    }

    async fn try_to_complete(self, space: &SpaceReport, peers: usize) {
        let Ok(members) = self.node.members(space.id).await else { return };
        // Sample the rate, so that the first `status` has an estimate.
        self.node.sync_progress(space, &members);
        let age = lock(&self.state.bootstrapped).get(&space.id).map(Instant::elapsed);
        if (has_caught_up(&members) && !peers_may_all_be_new(age, &members))
            || has_found_nobody(age, peers, &members)
        {
            self.record().set_joining(space.id, false);
        }
    }
}

pub(in crate::service) fn is_refused(space: &SpaceReport) -> bool {
    space.membership.is_none() && space.join_refused.is_some()
}

/// Returns true if this bootstrapped node has just started and no member reports any changes. Hosts that start together
/// may sync with each other before they reach a member that has the data.
fn peers_may_all_be_new(bootstrapped_for: Option<Duration>, members: &[MemberReport]) -> bool {
    bootstrapped_for.is_some_and(|age| age < ALONE_AFTER)
        && members
            .iter()
            .filter_map(|member| member.last_word.as_ref())
            .all(|heartbeat| heartbeat.changes == 0)
}

/// Returns true if this is a bootstrapped node that has found no other member.
fn has_found_nobody(bootstrapped_for: Option<Duration>, peers: usize, members: &[MemberReport]) -> bool {
    let has_met =
        |member: &MemberReport| !member.this_node && (member.connected || member.last_word.is_some());
    let is_alone = members.iter().any(|member| member.this_node) && !members.iter().any(has_met);
    let timeout = if peers == 0 { ALONE_AFTER } else { ALONE_WITH_PEERS_AFTER };
    is_alone && bootstrapped_for.is_some_and(|age| age >= timeout)
}

/// Returns true if this node is a member, has a heartbeat from a connected member, and has at least as many changes as
/// each such member last reported. Waiting for equal contents would never end in a space with constant writes.
fn has_caught_up(members: &[MemberReport]) -> bool {
    let neighbours = members.iter().filter(|member| member.connected);
    let heartbeats: Vec<_> = neighbours.filter_map(|member| member.last_word.as_ref()).collect();
    members.iter().any(|member| member.this_node)
        && !heartbeats.is_empty()
        && heartbeats.iter().all(|heartbeat| heartbeat.in_sync || heartbeat.own_changes >= heartbeat.changes)
}
