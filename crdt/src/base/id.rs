//! Identifier newtypes: ordered, printable and not interchangeable.
//!
//! Text forms round-trip, and a [`DocumentName`] is always valid. Higher layers define how identifiers relate.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use minicbor::{Decode, Encode};

use crate::base::limits::DOCUMENT_NAME_BYTES_MAX;

/// An invalid identifier.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    /// The text is not the expected number of hexadecimal digits.
    #[error("expected {expected} hexadecimal digits, found {found:?}")]
    NotHex {
        /// Number of digits expected.
        expected: usize,
        /// The text found instead.
        found: String,
    },
    /// A document name breaks the rule given in the message.
    #[error("document name {0}")]
    BadName(&'static str),
}

/// Bytes that are shown as hexadecimal digits, as identifiers are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hex<'a>(pub &'a [u8]);

impl fmt::Display for Hex<'_> {
    /// Writes many digits per call. Identifiers appear in every response, and a formatter call per byte would dominate
    /// its cost.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        self.0.chunks(32).try_for_each(|bytes| {
            let mut text = [0; 64];
            for (pair, byte) in text.as_chunks_mut::<2>().0.iter_mut().zip(bytes) {
                *pair = [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]];
            }
            f.write_str(std::str::from_utf8(&text[..2 * bytes.len()]).unwrap_or_default())
        })
    }
}

fn parse_hex<const N: usize>(text: &str) -> Result<[u8; N], IdError> {
    let fail = || IdError::NotHex { expected: N * 2, found: text.chars().take(80).collect() };
    if text.len() != N * 2 || !text.is_ascii() {
        return Err(fail());
    }
    let mut bytes = [0; N];
    for (byte, digits) in bytes.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
        let digits = std::str::from_utf8(digits).map_err(|_| fail())?;
        if digits.starts_with('+') {
            return Err(fail());
        }
        *byte = u8::from_str_radix(digits, 16).map_err(|_| fail())?;
    }
    Ok(bytes)
}

/// Compares lexicographically, eight bytes at a time. The first eight nearly always decide, without a function call.
#[inline]
fn order<const N: usize>(one: &[u8; N], other: &[u8; N]) -> Ordering {
    let (ours, our_rest) = one.as_chunks::<8>();
    let (theirs, their_rest) = other.as_chunks::<8>();
    for (ours, theirs) in ours.iter().zip(theirs) {
        let order = u64::from_be_bytes(*ours).cmp(&u64::from_be_bytes(*theirs));
        if order.is_ne() {
            return order;
        }
    }
    our_rest.cmp(their_rest)
}

macro_rules! byte_id {
    ($(#[$doc:meta])* $name:ident, $len:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
        #[cbor(transparent)]
        pub struct $name(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; $len]);

        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                order(&self.0, &other.0)
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl $name {
            /// Length in bytes.
            pub const LEN: usize = $len;

            /// The bytes.
            pub fn as_bytes(&self) -> &[u8] {
                &self.0
            }

            /// Converts a slice; `None` if its length is wrong.
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(Self)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                Hex(&self.0).fmt(f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), Hex(&self.0[..self.0.len().min(6)]))
            }
        }

        impl FromStr for $name {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                parse_hex(text).map(Self)
            }
        }
    };
}

byte_id! {
    /// A space: SHA-256 of its genesis.
    SpaceId, 32
}
byte_id! {
    /// An author's ed25519 public key. It also identifies the node that holds the secret key: the libp2p PeerId is
    /// derived from it.
    AuthorKey, 32
}
byte_id! {
    /// The automerge actor: the first 16 bytes of SHA-256 of an incarnation.
    Actor, 16
}
byte_id! {
    /// SHA-256 of an automerge change chunk, as automerge computes it.
    ChangeHash, 32
}

impl ChangeHash {
    /// Returns true if the first byte is zero, as for 1 in 256 hashes. Automerge keeps extra data for such changes.
    pub fn begins_with_zero(&self) -> bool {
        self.0[0] == 0
    }
}

byte_id! {
    /// SHA-256 of a charter statement's signed bytes.
    StatementId, 32
}
byte_id! {
    /// A store's random ID, generated on creation and again on restore. It makes one store's positions invalid in
    /// another.
    StoreId, 16
}
byte_id! {
    /// Name of a gossip topic: a keyed hash of the space, so that it reveals nothing to an observer.
    Topic, 32
}

/// A document's name within its space, such as `config/web/prod`.
///
/// 1 to 512 bytes of UTF-8, segments separated by `/`, no empty segment, no control character.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DocumentName(Arc<str>);

impl DocumentName {
    /// Validates `name`.
    ///
    /// # Errors
    /// [`IdError::BadName`] naming the broken rule.
    pub fn new(name: impl Into<String>) -> Result<Self, IdError> {
        Self::checked(&name.into())
    }

    /// A name from the text of another, which needs no check.
    pub(crate) fn known(name: &str) -> Self {
        Self(name.into())
    }

    fn checked(name: &str) -> Result<Self, IdError> {
        if name.is_empty() {
            return Err(IdError::BadName("is empty"));
        }
        if name.len() > DOCUMENT_NAME_BYTES_MAX {
            return Err(IdError::BadName("is longer than 512 bytes"));
        }
        if name.chars().any(char::is_control) {
            return Err(IdError::BadName("holds a control character"));
        }
        if name.split('/').any(str::is_empty) {
            return Err(IdError::BadName("has an empty segment (a `/` at the start, at the end or doubled)"));
        }
        Ok(Self(name.into()))
    }

    /// Returns true if a segment is `.` or `..`. Such a name is valid, but unsafe in a URL.
    pub fn has_dot_segment(&self) -> bool {
        self.0.split('/').any(|segment| matches!(segment, "." | ".."))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl<C> Encode<C> for DocumentName {
    fn encode<W: minicbor::encode::Write>(
        &self,
        e: &mut minicbor::Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        e.str(&self.0)?.ok()
    }
}

impl<'b, C> Decode<'b, C> for DocumentName {
    fn decode(d: &mut minicbor::Decoder<'b>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        Self::checked(d.str()?).map_err(|error| minicbor::decode::Error::message(error.to_string()))
    }
}

impl fmt::Display for DocumentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for DocumentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

impl FromStr for DocumentName {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        Self::checked(text)
    }
}

/// A position in one node's sequence of commits, from which `watch` resumes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct Position {
    /// The store the commit happened in.
    #[n(0)]
    pub store: StoreId,
    /// The commit's number in that store, from 1.
    #[n(1)]
    pub commit: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.store, self.commit)
    }
}

impl FromStr for Position {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let fail = || IdError::NotHex { expected: StoreId::LEN * 2, found: text.chars().take(80).collect() };
        let (store, commit) = text.split_once('-').ok_or_else(fail)?;
        Ok(Self { store: store.parse()?, commit: commit.parse().map_err(|_| fail())? })
    }
}

/// Returns true if any run of this store may have issued a position. A run adds a 64-bit offset to the store's ID.
#[must_use]
pub fn is_of_store(position: Position, store: StoreId) -> bool {
    u64::try_from(u128::from_be_bytes(position.store.0).wrapping_sub(u128::from_be_bytes(store.0))).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn document_names_follow_the_rules() {
        for good in ["a", "config/web/prod", "with space", "ünïcode/雪", ".hidden/..", &"x".repeat(512)] {
            assert!(DocumentName::new(good).is_ok(), "{good}");
        }
        for bad in ["", "/a", "a/", "a//b", "tab\there", "nul\0", "\u{85}", &"x".repeat(513)] {
            assert!(DocumentName::new(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn text_forms_round_trip() {
        let id = SpaceId([0xa5; 32]);
        assert_eq!(id.to_string().parse(), Ok(id));
        assert!("+1".repeat(32).parse::<SpaceId>().is_err());
        let position = Position { store: StoreId([7; 16]), commit: 42 };
        assert_eq!(position.to_string().parse(), Ok(position));
        assert!("42".parse::<Position>().is_err());
    }
}
