//! One node of a mesh: a replica on an in-memory store, its recorded output, and restarts.

use std::collections::{BTreeMap, BTreeSet};

use starling_crdt::base::feature::{Release, VERSION};
use starling_crdt::base::id::{AuthorKey, SpaceId, StatementId, StoreId, Topic};
use starling_crdt::base::identity::Identity;
use starling_crdt::base::seal::EpochKey;
use starling_crdt::charter::{Label, VerifiedStatement};
use starling_crdt::replica::CopyState;
use starling_crdt::replica::{AwaitedSync, Input, Options, Output, Refusal, Replica, Reply};
use starling_crdt::store::tables::{SpaceIndex, walk_prefix};
use starling_crdt::store::{KeyRange, MemoryStore, Store, StoreRead, Table, WriteBatch};
use starling_crdt::view::Reader;

use super::failing::{Failing, How};
use super::rogue::Rogue;
use super::{Mesh, now};

pub struct Node {
    pub replica: Replica<Failing>,
    pub reader: Reader,
    pub topics: BTreeSet<Topic>,
    pub replies: BTreeMap<u64, Result<Reply, Refusal>>,
    pub effects: Vec<String>,
    pub exchanged: Exchanged,
    /// The expiring entries it shows.
    pub entries: BTreeSet<String>,
    /// The spaces that have completed a sync in this run.
    pub synced: BTreeSet<SpaceId>,
    /// The last reported number of sync failures with each member.
    pub sync_failures: BTreeMap<AuthorKey, u32>,
    /// Number of times that it asked for another transport.
    pub reroutes: usize,
    /// The last state that it reported for a copy, and the result of each check by ticket.
    pub copy: Option<CopyState>,
    /// True if its last report said that a join is unfinished.
    pub is_joining: bool,
    pub key: AuthorKey,
    pub(super) version: String,
    /// The minimum release of each topic's space.
    pub(super) minimums: BTreeMap<Topic, Release>,
    pub(super) store: Failing,
    pub(super) seed: u8,
    pub(super) starts: u8,
    pub(super) inbox: Vec<Input>,
}

/// Counts of the requests and responses that a node sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Exchanged {
    /// Maximum response bytes sent in one step.
    pub answered_in_one_step: usize,
    pub requests_sent: usize,
    pub answers: usize,
    pub bytes: usize,
    /// Bytes of the gossip, requests and responses that were sent to it.
    pub bytes_received: usize,
}

/// The gossip encryption key of the mesh's spaces.
pub const EPOCH: [u8; 32] = [9; 32];

/// Returns every statement that a node holds: a superset of those that an honest author would cite.
pub fn statements(node: &Node) -> Vec<StatementId> {
    let mut ids = Vec::new();
    walk_prefix(node.store(), Table::Statements, &SpaceIndex(0).all(), |_, value| {
        ids.push(VerifiedStatement::from_bytes(value).unwrap().id());
        Ok(())
    })
    .unwrap();
    ids
}

impl Rogue {
    /// Creates a rogue with the node's identity that cites all of the node's statements.
    pub fn of(node: &Node, space: SpaceId, nonce: u8) -> Self {
        Self::new(node.identity(), space, EpochKey::from_bytes(EPOCH), nonce, statements(node))
    }
}

impl Node {
    pub(super) fn open(
        seed: u8,
        starts: u8,
        stored: Option<(Failing, u64)>,
        space_bytes_max: Option<u64>,
        version: &str,
    ) -> Self {
        let identity = Identity::from_seed(&[seed + 1; 32]);
        let (store, at) =
            stored.unwrap_or_else(|| (Failing::new(MemoryStore::new(StoreId([seed; 16]))), 1_000_000));
        let mut count = 0_u32;
        let nonces = Box::new(move || {
            count += 1;
            let [a, b, c, d] = count.to_le_bytes();
            [seed, starts, a, b, c, d, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]
        });
        let options = Options {
            name: Label::new(format!("node-{seed}")).unwrap(),
            version: Label::new(version).unwrap(),
            seeds: Vec::new(),
            space_bytes_max,
        };
        let random = [seed.wrapping_mul(31).wrapping_add(starts); 32];
        let key = identity.key();
        let replica = Replica::open(store.clone(), identity, options, random, nonces, now(at)).unwrap();
        let topics = replica
            .startup_outputs()
            .into_iter()
            .filter_map(|effect| match effect {
                Output::Subscribe(topic) => Some(topic),
                _ => None,
            })
            .collect();
        let reader = Reader::new(replica.store_reader(), 64 * 1024 * 1024);
        Self {
            replica,
            reader,
            topics,
            replies: BTreeMap::new(),
            effects: Vec::new(),
            exchanged: Exchanged::default(),
            entries: BTreeSet::new(),
            synced: BTreeSet::new(),
            sync_failures: BTreeMap::new(),
            reroutes: 0,
            copy: None,
            is_joining: false,
            key,
            version: version.to_owned(),
            minimums: BTreeMap::new(),
            store,
            seed,
            starts,
            inbox: Vec::new(),
        }
    }

    /// The input that tells a peer this node's version.
    pub(super) fn identified(&self) -> Input {
        Input::identified(self.key, &self.version)
    }

    /// Returns true if the other node's release is recent enough for this one's gossip.
    pub(super) fn gossips_to(&self, other: &Self, topic: Topic) -> bool {
        Release::of(&other.version) >= self.minimums.get(&topic).copied().unwrap_or(Release::PREVIOUS)
    }

    /// Overwrites a row with bytes that do not decode.
    pub fn damage(&mut self, table: Table, key: Vec<u8>) {
        let mut batch = WriteBatch::default();
        batch.put(table, key, vec![0xff; 9]);
        self.store.commit(&batch).expect("memory stores do not fail");
    }

    /// Writes rows directly to the store. The replica sees them after a restart.
    pub fn commit(&mut self, batch: &WriteBatch) {
        self.store.commit(batch).expect("memory stores do not fail");
    }

    /// Replaces the node's store with an empty one. Takes effect at the next restart.
    pub fn forget(&mut self) {
        self.store = Failing::new(MemoryStore::new(StoreId([self.seed ^ 0x80; 16])));
    }

    /// Sets the failure mode of the node's store.
    pub fn store_now(&self, how: How) {
        self.store.now(how);
    }

    /// Copies the node's rows, as a backup does.
    pub fn backup(&self) -> WriteBatch {
        let mut rows = WriteBatch::default();
        for table in Table::ALL {
            let found = self.store.rows(table, KeyRange::ALL, usize::MAX).unwrap();
            found.into_iter().for_each(|(key, value)| rows.put(table, key, value));
        }
        rows
    }

    pub fn identity(&self) -> Identity {
        Identity::from_seed(&[self.seed + 1; 32])
    }

    pub fn store(&self) -> &dyn StoreRead {
        &self.store
    }
}

impl Mesh {
    /// Simulates a kill and restarts the node on the same store.
    pub fn restart(&mut self, index: usize) {
        self.restart_with_quota(index, None);
    }

    /// Makes the keepers prune without asking each other, as before release 0.6.0, until they restart.
    pub fn use_old_keepers(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.replica.prune_without_other_keepers());
    }

    /// Restarts a node on a backup of its store.
    pub fn restore(&mut self, index: usize, space: SpaceId, backup: &WriteBatch) {
        self.nodes[index].forget();
        self.nodes[index].commit(backup);
        self.restart(index);
        let mut awaited = AwaitedSync::default();
        awaited.is_restored = true;
        self.nodes[index].replica.await_sync(space, awaited);
    }

    /// Restarts a node with its clock reset to the mesh's start time during startup.
    pub fn restart_with_clock_reset(&mut self, index: usize) {
        self.restart(index);
        let old = &self.nodes[index];
        self.nodes[index] =
            Node::open(old.seed, old.starts, Some((old.store.clone(), 1_000_000)), None, VERSION);
    }

    /// Restarts a node with a quota of `space_bytes_max` per space.
    pub fn restart_with_quota(&mut self, index: usize, space_bytes_max: Option<u64>) {
        self.reopen(index, space_bytes_max, VERSION);
    }

    /// Restarts a node with another version label.
    pub fn restart_as(&mut self, index: usize, version: &str) {
        self.reopen(index, None, version);
    }

    fn reopen(&mut self, index: usize, space_bytes_max: Option<u64>, version: &str) {
        for other in 0..self.nodes.len() {
            self.disconnect(index, other);
        }
        self.flights.retain(|_, flight| flight.to != index);
        self.held.retain(|(node, _), _| *node != index);
        let old = &self.nodes[index];
        let seed = old.seed;
        let starts = old.starts + 1;
        let store = old.store.clone();
        self.nodes[index] = Node::open(seed, starts, Some((store, self.now)), space_bytes_max, version);
    }
}
