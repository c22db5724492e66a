//! Refuses the requests that would do harm on an old copy.

use std::time::{Duration, Instant};

use starling_api::{Code, Problem};
use starling_crdt::{
    id::{AuthorKey, SpaceId},
    internal::FreshnessReport,
    replica::Command,
    time::Moment,
};

use super::Freshness;
use crate::{service::ServiceError, sync_record::AGE_MAX};

/// Time for which a request waits for a sync.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The same while a member is connected, whose link may be slow.
const CONNECTED_WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// The usual way around a refusal.
pub(in crate::service) const ALLOW_STALE: &str = "pass --allow-stale";

/// The sync that a request needs. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::service) enum Need {
    /// The node does not warn `not-synced`.
    First,
    /// If it assumes that it is the fleet's first host, it knows another member.
    Member,
    /// A member has confirmed its copy in this run, within [`AGE_MAX`].
    Recent,
    /// A member confirms it during the request.
    New,
}

impl Need {
    /// The need of a request that would destroy what these keepers have pruned, unless the node has installed it.
    pub(in crate::service) fn of_keepers(keepers: &[AuthorKey], own: AuthorKey) -> Self {
        if keepers.iter().all(|keeper| *keeper == own) { Self::Recent } else { Self::New }
    }
}

impl Freshness<'_> {
    /// Waits briefly for a sync, and fails without it. `effect` says what the request could do.
    pub(in crate::service) async fn require(
        self,
        space: SpaceId,
        need: Need,
        effect: &str,
        way_out: &str,
    ) -> Result<(), ServiceError> {
        let (need, since) = (self.need_in(space, need).await?, self.node.host.clock.now().monotonic);
        let (began, mut wait_max) = (Instant::now(), WAIT_MAX);
        if need >= Need::Recent {
            self.node.command(space, Command::CheckFreshness).await?;
            if self.node.members(space).await?.iter().any(|member| member.connected) {
                wait_max = CONNECTED_WAIT_MAX;
            }
        }
        loop {
            let (waited, is_checked) =
                (began.elapsed(), need < Need::Recent || self.is_checked(space, since));
            match self.shortfall(space, need, since) {
                None if is_checked || waited >= WAIT_MAX => return Ok(()),
                Some(why) if waited >= wait_max => {
                    let hint = format!(
                        "wait until `starling status` shows a sync with a member, use another node, or {way_out}"
                    );
                    return Err(Problem::new(
                        Code::PreconditionFailed,
                        format!("this node {why}, so {effect}"),
                    )
                    .with_hint(hint)
                    .into());
                }
                _ => tokio::time::sleep(POLL_PERIOD).await,
            }
        }
    }

    /// Returns true if a need is met now.
    pub(in crate::service) async fn meets(self, space: SpaceId, need: Need) -> Result<bool, ServiceError> {
        Ok(self
            .shortfall(space, self.need_in(space, need).await?, self.node.host.clock.now().monotonic)
            .is_none())
    }

    /// A sole member has nobody to sync with, unless a seed may lead to members that it does not know.
    async fn need_in(self, space: SpaceId, need: Need) -> Result<Need, ServiceError> {
        if need == Need::First || self.node.members(space).await?.iter().any(|member| !member.this_node) {
            return Ok(if need == Need::Member { Need::First } else { need });
        }
        let report = self.node.recovery(space).await;
        let is_sole = report.is_alone || !report.has_other_seed || self.record().seeds().are_only_own;
        Ok(if is_sole { Need::First } else { need })
    }

    fn is_checked(self, space: SpaceId, since: Moment) -> bool {
        self.node.handle.recovery().freshness(space).is_some_and(|report| report.checked >= Some(since))
    }

    fn shortfall(self, space: SpaceId, need: Need, since: Moment) -> Option<&'static str> {
        let FreshnessReport { confirmed, is_behind, .. } =
            self.node.handle.recovery().freshness(space).unwrap_or_default();
        // By the wall clock, which also runs while a laptop is suspended.
        let age = confirmed
            .map(|last| Duration::from_millis(self.node.host.clock.now().wall.0.abs_diff(last.time.0)));
        Some(match need {
            _ if self.awaits_sync(space).is_some() => "has not synced since it joined or was restored",
            Need::First => return None,
            _ if self.is_assumed(space) => "only assumes that it is the fleet's first host",
            Need::Member => return None,
            _ if is_behind => "has reached its quota and lacks changes that a member has",
            _ if self.is_checked(space, since) || confirmed.is_some_and(|last| last.began >= since) => {
                return None;
            }
            _ if age.is_none() => "has not synced with a current member since it started",
            Need::Recent if age <= Some(AGE_MAX) => return None,
            Need::Recent | Need::New => "cannot sync with a current member now",
        })
    }
}
