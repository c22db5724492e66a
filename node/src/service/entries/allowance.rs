//! Divides the node's limits on expiring entries among tokens.
//!
//! The replica limits the names and the put rate of the node as a whole, per space. One token may use a quarter of
//! each, and all tokens together three quarters. A name counts against the token that put it last, for as long as the
//! replica retains it. The counts are kept in memory, so they omit entries that peers return after a restart.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use starling_api::{Code, Problem};
use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::base::locks::lock;
use starling_crdt::base::time::Moment;
use starling_crdt::protocol::entry::{CLOCK_SKEW_MAX, NAMES_PER_AUTHOR_MAX, PUTS_PER_AUTHOR};

use crate::service::{ServiceError, token_store::Credential};

/// A part of the node's limits.
struct Share {
    holder: &'static str,
    quarters: u8,
}

const ONE_TOKEN: Share = Share { holder: "this token", quarters: 1 };
const ALL_TOKENS: Share = Share { holder: "all tokens together", quarters: 3 };

impl Share {
    /// Fails unless one more name fits.
    fn check_names(&self, names: usize) -> Result<(), ServiceError> {
        let max = NAMES_PER_AUTHOR_MAX * usize::from(self.quarters) / 4;
        if names < max {
            return Ok(());
        }
        let detail =
            format!("the limit of {max} expiring entries in the space is reached for {}", self.holder);
        let hint = "reuse names or put entries on other nodes; a name counts until 30 s after its TTL ends";
        Err(Problem::new(Code::LimitReached, detail).with_hint(hint).into())
    }

    /// Takes one put from a token bucket, which is represented by the time at which it is full again. Returns the new
    /// such time.
    fn take_put(&self, full_at: Option<Moment>, now: Moment) -> Result<Moment, ServiceError> {
        let per_second = PUTS_PER_AUTHOR.per_second * u64::from(self.quarters) / 4;
        let full_at = full_at.map_or(now, |at| at.max(now)) + Duration::from_micros(1_000_000 / per_second);
        if full_at.since(now) <= Duration::from_secs(PUTS_PER_AUTHOR.burst / PUTS_PER_AUTHOR.per_second) {
            return Ok(full_at);
        }
        let detail = format!("{} may put {per_second} expiring entries per second in the space", self.holder);
        Err(Problem::new(Code::Busy, detail).with_hint("refresh less often, with a longer TTL").into())
    }
}

/// A name that tokens have put.
struct Name {
    token: Arc<str>,
    retained_until: Moment,
    /// Number of puts that the replica has not refused.
    puts: u64,
}

/// The tokens' usage in one space.
#[derive(Default)]
struct Usage {
    names: BTreeMap<DocumentName, Name>,
    /// The put buckets that are not full, by token.
    buckets: BTreeMap<Arc<str>, Moment>,
    shared_bucket: Option<Moment>,
}

impl Usage {
    fn check_name(&mut self, token: &str, name: &DocumentName, now: Moment) -> Result<(), ServiceError> {
        if self.names.get(name).is_some_and(|known| *known.token == *token && known.retained_until > now) {
            return Ok(());
        }
        self.names.retain(|_, known| known.retained_until > now);
        ONE_TOKEN.check_names(self.names.values().filter(|known| *known.token == *token).count())?;
        ALL_TOKENS.check_names(self.names.len() - usize::from(self.names.contains_key(name)))
    }

    fn take_put(&mut self, token: &Arc<str>, now: Moment) -> Result<(), ServiceError> {
        self.buckets.retain(|_, full_at| *full_at > now);
        let own = ONE_TOKEN.take_put(self.buckets.get(token).copied(), now)?;
        self.shared_bucket = Some(ALL_TOKENS.take_put(self.shared_bucket, now)?);
        self.buckets.insert(token.clone(), own);
        Ok(())
    }
}

/// The tokens' usage of expiring entries, in all spaces.
#[derive(Default)]
pub(in crate::service) struct EntryAllowances(Mutex<BTreeMap<SpaceId, Usage>>);

impl EntryAllowances {
    fn spaces(&self) -> MutexGuard<'_, BTreeMap<SpaceId, Usage>> {
        lock(&self.0)
    }

    /// Charges a put to a token. Call it before the put, so that a caller who disconnects is charged too.
    pub(super) fn charge(
        &self,
        credential: &Credential,
        space: SpaceId,
        name: &DocumentName,
        ttl: Duration,
        now: Moment,
    ) -> Result<(), ServiceError> {
        let mut spaces = self.spaces();
        spaces.retain(|_, usage| usage.names.values().any(|known| known.retained_until > now));
        let usage = spaces.entry(space).or_default();
        let token = credential.hash.clone();
        usage.check_name(&token, name, now)?;
        usage.take_put(&token, now)?;
        // A removal or a shorter TTL does not shorten the replica's retention.
        let (until, puts) =
            usage.names.get(name).map_or((now, 0), |known| (known.retained_until, known.puts));
        let retained_until = until.max(now + ttl + CLOCK_SKEW_MAX);
        usage.names.insert(name.clone(), Name { token, retained_until, puts: puts + 1 });
        Ok(())
    }

    /// Records that the replica refused a charged put. Frees the name if it has no other put.
    pub(super) fn refund(&self, space: SpaceId, name: &DocumentName) {
        let mut spaces = self.spaces();
        let Some(usage) = spaces.get_mut(&space) else { return };
        match usage.names.get_mut(name) {
            Some(known) if known.puts > 1 => known.puts -= 1,
            _ => drop(usage.names.remove(name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use starling_api::{space::Role, token::Token};

    use super::*;

    const SPACE: SpaceId = SpaceId([1; 32]);

    /// Puts an entry with a TTL in seconds, at a time in seconds.
    fn put(all: &EntryAllowances, token: &str, name: &str, ttl: u64, at: u64) -> Result<(), Code> {
        let token = Credential::new(token.to_owned(), Token::new(token.to_owned(), Role::Writer));
        let name = name.parse().expect("a name");
        let ttl = Duration::from_secs(ttl);
        all.charge(&token.expect("valid"), SPACE, &name, ttl, Moment(at * 1_000_000))
            .map_err(|error| error.code())
    }

    /// Puts new names until one is refused, and returns their number.
    fn fill(all: &EntryAllowances, token: &str) -> usize {
        (0..).take_while(|number| put(all, token, &format!("{token}/{number}"), 60, 0).is_ok()).count()
    }

    #[test]
    fn a_token_gets_a_quarter_of_the_names_and_all_tokens_three_quarters() {
        let all = EntryAllowances::default();
        assert_eq!(["a", "b", "c", "d"].map(|token| fill(&all, token)), [500, 500, 500, 0]);
        assert_eq!(put(&all, "a", "a/0", 60, 0), Ok(()), "a refresh needs no new name");
        assert_eq!(put(&all, "d", "a/0", 60, 0), Ok(()), "another token takes the name over");
        assert_eq!(put(&all, "b", "a/1", 60, 0), Err(Code::LimitReached));
    }

    #[test]
    fn a_name_counts_until_its_retention_ends_unless_the_put_was_refused() {
        let all = EntryAllowances::default();
        fill(&all, "a");
        all.refund(SPACE, &"a/0".parse().expect("a name"));
        assert_eq!(put(&all, "a", "instead", 60, 0), Ok(()));
        assert_eq!(put(&all, "a", "a/1", 0, 1), Ok(()));
        assert_eq!(put(&all, "a", "new", 60, 89), Err(Code::LimitReached));
        assert_eq!(put(&all, "a", "new", 60, 90), Ok(()));
    }

    #[test]
    fn a_token_gets_a_quarter_of_the_put_rate_and_all_tokens_three_quarters() {
        let all = EntryAllowances::default();
        let puts = |token, at| (0..).take_while(|_| put(&all, token, token, 60, at).is_ok()).count();
        assert_eq!(["a", "b", "c", "d"].map(|token| puts(token, 0)), [1_000, 1_000, 1_000, 0]);
        assert_eq!(puts("a", 1), 125);
    }
}
