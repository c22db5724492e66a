//! The connections, write queue and retry rules that the typed clients of one node share.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::background;
use super::write_queue::{Turn, WriteQueue};
use crate::client::Attempt;
use crate::internal::backoff::Retries;
use crate::{Client, ClientError};

/// Most reads and writes in flight. Further ones queue. Each needs a file descriptor, or two with an embedded node.
const REQUESTS_MAX: usize = 64;

/// Most confirmations in flight. They can take long, so they have a limit of their own. A node serves 128 requests of a token.
const WAITS_MAX: usize = 64;

/// HTTP status for a full disk or quota, which waiting seldom cures.
const INSUFFICIENT_STORAGE: u16 = 507;

/// A client that several [`SpaceClient`](crate::SpaceClient)s use.
pub struct SharedClient {
    /// The untyped client.
    pub client: Client,
    /// True if the node runs in this process. It has then stopped for good once it is unreachable.
    is_embedded: bool,
    pub(super) writes: WriteQueue,
    requests: Arc<Semaphore>,
    waits: Semaphore,
}

impl SharedClient {
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            is_embedded: false,
            writes: WriteQueue::default(),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            waits: Semaphore::new(WAITS_MAX),
        }
    }

    /// Shares the client of a node that runs in this process.
    pub fn embedded(client: Client) -> Arc<Self> {
        Arc::new(Self { is_embedded: true, ..Self::new(client) })
    }

    /// Creates a typed client for one space.
    pub fn space(self: &Arc<Self>, space: String) -> super::SpaceClient {
        super::SpaceClient::sharing(self.clone(), space)
    }

    /// Repeats an idempotent request with backoff, until its result is final or `timeout` has passed.
    pub async fn retry<T, F>(
        &self,
        timeout: Duration,
        mut request: impl FnMut() -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let mut retries = Retries::new(timeout);
        loop {
            let permit = self.requests.acquire().await;
            let outcome = request().await;
            drop(permit);
            match outcome {
                Err(error) if self.is_worth_retrying(&error) && retries.has_time() => retries.pause().await,
                outcome => return outcome,
            }
        }
    }

    /// Makes one attempt of a write. If the caller is cancelled, the attempt keeps the turn until it ends, which the
    /// client's request timeout bounds.
    pub(super) async fn attempt<T: Send + 'static>(
        &self,
        turn: &Arc<Turn>,
        attempt: impl Future<Output = Result<T, ClientError>> + Send + 'static,
    ) -> Result<T, ClientError> {
        let held = (turn.clone(), self.requests.clone().acquire_owned().await);
        let task = background::spawn(async move {
            let _held = held;
            attempt.await
        });
        task.await.expect("a request does not panic, and its runtime outlives the caller")
    }

    /// Like [`Self::retry`], for a request that waits on the node. `request` gets what is left of `time_max`.
    pub(super) async fn wait<T, F>(
        &self,
        retry_timeout: Duration,
        time_max: Duration,
        mut request: impl FnMut(Duration) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let queued_at = Instant::now();
        let Ok(_permit) = timeout(time_max, self.waits.acquire()).await else {
            return self.retry(retry_timeout, || request(Duration::ZERO)).await;
        };
        let left = time_max.saturating_sub(queued_at.elapsed());
        let mut retries = Retries::new(retry_timeout);
        loop {
            match request(left).await {
                Err(error) if self.is_worth_retrying(&error) && retries.has_time() => retries.pause().await,
                outcome => return outcome,
            }
        }
    }

    pub(super) fn is_worth_retrying(&self, error: &ClientError) -> bool {
        // An untrusted certificate has the kind `InvalidData`.
        let is_final = |attempt: &Attempt| {
            matches!(attempt.error.kind(), ErrorKind::InvalidData | ErrorKind::PermissionDenied)
        };
        match error {
            ClientError::Unreachable(attempts) => !self.is_embedded && !attempts.iter().any(is_final),
            ClientError::Refused(problem) if problem.joining => true,
            ClientError::Refused(problem) if problem.status == INSUFFICIENT_STORAGE => false,
            _ => error.is_transient(),
        }
    }
}
