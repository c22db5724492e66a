//! The node behind the service: typed requests to the replica, and bounded threads for reads.
//!
//! Writes and node-wide requests go through the driver. Reads use the store's last commit and never wait for the
//! replica thread. Nothing here checks access.

mod reads;
pub(super) mod turns;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
    sync::Arc,
    time::Duration,
};

use starling_api::{Code, Problem};
use starling_crdt::{
    address::Address,
    charter::{Label, Prefix, Role, Ticket},
    document::Annotation,
    id::{AuthorKey, DocumentName, SpaceId},
    replica::{
        Command, Compacted, Compared, LocalRequest, MemberReport, Nodes, PeerReport, Refusal, Reply,
        SpaceReport, Status, Waited, Write, Written,
    },
    seal::EpochKey,
    store::{StoreError, StoreRead},
    verify::{AsideDigest, Damage, Mended},
    view::{ReadFault, Reader},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::sleep,
};
use zeroize::Zeroizing;

use super::{
    census::ConflictCounts,
    dot_segments,
    error::{ServiceError, refused},
    host::Host,
    limits::{BATCHES_MAX, INSPECTIONS_MAX, SUBMIT_PAUSE, SUBMIT_TIME_MAX, WATCHERS_MAX},
    read::{SpaceNames, ValueCache},
};
use crate::{
    handle::{AskError, NodeHandle},
    identity,
    network::PeerBytes,
};
use turns::ReadPermits;

/// The service's connection to the node. Clones share one `Arc`.
#[derive(Clone)]
pub(super) struct Backend(Arc<Shared>);

impl Deref for Backend {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

pub(super) struct Shared {
    pub(super) handle: NodeHandle,
    pub(super) host: Host,
    pub(super) values: ValueCache,
    pub(super) watches: Slots,
    /// Watch slots for callers with a token. They are separate, so that remote callers cannot lock local ones out.
    pub(super) token_watches: Slots,
    pub(super) batches: Slots,
    pub(super) inspections: Slots,
    pub(super) unsafe_names: Arc<dot_segments::Scanner>,
    pub(super) conflicts: ConflictCounts,
    names: SpaceNames,
    turns: ReadPermits,
}

/// Limits how many long-running requests of one kind run at once.
pub(super) struct Slots {
    free: Arc<Semaphore>,
    full: Problem,
}

impl Slots {
    fn new(count: usize, code: Code, what: &str) -> Self {
        let full = Problem::new(code, format!("the limit of {count} concurrent {what} is reached"));
        Self {
            free: Arc::new(Semaphore::new(count)),
            full: full.with_hint("stop one of them, or try again later"),
        }
    }

    /// Holds a slot until the permit is dropped.
    pub(super) fn take(&self) -> Result<OwnedSemaphorePermit, ServiceError> {
        self.free.clone().try_acquire_owned().map_err(|_| self.full.clone().into())
    }
}

/// An error from a store repair request.
pub(super) enum RepairError {
    /// The store failed.
    Store(StoreError),
    /// The node did not carry out the request.
    Refused(ServiceError),
}

/// A pending reply.
type PendingReply = oneshot::Receiver<Result<Reply, Refusal>>;

/// A write that the driver has queued and not yet answered.
pub(super) struct PendingWrite(PendingReply);

impl PendingWrite {
    /// Waits until the write is durable, or refused.
    pub(super) async fn written(self) -> Result<Written, ServiceError> {
        match self.0.await.map_err(|_| stopped())?? {
            Reply::Written(written) => Ok(written),
            other => Err(unexpected(&other)),
        }
    }
}

impl Backend {
    pub(super) fn new(handle: NodeHandle, host: Host) -> Self {
        Self(Arc::new(Shared {
            handle,
            host,
            values: ValueCache::default(),
            watches: Slots::new(WATCHERS_MAX, Code::TooManyWatchers, "watches"),
            token_watches: Slots::new(WATCHERS_MAX, Code::TooManyWatchers, "watches"),
            batches: Slots::new(BATCHES_MAX, Code::Busy, "batches"),
            inspections: Slots::new(INSPECTIONS_MAX, Code::Busy, "verifications or backups"),
            unsafe_names: Arc::default(),
            conflicts: ConflictCounts::default(),
            names: SpaceNames::default(),
            turns: ReadPermits::default(),
        }))
    }

    pub(super) fn space_names(&self) -> Result<BTreeMap<SpaceId, String>, ServiceError> {
        Ok(self.names.present(self.store())?)
    }

    /// This node's key.
    pub(super) fn key(&self) -> AuthorKey {
        self.handle.key()
    }

    /// The addresses on which it listens for other nodes.
    pub(super) fn listening(&self) -> Vec<String> {
        self.handle.listening()
    }

    /// Number of inputs queued for the replica thread.
    pub(super) fn inbox_depth(&self) -> usize {
        self.handle.inbox_depth()
    }

    /// The store. Each read sees the latest commit.
    pub(super) fn store(&self) -> &dyn StoreRead {
        self.reader().store()
    }

    /// A snapshot of the latest commit.
    pub(super) fn snapshot(&self) -> Result<Arc<dyn StoreRead>, ServiceError> {
        Ok(self.store().snapshot()?)
    }

    pub(super) fn reader(&self) -> &Reader {
        self.handle.reader()
    }

    async fn ask(&self, request: LocalRequest) -> Result<Reply, ServiceError> {
        self.handle.request(request).await.map_err(to_service_error)
    }

    /// Queues a write, retrying until the timeout while the queue is full.
    pub(super) async fn submit(
        &self,
        write: Write,
        annotation: &Annotation,
        submit_timeout: Duration,
    ) -> Result<PendingWrite, ServiceError> {
        dot_segments::check(self.reader(), &write)?;
        let request = || (LocalRequest::Write(Box::new(write.clone())), annotation.clone());
        self.submit_with_retry(submit_timeout, request).await.map(PendingWrite)
    }

    async fn submit_with_retry(
        &self,
        submit_timeout: Duration,
        request: impl Fn() -> (LocalRequest, Annotation),
    ) -> Result<PendingReply, ServiceError> {
        let give_up = tokio::time::Instant::now() + submit_timeout;
        loop {
            let (request, annotation) = request();
            match self.handle.submit_annotated(request, annotation) {
                Ok(answer) => return Ok(answer),
                Err(AskError::Busy) if tokio::time::Instant::now() < give_up => sleep(SUBMIT_PAUSE).await,
                Err(error) => {
                    let refused = to_service_error(error);
                    // A rejected batch line is inside a 200 response, so the HTTP guard does not count it.
                    if refused.0.code == Code::Busy {
                        self.handle.metrics().busy(&refused.0.detail);
                    }
                    return Err(refused);
                }
            }
        }
    }

    pub(super) async fn write(&self, write: Write, annotation: Annotation) -> Result<Written, ServiceError> {
        dot_segments::check(self.reader(), &write)?;
        let space = write.space;
        let reply = self.handle.submit_annotated(LocalRequest::Write(Box::new(write)), annotation);
        let written = PendingWrite(reply.map_err(to_service_error)?).written().await;
        written.map_err(|error| self.host.readiness.note_unfinished_join(space, error))
    }

    pub(super) async fn status(&self) -> Result<Status, ServiceError> {
        match self.ask(LocalRequest::Status).await? {
            Reply::Status(status) => Ok(*status),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn space_report(&self, id: SpaceId) -> Result<SpaceReport, ServiceError> {
        let spaces = self.status().await?.spaces;
        let found = spaces.into_iter().find(|space| space.id == id);
        found.ok_or_else(|| Refusal::UnknownSpace(id).into())
    }

    pub(super) async fn create_space(&self, name: Label) -> Result<SpaceId, ServiceError> {
        let mut nonce = [0; 16];
        random(&mut nonce)?;
        let mut key = Zeroizing::new([0; 32]);
        random(key.as_mut())?;
        let request = LocalRequest::CreateSpace { name, nonce, epoch_key: EpochKey::from_bytes(*key) };
        match self.ask(request).await? {
            Reply::Space(id) => Ok(id),
            other => Err(unexpected(&other)),
        }
    }

    /// Records durably that the space needs a first sync, unless this node already has it. Call before joining. Blocks.
    pub(super) fn expect_first_sync(&self, space: SpaceId) -> Result<(), StoreError> {
        match self.reader().space(space) {
            Err(ReadFault::UnknownSpace(_)) => self.host.readiness.begin(space),
            _ => Ok(()),
        }
    }

    /// Joins a space. The flag is true if this node is already a member.
    pub(super) async fn join(&self, ticket: Ticket) -> Result<(SpaceId, bool), ServiceError> {
        let (node, space) = (self.clone(), ticket.genesis.space_id());
        self.run_blocking(move |_| node.expect_first_sync(space)).await??;
        match self.ask(LocalRequest::Join { ticket: Box::new(ticket) }).await? {
            Reply::Joining { space, joined } => Ok((space, joined)),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn compact(&self) -> Result<Compacted, ServiceError> {
        match self.ask(LocalRequest::Compact).await? {
            Reply::Compacted(compacted) => Ok(compacted),
            other => Err(unexpected(&other)),
        }
    }

    /// Repairs one damaged part of the store. `kept` identifies the rows that have been saved elsewhere.
    pub(super) async fn repair_store(
        &self,
        damage: Damage,
        kept: BTreeSet<AsideDigest>,
    ) -> Result<Mended, RepairError> {
        let request =
            || (LocalRequest::Mend { damage: damage.clone(), kept: kept.clone() }, Annotation::default());
        let answer = self.submit_with_retry(SUBMIT_TIME_MAX, request).await.map_err(RepairError::Refused)?;
        match answer.await {
            Ok(Ok(Reply::Mended(repaired))) => Ok(*repaired),
            Ok(Err(Refusal::Store(error))) => Err(RepairError::Store(error)),
            Ok(Err(refusal)) => Err(RepairError::Refused(refusal.into())),
            Ok(Ok(other)) => Err(RepairError::Refused(unexpected(&other))),
            Err(_) => Err(RepairError::Refused(stopped())),
        }
    }

    /// Leaves a space. If confirmation was requested, returns the members that have all its data.
    pub(super) async fn leave_space(
        &self,
        space: SpaceId,
        confirm: Option<Duration>,
    ) -> Result<Vec<AuthorKey>, ServiceError> {
        match self.ask(LocalRequest::LeaveSpace { space, confirm }).await? {
            Reply::Left(holders) => Ok(holders),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn invite(
        &self,
        space: SpaceId,
        role: Role,
        prefix: Option<Prefix>,
        uses: Option<u32>,
        expires_in: Option<Duration>,
    ) -> Result<Ticket, ServiceError> {
        let secret = identity::generate().map_err(|error| refused(Code::Internal, error.to_string()))?;
        let request = LocalRequest::Invite { space, role, prefix, uses, expires_in, secret };
        match self.ask(request).await? {
            Reply::Ticket(ticket) => Ok(*ticket),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn members(&self, space: SpaceId) -> Result<Vec<MemberReport>, ServiceError> {
        match self.ask(LocalRequest::Members { space }).await? {
            Reply::Members(members) => Ok(members),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn former_members(&self, space: SpaceId) -> Result<Vec<MemberReport>, ServiceError> {
        match self.command(space, Command::FormerMembers).await? {
            Reply::Members(members) => Ok(members),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn command(&self, space: SpaceId, command: Command) -> Result<Reply, ServiceError> {
        let reply = self.handle.command(space, command).await;
        reply.map_err(|error| self.host.readiness.note_unfinished_join(space, to_service_error(error)))
    }

    pub(super) async fn wait(
        &self,
        space: SpaceId,
        document: Option<DocumentName>,
        nodes: Nodes,
        timeout: Duration,
    ) -> Result<Waited, ServiceError> {
        match self.ask(LocalRequest::Wait { space, document, nodes, timeout }).await? {
            Reply::Waited(waited) => Ok(waited),
            other => Err(unexpected(&other)),
        }
    }

    /// Compares with a member over an existing connection.
    pub(super) async fn compare(
        &self,
        space: SpaceId,
        document: Option<DocumentName>,
        peer: AuthorKey,
        timeout: Duration,
    ) -> Result<Compared, ServiceError> {
        match self.ask(LocalRequest::Compare { space, document, peer, timeout }).await? {
            Reply::Compared(compared) => Ok(compared),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn peers(&self) -> Result<Vec<PeerReport>, ServiceError> {
        match self.ask(LocalRequest::Peers).await? {
            Reply::Peers(peers) => Ok(peers),
            other => Err(unexpected(&other)),
        }
    }

    /// Bytes transferred over the open connections to a peer.
    pub(super) fn bytes_of(&self, peer: AuthorKey) -> Option<PeerBytes> {
        self.handle.bytes_of(peer)
    }

    pub(super) async fn add_peer(&self, address: Address) -> Result<(), ServiceError> {
        self.request_done(LocalRequest::AddPeer { address }).await
    }

    pub(super) async fn remove_peer(&self, addresses: Vec<Address>) -> Result<(), ServiceError> {
        self.request_done(LocalRequest::RemovePeer { addresses }).await
    }

    pub(super) async fn block(
        &self,
        peer: AuthorKey,
        duration: Option<Duration>,
    ) -> Result<(), ServiceError> {
        self.request_done(LocalRequest::Block { peer, duration }).await
    }

    pub(super) async fn unblock(&self, peer: AuthorKey) -> Result<(), ServiceError> {
        self.request_done(LocalRequest::Unblock { peer }).await
    }

    async fn request_done(&self, request: LocalRequest) -> Result<(), ServiceError> {
        match self.ask(request).await? {
            Reply::Done => Ok(()),
            other => Err(unexpected(&other)),
        }
    }
}

#[cfg(test)]
impl super::Service {
    /// A node with a hung disk: its request queue is never drained.
    pub(super) fn hanging() -> (Self, Arc<crate::driver::Inbox>) {
        use starling_crdt::{
            id::StoreId,
            store::{MemoryStore, Store as _},
        };
        let inbox = Arc::new(crate::driver::Inbox::default());
        let reader = Reader::new(MemoryStore::new(StoreId([1; 16])).reader(), 1 << 20);
        let (metrics, clock) = (crate::metrics::Metrics::new(), crate::clock::Clock::start());
        let key = AuthorKey([1; 32]);
        let handle =
            NodeHandle::new(key, inbox.clone(), crate::driver::Shared::default(), reader, metrics, clock);
        (Self::new(handle, Host::for_test()), inbox)
    }
}

pub(super) fn random(bytes: &mut [u8]) -> Result<(), ServiceError> {
    getrandom::fill(bytes).map_err(|error| {
        refused(Code::Internal, format!("cannot get random bytes from the operating system: {error}"))
    })
}

fn to_service_error(error: AskError) -> ServiceError {
    match error {
        AskError::Refused(refusal) => refusal.into(),
        AskError::Busy => refused(Code::Busy, "request queue is full"),
        AskError::Stopped => stopped(),
    }
}

fn stopped() -> ServiceError {
    let detail =
        "the node is stopping, or its store cannot be read; whether the request was carried out is unknown";
    refused(Code::Stopping, detail)
}

fn unexpected(reply: &Reply) -> ServiceError {
    tracing::error!(event = "wrong_reply", ?reply, "unexpected reply from the replica");
    refused(Code::Internal, "unexpected reply from the replica")
}
