//! Tracks whether this node holds only a part of another node's transaction, by the XOR of each actor's
//! [shares](crate::history::chunk::Share).
//!
//! A part may never arrive: it was pruned, erased or lost with a disk. The sum that remains is then accepted, and counts
//! like zero. That happens at once while the node catches up with a prune that has no record of the actor's shares, or if
//! no other member remains. Otherwise the sum must be the same before and after a complete sync with the writer. If the
//! writer is no neighbour, it must be the same at two checks, with the writer in reach and a complete sync between them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minicbor::{Decode, Encode};

use crate::base::backoff::Backoff;
use crate::base::id::{Actor, AuthorKey, StatementId};
use crate::base::time::Moment;
use crate::replica::state::step::Step;
use crate::store::cache::{self, Cache};
use crate::store::incomplete::{Incomplete, Received};
use crate::store::tables::{SpaceIndex, walk_prefix};
use crate::store::{StoreError, StoreRead, Table};

/// Most actors with a sum other than zero. Beyond that, accepted sums are dropped, and then the oldest.
const SUMS_MAX: usize = 1_024;
/// Bounds on the interval between checks. It is short just after a catch-up, which may have ended inside a transaction.
const CHECK_INTERVAL: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(600)];

/// Interval between the syncs with the writers of incomplete transactions.
const ASKING: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(600));

#[derive(Encode, Decode)]
struct Sum {
    #[n(0)]
    value: u32,
    #[n(1)]
    accepted: u32,
    #[n(2)]
    author: AuthorKey,
    /// Its value at the last check, if the writer was in reach then.
    #[cbor(skip)]
    checked: Option<u32>,
    /// Its value when a sync with the writer was last requested, and that time.
    #[cbor(skip)]
    asked: Option<(u32, Moment)>,
}

/// It mirrors the stored rows.
pub(crate) struct Sums {
    space: SpaceIndex,
    sums: BTreeMap<Actor, Sum>,
    incomplete: Incomplete,
    /// The commit that changed `incomplete` last, with the row from before it.
    before: (u64, Incomplete),
    /// The last time at which this node found that it had missed history.
    missed_at: Option<Moment>,
    /// The pending erasures that were compared with this node's changes.
    erasures: BTreeSet<StatementId>,
    check_at: Option<Moment>,
    has_synced_since_check: bool,
    /// The time of the next sync with the writers, and the number of earlier ones.
    ask_at: Option<(Moment, u32)>,
}

impl Default for Sums {
    fn default() -> Self {
        Self::new(SpaceIndex(0))
    }
}

impl Sums {
    pub(crate) fn new(space: SpaceIndex) -> Self {
        Self {
            space,
            sums: BTreeMap::new(),
            incomplete: Incomplete::default(),
            before: Default::default(),
            missed_at: None,
            erasures: BTreeSet::new(),
            check_at: None,
            has_synced_since_check: false,
            ask_at: None,
        }
    }

    pub(crate) fn load(store: &dyn StoreRead, space: SpaceIndex) -> Result<Self, StoreError> {
        let mut loaded = Self { incomplete: Incomplete::read(store, space)?, ..Self::new(space) };
        let prefix = Cache::Sum.prefix(space);
        walk_prefix(store, Table::Meta, &prefix, |key, row| {
            let actor = key[prefix.len()..].try_into().ok().map(Actor);
            loaded.sums.extend(actor.zip(cache::open(key, row)));
            Ok(())
        })?;
        Ok(loaded)
    }

    /// Adds the XOR of the shares of changes whose least and greatest names are given.
    pub(crate) fn add(
        &mut self,
        step: &mut Step<'_>,
        (actor, author): (Actor, AuthorKey),
        [least, greatest]: [&str; 2],
        shares: u32,
        is_accepted: bool,
    ) {
        if self.sums.len() >= SUMS_MAX && !self.sums.contains_key(&actor) {
            let since = |actor: &&Actor| self.incomplete.actors.get(*actor).map(|received| received.since);
            let oldest = self.sums.keys().min_by_key(since).copied().unwrap_or(actor);
            self.sums.remove(&oldest);
            self.save(step, oldest, None);
        }
        let sum = self.sums.entry(actor).or_insert(Sum {
            value: 0,
            accepted: 0,
            author,
            checked: None,
            asked: None,
        });
        sum.value ^= shares;
        if is_accepted {
            sum.accepted = sum.value;
        }
        let received =
            (sum.value != 0 && sum.value != sum.accepted).then(|| match self.incomplete.actors.get(&actor) {
                Some(Received { since, first, last }) => Received {
                    since: *since,
                    first: least.min(first).to_owned(),
                    last: greatest.max(last).to_owned(),
                },
                None => Received { since: step.now.wall, first: least.to_owned(), last: greatest.to_owned() },
            });
        if sum.value == 0 {
            self.sums.remove(&actor);
        }
        self.save(step, actor, received);
    }

    /// Stores an actor's sum, and what has arrived of its incomplete transactions.
    fn save(&mut self, step: &mut Step<'_>, actor: Actor, received: Option<Received>) {
        let key = [Cache::Sum.prefix(self.space).as_slice(), &actor.0].concat();
        match self.sums.get(&actor) {
            Some(sum) => {
                let (key, row) = cache::seal(key, sum);
                step.transaction.put_bytes(Table::Meta, key, row);
            }
            None => step.transaction.remove(Table::Meta, key),
        }
        self.update(step, |incomplete| match received {
            Some(received) => drop(incomplete.actors.insert(actor, received)),
            None => drop(incomplete.actors.remove(&actor)),
        });
    }

    /// A transaction that arrives whole leaves the row's commit as it was, which keeps watches on their fast path.
    fn update(&mut self, step: &mut Step<'_>, change: impl FnOnce(&mut Incomplete)) {
        if self.before.0 != step.commit {
            self.before = (step.commit, self.incomplete.clone());
        }
        change(&mut self.incomplete);
        let before = &self.before.1;
        self.incomplete.commit =
            if before.actors == self.incomplete.actors { before.commit } else { step.commit };
        let (key, row) = cache::seal(Cache::Incomplete.prefix(self.space), &self.incomplete);
        step.transaction.put_bytes(Table::Meta, key, row);
    }

    fn accept(&mut self, step: &mut Step<'_>, actor: Actor) {
        self.sums.entry(actor).and_modify(|sum| sum.accepted = sum.value);
        self.save(step, actor, None);
    }

    pub(super) fn accept_all(&mut self, step: &mut Step<'_>) {
        for actor in Vec::from_iter(self.incomplete.actors.keys().copied()) {
            self.accept(step, actor);
        }
    }

    pub(crate) fn incomplete_actors(&self) -> impl Iterator<Item = Actor> {
        self.incomplete.actors.keys().copied()
    }

    /// Returns true from [`Self::forget`] until the next complete sync.
    pub(crate) fn is_forgetting(&self) -> bool {
        self.incomplete.is_forgetting
    }

    /// Accepts the sums of these actors, because history that this node lacked is gone.
    pub(crate) fn forget(&mut self, step: &mut Step<'_>, actors: Vec<Actor>) {
        self.missed_at = Some(step.now.monotonic);
        if !self.incomplete.is_forgetting {
            self.update(step, |incomplete| incomplete.is_forgetting = true);
        }
        actors.into_iter().for_each(|actor| self.accept(step, actor));
    }

    /// Returns true if a new one of the `pending` erasures of the old kind `is_missed`.
    pub(super) fn on_erasures(
        &mut self,
        pending: BTreeSet<StatementId>,
        is_missed: impl Fn(StatementId) -> bool,
    ) -> bool {
        let has_missed = pending.difference(&self.erasures).any(|erasure| is_missed(*erasure));
        self.erasures = pending;
        has_missed
    }

    /// Records that this node has everything that a member had when a sync `began`.
    pub(super) fn on_synced(&mut self, step: &mut Step<'_>, began: Moment) {
        self.has_synced_since_check = true;
        if self.incomplete.is_forgetting && self.missed_at.is_none_or(|missed| missed <= began) {
            self.missed_at = Some(step.now.monotonic);
            self.update(step, |incomplete| incomplete.is_forgetting = false);
        }
    }

    /// Records that this node has everything that `writer` had when a sync `began`. A writer has all parts or none.
    pub(super) fn on_writer_synced(&mut self, step: &mut Step<'_>, writer: AuthorKey, began: Moment) {
        for actor in Vec::from_iter(self.incomplete.actors.keys().copied()) {
            let sum = self.sums.get(&actor).filter(|sum| sum.author == writer);
            if sum.is_some_and(|sum| sum.asked.is_some_and(|(value, at)| value == sum.value && at <= began)) {
                self.accept(step, actor);
            }
        }
    }

    /// Returns the writers to sync with now.
    pub(super) fn take_writers(&mut self, now: Moment) -> BTreeSet<AuthorKey> {
        if self.incomplete.actors.is_empty() {
            self.ask_at = None;
            return BTreeSet::new();
        }
        let (due, asked) = self.ask_at.get_or_insert((now + ASKING.delay(0), 0));
        if now < *due {
            return BTreeSet::new();
        }
        *asked += 1;
        *due = now + ASKING.delay(*asked);
        let incomplete = self.sums.iter_mut().filter(|(actor, _)| self.incomplete.actors.contains_key(actor));
        let ask = |(_, sum): (_, &mut Sum)| {
            // A sync that is under way still counts.
            sum.asked = sum.asked.filter(|(value, _)| *value == sum.value).or(Some((sum.value, now)));
            sum.author
        };
        incomplete.map(ask).collect()
    }

    pub(super) fn wakeup(&self) -> Option<Moment> {
        self.check_at.into_iter().chain(self.ask_at.map(|(due, _)| due)).min()
    }

    /// Runs the check if it is due. `is_away` is true of a writer that may still bring the missing parts.
    pub(super) fn tick(&mut self, step: &mut Step<'_>, is_away: impl Fn(AuthorKey) -> bool) {
        let now = step.now.monotonic;
        if self.check_at.take_if(|due| *due <= now).is_some()
            && std::mem::take(&mut self.has_synced_since_check)
        {
            for actor in Vec::from_iter(self.incomplete.actors.keys().copied()) {
                let is_lost = self.sums.get_mut(&actor).is_none_or(|sum| {
                    let current = (!is_away(sum.author)).then_some(sum.value);
                    std::mem::replace(&mut sum.checked, current).is_some_and(|last| Some(last) == current)
                });
                if is_lost {
                    self.accept(step, actor);
                }
            }
        }
        if self.incomplete.actors.is_empty() {
            self.check_at = None;
        } else {
            let [least, most] = CHECK_INTERVAL;
            let interval = self.missed_at.map_or(most, |missed| now.since(missed).clamp(least, most));
            self.check_at.get_or_insert(now + interval);
        }
    }
}
