//! Typed reads and writes of the documents of one space.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::local_copy::Start;
use super::values::decode;
use super::{Follower, SharedClient, SpaceError, Transaction, WriteRequest, confirm};
use crate::client::Confirm;
use crate::document::{Confirmed, Document, Written};
use crate::feed::{HOLD_DEFAULT, HOLD_MAX};
use crate::listing::ListingQuery;
use crate::member::Nodes;
use crate::{Client, ClientError, Code};

/// The same as in the clients for Python and JavaScript.
const RETRY_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// Reads, writes and follows the documents of one space as serde types. Clones are cheap and share their connections.
///
/// A call retries with backoff while the node is unreachable, busy or still joining. Every write has an idempotency key,
/// so one node never applies it twice. If the answer to an increment or a conditional write is lost, a retry only asks for
/// that answer, and the call fails with [`SpaceError::PossiblyApplied`] if the node has none. A write returns once it is
/// durable on the node.
///
/// Any number of tasks and runtimes can share a client. Writes to a document through it and its clones take effect in
/// the order in which they were first polled. A cancelled write makes no further attempt. The one in flight can still be
/// applied, so the next write waits for it, for up to the request timeout.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use starling_api::{Client, SpaceClient};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Web {
///     port: u16,
/// }
///
/// let shop = SpaceClient::new(Client::from_url("unix:/var/lib/starling/api.sock")?, "shop");
/// shop.put("config/web", &Web { port: 80 }).await?;
/// shop.update("config/web", |web: &mut Web| web.port = 8080).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct SpaceClient {
    pub(super) shared: Arc<SharedClient>,
    /// Replaces the shared client, if stale reads are allowed.
    stale_client: Option<Arc<Client>>,
    space: String,
    pub(super) retry_timeout: Duration,
    pub(super) hold: Duration,
}

impl SpaceClient {
    /// Creates a client for the space with this name or ID. It makes no request.
    #[must_use]
    pub fn new(client: Client, space: impl Into<String>) -> Self {
        Self::sharing(Arc::new(SharedClient::new(client)), space.into())
    }

    pub(super) fn sharing(shared: Arc<SharedClient>, space: String) -> Self {
        Self { shared, stale_client: None, space, retry_timeout: RETRY_TIMEOUT_DEFAULT, hold: HOLD_DEFAULT }
    }

    /// Sets how long a call retries. The default is 60 s, and zero makes one attempt.
    #[must_use]
    pub fn with_retry_timeout(self, retry_timeout: Duration) -> Self {
        Self { retry_timeout, ..self }
    }

    /// Returns the client unchanged, because every client applies a write at most once.
    #[must_use]
    pub fn at_most_once(self) -> Self {
        self
    }

    /// Sets how long a follower waits for the rest of another node's transaction, before it shows a part. The default is
    /// 10 s, and the most is 10 minutes.
    #[must_use]
    pub fn with_hold(self, hold: Duration) -> Self {
        Self { hold: hold.min(HOLD_MAX), ..self }
    }

    /// Reads and follows what the node has, although it has not synced the space since it joined or was restored.
    /// Otherwise a listing, a follower and a read of a document that the node lacks wait for that sync.
    #[must_use]
    pub fn allow_stale(self) -> Self {
        Self { stale_client: Some(Arc::new(self.client().clone().allow_stale())), ..self }
    }

    /// Prepares one write with your own request ID. After an uncertain outcome, repeat it on the same node within 24
    /// hours, and it is applied once. A transaction has its own `request_id`.
    pub fn with_request_id(&self, id: impl Into<String>) -> WriteRequest<'_> {
        WriteRequest::new(self, Some(id.into()))
    }

    /// The untyped client, which has a method for every route.
    #[must_use]
    pub fn client(&self) -> &Client {
        self.stale_client.as_deref().unwrap_or(&self.shared.client)
    }

    /// The name or ID of the space, for the methods of [`Self::client`].
    #[must_use]
    pub fn space(&self) -> &str {
        &self.space
    }

    /// Reads a document or an expiring entry. Returns `None` if there is none.
    ///
    /// # Errors
    /// [`SpaceError::Decode`] if the value does not fit `T`, or [`SpaceError::Client`].
    pub async fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, SpaceError> {
        self.read(name).await?.map(|document| decode(name, &document.value)).transpose()
    }

    /// Reads the documents and expiring entries under a prefix, by their whole names. It reads a page at a time, so the
    /// result is no snapshot.
    ///
    /// # Errors
    /// [`SpaceError::Decode`] for the first value that does not fit `T`, or [`SpaceError::Client`].
    pub async fn list<T: DeserializeOwned>(&self, prefix: &str) -> Result<BTreeMap<String, T>, SpaceError> {
        let mut query = ListingQuery {
            prefix: Some(prefix.to_owned()),
            values: true,
            entries: true,
            ..ListingQuery::default()
        };
        let mut values = BTreeMap::new();
        loop {
            let page = self.retry(|| self.client().list(&self.space, &query)).await?;
            for item in page.items {
                let value = decode(&item.document.name, &item.value.unwrap_or_default())?;
                values.insert(item.document.name, value);
            }
            query.after = page.next;
            if query.after.is_none() {
                return Ok(values);
            }
        }
    }

    /// Creates or replaces a document. Unlike [`Self::update`], it removes the fields that `T` does not have.
    ///
    /// # Errors
    /// [`SpaceError::Encode`] or [`SpaceError::Client`]. The node refuses a value that is not a struct or a map.
    pub async fn put<T: Serialize + ?Sized>(&self, name: &str, value: &T) -> Result<Written, SpaceError> {
        WriteRequest::new(self, None).put(name, value).await
    }

    /// Reads a document, calls `edit` once, and writes only what it changed. Fields that `T` does not know are kept.
    ///
    /// Those fields follow the ID of their record, and never pass to another ID. Another client's write since the read
    /// merges as a concurrent one, and [`Written::opened_conflict`] tells whether the two conflict.
    ///
    /// # Errors
    /// [`SpaceError::NotFound`] if the document does not exist, and those of [`Self::get`] and [`Self::put`].
    pub async fn update<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        edit: impl FnOnce(&mut T),
    ) -> Result<Written, SpaceError> {
        WriteRequest::new(self, None).update(name, edit).await
    }

    /// Like [`Self::update`], but writes nothing if `edit` fails.
    ///
    /// # Errors
    /// That of `edit`, and those of [`Self::update`].
    pub async fn try_update<T: Serialize + DeserializeOwned, E: From<SpaceError>>(
        &self,
        name: &str,
        edit: impl FnOnce(&mut T) -> Result<(), E>,
    ) -> Result<Written, E> {
        WriteRequest::new(self, None).try_update(name, edit).await
    }

    /// Adds to the [`Counter`](crate::Counter) at a JSON Pointer such as `/visits`. An absent counter or document is created.
    /// [`Written::value`] is its new value on this node.
    ///
    /// # Errors
    /// [`SpaceError::Client`].
    pub async fn increment(&self, name: &str, pointer: &str, by: i64) -> Result<Written, SpaceError> {
        WriteRequest::new(self, None).increment(name, pointer, by).await
    }

    /// Deletes a document. Returns `None` if there was none.
    ///
    /// # Errors
    /// [`SpaceError::Client`].
    pub async fn delete(&self, name: &str) -> Result<Option<Written>, SpaceError> {
        WriteRequest::new(self, None).delete(name).await
    }

    /// Begins a group of writes that the node stores whole or not at all.
    pub fn transaction(&self) -> Transaction<'_> {
        Transaction::new(self)
    }

    /// Waits until `nodes` other nodes have a write to the document `name`.
    ///
    /// # Errors
    /// [`SpaceError::Unconfirmed`] after the timeout, or [`SpaceError::Client`].
    pub async fn confirm(
        &self,
        name: &str,
        written: &Written,
        nodes: Nodes,
        timeout: Duration,
    ) -> Result<Confirmed, SpaceError> {
        confirm::write(self, name, written, Confirm { nodes, timeout }).await
    }

    /// Keeps the documents and expiring entries under a prefix in memory. Returns once it has all of them.
    ///
    /// # Errors
    /// [`SpaceError::NotSynced`] if the node sends nothing for 60 s, or for the retry timeout if that is longer. If the
    /// node refuses, [`SpaceError::problem`] says why.
    pub async fn follow<T: DeserializeOwned>(&self, prefix: &str) -> Result<Follower<T>, SpaceError> {
        self.follow_from(prefix, Start::Synced).await
    }

    /// Like [`Self::follow`], but starts at once with what the node has, which may be incomplete. It does not wait for
    /// the node's first sync, or for expiring entries after a restart. Until then, [`Follower::is_current`] is false.
    ///
    /// # Errors
    /// Those of [`Self::follow`].
    pub async fn follow_local<T: DeserializeOwned>(&self, prefix: &str) -> Result<Follower<T>, SpaceError> {
        self.follow_from(prefix, Start::Local).await
    }

    async fn follow_from<T: DeserializeOwned>(
        &self,
        prefix: &str,
        start: Start,
    ) -> Result<Follower<T>, SpaceError> {
        // This refuses a pattern of spaces, in which the names of documents would collide.
        self.retry(|| self.client().space(&self.space)).await?;
        // The least timeout has room for the default hold.
        let timeout = self.retry_timeout.max(RETRY_TIMEOUT_DEFAULT + self.hold.saturating_sub(HOLD_DEFAULT));
        Follower::start(self.clone(), prefix.to_owned(), start, timeout).await
    }

    pub(super) async fn read(&self, name: &str) -> Result<Option<Document>, ClientError> {
        unless_absent(self.retry(|| self.client().document(&self.space, name)).await)
    }

    pub(super) async fn retry<T, F>(&self, request: impl FnMut() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        self.shared.retry(self.retry_timeout, request).await
    }
}

impl fmt::Debug for SpaceClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpaceClient")
            .field("node", self.client().address())
            .field("space", &self.space)
            .finish_non_exhaustive()
    }
}

/// A node that is still joining cannot tell that a document is absent, so its answer remains an error.
pub(super) fn unless_absent<T>(outcome: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match outcome {
        Err(ClientError::Refused(problem)) if problem.code == Code::UnknownDocument && !problem.joining => {
            Ok(None)
        }
        outcome => outcome.map(Some),
    }
}
