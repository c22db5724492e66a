//! How the rest of the process asks the replica.

use std::sync::Arc;

use starling_crdt::id::{AuthorKey, SpaceId};
use starling_crdt::replica::{Command, DocumentChange, LocalRequest, Refusal, Reply, RequestTicket};
use starling_crdt::view::Reader;
use tokio::sync::{broadcast, oneshot};

use crate::clock::Clock;
use crate::driver::{Inbox, Shared};
use crate::entries::LiveEntries;
use crate::metrics::Metrics;
use crate::network::{PeerBytes, TrafficByPeer};

/// Changes a watcher may lag behind before it has to read on from the store.
const CHANGES_BUFFERED: usize = 128;

/// Why a request got no reply of the replica.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The replica refused it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Too many requests wait already. Nothing was done.
    #[error("request queue is full; try again")]
    Busy,
    /// The node is stopping. Whether a write was done is unknown.
    #[error("the node is stopping")]
    Stopped,
}

/// Somebody waits for a reply, until this is dropped.
struct Wanted<'a> {
    inbox: &'a Inbox,
    ticket: RequestTicket,
    space: Option<SpaceId>,
}

impl Drop for Wanted<'_> {
    fn drop(&mut self) {
        self.inbox.give_up(self.ticket, self.space);
    }
}

/// Asks the replica, reads beside it, and hears of changes. Clones lead to the same node.
#[derive(Clone)]
pub struct NodeHandle {
    key: AuthorKey,
    inbox: Arc<Inbox>,
    shared: Shared,
    reader: Reader,
    changes: broadcast::Sender<Arc<Vec<DocumentChange>>>,
    entries: Arc<LiveEntries>,
    clock: Clock,
    metrics: Metrics,
    traffic: TrafficByPeer,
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
        let (changes, _) = broadcast::channel(CHANGES_BUFFERED);
        let entries = Arc::new(LiveEntries::new(clock));
        Self {
            key,
            inbox,
            entries,
            shared,
            reader,
            changes,
            clock,
            metrics,
            traffic: TrafficByPeer::default(),
        }
    }

    /// This node's key.
    pub fn key(&self) -> AuthorKey {
        self.key
    }

    /// Hands a request to the replica and waits for its reply. A write's reply comes once it is
    /// durable. Dropping the future takes no write back, but ends what only waits for other nodes.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn request(&self, request: LocalRequest) -> Result<Reply, AskError> {
        let (space, (reply, replied)) = (request.space(), oneshot::channel());
        let ticket = self.inbox.ask(request, reply)?;
        let _wanted = Wanted { inbox: &self.inbox, ticket, space };
        replied.await.map_err(|_| AskError::Stopped)?.map_err(AskError::Refused)
    }

    /// Hands a command to the replica and waits for its reply.
    pub(crate) async fn command(&self, space: SpaceId, command: Command) -> Result<Reply, AskError> {
        let (reply, replied) = oneshot::channel();
        self.inbox.command(space, command, reply)?;
        replied.await.map_err(|_| AskError::Stopped)?.map_err(AskError::Refused)
    }

    /// Hands a request to the replica; its reply comes through the receiver, which errors when the
    /// node stops before.
    ///
    /// # Errors
    /// [`AskError::Busy`] and [`AskError::Stopped`]: nothing was handed over then.
    pub fn submit(
        &self,
        request: LocalRequest,
    ) -> Result<oneshot::Receiver<Result<Reply, Refusal>>, AskError> {
        let (reply, replied) = oneshot::channel();
        self.inbox.ask(request, reply)?;
        Ok(replied)
    }

    /// How many inputs wait for the replica now.
    pub(crate) fn inbox_depth(&self) -> usize {
        self.inbox.depth()
    }

    /// The libp2p addresses the node listens on now, those other hosts can reach first.
    pub fn listening(&self) -> Vec<String> {
        self.shared.listening()
    }

    /// Bytes over the connections that stand with a peer; nothing while there is none.
    pub fn bytes_of(&self, peer: AuthorKey) -> Option<PeerBytes> {
        self.traffic.read(peer)
    }

    /// The time since a document of the space last changed.
    pub(crate) fn unchanged_for(&self, space: SpaceId) -> std::time::Duration {
        self.shared.unchanged_for(space)
    }

    /// Where the network counts them.
    pub(crate) fn traffic(&self) -> &TrafficByPeer {
        &self.traffic
    }

    /// Reads documents and listings without waiting for the replica.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Document changes from now on, those of one commit together. A receiver that lags reads on
    /// from the store, and so does each that hears of none: a commit that failed may have happened.
    pub fn changes(&self) -> broadcast::Receiver<Arc<Vec<DocumentChange>>> {
        self.changes.subscribe()
    }

    pub(crate) fn entries(&self) -> &LiveEntries {
        &self.entries
    }

    /// The node's figures.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The node's clock.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    pub(crate) fn announce_changes(&self, changes: Vec<DocumentChange>) {
        // Nobody may be listening.
        self.changes.send(Arc::new(changes)).ok();
    }
}
