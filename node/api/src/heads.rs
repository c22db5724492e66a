//! Text forms of *heads* (the hashes of a document's latest changes) and of a *position* (a watch cursor).

use serde::{Deserialize, Serialize};

/// Maximum number of hashes in heads given as text in a request. Heads in responses have no such limit.
pub const HEADS_MAX: usize = 1_024;

const HASH_HEX_LENGTH: usize = 64;

/// The heads of a document: change hashes in lower-case hex, sorted, without repeats.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Heads(Vec<String>);

/// An error from parsing heads.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadsError {
    /// One part is not 64 hex digits.
    #[error("{0:?} is not a change hash of 64 hex digits")]
    NotAHash(String),
    /// More hashes than one request may name.
    #[error("{0} hashes exceed the limit of {HEADS_MAX} per request")]
    TooMany(usize),
}

impl Heads {
    /// The hashes, sorted.
    #[must_use]
    pub fn hashes(&self) -> &[String] {
        &self.0
    }

    /// Returns true if there are no heads, as for a document that does not exist.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl TryFrom<Vec<String>> for Heads {
    type Error = HeadsError;

    fn try_from(mut hashes: Vec<String>) -> Result<Self, HeadsError> {
        for hash in &mut hashes {
            // `all` would branch on each digit, which a listing pays for every document.
            let digits = hash.bytes().filter(u8::is_ascii_hexdigit).count();
            if hash.len() != HASH_HEX_LENGTH || digits != HASH_HEX_LENGTH {
                return Err(HeadsError::NotAHash(hash.chars().take(80).collect()));
            }
            hash.make_ascii_lowercase();
        }
        hashes.sort_unstable();
        hashes.dedup();
        Ok(Self(hashes))
    }
}

impl Serialize for Heads {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl From<Heads> for Vec<String> {
    fn from(heads: Heads) -> Self {
        heads.0
    }
}

/// Parses comma-separated hashes. An empty string gives empty heads.
impl std::str::FromStr for Heads {
    type Err = HeadsError;

    fn from_str(text: &str) -> Result<Self, HeadsError> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let hashes: Vec<String> = parts.take(HEADS_MAX + 1).map(str::to_owned).collect();
        if hashes.len() > HEADS_MAX {
            return Err(HeadsError::TooMany(hashes.len()));
        }
        Self::try_from(hashes)
    }
}

impl std::fmt::Display for Heads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// A position in a store's change feed, from which a watch can resume. It is opaque, and valid only on the node that
/// issued it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Position(pub String);

impl std::fmt::Display for Position {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_read_from_text_are_sorted_and_distinct() {
        let a = "a".repeat(64);
        let b = "B".repeat(64);
        let heads: Heads = format!("{b}, {a},{a}").parse().expect("heads");
        assert_eq!(heads.to_string(), format!("{a},{}", "b".repeat(64)));
        assert_eq!(heads.to_string().parse(), Ok(heads));
        assert!("".parse::<Heads>().expect("none").is_empty());
    }

    #[test]
    fn text_that_is_no_hash_is_named_in_the_error() {
        assert_eq!("zz".parse::<Heads>(), Err(HeadsError::NotAHash("zz".into())));
    }

    #[test]
    fn heads_are_limited_in_requests_but_not_in_responses() {
        let many: Vec<String> = (0..=HEADS_MAX).map(|number| format!("{number:064x}")).collect();
        assert_eq!(many.join(",").parse::<Heads>(), Err(HeadsError::TooMany(HEADS_MAX + 1)));
        assert_eq!(Heads::try_from(many.clone()).expect("heads").hashes(), many);
    }
}
