//! Cache rows in the store, which speed up long histories and listings. Any of them may be missing, stale or damaged,
//! and is then ignored.
//!
//! They live in [`Table::Meta`], where release 0.1.0 does not look. Each value starts with a checksum of its key and
//! the rest of the value, followed by a format version.

use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use super::tables::{DocumentRecord, SpaceIndex, walk_prefix};
use super::{Row, StoreError, StoreRead, Table};
use crate::base::codec;
use crate::base::id::DocumentName;
use crate::base::planted::is_planted;

/// Start of every key.
pub(crate) const PREFIX: &[u8] = b"cache/";
/// Raise it when a format, a digest or a merge rule changes. Rows of other versions are ignored.
const VERSION: u8 = 4;
const CHECKSUM_BYTES: usize = 16;

/// Bytes of changes after which a summary is due, however few they are. Loads and searches hash all that it lacks.
pub(crate) const INTERVAL_BYTES: u64 = 4 * 1024 * 1024;

/// Changes of a document between two saves, unless they are large.
pub(crate) fn interval() -> u64 {
    if is_planted("snapshot-often") { 4 } else { 512 }
}

/// Returns true if the document's history is long enough to have a summary.
pub(crate) fn is_long(record: &DocumentRecord) -> bool {
    // A prune marks a record as outdated by setting its changes to 0.
    record.changes >= interval() || (record.changes > 0 && record.bytes >= Some(INTERVAL_BYTES))
}

#[derive(Clone, Copy)]
pub(crate) enum Cache {
    /// Each actor's last change, and the totals of the history.
    Summary = 1,
    /// Hash prefixes of consecutive changes of one actor.
    Hashes = 2,
    /// A compacted prefix of the history, or the [current value](crate::view::value_row).
    Snapshot = 3,
    /// The rows of a space's [`Catalog`](super::catalog::Catalog).
    Totals = 4,
    Run = 5,
    DotSegment = 6,
    /// A version that an older release may have shown with another value.
    Corrected = 7,
    /// A space's [incomplete transactions](super::incomplete), and the XOR of the shares of one actor.
    Incomplete = 8,
    Sum = 9,
    /// The last commit that a member is known to have held, and the time of the evidence.
    Held = 10,
}

/// Start of the keys of a space.
pub(crate) fn space_prefix(space: SpaceIndex) -> Vec<u8> {
    [PREFIX, &space.all()].concat()
}

impl Cache {
    /// The kinds that belong to one document.
    pub(crate) const ALL: [Self; 3] = [Self::Summary, Self::Hashes, Self::Snapshot];

    pub(crate) fn prefix(self, space: SpaceIndex) -> Vec<u8> {
        [space_prefix(space), vec![self as u8]].concat()
    }

    pub(crate) fn key(self, space: SpaceIndex, name: &DocumentName, rest: &[u8]) -> Vec<u8> {
        [self.prefix(space).as_slice(), name.as_str().as_bytes(), &[0], rest].concat()
    }

    /// A document's rows of this kind, in key order.
    pub(crate) fn rows(
        self,
        store: &dyn StoreRead,
        space: SpaceIndex,
        name: &DocumentName,
    ) -> Result<Vec<Row>, StoreError> {
        let mut rows = Vec::new();
        walk_prefix(store, Table::Meta, &self.key(space, name, &[]), |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            Ok(())
        })?;
        Ok(rows)
    }
}

/// Encodes a record as a checksummed, versioned row.
pub(crate) fn seal<T: Encode<()>>(key: Vec<u8>, record: &T) -> Row {
    let body = [vec![VERSION], codec::encode(record)].concat();
    let value = [&checksum(&key, &body)[..CHECKSUM_BYTES], &body].concat();
    (key, value)
}

/// Decodes a row if it is intact and has the current version.
pub(crate) fn open<'b, T: Decode<'b, ()>>(key: &[u8], value: &'b [u8]) -> Option<T> {
    let body = value.get(CHECKSUM_BYTES..).filter(|_| is_intact(key, value))?;
    codec::decode(body.strip_prefix(&[VERSION])?, "cache row").ok()
}

pub(crate) fn is_intact(key: &[u8], value: &[u8]) -> bool {
    value.split_at_checked(CHECKSUM_BYTES).is_some_and(|(sum, body)| checksum(key, body).starts_with(sum))
}

fn checksum(key: &[u8], body: &[u8]) -> [u8; 32] {
    Sha256::new().chain_update(key).chain_update(body).finalize().into()
}
