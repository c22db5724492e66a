//! The adapter between the replica and the rest of the node.
//!
//! `Outlet` executes the replica's effects, such as replies, watch events and network commands. `Intake` translates
//! network events into the replica's inputs.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use starling_crdt::address::Address;
use starling_crdt::budget::Offence;
use starling_crdt::connect::{AddressSource, DialTarget};
use starling_crdt::id::{AuthorKey, DocumentName, SpaceId};
use starling_crdt::internal::lock;
use starling_crdt::internal::router::{Priority, Routing};
use starling_crdt::presence::State;
use starling_crdt::replica::{Action, Effect, Input, Load, MessageToken, Note, Reply, Verdict};

use super::report::report;
use super::screening::Unvalidated;
use super::{Inbox, Screening};
use crate::driver::handle::NodeHandle;
use crate::monitoring::metrics::{Metrics, Traffic};
use crate::network::{self, Command, DialFailure, Discovery, Event, FailedDial, Link, NetworkHandle};
use crate::process::runtime::BUILDING_STACK_BYTES;

/// Mappings between the core's and the network's identifiers, and other state used in both directions.
#[derive(Default)]
struct SharedState {
    /// The network's token for each gossip message that awaits a verdict, by the core's token.
    messages: BTreeMap<u64, network::MessageToken>,
    next_message: u64,
    /// The addresses of each dial in progress.
    dials: BTreeMap<DialTarget, Vec<String>>,
    listening: Vec<String>,
    relayed: Vec<String>,
    /// The time of the last document change in each space.
    last_change_at: BTreeMap<SpaceId, Instant>,
    /// Counts the steps that may have added or removed a space.
    spaces_revision: u64,
    /// The last state that was logged for each host, so that its failure is one line and not one for each space.
    logged_states: BTreeMap<AuthorKey, State>,
}

impl SharedState {
    /// Removes the pending dial that a result belongs to, and returns its target. The addresses alone do not identify
    /// the dial, because members behind NAT often have the same private address. A dial to a specific peer must also
    /// match `peer`.
    fn take_dial(&mut self, peer: Option<AuthorKey>, addresses: &[String]) -> Option<DialTarget> {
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
    fn state(&self) -> MutexGuard<'_, SharedState> {
        // Every update is a single insert or removal, so the state is consistent even if the lock is poisoned.
        lock(&self.0)
    }
}

/// Executes the core's effects.
pub(crate) struct Outlet {
    pub(crate) network: NetworkHandle,
    pub(crate) shared: Shared,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) handle: NodeHandle,
}

impl Outlet {
    /// Performs the actions of a step.
    pub(crate) fn perform(&self, actions: Vec<Action>) {
        let mut effects = Vec::with_capacity(actions.len());
        let mut heartbeats = Vec::new();
        let mut routings = BTreeMap::new();
        for action in actions {
            match action {
                Action::Members(members) => {
                    self.shared.state().logged_states.retain(|host, _| members.binary_search(host).is_ok());
                    self.network.set_members(&members);
                }
                Action::TopicMembers(members) => self.network.set_topic_members(members),
                // `is_here` is membership of this topic's space, and `is_anywhere` of any space on this node.
                Action::Member { topic, key, name, is_here, is_anywhere } => {
                    if let Some(name) = name {
                        crate::monitoring::logging::remember_first_name(key, name);
                    }
                    if !is_anywhere {
                        self.shared.state().logged_states.remove(&key);
                    }
                    self.network.set_member(topic, key, is_here, is_anywhere);
                }
                Action::Entry { space, name, entry } => self.handle.entries().set(space, &name, entry),
                Action::SavedEntries(space, saved) => self.handle.entries().file().set(space, saved),
                Action::Synced(space) => self.handle.entries().on_synced(space),
                Action::Freshness(space, report) => self.handle.recovery().set_freshness(space, report),
                Action::NextBase(ticket, base) => {
                    self.inbox.send(ticket, base, |caller| caller.next_base.take())
                }
                Action::WriteDetails(ticket, details) => {
                    self.inbox.send(ticket, details, |caller| caller.details.take())
                }
                Action::Charter(ticket, charter) => {
                    self.inbox.send(ticket, charter, |caller| caller.charter.take())
                }
                Action::Checked(ticket, result) => {
                    self.inbox.send(ticket, result, |caller| caller.checked.take())
                }
                Action::Recovery(space, report) => self.handle.recovery().set_report(space, report),
                Action::Retention(space, status) => self.handle.recovery().set_retention(space, *status),
                Action::Pruned(space, prune) => {
                    self.handle.values().clear();
                    tracing::info!(event = "pruned", %space, keeper = %prune.keeper, height = prune.height, "history pruned");
                }
                Action::Reach { peer, addresses } => {
                    // The core retries if the queue is full.
                    self.network.reach(peer, addresses.iter().map(ToString::to_string).collect()).ok();
                }
                Action::Publish { topic, payload, except, .. } => heartbeats.push((topic, payload, except)),
                Action::Route(payload, routing) => _ = routings.insert(payload, routing),
                Action::Urgent(token) => {
                    self.shared
                        .state()
                        .messages
                        .entry(token.0)
                        .and_modify(|token| token.message.priority = Priority::Urgent);
                }
                // These leaves do not need the accepted message, so it is not forwarded to them.
                Action::Withhold(token, peers) => {
                    self.shared
                        .state()
                        .messages
                        .entry(token.0)
                        .and_modify(|message| message.withheld_from = peers);
                }
                Action::SyncFailures { peer, count, .. } => {
                    self.handle.link().diagnostics.set_sync_failures(peer, count, Instant::now());
                }
                Action::Reroute(peer) => {
                    tracing::info!(event = "rerouting", %peer, "the connection carried no sync; trying other transports first");
                    // The next stall repeats it if the queue is full.
                    self.network.reroute(peer).ok();
                }
                action => {
                    if let Some(effect) = action.into_effect() {
                        effects.push(effect);
                    }
                }
            }
        }
        self.release(effects, &routings);
        // A heartbeat follows the changes that it reports.
        for (topic, payload, except) in heartbeats {
            self.metrics().gossip_message(Traffic::Out);
            log_refusal(self.network.publish(Routing::URGENT, topic, payload, except));
        }
    }

    /// Releases a step's effects. Replies and document changes go first, because local clients wait for them. The rest
    /// follow in order. `routings` has the payloads that are not bulk data on a tree.
    ///
    /// If the store may hold unreported changes, watchers first get an empty batch, which makes them read the store.
    /// Otherwise they would see the later changes and skip the unreported ones.
    pub(crate) fn release(&self, effects: Vec<Effect>, routings: &BTreeMap<Vec<u8>, Routing>) {
        let mut replies = Vec::new();
        let mut others = Vec::new();
        let mut changes = Vec::new();
        let must_reread = effects.iter().any(may_hide_changes);
        if must_reread {
            self.shared.state().spaces_revision += 1;
        }
        for effect in effects {
            match effect {
                Effect::Reply { ticket, reply } => replies.push((ticket, reply)),
                Effect::Changed(change) => changes.push(change),
                effect => others.push(effect),
            }
        }
        if !changes.is_empty() {
            let now = Instant::now();
            self.shared.state().last_change_at.extend(changes.iter().map(|change| (change.space, now)));
        }
        if must_reread || replies.iter().any(|(_, reply)| matches!(reply, Ok(Reply::Mended(_)))) {
            self.handle.values().clear();
        }
        self.inbox.reply(replies);
        if must_reread {
            self.handle.announce_changes(Vec::new());
        }
        if !changes.is_empty() {
            self.handle.announce_changes(changes);
        }
        others.into_iter().for_each(|effect| self.release_one(effect, routings));
    }

    fn metrics(&self) -> &Metrics {
        self.handle.metrics()
    }

    fn release_one(&self, effect: Effect, routings: &BTreeMap<Vec<u8>, Routing>) {
        match effect {
            Effect::Reply { ticket, reply } => self.inbox.reply(vec![(ticket, reply)]),
            Effect::Subscribe(topic) => self.send(Command::Subscribe { topic }),
            Effect::Unsubscribe(topic) => self.send(Command::Unsubscribe { topic }),
            Effect::Publish { topic, payload } => {
                self.metrics().gossip_message(Traffic::Out);
                let routing = routings.get(&payload).copied().unwrap_or(Routing::BULK);
                log_refusal(self.network.publish(routing, topic, payload, Vec::new()));
            }
            Effect::Verdict { token, verdict } => self.send_verdict(token, verdict),
            Effect::Ask { peer, id, body } => {
                self.metrics().exchange_bytes(Traffic::Out, body.len() as u64);
                if let Err(error) = self.network.send(Command::Request { peer, id, body }) {
                    let answer = Err(error.to_string());
                    self.inbox.push_unchecked(Input::Answered { peer, id, answer });
                }
            }
            Effect::Answer { peer, id, body } => {
                self.metrics().exchange_bytes(Traffic::Out, body.len() as u64);
                self.send(Command::Respond { peer, id, body });
            }
            Effect::Dial { target, peer, addresses } => self.dial(target, peer, &addresses),
            Effect::Disconnect { peer, reason } => {
                tracing::info!(event = "disconnect", %peer, reason, "disconnecting peer");
                self.send(Command::Disconnect { peer });
            }
            Effect::Block(peer) => self.send(Command::Block { peer }),
            Effect::Unblock(peer) => self.send(Command::Unblock { peer }),
            Effect::Changed(change) => self.handle.announce_changes(vec![change]),
            Effect::Build { space, document } => self.build(space, document),
            // A doubt is a transition between alive and suspect. Only the other transitions are deduplicated.
            Effect::MemberChanged { ref change, .. } if !change.is_doubt() => {
                if self.shared.state().logged_states.insert(change.author, change.to) != Some(change.to) {
                    report(self.metrics(), &effect);
                }
            }
            Effect::Offence { .. }
            | Effect::MemberChanged { .. }
            | Effect::Count { .. }
            | Effect::Note(_) => {
                report(self.metrics(), &effect);
            }
        }
    }

    fn send(&self, command: Command) {
        log_refusal(self.network.send(command));
    }

    fn send_verdict(&self, token: MessageToken, verdict: Verdict) {
        let Some(message) = self.shared.state().messages.remove(&token.0) else { return };
        let verdict = match verdict {
            Verdict::Accept => network::Verdict::Accept,
            Verdict::Ignore => network::Verdict::Ignore,
            Verdict::Reject => network::Verdict::Reject,
        };
        self.send(Command::Verdict { message, verdict });
    }

    /// Loads a document for the replica on a new thread, or inline if spawning fails.
    pub(super) fn load(&self, load: Load) {
        let reader = self.handle.reader().clone();
        let inbox = self.inbox.clone();
        let run = move || inbox.push_unchecked(load.run(reader.store()));
        if thread::Builder::new()
            .name("load".into())
            .stack_size(BUILDING_STACK_BYTES)
            .spawn(run.clone())
            .is_err()
        {
            run();
        }
    }

    /// Builds a document from its history on a new thread. The replica always receives `Input::Built`, even if the
    /// build fails.
    fn build(&self, space: SpaceId, document: DocumentName) {
        let reader = self.handle.reader().clone();
        let inbox = self.inbox.clone();
        let name = document.clone();
        let thread = thread::Builder::new().name("check".into()).stack_size(BUILDING_STACK_BYTES);
        let building = thread.spawn(move || {
            // Ignore read errors here. A client that reads the document will get them.
            let built =
                catch_unwind(AssertUnwindSafe(|| reader.recent(space, &name, |_, _| (), |()| true).ok()));
            // The only result needed is `poison`: the changes that the build rejected, for the replica to quarantine.
            let poison = built.ok().flatten().map(|((), poison)| poison).unwrap_or_default();
            inbox.push_unchecked(Input::Built { space, document: name, poison });
        });
        if building.is_err() {
            self.inbox.push_unchecked(Input::Built { space, document, poison: Vec::new() });
        }
    }

    fn dial(&self, target: DialTarget, peer: Option<AuthorKey>, addresses: &[Address]) {
        let addresses: Vec<String> = addresses.iter().map(|address| address.as_str().to_owned()).collect();
        self.shared.state().dials.insert(target.clone(), addresses.clone());
        if self.network.send(Command::Dial { peer, addresses }).is_err() {
            self.shared.state().dials.remove(&target);
            self.inbox.push_unchecked(Input::DialFailed { target });
        }
    }
}

/// Anti-entropy recovers lost gossip and responses, and the core reissues the other commands.
fn log_refusal(queued: Result<(), network::SendError>) {
    if let Err(error) = queued {
        tracing::warn!(event = "network_refused", %error, "cannot queue a network command");
    }
}

/// Returns true if the store may have changed without a corresponding effect.
///
/// A failed commit may still have become durable. That may show only when the replica reloads the store, at which point
/// it resubscribes to all topics. Leaving a space also changes the store in this way.
fn may_hide_changes(effect: &Effect) -> bool {
    matches!(effect, Effect::Note(Note::StoreFault { .. }) | Effect::Subscribe(_) | Effect::Unsubscribe(_))
}

/// Feeds network events to the replica.
pub(crate) struct Intake {
    pub(crate) shared: Shared,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) screening: Screening,
    pub(crate) metrics: Metrics,
    /// Addresses to announce instead of the listen addresses, if not empty.
    pub(crate) advertise: Vec<String>,
    pub(crate) link: Link,
    pub(crate) own: AuthorKey,
    pub(crate) peer_count: usize,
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
                self.metrics.exchange_bytes(Traffic::In, body.len() as u64);
            }
            _ => {}
        }
        self.screening.queue(Unvalidated { event, token: MessageToken(number) }).map_err(|raw| {
            self.shared.state().messages.remove(&number);
            Box::new(raw.event)
        })
    }

    /// Converts an event that needs no validation into an input. Returns `None` if the core does not need it.
    fn input(&mut self, event: &Event) -> Option<Input> {
        match event {
            Event::PeerUp { peer, address, inbound } => {
                self.peer_count += 1;
                self.metrics.peers_connected(self.peer_count);
                tracing::info!(event = "peer_up", %peer, address, inbound, "connected");
                let address = Address::new(address.clone()).ok()?;
                Some(Input::PeerUp { peer: *peer, address, inbound: *inbound })
            }
            Event::PeerDown { peer } => {
                self.peer_count = self.peer_count.saturating_sub(1);
                self.metrics.peers_connected(self.peer_count);
                tracing::info!(event = "peer_down", %peer, "disconnected");
                Some(Input::PeerDown { peer: *peer })
            }
            Event::Response { peer, id, result: Err(failure) } => {
                Some(Input::Answered { peer: *peer, id: *id, answer: Err(failure.to_string()) })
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
                    Discovery::Identify { .. } => AddressSource::Connection,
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
                self.metrics.doubled(*peer, address);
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
                self.inbox.push_unchecked(starling_crdt::replica::Event::GossipDropped(*peer));
                None
            }
            Event::Follows { .. }
            | Event::Unfollows { .. }
            | Event::Gossip { .. }
            | Event::Request { .. }
            | Event::Response { .. } => None,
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

impl Shared {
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

fn is_relayed(address: &str) -> bool {
    Address::new(address).is_ok_and(|address| address.is_relayed())
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("/ip4/127.") || address.starts_with("/ip6/::1/")
}

/// Converts addresses to the core's type, dropping oversized or malformed ones.
fn core_addresses(addresses: &[String]) -> Vec<Address> {
    addresses.iter().filter_map(|address| Address::new(address.clone()).ok()).collect()
}

#[cfg(test)]
mod tests {
    use starling_crdt::gossip::Screener;

    use super::*;

    fn intake(own: AuthorKey, metrics: &Metrics) -> Intake {
        let inbox = Arc::new(Inbox::default());
        let (screening, _threads) =
            Screening::start(&Screener::default(), &inbox, metrics).expect("the system gives threads");
        Intake {
            shared: Shared::default(),
            inbox,
            screening,
            metrics: metrics.clone(),
            advertise: Vec::new(),
            link: Link::default(),
            own,
            peer_count: 0,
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
