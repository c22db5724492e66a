//! The service's access to the running node: typed requests to the replica, and bounded threads for reads.
//!
//! Writes and node-wide requests go through the driver. Reads use the store's last commit and never wait for the
//! replica thread. Nothing here checks access, but everything is charged to the caller's allowances.
//!
//! An *allowance* is a caller's share of a limited resource, such as places in the replica's request queue.

pub(super) mod allowance;
mod reads;
pub(super) mod turns;
pub(super) mod writes;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
    sync::Arc,
    time::Duration,
};

use starling_api::Code;
use starling_crdt::admin::verify::{AsideDigest, Damage, Repaired};
use starling_crdt::base::address::Address;
use starling_crdt::base::id::{AuthorKey, DocumentName, SpaceId};
use starling_crdt::base::seal::EpochKey;
use starling_crdt::charter::Charter;
use starling_crdt::charter::{Label, Prefix, Role, Ticket};
use starling_crdt::replica::{CheckRequest, Selected, Selection, Shortfall, WaitRequest};
use starling_crdt::replica::{
    Compacted, ComparisonOutcome, LocalRequest, MemberReport, PeerReport, Refusal, Reply, SpaceReport,
    Status, Waited,
};
use starling_crdt::store::{StoreError, StoreRead};
use starling_crdt::view::Reader;
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use super::{
    census::ConflictCounts,
    entries::{EntryAllowances, Holders},
    error::{ServiceError, refused},
    fleet::Lags,
    host::Host,
    limits::{SUBMIT_PAUSE, SUBMIT_TIME_MAX},
    progress::SyncRates,
    read::SpaceNames,
    rules::RuleCache,
    token_store::Credential,
};
use crate::driver::handle::{NodeHandle, RequestError};
use crate::network::PeerBytes;
use crate::storage::identity;
use allowance::{Allowances, Resource};
use turns::ReadPermits;

/// One caller's connection to the node. Clones are cheap.
#[derive(Clone)]
pub(super) struct Backend {
    shared: Arc<Shared>,
    /// The caller's token. Local callers have none.
    pub(super) credential: Option<Arc<Credential>>,
    /// True if the caller reads a space before its first sync.
    pub(super) allows_stale: bool,
}

impl Deref for Backend {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

pub(super) struct Shared {
    pub(super) handle: NodeHandle,
    pub(super) host: Host,
    local: Allowances,
    all_tokens: Allowances,
    pub(super) entry_allowances: EntryAllowances,
    pub(super) entry_holders: Holders,
    pub(super) conflicts: ConflictCounts,
    pub(super) lags: Lags,
    pub(super) catch_up: super::catch_up::CatchUp,
    pub(super) rules: RuleCache,
    pub(super) sync_rates: SyncRates,
    pub(super) warning_log: std::sync::Mutex<super::monitor::log::WarningLog>,
    names: SpaceNames,
    turns: ReadPermits,
}

/// An error from a store repair request.
pub(super) enum RepairError {
    /// The store failed.
    Store(StoreError),
    /// The node did not carry out the request.
    Refused(ServiceError),
}

impl Backend {
    pub(super) fn new(handle: NodeHandle, host: Host) -> Self {
        handle.values().set_capacity(host.memory.values);
        let shared = Arc::new(Shared {
            handle,
            host,
            local: Allowances::local(),
            all_tokens: Allowances::all_tokens(),
            entry_allowances: EntryAllowances::default(),
            entry_holders: Holders::default(),
            conflicts: ConflictCounts::default(),
            lags: Lags::default(),
            catch_up: Default::default(),
            rules: RuleCache::default(),
            sync_rates: SyncRates::default(),
            warning_log: Default::default(),
            names: SpaceNames::default(),
            turns: ReadPermits::default(),
        });
        Self { shared, credential: None, allows_stale: false }
    }

    /// The same node, for the holder of a token.
    pub(super) fn for_token(&self, credential: Arc<Credential>) -> Self {
        Self { credential: Some(credential), ..self.clone() }
    }

    /// The same node, for reads that take what is there before a space's first sync.
    pub(super) fn allow_stale(&self) -> Self {
        Self { allows_stale: true, ..self.clone() }
    }

    /// Fails once the caller's token has expired or been revoked.
    pub(super) fn check_token(&self) -> Result<(), ServiceError> {
        self.credential.as_deref().map_or(Ok(()), Credential::check)
    }

    /// Completes when the caller's token expires or is revoked. Never completes for a local caller.
    pub(super) async fn lapsed(&self) -> ServiceError {
        match &self.credential {
            Some(credential) => credential.lapsed().await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn space_names(&self) -> Result<Arc<BTreeMap<SpaceId, String>>, ServiceError> {
        Ok(self.names.present(self.store(), self.handle.spaces_revision())?)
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
        let _permits = self.acquire_within(Resource::Queue, 1, SUBMIT_TIME_MAX).await?;
        self.handle.request(request).await.map_err(to_service_error)
    }

    /// Sends a request that waits for other nodes, and cancels it if the caller's token lapses. The wait for the
    /// caller's allowance counts towards `timeout`, and `request` gets the remainder.
    async fn ask_peers<F: Future<Output = Result<Reply, ServiceError>>>(
        &self,
        resource: Resource,
        timeout: Duration,
        request: impl FnOnce(Duration) -> F,
    ) -> Result<Reply, ServiceError> {
        let asking = async {
            let began = Instant::now();
            let _permits = self.acquire_within(resource, 1, timeout).await?;
            request(timeout.saturating_sub(began.elapsed())).await
        };
        self.until_lapsed(asking).await
    }

    async fn until_lapsed(
        &self,
        asking: impl Future<Output = Result<Reply, ServiceError>>,
    ) -> Result<Reply, ServiceError> {
        tokio::select! {
            reply = asking => reply,
            error = self.lapsed() => Err(error),
        }
    }

    /// Queues a request, retrying until the timeout while the queue is full.
    async fn submit_with_retry<T>(
        &self,
        submit_timeout: Duration,
        submit: impl Fn() -> Result<T, RequestError>,
    ) -> Result<T, ServiceError> {
        let give_up = Instant::now() + submit_timeout;
        loop {
            match submit() {
                Ok(answer) => return Ok(answer),
                Err(RequestError::Busy) if Instant::now() < give_up => sleep(SUBMIT_PAUSE).await,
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

    /// Joins a space. The flag is true if this node is already a member.
    pub(super) async fn join(&self, ticket: Ticket) -> Result<(SpaceId, bool), ServiceError> {
        let node = self.clone();
        let space = ticket.genesis.space_id();
        let awaited = self.run_blocking(move |_| node.freshness().expect_ticket(space)).await??;
        match self.request(LocalRequest::Join { ticket: Box::new(ticket), awaited: Some(awaited) }).await? {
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
    ) -> Result<Repaired, RepairError> {
        let request =
            || self.handle.submit(LocalRequest::Repair { damage: damage.clone(), kept: kept.clone() });
        let answer = self.submit_with_retry(SUBMIT_TIME_MAX, request).await.map_err(RepairError::Refused)?;
        match answer.await {
            Ok(Ok(Reply::Repaired(repaired))) => Ok(*repaired),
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
        let _permits = confirm.map(|_| self.take(Resource::Waits)).transpose()?;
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
        match self.request(LocalRequest::FormerMembers { space }).await? {
            Reply::Members(members) => Ok(members),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends a request about one space. If this node is still joining the space, a refusal says so.
    pub(super) async fn request(&self, request: LocalRequest) -> Result<Reply, ServiceError> {
        let _permits = self.acquire_within(Resource::Queue, 1, SUBMIT_TIME_MAX).await?;
        let join = request.space().map(|space| self.freshness().join_progress(space));
        let reply = self.handle.request(request).await.map_err(to_service_error);
        reply.map_err(|error| match join {
            Some(join) => join.explain(error),
            None => error,
        })
    }

    pub(super) async fn charter(&self, space: SpaceId) -> Result<Arc<Charter>, ServiceError> {
        Ok(self.select(space, Selection::default()).await?.charter)
    }

    /// Returns a space's charter, with reports on the members that `selection` asks for.
    pub(super) async fn select(
        &self,
        space: SpaceId,
        selection: Selection,
    ) -> Result<Selected, ServiceError> {
        match self.request(LocalRequest::Charter { space, selection }).await? {
            Reply::Charter(selected) => Ok(selected),
            other => Err(unexpected(&other)),
        }
    }

    /// Checks that this node's copy of a space is as current as `request` demands. The inner error says why it is not.
    pub(super) async fn check(
        &self,
        space: SpaceId,
        request: CheckRequest,
    ) -> Result<Result<(), Shortfall>, ServiceError> {
        match self.ask(LocalRequest::Check { space, check: request }).await? {
            Reply::Checked(verdict) => Ok(verdict),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn wait(&self, space: SpaceId, wait: WaitRequest) -> Result<Waited, ServiceError> {
        let timeout = wait.timeout;
        let request =
            |timeout| self.request(LocalRequest::Wait { space, wait: WaitRequest { timeout, ..wait } });
        as_waited(self.ask_peers(Resource::Waits, timeout, request).await?)
    }

    /// Compares with a member over an existing connection.
    pub(super) async fn compare(
        &self,
        space: SpaceId,
        document: Option<DocumentName>,
        peer: AuthorKey,
        timeout: Duration,
    ) -> Result<ComparisonOutcome, ServiceError> {
        let request = |timeout| self.ask(LocalRequest::Compare { space, document, peer, timeout });
        match self.ask_peers(Resource::Comparisons, timeout, request).await? {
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
        use starling_crdt::base::id::StoreId;
        use starling_crdt::store::{MemoryStore, Store as _};
        let inbox = Arc::new(crate::driver::Inbox::default());
        let reader = Reader::new(MemoryStore::new(StoreId([1; 16])).reader(), 1 << 20);
        let metrics = crate::monitoring::metrics::Metrics::new();
        let clock = crate::process::clock::Clock::start();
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

fn as_waited(reply: Reply) -> Result<Waited, ServiceError> {
    match reply {
        Reply::Waited(waited) => Ok(waited),
        other => Err(unexpected(&other)),
    }
}

fn to_service_error(error: RequestError) -> ServiceError {
    match error {
        RequestError::Refused(refusal) => refusal.into(),
        RequestError::Busy => refused(Code::Busy, "request queue is full"),
        RequestError::Stopped => stopped(),
    }
}

fn stopped() -> ServiceError {
    let detail =
        "the node is stopping, or its store cannot be read; whether the request was carried out is unknown";
    refused(Code::Stopping, detail)
}

pub(super) fn unexpected(reply: &Reply) -> ServiceError {
    tracing::error!(event = "wrong_reply", ?reply, "unexpected reply from the replica");
    refused(Code::Internal, "unexpected reply from the replica")
}
