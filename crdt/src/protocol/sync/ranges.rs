//! Range-based set reconciliation over the items of a space.
//!
//! The requester starts with fingerprints of [`RANGE_PARTS`] ranges that cover all keys, because both sides already
//! know that something differs. The responder splits each differing range into as many parts, or lists its items if
//! they are few. The requester splits the differing parts again, so each round trip descends two levels. For n items,
//! it knows every difference after at most log₆₄ n rounds.
//!
//! For example, with 4,096 items of which one differs, the first request has ranges of 512 items and its response parts
//! of 64. The second request has ranges of 8, and its response lists the 8 items of the range that differs.
//!
//! The results are *wants*, items on which the peer is ahead, and *offers*, items on which it is behind.
//!
//! The algorithm is from A. Meyer, "Range-Based Set Reconciliation", 2022. The parameters are explained in
//! `docs/internals/decisions/0034-fewer-bytes-in-ranges-and-rows.md`.

use std::collections::BTreeMap;

use super::message::{OfferedItem, RangeResponse};
use super::tiles::{RANGES_MAX, RangeFingerprint, Tiles, cut_between};
use crate::history::{Item, ItemKey, Items};

/// Parts a differing range is split into, by either side.
const RANGE_PARTS: usize = 8;
/// A range with at most this many items is listed instead of split.
const LISTED_ITEMS_MAX: usize = 8;
/// Replaces `LISTED_ITEMS_MAX` if the requester has no items in the range, because all must then be listed eventually.
/// This many items in each of [`RANGES_MAX`] ranges fill half a frame.
const LISTED_FOR_EMPTY_MAX: usize = 32;
/// The fingerprint of a range without items.
const EMPTY_FINGERPRINT: u32 = 0;
/// Maximum wants, and maximum offers, in one reconciliation. The next one finds the rest.
///
/// Reaching the limit on wants ends the reconciliation. Excess offers are only dropped, because the peer may never
/// fetch them and they must not hide items that this node lacks.
const DIFFERENCES_MAX: usize = 65_536;
/// Maximum requests in one reconciliation, so that a dishonest peer cannot prolong it indefinitely.
const ROUNDS_MAX: usize = 256;
/// Maximum average number of times that an item is hashed in one reconciliation. An honest peer splits a range into
/// eighths, so ten levels cover a billion items. A dishonest peer could otherwise cause a full rehash in every round,
/// with parts that barely shrink.
const HASHED_TIMES_MAX: usize = 12;
/// Minimum item count used for the hashing budget. Small sets are cheap, and items may arrive during the
/// reconciliation.
const HASHED_ITEMS_MIN: usize = 4_096;

/// A half-open range of keys. An end of `None` is unbounded.
type Span = (ItemKey, Option<ItemKey>);

/// The key of an item or a bucket, and its *term*: the hash that it adds to the fingerprint of any range that contains
/// it. A *bucket* is all items whose keys share their first two bytes. A large space keeps the sum of each bucket under
/// one salt, `summed_salt`, so that it need not hash every item.
type FingerprintTerm = (ItemKey, u32);

pub(crate) fn offered(key: ItemKey, item: Item<'_>) -> OfferedItem {
    let mut hash = [0; 8];
    hash.copy_from_slice(&item.tip.hash.0[..8]);
    OfferedItem { key, seq: item.tip.seq, hash }
}

/// The terms of a range. There are more than `listed_max` exactly if the range has more items than that.
fn terms(items: &Items, salt: u64, (start, end): Span, listed_max: usize) -> Vec<FingerprintTerm> {
    match items.terms(salt, start, end) {
        // One bucket can stand for many items, so a short list is expanded to one term per item.
        few if few.len() <= listed_max && items.summed_salt() == Some(salt) => {
            items.item_terms(salt, start, end).collect()
        }
        terms => terms,
    }
}

fn sum(terms: &[FingerprintTerm]) -> u32 {
    terms.iter().fold(EMPTY_FINGERPRINT, |sum, (_, print)| sum.wrapping_add(*print))
}

/// Splits the items of a range into at most `limit` parts of about equal size.
fn parts(mine: &[FingerprintTerm], limit: usize) -> Tiles {
    let size = mine.len().div_ceil(limit).max(1);
    let mut parts = mine.chunks(size);
    let first = parts.next().map_or(EMPTY_FINGERPRINT, sum);
    // Cut between each part's first item and the last item of the previous part.
    let rest = parts
        .enumerate()
        .map(|(index, part)| (cut_between(mine[(index + 1) * size - 1].0, part[0].0), sum(part)));
    Tiles::split(first, rest)
}

/// An item on which the peer is behind, or that it lacks entirely.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerBehind {
    /// This node's state of the item.
    pub mine: OfferedItem,
    /// The peer's sequence number; 0 if it lacks the item.
    pub theirs: u64,
}

/// Counts the items in the requested ranges, which measures the cost of responding.
pub fn items_asked(items: &Items, asked: &Tiles) -> usize {
    asked.ranges().iter().map(|range| items.range(range.start, range.end).count()).sum()
}

/// Builds the response for each range in one pass over `items`; `None` if the fingerprints are equal. Also returns the
/// number of terms that it summed.
pub(crate) fn answer_counting(
    items: &Items,
    salt: u64,
    asked: &Tiles,
) -> (Vec<Option<RangeResponse>>, usize) {
    let mut count = 0;
    (asked.ranges().iter().map(|range| answer_range(items, salt, range, &mut count)).collect(), count)
}

fn answer_range(
    items: &Items,
    salt: u64,
    range: &RangeFingerprint,
    count: &mut usize,
) -> Option<RangeResponse> {
    let listed_max =
        if range.fingerprint == EMPTY_FINGERPRINT { LISTED_FOR_EMPTY_MAX } else { LISTED_ITEMS_MAX };
    let mine = terms(items, salt, (range.start, range.end), listed_max);
    *count += mine.len();
    if sum(&mine) == range.fingerprint {
        return None;
    }
    if mine.len() > listed_max {
        return Some(RangeResponse::Parts(parts(&mine, RANGE_PARTS)));
    }
    let listed = items.range(range.start, range.end).map(|(key, item)| offered(key, item));
    Some(RangeResponse::Items(listed.collect()))
}

/// Returns the ranges to request for a differing range: its parts, or the whole range if it has few items.
fn request_ranges(mine: &[FingerprintTerm], span: Span, limit: usize) -> Vec<RangeFingerprint> {
    let limit = if mine.len() <= LISTED_ITEMS_MAX { 1 } else { limit };
    // The cuts lie between items of the range, so they are always inside it.
    parts(mine, limit).parts(span).unwrap_or_default()
}

/// The requester's state in one reconciliation.
#[derive(Clone, Debug)]
pub struct Reconciliation {
    salt: u64,
    rounds: usize,
    /// Limit on wants plus offers; reaching it ends the reconciliation.
    limit: usize,
    /// Separate limit on wants and on offers. Reaching it for wants ends the reconciliation; excess offers are dropped.
    per_direction_max: usize,
    /// Remaining hashing budget, in items.
    hash_budget: usize,
    /// Ranges still to compare, disjoint and ascending.
    open: Vec<RangeFingerprint>,
    /// The ranges of the request in flight.
    asked: Vec<RangeFingerprint>,
    /// Items on which the peer is ahead, with its sequence number.
    pub wants: BTreeMap<ItemKey, u64>,
    /// Items on which the peer is behind, or that it lacks entirely.
    pub offers: Vec<PeerBehind>,
    /// Items whose tips have equal sequence numbers and different hashes, which indicates a fork.
    pub forked: Vec<ItemKey>,
}

impl Reconciliation {
    /// Starts a reconciliation of all keys. Both sides must use the same salt. With a fresh salt each time, a chance
    /// collision is corrected by the next reconciliation.
    pub fn new(items: &Items, salt: u64) -> Self {
        Self::within(items, salt, None, usize::MAX)
    }

    /// Starts a reconciliation of a half-open key range, or of all keys for `None`. It ends once `limit` differences are
    /// known.
    pub fn within(items: &Items, salt: u64, range: Option<(ItemKey, Option<ItemKey>)>, limit: usize) -> Self {
        let span = range.unwrap_or((ItemKey::LOWEST, None));
        let mine = terms(items, salt, span, LISTED_ITEMS_MAX);
        Self {
            salt,
            rounds: 0,
            limit,
            per_direction_max: DIFFERENCES_MAX,
            hash_budget: HASHED_TIMES_MAX * items.len().max(HASHED_ITEMS_MIN),
            open: request_ranges(&mine, span, RANGE_PARTS),
            asked: Vec::new(),
            wants: BTreeMap::new(),
            offers: Vec::new(),
            forked: Vec::new(),
        }
    }

    /// Starts a reconciliation of single items, which takes one request. The keys must ascend.
    pub(crate) fn of_items(items: &Items, salt: u64, keys: impl Iterator<Item = ItemKey>) -> Self {
        let ranges = keys.take(RANGES_MAX).map(|start| {
            let end = u128::from_be_bytes(start.0).checked_add(1).map(|end| ItemKey(end.to_be_bytes()));
            RangeFingerprint { start, end, fingerprint: sum(&items.terms(salt, start, end)) }
        });
        let nothing = Some((ItemKey::LOWEST, Some(ItemKey::LOWEST)));
        Self { open: ranges.collect(), ..Self::within(items, salt, nothing, usize::MAX) }
    }

    /// Returns true if a limit may have hidden an offer.
    pub(crate) fn has_dropped_offers(&self) -> bool {
        self.offers.len() >= self.per_direction_max
    }

    /// The salt of this reconciliation.
    pub fn salt(&self) -> u64 {
        self.salt
    }

    /// Returns true if no ranges are left to request, or a limit is reached.
    pub fn is_done(&self) -> bool {
        let wants = self.wants.len();
        let found = self.wants.len() + self.offers.len();
        let found_enough = wants >= self.per_direction_max || found >= self.limit;
        self.open.is_empty() || found_enough || self.rounds >= ROUNDS_MAX || self.hash_budget == 0
    }

    /// Returns true if every range was compared. If the peer responded honestly, all wants are then known.
    pub fn is_complete(&self) -> bool {
        self.open.is_empty() && self.asked.is_empty()
    }

    /// Returns the ranges of the last request if it is still unanswered.
    pub fn repeat_ranges(&self) -> Option<Tiles> {
        if self.asked.is_empty() { None } else { Tiles::of(&self.asked) }
    }

    /// Returns the ranges for the next request, or `None` if the reconciliation is done.
    pub fn next_ranges(&mut self) -> Option<Tiles> {
        if self.is_done() {
            return None;
        }
        self.rounds += 1;
        let count = self.open.len().min(RANGES_MAX);
        self.asked = self.open.split_off(self.open.len() - count);
        self.repeat_ranges()
    }

    /// Applies the response to the last request. Parts that do not cover their range exactly, items outside it and
    /// surplus entries are ignored, so a dishonest peer spoils only its own session.
    pub fn take_answers(&mut self, items: &Items, answers: Vec<Option<RangeResponse>>) {
        let asked = std::mem::take(&mut self.asked);
        let mut differing = Vec::new();
        for (range, answer) in asked.iter().zip(answers) {
            match answer {
                None => {}
                Some(RangeResponse::Parts(parts)) => differing.extend(self.differing(items, range, &parts)),
                Some(RangeResponse::Items(theirs)) => self.compare_items(items, range, theirs),
            }
        }
        // If many ranges differ, split them less or not at all, so that they fit in one request.
        let limit = (RANGES_MAX / differing.len().max(1)).clamp(1, RANGE_PARTS);
        for (span, mine) in differing {
            self.open.extend(request_ranges(&mine, span, limit));
        }
    }

    /// Returns the parts of a range that differ, each with the local items in it.
    fn differing(
        &mut self,
        items: &Items,
        range: &RangeFingerprint,
        parts: &Tiles,
    ) -> Vec<(Span, Vec<FingerprintTerm>)> {
        // Require at least two parts: a peer that returned the whole range could keep the reconciliation going
        // indefinitely.
        let parts = parts.parts((range.start, range.end)).unwrap_or_default();
        if !(2..=RANGE_PARTS).contains(&parts.len()) {
            return Vec::new();
        }
        let mut differing = Vec::new();
        for part in parts {
            let span = (part.start, part.end);
            let mine = items.terms(self.salt, part.start, part.end);
            self.hash_budget = self.hash_budget.saturating_sub(mine.len());
            if sum(&mine) != part.fingerprint {
                let is_few = mine.len() <= LISTED_ITEMS_MAX;
                differing.push((
                    span,
                    if is_few { terms(items, self.salt, span, LISTED_ITEMS_MAX) } else { mine },
                ));
            }
        }
        differing
    }

    /// Compares the peer's items in a range with the local ones, and records wants, offers and forks.
    fn compare_items(&mut self, items: &Items, range: &RangeFingerprint, theirs: Vec<OfferedItem>) {
        let inside = |key: ItemKey| key >= range.start && range.end.is_none_or(|end| key < end);
        let mut theirs: BTreeMap<ItemKey, OfferedItem> = theirs
            .into_iter()
            .take(LISTED_FOR_EMPTY_MAX)
            .filter(|item| inside(item.key))
            .map(|item| (item.key, item))
            .collect();
        for (key, mine) in items.range(range.start, range.end) {
            if theirs.is_empty() && self.offers.len() >= self.per_direction_max {
                break;
            }
            let mine = offered(key, mine);
            match theirs.remove(&key) {
                Some(their) if their.seq > mine.seq => {
                    self.wants.insert(key, their.seq);
                }
                Some(their) if (their.seq, their.hash) == (mine.seq, mine.hash) => {}
                Some(their) if their.seq == mine.seq => self.forked.push(key),
                their if self.offers.len() < self.per_direction_max => {
                    self.offers.push(PeerBehind { mine, theirs: their.map_or(0, |their| their.seq) });
                }
                _ => {}
            }
        }
        self.wants.extend(theirs.into_values().map(|item| (item.key, item.seq)));
    }
}

#[cfg(test)]
mod tests;
