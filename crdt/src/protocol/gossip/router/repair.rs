//! Decides when to request a message that is known only by its ID, and from which neighbour.
//!
//! An ID overtakes its message on a slow link as it does on a dead one, and a request would add to the slow link's load.
//! So a repair waits while bytes arrive from the neighbours that should send the message. It then asks one announcer at
//! a time, the nearest first. Anti-entropy delivers what is still missing when the announcers have dropped it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Message, MessageId, Mode, OFFER_TIME, TREES_MAX, TreeId};
use crate::base::id::AuthorKey;
use crate::base::time::Moment;

/// Interval at which missing messages are checked.
const CHECK_PERIOD: Duration = Duration::from_millis(50);
/// Time for an announced message to arrive by itself.
pub(super) const REQUEST_DELAY: Duration = Duration::from_millis(100);
/// Time without progress after which a link counts as dead. It is also the timeout of a first request, and doubles
/// with each further one.
const SILENCE_MAX: Duration = Duration::from_millis(300);
/// Round trips that are added to both, for the retransmission of a lost packet.
const ROUND_TRIPS: u32 = 4;
/// Bytes from a neighbour that count as progress. Pings and batches of IDs stay below it.
const PROGRESS_BYTES: u64 = 1_024;
/// Longest wait for a busy neighbour other than the publisher, which may lack the message too.
const RELAY_WAIT: Duration = Duration::from_millis(400);
/// Round trips that are added to that.
const RELAY_ROUND_TRIPS: u32 = 100;
/// Longest wait for any busy neighbour. Of the messages that have waited so long, one is requested in each such period.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(5);
/// Most missing messages for each neighbour that announced them. Further IDs are ignored.
pub(super) const MISSING_MAX: usize = 4_096;

/// The transport's measurements of the link to a neighbour.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkStats {
    /// All bytes received, including those of incomplete messages.
    pub received: u64,
    /// The shortest round trip, or zero if none was measured.
    pub round_trip: Duration,
}

#[derive(Default)]
struct Neighbour {
    /// Number of missing messages that it can still be asked for.
    announced: usize,
    /// The bytes that had arrived at the last progress.
    received: u64,
    progressed_at: Option<Moment>,
}

/// The neighbours that send a tree's messages in full.
#[derive(Clone, Copy, Default)]
struct Parents {
    publisher: Option<AuthorKey>,
    relay: Option<AuthorKey>,
}

struct Missing {
    since: Moment,
    /// Unknown if no announcement has named it.
    tree: Option<TreeId>,
    /// The neighbours that have not been asked, with the times of their announcements.
    announcers: Vec<(AuthorKey, Moment)>,
    last_request: Option<Request>,
}

#[derive(Clone, Copy)]
struct Request {
    peer: AuthorKey,
    at: Moment,
    timeout: Duration,
}

#[derive(Default)]
pub(super) struct Repairs {
    missing: BTreeMap<MessageId, Missing>,
    parents: BTreeMap<TreeId, Parents>,
    neighbours: BTreeMap<AuthorKey, Neighbour>,
    check_due: Option<Moment>,
    /// The last request that was sent although bytes still arrived.
    forced_at: Option<Moment>,
}

impl Repairs {
    /// Records the ID of a message that this node lacks.
    pub(super) fn on_announced(&mut self, now: Moment, from: AuthorKey, id: MessageId, tree: Option<TreeId>) {
        let neighbour = self.neighbours.entry(from).or_default();
        if neighbour.announced >= MISSING_MAX {
            return;
        }
        let new = || Missing { since: now, tree, announcers: Vec::new(), last_request: None };
        let missing = self.missing.entry(id).or_insert_with(new);
        missing.tree = missing.tree.or(tree);
        if missing.announcers.iter().all(|(peer, _)| *peer != from) {
            missing.announcers.push((from, now));
            neighbour.announced += 1;
        }
        self.check_due.get_or_insert(now + CHECK_PERIOD);
    }

    /// Records the first copy of a message.
    pub(super) fn on_received(&mut self, from: AuthorKey, message: &Message) {
        if let Some(missing) = self.missing.remove(&message.id) {
            missing.announcers.iter().for_each(|(peer, _)| self.release(*peer));
        }
        if message.mode == Mode::Flood {
            return;
        }
        if self.parents.len() >= TREES_MAX && !self.parents.contains_key(&message.tree) {
            self.parents.pop_first();
        }
        let parents = self.parents.entry(message.tree).or_default();
        if message.is_published_by(from) {
            *parents = Parents { publisher: Some(from), relay: None };
        } else {
            parents.relay = Some(from);
        }
    }

    pub(super) fn disconnected(&mut self, peer: AuthorKey) {
        self.neighbours.remove(&peer);
        for missing in self.missing.values_mut() {
            missing.announcers.retain(|(announcer, _)| *announcer != peer);
            missing.last_request.take_if(|request| request.peer == peer);
        }
        for parents in self.parents.values_mut() {
            parents.publisher.take_if(|publisher| *publisher == peer);
            parents.relay.take_if(|relay| *relay == peer);
        }
    }

    pub(super) fn check_due(&self) -> Option<Moment> {
        self.check_due
    }

    /// Returns the requests that are due.
    pub(super) fn take_requests(
        &mut self,
        now: Moment,
        stats: &impl Fn(AuthorKey) -> LinkStats,
    ) -> Vec<(AuthorKey, MessageId)> {
        let mut requests = Vec::new();
        if self.check_due.take_if(|due| *due <= now).is_none() {
            return requests;
        }
        let mut all = std::mem::take(&mut self.missing);
        all.retain(|id, missing| {
            if now.since(missing.since) >= OFFER_TIME {
                missing.announcers.iter().for_each(|(peer, _)| self.release(*peer));
                return false;
            }
            requests.extend(self.request(now, missing, stats).map(|peer| (peer, *id)));
            !missing.announcers.is_empty() || missing.awaits_answer(now)
        });
        self.missing = all;
        self.check_due = (!self.missing.is_empty()).then_some(now + CHECK_PERIOD);
        requests
    }

    /// Chooses the announcer to ask now, if any.
    fn request(
        &mut self,
        now: Moment,
        missing: &mut Missing,
        stats: &impl Fn(AuthorKey) -> LinkStats,
    ) -> Option<AuthorKey> {
        let is_arriving = self.may_be_arriving(now, missing, stats);
        let waits_since = missing.since.max(self.forced_at.unwrap_or(missing.since));
        if missing.awaits_answer(now) || (is_arriving && now.since(waits_since) < WAIT_MAX) {
            return None;
        }
        let announcers = missing.announcers.iter().map(|(peer, at)| (stats(*peer).round_trip, *at, *peer));
        let (round_trip, _, peer) = announcers.min()?;
        if now.since(missing.since) < REQUEST_DELAY + ROUND_TRIPS * round_trip {
            return None;
        }
        let doubled = missing.last_request.map_or(Duration::ZERO, |last| 2 * last.timeout);
        let timeout = doubled.max(SILENCE_MAX + ROUND_TRIPS * round_trip);
        missing.last_request = Some(Request { peer, at: now, timeout });
        missing.announcers.retain(|(announcer, _)| *announcer != peer);
        self.release(peer);
        if is_arriving {
            self.forced_at = Some(now);
        }
        Some(peer)
    }

    /// Returns true while a neighbour that should send the message makes progress.
    fn may_be_arriving(
        &mut self,
        now: Moment,
        missing: &Missing,
        stats: &impl Fn(AuthorKey) -> LinkStats,
    ) -> bool {
        let parents = missing.tree.and_then(|tree| self.parents.get(&tree)).copied().unwrap_or_default();
        let asked = missing.last_request.map(|request| (request.peer, request.at));
        let relays = parents.relay.map(|relay| (relay, missing.since)).into_iter().chain(asked);
        let relays = relays.filter(|(peer, since)| {
            now.since(*since) < RELAY_WAIT + RELAY_ROUND_TRIPS * stats(*peer).round_trip
        });
        let mut senders = relays.map(|(peer, _)| peer).chain(parents.publisher);
        senders.any(|peer| {
            self.neighbours.entry(peer).or_default().makes_progress(now, missing.since, stats(peer))
        })
    }

    fn release(&mut self, peer: AuthorKey) {
        self.neighbours.entry(peer).and_modify(|neighbour| neighbour.announced -= 1);
    }
}

impl Missing {
    fn awaits_answer(&self, now: Moment) -> bool {
        self.last_request.is_some_and(|request| now < request.at + request.timeout)
    }
}

impl Neighbour {
    /// A link that has been slow since `slow_since` may also pause for as long, because a full link drops packets.
    fn makes_progress(&mut self, now: Moment, slow_since: Moment, stats: LinkStats) -> bool {
        if stats.received.abs_diff(self.received) >= PROGRESS_BYTES {
            self.received = stats.received;
            self.progressed_at = Some(now);
        }
        let silence_max = SILENCE_MAX + ROUND_TRIPS * stats.round_trip;
        self.progressed_at.is_some_and(|at| now.since(at) < silence_max.max(at.since(slow_since)))
    }
}
