//! The state of one wait for write confirmation: which members have confirmed, and whether that is enough. It also maps
//! the response to a batched request back to its waits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::scope::Scope;
use crate::connect::ConnectPolicy;
use crate::exchange::DocumentHeads;
use crate::id::{AuthorKey, DocumentName, SpaceId};
use crate::presence::{State, VerifiedBeacon};
use crate::replica::interface::input::{Nodes, RequestTicket};
use crate::replica::state::space::Space;
use crate::time::Moment;

/// A local request that is waiting for confirmation from other nodes. Its `holders` are the members that have
/// confirmed.
pub(super) struct Waiter {
    pub(super) ticket: RequestTicket,
    pub(super) space: SpaceId,
    /// The document and heads to confirm, or `None` for the whole space.
    pub(super) document: Option<DocumentHeads>,
    pub(super) scope: Scope,
    /// The last time at which an overdue edit changed what must be confirmed. Requests up to then do not count.
    restarted_at: Option<Moment>,
    pub(super) nodes: Nodes,
    pub(super) on_confirmed: OnConfirmed,
    pub(super) began: Moment,
    pub(super) until: Moment,
    pub(super) holders: BTreeSet<AuthorKey>,
    /// This node's item fingerprint in the last request that was confirmed.
    pub(super) confirmed: Option<u64>,
    /// Alive or suspect members that have not confirmed yet.
    pub(super) missing: BTreeSet<AuthorKey>,
    /// Earliest time for the next request to each peer already asked.
    pub(super) retry_at: BTreeMap<AuthorKey, Moment>,
    /// Time of the next gossiped request. `None` before the first.
    pub(super) poll_at: Option<Moment>,
    /// Members that have responded, whether or not they confirmed.
    pub(super) acknowledged: BTreeSet<AuthorKey>,
    /// On a leaf, the time of the next request for the members' liveness.
    pub(super) liveness_at: Option<Moment>,
    /// The number of such requests so far.
    pub(super) liveness_requests: usize,
    /// Set until the first of them is answered.
    pub(super) awaits_liveness: bool,
}

/// The action to take once enough nodes have confirmed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnConfirmed {
    /// Reply to the client.
    Reply,
    /// Leave the space. The confirmation must match this node's items at that moment.
    Leave,
    /// Let the node stop. It writes no more, so any confirmation since the start covers its changes.
    Stop,
}

impl Waiter {
    pub(super) fn new(
        now: Moment,
        ticket: RequestTicket,
        space: SpaceId,
        nodes: Nodes,
        timeout: Duration,
    ) -> Self {
        Self {
            ticket,
            space,
            document: None,
            scope: Scope::default(),
            restarted_at: None,
            nodes,
            on_confirmed: OnConfirmed::Reply,
            began: now,
            until: now + timeout,
            holders: BTreeSet::new(),
            confirmed: None,
            missing: BTreeSet::new(),
            retry_at: BTreeMap::new(),
            poll_at: None,
            acknowledged: BTreeSet::new(),
            liveness_at: None,
            liveness_requests: 0,
            awaits_liveness: false,
        }
    }

    pub(super) fn name(&self) -> Option<&DocumentName> {
        self.document.as_ref().map(|document| &document.document)
    }

    /// Forgets the confirmations so far, and those on their way.
    pub(super) fn restart(&mut self, now: Moment) {
        self.holders.clear();
        self.restarted_at = Some(now);
    }

    /// Returns the earliest time for a request to `peer`, or `None` if its confirmation is not needed.
    pub(super) fn due(&self, peer: AuthorKey) -> Option<Moment> {
        self.missing.contains(&peer).then(|| self.retry_at.get(&peer).copied().unwrap_or(self.began))
    }

    /// Updates `holders` and `missing` from member states and heartbeats. Returns the members that are away or have
    /// left. `fingerprint` covers the whole space, and is `None` while it is about to change.
    pub(super) fn update_holders(&mut self, space: &Space, fingerprint: Option<u64>) -> Vec<AuthorKey> {
        if self.on_confirmed == OnConfirmed::Leave && (fingerprint.is_none() || self.confirmed != fingerprint)
        {
            // The items changed after they were confirmed.
            self.holders.clear();
        }
        if self.on_confirmed != OnConfirmed::Reply {
            self.holders.retain(|holder| !space.presence.is_gone(*holder));
        }
        let mut present = BTreeSet::new();
        let mut absent = Vec::new();
        for (member, sighting) in space.presence.members() {
            if matches!(sighting.state, State::Away | State::Left) {
                absent.push(member);
            } else {
                present.insert(member);
            }
            let has_left = sighting.state == State::Left;
            let in_sync = |beacon: &VerifiedBeacon| {
                fingerprint.is_some_and(|all| beacon.facts.documents == all.to_be_bytes())
            };
            match self.on_confirmed {
                // A member that left may have deleted the data in its last heartbeat.
                OnConfirmed::Reply if !has_left && sighting.beacon.as_ref().is_some_and(in_sync) => {
                    self.holders.insert(member);
                }
                OnConfirmed::Leave | OnConfirmed::Stop if has_left => {
                    self.holders.remove(&member);
                }
                OnConfirmed::Reply | OnConfirmed::Leave | OnConfirmed::Stop => {}
            }
        }
        self.missing = present.difference(&self.holders).copied().collect();
        absent
    }

    /// Returns true if no member that stays can be reached, directly or through one that is stopping too. A new
    /// connection counts before its first message.
    pub(super) fn has_no_taker(&self, space: &Space, policy: &ConnectPolicy) -> bool {
        !space.presence.members().any(|(key, _)| {
            if space.presence.is_connected(key) { !self.missing.is_empty() } else { policy.is_connected(key) }
        })
    }

    pub(super) fn is_satisfied(&self, space: &Space) -> bool {
        match self.nodes {
            Nodes::Count(count) => self.holders.len() >= count,
            Nodes::All if self.awaits_liveness => false,
            // If every other member is absent, "all" is not satisfied by zero confirmations.
            Nodes::All => {
                self.missing.is_empty()
                    && (space.presence.all_members().next().is_none() || !self.holders.is_empty())
            }
        }
    }
}

/// The waits covered by one confirmation request.
pub(crate) struct PendingRequest {
    pub(super) space: SpaceId,
    pub(super) sent_at: Moment,
    pub(super) whole_space: Vec<RequestTicket>,
    /// The item fingerprint sent in the request.
    pub(super) items: u64,
    /// One wait per document in the request, in request order.
    pub(super) documents: Vec<RequestTicket>,
}

impl PendingRequest {
    /// Applies a member's response. Documents that it omits are requested again later.
    pub(super) fn apply_confirmations(
        &self,
        waiters: &mut [Waiter],
        member: AuthorKey,
        confirmations: &[bool],
    ) {
        let Some((whole_space, documents)) = confirmations.split_first() else { return };
        let whole_space = self.whole_space.iter().map(|ticket| (ticket, whole_space));
        let answers: BTreeMap<&RequestTicket, &bool> =
            whole_space.chain(self.documents.iter().zip(documents)).collect();
        for waiter in waiters {
            let Some(holds) = answers.get(&waiter.ticket) else { continue };
            waiter.acknowledged.insert(member);
            if **holds && waiter.restarted_at < Some(self.sent_at) {
                waiter.holders.insert(member);
                waiter.confirmed = Some(self.items);
            }
        }
    }
}
