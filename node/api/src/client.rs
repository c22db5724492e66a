//! A typed client for one node's API, over a Unix socket or TCP.
//!
//! Connections are reused and response sizes are bounded. An error reports what was tried and whether a write may have
//! happened. The client never sends a write twice. It repeats only a request that a proxy has turned away with
//! 429, and only a [`Watch`] reconnects automatically. It does not discover a node's address.

mod batch;
mod charter;
mod conditional;
mod connection;
mod documents;
mod error;
mod exchange;
mod listing;
mod past;
mod replication;
mod retention;
#[cfg(feature = "tls")]
mod tls;
mod tokens;
mod transaction;
mod undo;
mod url;
mod watch;

use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::{Method, Request, header};
use tokio::{sync::mpsc, time::timeout};

pub use batch::{BatchClosed, BatchLines, BatchName, BatchResults};
pub use documents::{Confirm, PatchKind, Read, ReadOptions, WriteOptions};
pub use error::{Attempt, ClientError};
pub use watch::Watch;

use crate::{
    NodeAddress,
    changes::AnnotationQuery,
    document::{BatchLine, BatchResult, IDEMPOTENCY_HEADER, NDJSON_MEDIA_TYPE, WatchQuery},
    feed::FeedQuery,
    keep::{Compacted, Verification, Verify},
    member::MemberList,
    peer::{AddPeer, BlockPeer, PeerAdded, PeerList},
    route,
    space::{CreateInvite, CreateSpace, Invite, Join, Joined, LeaveQuery, Space, SpaceLeft, SpaceList},
    status::{Health, LogLevel, Status},
};
use connection::{Connections, RequestBody};

/// Default request timeout.
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);

/// Idle timeout of a streamed response, as a multiple of the request timeout. A working node sends data at least once a
/// minute: a batch line waits half that long for its turn, and an idle batch ends.
const IDLE_TIMEOUT_FACTOR: u32 = 4;

/// Timeout of a verification or compaction, which reads the whole store.
const VERIFY_TIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Margin added to the timeout of a wait or a comparison.
const WAIT_TIME_EXTRA: Duration = Duration::from_secs(10);

/// A client for one node. It is cheap to create and connects on its first request. A clone has its own connections.
#[derive(Clone)]
pub struct Client {
    /// Reads a space before its first sync.
    allows_stale: bool,
    /// The query parameter that each `set` gets: `always` or `wins`.
    set_option: Option<&'static str>,
    /// Makes a splice or JSON Patch count once if another writer concurrently makes an equal one.
    declarative_edits: bool,
    /// The message of each write, and the ID under which the writes can be undone together.
    annotation: Option<Box<AnnotationQuery>>,
    authorization: Option<tokens::Authorization>,
    /// Precedes every route; empty unless a proxy serves the node below a path.
    base_path: String,
    connections: Connections,
    /// True if its writes only ask for the answers to earlier ones with the same request IDs.
    replay_only: bool,
    request_time_max: Duration,
}

impl Client {
    /// Creates a client for the node at `address`.
    #[must_use]
    pub const fn new(address: NodeAddress) -> Self {
        Self {
            allows_stale: false,
            set_option: None,
            declarative_edits: false,
            annotation: None,
            authorization: None,
            base_path: String::new(),
            connections: Connections::new(address),
            replay_only: false,
            request_time_max: REQUEST_TIME_MAX,
        }
    }

    /// Sets the request timeout. A batch or a backup may take longer, but fails after four times this long without
    /// data.
    #[must_use]
    pub const fn with_request_time_max(mut self, limit: Duration) -> Self {
        self.request_time_max = limit;
        self
    }

    /// Reads what the node has, although it has not synced the space since it joined or was restored. Otherwise a
    /// listing, or a read of a document that the node lacks, fails with [`Code::Joining`](crate::Code::Joining), and a
    /// watch holds back its `synced` marker.
    #[must_use]
    pub const fn allow_stale(mut self) -> Self {
        self.allows_stale = true;
        self
    }

    /// Idle timeout of a streamed response.
    const fn idle_timeout(&self) -> Duration {
        self.request_time_max.saturating_mul(IDLE_TIMEOUT_FACTOR)
    }

    /// The node's address.
    #[must_use]
    pub const fn address(&self) -> &NodeAddress {
        self.connections.address()
    }

    /// Returns the node's status.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn status(&self) -> Result<Status, ClientError> {
        self.read_json(route::STATUS).await
    }

    /// Checks that the node has synced its spaces, can write, and has caught up since its start.
    ///
    /// # Errors
    /// See [`ClientError`]. A node that is not ready rejects the request.
    pub async fn ready(&self) -> Result<Health, ClientError> {
        self.read_json(route::READY).await
    }

    /// Returns the node's metrics in the Prometheus text format.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn metrics(&self) -> Result<String, ClientError> {
        let request = self.request(Method::GET, route::METRICS)?;
        let (status, _, body) = self.exchange(request).await?;
        String::from_utf8(body.into())
            .map_err(|_| self.not_understood(status, "text that is not UTF-8".to_owned()))
    }

    /// The node's spaces.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn spaces(&self) -> Result<SpaceList, ClientError> {
        self.read_json(route::SPACES).await
    }

    /// One space, by name, ID or ID prefix.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn space(&self, space: &str) -> Result<Space, ClientError> {
        self.read_json(&route::space(space)).await
    }

    /// Creates a space with this node as its founder.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn create_space(&self, name: &str) -> Result<Space, ClientError> {
        self.send_json(Method::POST, route::SPACES, &CreateSpace { name: name.to_owned() }).await
    }

    /// Leaves a space and removes its data from the node.
    ///
    /// # Errors
    /// See [`ClientError`]. Without `force`, fails if no other node confirms that it has the data.
    pub async fn leave_space(&self, space: &str, query: LeaveQuery) -> Result<SpaceLeft, ClientError> {
        let path = route::with_query(&route::space(space), &[("force", query.force.then_some("true"))]);
        self.answer(self.request(Method::DELETE, &path)?).await
    }

    /// Creates a ticket with which other nodes can join a space.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn invite(&self, space: &str, invite: &CreateInvite) -> Result<Invite, ClientError> {
        self.send_json(Method::POST, &route::invites(space), invite).await
    }

    /// Joins the space of a ticket.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn join(&self, ticket: &str) -> Result<Joined, ClientError> {
        self.send_json(Method::POST, route::JOIN, &Join { ticket: ticket.to_owned() }).await
    }

    /// The members of a space.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn members(&self, space: &str) -> Result<MemberList, ClientError> {
        self.read_json(&route::members(space)).await
    }

    /// The state of every space and host, worst first.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn fleet(&self) -> Result<crate::fleet::Fleet, ClientError> {
        self.read_json(route::FLEET).await
    }

    /// Lists the connected and blocked peers.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn peers(&self) -> Result<PeerList, ClientError> {
        self.read_json(route::PEERS).await
    }

    /// Dials an address and keeps redialling it indefinitely.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn add_peer(&self, address: &str) -> Result<PeerAdded, ClientError> {
        self.send_json(Method::POST, route::PEERS, &AddPeer { address: address.to_owned() }).await
    }

    /// Removes an added address. An existing connection stays open.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn remove_peer(&self, address: &str) -> Result<(), ClientError> {
        let path = route::with_query(route::PEERS, &[("address", Some(address))]);
        let request = self.request(Method::DELETE, &path)?;
        self.exchange(request).await.map(drop)
    }

    /// Blocks a peer for a given time or until it is unblocked.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn block_peer(&self, peer: &str, block: &BlockPeer) -> Result<(), ClientError> {
        let request = self.json_request(Method::PUT, &route::peer_block(peer), block)?;
        self.exchange(request).await.map(drop)
    }

    /// Lets a peer connect again.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn unblock_peer(&self, peer: &str) -> Result<(), ClientError> {
        let request = self.request(Method::DELETE, &route::peer_block(peer))?;
        self.exchange(request).await.map(drop)
    }

    /// Verifies the node's store against its history and optionally repairs it. The request timeout does not apply.
    ///
    /// # Errors
    /// See [`ClientError`]. Repairs made before the error are kept.
    pub async fn verify(&self, verify: Verify) -> Result<Verification, ClientError> {
        let request = self.json_request(Method::POST, route::VERIFY, &verify)?;
        let (status, _, body) = self.exchange_within(VERIFY_TIME_MAX, request).await?;
        self.parse(status, &body)
    }

    /// Compacts the store by merging deltas. The request timeout does not apply.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn compact(&self) -> Result<Compacted, ClientError> {
        let request = self.request(Method::POST, route::COMPACT)?;
        let (status, _, body) = self.exchange_within(VERIFY_TIME_MAX, request).await?;
        self.parse(status, &body)
    }

    /// Streams a backup of the node to `write`.
    ///
    /// # Errors
    /// See [`ClientError`]. An error from `write` ends the backup and is returned in the inner result.
    pub async fn backup<E>(
        &self,
        mut write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<Result<(), E>, ClientError> {
        let response = self.accepted(self.request(Method::GET, route::BACKUP)?).await?;
        let mut body = response.into_body();
        let limit = self.idle_timeout();
        while let Some(frame) = timeout(limit, body.frame()).await.map_err(|_| self.timed_out(limit))? {
            let frame = frame.map_err(|error| self.connections.lost(error))?;
            if let Some(bytes) = frame.data_ref()
                && let Err(error) = write(bytes)
            {
                return Ok(Err(error));
            }
        }
        Ok(Ok(()))
    }

    /// Returns the node's log filter.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn log_level(&self) -> Result<LogLevel, ClientError> {
        self.read_json(route::LOG_LEVEL).await
    }

    /// Replaces the log filter until the node stops.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn set_log_level(&self, filter: &str) -> Result<LogLevel, ClientError> {
        self.send_json(Method::PUT, route::LOG_LEVEL, &LogLevel { filter: filter.to_owned() }).await
    }

    /// Watches a space's documents.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn watch(&self, space: &str, query: WatchQuery) -> Result<Watch<'_>, ClientError> {
        self.follow(space, query.into()).await
    }

    /// Starts a watch that can include the current state, values and expiring entries. Read it with
    /// [`Watch::next_update`].
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn follow(&self, space: &str, query: FeedQuery) -> Result<Watch<'_>, ClientError> {
        Watch::start(self, space, query).await
    }

    /// The body of a `GET` request, for a program that passes it on. `path` is percent-encoded and may have a query.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn get_bytes(&self, path: &str) -> Result<hyper::body::Bytes, ClientError> {
        self.exchange(self.request(Method::GET, path)?).await.map(|(_, _, body)| body)
    }

    /// Starts a streaming batch. Results arrive in the order of the lines.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn batch(&self, space: &str) -> Result<(BatchLines, BatchResults), ClientError> {
        self.start_batch(self.batch_request(space, None)?).await
    }

    /// Starts a batch whose lines are safe to send again.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn named_batch(
        &self,
        space: &str,
        name: &BatchName,
    ) -> Result<(BatchLines, BatchResults), ClientError> {
        self.start_batch(self.batch_request(space, Some(name))?).await
    }

    /// Sends a batch in one piece. Unlike a streaming batch, it passes a proxy that buffers requests.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn whole_batch(
        &self,
        space: &str,
        name: Option<&BatchName>,
        lines: &[BatchLine],
    ) -> Result<BatchResults, ClientError> {
        let mut body = Vec::new();
        for line in lines {
            body.extend_from_slice(&exchange::to_json(line)?);
            body.push(b'\n');
        }
        self.send_whole_batch(space, name, body).await
    }

    async fn batch_in_pieces(
        &self,
        space: &str,
        lines: impl IntoIterator<Item = BatchLine>,
        mut on_result: impl FnMut(BatchResult),
    ) -> Result<u64, ClientError> {
        /// Largest request of several lines. nginx refuses 1 MB by default.
        const PIECE_BYTES_MAX: usize = 256 * 1024;

        let mut lines = lines.into_iter();
        let mut count = 0;
        let mut next = lines.next().map(|line| exchange::to_json(&line)).transpose()?;
        loop {
            let mut body = Vec::new();
            let before = count;
            let mut sent = 0;
            while let Some(line) =
                next.take_if(|line| body.is_empty() || body.len() + line.len() < PIECE_BYTES_MAX)
            {
                body.extend_from_slice(&line);
                body.push(b'\n');
                next = lines.next().map(|line| exchange::to_json(&line)).transpose()?;
                sent += 1;
            }
            let mut results = self.send_whole_batch(space, None, body).await?;
            while let Some(result) = results.next().await? {
                count += 1;
                on_result(result);
            }
            // A node that stops ends its results early.
            if next.is_none() || count - before != sent {
                return Ok(count);
            }
        }
    }

    async fn send_whole_batch(
        &self,
        space: &str,
        name: Option<&BatchName>,
        body: Vec<u8>,
    ) -> Result<BatchResults, ClientError> {
        let mut request = self.batch_request(space, name)?;
        *request.body_mut() = RequestBody::Whole(Some(body.into()));
        // The channel tells a streaming sender that results are no longer read. A whole batch has no such sender.
        self.batch_results(request, mpsc::channel(1).1).await
    }

    /// Returns true if a proxy has added a `Server` or `Via` header to a response. The node sends neither.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn is_behind_proxy(&self) -> Result<bool, ClientError> {
        let (_, headers, _) = self.exchange(self.request(Method::GET, route::SPACES)?).await?;
        Ok(headers.contains_key(header::SERVER) || headers.contains_key(header::VIA))
    }

    fn batch_request(
        &self,
        space: &str,
        name: Option<&BatchName>,
    ) -> Result<Request<RequestBody>, ClientError> {
        let first = name.map(|name| name.first.to_string());
        let parameters = [("first", first.as_deref()), documents::flag(self.set_option)];
        let path = self.annotate(&route::with_query(&route::batch(space), &parameters));
        let mut request = self.request(Method::POST, &path)?;
        let headers = request.headers_mut();
        headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static(NDJSON_MEDIA_TYPE));
        if let Some(name) = name {
            headers.insert(IDEMPOTENCY_HEADER, exchange::header_value(&name.id)?);
        }
        Ok(request)
    }

    async fn start_batch(
        &self,
        mut request: Request<RequestBody>,
    ) -> Result<(BatchLines, BatchResults), ClientError> {
        let (sender, receiver) = mpsc::channel(batch::LINES_WAITING_MAX);
        let (reader, read_by) = mpsc::channel(1);
        *request.body_mut() = RequestBody::Lines(receiver);
        Ok((BatchLines { sender, reader }, self.batch_results(request, read_by).await?))
    }

    async fn batch_results(
        &self,
        request: Request<RequestBody>,
        read_by: mpsc::Receiver<()>,
    ) -> Result<BatchResults, ClientError> {
        let response = self.accepted(request).await?;
        Ok(BatchResults {
            address: self.address().clone(),
            body: response.into_body(),
            read: Vec::new(),
            consumed: 0,
            idle_timeout: self.idle_timeout(),
            read_by,
        })
    }

    /// Sends all `lines`, passes each result to `on_result` and returns the number of results. Over TCP it sends them
    /// in whole requests, because a proxy may wait for the end of a request before it forwards it.
    ///
    /// # Errors
    /// See [`ClientError`]. Results delivered before the error remain valid.
    pub async fn batch_all(
        &self,
        space: &str,
        lines: impl IntoIterator<Item = BatchLine>,
        mut on_result: impl FnMut(BatchResult),
    ) -> Result<u64, ClientError> {
        if matches!(self.address(), NodeAddress::Http { .. }) {
            return self.batch_in_pieces(space, lines, on_result).await;
        }
        let (sender, mut results) = self.batch(space).await?;
        let send = async move {
            for line in lines {
                if sender.send(&line).await.is_err() {
                    break;
                }
            }
            Ok::<(), ClientError>(())
        };
        let read = async {
            let mut count = 0;
            while let Some(result) = results.next().await? {
                count += 1;
                on_result(result);
            }
            Ok::<u64, ClientError>(count)
        };
        // If reading fails, the send queue never drains, so sending must be cancelled too.
        let ((), count) = tokio::try_join!(send, read)?;
        Ok(count)
    }
}
