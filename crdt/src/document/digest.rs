//! 64-bit digests by which the merge rules recognise equal values.
//!
//! They are the same on every platform and are never sent. They are not cryptographic: a writer who forges a
//! collision hides a value that it could have deleted anyway, and every node still shows the same document.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::json::Json;
use crate::history::chunk::{Action, Scalar};

/// Folds a word into a digest, with the finaliser of SplitMix64.
pub(super) fn fold(digest: u64, word: u64) -> u64 {
    let mut mixed = digest.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ word;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

pub(super) fn of_bytes(bytes: &[u8]) -> u64 {
    bytes.chunks(8).fold(bytes.len() as u64, |digest, chunk| {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        fold(digest, u64::from_le_bytes(word))
    })
}

/// The word that an operation adds to the digest of each enclosing object that its change created.
pub(super) fn of_member(name: &str, depth: u8, content: u64) -> u64 {
    [u64::from(depth), content].into_iter().fold(of_bytes(name.as_bytes()), fold)
}

/// Comparable only with other results of this function.
pub(super) fn of_json(value: &Json) -> u64 {
    of_bytes(value.to_text().as_bytes())
}

/// Digest of the value that an operation writes. For a counter or an increment, this is the amount itself.
pub(super) fn of_action(action: Action<'_>) -> u64 {
    match action {
        Action::Increment(amount) | Action::Put(Scalar::Counter(amount)) => amount.cast_unsigned(),
        Action::Delete | Action::Unsupported => 0,
        Action::MakeMap => fold(1, 0),
        Action::MakeList => fold(2, 0),
        Action::MakeText => fold(3, 0),
        Action::Put(Scalar::Null) => fold(4, 0),
        Action::Put(Scalar::Bool(value)) => fold(5, u64::from(value)),
        Action::Put(Scalar::Unsigned(number)) => fold(6, number),
        Action::Put(Scalar::Integer(number)) => fold(7, number.cast_unsigned()),
        Action::Put(Scalar::Float(number)) => fold(8, number.to_bits()),
        Action::Put(Scalar::Text(text)) => fold(9, of_bytes(text.as_bytes())),
        Action::Put(Scalar::Bytes(bytes)) => fold(10, of_bytes(bytes)),
        Action::Put(Scalar::Time(ms)) => fold(11, ms.cast_unsigned()),
    }
}

/// The ASCII character with this [`of_action`] digest. Any other character reads as a letter.
pub(super) fn to_ascii(digest: u64) -> u8 {
    static BYTES: LazyLock<BTreeMap<u64, u8>> = LazyLock::new(|| {
        let digest = |byte| of_action(Action::Put(Scalar::Text(char::from(byte).encode_utf8(&mut [0; 4]))));
        (0..128).map(|byte: u8| (digest(byte), byte)).collect()
    });
    BYTES.get(&digest).copied().unwrap_or(b'x')
}
