//! Decides which neighbours get a gossip message in full, and which only its ID. The node and the simulator both run
//! it.
//!
//! This is Plumtree (Leitão, Pereira and Rodrigues, "Epidemic Broadcast Trees", 2007), with one tree for each publisher
//! and topic. Every link starts *eager* and carries full messages. A node that receives a duplicate *prunes* that link,
//! which is then *lazy* and carries batches of IDs. The eager links that remain are the fastest paths from the
//! publisher. A node that learns of a message only by its ID requests it, and *grafts* its links, so that they race
//! again.
//!
//! Only a receiver can make its links lazy, and it still gets every ID. So a peer that lies can delay a message, but
//! cannot keep it from a node that has an honest neighbour. Anti-entropy recovers whatever a limit here drops.

mod recent;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use minicbor::{Decode, Encode};

use crate::id::{AuthorKey, Topic};
use crate::time::Moment;
use recent::Recent;

/// Interval at which IDs, prunes and grafts are sent. Nodes' intervals are not aligned, so of two neighbours usually only
/// the first announces a message.
const BATCH_PERIOD: Duration = Duration::from_millis(250);
/// Time for an announced message to arrive by itself.
const REQUEST_DELAY: Duration = Duration::from_millis(100);
/// Time after which the other neighbours that announced a message are asked too. With the two above, it bounds the delay
/// from a dead link and a neighbour that does not answer.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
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
/// Most missing messages for each neighbour that announced them. Further IDs are ignored.
const MISSING_MAX: usize = 4_096;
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
}

impl Control {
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
    /// Number of its entries in [`Router::missing`].
    missing: usize,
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
    /// The sender of each message's first copy, unless that was flooded.
    seen: Recent<Option<AuthorKey>>,
    offers: Recent<Offer>,
    /// Announced messages, by the time at which to request them.
    missing: BTreeSet<(Moment, AuthorKey, MessageId)>,
    /// The time at which each first request times out.
    requested: Recent<Moment>,
    batches: BTreeMap<AuthorKey, Control>,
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
            missing: BTreeSet::new(),
            requested: Recent::new(OFFER_TIME, SEEN_MAX),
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
        if let Some(first) = self.seen.get(now, message.id) {
            if let (Some(first), Mode::Tree) = (*first, message.mode) {
                self.prune(now, from, first, message);
            }
            return false;
        }
        self.seen.insert(now, message.id, (message.mode != Mode::Flood).then_some(from), 1);
        if message.mode == Mode::Requested {
            self.graft(now, message.tree);
        }
        true
    }

    /// Prunes the link of a duplicate. The link to the publisher stays eager. So does any link while the faster one is
    /// pruned, or two messages that cross could leave none.
    fn prune(&mut self, now: Moment, slower: AuthorKey, faster: AuthorKey, message: &Message) {
        let tree = message.tree;
        let is_replaced =
            faster != slower && self.links.get(&faster).is_none_or(|link| !link.pruned.contains(&tree));
        if self.prunes && is_replaced && slower != self.own && tree != TreeId::of(slower, message.topic) {
            insert_tree(&mut self.links.entry(slower).or_default().pruned, tree);
            self.batch(now, slower).eager.insert(tree, false);
        }
    }

    fn graft(&mut self, now: Moment, tree: TreeId) {
        let pruned =
            self.links.iter_mut().filter_map(|(peer, link)| link.pruned.remove(&tree).then_some(*peer));
        for peer in Vec::from_iter(pruned) {
            self.batch(now, peer).eager.insert(tree, true);
        }
    }

    /// Sends or announces a message that this node has published or accepted.
    pub fn forward(&mut self, now: Moment, mut message: Message, recipients: &[AuthorKey]) {
        // Its tree has failed once, and each further request would add to the delay. The flood ends at the nodes that have it.
        if message.mode == Mode::Requested {
            message.mode = Mode::Flood;
        }
        let mut peers = Vec::new();
        for &peer in recipients {
            if message.mode == Mode::Flood {
                self.send_unannounced(now, peer, message.tree);
            } else if self.links.get(&peer).is_some_and(|link| link.lazy.contains(&message.tree)) {
                self.batch(now, peer).have.insert(message.id);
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
        for id in self.offers.oldest_first(&batch.have) {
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
        for id in &control.have {
            if let Some(batch) = self.batches.get_mut(&from) {
                batch.have.remove(id);
            }
            if self.seen.get(now, *id).is_none() && link.missing < MISSING_MAX {
                link.missing += usize::from(self.missing.insert((now + REQUEST_DELAY, from, *id)));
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
        self.missing.retain(|(_, announcer, _)| *announcer != peer);
    }

    /// The time at which [`Self::tick`] has work.
    #[must_use]
    pub fn next_tick(&self) -> Option<Moment> {
        self.batches_due.into_iter().chain(self.missing.first().map(|(due, ..)| *due)).min()
    }

    /// Sends the requests and batches that are due.
    pub fn tick(&mut self, now: Moment) {
        while let Some(&(due, peer, id)) = self.missing.first()
            && due <= now
        {
            self.missing.pop_first();
            let is_postponed = !self.has_seen(now, id)
                && self.request(now, peer, id).is_some_and(|later| self.missing.insert((later, peer, id)));
            self.links.entry(peer).and_modify(|link| link.missing -= usize::from(!is_postponed));
        }
        let are_due = self.batches_due.take_if(|due| *due <= now).is_some();
        for (peer, batch) in std::mem::take(&mut self.batches) {
            if !are_due && batch.want.is_empty() {
                self.batches.insert(peer, batch);
            } else if batch.items() > 0 {
                self.output.push((peer, Packet::Control(batch)));
            }
        }
    }

    /// Requests a message, or returns the time until which another neighbour may still answer.
    fn request(&mut self, now: Moment, peer: AuthorKey, id: MessageId) -> Option<Moment> {
        match self.requested.get(now, id) {
            Some(timeout) if now < *timeout => return Some(*timeout),
            Some(_) => {}
            None => self.requested.insert(now, id, now + REQUEST_TIMEOUT, 1),
        }
        self.batch(now, peer).want.insert(id);
        None
    }

    /// Takes the packets to send, in order.
    pub fn take_output(&mut self) -> Vec<(AuthorKey, Packet)> {
        std::mem::take(&mut self.output)
    }

    /// The next batch for a neighbour, with room for one more item.
    fn batch(&mut self, now: Moment, peer: AuthorKey) -> &mut Control {
        self.batches_due.get_or_insert(Moment((now.0 + 1).next_multiple_of(BATCH_PERIOD.as_micros() as u64)));
        let batch = self.batches.entry(peer).or_default();
        if batch.items() >= BATCH_ITEMS_MAX {
            self.output.push((peer, Packet::Control(std::mem::take(batch))));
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
