//! The row that tells watches which names may belong to a transaction of which this node lacks a part.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::cache::{self, Cache};
use super::tables::SpaceIndex;
use super::{StoreError, StoreRead, Table};
use crate::base::id::Actor;
use crate::base::time::WallTime;

/// The incomplete transactions of one space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Incomplete {
    /// The commit since which `actors` is as it is.
    #[n(0)]
    pub commit: u64,
    /// What has arrived of each actor's incomplete transactions.
    #[n(1)]
    pub actors: BTreeMap<Actor, Received>,
    /// True while shares are accepted as they arrive, because history that this node lacked was pruned or erased.
    #[n(2)]
    pub(crate) is_forgetting: bool,
}

/// The parts that have arrived since an actor's transactions were last complete.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Received {
    /// The time of the first.
    #[n(0)]
    pub since: WallTime,
    /// The least and the greatest of their names.
    #[n(1)]
    pub(crate) first: String,
    #[n(2)]
    pub(crate) last: String,
}

impl Received {
    /// Returns true if one of the parts may have a name with this prefix.
    #[must_use]
    pub fn overlaps(&self, prefix: &str) -> bool {
        self.last.as_str() >= prefix && (self.first.as_str() <= prefix || self.first.starts_with(prefix))
    }
}

impl Incomplete {
    /// Reads a space's row. A damaged one counts as empty.
    ///
    /// # Errors
    /// [`StoreError`] of the store.
    pub fn read(store: &dyn StoreRead, space: SpaceIndex) -> Result<Self, StoreError> {
        let key = Cache::Incomplete.prefix(space);
        Ok(store.value(Table::Meta, &key)?.and_then(|row| cache::open(&key, &row)).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_overlaps_the_prefixes_of_the_names_in_it() {
        let received = Received { since: WallTime(1), first: "orders/17".into(), last: "stock/tea".into() };
        for prefix in ["", "o", "orders/", "orders/2", "prices/", "stock/", "stock/tea"] {
            assert!(received.overlaps(prefix), "{prefix}");
        }
        for prefix in ["flags/", "orders/0", "stock/tea/", "t"] {
            assert!(!received.overlaps(prefix), "{prefix}");
        }
    }

    #[test]
    fn the_encoding_is_fixed() {
        let received = Received { since: WallTime(1), first: "a".into(), last: "b".into() };
        let row = Incomplete { commit: 2, actors: [(Actor([3; 16]), received)].into(), is_forgetting: false };
        let wanted =
            [&[0x83, 2, 0xa1, 0x50][..], &[3; 16], &[0x83, 1, 0x61, b'a', 0x61, b'b', 0xf4]].concat();
        assert_eq!(crate::base::codec::encode(&row), wanted);
    }
}
