//! Expiring entries: signed values that live in memory, have no history, and disappear unless they are refreshed.
//!
//! A TTL counts down on each node's monotonic clock. The signed time only limits how long a replay can live, so clocks
//! may differ by [`CLOCK_SKEW_MAX`] without changing a lifetime. This module is independent of stored documents.

mod table;

use std::time::Duration;

use minicbor::{Decode, Encode};

pub(crate) use table::{Digest, Rejection, SlotKey, Source, Table};

use crate::base::bucket::Rate;
use crate::base::id::{AuthorKey, DocumentName};
use crate::base::time::{Moment, WallTime};
use crate::document::Json;
use crate::protocol::sync::confirm::{Body, Envelope};

/// The clock difference between two nodes that entries tolerate.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(30);
/// Shortest TTL. A shorter one could end before the entry has spread.
pub const TTL_MIN: Duration = Duration::from_secs(1);
/// Longest TTL.
pub const TTL_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Largest value, as compact JSON. Every refresh sends it to every member.
pub const VALUE_BYTES_MAX: usize = 4_096;
/// Maximum number of names per author in a space. A name counts until [`CLOCK_SKEW_MAX`] after its TTL ends.
pub const NAMES_PER_AUTHOR_MAX: usize = 2_000;
/// Rate limit on one author's puts in a space.
pub const PUTS_PER_AUTHOR: Rate = Rate { per_second: 500, burst: 4_000 };

/// The visible value of a live expiring entry on one node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Entry {
    /// The author of the entry.
    pub author: AuthorKey,
    /// A JSON object.
    pub value: String,
    /// Time of the last change to the value, by the author's clock.
    pub modified: WallTime,
    /// The TTL of the latest put.
    pub ttl: Duration,
    /// Expiry time on this node.
    pub deadline: Moment,
}

/// A signed version of an entry, in the form in which a shell keeps it across a restart.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Saved {
    #[n(0)]
    pub(crate) envelope: Envelope,
    #[n(1)]
    expiry: Option<WallTime>,
}

impl Saved {
    /// Expiry time by this node's clock. `None` for a removal, and for a version that had expired when it was saved.
    pub fn expiry(&self) -> Option<WallTime> {
        self.expiry
    }

    /// The author. The signature is checked only when the version is restored.
    pub fn author(&self) -> AuthorKey {
        self.envelope.author
    }

    /// The entry's name and TTL, or `None` if the version is damaged.
    pub fn name_and_ttl(&self) -> Option<(DocumentName, Duration)> {
        let version: Version = crate::base::codec::decode(&self.envelope.body, Version::DOMAIN).ok()?;
        Some((version.name.clone(), version.ttl()))
    }

    pub(crate) fn remaining_ms(&self, now: WallTime) -> u32 {
        let remaining = self.expiry.map_or(0, |expiry| expiry.0.saturating_sub(now.0).max(0));
        u32::try_from(remaining).unwrap_or(u32::MAX)
    }
}

/// An invalid entry.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EntryError {
    /// The TTL is out of range.
    #[error("the TTL must be between 1s and 24h, or 0s to remove the entry")]
    Ttl,
    /// The value is too large; holds its size in bytes.
    #[error("an expiring entry can hold {VALUE_BYTES_MAX} bytes of JSON, and this value has {0}")]
    TooLarge(usize),
    /// The value is not an object.
    #[error("an expiring entry must be a JSON object")]
    NotAnObject,
}

/// A valid request to create, refresh or remove this node's entry.
#[derive(Clone, Debug)]
pub struct Put {
    pub(crate) name: DocumentName,
    value: String,
    ttl_ms: u32,
}

impl Put {
    /// Validates a put. A TTL of zero removes the entry.
    pub fn new(name: DocumentName, value: &Json, ttl: Duration) -> Result<Self, EntryError> {
        let value = value.to_text();
        check(&value, ttl)?;
        Ok(Self { name, value, ttl_ms: u32::try_from(ttl.as_millis()).map_err(|_| EntryError::Ttl)? })
    }
}

fn check(value: &str, ttl: Duration) -> Result<(), EntryError> {
    if !ttl.is_zero() && !(TTL_MIN..=TTL_MAX).contains(&ttl) {
        return Err(EntryError::Ttl);
    }
    if value.len() > VALUE_BYTES_MAX {
        return Err(EntryError::TooLarge(value.len()));
    }
    matches!(Json::parse(value), Ok(Json::Map(_))).then_some(()).ok_or(EntryError::NotAnObject)
}

/// One version of an entry, which the author signs on each put.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Version {
    #[n(0)]
    pub(crate) name: DocumentName,
    #[n(1)]
    value: String,
    /// The *signed time*: the time of the put by the author's clock. It orders the author's versions of the name.
    #[n(2)]
    time: WallTime,
    #[n(3)]
    ttl_ms: u32,
    /// Time at which the value last changed. Among several authors of a name, the latest wins. A refresh leaves it
    /// unchanged, so that the winner does not alternate.
    #[n(4)]
    modified: WallTime,
    /// Time after `time` for which this or an earlier version may still be live on some node. The version is retained
    /// that long, so that a node that missed a removal or a shorter TTL cannot undo it.
    #[n(5)]
    retain_ms: u32,
}

impl Body for Version {
    const DOMAIN: &'static str = "starling/entry";
}

impl Version {
    fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms.into())
    }

    /// Checks that the times are consistent, the retention covers the TTL, and the value and TTL are within limits.
    fn is_valid(&self) -> bool {
        self.modified <= self.time
            && (self.ttl()..=TTL_MAX).contains(&Duration::from_millis(self.retain_ms.into()))
            && check(&self.value, self.ttl()).is_ok()
    }

    /// Milliseconds by which the signed time is ahead of `now`; negative if it is in the past.
    fn ms_ahead_of(&self, now: WallTime) -> i64 {
        self.time.0.saturating_sub(now.0)
    }
}
