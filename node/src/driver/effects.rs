//! Executes the replica's outputs, such as replies, watch events and network commands.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use starling_crdt::base::address::Address;
use starling_crdt::base::id::{AuthorKey, DocumentName, SpaceId};
use starling_crdt::protocol::connect::DialTarget;
use starling_crdt::protocol::gossip::router::Priority;
use starling_crdt::replica::{Input, Load, LogEvent, MessageToken, Output, Reply, Verdict};

use super::Inbox;
use super::handle::NodeHandle;
use super::report::report;
use super::shared::Shared;
use crate::monitoring::metrics::{Metrics, Traffic};
use crate::network;
use crate::network::{Command, NetworkHandle};
use crate::process::runtime::BUILDING_STACK_BYTES;

/// Executes the core's outputs.
pub(crate) struct Outlet {
    pub(crate) network: NetworkHandle,
    pub(crate) shared: Shared,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) handle: NodeHandle,
}

impl Outlet {
    /// Releases a step's outputs. The shell's state is updated first. Replies and document changes go next, because
    /// local clients wait for them. The rest follow in order.
    ///
    /// If the store may hold unreported changes, watchers first get an empty batch, which makes them read the store.
    /// Otherwise they would see the later changes and skip the unreported ones.
    pub(crate) fn release(&self, outputs: Vec<Output>) {
        let mut replies = Vec::new();
        let mut changes = Vec::new();
        let mut others = Vec::new();
        let must_reread = outputs.iter().any(may_hide_changes);
        for output in outputs {
            match output {
                Output::Reply { ticket, reply } => replies.push((ticket, reply)),
                Output::Changed(change) => changes.push(change),
                output if output.updates_state() => self.release_one(output),
                output => others.push(output),
            }
        }
        if must_reread {
            self.shared.state().spaces_revision += 1;
        }
        if !changes.is_empty() {
            let now = Instant::now();
            self.shared.state().last_change_at.extend(changes.iter().map(|change| (change.space, now)));
        }
        if must_reread || replies.iter().any(|(_, reply)| matches!(reply, Ok(Reply::Repaired(_)))) {
            self.handle.values().clear();
        }
        self.inbox.reply(replies);
        if must_reread {
            self.handle.announce_changes(Vec::new());
        }
        if !changes.is_empty() {
            self.handle.announce_changes(changes);
        }
        others.into_iter().for_each(|output| self.release_one(output));
    }

    fn metrics(&self) -> &Metrics {
        self.handle.metrics()
    }

    fn release_one(&self, output: Output) {
        match output {
            Output::Reply { ticket, reply } => self.inbox.reply(vec![(ticket, reply)]),
            Output::Subscribe(topic) => self.send(Command::Subscribe { topic }),
            Output::Unsubscribe(topic) => self.send(Command::Unsubscribe { topic }),
            Output::Publish { topic, payload, routing, except } => {
                self.metrics().gossip_message(Traffic::Out);
                log_refusal(self.network.publish(routing, topic, payload, except));
            }
            Output::Verdict { token, verdict } => self.send_verdict(token, verdict),
            Output::SendRequest { peer, id, body } => {
                self.metrics().sync_bytes(Traffic::Out, body.len() as u64);
                if let Err(error) = self.network.send(Command::Request { peer, id, body }) {
                    let answer = Err(error.to_string());
                    self.inbox.push_unchecked(Input::Response { peer, id, answer });
                }
            }
            Output::SendResponse { peer, id, body } => {
                self.metrics().sync_bytes(Traffic::Out, body.len() as u64);
                self.send(Command::Respond { peer, id, body });
            }
            Output::Dial { target, peer, addresses } => self.dial(target, peer, &addresses),
            Output::Disconnect { peer, reason } => {
                tracing::info!(event = "disconnect", %peer, reason, "disconnecting peer");
                self.send(Command::Disconnect { peer });
            }
            Output::Block(peer) => self.send(Command::Block { peer }),
            Output::Unblock(peer) => self.send(Command::Unblock { peer }),
            Output::Changed(change) => self.handle.announce_changes(vec![change]),
            Output::Build { space, document } => self.build(space, document),
            Output::Members(members) => {
                self.shared.state().logged_states.retain(|host, _| members.binary_search(host).is_ok());
                self.network.set_members(&members);
            }
            Output::TopicMembers(members) => self.network.set_topic_members(members),
            // `is_here` is membership of this topic's space, and `is_anywhere` of any space on this node.
            Output::Member { topic, key, name, is_here, is_anywhere } => {
                if let Some(name) = name {
                    crate::monitoring::logging::remember_first_name(key, name);
                }
                if !is_anywhere {
                    self.shared.state().logged_states.remove(&key);
                }
                self.network.set_member(topic, key, is_here, is_anywhere);
            }
            Output::Entry { space, name, entry } => self.handle.entries().set(space, &name, entry),
            Output::SavedEntries(space, saved) => self.handle.entries().file().set(space, saved),
            Output::Synced(space) => self.handle.entries().on_synced(space),
            Output::Freshness(space, report) => self.handle.recovery().set_freshness(space, report),
            Output::Pruned(space, prune) => {
                self.handle.values().clear();
                tracing::info!(event = "pruned", %space, keeper = %prune.keeper, height = prune.height, "history pruned");
            }
            Output::Reach { peer, addresses } => {
                // The core retries if the queue is full.
                self.network.reach(peer, addresses.iter().map(ToString::to_string).collect()).ok();
            }
            Output::Urgent(token) => {
                self.shared
                    .state()
                    .messages
                    .entry(token.0)
                    .and_modify(|token| token.message.priority = Priority::Urgent);
            }
            // These leaves do not need the accepted message, so it is not forwarded to them.
            Output::Withhold(token, peers) => {
                self.shared
                    .state()
                    .messages
                    .entry(token.0)
                    .and_modify(|message| message.withheld_from = peers);
            }
            Output::SyncFailures { peer, count, .. } => {
                self.handle.link().diagnostics.set_sync_failures(peer, count, Instant::now());
            }
            Output::Reroute(peer) => {
                tracing::info!(event = "rerouting", %peer, "the connection carried no sync; trying other transports first");
                // The next stall repeats it if the queue is full.
                self.network.reroute(peer).ok();
            }
            // A doubt is a transition between alive and suspect. Only the other transitions are deduplicated.
            Output::MemberChanged { ref change, .. } if !change.is_suspicion() => {
                if self.shared.state().logged_states.insert(change.author, change.to) != Some(change.to) {
                    report(self.metrics(), &output);
                }
            }
            Output::Offence { .. }
            | Output::MemberChanged { .. }
            | Output::Count { .. }
            | Output::LogEvent(_) => {
                report(self.metrics(), &output);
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

/// Returns true if the store may have changed without a corresponding output.
///
/// A failed commit may still have become durable. That may show only when the replica reloads the store, at which point
/// it resubscribes to all topics. Leaving a space also changes the store in this way.
fn may_hide_changes(output: &Output) -> bool {
    matches!(
        output,
        Output::LogEvent(LogEvent::StoreFault { .. }) | Output::Subscribe(_) | Output::Unsubscribe(_)
    )
}
