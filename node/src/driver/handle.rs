//! The handle through which the rest of the process sends requests to the replica.

use std::sync::Arc;

use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::replica::{DocumentChange, LocalRequest, Refusal, Reply, RequestTicket, WriteRequest};
use starling_crdt::view::Reader;
use tokio::sync::{broadcast, oneshot};

use crate::driver::entry_cache::LiveEntries;
use crate::driver::inbox::Caller;
use crate::driver::latest_reports::RecoveryReports;
use crate::driver::notifier::{Notifier, Subscription};
use crate::driver::value_cache::ValueCache;
use crate::driver::{Inbox, Shared};
use crate::monitoring::metrics::Metrics;
use crate::network::{Link, PeerBytes, TrafficByPeer};
use crate::process::clock::Clock;

/// Maximum commits a watcher may lag behind before it must catch up from the store.
const CHANGES_BUFFERED: usize = 128;

/// Error from a request to the replica.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The replica rejected the request.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The request queue is full. The request had no effect.
    #[error("request queue is full; try again")]
    Busy,
    /// The node is stopping. A write may or may not have been committed.
    #[error("the node is stopping")]
    Stopped,
}

/// The receiver of a reply. It fails if the node stops first.
pub type Replied = oneshot::Receiver<Result<Reply, Refusal>>;

/// Drop guard that notifies the replica when the caller stops waiting for a reply.
struct NotifyOnDrop<'a> {
    inbox: &'a Inbox,
    ticket: RequestTicket,
    space: Option<SpaceId>,
}

impl NotifyOnDrop<'_> {
    async fn wait_for(self, replied: Replied) -> Result<Reply, RequestError> {
        replied.await.map_err(|_| RequestError::Stopped)?.map_err(RequestError::Refused)
    }
}

impl Drop for NotifyOnDrop<'_> {
    fn drop(&mut self) {
        self.inbox.give_up(self.ticket, self.space);
    }
}

/// A cloneable handle for sending requests to the replica, reading documents and subscribing to changes.
#[derive(Clone)]
pub struct NodeHandle {
    key: AuthorKey,
    inbox: Arc<Inbox>,
    shared: Shared,
    reader: Reader,
    changes: Arc<Notifier<Arc<Vec<DocumentChange>>>>,
    values: Arc<ValueCache>,
    entries: Arc<LiveEntries>,
    recovery: Arc<RecoveryReports>,
    clock: Clock,
    metrics: Metrics,
    traffic: TrafficByPeer,
    link: Link,
}

impl NodeHandle {
    pub(crate) fn new(
        key: AuthorKey,
        inbox: Arc<Inbox>,
        shared: Shared,
        reader: Reader,
        metrics: Metrics,
        clock: Clock,
    ) -> Self {
        let entries = Arc::new(LiveEntries::new(clock));
        Self {
            key,
            inbox,
            entries,
            recovery: Arc::default(),
            shared,
            reader,
            changes: Arc::new(Notifier::new(CHANGES_BUFFERED)),
            values: Arc::default(),
            clock,
            metrics,
            traffic: TrafficByPeer::default(),
            link: Link::default(),
        }
    }

    pub(crate) fn with_link(self, link: Link) -> Self {
        Self { link, ..self }
    }

    /// The network's outbound settings and diagnostics.
    pub(crate) fn link(&self) -> &Link {
        &self.link
    }

    /// This node's key.
    pub fn key(&self) -> AuthorKey {
        self.key
    }

    /// Sends a request to the replica and waits for the reply. A write is acknowledged once it is durable. Dropping the
    /// future does not undo a write, but cancels any wait for other nodes.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn request(&self, request: LocalRequest) -> Result<Reply, RequestError> {
        let space = request.space();
        let (reply, replied) = oneshot::channel();
        let ticket = self.inbox.push_request(request, reply)?;
        NotifyOnDrop { inbox: &self.inbox, ticket, space }.wait_for(replied).await
    }

    /// Queues a write. If it has a confirmation, the future is the wait for that, which fails if the write does.
    pub(crate) fn submit_write(
        &self,
        request: WriteRequest,
    ) -> Result<(Replied, Option<impl Future<Output = Result<Reply, RequestError>>>), RequestError> {
        let (reply, replied) = oneshot::channel();
        let (confirmation, confirmed) = request.confirm.map(|_| oneshot::channel()).unzip();
        let request = LocalRequest::from(request);
        let space = request.space();
        let ticket = self.inbox.push_request(request, Caller { reply, confirmation })?;
        Ok((replied, confirmed.map(|it| NotifyOnDrop { inbox: &self.inbox, ticket, space }.wait_for(it))))
    }

    /// Queues a request and returns a receiver for the reply. The receiver fails if the node stops first.
    ///
    /// # Errors
    /// [`RequestError::Busy`] or [`RequestError::Stopped`]. The request was not queued.
    pub fn submit(&self, request: LocalRequest) -> Result<Replied, RequestError> {
        let (reply, replied) = oneshot::channel();
        self.inbox.push_request(request, reply)?;
        Ok(replied)
    }

    /// Number of inputs queued for the replica.
    pub(crate) fn inbox_depth(&self) -> usize {
        self.inbox.depth()
    }

    /// The current libp2p listen addresses, with loopback addresses last.
    pub fn listening(&self) -> Vec<String> {
        self.shared.listening()
    }

    /// Bytes transferred over the open connections to a peer, or `None` if it is not connected.
    pub fn bytes_of(&self, peer: AuthorKey) -> Option<PeerBytes> {
        self.traffic.read(peer)
    }

    /// The time since a document of the space last changed.
    pub(crate) fn unchanged_for(&self, space: SpaceId) -> std::time::Duration {
        self.shared.unchanged_for(space)
    }

    /// A number that changes before anybody is told that a space was added or left.
    pub(crate) fn spaces_revision(&self) -> u64 {
        self.shared.spaces_revision()
    }

    /// The per-peer byte counters, which the network updates.
    pub(crate) fn traffic(&self) -> &TrafficByPeer {
        &self.traffic
    }

    /// Reads documents and listings without waiting for the replica.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Subscribes to document changes, one batch per commit.
    ///
    /// A receiver must catch up from the store if it lags or receives an empty batch. An empty batch means that the
    /// store may have changed, for example through a failed commit that became durable.
    pub fn changes(&self) -> broadcast::Receiver<Arc<Vec<DocumentChange>>> {
        self.changes.subscribe_all()
    }

    /// Like [`NodeHandle::changes`], but other names do not wake the receiver.
    pub(crate) fn changes_under(
        &self,
        space: Option<SpaceId>,
        prefix: &str,
    ) -> Subscription<Arc<Vec<DocumentChange>>> {
        self.changes.subscribe(space, prefix)
    }

    pub(crate) fn values(&self) -> &ValueCache {
        &self.values
    }

    /// As [`Inbox::has_backlog`].
    pub(crate) fn has_backlog(&self) -> bool {
        self.inbox.has_backlog()
    }

    pub(crate) fn entries(&self) -> &LiveEntries {
        &self.entries
    }

    /// The replica's latest reports on each space's freshness, hidden changes and retention.
    pub(crate) fn recovery(&self) -> &RecoveryReports {
        &self.recovery
    }

    /// The node's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The node's clock.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    pub(crate) fn announce_changes(&self, changes: Vec<DocumentChange>) {
        let changes = Arc::new(changes);
        self.changes
            .send(changes.clone(), changes.iter().map(|change| (change.document.as_str(), change.space)));
    }
}
