//! Document history: changes in causal order, and lookup of earlier versions by hash or timestamp.
//!
//! Results depend only on the set of changes, so nodes with the same changes agree. Timestamps are claimed by authors;
//! they are used to select changes, never to order them. The bytes and signatures of changes are in the store.

pub use super::index::PastChange;

use super::Document;
use super::read::ReadError;
use crate::base::id::{Actor, ChangeHash};

/// Minimum number of hex digits in a hash prefix.
const PREFIX_DIGITS_MIN: usize = 4;
/// Maximum number of candidates reported for an ambiguous prefix.
const CANDIDATES_MAX: usize = 8;

/// Error in resolving a hash or hash prefix to a change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeadsFault {
    /// The string is not a hex hash or hash prefix.
    #[error("{0:?} is not a change hash; give at least {PREFIX_DIGITS_MIN} hex digits")]
    NotAHash(String),
    /// No change has this prefix.
    #[error("the document has no change {0}")]
    Unknown(String),
    /// Several changes have this prefix.
    #[error("several changes of the document begin with {digits}")]
    Ambiguous {
        /// The requested prefix.
        digits: String,
        /// Some of the matching hashes.
        candidates: Vec<ChangeHash>,
    },
}

impl Document {
    /// Resolves hex hashes, or unique prefixes of at least four digits, to sorted and distinct change hashes.
    ///
    /// # Errors
    /// [`HeadsFault`] for the first string that is invalid, or matches no change or several.
    pub fn heads_named<'a>(
        &self,
        texts: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<ChangeHash>, HeadsFault> {
        let mut heads =
            texts.into_iter().map(|text| self.change_named(text)).collect::<Result<Vec<_>, _>>()?;
        heads.sort_unstable();
        heads.dedup();
        Ok(heads)
    }

    fn change_named(&self, text: &str) -> Result<ChangeHash, HeadsFault> {
        let digits = text.to_ascii_lowercase();
        let hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !hex || !(PREFIX_DIGITS_MIN..=2 * ChangeHash::LEN).contains(&digits.len()) {
            return Err(HeadsFault::NotAHash(text.chars().take(2 * ChangeHash::LEN).collect()));
        }
        let candidates = self.index.with_prefix(&digits, CANDIDATES_MAX);
        match candidates.as_slice() {
            [hash] => Ok(*hash),
            [] => Err(HeadsFault::Unknown(digits)),
            _ => Err(HeadsFault::Ambiguous { digits, candidates }),
        }
    }

    /// Returns the document's heads as of a time, according to the authors' timestamps: the heads of the largest
    /// causally closed set of changes with timestamps up to `time_seconds`. Empty if there is no such change.
    pub fn heads_up_to(&self, time_seconds: i64) -> Vec<ChangeHash> {
        self.index.heads_up_to(time_seconds)
    }

    /// The earliest timestamp of any change, in seconds since 1970.
    pub fn earliest_timestamp(&self) -> Option<i64> {
        self.index.earliest_claim()
    }

    /// Every actor that changed the document.
    pub fn actors(&self) -> impl Iterator<Item = Actor> + '_ {
        self.index.all_actors()
    }

    /// Looks up one change by hash.
    pub fn change(&self, hash: &ChangeHash) -> Option<PastChange> {
        self.index.past_change(hash)
    }

    /// Returns all changes, or only the heads `at` and their ancestors, newest first. They are sorted by descending
    /// depth (`step`) and then hash, so each change precedes its ancestors.
    ///
    /// # Errors
    /// [`ReadError::UnknownHead`].
    pub fn timeline(&self, at: Option<&[ChangeHash]>) -> Result<Vec<PastChange>, ReadError> {
        if let Some(heads) = at {
            self.check_heads(heads)?;
        }
        let mut changes = self.index.past_changes(at);
        changes.sort_unstable_by_key(|change| std::cmp::Reverse((change.step, change.hash)));
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Commit, Edit, Json};

    fn set(document: &mut Document, actor: u8, time: i64, key: &str) -> (ChangeHash, Vec<u8>) {
        let commit = Commit { actor: Actor([actor; 16]), time_seconds: time, message: None };
        let pointer = [key.to_owned()].into_iter().collect();
        let edit = Edit::Set { pointer, value: Json::Integer(time) };
        let change = document.edit(commit, &edit).expect("fits").changes.remove(0);
        (change.chunk.hash, change.bytes)
    }

    /// Actor 1 writes at times 10 and 30. Actor 2, whose clock is behind, writes concurrently with the second change.
    fn branched() -> (Document, [ChangeHash; 3]) {
        let mut here = Document::new();
        let (first, bytes) = set(&mut here, 1, 10, "a");
        let mut there = Document::new();
        assert!(there.apply(&[&bytes]).is_empty());
        let (second, _) = set(&mut here, 1, 30, "b");
        let (third, bytes) = set(&mut there, 2, 5, "c");
        assert!(here.apply(&[&bytes]).is_empty());
        (here, [first, second, third])
    }

    #[test]
    fn each_change_precedes_its_ancestors() {
        let (mut document, [first, second, third]) = branched();
        let (last, _) = set(&mut document, 2, 7, "d");
        let order: Vec<_> =
            document.timeline(None).expect("sound").into_iter().map(|change| change.hash).collect();
        let middle = if second > third { [second, third] } else { [third, second] };
        assert_eq!(order, [last, middle[0], middle[1], first]);
        let below = document.timeline(Some(&[third])).expect("known");
        assert_eq!(below.iter().map(|change| change.step).collect::<Vec<_>>(), [2, 1]);
        assert!(document.timeline(Some(&[ChangeHash([9; 32])])).is_err());
    }

    #[test]
    fn a_version_by_time_excludes_descendants_of_later_changes() {
        let (document, [first, second, third]) = branched();
        let mut both = vec![second, third];
        both.sort_unstable();
        assert_eq!(document.heads_up_to(9), [], "the late clock rests on a change that claims 10");
        assert_eq!(document.heads_up_to(10), [third]);
        assert_eq!(document.heads_up_to(30), both);
        assert_eq!(document.earliest_timestamp(), Some(5));
        assert!(document.contains(&first));
    }

    #[test]
    fn unique_prefixes_resolve_to_a_hash() {
        let (document, [first, second, _]) = branched();
        let whole = first.to_string();
        assert_eq!(document.heads_named([&whole[..8]]), Ok(vec![first]));
        assert_eq!(document.heads_named([whole.to_uppercase().as_str(), &whole[..10]]), Ok(vec![first]));
        let mut two = vec![first, second];
        two.sort_unstable();
        assert_eq!(document.heads_named([whole.as_str(), &second.to_string()[..12]]), Ok(two));
        for text in ["abc", "xyz12345", "", &format!("{whole}0")] {
            let named = document.heads_named([text]);
            assert!(matches!(named, Err(HeadsFault::NotAHash(_))), "{text}: {named:?}");
        }
        let mut absent = whole.clone();
        absent.replace_range(..8, if whole.starts_with("00000000") { "11111111" } else { "00000000" });
        assert_eq!(document.heads_named([absent.as_str()]), Err(HeadsFault::Unknown(absent.clone())));
    }

    #[test]
    fn an_ambiguous_prefix_lists_its_candidates() {
        let mut document = Document::new();
        // Of 2,000 hashes some share their first four digits.
        let hashes: Vec<_> = (0..2_000).map(|n| set(&mut document, 1, n, "n").0.to_string()).collect();
        let mut digits: Vec<_> = hashes.iter().map(|hash| &hash[..4]).collect();
        digits.sort_unstable();
        let twice = digits.windows(2).find(|pair| pair[0] == pair[1]).expect("a shared beginning")[0];
        let Err(HeadsFault::Ambiguous { digits, candidates }) = document.heads_named([twice]) else {
            panic!("{twice} is not ambiguous");
        };
        assert_eq!(digits, twice);
        assert!(candidates.len() >= 2 && candidates.len() <= CANDIDATES_MAX);
        assert!(candidates.iter().all(|hash| hash.to_string().starts_with(twice)));
    }
}
