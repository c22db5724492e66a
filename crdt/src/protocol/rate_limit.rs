//! Per-peer rate limits and penalty scores for protocol violations.
//!
//! Each peer's requests are rate limited, so that it cannot starve others. Penalty points accumulate per author and
//! decay over time. As the score rises, the response escalates from ignoring to disconnecting to blocking. A peer is
//! never penalised for running a newer version or for being behind. The number of tracked peers and authors is bounded.
//!
//! Admission, not this module, charges stored bytes to authors.

mod offence;

use std::collections::BTreeMap;
use std::time::Duration;

pub use offence::{Offence, Penalty};

use crate::base::bucket::Bucket;
pub use crate::base::bucket::Rate;
use crate::base::id::AuthorKey;
use crate::base::limits::PEERS_MEASURED_MAX;
use crate::base::time::Moment;

/// Rate limit on a peer's requests: enough to fetch [`BYTES_SERVED`] in 512 KiB responses, plus a margin.
pub const REQUESTS: Rate = Rate { per_second: 200, burst: 400 };
/// Rate limit on bytes served to a peer. A joining node can fetch a whole space at half the speed of a gigabit link.
pub const BYTES_SERVED: Rate = Rate { per_second: 64 * 1024 * 1024, burst: 256 * 1024 * 1024 };
/// Rate limit on a peer's join requests. Each costs four signature checks and a durable commit.
pub const JOINS: Rate = Rate { per_second: 1, burst: 10 };

/// Rate limit on the documents in a peer's confirmation requests, about one node's write rate. An empty request counts
/// as one document. It is separate from [`REQUESTS`] so that confirmed writes and anti-entropy do not delay each other.
pub const CONFIRMS: Rate = Rate { per_second: 5_000, burst: 10_000 };
/// Rate limit on bytes of history loaded from the store only to answer a peer's confirmation requests. Loading costs
/// much more than serving, and an honest peer asks about recent writes, which are in memory.
pub const HISTORY_READ: Rate = Rate { per_second: 4 * 1024 * 1024, burst: 32 * 1024 * 1024 };
/// Rate limit on unsolicited statements from a non-member. Each costs a check against the charter. A new member's join
/// and its causal past fit in the burst for any charter.
pub const STATEMENTS: Rate = Rate { per_second: 50, burst: 8_192 };

/// Rate limit on a neighbour's gossip that fails to decrypt with the topic key. Nodes never forward such gossip, so
/// apart from random corruption it originates at the neighbour. Payloads encrypted by a newer version do not count.
pub const UNDECRYPTABLE: Rate = Rate { per_second: 10, burst: 200 };
/// Rate of throttled requests above which a peer is considered to be flooding. An honest node waits for the retry
/// delay, except that its range comparisons, up to 64 at a time, may retry after 100 ms.
pub const REFUSALS: Rate = Rate { per_second: 1_000, burst: 4_000 };

/// A resource charged to a peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Usage {
    /// One request.
    Request,
    /// A confirmation request for this many documents.
    Confirm(u64),
    /// One request rejected by a rate limit.
    Refusal,
    /// One gossip payload that fails to decrypt.
    Unopened,
    /// Bytes sent to the peer.
    BytesServed(u64),
    /// Bytes of history loaded to answer a confirmation request.
    HistoryRead(u64),
    /// One join request.
    Join,
    /// Number of statements sent by a non-member.
    Statements(u64),
}

/// The peer has exceeded a rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("rate limit exceeded: try again after {} ms", retry_after.as_millis())]
pub struct RateLimited {
    /// Time until the request fits within the limit.
    pub retry_after: Duration,
}

/// The penalty score and violation counts of a peer or author.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PenaltyScore {
    /// Penalty points after decay, in thousandths.
    pub score: u64,
    /// Total protocol violations since the peer was first tracked.
    pub offences: u64,
    /// Total blocks since the peer was first tracked.
    pub blocks: u32,
}

#[derive(Debug, Clone)]
struct Account {
    requests: Bucket,
    confirms: Bucket,
    refusals: Bucket,
    unopened: Bucket,
    bytes_served: Bucket,
    history_read: Bucket,
    joins: Bucket,
    statements: Bucket,
    record: offence::Record,
    last_used: Moment,
}

/// Rate limiter and penalty tracker for peers and authors.
#[derive(Debug, Default)]
pub struct RateLimiter {
    accounts: BTreeMap<AuthorKey, Account>,
}

impl RateLimiter {
    /// Creates a rate limiter that tracks no peer yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Charges `usage` to `peer`.
    ///
    /// # Errors
    /// [`RateLimited`] if the rate limit is exceeded. Nothing is charged, and the caller should skip the work.
    pub fn charge(&mut self, now: Moment, peer: AuthorKey, usage: Usage) -> Result<(), RateLimited> {
        let account = self.account(now, peer);
        let taken = match usage {
            Usage::Request => account.requests.take(now, REQUESTS, 1),
            Usage::Confirm(documents) => account.confirms.take(now, CONFIRMS, documents.max(1)),
            Usage::Refusal => account.refusals.take(now, REFUSALS, 1),
            Usage::Unopened => account.unopened.take(now, UNDECRYPTABLE, 1),
            Usage::BytesServed(bytes) => account.bytes_served.take(now, BYTES_SERVED, bytes),
            Usage::HistoryRead(bytes) => account.history_read.take(now, HISTORY_READ, bytes),
            Usage::Join => account.joins.take(now, JOINS, 1),
            Usage::Statements(count) => account.statements.take(now, STATEMENTS, count),
        };
        taken.map_err(|retry_after| RateLimited { retry_after })
    }

    /// Records a protocol violation by `author` and returns the action to take.
    pub fn record_violation(&mut self, now: Moment, author: AuthorKey, offence: Offence) -> Penalty {
        self.account(now, author).record.add(now, offence)
    }

    /// Returns the penalty score and counts of `author`, if it is tracked.
    pub fn standing(&self, now: Moment, author: AuthorKey) -> Option<PenaltyScore> {
        self.accounts.get(&author).map(|account| account.record.standing(now))
    }

    /// Returns the tracked keys with at least one protocol violation, in key order.
    pub fn offenders(&self, now: Moment) -> impl Iterator<Item = (AuthorKey, PenaltyScore)> + '_ {
        let standings = self.accounts.iter().map(move |(a, account)| (*a, account.record.standing(now)));
        standings.filter(|(_, standing)| standing.offences > 0)
    }

    /// Number of tracked peers and authors.
    pub fn len(&self) -> usize {
        self.accounts.len()
    }

    /// Returns true if no peer or author is tracked.
    pub fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }

    /// Finds or creates an account. At capacity, evicts the account with the lowest score, then the least recently
    /// used, so that offenders are tracked longest.
    fn account(&mut self, now: Moment, peer: AuthorKey) -> &mut Account {
        if self.accounts.len() >= PEERS_MEASURED_MAX && !self.accounts.contains_key(&peer) {
            let eviction_rank = |account: &Account| (account.record.standing(now).score, account.last_used);
            let least = self.accounts.iter().min_by_key(|(_, account)| eviction_rank(account));
            if let Some(least) = least.map(|(peer, _)| *peer) {
                self.accounts.remove(&least);
            }
        }
        let account = self.accounts.entry(peer).or_insert_with(|| Account {
            requests: Bucket::full(now, REQUESTS),
            confirms: Bucket::full(now, CONFIRMS),
            refusals: Bucket::full(now, REFUSALS),
            unopened: Bucket::full(now, UNDECRYPTABLE),
            bytes_served: Bucket::full(now, BYTES_SERVED),
            history_read: Bucket::full(now, HISTORY_READ),
            joins: Bucket::full(now, JOINS),
            statements: Bucket::full(now, STATEMENTS),
            record: offence::Record::default(),
            last_used: now,
        });
        account.last_used = now;
        account
    }
}

#[cfg(test)]
mod tests;
