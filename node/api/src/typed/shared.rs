//! The connections, update locks and retry rules that the typed clients of one node share.

use std::hash::{BuildHasher as _, RandomState};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use crate::client::Attempt;
use crate::internal::backoff::{RECONNECT, random};
use crate::{Client, ClientError};

/// Number of update locks. Documents whose names hash to the same one are updated in turn.
const UPDATE_LOCKS: usize = 256;

/// HTTP status for a full disk or quota, which waiting seldom cures.
const INSUFFICIENT_STORAGE: u16 = 507;

/// A client that several [`SpaceClient`](crate::SpaceClient)s use.
pub struct SharedClient {
    /// The untyped client.
    pub client: Client,
    /// True if the node runs in this process. It has then stopped for good once it is unreachable.
    is_embedded: bool,
    update_locks: Vec<Mutex<()>>,
    hasher: RandomState,
}

impl SharedClient {
    pub(super) fn new(client: Client) -> Self {
        let update_locks = (0..UPDATE_LOCKS).map(|_| Mutex::default()).collect();
        Self { client, is_embedded: false, update_locks, hasher: RandomState::new() }
    }

    /// Shares the client of a node that runs in this process.
    pub fn embedded(client: Client) -> Arc<Self> {
        Arc::new(Self { is_embedded: true, ..Self::new(client) })
    }

    /// Creates a typed client for one space.
    pub fn space(self: &Arc<Self>, space: String) -> super::SpaceClient {
        super::SpaceClient::sharing(self.clone(), space)
    }

    pub(super) async fn lock_for_update(&self, space: &str, name: &str) -> MutexGuard<'_, ()> {
        self.update_locks[self.hasher.hash_one((space, name)) as usize % UPDATE_LOCKS].lock().await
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
        let began = Instant::now();
        let mut failures = 0_u32;
        loop {
            match request().await {
                Err(error) if self.is_worth_retrying(&error) && began.elapsed() < timeout => {}
                outcome => return outcome,
            }
            failures = failures.saturating_add(1);
            sleep(RECONNECT.pause(failures, random()).min(timeout.saturating_sub(began.elapsed()))).await;
        }
    }

    fn is_worth_retrying(&self, error: &ClientError) -> bool {
        // An untrusted certificate has the kind `InvalidData`.
        let is_final = |attempt: &Attempt| {
            matches!(attempt.error.kind(), ErrorKind::InvalidData | ErrorKind::PermissionDenied)
        };
        match error {
            ClientError::Unreachable(attempts) => !self.is_embedded && !attempts.iter().any(is_final),
            ClientError::Refused(problem) if problem.is_while_joining() => true,
            ClientError::Refused(problem) if problem.status == INSUFFICIENT_STORAGE => false,
            _ => error.is_transient(),
        }
    }
}
