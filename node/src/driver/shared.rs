//! The state that both directions between the replica and the network use.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use starling_crdt::base::id::{AuthorKey, SpaceId};
use starling_crdt::base::locks::lock;
use starling_crdt::protocol::connect::DialTarget;
use starling_crdt::protocol::membership::State;

use crate::network;

/// Mappings between the core's and the network's identifiers, and other state used in both directions.
#[derive(Default)]
pub(super) struct SharedState {
    /// The network's token for each gossip message that awaits a verdict, by the core's token.
    pub(super) messages: BTreeMap<u64, network::MessageToken>,
    pub(super) next_message: u64,
    /// The addresses of each dial in progress.
    pub(super) dials: BTreeMap<DialTarget, Vec<String>>,
    pub(super) listening: Vec<String>,
    pub(super) relayed: Vec<String>,
    /// The time of the last document change in each space.
    pub(super) last_change_at: BTreeMap<SpaceId, Instant>,
    /// Counts the steps that may have added or removed a space.
    pub(super) spaces_revision: u64,
    /// The last state that was logged for each host, so that its failure is one line and not one for each space.
    pub(super) logged_states: BTreeMap<AuthorKey, State>,
}

impl SharedState {
    /// Removes the pending dial that a result belongs to, and returns its target. The addresses alone do not identify
    /// the dial, because members behind NAT often have the same private address. A dial to a specific peer must also
    /// match `peer`.
    pub(super) fn take_dial(&mut self, peer: Option<AuthorKey>, addresses: &[String]) -> Option<DialTarget> {
        let fits = |target: &DialTarget| !matches!(target, DialTarget::Peer(aimed) if Some(*aimed) != peer);
        let target = self.dials.iter().find(|(target, given)| *given == addresses && fits(target))?.0.clone();
        self.dials.remove(&target);
        Some(target)
    }
}

/// State shared by `Outlet` and `Intake`.
#[derive(Clone, Default)]
pub(crate) struct Shared(Arc<Mutex<SharedState>>);

impl Shared {
    pub(super) fn state(&self) -> MutexGuard<'_, SharedState> {
        // Every update is a single insert or removal, so the state is consistent even if the lock is poisoned.
        lock(&self.0)
    }

    /// The time since a document of the space last changed; unlimited if none has since the start.
    pub(crate) fn unchanged_for(&self, space: SpaceId) -> Duration {
        self.state().last_change_at.get(&space).map_or(Duration::MAX, Instant::elapsed)
    }

    pub(crate) fn spaces_revision(&self) -> u64 {
        self.state().spaces_revision
    }

    /// The listen addresses, with loopback addresses last.
    pub(crate) fn listening(&self) -> Vec<String> {
        let mut listening = self.state().listening.clone();
        listening.sort_by_key(|address| is_loopback(address));
        listening
    }
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("/ip4/127.") || address.starts_with("/ip6/::1/")
}
