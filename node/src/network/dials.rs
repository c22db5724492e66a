//! Dials under way, each from its command to its one event.
//!
//! A dial to a known peer tries all addresses at once. A dial to whoever is there tries them one by
//! one, so that one node reachable by TCP and QUIC is not connected twice.

use std::collections::{BTreeMap, VecDeque};

use libp2p::allow_block_list::Blocked;
use libp2p::connection_limits::Exceeded;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionDenied, ConnectionId, DialError, Swarm};
use libp2p::{Multiaddr, PeerId};
use starling_crdt::id::AuthorKey;

use super::address::{self, AddressError};
use super::behaviour::Protocols;
use super::event::{DialFailure, Event};
use super::limits::{DIAL_ADDRESSES_MAX, DIALS_MAX};
use super::listen::explain;
use super::peer;
use super::places::NoPlace;

/// The dials under way by their connection.
#[derive(Default)]
pub(super) struct Dials {
    attempts: BTreeMap<ConnectionId, Attempt>,
}

#[derive(Default)]
struct Attempt {
    /// No event follows, relays may be used, and other dials or connections to the peer are no obstacle.
    unreported: bool,
    peer: Option<AuthorKey>,
    given: Vec<String>,
    /// What is still to be tried; for a known peer all that has not answered with a wrong key.
    ahead: VecDeque<Multiaddr>,
    /// One reason per address that failed.
    failures: Vec<String>,
    /// Who answered instead of the peer.
    wrong: Option<DialFailure>,
}

impl Attempt {
    fn failed(self, reason: DialFailure) -> Option<Event> {
        if self.unreported {
            tracing::debug!(event = "dial_failed", addresses = ?self.given, %reason, "a dial failed");
            return None;
        }
        Some(Event::DialFailed { peer: self.peer, addresses: self.given, reason })
    }
}

impl Dials {
    /// Begins a dial; the event is its failure if it ends at once.
    pub(super) fn begin(
        &mut self,
        swarm: &mut Swarm<Protocols>,
        peer: Option<AuthorKey>,
        given: Vec<String>,
    ) -> Option<Event> {
        self.start(swarm, Attempt { peer, given, ..Attempt::default() })
    }

    /// Begins a dial whose only result is the connection, if there is one.
    pub(super) fn begin_unreported(
        &mut self,
        swarm: &mut Swarm<Protocols>,
        peer: AuthorKey,
        given: Vec<String>,
    ) {
        self.start(swarm, Attempt { peer: Some(peer), given, unreported: true, ..Attempt::default() });
    }

    /// The peers of such dials under way.
    pub(super) fn unreported(&self) -> impl Iterator<Item = AuthorKey> {
        self.attempts.values().filter(|attempt| attempt.unreported).filter_map(|attempt| attempt.peer)
    }

    fn start(&mut self, swarm: &mut Swarm<Protocols>, mut attempt: Attempt) -> Option<Event> {
        if self.attempts.len() >= DIALS_MAX {
            return attempt.failed(DialFailure::TooMany);
        }
        if let Err(reason) = read(&mut attempt) {
            return attempt.failed(reason);
        }
        if attempt.peer.is_some() && attempt.peer == peer::author_key(swarm.local_peer_id()) {
            return attempt.failed(DialFailure::ToSelf);
        }
        self.advance(swarm, attempt)
    }

    /// A dial led to a connection: the addresses it was given.
    pub(super) fn succeeded(&mut self, connection: ConnectionId) -> Option<Vec<String>> {
        self.attempts.remove(&connection).filter(|attempt| !attempt.unreported).map(|attempt| attempt.given)
    }

    /// A dial's connection failed; the event says so unless other addresses are left.
    pub(super) fn failed(
        &mut self,
        swarm: &mut Swarm<Protocols>,
        connection: ConnectionId,
        error: DialError,
    ) -> Option<Event> {
        let mut attempt = self.attempts.remove(&connection)?;
        match judge(&mut attempt, swarm, error) {
            Some(reason) => attempt.failed(reason),
            None => self.advance(swarm, attempt),
        }
    }

    /// The failures of all dials under way, for the end.
    pub(super) fn abandon(&mut self) -> impl Iterator<Item = Event> + use<> {
        let attempts = std::mem::take(&mut self.attempts);
        attempts.into_values().filter_map(|attempt| attempt.failed(DialFailure::Stopping))
    }

    fn advance(&mut self, swarm: &mut Swarm<Protocols>, mut attempt: Attempt) -> Option<Event> {
        loop {
            let Some(options) = next(&mut attempt) else {
                return attempt.failed(DialFailure::NoAddress);
            };
            let connection = options.connection_id();
            swarm.behaviour_mut().places.permit(connection);
            let Err(error) = swarm.dial(options) else {
                self.attempts.insert(connection, attempt);
                return None;
            };
            if let Some(reason) = judge(&mut attempt, swarm, error) {
                return attempt.failed(reason);
            }
        }
    }
}

/// Reads the addresses of a dial and settles whom they must lead to.
fn read(attempt: &mut Attempt) -> Result<(), DialFailure> {
    let mut bad: Option<AddressError> = None;
    for text in attempt.given.iter().take(DIAL_ADDRESSES_MAX) {
        if let Some(circuit) = address::relayed(text).filter(|_| attempt.unreported) {
            attempt.ahead.push_back(circuit);
            continue;
        }
        match address::dialable(text) {
            Ok(targets) => {
                for target in targets {
                    if let Some(named) = target.peer
                        && *attempt.peer.get_or_insert(named) != named
                    {
                        return Err(DialFailure::SeveralPeers);
                    }
                    attempt.ahead.push_back(target.address);
                }
            }
            Err(error) => {
                attempt.failures.push(error.to_string());
                bad = bad.or(Some(error));
            }
        }
    }
    match bad {
        Some(error) if attempt.ahead.is_empty() => Err(DialFailure::BadAddress(error)),
        _ => Ok(()),
    }
}

/// What to dial next. A fresh local port each time: with the listening port, two nodes that dial
/// each other at the same moment would meet in one TCP connection that has two dialers, and a peer
/// that just went away could not be dialled again before its old connection has timed out.
fn next(attempt: &mut Attempt) -> Option<DialOpts> {
    match attempt.peer {
        Some(author) if !attempt.ahead.is_empty() => Some(
            DialOpts::peer_id(peer::peer_id(&author))
                .condition(if attempt.unreported {
                    PeerCondition::Always
                } else {
                    PeerCondition::DisconnectedAndNotDialing
                })
                .addresses(attempt.ahead.iter().cloned().collect())
                .allocate_new_port()
                .build(),
        ),
        Some(_) => None,
        None => {
            let address = attempt.ahead.pop_front()?;
            Some(DialOpts::unknown_peer_id().address(address).allocate_new_port().build())
        }
    }
}

/// Whether `error` ends the dial, and as what; none when other addresses are to be tried.
fn judge(attempt: &mut Attempt, swarm: &Swarm<Protocols>, error: DialError) -> Option<DialFailure> {
    match error {
        // The swarm strikes out the addresses that it listens on itself, and some were given.
        DialError::LocalPeerId { .. } | DialError::NoAddresses => Some(DialFailure::ToSelf),
        DialError::DialPeerConditionFalse(_) => {
            let connected = attempt.peer.is_some_and(|author| swarm.is_connected(&peer::peer_id(&author)));
            Some(if connected { DialFailure::AlreadyConnected } else { DialFailure::AlreadyDialing })
        }
        DialError::Aborted => Some(DialFailure::Unreachable(vec!["the dial was aborted".to_owned()])),
        DialError::WrongPeerId { obtained, address } => wrong_peer(attempt, &obtained, &address),
        DialError::Denied { cause } => Some(denied(attempt, &cause)),
        DialError::Transport(errors) => {
            for (address, error) in errors {
                attempt.failures.push(format!("{address}: {}", explain(&error)));
            }
            let more = attempt.peer.is_none() && !attempt.ahead.is_empty();
            (!more).then(|| unreachable(attempt))
        }
    }
}

/// Someone else answered at `address`: the other addresses may still be right.
fn wrong_peer(attempt: &mut Attempt, obtained: &PeerId, address: &Multiaddr) -> Option<DialFailure> {
    let wrong = DialFailure::WrongPeer { found: peer::author_key(obtained) };
    attempt.failures.push(format!("{address}: {wrong}"));
    let answered = address::without_peer(address);
    let before = attempt.ahead.len();
    attempt.ahead.retain(|ahead| *ahead != answered);
    if attempt.ahead.is_empty() || attempt.ahead.len() == before {
        return Some(wrong);
    }
    attempt.wrong = Some(wrong);
    None
}

fn denied(attempt: &mut Attempt, cause: &ConnectionDenied) -> DialFailure {
    if let Some(NoPlace { peer }) = cause.downcast_ref::<NoPlace>() {
        attempt.peer = peer::author_key(peer);
        return DialFailure::AlreadyConnected;
    }
    if cause.downcast_ref::<Blocked>().is_some() {
        return DialFailure::Blocked;
    }
    match cause.downcast_ref::<Exceeded>() {
        Some(exceeded) => DialFailure::Limit(exceeded.to_string()),
        None => DialFailure::Unreachable(vec![explain(cause)]),
    }
}

/// That someone else answered tells more than that the remaining addresses did not.
fn unreachable(attempt: &mut Attempt) -> DialFailure {
    let failures = std::mem::take(&mut attempt.failures);
    attempt.wrong.take().unwrap_or(DialFailure::Unreachable(failures))
}
