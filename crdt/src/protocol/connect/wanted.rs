//! The set of peers that this node wants to connect to. It is updated incrementally, to avoid scanning a fleet of
//! hundreds on each membership change.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::id::AuthorKey;

/// The members of this node's spaces. The charters bound its size.
#[derive(Debug, Clone, Default)]
pub(super) struct WantedPeers {
    /// Maps each member to true if it is away.
    peers: BTreeMap<AuthorKey, bool>,
    away: BTreeSet<AuthorKey>,
    /// The members that announced their departure.
    left: BTreeSet<AuthorKey>,
}

/// The value of a peer's place in a full address book.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Worth {
    Unwanted,
    ConnectedStranger,
    Absent,
    Running,
}

impl WantedPeers {
    pub(super) fn worth(&self, peer: AuthorKey, is_connected: bool) -> Worth {
        match (self.contains(peer), is_connected) {
            (false, false) => Worth::Unwanted,
            (false, true) => Worth::ConnectedStranger,
            (true, false) if !self.is_present(peer) || self.has_left(peer) => Worth::Absent,
            (true, _) => Worth::Running,
        }
    }

    /// Adds or updates a member. Returns true if a dial may be needed: the member is new or has just become away.
    pub(super) fn insert(&mut self, peer: AuthorKey, away: bool) -> bool {
        let was_away = self.peers.insert(peer, away);
        if was_away == Some(away) {
            return false;
        }
        if away {
            self.away.insert(peer);
        } else {
            self.away.remove(&peer);
        }
        was_away.is_none_or(|was_away| away && !was_away)
    }

    /// Removes a member. Returns true if it was in the set.
    pub(super) fn remove(&mut self, peer: AuthorKey) -> bool {
        self.away.remove(&peer);
        self.left.remove(&peer);
        self.peers.remove(&peer).is_some()
    }

    /// Returns true if that changes anything.
    pub(super) fn set_left(&mut self, peer: AuthorKey, has_left: bool) -> bool {
        if has_left && self.contains(peer) { self.left.insert(peer) } else { self.left.remove(&peer) }
    }

    pub(super) fn has_left(&self, peer: AuthorKey) -> bool {
        self.left.contains(&peer)
    }

    pub(super) fn contains(&self, peer: AuthorKey) -> bool {
        self.peers.contains_key(&peer)
    }

    /// Returns true for a member that is not away.
    pub(super) fn is_present(&self, peer: AuthorKey) -> bool {
        self.peers.get(&peer) == Some(&false)
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = AuthorKey> + '_ {
        self.peers.keys().copied()
    }

    pub(super) fn away_count(&self) -> usize {
        self.away.len()
    }

    /// The away members, ordered by key.
    pub(super) fn away(&self) -> impl Iterator<Item = AuthorKey> + '_ {
        self.away.iter().copied()
    }
}
