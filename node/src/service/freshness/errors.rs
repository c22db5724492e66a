//! Refuses destructive requests while this node's copy of a space may be stale. Each error says why.

use starling_api::{Code, Problem};
use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::replica::{CheckRequest, Shortfall};

use super::Freshness;
use crate::service::warnings::join_names;
use crate::service::{ServiceError, roster::Roster};

/// The usual way around a refusal.
pub(in crate::service) const ALLOW_STALE: &str = "pass --allow-stale";

impl Freshness<'_> {
    /// Fails unless the replica's check passes. `effect` says what the request could do.
    pub(in crate::service) async fn require(
        self,
        space: SpaceId,
        check: impl Into<CheckRequest>,
        effect: &str,
        way_out: &str,
    ) -> Result<(), ServiceError> {
        let Err(shortfall) = self.node.check(space, check.into()).await? else { return Ok(()) };
        let mut advice = "wait until `starling status` shows a sync with a member";
        let why = match shortfall {
            Shortfall::Waiting => "has not synced since it joined or was restored",
            Shortfall::OverQuota => "has reached its quota and lacks changes that a member has",
            Shortfall::Unconfirmed if self.of(space).confirmed.is_none() => {
                "has not synced with a current member since it started"
            }
            Shortfall::Unconfirmed => "cannot sync with a current member now",
            Shortfall::Unreachable => {
                advice =
                    "start or reconnect one, write the lost ones off with `starling dismiss members-away`";
                "reaches no permanent member that would remain"
            }
            Shortfall::Unanswered(keys) => {
                advice = "try again once `starling members` shows it in sync";
                &format!("could not finish a sync with {}", self.names(space, &keys).await?)
            }
            Shortfall::OtherBaseline(keys) => {
                advice = "follow the warnings of `starling status` on both nodes";
                &format!(
                    "has another prune than {}, and cannot store its changes",
                    self.names(space, &keys).await?
                )
            }
        };
        let problem = Problem::new(Code::PreconditionFailed, format!("this node {why}, so {effect}"));
        Err(problem.with_hint(format!("{advice}, use another node, or {way_out}")).into())
    }

    async fn names(self, space: SpaceId, keys: &[AuthorKey]) -> Result<String, ServiceError> {
        let names = Roster::load(self.node, space).await?.names();
        Ok(join_names(keys.iter().map(|key| names.get(key).cloned().unwrap_or_else(|| key.to_string())))
            .unwrap_or_default())
    }
}
