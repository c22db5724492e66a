//! Tracks each dial from its command to its single result event.
//!
//! A dial to a known peer tries all addresses at once. A dial to an unknown peer tries them in sequence, so that a node
//! reachable by both TCP and QUIC is not connected twice. After a stalled connection, the addresses of the peer's other
//! transports go before all others (see `transport_fallback`).

use std::collections::{BTreeMap, VecDeque};

use libp2p::allow_block_list::Blocked;
use libp2p::connection_limits::Exceeded;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionDenied, ConnectionId, DialError, Swarm};
use libp2p::{Multiaddr, PeerId};
use starling_crdt::base::id::AuthorKey;
use tokio::time::Instant;

use super::limiter::PeerLimitExceeded;
use super::listen::root_cause;
use super::transport_fallback::Fallbacks;
use crate::network::address::{self, AddressError, TransportKind};
use crate::network::behaviour::Protocols;
use crate::network::event::{DialFailure, Event};
use crate::network::limits::{DIAL_ADDRESSES_MAX, DIALS_MAX};
use crate::network::peer_id;
use crate::network::transport::egress::Egress;

/// Dials in progress, by connection ID.
pub(crate) struct Dials {
    attempts: BTreeMap<ConnectionId, Attempt>,
    pub(crate) fallbacks: Fallbacks,
    egress: Egress,
}

#[derive(Default)]
struct Attempt {
    /// Set for a dial that emits no result event. It may use relays, and proceeds even if the peer is connected or
    /// being dialled.
    unreported: bool,
    peer: Option<AuthorKey>,
    requested_addresses: Vec<String>,
    /// Addresses still to try. For a known peer, all that have not answered with the wrong key.
    remaining: VecDeque<Multiaddr>,
    /// Addresses to try once those have failed.
    fallback: VecDeque<Multiaddr>,
    /// One reason per address that failed.
    failures: Vec<String>,
    /// The failure to report if a different peer answered.
    wrong_peer_failure: Option<DialFailure>,
}

impl Attempt {
    fn failed(self, reason: DialFailure) -> Option<Event> {
        if self.unreported {
            tracing::debug!(event = "dial_failed", peer = self.peer.map(tracing::field::display), addresses = ?self.requested_addresses, %reason, "a dial failed");
            return None;
        }
        Some(Event::DialFailed { peer: self.peer, addresses: self.requested_addresses, reason })
    }
}

impl Dials {
    pub(crate) fn new(egress: Egress) -> Self {
        Self { attempts: BTreeMap::new(), fallbacks: Fallbacks::default(), egress }
    }

    /// Makes the next dials to a peer avoid what may have stalled the last connection.
    pub(crate) fn reroute(&mut self, peer: AuthorKey) {
        self.fallbacks.on_stalled(peer, Instant::now());
        self.egress.use_small_segments();
    }

    /// Starts a dial. Returns the failure event if it fails immediately.
    pub(crate) fn begin(
        &mut self,
        swarm: &mut Swarm<Protocols>,
        peer: Option<AuthorKey>,
        requested_addresses: Vec<String>,
    ) -> Option<Event> {
        self.start(swarm, Attempt { peer, requested_addresses, ..Attempt::default() })
    }

    /// Starts a dial that emits no result event.
    pub(crate) fn begin_unreported(
        &mut self,
        swarm: &mut Swarm<Protocols>,
        peer: AuthorKey,
        requested_addresses: Vec<String>,
    ) {
        self.start(
            swarm,
            Attempt { peer: Some(peer), requested_addresses, unreported: true, ..Attempt::default() },
        );
    }

    /// The peers of unreported dials in progress.
    pub(crate) fn unreported(&self) -> impl Iterator<Item = AuthorKey> {
        self.attempts.values().filter(|attempt| attempt.unreported).filter_map(|attempt| attempt.peer)
    }

    fn start(&mut self, swarm: &mut Swarm<Protocols>, mut attempt: Attempt) -> Option<Event> {
        if self.attempts.len() >= DIALS_MAX {
            return attempt.failed(DialFailure::TooMany);
        }
        if let Err(reason) = parse_addresses(&mut attempt) {
            return attempt.failed(reason);
        }
        if attempt.peer.is_some() && attempt.peer == peer_id::author_key(swarm.local_peer_id()) {
            return attempt.failed(DialFailure::ToSelf);
        }
        let refusal = |address: &Multiaddr| {
            self.egress.refusal_of(TransportKind::of(address)).filter(|_| !address::is_relayed(address))
        };
        let mut first = self.fallbacks.first(attempt.peer, attempt.remaining.iter(), Instant::now());
        first.retain(|address| refusal(address).is_none());
        // An address that may not be dialled is worth a mention only if there is no other.
        if attempt.remaining.iter().any(|address| refusal(address).is_none()) {
            attempt.remaining.retain(|address| refusal(address).is_none());
        }
        if !attempt.unreported && !first.is_empty() {
            attempt.remaining.retain(|address| !first.contains(address));
            attempt.fallback = std::mem::replace(&mut attempt.remaining, first.into());
        }
        self.advance(swarm, attempt)
    }

    /// Completes a successful dial. Returns the addresses from its command, unless it is unreported.
    pub(crate) fn succeeded(&mut self, connection: ConnectionId) -> Option<Vec<String>> {
        self.attempts
            .remove(&connection)
            .filter(|attempt| !attempt.unreported)
            .map(|attempt| attempt.requested_addresses)
    }

    /// Handles a connection error. Tries the next address if there is one, and otherwise returns the failure event.
    pub(crate) fn failed(
        &mut self,
        swarm: &mut Swarm<Protocols>,
        connection: ConnectionId,
        error: DialError,
    ) -> Option<Event> {
        let mut attempt = self.attempts.remove(&connection)?;
        match classify_error(&mut attempt, swarm, error) {
            Some(reason) => attempt.failed(reason),
            None => self.advance(swarm, attempt),
        }
    }

    /// Fails all dials in progress, at shutdown.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = Event> + use<> {
        let attempts = std::mem::take(&mut self.attempts);
        attempts.into_values().filter_map(|attempt| attempt.failed(DialFailure::Stopping))
    }

    fn advance(&mut self, swarm: &mut Swarm<Protocols>, mut attempt: Attempt) -> Option<Event> {
        loop {
            let Some(options) = next_dial_options(&mut attempt) else {
                return attempt.failed(DialFailure::NoAddress);
            };
            let connection = options.connection_id();
            swarm.behaviour_mut().limiter.permit(connection);
            let Err(error) = swarm.dial(options) else {
                self.attempts.insert(connection, attempt);
                return None;
            };
            if let Some(reason) = classify_error(&mut attempt, swarm, error) {
                return attempt.failed(reason);
            }
        }
    }
}

/// Parses a dial's addresses and determines the expected peer.
fn parse_addresses(attempt: &mut Attempt) -> Result<(), DialFailure> {
    let mut bad: Option<AddressError> = None;
    for text in attempt.requested_addresses.iter().take(DIAL_ADDRESSES_MAX) {
        if let Some(circuit) = address::parse_relayed(text).filter(|_| attempt.unreported) {
            attempt.remaining.push_back(circuit);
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
                    attempt.remaining.push_back(target.address);
                }
            }
            Err(error) => {
                attempt.failures.push(error.to_string());
                bad = bad.or(Some(error));
            }
        }
    }
    match bad {
        Some(error) if attempt.remaining.is_empty() => Err(DialFailure::BadAddress(error)),
        _ => Ok(()),
    }
}

/// The options for the next connection attempt.
///
/// Each attempt uses a new local port. With the listening port, two nodes that dial each other simultaneously would
/// share one TCP connection with two dialers. A peer that just went away also could not be redialled until the old
/// connection timed out.
fn next_dial_options(attempt: &mut Attempt) -> Option<DialOpts> {
    match attempt.peer {
        Some(author) if !attempt.remaining.is_empty() => Some(
            DialOpts::peer_id(peer_id::peer_id(&author))
                .condition(if attempt.unreported {
                    PeerCondition::Always
                } else {
                    PeerCondition::DisconnectedAndNotDialing
                })
                .addresses(attempt.remaining.iter().cloned().collect())
                .allocate_new_port()
                .build(),
        ),
        Some(_) => None,
        None => {
            let address = attempt.remaining.pop_front()?;
            Some(DialOpts::unknown_peer_id().address(address).allocate_new_port().build())
        }
    }
}

/// Classifies `error`. Returns the dial's final failure, or `None` if other addresses should be tried.
fn classify_error(attempt: &mut Attempt, swarm: &Swarm<Protocols>, error: DialError) -> Option<DialFailure> {
    match error {
        // The swarm removes its own listen addresses, so `NoAddresses` means that all given addresses were local.
        DialError::LocalPeerId { .. } | DialError::NoAddresses => Some(DialFailure::ToSelf),
        DialError::DialPeerConditionFalse(_) => {
            let connected = attempt.peer.is_some_and(|author| swarm.is_connected(&peer_id::peer_id(&author)));
            Some(if connected { DialFailure::AlreadyConnected } else { DialFailure::AlreadyDialing })
        }
        DialError::Aborted => Some(DialFailure::Unreachable(vec!["the dial was aborted".to_owned()])),
        DialError::WrongPeerId { obtained, address } => wrong_peer(attempt, &obtained, &address),
        DialError::Denied { cause } => Some(classify_denial(attempt, &cause)),
        DialError::Transport(errors) => {
            for (address, error) in errors {
                attempt.failures.push(format!("{address}: {}", root_cause(&error)));
            }
            if attempt.peer.is_some() || attempt.remaining.is_empty() {
                attempt.remaining = std::mem::take(&mut attempt.fallback);
            }
            attempt.remaining.is_empty().then(|| final_failure(attempt))
        }
    }
}

/// Handles a different peer answering at `address`. The other addresses may still be correct.
fn wrong_peer(attempt: &mut Attempt, obtained: &PeerId, address: &Multiaddr) -> Option<DialFailure> {
    let wrong_peer_failure = DialFailure::WrongPeer { found: peer_id::author_key(obtained) };
    attempt.failures.push(format!("{address}: {wrong_peer_failure}"));
    let answered = address::without_peer(address);
    let before = attempt.remaining.len();
    attempt.remaining.retain(|remaining| *remaining != answered);
    // Give up if no address is left. Also give up if none was removed, because a retry would repeat this attempt.
    if attempt.remaining.is_empty() || attempt.remaining.len() == before {
        attempt.remaining = std::mem::take(&mut attempt.fallback);
    }
    if attempt.remaining.is_empty() {
        return Some(wrong_peer_failure);
    }
    attempt.wrong_peer_failure = Some(wrong_peer_failure);
    None
}

fn classify_denial(attempt: &mut Attempt, cause: &ConnectionDenied) -> DialFailure {
    if let Some(PeerLimitExceeded { peer }) = cause.downcast_ref::<PeerLimitExceeded>() {
        attempt.peer = peer_id::author_key(peer);
        return DialFailure::AlreadyConnected;
    }
    if cause.downcast_ref::<Blocked>().is_some() {
        return DialFailure::Blocked;
    }
    match cause.downcast_ref::<Exceeded>() {
        Some(exceeded) => DialFailure::Limit(exceeded.to_string()),
        None => DialFailure::Unreachable(vec![root_cause(cause)]),
    }
}

/// The final failure. A wrong peer is more informative than unreachable addresses, so it takes priority.
fn final_failure(attempt: &mut Attempt) -> DialFailure {
    let failures = std::mem::take(&mut attempt.failures);
    attempt.wrong_peer_failure.take().unwrap_or(DialFailure::Unreachable(failures))
}
