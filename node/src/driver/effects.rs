//! Executes the replica's effects, such as replies, watch events and network commands.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use starling_crdt::address::Address;
use starling_crdt::connect::DialTarget;
use starling_crdt::id::{AuthorKey, DocumentName, SpaceId};
use starling_crdt::internal::router::{Priority, Routing};
use starling_crdt::replica::{Action, Effect, Input, Load, MessageToken, Note, Reply, Verdict};

use super::Inbox;
use super::handle::NodeHandle;
use super::report::report;
use super::shared::Shared;
use crate::monitoring::metrics::{Metrics, Traffic};
use crate::network;
use crate::network::{Command, NetworkHandle};
use crate::process::runtime::BUILDING_STACK_BYTES;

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
