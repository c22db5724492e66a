//! Requests that wait for confirmation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::exchange::DocumentHeads;
use crate::id::{AuthorKey, SpaceId};
use crate::presence::{State, VerifiedBeacon};
use crate::replica::input::{Nodes, RequestTicket};
use crate::replica::space::Space;
use crate::time::Moment;

/// A local request that waits for others.
pub(super) struct Waiter {
    pub(super) ticket: RequestTicket,
    pub(super) space: SpaceId,
    /// What is waited for: one document at these heads, or everything.
    pub(super) document: Option<DocumentHeads>,
    pub(super) nodes: Nodes,
    pub(super) then: Then,
    pub(super) began: Moment,
    pub(super) until: Moment,
    pub(super) holders: BTreeSet<AuthorKey>,
    /// The fingerprint of everything that was last asked about and confirmed.
    pub(super) confirmed: Option<u64>,
    /// Members that are there and did not say so yet.
    pub(super) missing: BTreeSet<AuthorKey>,
    /// Peers that were asked, and from when on they may be asked again.
    pub(super) asked: BTreeMap<AuthorKey, Moment>,
    /// When the request by gossip is repeated; absent before the first.
    pub(super) poll_at: Option<Moment>,
    /// Members that have answered, with yes or no.
    pub(super) acknowledged: BTreeSet<AuthorKey>,
}

/// What happens once enough others hold what is waited for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Then {
    /// They are told.
    Tell,
    /// This node leaves the space, of which they must hold what it holds at that very moment.
    Leave,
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
            nodes,
            then: Then::Tell,
            began: now,
            until: now + timeout,
            holders: BTreeSet::new(),
            confirmed: None,
            missing: BTreeSet::new(),
            asked: BTreeMap::new(),
            poll_at: None,
            acknowledged: BTreeSet::new(),
        }
    }

    /// From when on a peer may be asked about this; never if that would tell nothing new.
    pub(super) fn due(&self, peer: AuthorKey) -> Option<Moment> {
        self.missing.contains(&peer).then(|| self.asked.get(&peer).copied().unwrap_or(self.began))
    }

    /// Notes who is there and who is known to hold it; gives who is not there. The fingerprint is that of
    /// everything, or absent while more is being written.
    pub(super) fn look(&mut self, space: &Space, fingerprint: Option<u64>) -> Vec<AuthorKey> {
        if self.then == Then::Leave && (fingerprint.is_none() || self.confirmed != fingerprint) {
            // Something came since.
            self.holders.clear();
        }
        let (mut present, mut absent) = (BTreeSet::new(), Vec::new());
        for (member, seen) in space.presence.members() {
            if matches!(seen.state, State::Away | State::Left) {
                absent.push(member);
            } else {
                present.insert(member);
            }
            let has_left = seen.state == State::Left;
            let in_sync = |beacon: &VerifiedBeacon| {
                fingerprint.is_some_and(|all| beacon.facts.documents == all.to_be_bytes())
            };
            match self.then {
                // What the last beacon of a member that left tells of may be removed by now.
                Then::Tell if !has_left && seen.beacon.as_ref().is_some_and(in_sync) => {
                    self.holders.insert(member);
                }
                Then::Leave if has_left => {
                    self.holders.remove(&member);
                }
                Then::Tell | Then::Leave => {}
            }
        }
        self.missing = present.difference(&self.holders).copied().collect();
        absent
    }

    pub(super) fn is_satisfied(&self, not_waited_for: &[AuthorKey]) -> bool {
        match self.nodes {
            Nodes::Count(count) => self.holders.len() >= count,
            // That of several members nobody is there is no word from all of them.
            Nodes::All => self.missing.is_empty() && (not_waited_for.is_empty() || !self.holders.is_empty()),
        }
    }
}

/// The waiters a question was asked for.
pub(crate) struct Question {
    pub(super) space: SpaceId,
    pub(super) everything: Vec<RequestTicket>,
    /// The fingerprint of everything, as it was asked about.
    pub(super) items: u64,
    /// One for each document asked about.
    pub(super) documents: Vec<RequestTicket>,
}

impl Question {
    /// Applies a member's answer. It is asked again about documents that it says nothing about.
    pub(super) fn credit(&self, waiters: &mut [Waiter], member: AuthorKey, held: &[bool]) {
        let Some((everything, documents)) = held.split_first() else { return };
        let everything = self.everything.iter().map(|ticket| (ticket, everything));
        let answers: BTreeMap<&RequestTicket, &bool> =
            everything.chain(self.documents.iter().zip(documents)).collect();
        for waiter in waiters {
            let Some(holds) = answers.get(&waiter.ticket) else { continue };
            waiter.acknowledged.insert(member);
            if **holds {
                waiter.holders.insert(member);
                waiter.confirmed = Some(self.items);
            }
        }
    }
}
