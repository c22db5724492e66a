//! Anti-entropy for one space's expiring entries. It delivers what gossip missed.
//!
//! Entries are hashed into buckets, and a digest holds one hash per bucket. A node that holds entries sends each
//! neighbour its digest. Each side then sends its entries in the buckets that differ, a page at a time. A space without
//! entries causes no traffic and no wake-up.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::backoff::Backoff;
use crate::base::id::{AuthorKey, SpaceId};
use crate::base::time::{Moment, Now};
use crate::protocol::entry::{Digest, SlotKey, Table};
use crate::protocol::sync::{NOTICE_ITEMS_MAX, Request};
use crate::replica::state::space::Space;
use crate::replica::sync::notices::Outbox;

/// Initial interval between digests, which then doubles. It is short because a new neighbour may not know every
/// author's rights yet.
const PERIOD_MIN: Duration = Duration::from_millis(500);
/// Maximum interval between digests. It bounds how long an entry is missing after its gossip was lost.
const PERIOD_MAX: Duration = Duration::from_secs(30);
/// A page ends above this size, so that it does not delay other notices on a slow link.
const PAGE_BYTES: usize = 64 * 1024;

#[derive(Default)]
pub(super) struct SpaceEntries {
    /// Set while a neighbour may be due a reply or a page.
    is_asked: bool,
    pub(super) table: Table,
    neighbours: BTreeMap<AuthorKey, Neighbour>,
    /// The fingerprint of the charter that the table was last checked against.
    charter: [u8; 8],
}

struct Neighbour {
    digest_at: Moment,
    period: Duration,
    /// Set when the neighbour's digest differed and it expects ours in reply.
    wants_reply: bool,
    transfer: Option<Transfer>,
}

struct Transfer {
    difference: Digest,
    after: Option<SlotKey>,
}

impl SpaceEntries {
    pub(super) fn on_greeting(&mut self, now: Moment, peer: AuthorKey) {
        let new = Neighbour { digest_at: now, period: PERIOD_MIN, wants_reply: false, transfer: None };
        self.neighbours.entry(peer).or_insert(new);
    }

    pub(super) fn on_peer_down(&mut self, peer: AuthorKey) {
        self.neighbours.remove(&peer);
    }

    pub(super) fn on_digest(&mut self, peer: AuthorKey, theirs: &Digest, is_reply: bool) {
        let ours = self.table.digest();
        if let Some(neighbour) = self.neighbours.get_mut(&peer).filter(|_| ours != *theirs) {
            let difference = std::array::from_fn(|bucket| ours[bucket] ^ theirs[bucket]);
            neighbour.transfer.get_or_insert(Transfer { difference, after: None });
            neighbour.wants_reply |= !is_reply;
            self.is_asked = true;
        }
    }

    /// Sends the next digests early. A sync delivered an entry that gossip missed, so other neighbours probably lack it
    /// too.
    pub(super) fn spread(&mut self, now: Moment) {
        for neighbour in self.neighbours.values_mut() {
            neighbour.digest_at = neighbour.digest_at.min(now + PERIOD_MIN);
        }
    }

    /// Returns true if there is nothing to expire or to send.
    pub(super) fn is_idle(&self) -> bool {
        self.table.is_empty() && !self.is_asked
    }

    pub(super) fn tick(&mut self, now: Now, space: &Space, outbox: &mut Outbox) {
        let charter = &space.charter;
        if std::mem::replace(&mut self.charter, charter.fingerprint()) != self.charter {
            // The entries of a revoked author disappear at once, whatever their TTL.
            self.table.retain(|(name, author)| charter.may_write(*author, name));
        }
        self.table.tick(now);
        for (peer, neighbour) in &mut self.neighbours {
            let digest = neighbour.digest(now.monotonic, charter.space(), &self.table);
            // Build pages on demand, so that they use no memory in the queue and their remaining lifetimes are current.
            let page = (neighbour.transfer.is_some() && outbox.is_queue_empty(*peer))
                .then(|| neighbour.page(now.monotonic, charter.space(), &self.table));
            for notice in digest
                .into_iter()
                .chain(page.flatten())
                .filter(|_| charter.is_member(*peer) && !space.withholds_from(*peer))
            {
                outbox.push(*peer, notice);
            }
        }
        self.is_asked = self.neighbours.values().any(|neighbour| neighbour.transfer.is_some());
    }

    pub(super) fn next_wakeup(&self) -> Option<Moment> {
        let timer = self.table.next_wakeup()?;
        Some(self.neighbours.values().map(|neighbour| neighbour.digest_at).fold(timer, Moment::min))
    }
}

impl Neighbour {
    fn digest(&mut self, now: Moment, space: SpaceId, table: &Table) -> Option<Request> {
        let is_due = self.digest_at <= now && !table.is_empty();
        if is_due {
            self.digest_at = now + self.period;
            self.period = Backoff::new(PERIOD_MIN, PERIOD_MAX).after(self.period);
        }
        let is_reply = std::mem::take(&mut self.wants_reply);
        (is_due || is_reply).then(|| Request::EntryDigest {
            space,
            digest: Box::new(table.digest()),
            is_reply,
        })
    }

    fn page(&mut self, now: Moment, space: SpaceId, table: &Table) -> Option<Request> {
        let Transfer { difference, after } = self.transfer.take()?;
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (key, envelope, remaining_ms) in table.differing(now, &difference, after) {
            entries.push((envelope.clone(), remaining_ms));
            bytes += envelope.body.len();
            if entries.len() == NOTICE_ITEMS_MAX || bytes >= PAGE_BYTES {
                self.transfer = Some(Transfer { difference, after: Some(key.clone()) });
                break;
            }
        }
        (!entries.is_empty()).then_some(Request::Entries { space, entries })
    }
}
