//! The time of a write, which orders the concurrent values of a field.

use std::fmt;

use minicbor::{Decode, Encode};

use super::annotation::is_always;
use super::{Edit, Json};
use crate::base::time::WallTime;

/// About 30,000 years after 1970.
const TIME_MAX_MS: i64 = 1_000_000_000_000_000;

/// The author's wall clock at a write, in milliseconds. Of concurrent values, that with the greater stamp is shown.
///
/// A change without a stamp ranks as zero. A write that applies only if its document is absent has the negated time, so
/// it ranks below all others, and the earliest of its kind ranks first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Encode, Decode)]
#[cbor(transparent)]
pub struct Stamp(#[n(0)] i64);

impl Stamp {
    /// The stamp of an ordinary write.
    pub fn at(time: WallTime) -> Self {
        Self(time.0.max(1))
    }

    /// The stamp of a write that applies only if its document is absent.
    pub fn if_absent_at(time: WallTime) -> Self {
        Self(-time.0.max(1))
    }

    /// The stamp of such a write in a transaction that also sets values unconditionally. It ranks below all others too,
    /// but the latest of its kind ranks first, so that one transaction wins all its parts.
    pub fn if_absent_beside_others_at(time: WallTime) -> Self {
        Self((time.0.max(1) - TIME_MAX_MS).min(-1))
    }

    /// Reads a word of the merge tag.
    pub(super) fn parse(word: &str) -> Option<Self> {
        word.strip_prefix('c')?.parse().ok().map(Self)
    }

    /// Finds the stamp in a change's message.
    pub(super) fn of(message: Option<&str>) -> Option<Self> {
        let tag = message?.lines().next_back().filter(|tag| tag.starts_with('~'))?;
        tag.split(' ').find_map(Self::parse)
    }
}

/// Formats the stamp as a word of the merge tag.
impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}", self.0)
    }
}

impl Edit {
    /// Returns true if the edit may give a field a value, and so needs a stamp.
    pub fn sets_values(&self) -> bool {
        !matches!(self, Self::Increment { .. } | Self::Unset { .. } | Self::Splice { .. } | Self::Remove)
    }

    /// Returns true for a stamped set of a string, number, boolean or null. It is recorded even if its field shows that
    /// value, so that it beats an earlier write which has not arrived yet.
    pub(super) fn records_repeat(&self, message: Option<&str>) -> bool {
        let Self::Set { value, .. } = self else { return false };
        let is_plain = matches!(
            value,
            Json::Null
                | Json::Bool(_)
                | Json::Integer(_)
                | Json::Unsigned(_)
                | Json::Float(_)
                | Json::String(_)
        );
        is_plain && Stamp::of(message).is_some() && !is_always(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_spelling_is_fixed() {
        for (stamp, word) in [(Stamp::at(WallTime(12)), "c12"), (Stamp::if_absent_at(WallTime(12)), "c-12")] {
            assert_eq!(stamp.to_string(), word);
            assert_eq!(Stamp::of(Some(&format!("> c1\n~set c c2x {word}"))), Some(stamp));
        }
        assert_eq!(Stamp::of(Some("note c1")), None);
    }

    #[test]
    fn a_wrong_clock_keeps_the_rank_of_its_write() {
        assert!(Stamp::at(WallTime(i64::MIN)) > Stamp::default());
        for time in [i64::MIN, i64::MAX].map(WallTime) {
            assert!(Stamp::if_absent_at(time) < Stamp::default());
            assert!(Stamp::if_absent_beside_others_at(time) < Stamp::default());
        }
    }
}
