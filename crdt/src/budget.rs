//! What a peer may use, and what misbehaviour costs it.
//!
//! Promises: what one peer asks for is bounded per second, so it cannot crowd out others; offences
//! add up per author and fade with time; the answer to them grows from ignoring to disconnecting to
//! blocking; a peer that is merely newer, or knows less than we do, is never scored. The number of
//! peers and authors remembered is bounded.
//!
//! Leaves out: charging of stored bytes to authors, which admission does.

mod offence;

use std::collections::BTreeMap;
use std::time::Duration;

pub use offence::{Offence, OffenceAction};

use crate::bucket::Bucket;
pub use crate::bucket::Rate;
use crate::id::AuthorKey;
use crate::limits::PEERS_MEASURED_MAX;
use crate::time::Moment;

/// Requests a peer may make: as many as it takes to fetch [`BYTES_SERVED`] in answers of half a MiB, and some.
pub const REQUESTS: Rate = Rate { per_second: 200, burst: 400 };
/// Bytes served to a peer: a joining node may fetch a whole space at the speed of a gigabit link's
/// half, without taking all of it.
pub const BYTES_SERVED: Rate = Rate { per_second: 64 * 1024 * 1024, burst: 256 * 1024 * 1024 };
/// Joins a peer may ask to be witnessed: each costs four signature checks and a durable commit.
pub const JOINS: Rate = Rate { per_second: 1, burst: 10 };

/// Documents of which a peer may ask whether they are held, a question about none counting as one. Apart from
/// [`REQUESTS`], so that many confirmed writes and repair do not hold each other up: about as many as one node
/// writes.
pub const CONFIRMS: Rate = Rate { per_second: 5_000, burst: 10_000 };
/// Bytes of documents whose history is read from the store only to tell a peer whether it holds a change. That costs
/// much more than serving them, and an honest peer asks about what was just written, which is at hand.
pub const HISTORY_READ: Rate = Rate { per_second: 4 * 1024 * 1024, burst: 32 * 1024 * 1024 };
/// Statements that who is no member may bring unasked: each costs a look at the charter. A new member brings its own
/// join and what that rests on, which fits in the burst, whatever a charter holds.
pub const STATEMENTS: Rate = Rate { per_second: 50, burst: 8_192 };

/// Gossip of a neighbour that does not open under its topic's key. Nobody passes such on, so beyond what chance damages it
/// is the neighbour's own. What a newer version sealed does not count.
pub const UNOPENED: Rate = Rate { per_second: 10, burst: 200 };
/// Requests refused to a peer for being over its share, before more of them count as a flood. An honest node
/// waits as long as it is told; only its comparisons, up to 64 at once, may ask again after a tenth of a second.
pub const REFUSALS: Rate = Rate { per_second: 1_000, burst: 4_000 };

/// What a peer uses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Usage {
    /// One request.
    Request,
    /// Whether so many documents are held.
    Confirm(u64),
    /// One request that was refused, because its share is used up.
    Refusal,
    /// One gossip payload that does not open.
    Unopened,
    /// This many bytes sent to it.
    BytesServed(u64),
    /// This many bytes of history read to tell whether a change is held.
    HistoryRead(u64),
    /// One join to witness.
    Join,
    /// This many statements brought by who is no member.
    Statements(u64),
}

/// The peer used up its share for now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("rate limit exceeded: try again after {} ms", retry_after.as_millis())]
pub struct OverBudget {
    /// When there will be room again.
    pub retry_after: Duration,
}

/// Standing of one peer and author.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// Points of offences that have not faded, in thousandths.
    pub score: u64,
    /// Offences ever seen, while remembered.
    pub offences: u64,
    /// Times blocked, while remembered.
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
    touched: Moment,
}

/// Measures what peers use and what authors did wrong.
#[derive(Debug, Default)]
pub struct Budget {
    accounts: BTreeMap<AuthorKey, Account>,
}

impl Budget {
    /// Nobody measured yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Charges `peer`.
    ///
    /// # Errors
    /// [`OverBudget`] when its share is used up: nothing is charged, and nothing should be done.
    pub fn charge(&mut self, now: Moment, peer: AuthorKey, usage: Usage) -> Result<(), OverBudget> {
        let account = self.account(now, peer);
        let taken = match usage {
            Usage::Request => account.requests.take(now, REQUESTS, 1),
            Usage::Confirm(documents) => account.confirms.take(now, CONFIRMS, documents.max(1)),
            Usage::Refusal => account.refusals.take(now, REFUSALS, 1),
            Usage::Unopened => account.unopened.take(now, UNOPENED, 1),
            Usage::BytesServed(bytes) => account.bytes_served.take(now, BYTES_SERVED, bytes),
            Usage::HistoryRead(bytes) => account.history_read.take(now, HISTORY_READ, bytes),
            Usage::Join => account.joins.take(now, JOINS, 1),
            Usage::Statements(count) => account.statements.take(now, STATEMENTS, count),
        };
        taken.map_err(|retry_after| OverBudget { retry_after })
    }

    /// Notes what `author` did wrong, and says what to do about it.
    pub fn offend(&mut self, now: Moment, author: AuthorKey, offence: Offence) -> OffenceAction {
        self.account(now, author).record.add(now, offence)
    }

    /// Standing of `author`, if remembered.
    pub fn standing(&self, now: Moment, author: AuthorKey) -> Option<Standing> {
        self.accounts.get(&author).map(|account| account.record.standing(now))
    }

    /// Everyone with offences remembered, ordered by key.
    pub fn offenders(&self, now: Moment) -> impl Iterator<Item = (AuthorKey, Standing)> + '_ {
        let standings = self.accounts.iter().map(move |(a, account)| (*a, account.record.standing(now)));
        standings.filter(|(_, standing)| standing.offences > 0)
    }

    /// Number of peers and authors remembered.
    pub fn len(&self) -> usize {
        self.accounts.len()
    }

    /// Whether nobody is remembered.
    pub fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }

    /// Finds or opens an account. At the bound the one with the lowest score, then the longest
    /// untouched is forgotten: an offender stays remembered longer than a stranger.
    fn account(&mut self, now: Moment, peer: AuthorKey) -> &mut Account {
        if self.accounts.len() >= PEERS_MEASURED_MAX && !self.accounts.contains_key(&peer) {
            let notable = |account: &Account| (account.record.standing(now).score, account.touched);
            let least = self.accounts.iter().min_by_key(|(_, account)| notable(account));
            if let Some(least) = least.map(|(peer, _)| *peer) {
                self.accounts.remove(&least);
            }
        }
        let account = self.accounts.entry(peer).or_insert_with(|| Account {
            requests: Bucket::full(now, REQUESTS),
            confirms: Bucket::full(now, CONFIRMS),
            refusals: Bucket::full(now, REFUSALS),
            unopened: Bucket::full(now, UNOPENED),
            bytes_served: Bucket::full(now, BYTES_SERVED),
            history_read: Bucket::full(now, HISTORY_READ),
            joins: Bucket::full(now, JOINS),
            statements: Bucket::full(now, STATEMENTS),
            record: offence::Record::default(),
            touched: now,
        });
        account.touched = now;
        account
    }
}

#[cfg(test)]
mod tests;
