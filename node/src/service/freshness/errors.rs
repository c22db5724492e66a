//! Refuses requests and fails readiness checks while this node's copy of a space may be stale. Each error says why.

use starling_api::{Code, Problem};
use starling_crdt::{
    id::{AuthorKey, SpaceId},
    internal::{CheckRequest, Ready, Shortfall},
    replica::SpaceReport,
};

use super::Freshness;
use crate::service::warnings::join_names;
use crate::service::{ServiceError, roster::Roster};

/// The usual way around a refusal.
pub(in crate::service) const ALLOW_STALE: &str = "pass --allow-stale";

const HINT: &str = "wait and try again; `starling status` shows what the node is waiting for";
const REFUSED_HINT: &str = "this node was refused or revoked; `starling status` shows why and what to do";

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
            Shortfall::Assumed => "only assumes that the fleet is new",
            Shortfall::KeptOut => "has reached its quota and lacks changes that a member has",
            Shortfall::Unconfirmed if self.of(space).confirmed.is_none() => {
                "has not synced with a current member since it started"
            }
            Shortfall::Unconfirmed => "cannot sync with a current member now",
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

    /// Runs a readiness check. The error names no space, because the monitoring listener is unauthenticated.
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
        let copies = || spaces.iter().map(|space| self.of(space.id));
        let busy = |detail| Problem::new(Code::Busy, detail);
        let problem = match copies().map(|copy| copy.ready()).min() {
            None => busy("this node has no space").while_joining(),
            _ if passed.is_none() && spaces.iter().any(|space| space.membership.is_none()) => {
                busy("this node is not a member of its space").while_joining()
            }
            _ if passed.is_none() && copies().any(|copy| copy.is_joining) => {
                busy("the first sync has not finished").while_joining()
            }
            Some(ready) if ready >= check => {
                if self.record().pass(check) {
                    self.save().await;
                }
                return Ok(());
            }
            Some(Ready::Joined) => busy("this node has not synced since it joined or was restored"),
            Some(_) => busy("this node only assumes that the fleet is new"),
        };
        let is_refused =
            spaces.iter().any(|space| space.membership.is_none() && space.join_refused.is_some());
        Err(problem.with_hint(if is_refused { REFUSED_HINT } else { HINT }).into())
    }

    /// Take it before a request runs: a join may end between the request's failure and its reply.
    pub(in crate::service) fn join_progress(self, space: SpaceId) -> JoinProgress {
        let copy = self.of(space);
        JoinProgress { hint: copy.is_joining.then_some(if copy.is_refused { REFUSED_HINT } else { HINT }) }
    }
}

/// Whether the node was still joining a space when a request began.
#[derive(Clone, Copy)]
pub(in crate::service) struct JoinProgress {
    hint: Option<&'static str>,
}

impl JoinProgress {
    /// Adds a note and a hint to an error whose likely cause is an unfinished join. The error code stays the same.
    pub(in crate::service) fn explain(self, mut error: ServiceError) -> ServiceError {
        if let Some(hint) = self.hint
            && matches!(error.code(), Code::UnknownDocument | Code::UnknownHeads | Code::NotAllowed)
        {
            *error.0 = error.0.while_joining().with_hint(hint);
        }
        error
    }
}
