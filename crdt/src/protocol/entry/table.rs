//! The in-memory table of one space's expiring entries.
//!
//! Each (name, author) pair has one *slot*, which holds that author's latest version. A version is live until its
//! deadline. It then stays as a tombstone until its retention ends, so that an older version from another node cannot
//! bring the entry back. Readers see one live version per name.
//!
//! For anti-entropy, names are hashed into buckets. Neighbours compare one hash per bucket and send the versions in the
//! buckets that differ.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use sha2::{Digest as _, Sha256};

use super::{
    CLOCK_SKEW_MAX, Entry, NAMES_PER_AUTHOR_MAX, PUTS_PER_AUTHOR, Put, Saved, VALUE_BYTES_MAX, Version,
};
use crate::base::bucket::{Bucket, Rate};
use crate::base::id::{AuthorKey, DocumentName};
use crate::base::planted::is_planted;
use crate::base::time::{Moment, Now, WallTime};
use crate::protocol::sync::confirm::{Envelope, Signed};

const SKEW_MS: i64 = CLOCK_SKEW_MAX.as_millis() as i64;
/// Maximum size of a signed body: a value, a name and a margin for fields of newer versions.
const BODY_BYTES_MAX: usize = VALUE_BYTES_MAX + 1_024;
/// If the wall clock gains more than this on the monotonic clock between ticks, deadlines are capped again by the wall
/// clock. The monotonic clock stops while the host is suspended, so entries would otherwise outlive their TTL.
const CLOCK_STEP_MS: i64 = 1_000;
/// Factor by which the per-author limits are raised for versions from other nodes. An author within its limits can
/// appear to exceed them, because delayed puts arrive in bursts and clock skew keeps names longer.
const RECEIVER_SLACK: u64 = 2;
/// Number of hash buckets in a `Digest`.
const DIGEST_BUCKETS: usize = 32;

/// The anti-entropy summary of a table: for each bucket of names, the XOR of its versions' hashes.
pub(crate) type Digest = [u64; DIGEST_BUCKETS];

pub(crate) type SlotKey = (DocumentName, AuthorKey);

/// The path by which a version reached this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Local,
    Gossip,
    /// Synced from a neighbour, with its remaining lifetime there.
    Sync {
        remaining_ms: u32,
    },
}

/// The reason for rejecting a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rejection {
    Invalid,
    /// From the future, or expired, by more than the tolerated skew.
    Untimely,
    /// This or a later version is already present.
    Stale,
    TooManyNames,
    TooManyPuts,
}

struct Slot {
    version: Signed<Version>,
    /// Expiry time on this node; `None` once the version has expired.
    deadline: Option<Moment>,
    /// End of the retention, at which the slot is dropped.
    retain_until: Moment,
    /// True once the version has been gossiped through this node.
    gossiped: bool,
}

impl Slot {
    /// Time of the slot's next transition: its expiry, or else its removal.
    fn timer(&self) -> Moment {
        self.deadline.unwrap_or(self.retain_until)
    }

    fn hash(&self) -> u64 {
        let digest = self.version.digest();
        u64::from_be_bytes(std::array::from_fn(|at| digest[at]))
    }
}

/// One author's use of its quotas.
struct Usage {
    names: usize,
    /// Token bucket that limits the rate of puts.
    puts: Bucket,
}

/// The expiring entries of one space. The caller checks write rights, which also bounds the number of authors.
#[derive(Default)]
pub(crate) struct Table {
    slots: BTreeMap<SlotKey, Slot>,
    timers: BTreeSet<(Moment, SlotKey)>,
    usage: BTreeMap<AuthorKey, Usage>,
    digest: Digest,
    /// Names whose visible value may have changed.
    changed_names: BTreeSet<DocumentName>,
    /// Wall clock minus monotonic clock at the last tick.
    clock_offset_ms: i64,
}

impl Table {
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the visible entry for a name: among its live versions, the one whose value changed last.
    pub(crate) fn shown(&self, name: &DocumentName) -> Option<Entry> {
        let all = (name.clone(), AuthorKey([0; 32]))..=(name.clone(), AuthorKey([u8::MAX; 32]));
        let live = self.slots.range(all).filter_map(|(_, slot)| Some((&slot.version, slot.deadline?)));
        let (version, deadline) = live.max_by_key(|(version, _)| (version.modified, version.author()))?;
        let author = version.author();
        let value = version.value.clone();
        Some(Entry { author, value, modified: version.modified, ttl: version.ttl(), deadline })
    }

    /// Builds the author's next version of an entry.
    pub(crate) fn next_version(&self, now: WallTime, author: AuthorKey, put: Put) -> Version {
        let Put { name, value, ttl_ms } = put;
        let previous = self.slots.get(&(name.clone(), author));
        let mut next = Version { name, value, time: now, ttl_ms, modified: now, retain_ms: ttl_ms };
        if let Some(Slot { version, deadline, .. }) = previous.filter(|slot| !is_future(&slot.version, now)) {
            next.time = now.max(WallTime(version.time.0.saturating_add(1)));
            let is_refresh = deadline.is_some() && version.value == next.value;
            next.modified = if is_refresh { version.modified } else { next.time };
            // Retain the new version at least until the previous one's retention would have ended.
            let retention_left_ms = version.ms_ahead_of(next.time).saturating_add(version.retain_ms.into());
            next.retain_ms = ttl_ms.max(u32::try_from(retention_left_ms).unwrap_or(0));
        }
        next
    }

    /// Inserts a version. One that arrived by sync is accepted once more from gossip, so that it is forwarded.
    pub(crate) fn insert(
        &mut self,
        now: Now,
        version: Signed<Version>,
        source: Source,
    ) -> Result<(), Rejection> {
        if version.envelope().body.len() > BODY_BYTES_MAX || !version.is_valid() {
            return Err(Rejection::Invalid);
        }
        let retain_until = latest_expiry(now, &version, version.retain_ms);
        if retain_until <= now.monotonic || (source != Source::Local && is_future(&version, now.wall)) {
            return Err(Rejection::Untimely);
        }
        let key = (version.name.clone(), version.author());
        // After the clock was set back, a version from the future must not block its successors.
        if let Some(existing) =
            self.slots.get_mut(&key).filter(|existing| !is_future(&existing.version, now.wall))
            && (version.time, version.digest()) <= (existing.version.time, existing.version.digest())
        {
            let forward = source == Source::Gossip
                && !existing.gossiped
                && version.digest() == existing.version.digest();
            existing.gossiped |= forward;
            return if forward { Ok(()) } else { Err(Rejection::Stale) };
        }
        self.charge(now.monotonic, &key, source)?;
        let deadline = Some(deadline(now, &version, source)).filter(|at| *at > now.monotonic);
        let gossiped = !matches!(source, Source::Sync { .. });
        self.remove(&key);
        self.add(key, Slot { version, deadline, retain_until, gossiped });
        Ok(())
    }

    /// Checks the author's limit on names and charges one put to its rate limit.
    fn charge(&mut self, now: Moment, key: &SlotKey, source: Source) -> Result<(), Rejection> {
        let slack = if source == Source::Local { 1 } else { RECEIVER_SLACK };
        let rate =
            Rate { per_second: PUTS_PER_AUTHOR.per_second * slack, burst: PUTS_PER_AUTHOR.burst * slack };
        let usage =
            self.usage.entry(key.1).or_insert_with(|| Usage { names: 0, puts: Bucket::full(now, rate) });
        if usage.names >= NAMES_PER_AUTHOR_MAX * slack as usize && !self.slots.contains_key(key) {
            return Err(Rejection::TooManyNames);
        }
        usage.puts.take(now, rate, 1).map_err(|_| Rejection::TooManyPuts)
    }

    /// Expires entries and drops versions whose retention has ended.
    pub(crate) fn tick(&mut self, now: Now) {
        let offset = now.wall.0.saturating_sub_unsigned(now.monotonic.0 / 1_000);
        if offset.saturating_sub(std::mem::replace(&mut self.clock_offset_ms, offset)) > CLOCK_STEP_MS {
            for key in self.slots.keys().cloned().collect::<Vec<_>>() {
                let Some(slot) = self.remove(&key) else { continue };
                let end = latest_expiry(now, &slot.version, slot.version.ttl_ms);
                self.add(key, Slot { deadline: slot.deadline.map(|at| at.min(end)), ..slot });
            }
        }
        while let Some((_, key)) = self.timers.first().filter(|(at, _)| *at <= now.monotonic).cloned() {
            if let Some(slot) = self.remove(&key).filter(|slot| slot.retain_until > now.monotonic) {
                self.add(key, Slot { deadline: None, ..slot });
            }
        }
    }

    pub(crate) fn next_wakeup(&self) -> Option<Moment> {
        self.timers.first().map(|(at, _)| *at)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&SlotKey) -> bool) {
        for key in self.slots.keys().filter(|key| !keep(key)).cloned().collect::<Vec<_>>() {
            self.remove(&key);
        }
    }

    /// Returns the names whose visible value may have changed since the last call.
    pub(crate) fn take_changed_names(&mut self) -> BTreeSet<DocumentName> {
        std::mem::take(&mut self.changed_names)
    }

    /// Returns the versions in the buckets where `difference` is not zero, each with its remaining milliseconds.
    /// Resumes after the key `after`.
    pub(crate) fn differing<'a>(
        &'a self,
        now: Moment,
        difference: &'a Digest,
        after: Option<SlotKey>,
    ) -> impl Iterator<Item = (&'a SlotKey, &'a Envelope, u32)> {
        let rest = self.slots.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        rest.filter(|(key, _)| difference[bucket(key)] != 0).map(move |(key, slot)| {
            let remaining = slot.deadline.map_or(0, |at| at.since(now).as_millis());
            (key, slot.version.envelope(), u32::try_from(remaining).unwrap_or(u32::MAX))
        })
    }

    /// Returns every version, including the tombstones.
    pub(crate) fn save(&self, now: Now) -> Vec<Saved> {
        let expiry = |at: Moment| {
            let remaining = i64::try_from(at.since(now.monotonic).as_millis()).unwrap_or(i64::MAX);
            WallTime(now.wall.0.saturating_add(remaining))
        };
        let save = |slot: &Slot| Saved {
            envelope: slot.version.envelope().clone(),
            expiry: slot.deadline.map(expiry),
        };
        self.slots.values().map(save).collect()
    }

    fn add(&mut self, key: SlotKey, slot: Slot) {
        self.digest[bucket(&key)] ^= slot.hash();
        self.usage.entry(key.1).and_modify(|usage| usage.names += 1);
        self.timers.insert((slot.timer(), key.clone()));
        self.changed_names.insert(key.0.clone());
        self.slots.insert(key, slot);
    }

    fn remove(&mut self, key: &SlotKey) -> Option<Slot> {
        let slot = self.slots.remove(key)?;
        self.digest[bucket(key)] ^= slot.hash();
        self.usage.entry(key.1).and_modify(|usage| usage.names -= 1);
        self.timers.remove(&(slot.timer(), key.clone()));
        self.changed_names.insert(key.0.clone());
        Some(slot)
    }
}

fn bucket((name, _): &SlotKey) -> usize {
    usize::from(Sha256::digest(name.as_str())[0]) % DIGEST_BUCKETS
}

fn is_future(version: &Version, now: WallTime) -> bool {
    version.ms_ahead_of(now) > SKEW_MS
}

fn after_ms(now: Now, ms: i64) -> Moment {
    now.monotonic + Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Returns the local time at which `span_ms` will have passed since the signed time, plus the tolerated clock skew.
fn latest_expiry(now: Now, version: &Version, span_ms: u32) -> Moment {
    after_ms(now, version.ms_ahead_of(now.wall).saturating_add(i64::from(span_ms) + SKEW_MS))
}

/// Computes the local expiry time. The lifetime starts as the full TTL or, after a sync, as the neighbour's remaining
/// time. It is clamped to within the tolerated skew of the signed expiry, and never exceeds the TTL.
fn deadline(now: Now, version: &Version, source: Source) -> Moment {
    let ttl = i64::from(version.ttl_ms);
    let claimed = match source {
        Source::Sync { remaining_ms } => remaining_ms.into(),
        _ => ttl,
    };
    let signed_expiry_ms = version.ms_ahead_of(now.wall).saturating_add(ttl);
    if is_planted("expire-by-wall-clock") {
        return after_ms(now, signed_expiry_ms);
    }
    after_ms(
        now,
        claimed
            .clamp(signed_expiry_ms.saturating_sub(SKEW_MS), signed_expiry_ms.saturating_add(SKEW_MS))
            .min(ttl),
    )
}

#[cfg(test)]
mod tests;
