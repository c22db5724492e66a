//! `Core`, the replica's in-memory state: it owns the spaces and all components, and loads them from the store.
//!
//! `advance` runs a step. In it, `dispatch` routes each input to a job, and `tick` runs the components' timers. The jobs
//! are `writing`, `receiving`, `answering`, `governing` and `store_repair`, which share `loading`. `failed_commit` handles
//! a failing store. Only this module and those below it can reach the fields of `Core`.

mod accessors;
mod advance;
mod answering;
mod dispatch;
mod failed_commit;
mod governing;
mod loading;
mod receiving;
mod store_repair;
mod tick;
mod writer;
mod writing;

use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng as _;

use self::writer::SpaceWriter;
use super::documents::cache::Documents;
use super::documents::entries::Entries;
use super::documents::loads::queue::Loads;
use super::documents::request_ids::RequestIds;
use super::interface::options::Options;
use super::interface::output::{LogEvent, Output};
use super::interface::refusal::Refusal;
use super::interface::status::Status;
use super::maintenance::compaction::Compaction;
use super::maintenance::purge::Purge;
use super::members::heartbeats::Membership;
use super::members::peers::Peers;
use super::state::space::{QuotaState, Space};
use super::state::spaces::Spaces;
use super::state::step::Step;
use super::status::Reporter;
use super::sync::compare::{CompareContext, Comparisons};
use super::sync::notices::Outbox;
use super::sync::server::Server;
use super::sync::sessions::{AntiEntropy, Context, Sessions};
use super::sync::waits::Waits;
use crate::base::id::{DocumentName, Position, SpaceId};
use crate::base::identity::Identity;
use crate::base::time::{Moment, Now};
use crate::protocol::gossip::MessageValidator;
use crate::store::tables::{META_KEY, MetaRecord, SpaceRecord, record, walk_prefix};
use crate::store::{StoreError, StoreRead, Table, Timeline};
use crate::view::{DocumentKey, WriterView};

/// Source of incarnation nonces. The driver draws them from the operating system.
pub type NonceSource = Box<dyn FnMut() -> [u8; 16] + Send>;

/// Reads the store's meta record. An empty store gives the default.
fn stored_meta(store: &dyn StoreRead) -> Result<MetaRecord, StoreError> {
    let meta = store.value(Table::Meta, META_KEY)?;
    Ok(meta.map(|value| record(&value, "meta record")).transpose()?.unwrap_or_default())
}

/// The state machine without its store: the spaces, and the components that work on them.
///
/// A new feature gets a component with private fields in one of the seven component folders, not a field or a handler here.
pub(super) struct Core {
    identity: Identity,
    options: Options,
    rng: ChaCha8Rng,
    nonces: NonceSource,
    validator: MessageValidator,
    now: Moment,
    spaces: Spaces,

    timeline: Timeline,
    /// Number of the last commit.
    commit: u64,
    /// Arrival number of the last stored delta. Deltas are numbered in the order in which this node stores them, and
    /// each document's deltas are served in that order.
    arrival: u64,
    /// Set from a failed commit until the next successful one: the store may show data that is not durable.
    commit_uncertain: bool,

    documents: Documents,
    loads: Loads,
    request_ids: RequestIds,
    entries: Entries,

    anti_entropy: AntiEntropy,
    server: Server,
    waits: Waits,
    comparisons: Comparisons,
    notices: Outbox,

    peers: Peers,

    compaction: Compaction,
    purge: Purge,
}

/// The sync sessions, borrowed together with the components that send requests through them.
struct SyncParts<'a> {
    sessions: Sessions<'a>,
    notices: &'a mut Outbox,
    waits: &'a mut Waits,
    comparisons: &'a mut Comparisons,
    peers: &'a mut Peers,
}

impl Core {
    fn new(
        store: &dyn StoreRead,
        identity: Identity,
        options: Options,
        seed: [u8; 32],
        nonces: NonceSource,
        now: Now,
    ) -> Result<Self, StoreError> {
        let peers = Peers::new(identity.key(), now.monotonic);
        let validator = MessageValidator::default();
        let mut core = Self {
            identity,
            options,
            timeline: Timeline::load(store)?,
            rng: ChaCha8Rng::from_seed(seed),
            nonces,
            validator: validator.clone(),
            spaces: Spaces::default(),
            documents: Documents::new(now.monotonic),
            loads: Loads::default(),
            request_ids: RequestIds::new(now.monotonic),
            entries: Entries::default(),
            anti_entropy: AntiEntropy::default(),
            server: Server::new(validator.clone()),
            commit_uncertain: false,
            peers,
            waits: Waits::default(),
            notices: Outbox::default(),
            comparisons: Comparisons::default(),
            arrival: 0,
            now: now.monotonic,
            compaction: Compaction::new(now.monotonic, validator),
            purge: Purge::new(now.monotonic),
            commit: 0,
        };
        core.load_store(store, now)?;
        core.peers.restore(store, now, &core.options.seeds, &mut core.spaces)?;
        Ok(core)
    }

    /// Loads the state from the store, at startup and after an uncertain commit. Connections and membership state are
    /// kept.
    fn load_store(&mut self, store: &dyn StoreRead, now: Now) -> Result<(), StoreError> {
        let meta = stored_meta(store)?;
        let mut spaces = BTreeMap::new();
        walk_prefix(store, Table::Spaces, &[], |key, value| {
            let stored: SpaceRecord = record(value, "space record")?;
            let space = Space::load(store, &stored, self.identity.key(), now)?;
            if key != space.id.0 {
                return Err(StoreError::Corrupt("a space lies under another id".into()));
            }
            spaces.insert(space.id, space);
            Ok(())
        })?;
        for (id, space) in &mut spaces {
            if let Some(old) = self.spaces.remove(id) {
                space.presence.resume(old.presence);
                space.views = old.views;
                space.leaves = old.leaves;
                space.routes = old.routes;
                space.views.reload();
                space.join_refused = old.join_refused;
                space.freshness =
                    old.freshness.reloaded(meta.commit, std::mem::take(&mut space.freshness.sums));
                space.all_spaces = old.all_spaces;
                space.members_changed(now);
            }
            // The space may have survived a failed attempt to leave it, or have regained a member.
            for (peer, _) in self.anti_entropy.peers().iter().filter(|(_, peer)| peer.has_sent) {
                if !space.presence.is_connected(*peer) && space.charter.is_member(*peer) {
                    space.presence.on_peer_up(now.monotonic, *peer);
                }
            }
            space.refresh_key(&mut self.rng, &self.validator);
        }
        self.spaces.replace(spaces);
        self.purge.reload(store)?;
        self.spaces.reserve_indexes(self.purge.indexes());
        self.commit = meta.commit;
        self.arrival = meta.arrival;
        self.anti_entropy.record_arrival(now.monotonic, meta.arrival);
        self.now = now.monotonic;
        self.documents.reload(store, self.spaces.values().map(|space| space.index), &meta, self.now)?;
        for space in self.spaces.values_mut() {
            for name in std::mem::take(&mut space.unsummarised_documents) {
                self.documents.validation_queue().note(self.now, meta.commit + 1, (space.index, name));
            }
        }
        self.compaction.reload(store)?;
        self.peers.members_changed();
        Ok(())
    }

    fn document_writer(&mut self, space: SpaceId) -> Result<SpaceWriter<'_>, Refusal> {
        SpaceWriter::new(self, space)
    }

    fn sessions(&mut self) -> Sessions<'_> {
        self.sync_parts().sessions
    }

    fn sync_parts(&mut self) -> SyncParts<'_> {
        let Self {
            identity,
            options,
            spaces,
            rng,
            now,
            anti_entropy,
            notices,
            waits,
            comparisons,
            peers,
            ..
        } = self;
        let sessions = anti_entropy.sessions(Context { identity, options, spaces, rng, now: *now });
        SyncParts { sessions, notices, waits, comparisons, peers }
    }

    fn comparing(&mut self, step: &Step<'_>) -> (&mut Comparisons, CompareContext<'_>) {
        let position = self.position_of(step);
        let SyncParts { sessions, comparisons, peers, .. } = self.sync_parts();
        (comparisons, CompareContext { sessions, peers, position })
    }

    fn membership(&mut self) -> Membership<'_> {
        let Self { identity, options, spaces, peers, notices, rng, commit_uncertain, .. } = self;
        Membership { identity, options, spaces, peers, notices, rng, commit_uncertain: *commit_uncertain }
    }

    fn reporter(&self) -> Reporter<'_> {
        let Self { options, spaces, documents, peers, .. } = self;
        Reporter {
            own: self.identity.key(),
            options,
            spaces,
            documents,
            peers,
            connected: self.anti_entropy.peers(),
            failures: self.anti_entropy.failures(),
        }
    }

    /// Describes this node as of its last commit.
    fn status(&self, now: Moment) -> Status {
        self.reporter().status(now, self.position(self.commit))
    }

    /// Returns a refusal if the space has used up its quota on this node.
    fn quota_refusal(&self, space: SpaceId) -> Option<Refusal> {
        let space = self.spaces.get(&space)?;
        let most = self.options.space_bytes_max?;
        (space.quota_state(Some(most)) == QuotaState::Exhausted)
            .then_some(Refusal::SpaceFull { bytes: space.quota_bytes(), most })
    }

    fn space(&self, space: SpaceId) -> Result<&Space, Refusal> {
        self.spaces.require(space)
    }

    fn document_key(&self, space: SpaceId, document: &DocumentName) -> Result<DocumentKey, Refusal> {
        Ok((self.space(space)?.index, document.clone()))
    }

    fn loaded_view(&mut self, space: SpaceId, document: &DocumentName) -> Result<&mut WriterView, Refusal> {
        let key = self.document_key(space, document)?;
        self.documents.view(&key).ok_or(Refusal::Internal)
    }

    /// Number of the last commit.
    fn last_commit(&self) -> u64 {
        self.commit
    }

    /// Returns the position that includes the step's writes so far.
    fn position_of(&self, step: &Step<'_>) -> Position {
        let commit = if step.transaction.is_empty() { self.last_commit() } else { step.commit };
        self.position(commit)
    }

    fn position(&self, commit: u64) -> Position {
        self.timeline.position(commit)
    }

    /// Records a successful commit.
    fn committed(&mut self, commit: u64) {
        self.commit = commit;
        self.sessions().store_recovered();
        self.documents.trim();
    }

    /// Flushes the step's pending changes to its transaction, then evicts cached documents down to the budget. They can
    /// be reloaded from the transaction.
    fn flush_and_evict(&mut self, step: &mut Step<'_>) -> Result<(), Refusal> {
        let written = self.finish(step);
        self.documents.trim();
        written
    }

    /// Announces this node's departure and persists its peer state.
    fn leave(&mut self, step: &mut Step<'_>) {
        self.membership().leave_all(step);
        self.peers.persist_all(step, &mut self.spaces);
    }

    /// Notifies the components of a failed commit, so that they back off and discard state that may be lost.
    fn commit_failed(&mut self, now: Moment) {
        self.peers.commit_failed(now);
        self.waits.commit_failed();
        self.anti_entropy.store_failed(now, &mut self.rng);
        self.request_ids.commit_failed(now);
    }

    /// Returns a subscription for each space's topic. Subscribing is idempotent.
    fn subscriptions(&self) -> Vec<Output> {
        self.spaces.values().map(|space| Output::Subscribe(space.topic)).collect()
    }

    /// Returns the startup outputs: subscriptions, peer blocks and reports of unreadable records.
    fn standing_outputs(&self) -> Vec<Output> {
        let topics = self.subscriptions().into_iter();
        let faults = self.spaces.values().flat_map(|space| space.faults.iter().cloned());
        let faults = faults.map(|error| Output::LogEvent(LogEvent::StoreFault { error }));
        topics
            .chain(self.peers.policy().blocked().map(|(peer, _)| Output::Block(peer)))
            .chain(faults)
            .collect()
    }
}

#[cfg(test)]
impl Core {
    /// Creates a node without peers, and an open step in which it has created a space.
    fn alone(store: &crate::store::MemoryStore) -> (Self, Step<'_>, SpaceId) {
        let name = crate::charter::Label::new("n").expect("a name");
        let options =
            Options { name: name.clone(), version: name.clone(), seeds: Vec::new(), space_bytes_max: None };
        let identity = Identity::from_seed(&[1; 32]);
        let now = Now::default();
        let core = Self::new(store, identity, options, [1; 32], Box::new(|| [1; 16]), now);
        let mut core = core.expect("memory");
        let mut step = Step::new(now, 1, store);
        let key = crate::base::seal::EpochKey::from_bytes([9; 32]);
        let made = core.create_space(&mut step, name, [1; 16], key);
        let Ok(super::interface::output::Reply::Space(space)) = made else { panic!("{made:?}") };
        (core, step, space)
    }
}
