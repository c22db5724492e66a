//! Typed reads and writes of the documents of one space.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::require_confirmed;
use super::rebase::rebase;
use super::values::{decode, encode, to_text};
use super::{Follower, SharedClient, SpaceError, Transaction};
use crate::client::WriteOptions;
use crate::document::{Confirmed, Document, Operation, Written};
use crate::internal::backoff::random;
use crate::member::{Nodes, Wait, WaitQuery};
use crate::{Client, ClientError, Code};

/// The same as in the clients for Python and JavaScript.
const RETRY_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// Reads, writes and follows the documents of one space as serde types. Clones are cheap and share their connections.
///
/// A call retries with backoff while the node is unreachable, busy or still joining. Every write has an idempotency key,
/// so one node never applies it twice. A write returns once it is durable on the node.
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
    shared: Arc<SharedClient>,
    space: String,
    retry_timeout: Duration,
}

impl SpaceClient {
    /// Creates a client for the space with this name or ID. It makes no request.
    #[must_use]
    pub fn new(client: Client, space: impl Into<String>) -> Self {
        Self::sharing(Arc::new(SharedClient::new(client)), space.into())
    }

    pub(super) fn sharing(shared: Arc<SharedClient>, space: String) -> Self {
        Self { shared, space, retry_timeout: RETRY_TIMEOUT_DEFAULT }
    }

    /// Sets how long a call retries. The default is 60 s, and zero makes one attempt.
    #[must_use]
    pub fn with_retry_timeout(self, retry_timeout: Duration) -> Self {
        Self { retry_timeout, ..self }
    }

    /// The untyped client, which has a method for every route.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.shared.client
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

    /// Creates or replaces a document. Unlike [`Self::update`], it removes the fields that `T` does not have.
    ///
    /// # Errors
    /// [`SpaceError::Encode`] or [`SpaceError::Client`]. The node refuses a value that is not a struct or a map.
    pub async fn put<T: Serialize + ?Sized>(&self, name: &str, value: &T) -> Result<Written, SpaceError> {
        self.put_text(name, to_text(name, value)?.into(), &idempotent()).await
    }

    /// Reads a document, calls `edit` once, and writes only what it changed. Fields that `T` does not know are kept.
    ///
    /// Updates of a document through this client and its clones run in turn. Any other write since the read merges as a
    /// concurrent one, and [`Written::opened_conflict`] tells whether the two conflict.
    ///
    /// # Errors
    /// [`SpaceError::NotFound`] if the document does not exist, and those of [`Self::get`] and [`Self::put`].
    pub async fn update<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        edit: impl FnOnce(&mut T),
    ) -> Result<Written, SpaceError> {
        let _lock = self.shared.lock_for_update(&self.space, name).await;
        // An expiring entry has no version, and a put would hide it behind a document.
        let found = self.read(name).await?.filter(|found| found.etag.is_some() || !found.heads.is_empty());
        let Document { value: stored, heads, etag } =
            found.ok_or_else(|| SpaceError::NotFound { name: name.to_owned() })?;
        let updated = {
            let mut typed: T = decode(name, &stored)?;
            let before = encode(name, &typed)?;
            edit(&mut typed);
            rebase(&stored, &before, &encode(name, &typed)?)
        };
        T::deserialize(&updated).map_err(|source| SpaceError::Encode { name: name.to_owned(), source })?;
        // A read omits heads that do not fit in a header.
        let options = if heads.is_empty() {
            WriteOptions { if_etag: etag, ..idempotent() }
        } else {
            WriteOptions { base: Some(heads), ..idempotent() }
        };
        self.put_text(name, updated.to_string().into(), &options).await
    }

    /// Adds to the [`Counter`](crate::Counter) at a JSON Pointer such as `/visits`. An absent counter or document is created.
    ///
    /// # Errors
    /// [`SpaceError::Client`].
    pub async fn increment(&self, name: &str, pointer: &str, by: i64) -> Result<Written, SpaceError> {
        let operation = Operation::Increment { pointer: pointer.to_owned(), by };
        let options = idempotent();
        Ok(self.retry(|| self.client().operate(&self.space, name, &operation, &options)).await?)
    }

    /// Deletes a document. Returns `None` if there was none.
    ///
    /// # Errors
    /// [`SpaceError::Client`].
    pub async fn delete(&self, name: &str) -> Result<Option<Written>, SpaceError> {
        let options = idempotent();
        Ok(unless_absent(self.retry(|| self.client().delete(&self.space, name, &options)).await)?)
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
        let wait = Wait {
            doc: Some(name.to_owned()),
            // A wait counts the node itself.
            nodes: match nodes {
                Nodes::All => Nodes::All,
                Nodes::AtLeast(others) => Nodes::AtLeast(others.saturating_add(1)),
            },
            timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
        };
        let hashes = written.heads.hashes();
        let query = WaitQuery {
            since: Some(written.position.to_string()),
            change: hashes.first().filter(|_| written.changed && hashes.len() == 1).cloned(),
            heads: (!hashes.is_empty()).then(|| written.heads.to_string()),
        };
        let waited = self.retry(|| self.client().full_wait(&self.space, &wait, &query)).await?;
        require_confirmed(waited.into_confirmed(nodes))
    }

    /// Keeps the documents and expiring entries under a prefix in memory. Returns once it has all of them.
    ///
    /// # Errors
    /// [`SpaceError::NotSynced`] if the node sends nothing for 60 s, or for the retry timeout if that is longer. If the
    /// node refuses, [`SpaceError::problem`] says why.
    pub async fn follow<T: DeserializeOwned>(&self, prefix: &str) -> Result<Follower<T>, SpaceError> {
        // This refuses a pattern of spaces, in which the names of documents would collide.
        self.retry(|| self.client().space(&self.space)).await?;
        Follower::start(self.clone(), prefix.to_owned(), self.retry_timeout.max(RETRY_TIMEOUT_DEFAULT)).await
    }

    pub(super) async fn read(&self, name: &str) -> Result<Option<Document>, ClientError> {
        unless_absent(self.retry(|| self.client().document(&self.space, name)).await)
    }

    async fn put_text(&self, name: &str, json: Bytes, options: &WriteOptions) -> Result<Written, SpaceError> {
        Ok(self.retry(|| self.client().put(&self.space, name, json.clone(), options)).await?)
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

/// Write options with a new idempotency key.
pub(super) fn idempotent() -> WriteOptions {
    WriteOptions {
        request_id: Some(format!("{:016x}{:016x}", random(), random())),
        ..WriteOptions::default()
    }
}

/// A node that is still joining cannot tell that a document is absent, so its answer remains an error.
fn unless_absent<T>(outcome: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match outcome {
        Err(ClientError::Refused(problem))
            if problem.code == Code::UnknownDocument && !problem.is_while_joining() =>
        {
            Ok(None)
        }
        outcome => outcome.map(Some),
    }
}
