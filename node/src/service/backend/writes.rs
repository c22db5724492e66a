//! Queues writes for the replica, and turns its replies into results.

use std::time::Duration;

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::base::limits::{INBOX_BYTES_MAX, INBOX_INPUTS_MAX};
use starling_crdt::replica::Part;
use starling_crdt::replica::{Condition, Refusal, Reply, Waited, WriteOutcome, WriteRequest};
use tokio::sync::oneshot;

use super::allowance::{Permits, Resource};
use super::{Backend, as_waited, stopped, to_service_error, unexpected};
use crate::inspect;
use crate::service::error::already_exists;
use crate::service::limits::SUBMIT_TIME_MAX;
use crate::service::{ServiceError, dot_segments};

/// Bytes of a write that count as one place in the request queue.
const QUEUE_PLACE_BYTES: usize = INBOX_BYTES_MAX / INBOX_INPUTS_MAX;

/// A request that failed.
pub(in crate::service) struct Rejected {
    pub(in crate::service) error: ServiceError,
    /// The write at fault in a transaction.
    pub(in crate::service) index: Option<usize>,
}

impl From<ServiceError> for Rejected {
    fn from(error: ServiceError) -> Self {
        Self { error, index: None }
    }
}

/// A request that the driver has queued and not yet answered.
pub(in crate::service) struct PendingWrite {
    reply: oneshot::Receiver<Result<Reply, Refusal>>,
    /// The idempotency key as a caller with a token gave it. The replica knows only the stored form.
    given_id: Option<String>,
    /// For each write, true if its only condition is that the document is absent.
    are_creations: Vec<bool>,
}

impl PendingWrite {
    /// Holds the permits until the replica replies. A write stays queued even if its caller leaves or stops polling.
    fn new(
        mut reply: oneshot::Receiver<Result<Reply, Refusal>>,
        given_id: Option<String>,
        permits: Permits,
    ) -> Self {
        if !permits.is_empty() {
            let (forward, forwarded) = oneshot::channel();
            let original = std::mem::replace(&mut reply, forwarded);
            tokio::spawn(async move {
                let Ok(outcome) = original.await else { return };
                drop(permits);
                forward.send(outcome).ok();
            });
        }
        Self { reply, given_id, are_creations: Vec::new() }
    }

    /// Waits until the request is durable, or refused.
    pub(in crate::service) async fn stored(self) -> Result<WriteOutcome, Rejected> {
        let refusal = match self.reply.await.map_err(|_| stopped())? {
            Ok(Reply::Written(outcome)) => return Ok(outcome),
            Ok(other) => return Err(unexpected(&other).into()),
            Err(refusal) => refusal,
        };
        let (refusal, index) = refusal.split();
        let is_creation = self.are_creations.get(index.unwrap_or_default()) == Some(&true);
        let error = match (refusal, self.given_id) {
            (Refusal::RequestIdReused(_), Some(id)) => Refusal::RequestIdReused(id).into(),
            (Refusal::Precondition { heads }, _) if is_creation => already_exists(heads).into(),
            _ => refusal.clone().into(),
        };
        Err(Rejected { error, index })
    }
}

impl Backend {
    /// Checks the names, moves the idempotency key into the caller's key space, and waits for the caller's part of the
    /// queue. Returns the key that was replaced.
    async fn admit(
        &self,
        writes: &mut [Part],
        timeout: Duration,
    ) -> Result<(Option<String>, Permits), Rejected> {
        for (index, write) in writes.iter().enumerate() {
            dot_segments::check(self.reader(), &write.outline)
                .and_then(|()| self.check_not_entry(&write.outline))
                .map_err(|error| Rejected { error, index: Some(index) })?;
        }
        let id = writes.first_mut().and_then(|first| first.outline.request_id.as_mut());
        let given_id = self.credential.as_ref().zip(id).map(|(token, id)| {
            let stored = token.stored_request_id(id);
            std::mem::replace(id, stored)
        });
        let places = writes.iter().map(|write| 1 + write.weight() / QUEUE_PLACE_BYTES).sum();
        Ok((given_id, self.acquire_within(Resource::Queue, places, timeout).await?))
    }

    /// Queues a write, retrying until the timeout while the queue is full.
    pub(in crate::service) async fn submit(
        &self,
        mut request: WriteRequest,
        timeout: Duration,
    ) -> Result<PendingWrite, ServiceError> {
        let (given_id, permits) =
            self.admit(&mut request.writes, timeout).await.map_err(|rejected| rejected.error)?;
        let reply = self.submit_with_retry(timeout, || self.handle.submit(request.clone().into())).await?;
        Ok(PendingWrite::new(reply, given_id, permits))
    }

    /// Stores all of a client's writes or none, subject to the space's rules. Then waits for the request's confirmation.
    pub(in crate::service) async fn write(
        &self,
        space: SpaceId,
        mut request: WriteRequest,
    ) -> Result<(WriteOutcome, Option<Result<Waited, ServiceError>>), Rejected> {
        let names = Vec::from_iter(request.writes.iter().map(|write| write.outline.document.clone()));
        request.options = request.options.with_check(self.validator(space, &names).await?);
        let (given_id, permits) = self.admit(&mut request.writes, SUBMIT_TIME_MAX).await?;
        let join = self.freshness().join_progress(space);
        let absent = Condition { absent: true, ..Condition::default() };
        let are_creations = request.writes.iter().map(|write| write.outline.condition == absent).collect();
        // A caller that has used up its waits still writes at once, and waits afterwards.
        let wait_permits = request.confirm.map(|_| self.take(Resource::Waits));
        let postponed = request.confirm.take_if(|_| matches!(wait_permits, Some(Err(_))));
        let (reply, waiting) = self.handle.submit_write(request).map_err(to_service_error)?;
        let pending = PendingWrite { are_creations, ..PendingWrite::new(reply, given_id, permits) };
        // The later reply is awaited first, so that the task is woken only once.
        let mut waited = None;
        if let Some(waiting) = waiting {
            waited = Some(
                self.until_lapsed(async { waiting.await.map_err(to_service_error) })
                    .await
                    .and_then(as_waited),
            );
        }
        let outcome = pending.stored().await.map_err(|Rejected { error, index }| Rejected {
            error: join.explain(self.explain_write(space, &names[index.unwrap_or_default()], error)),
            index,
        })?;
        if let Some(confirm) = postponed {
            waited = Some(self.wait(space, confirm.of(names.into_iter(), &outcome)).await);
        }
        Ok((outcome, waited))
    }

    /// Adds what the replica's refusal lacks: the oldest available version.
    pub(in crate::service) fn explain_write(
        &self,
        space: SpaceId,
        name: &DocumentName,
        error: ServiceError,
    ) -> ServiceError {
        ServiceError(inspect::name_oldest(self.reader(), space, name, error.0))
    }
}
