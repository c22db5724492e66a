//! Decides which neighbours get a gossip message in full, and which only its ID. The node and the simulator both run
//! it.
//!
//! This is Plumtree (Leitão, Pereira and Rodrigues, "Epidemic Broadcast Trees", 2007), with one tree for each publisher
//! and topic. Every link starts eager and carries full messages. A node that receives a duplicate prunes that link, which is
//! then lazy and carries batches of IDs. The eager links that remain are the fastest paths from the publisher. A node that
//! learns of a message only by its ID requests it from one neighbour, which grafts that link: it is eager again.
//!
//! Only a receiver can make its links lazy, and it still gets every ID. So a peer that lies can delay a message, but
//! cannot keep it from a node that has an honest neighbour. Anti-entropy recovers whatever a limit here drops.

mod recent;
mod repair;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use minicbor::{Decode, Encode};

use crate::base::id::{AuthorKey, Topic};
use crate::base::time::Moment;
use recent::Recent;
pub use repair::LinkStats;
use repair::Repairs;

/// Interval at which IDs, prunes and grafts are sent. Nodes' intervals are not aligned, so of two neighbours usually only
/// the first announces a message.
const BATCH_PERIOD: Duration = Duration::from_millis(250);
/// Time for which a message is recognised as a duplicate.
pub const DUPLICATE_CACHE_TIME: Duration = Duration::from_secs(30);
/// Most IDs in the duplicate cache. Beyond it the oldest are dropped.
const SEEN_MAX: usize = 32_768;
/// Time for which an announced message can be requested.
const OFFER_TIME: Duration = Duration::from_secs(10);
/// Most bytes of those messages. Beyond it the oldest are dropped.
const OFFER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most items in each list of a batch. A full batch is sent early.
const BATCH_ITEMS_MAX: usize = 1_024;
/// Most pruned trees on each link and direction. Beyond it the link starts again as eager.
const TREES_MAX: usize = 8_192;

/// The start of the hash of a message's topic and payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct MessageId(#[n(0)] pub u64);

/// Names a publisher and a topic. It is not authenticated: two publishers with one ID only share a tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct TreeId(#[n(0)] pub u32);

impl TreeId {
    /// The tree of a publisher's messages on a topic.
    #[must_use]
    pub fn of(publisher: AuthorKey, topic: Topic) -> Self {
        Self(u32::from_be_bytes(std::array::from_fn(|at| publisher.0[at] ^ topic.0[at])))
    }
}

/// The reason why a message is sent in full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Mode {
    /// The link is eager.
    #[n(0)]
    Tree,
    /// The message goes over every link.
    #[n(1)]
    Flood,
    /// The receiver asked for it.
    #[n(2)]
    Requested,
}

/// A message's place in this node's send queues. Each node decides it from the content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Entries, heartbeats and statements, which overtake bulk data.
    Urgent,
    /// Changes, and the confirmation requests that must follow them.
    Bulk,
}

/// The way in which a node sends a message of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Routing {
    /// A flooded message never waits for the repair of a tree.
    pub mode: Mode,
    /// Its place in the send queues.
    pub priority: Priority,
}

impl Routing {
    /// For changes.
    pub const BULK: Self = Self { mode: Mode::Tree, priority: Priority::Bulk };
    /// For entries and heartbeats.
    pub const URGENT: Self = Self { mode: Mode::Tree, priority: Priority::Urgent };

    /// The same priority, over every link.
    #[must_use]
    pub const fn flooded(self) -> Self {
        Self { mode: Mode::Flood, ..self }
    }
}

/// A gossip payload on its way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Computed by each receiver.
    pub id: MessageId,
    /// The space's topic.
    pub topic: Topic,
    /// The publisher's tree.
    pub tree: TreeId,
    /// The reason for this copy.
    pub mode: Mode,
    /// The encrypted frame.
    pub payload: Arc<[u8]>,
    /// Not sent to neighbours.
    pub priority: Priority,
}

impl Message {
    fn is_published_by(&self, key: AuthorKey) -> bool {
        self.tree == TreeId::of(key, self.topic)
    }
}

/// A batch of everything other than messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Control {
    /// Messages that the sender has accepted.
    #[n(0)]
    pub have: BTreeSet<MessageId>,
    /// Messages that the sender asks for.
    #[n(1)]
    pub want: BTreeSet<MessageId>,
    /// Trees that the sender grafts (true) or prunes (false).
    #[n(2)]
    pub eager: BTreeMap<TreeId, bool>,
    /// The tree of each ID in `have`, in order. The last one stands for all further IDs.
    #[n(3)]
    pub trees: Option<Vec<TreeId>>,
}

/// A [`Control`] that is being collected.
#[derive(Default)]
struct Batch {
    have: BTreeMap<MessageId, TreeId>,
    want: BTreeSet<MessageId>,
    eager: BTreeMap<TreeId, bool>,
}

impl Batch {
    fn into_packet(self) -> Packet {
        let mut trees = Vec::from_iter(self.have.values().copied());
        while matches!(trees[..], [.., previous, last] if previous == last) {
            trees.pop();
        }
        let trees = (!trees.is_empty()).then_some(trees);
        Packet::Control(Control {
            have: self.have.into_keys().collect(),
            want: self.want,
            eager: self.eager,
            trees,
        })
    }

    /// The length of the longest list.
    fn items(&self) -> usize {
        self.have.len().max(self.want.len()).max(self.eager.len())
    }
}

/// Something to send to one neighbour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// A full message.
    Message(Message),
    /// IDs, requests, prunes and grafts.
    Control(Control),
}

#[derive(Default)]
struct Link {
    /// The trees that the neighbour has pruned.
    lazy: BTreeSet<TreeId>,
    /// The trees that this node has pruned.
    pruned: BTreeSet<TreeId>,
}

/// A message, and the neighbours that may still request it.
struct Offer {
    message: Message,
    peers: Vec<AuthorKey>,
}

/// One node's part in every tree.
pub struct Router {
    own: AuthorKey,
    prunes: bool,
    links: BTreeMap<AuthorKey, Link>,
    /// The sender and mode of each message's first copy.
    seen: Recent<(AuthorKey, Mode)>,
    offers: Recent<Offer>,
    repairs: Repairs,
    batches: BTreeMap<AuthorKey, Batch>,
    batches_due: Option<Moment>,
    output: Vec<(AuthorKey, Packet)>,
}

impl Router {
    /// The router of the node with this key.
    #[must_use]
    pub fn new(own: AuthorKey) -> Self {
        Self {
            own,
            prunes: true,
            links: BTreeMap::new(),
            seen: Recent::new(DUPLICATE_CACHE_TIME, SEEN_MAX),
            offers: Recent::new(OFFER_TIME, OFFER_BYTES_MAX),
            repairs: Repairs::default(),
            batches: BTreeMap::new(),
            batches_due: None,
            output: Vec::new(),
        }
    }

    /// The router of a leaf, which takes full messages from each of its hubs, and is therefore sent no IDs.
    #[must_use]
    pub fn leaf(own: AuthorKey) -> Self {
        Self { prunes: false, ..Self::new(own) }
    }

    /// Returns true if the message would be a duplicate.
    #[must_use]
    pub fn has_seen(&self, now: Moment, id: MessageId) -> bool {
        self.seen.get(now, id).is_some()
    }

    /// Records a message from a neighbour, or from this node. Returns false for a duplicate.
    pub fn receive(&mut self, now: Moment, from: AuthorKey, message: &Message) -> bool {
        if let Some(&(first, first_mode)) = self.seen.get(now, message.id) {
            match (first_mode, message.mode) {
                (Mode::Flood, _) | (_, Mode::Flood) => {}
                // The publisher's link was slow and not dead, so the request's graft is undone.
                (Mode::Requested, _) if message.is_published_by(from) => {
                    self.prune(now, first, from, message)
                }
                _ => self.prune(now, from, first, message),
            }
            return false;
        }
        self.seen.insert(now, message.id, (from, message.mode), 1);
        self.repairs.on_received(from, message);
        if message.mode == Mode::Requested {
            self.graft(now, from, message.tree);
        }
        true
    }

    /// Prunes the link of a duplicate. The link to the publisher stays eager. So does any link while the faster one is
    /// pruned, or two messages that cross could leave none.
    fn prune(&mut self, now: Moment, slower: AuthorKey, faster: AuthorKey, message: &Message) {
        let tree = message.tree;
        let is_replaced =
            faster != slower && self.links.get(&faster).is_none_or(|link| !link.pruned.contains(&tree));
        if self.prunes && is_replaced && slower != self.own && !message.is_published_by(slower) {
            insert_tree(&mut self.links.entry(slower).or_default().pruned, tree);
            self.batch(now, slower).eager.insert(tree, false);
        }
    }

    /// The request has made the link eager already. The graft supersedes a prune that has followed the request.
    fn graft(&mut self, now: Moment, peer: AuthorKey, tree: TreeId) {
        if self.links.get_mut(&peer).is_some_and(|link| link.pruned.remove(&tree)) {
            self.batch(now, peer).eager.insert(tree, true);
        }
    }

    /// Sends or announces a message that this node has published or accepted.
    pub fn forward(&mut self, now: Moment, mut message: Message, recipients: &[AuthorKey]) {
        if message.mode == Mode::Requested {
            message.mode = Mode::Tree;
        }
        let mut peers = Vec::new();
        for &peer in recipients {
            if message.mode == Mode::Flood {
                self.send_unannounced(now, peer, message.tree);
            } else if self.links.get(&peer).is_some_and(|link| link.lazy.contains(&message.tree)) {
                self.batch(now, peer).have.insert(message.id, message.tree);
                peers.push(peer);
                continue;
            }
            self.output.push((peer, Packet::Message(message.clone())));
        }
        if !peers.is_empty() {
            let bytes = 2 * size_of::<Offer>() + message.payload.len() + size_of_val(&peers[..]);
            self.offers.insert(now, message.id, Offer { message, peers }, bytes);
        }
    }

    /// Sends a tree's messages in full whose IDs still wait in a batch. Otherwise a flooded confirmation request would
    /// overtake the write that it asks about.
    fn send_unannounced(&mut self, now: Moment, peer: AuthorKey, tree: TreeId) {
        let Some(batch) = self.batches.get_mut(&peer) else { return };
        for id in self.offers.oldest_first(batch.have.keys()) {
            if let Some(offer) = self.offers.get(now, id).filter(|offer| offer.message.tree == tree) {
                batch.have.remove(&id);
                self.output
                    .push((peer, Packet::Message(Message { mode: Mode::Flood, ..offer.message.clone() })));
            }
        }
    }

    /// Handles a neighbour's batch.
    pub fn on_control(&mut self, now: Moment, from: AuthorKey, control: &Control) {
        let link = self.links.entry(from).or_default();
        for (tree, is_eager) in &control.eager {
            if *is_eager {
                link.lazy.remove(tree);
            } else {
                insert_tree(&mut link.lazy, *tree);
            }
        }
        let trees = control.trees.as_deref().unwrap_or_default();
        for (position, id) in control.have.iter().enumerate() {
            if let Some(batch) = self.batches.get_mut(&from) {
                batch.have.remove(id);
            }
            if self.seen.get(now, *id).is_none() {
                self.repairs.on_announced(now, from, *id, trees.get(position).or(trees.last()).copied());
            }
        }
        for id in self.offers.oldest_first(&control.want) {
            if let Some(Offer { message, peers }) = self.offers.get_mut(id)
                && let Some(position) = peers.iter().position(|peer| *peer == from)
            {
                peers.swap_remove(position);
                link.lazy.remove(&message.tree);
                self.output
                    .push((from, Packet::Message(Message { mode: Mode::Requested, ..message.clone() })));
            }
        }
    }

    /// Forgets a neighbour whose connection has closed.
    pub fn disconnected(&mut self, peer: AuthorKey) {
        self.links.remove(&peer);
        self.batches.remove(&peer);
        self.repairs.disconnected(peer);
    }

    /// The time at which [`Self::tick`] has work.
    #[must_use]
    pub fn next_tick(&self) -> Option<Moment> {
        self.batches_due.into_iter().chain(self.repairs.check_due()).min()
    }

    /// Sends the requests and batches that are due.
    pub fn tick(&mut self, now: Moment, stats: impl Fn(AuthorKey) -> LinkStats) {
        for (peer, id) in self.repairs.take_requests(now, &stats) {
            self.batch(now, peer).want.insert(id);
        }
        let are_due = self.batches_due.take_if(|due| *due <= now).is_some();
        for (peer, batch) in std::mem::take(&mut self.batches) {
            if !are_due && batch.want.is_empty() {
                self.batches.insert(peer, batch);
            } else if batch.items() > 0 {
                self.output.push((peer, batch.into_packet()));
            }
        }
    }

    /// Takes the packets to send, in order.
    pub fn take_output(&mut self) -> Vec<(AuthorKey, Packet)> {
        std::mem::take(&mut self.output)
    }

    /// The next batch for a neighbour, with room for one more item.
    fn batch(&mut self, now: Moment, peer: AuthorKey) -> &mut Batch {
        self.batches_due.get_or_insert(Moment((now.0 + 1).next_multiple_of(BATCH_PERIOD.as_micros() as u64)));
        let batch = self.batches.entry(peer).or_default();
        if batch.items() >= BATCH_ITEMS_MAX {
            self.output.push((peer, std::mem::take(batch).into_packet()));
        }
        batch
    }
}

fn insert_tree(trees: &mut BTreeSet<TreeId>, tree: TreeId) {
    if trees.len() >= TREES_MAX {
        trees.clear();
    }
    trees.insert(tree);
}
