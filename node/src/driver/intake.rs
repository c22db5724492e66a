//! Translates network events into the replica's inputs.

use std::sync::Arc;
use std::time::Instant;

use starling_crdt::base::address::Address;
use starling_crdt::base::id::AuthorKey;
use starling_crdt::protocol::connect::{AddressSource, DialTarget};
use starling_crdt::protocol::rate_limit::Offence;
use starling_crdt::replica::{Input, MessageToken};

use super::shared::Shared;
use super::{Inbox, Validation};
use crate::driver::validation::Unvalidated;
use crate::monitoring::metrics::{Metrics, Traffic};
use crate::network;
use crate::network::{DialFailure, Discovery, Event, FailedDial, Link};

/// Feeds network events to the replica.
pub(crate) struct Intake {
    pub(crate) shared: Shared,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) validation: Validation,
    pub(crate) metrics: Metrics,
    /// Addresses to announce instead of the listen addresses, if not empty.
    pub(crate) advertise: Vec<String>,
    pub(crate) link: Link,
    pub(crate) own: AuthorKey,
}

impl Intake {
    /// Accepts an event, or returns it if the queue is full.
    pub(crate) fn take(&mut self, event: Event) -> Result<(), Box<Event>> {
        match &event {
            Event::Gossip { .. } | Event::Request { .. } | Event::Response { result: Ok(_), .. } => {
                self.queue_for_validation(event)
            }
            _ if !self.inbox.has_capacity() => Err(Box::new(event)),
            _ => {
                if let Some(input) = self.input(&event) {
                    self.inbox.push_unchecked(input);
                }
                Ok(())
            }
        }
    }

    /// Queues an event for decryption and validation.
    fn queue_for_validation(&self, event: Event) -> Result<(), Box<Event>> {
        let mut number = 0;
        match &event {
            Event::Gossip { message, .. } => {
                self.metrics.gossip_message(Traffic::In);
                let mut state = self.shared.state();
                state.next_message += 1;
                number = state.next_message;
                state.messages.insert(number, message.clone());
            }
            Event::Request { body, .. } | Event::Response { result: Ok(body), .. } => {
                self.metrics.sync_bytes(Traffic::In, body.len() as u64);
            }
            _ => {}
        }
        self.validation.queue(Unvalidated { event, token: MessageToken(number) }).map_err(|raw| {
            self.shared.state().messages.remove(&number);
            Box::new(raw.event)
        })
    }

    /// Converts an event that needs no validation into an input. Returns `None` if the core does not need it.
    fn input(&mut self, event: &Event) -> Option<Input> {
        match event {
            Event::PeerUp { peer, address, inbound } => {
                tracing::info!(event = "peer_up", %peer, address, inbound, "connected");
                let address = Address::new(address.clone()).ok()?;
                Some(Input::PeerUp { peer: *peer, address, inbound: *inbound })
            }
            Event::Identified { peer, version } => Some(Input::identified(*peer, version)),
            Event::PeerDown { peer } => {
                tracing::info!(event = "peer_down", %peer, "disconnected");
                Some(Input::PeerDown { peer: *peer })
            }
            Event::Response { peer, id, result: Err(failure) } => {
                Some(Input::Response { peer: *peer, id: *id, answer: Err(failure.to_string()) })
            }
            Event::Dialed { peer, addresses } => {
                self.link.diagnostics.forget_dials(addresses);
                let target = self.shared.state().take_dial(Some(*peer), addresses)?;
                Some(Input::Dialled { target, peer: *peer })
            }
            Event::DialFailed { peer, addresses, reason } => self.dial_failed(*peer, addresses, reason),
            Event::Discovered { peer, addresses, how } => {
                let source = match how {
                    Discovery::Mdns => AddressSource::LocalNetwork,
                    Discovery::Directory => AddressSource::Directory,
                    Discovery::Identify => AddressSource::Connection,
                };
                Some(Input::Discovered { peer: *peer, addresses: core_addresses(addresses), source })
            }
            Event::RoundTrip { peer, duration } => {
                self.metrics.ping_answered(*peer);
                Some(Input::RoundTrip { peer: *peer, time: *duration })
            }
            Event::Listening { address } if is_relayed(address) => {
                tracing::info!(
                    event = "relayed",
                    address,
                    "this node is behind NAT and reachable through a relay"
                );
                self.shared.state().relayed.push(address.clone());
                Some(self.announced())
            }
            Event::ListenEnded { address } if is_relayed(address) => {
                self.shared.state().relayed.retain(|held| held != address);
                Some(self.announced())
            }
            Event::Listening { address } => {
                tracing::info!(event = "listening", address, "listening");
                self.shared.state().listening.push(address.clone());
                Some(self.announced())
            }
            Event::ListenEnded { address } => {
                tracing::warn!(event = "listen_ended", address, "no longer listening");
                self.shared.state().listening.retain(|held| held != address);
                Some(self.announced())
            }
            Event::ListenFailed { address, reason } => {
                tracing::warn!(event = "listen_failed", address, reason, "cannot listen on address");
                None
            }
            Event::Offence { peer, offence } => match offence {
                network::Offence::OversizedFrame { .. } => Some(Input::Offence {
                    peer: *peer,
                    offence: Offence::OversizedFrame,
                    code: "oversized_frame",
                }),
                // Not a violation: the peer is not a Starling node, and is already disconnected.
                network::Offence::ForeignProtocol { protocol } => {
                    tracing::debug!(event = "foreign_protocol", %peer, protocol, "not a Starling node");
                    None
                }
            },
            // A second process is running with this peer's key.
            Event::Doubled { peer, address } => {
                self.metrics.duplicate_identity(*peer, address);
                None
            }
            // This peer closes every connection from this node immediately.
            Event::TurnedAway { peer } => {
                self.metrics.turned_away(*peer);
                None
            }
            Event::SlowPeer { peer, messages } => {
                tracing::debug!(event = "slow_peer", %peer, messages, "gossip to a slow peer was dropped");
                self.metrics.slow_peer(*peer);
                self.inbox.push_unchecked(starling_crdt::replica::Input::GossipDropped(*peer));
                None
            }
            Event::Gossip { .. } | Event::Request { .. } | Event::Response { .. } => None,
        }
    }

    /// Handles a failed dial, which may still reveal the identity of the node at the address.
    fn dial_failed(
        &self,
        peer: Option<AuthorKey>,
        addresses: &[String],
        reason: &DialFailure,
    ) -> Option<Input> {
        let target = self.shared.state().take_dial(peer, addresses)?;
        tracing::debug!(event = "dial_failed", peer = peer.map(tracing::field::display), ?addresses, %reason, "dial failed");
        if let DialFailure::WrongPeer { found: Some(peer) } = *reason {
            // The host was replaced or rotated its key, and may be unable to dial this node.
            let addresses = core_addresses(addresses);
            let source = AddressSource::Dialled;
            self.inbox.push_unchecked(Input::Discovered { peer, addresses, source });
        }
        let found = match (reason, &target) {
            (DialFailure::AlreadyConnected, _) => peer,
            // Only a seed can be this node. A peer's address that leads here is just stale.
            (DialFailure::ToSelf, DialTarget::Seed(_)) => Some(self.own),
            _ => None,
        };
        let is_seed = matches!(target, DialTarget::Seed(_));
        let is_allowed = |text: &String| {
            let all = network::address::parse(text).unwrap_or_default();
            all.iter().any(|found| self.link.egress.refusal(&found.address).is_none())
        };
        match reason {
            _ if found.is_some() => self.link.diagnostics.forget_dials(addresses),
            DialFailure::Unreachable(_) | DialFailure::WrongPeer { .. } => {
                let reason = reason.to_string();
                let is_allowed = addresses.iter().any(is_allowed);
                let addresses = addresses.to_vec();
                self.link.diagnostics.dial_failed(FailedDial {
                    addresses,
                    is_seed,
                    is_allowed,
                    reason,
                    at: Instant::now(),
                });
            }
            _ => {}
        }
        Some(match found {
            Some(peer) => Input::Dialled { target, peer },
            None => Input::DialFailed { target },
        })
    }

    fn announced(&self) -> Input {
        let announced = match self.advertise.is_empty() {
            true => self.link.announced(&self.shared.listening()),
            false => self.advertise.clone(),
        };
        let announced = [self.shared.state().relayed.clone(), announced].concat();
        Input::Listening { addresses: core_addresses(&announced) }
    }
}

fn is_relayed(address: &str) -> bool {
    Address::new(address).is_ok_and(|address| address.is_relayed())
}

/// Converts addresses to the core's type, dropping oversized or malformed ones.
fn core_addresses(addresses: &[String]) -> Vec<Address> {
    addresses.iter().filter_map(|address| Address::new(address.clone()).ok()).collect()
}

#[cfg(test)]
mod tests {
    use starling_crdt::protocol::gossip::MessageValidator;

    use super::*;
    use crate::driver::shared::SharedState;

    fn intake(own: AuthorKey, metrics: &Metrics) -> Intake {
        let inbox = Arc::new(Inbox::default());
        let (validation, _threads) = Validation::start(&MessageValidator::default(), &inbox, metrics)
            .expect("the system gives threads");
        Intake {
            shared: Shared::default(),
            inbox,
            validation,
            metrics: metrics.clone(),
            advertise: Vec::new(),
            link: Link::default(),
            own,
        }
    }

    #[test]
    fn a_failed_dial_reports_the_peer_behind_a_seed() {
        let own = AuthorKey([1; 32]);
        let peer = AuthorKey([2; 32]);
        let mut intake = intake(own, &Metrics::new());
        let seed = DialTarget::Seed(Address::new("fleet:1").expect("an address"));
        let rows = [
            (seed.clone(), DialFailure::ToSelf, None, Some(own)),
            (DialTarget::Peer(peer), DialFailure::ToSelf, Some(peer), None),
            (seed.clone(), DialFailure::AlreadyConnected, Some(peer), Some(peer)),
            (seed, DialFailure::NoAddress, None, None),
        ];
        for (target, reason, peer, expected) in rows {
            let addresses = vec!["fleet:1".to_owned()];
            intake.shared.state().dials.insert(target, addresses.clone());
            let found = match intake.input(&Event::DialFailed { peer, addresses, reason }) {
                Some(Input::Dialled { peer, .. }) => Some(peer),
                Some(Input::DialFailed { .. }) => None,
                other => panic!("{other:?}"),
            };
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn dials_to_members_with_the_same_private_address_are_distinguished() {
        let mut state = SharedState::default();
        let addresses = vec!["192.168.1.10".to_owned()];
        let peers = [2, 1].map(|n| AuthorKey([n; 32]));
        state.dials.extend(peers.map(|peer| (DialTarget::Peer(peer), addresses.clone())));
        for peer in peers {
            assert_eq!(state.take_dial(Some(peer), &addresses), Some(DialTarget::Peer(peer)));
        }
    }

    #[test]
    fn a_peer_that_answers_a_ping_no_longer_turns_this_node_away() {
        let metrics = Metrics::new();
        let [own, peer, other] = [1, 2, 3].map(|n| AuthorKey([n; 32]));
        let mut intake = intake(own, &metrics);
        intake.input(&Event::TurnedAway { peer });
        for (peer, is_raised) in [(other, true), (peer, false)] {
            intake.input(&Event::RoundTrip { peer, duration: std::time::Duration::ZERO });
            assert_eq!(metrics.last_turned_away().is_some(), is_raised);
        }
    }

    #[test]
    fn a_peer_that_reads_too_slowly_is_remembered_for_a_warning() {
        let metrics = Metrics::new();
        let peer = AuthorKey([2; 32]);
        let mut intake = intake(AuthorKey([1; 32]), &metrics);
        assert_eq!(intake.take(Event::SlowPeer { peer, messages: 3 }), Ok(()));
        assert_eq!(metrics.last_slow_peer().map(|(_, slow)| slow), Some(peer));
    }
}
