//! Keeps a node from claiming data before a space's first sync.
//!
//! Until then, the readiness check fails, and listings and "not found" become `Code::Joining`. Reads depend on their own
//! space alone. Writes, and reads of documents that the node has, are not affected. A node that knows that it is revoked
//! refuses every read in that way, because a grant may end that too.

use starling_api::{Code, Problem};
use starling_crdt::base::id::SpaceId;
use starling_crdt::replica::{CopyState, FreshnessReport, WaitReason};
use starling_crdt::replica::{Recovery, SpaceReport};

use super::Freshness;
use crate::service::ServiceError;
use crate::service::warnings::join_names;

const HINT: &str = "wait and try again; `starling status` shows what the node is waiting for";
const REFUSED_HINT: &str = "this node was refused or revoked; `starling status` shows why and what to do";
const STALE_HINT: &str = "to read what this node has, pass --allow-stale or allow_stale=true";
const QUOTA_HINT: &str = "restart the node with a larger --space-quota";
const NEW_FLEET_HINT: &str = "wait and try again, or run `starling dismiss not-synced` once if the fleet is new and no other host has data";
const NO_MEMBER_HINT: &str =
    "wait and try again, or run `starling dismiss not-synced` if no member will answer";

impl Freshness<'_> {
    /// Fails until the space's first sync has ended, unless the caller allows stale reads.
    pub(in crate::service) async fn require_first_sync(self, space: SpaceId) -> Result<(), ServiceError> {
        self.require_membership(space)?;
        let copy = self.of(space);
        if self.node.allows_stale || !copy.awaits_first_sync() {
            return Ok(());
        }
        Err(refusal(&copy, &self.node.recovery(space).await))
    }

    /// Fails if this node knows that it is revoked, unless the caller allows stale reads.
    pub(in crate::service) fn require_membership(self, space: SpaceId) -> Result<(), ServiceError> {
        let is_revoked = || self.node.handle.recovery().freshness(space).is_some_and(|copy| copy.is_revoked);
        if self.node.allows_stale || !is_revoked() {
            return Ok(());
        }
        let detail = "this node was revoked, so its copy of the space is no longer updated";
        let mut problem = Problem::new(Code::Joining, detail);
        "no longer synced".clone_into(&mut problem.title);
        Err(problem.with_hint(format!("use another node; {STALE_HINT}")).into())
    }

    /// Completes once [`Self::require_membership`] fails.
    pub(in crate::service) async fn revoked(self, space: SpaceId) {
        let mut reports = self.node.handle.recovery().all_freshness().subscribe();
        while self.require_membership(space).is_ok() && reports.changed().await.is_ok() {}
    }

    /// The reason why this node may not know every member, if it awaits a sync.
    pub(in crate::service) async fn awaited_sync(self, space: SpaceId) -> Option<Problem> {
        let copy = self.of(space);
        if copy.state == CopyState::Current {
            return None;
        }
        Some(
            Problem::new(Code::Joining, cause(&copy, &self.node.recovery(space).await))
                .with_hint(hint(&copy)),
        )
    }

    /// Returns the first space that keeps the node from being ready.
    ///
    /// A node that has been ready stays so while it is a member of any space, so that neither a further space nor a
    /// restart takes it out of its load balancer.
    pub(in crate::service) async fn unready_space(self, spaces: &[SpaceReport]) -> Option<&SpaceReport> {
        if self.record().is_ready() && spaces.iter().any(|space| space.membership.is_some()) {
            return None;
        }
        let unready =
            spaces.iter().find(|space| space.membership.is_none() || self.of(space.id).awaits_first_sync());
        if unready.is_none() && !spaces.is_empty() && self.record().pass() {
            self.save().await;
        }
        unready
    }

    /// The answer to a readiness probe. Of `recovery` it reveals the seeds, and it names no space.
    pub(in crate::service) fn not_ready(self, space: &SpaceReport, recovery: &Recovery) -> ServiceError {
        let mut copy = self.of(space.id);
        copy.is_refused |= space.membership.is_none() && space.join_refused.is_some();
        let detail = match space.membership {
            None => "this node is not a member of its space".to_owned(),
            Some(_) => cause(&copy, recovery),
        };
        let problem = Problem::new(Code::Busy, detail).with_hint(hint(&copy));
        if space.membership.is_none() || copy.is_joining { problem.while_joining() } else { problem }.into()
    }

    /// Take it before a request runs: the first sync may end between the request's failure and its reply.
    pub(in crate::service) fn join_progress(self, space: SpaceId) -> JoinProgress {
        let copy = self.of(space);
        let refuses = copy.awaits_first_sync() && !self.node.allows_stale;
        JoinProgress { copy, recovery: refuses.then(|| Box::new(self.node.handle.recovery().report(space))) }
    }
}

/// The state of a space's copy when a request began.
pub(in crate::service) struct JoinProgress {
    copy: FreshnessReport,
    /// What the node last waited for. It is set if "not found" is no valid answer.
    recovery: Option<Box<Recovery>>,
}

impl JoinProgress {
    /// Replaces "not found" before the first sync, and adds a hint to a refusal that the join may end.
    pub(in crate::service) fn explain(&self, mut error: ServiceError) -> ServiceError {
        match (error.code(), &self.recovery) {
            (Code::UnknownDocument | Code::UnknownHeads, Some(recovery)) => refusal(&self.copy, recovery),
            (Code::NotAllowed, _) if self.copy.is_joining => {
                let hint = if self.copy.is_refused { REFUSED_HINT } else { HINT };
                *error.0 = error.0.while_joining().with_hint(hint);
                error
            }
            _ => error,
        }
    }
}

fn refusal(copy: &FreshnessReport, recovery: &Recovery) -> ServiceError {
    let hint = format!("{}; {STALE_HINT}", hint(copy));
    Problem::new(Code::Joining, cause(copy, recovery)).with_hint(hint).into()
}

fn cause(copy: &FreshnessReport, recovery: &Recovery) -> String {
    let since = match copy.state {
        CopyState::Waiting(WaitReason::Restored | WaitReason::Lost) => "was restored",
        _ => "joined",
    };
    let seeds = join_names(recovery.missing_seeds.iter().map(|address| format!("the seed {address}")));
    let obstacle = match seeds {
        _ if copy.is_full => ", because the space has used up its quota here".to_owned(),
        Some(seeds) => format!(", and waits for {seeds}"),
        None => String::new(),
    };
    format!("this node has not finished a sync since it {since}{obstacle}")
}

fn hint(copy: &FreshnessReport) -> &'static str {
    match copy.state {
        _ if copy.is_refused => REFUSED_HINT,
        _ if copy.is_full => QUOTA_HINT,
        CopyState::Waiting(WaitReason::Founding) => NEW_FLEET_HINT,
        CopyState::Waiting(WaitReason::Restored | WaitReason::Lost) => NO_MEMBER_HINT,
        _ => HINT,
    }
}
