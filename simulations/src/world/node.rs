//! A simulated node: its persistent state, and the volatile state of its process.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use starling_crdt::base::address::Address;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::identity::Identity;
use starling_crdt::protocol::gossip::MessageValidator;
use starling_crdt::replica::FreshnessReport;
use starling_crdt::replica::{Input, Replica};
use starling_crdt::view::Reader;

use super::clock::Clock;
use super::disk::{Disk, SimStore};
use super::gossip::Neighbourhood;
use super::queue::Time;
use crate::scenario::{Hostility, Region};
use crate::world::fault_injection::DiskFaults;

/// The address at which a node listens.
pub(super) fn address(node: usize) -> Address {
    Address::new(format!("sim/{node}")).expect("digits and letters")
}

/// The index of the node that listens at an address.
pub(super) fn place(address: &Address) -> Option<usize> {
    address.as_str().strip_prefix("sim/")?.parse().ok()
}

/// The initial configuration of a node.
pub struct NodeSetup {
    /// Its name.
    pub name: String,
    /// Its key pair.
    pub identity: Identity,
    /// Its region.
    pub region: Region,
    /// Its clocks.
    pub clock: Clock,
    /// Its disk, holding the fleet's initial rows.
    pub disk: Disk,
    /// Duration of one durable commit.
    pub sync: Time,
    /// Disk capacity in bytes, or `None` for unlimited.
    pub capacity: Option<u64>,
    /// Indexes of its seed nodes.
    pub seeds: Vec<usize>,
    /// Its hostile behaviour, if any.
    pub hostile: Option<Hostility>,
}

/// A node.
pub struct Node {
    /// Its name.
    pub name: String,
    /// Its key pair.
    pub identity: Identity,
    /// Its public key.
    pub key: AuthorKey,
    /// Its region.
    pub region: Region,
    /// Its clocks.
    pub clock: Clock,
    /// Its disk.
    pub disk: Disk,
    /// Its current hostile behaviour, if any.
    pub hostile: Option<Hostility>,
    /// Number of process starts.
    pub starts: u64,
    /// The times at which its processes ended.
    pub(crate) ends: Vec<Time>,
    pub(super) sync: Time,
    pub(super) capacity: Option<u64>,
    /// Indexes of its seed nodes.
    pub(crate) seeds: Vec<usize>,
    /// With a bootstrap secret, what `sync.json` would record about the shared space.
    pub(crate) copy: Option<FreshnessReport>,
    pub(super) process: Option<Process>,
    pub(crate) paused: bool,
    /// True if its machine is off, so that dials time out instead of being refused.
    pub(super) powered_off: bool,
    pub(super) trouble: DiskFaults,
    /// Blocked peers.
    pub(super) blocked: BTreeSet<AuthorKey>,
}

/// The peak resource use of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Peak {
    /// Queued inputs.
    pub inputs: usize,
    /// Bytes of orphans.
    pub orphans: usize,
}

impl Peak {
    pub(super) fn note(&mut self, inputs: usize, orphans: usize) {
        *self = Self { inputs: self.inputs.max(inputs), orphans: self.orphans.max(orphans) };
    }
}

/// A node's process, with all state that is lost when it ends.
pub(super) struct Process {
    /// The node's start count when this process started.
    pub(super) number: u64,
    pub(super) replica: Replica<SimStore>,
    pub(super) reader: Reader,
    pub(super) validator: MessageValidator,
    pub(super) entries: super::entries::ShownEntries,
    pub(super) reports: super::retention::Reports,
    pub(super) commits: Arc<AtomicU64>,
    /// Time of its next timer wake-up.
    pub(super) wake_at: Time,
    /// Time at which the current step finishes.
    pub(super) busy_until: Time,
    pub(super) step_scheduled: bool,
    pub(super) inbox: VecDeque<Input>,
    pub(super) most: Peak,
    /// Signature checks whose cost is charged to the next step.
    pub(super) unchecked: u64,
    /// Consecutive steps without inputs or effects that requested an immediate wake-up.
    pub(super) idle_steps: u32,
    /// The connection with each peer.
    pub(super) links: BTreeMap<AuthorKey, u64>,
    /// Pending requests by (peer, request ID), each with its connection.
    pub(super) asked: BTreeMap<(AuthorKey, u64), u64>,
    pub(super) gossip: Neighbourhood,
}

impl Node {
    /// Creates a node without starting its process.
    pub(super) fn new(setup: NodeSetup) -> Self {
        if let Some(capacity) = setup.capacity {
            setup.disk.limit(capacity);
        }
        Self {
            key: setup.identity.key(),
            name: setup.name,
            identity: setup.identity,
            region: setup.region,
            clock: setup.clock,
            disk: setup.disk,
            hostile: setup.hostile,
            starts: 0,
            ends: Vec::new(),
            sync: setup.sync,
            capacity: setup.capacity,
            seeds: setup.seeds,
            copy: None,
            process: None,
            paused: false,
            powered_off: false,
            blocked: BTreeSet::new(),
            trouble: DiskFaults::default(),
        }
    }

    /// Returns true if it has a process, even a paused one.
    pub fn runs(&self) -> bool {
        self.process.is_some()
    }

    /// Returns true if its current process has this number.
    pub(super) fn runs_as(&self, number: u64) -> bool {
        self.process.as_ref().is_some_and(|process| process.number == number)
    }

    /// Its process, if it is the one with this number.
    pub(super) fn process_if(&mut self, number: u64) -> Option<&mut Process> {
        self.process.as_mut().filter(|process| process.number == number)
    }

    /// Returns true if its process is paused.
    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// The reader of its documents, or `None` if the node is down.
    pub fn reader(&self) -> Option<&Reader> {
        self.process.as_ref().map(|process| &process.reader)
    }

    /// Number of queued inputs.
    pub fn waiting(&self) -> usize {
        self.process.as_ref().map_or(0, |process| process.inbox.len())
    }

    /// Returns its process's peak resource use since the last call.
    pub(super) fn most(&mut self) -> Peak {
        let Some(process) = self.process.as_mut() else { return Peak::default() };
        process.most.note(process.inbox.len(), process.replica.memory().orphans);
        std::mem::take(&mut process.most)
    }

    /// Its replica's memory use, excluding the store.
    pub fn memory(&self) -> starling_crdt::replica::Memory {
        self.process.as_ref().map(|process| process.replica.memory()).unwrap_or_default()
    }

    /// The last commit that a member is known to have held.
    pub(crate) fn held_commit(
        &self,
        space: starling_crdt::base::id::SpaceId,
        member: AuthorKey,
    ) -> Option<u64> {
        self.process.as_ref()?.replica.held_commit(space, member)
    }

    /// The connected peers.
    pub fn connected(&self) -> impl Iterator<Item = AuthorKey> + '_ {
        self.process.iter().flat_map(|process| process.links.keys().copied())
    }
}
