//! A node inside an application.
//!
//! The node runs on its own runtime, and the application calls it through the API socket, as any other client does. The
//! process stays the application's: nothing here exits it, handles signals, installs a logger or changes a limit.

mod error;
mod ports;
mod settings;
mod thread;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use starling_api::internal::SharedClient;
use starling_api::space::{JoinState, Space};
use starling_api::{Client, NodeAddress, SpaceClient};
use starling_crdt::base::backoff::Backoff;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

pub use error::EmbeddedError;
use thread::NodeThread;

const JOIN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// Pauses between checks of a node's state.
pub(crate) const POLL: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

/// A node that runs inside this program, on threads of its own. It works under any tokio runtime.
///
/// It logs through `tracing`, reads no `STARLING_*` variable and handles no signal. `starling --data-dir DIR status`
/// and the other commands work while it runs.
///
/// Dropping it stops the node as [`Self::stop`] does, but blocks the thread meanwhile.
pub struct Embedded {
    shared: Arc<SharedClient>,
    thread: NodeThread,
    join_timeout: Duration,
    /// Keeps concurrent calls from creating two spaces of one name.
    creating: Mutex<()>,
}

/// The settings of an [`Embedded`] node.
#[derive(Clone)]
#[must_use]
pub struct EmbeddedBuilder {
    data_dir: PathBuf,
    settings: Vec<(String, String)>,
    join_timeout: Duration,
}

impl EmbeddedBuilder {
    /// Sets a configuration key, such as `name`, `listen` or `profile`, to the text that its flag of `starling up` takes.
    ///
    /// It overrides `starling.toml` in the data directory. Repeat it to add to a list. [`Self::start`] checks the value.
    pub fn set(mut self, key: &str, value: impl ToString) -> Self {
        self.settings.push((key.to_owned(), value.to_string()));
        self
    }

    /// Sets how long [`Embedded::join`] and [`Embedded::open_or_create`] wait without receiving anything. The default
    /// is 60 s.
    pub fn join_timeout(self, join_timeout: Duration) -> Self {
        Self { join_timeout, ..self }
    }

    /// Starts the node. If a command such as `starling backup` has the store open, it waits for that.
    ///
    /// # Errors
    /// If a setting is unknown, invalid or cannot take effect, or if the directory or a port is in use.
    pub async fn start(self) -> Result<Embedded, EmbeddedError> {
        let Self { data_dir, settings, join_timeout } = self;
        let (thread, socket) = NodeThread::start(move || settings::load(&data_dir, &settings)).await?;
        let shared = SharedClient::embedded(Client::new(NodeAddress::Unix(socket)));
        Ok(Embedded { shared, thread, join_timeout, creating: Mutex::default() })
    }
}

impl Embedded {
    /// Prepares a node that keeps its key and documents in `data_dir`, which is created if necessary.
    pub fn builder(data_dir: impl AsRef<Path>) -> EmbeddedBuilder {
        EmbeddedBuilder {
            data_dir: data_dir.as_ref().to_owned(),
            settings: Vec::new(),
            join_timeout: JOIN_TIMEOUT_DEFAULT,
        }
    }

    /// Opens this node's space of that name, or creates one. Two nodes that each create `shop` have separate spaces, so
    /// all but the first must [join](Self::join). If the node is still joining the space, it waits as `join` does.
    ///
    /// # Errors
    /// If the name is invalid, the node has several spaces of that name, or its join fails.
    pub async fn open_or_create(&self, name: &str) -> Result<SpaceClient, EmbeddedError> {
        let lock = self.creating.lock().await;
        let client = self.client();
        // A lookup alone would also take a name such as `cafe` for the start of another space's ID.
        let exists = client.spaces().await?.items.iter().any(|space| space.name == name || space.id == name);
        let space = if exists { client.space(name).await? } else { client.create_space(name).await? };
        drop(lock);
        // A restored or revoked node has its documents, and may never sync again.
        let needs_no_sync = |space: &Space| {
            self.thread.is_restored(&space.id) || (space.join_refused.is_some() && space.changes > 0)
        };
        self.await_first_sync(space.id, needs_no_sync).await
    }

    /// Joins the space of a ticket, and waits for its documents. A node that has joined before needs no other member, so
    /// a program can call this at every start.
    ///
    /// # Errors
    /// If the ticket is invalid or refused, or after the [timeout](EmbeddedBuilder::join_timeout).
    pub async fn join(&self, ticket: &str) -> Result<SpaceClient, EmbeddedError> {
        let id = self.shared.retry(self.join_timeout, || self.client().join(ticket)).await?.space;
        self.await_first_sync(id, |_| false).await
    }

    async fn await_first_sync(
        &self,
        id: String,
        needs_no_sync: impl Fn(&Space) -> bool,
    ) -> Result<SpaceClient, EmbeddedError> {
        let client = self.client();
        let timeout = self.join_timeout;
        let mut changes = 0;
        let mut progress_at = Instant::now();
        let mut pause = Duration::ZERO;
        loop {
            let space = self.shared.retry(timeout, || client.space(&id)).await?;
            if needs_no_sync(&space) {
                return Ok(self.shared.space(id));
            }
            if space.state == JoinState::Joined {
                let status = self.shared.retry(timeout, || client.status()).await?;
                if status.first_syncs.iter().all(|unfinished| unfinished.space != id) {
                    return Ok(self.shared.space(id));
                }
            } else if let Some(reason) = space.join_refused {
                return Err(EmbeddedError::JoinRefused { reason });
            }
            if space.changes != changes {
                changes = space.changes;
                progress_at = Instant::now();
            } else if progress_at.elapsed() >= timeout {
                return Err(EmbeddedError::JoinTimedOut { space: space.name, timeout });
            }
            pause = POLL.after(pause);
            sleep(pause).await;
        }
    }

    /// The untyped client, with full access to the node. Its address is the one for `starling --node`.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.shared.client
    }

    /// Waits up to `drain_timeout` for a reachable member to confirm this node's writes, and stops the node. Writes that
    /// no member has are sent after the next start. The directory can be used again once this returns.
    ///
    /// # Errors
    /// [`EmbeddedError::Stop`] if the node does not shut down cleanly, or has failed earlier.
    pub async fn stop(self) -> Result<(), EmbeddedError> {
        self.thread.stop().await
    }
}

impl fmt::Debug for Embedded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Embedded").field("address", self.client().address()).finish_non_exhaustive()
    }
}

impl fmt::Debug for EmbeddedBuilder {
    /// Omits the settings, which can hold tickets and passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EmbeddedBuilder").field("data_dir", &self.data_dir).finish_non_exhaustive()
    }
}
