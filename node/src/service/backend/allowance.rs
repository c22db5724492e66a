//! Per-caller allowances of the resources that requests hold while they run.
//!
//! A caller with a token needs a permit of its own and one of all tokens together. The first keeps it from starving
//! other tokens, and the second keeps tokens from starving local callers. Connections, disk space and CPU time are not
//! divided.

use std::{sync::Arc, time::Duration};

use starling_api::{Code, Problem};
use starling_crdt::base::limits::{COMPARISONS_MAX, INBOX_INPUTS_MAX, WAITERS_MAX};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Backend;
use crate::service::{
    ServiceError,
    limits::{BATCHES_MAX, DOCUMENTS_READ_MAX, INSPECTIONS_MAX, ROWS_READ_MAX, WATCHERS_MAX},
};

/// Permits that are held until they are dropped.
pub(crate) type Permits = Vec<OwnedSemaphorePermit>;

/// A resource that is divided among callers.
#[derive(Clone, Copy, Debug)]
pub(in crate::service) enum Resource {
    Requests,
    Watches,
    Batches,
    Inspections,
    Waits,
    Comparisons,
    /// Places in the replica's request queue. A large write takes several.
    Queue,
    DocumentReads,
    RowReads,
}

/// The division of one resource.
struct Limits {
    name: &'static str,
    /// A separate allowance for local callers. Without one they share the node's limit with tokens, and can always use
    /// the part above `all_tokens`.
    local: Option<usize>,
    one_token: usize,
    all_tokens: usize,
}

impl Resource {
    /// In order of declaration.
    const ALL: [Self; 9] = [
        Self::Requests,
        Self::Watches,
        Self::Batches,
        Self::Inspections,
        Self::Waits,
        Self::Comparisons,
        Self::Queue,
        Self::DocumentReads,
        Self::RowReads,
    ];

    fn limits(self) -> Limits {
        let (name, local, one_token, all_tokens) = match self {
            // Each listener has its own limit on requests, so local callers need no reserve.
            Self::Requests => ("requests", None, 128, 512),
            Self::Watches => ("watches", Some(WATCHERS_MAX), WATCHERS_MAX, 3 * WATCHERS_MAX),
            Self::Batches => ("batches", Some(BATCHES_MAX), BATCHES_MAX / 4, BATCHES_MAX),
            Self::Inspections => {
                ("verifications or backups", Some(INSPECTIONS_MAX), INSPECTIONS_MAX, 2 * INSPECTIONS_MAX)
            }
            Self::Waits => ("waits", None, WAITERS_MAX / 4, WAITERS_MAX * 3 / 4),
            // The other half fits the largest local comparison request.
            Self::Comparisons => ("comparisons", None, COMPARISONS_MAX / 4, COMPARISONS_MAX / 2),
            // One token's part fits the lines that a batch has in flight.
            Self::Queue => ("queued requests", None, INBOX_INPUTS_MAX / 8, INBOX_INPUTS_MAX / 2),
            Self::DocumentReads => {
                ("document reads", None, DOCUMENTS_READ_MAX / 2, DOCUMENTS_READ_MAX * 3 / 4)
            }
            Self::RowReads => ("row reads", None, ROWS_READ_MAX / 4, ROWS_READ_MAX * 3 / 4),
        };
        Limits { name, local, one_token, all_tokens }
    }
}

/// The free permits of one token, of all tokens or of local callers.
pub(in crate::service) struct Allowances {
    /// Names the holder in errors, as a suffix of the message.
    holder: String,
    /// The limit and the free permits of each resource, in the order of [`Resource::ALL`].
    free: [Option<(usize, Arc<Semaphore>)>; Resource::ALL.len()],
}

impl Allowances {
    pub(super) fn local() -> Self {
        Self::new(String::new(), |limits| limits.local)
    }

    pub(super) fn all_tokens() -> Self {
        Self::new(" for all tokens together".to_owned(), |limits| Some(limits.all_tokens))
    }

    pub(in crate::service) fn one_token(name: &str) -> Self {
        Self::new(format!(" for token {name:?}"), |limits| Some(limits.one_token))
    }

    fn new(holder: String, limit: fn(Limits) -> Option<usize>) -> Self {
        let free =
            |resource: Resource| limit(resource.limits()).map(|max| (max, Arc::new(Semaphore::new(max))));
        Self { holder, free: Resource::ALL.map(free) }
    }

    fn of(&self, resource: Resource) -> Option<Allowance<'_>> {
        let (max, free) = self.free[resource as usize].as_ref()?;
        Some(Allowance { holder: &self.holder, resource, max: *max, free })
    }
}

/// One holder's allowance of one resource.
struct Allowance<'a> {
    holder: &'a str,
    resource: Resource,
    max: usize,
    free: &'a Arc<Semaphore>,
}

impl Allowance<'_> {
    /// Waits for `count` permits, in order of arrival. Always returns them, because the semaphore is never closed.
    async fn acquire(&self, count: usize) -> Option<OwnedSemaphorePermit> {
        let count = u32::try_from(count.min(self.max)).ok()?;
        self.free.clone().acquire_many_owned(count).await.ok()
    }

    fn exhausted(&self) -> ServiceError {
        let Self { holder, resource, max, .. } = self;
        let code = if matches!(resource, Resource::Watches) { Code::TooManyWatchers } else { Code::Busy };
        let detail = format!("the limit of {max} concurrent {} is reached{holder}", resource.limits().name);
        Problem::new(code, detail).with_hint("stop one of them, or try again later").into()
    }
}

impl Backend {
    /// The allowances that the caller draws on. A token's own comes first, so that its backlog never waits in the queue
    /// that it shares with other tokens.
    fn allowances(&self, resource: Resource) -> [Option<Allowance<'_>>; 2] {
        match &self.credential {
            Some(credential) => [credential.allowances.of(resource), self.all_tokens.of(resource)],
            None => [self.local.of(resource), None],
        }
    }

    /// Takes one unit of the caller's allowance, or fails at once.
    pub(in crate::service) fn take(&self, resource: Resource) -> Result<Permits, ServiceError> {
        let take = |from: Allowance<'_>| from.free.clone().try_acquire_owned().map_err(|_| from.exhausted());
        self.allowances(resource).into_iter().flatten().map(take).collect()
    }

    /// Waits for one unit of the caller's allowance.
    pub(super) async fn acquire(&self, resource: Resource) -> Permits {
        let mut permits = Permits::new();
        for from in self.allowances(resource) {
            let Some(from) = from else { continue };
            permits.extend(from.acquire(1).await);
        }
        permits
    }

    /// Waits up to `timeout` for `count` units of the caller's allowance. Fails if its token lapsed in the meantime.
    pub(super) async fn acquire_within(
        &self,
        resource: Resource,
        count: usize,
        timeout: Duration,
    ) -> Result<Permits, ServiceError> {
        let mut permits = Permits::new();
        let deadline = tokio::time::Instant::now() + timeout;
        for from in self.allowances(resource) {
            let Some(from) = from else { continue };
            let acquired = tokio::time::timeout_at(deadline, from.acquire(count)).await;
            permits.extend(acquired.map_err(|_| from.exhausted())?);
        }
        self.check_token()?;
        Ok(permits)
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
    use starling_api::{space::Role, token::Token};
    use starling_crdt::base::id::SpaceId;
    use starling_crdt::document::Edit;
    use starling_crdt::replica::{Condition, Nodes, Write, WriteRequest};
    use starling_crdt::replica::{Subject, WaitRequest};
    use tokio::task::unconstrained;

    use super::*;
    use crate::service::{Service, access::Target, token_store::Credential};

    const SPACE: SpaceId = SpaceId([1; 32]);

    /// A node that never answers, as a local caller sees it.
    fn local() -> Backend {
        Service::hanging().0.authorize(Role::Admin, Target::Node).expect("full access").clone()
    }

    fn with_token(node: &Backend, name: &str) -> Backend {
        let token = Token::new(name.to_owned(), Role::Writer);
        node.for_token(Credential::new(name.to_owned(), token).expect("valid"))
    }

    fn take_all(node: &Backend, resource: Resource) -> Vec<Permits> {
        std::iter::from_fn(|| node.take(resource).ok()).collect()
    }

    #[test]
    fn one_token_leaves_room_for_others_and_all_tokens_leave_room_for_local_callers() {
        let node = local();
        for (index, resource) in Resource::ALL.into_iter().enumerate() {
            assert_eq!(resource as usize, index);
            let tokens = ["a", "b", "c", "d", "e"].map(|name| with_token(&node, name));
            let held = tokens.each_ref().map(|token| take_all(token, resource));
            assert_eq!(held[0].len(), resource.limits().one_token, "{resource:?}");
            assert!(!held[1].is_empty(), "{resource:?}");
            assert_eq!(held.iter().map(Vec::len).sum::<usize>(), resource.limits().all_tokens);
            assert!(node.take(resource).is_ok(), "{resource:?}");
            for (token, holder) in [(&tokens[0], "token \"a\""), (&tokens[4], "all tokens")] {
                let error = token.take(resource).expect_err("exhausted").to_string();
                assert!(error.contains(holder), "{error}");
            }
            drop(held);
            assert!(tokens[4].take(resource).is_ok(), "{resource:?}");
        }
    }

    #[tokio::test]
    async fn queued_writes_count_against_their_token_after_the_caller_has_gone() {
        let node = local();
        let submit = async |caller: &Backend| {
            let document = "d".parse().expect("a name");
            let condition = Condition::default();
            let write = Write { space: SPACE, document, edit: Edit::Remove, condition, request_id: None };
            unconstrained(caller.submit(WriteRequest::single(write, Default::default()), Duration::ZERO))
                .await
                .map(drop)
        };
        let flooding = with_token(&node, "flooding");
        while submit(&flooding).await.is_ok() {}
        assert_eq!(node.inbox_depth(), Resource::Queue.limits().one_token);
        assert_eq!((submit(&with_token(&node, "other")).await, submit(&node).await), (Ok(()), Ok(())));
    }

    #[tokio::test]
    async fn waits_above_the_allowance_stay_out_of_the_replica_and_all_end_on_revocation() {
        let node = with_token(&local(), "till");
        let timeout = Duration::from_secs(600);
        let wait = |_| {
            unconstrained(node.wait(SPACE, WaitRequest::new(Subject::Space(None), Nodes::Reachable, timeout)))
        };
        let mut waits: Vec<_> = (0..WAITERS_MAX).map(wait).map(Box::pin).collect();
        assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));
        assert_eq!(node.inbox_depth(), Resource::Waits.limits().one_token);
        node.credential.as_ref().expect("a token").revoke();
        let ended: Vec<_> = waits.into_iter().collect::<FuturesUnordered<_>>().collect().await;
        assert!(ended.into_iter().all(|outcome| outcome.is_err_and(|error| error.0.status == 401)));
    }
}
