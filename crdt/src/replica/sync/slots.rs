//! Limits the requests of waits and comparisons, so that they always leave room for sync sessions.
//!
//! The shell has a fixed number of requests in flight, and fails any further one.

use super::sessions::{Connected, InFlight};
use crate::base::id::AuthorKey;
use crate::base::limits::{REQUESTS_IN_FLIGHT_MAX, REQUESTS_IN_FLIGHT_PER_PEER_MAX};

/// The other quarter is left to sync sessions and notices, which need at most three for a peer.
const PER_PEER_MAX: usize = REQUESTS_IN_FLIGHT_PER_PEER_MAX * 3 / 4;
const TOTAL_MAX: usize = REQUESTS_IN_FLIGHT_MAX * 3 / 4;

/// A kind of request. None can take all of a peer's slots from the others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Confirm,
    Inclusion,
    Compare,
}

impl Kind {
    fn of(request: &InFlight) -> Option<Self> {
        match request {
            InFlight::Confirm(_) => Some(Self::Confirm),
            InFlight::Inclusion(..) => Some(Self::Inclusion),
            InFlight::Compare(_) => Some(Self::Compare),
            InFlight::Notice | InFlight::Task(_) | InFlight::Fetch { .. } => None,
        }
    }

    fn per_peer_max(self) -> usize {
        match self {
            // Several spare a write from waiting for an earlier round trip.
            Self::Confirm | Self::Compare => 6,
            // A hub checks many spaces at once.
            Self::Inclusion => 10,
        }
    }
}

/// The requests in flight at one moment.
#[derive(Clone, Copy)]
pub(super) struct Slots<'a> {
    peers: &'a Connected,
    is_full: bool,
}

impl<'a> Slots<'a> {
    pub(super) fn new(peers: &'a Connected) -> Self {
        Self { peers, is_full: peers.values().map(|peer| peer.in_flight.len()).sum::<usize>() >= TOTAL_MAX }
    }

    fn taken(self, peer: AuthorKey) -> impl Iterator<Item = Kind> {
        self.peers.get(&peer).into_iter().flat_map(|peer| peer.in_flight.values()).filter_map(Kind::of)
    }

    pub(super) fn count(self, peer: AuthorKey, kind: Kind) -> usize {
        self.taken(peer).filter(|taken| *taken == kind).count()
    }

    pub(super) fn has_room(self, peer: AuthorKey, kind: Kind) -> bool {
        !self.is_full
            && self.peers.contains_key(&peer)
            && self.taken(peer).count() < PER_PEER_MAX
            && self.count(peer, kind) < kind.per_peer_max()
    }
}
