//! Faster signature checks for authors that sign many deltas, with precomputed multiples of their keys.
//!
//! A check computes `s·B − k·A` and compares it with `R`, as `verify_strict` does. With tables for the base point `B`
//! and the key `A`, that needs no point doublings and takes a third of the time. This path only ever accepts: a
//! signature that it does not accept goes to `verify_strict`. All inputs are public, so it need not run in constant
//! time.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::sync::{Arc, LazyLock, Mutex};

use curve25519_dalek::constants::{ED25519_BASEPOINT_POINT, EIGHT_TORSION};
use curve25519_dalek::edwards::{CompressedEdwardsY, EdwardsPoint};
use curve25519_dalek::scalar::Scalar;
use sha2::{Digest, Sha512};

use super::{Signature, Signed};
use crate::base::id::AuthorKey;
use crate::base::locks::lock;

/// Bits per digit. The table of the base point or of a busy key takes 640 KiB, and another key's 128 KiB.
const BASE_DIGIT_BITS: usize = 8;
const KEY_DIGIT_BITS: usize = 5;
/// A scalar has 253 bits. One more takes the carry of signed digits.
const SCALAR_BITS: usize = 254;

/// Checks after which the counts start again, and keys that were rarely used lose their tables.
const PERIOD_CHECKS: u32 = 2_048;
/// Checks in one period from which a key has a table. Building one costs about three checks.
const FREQUENT_CHECKS: u32 = 16;
/// Checks in one period from which a key is busy, as at most four can be. Its larger table pays off after 200 checks.
const BUSY_CHECKS: u32 = PERIOD_CHECKS / 4;
/// Most tables of keys.
const TABLES_MAX: usize = 32;

static BASE: LazyLock<Multiples> = LazyLock::new(|| Multiples::of(ED25519_BASEPOINT_POINT, BASE_DIGIT_BITS));
static SMALL_ORDER: LazyLock<[[u8; 32]; 8]> = LazyLock::new(|| EIGHT_TORSION.map(|point| point.compress().0));
static FREQUENT: Mutex<FrequentKeys> = Mutex::new(FrequentKeys::new());

/// For each signature, true if its key has a table and it is valid. False means that it is still unchecked.
pub(super) fn accepted(signed: &[&Signed]) -> Vec<bool> {
    let tables = {
        let mut frequent = lock(&FREQUENT);
        Vec::from_iter(signed.iter().map(|signed| frequent.table(signed.key)))
    };
    let checks = tables.iter().zip(signed);
    accepted_by(
        checks.map(|(table, signed)| (table.as_deref(), signed.signable.as_slice(), &signed.signature)),
    )
}

/// The verdict of the table for any key, for comparison with `verify_strict`.
#[must_use]
pub fn accepts_with_new_table(key: AuthorKey, message: &[u8], signature: &Signature) -> bool {
    accepted_by([(KeyTable::of(key, KEY_DIGIT_BITS).as_ref(), message, signature)].into_iter()) == [true]
}

/// Encoding a point needs a field inversion, which all of these share.
fn accepted_by<'a>(
    checks: impl Iterator<Item = (Option<&'a KeyTable>, &'a [u8], &'a Signature)>,
) -> Vec<bool> {
    let nonces = Vec::from_iter(
        checks.map(|(table, message, signature)| Some((table?.nonce(message, signature)?, signature))),
    );
    let points = Vec::from_iter(nonces.iter().flatten().map(|(point, _)| *point));
    let encoded = if points.is_empty() { Vec::new() } else { EdwardsPoint::compress_batch_alloc(&points) };
    let mut encoded = encoded.iter();
    let is_valid = |signature: &Signature, point: &CompressedEdwardsY| {
        // If the encodings are equal, the point is `R`.
        signature.0.starts_with(&point.0) && !SMALL_ORDER.contains(&point.0)
    };
    let verdicts = nonces.iter().map(|nonce| Some(is_valid(nonce.as_ref()?.1, encoded.next()?)));
    verdicts.map(|verdict| verdict == Some(true)).collect()
}

/// For each digit position `i`, a point's multiples `d · 2^(i · digit_bits)` for `d` from 1 to half the radix.
struct Multiples {
    digit_bits: usize,
    points: Vec<EdwardsPoint>,
}

impl Multiples {
    fn of(mut unit: EdwardsPoint, digit_bits: usize) -> Self {
        let digits = SCALAR_BITS.div_ceil(digit_bits);
        let half = 1 << (digit_bits - 1);
        let mut points = Vec::with_capacity(digits * half);
        for _ in 0..digits {
            let mut multiple = EdwardsPoint::default();
            for _ in 0..half {
                multiple += unit;
                points.push(multiple);
            }
            unit = multiple + multiple;
        }
        Self { digit_bits, points }
    }

    /// Adds `scalar` times the point to `sum`.
    fn add_product(&self, sum: &mut EdwardsPoint, scalar: &Scalar) {
        // Two large tables do not fit a core's cache. Reading the terms first overlaps the misses.
        for (term, _) in self.terms(scalar) {
            black_box(*term);
        }
        for (term, is_negative) in self.terms(scalar) {
            if is_negative {
                *sum -= term;
            } else {
                *sum += term;
            }
        }
    }

    /// The multiple for each nonzero digit of `scalar`, and whether the digit is negative.
    fn terms(&self, scalar: &Scalar) -> impl Iterator<Item = (&EdwardsPoint, bool)> {
        let radix = 1 << self.digit_bits;
        let mut carry = false;
        let byte = |at: usize| scalar.as_bytes().get(at).copied().map_or(0, usize::from);
        self.points.chunks(radix / 2).enumerate().filter_map(move |(position, multiples)| {
            let bit = position * self.digit_bits;
            let bits = (byte(bit / 8) | byte(bit / 8 + 1) << 8) >> (bit % 8);
            let digit = (bits & (radix - 1)) + usize::from(carry);
            // A digit above half the radix counts as `digit - radix`, and carries one.
            carry = digit > radix / 2;
            Some((&multiples[digit.min(radix - digit).checked_sub(1)?], carry))
        })
    }
}

/// A key, and the multiples of its negation.
struct KeyTable {
    key: AuthorKey,
    negated: Multiples,
}

impl KeyTable {
    /// Returns `None` for a key with which `verify_strict` accepts nothing.
    fn of(key: AuthorKey, digit_bits: usize) -> Option<Self> {
        let point = CompressedEdwardsY(key.0).decompress().filter(|point| !point.is_small_order())?;
        Some(Self { key, negated: Multiples::of(-point, digit_bits) })
    }

    /// The point that a valid signature has as its `R`.
    fn nonce(&self, message: &[u8], signature: &Signature) -> Option<EdwardsPoint> {
        let ([r, s], _) = signature.0.as_chunks::<32>() else { return None };
        let s = Scalar::from_canonical_bytes(*s).into_option()?;
        let hash = Sha512::new().chain_update(r).chain_update(self.key.0).chain_update(message).finalize();
        let mut expected = EdwardsPoint::default();
        BASE.add_product(&mut expected, &s);
        self.negated.add_product(&mut expected, &Scalar::from_bytes_mod_order_wide(&hash.into()));
        Some(expected)
    }
}

/// The keys of the current period's checks, and the tables of the frequent ones.
struct FrequentKeys {
    checks: u32,
    counts: BTreeMap<AuthorKey, u32>,
    tables: BTreeMap<AuthorKey, Arc<KeyTable>>,
}

impl FrequentKeys {
    const fn new() -> Self {
        Self { checks: 0, counts: BTreeMap::new(), tables: BTreeMap::new() }
    }

    /// Counts a check, and returns the key's table if it has one.
    fn table(&mut self, key: AuthorKey) -> Option<Arc<KeyTable>> {
        if self.checks == PERIOD_CHECKS {
            let counts = std::mem::take(&mut self.counts);
            self.tables.retain(|key, table| {
                let needed =
                    if table.negated.digit_bits == BASE_DIGIT_BITS { BUSY_CHECKS } else { FREQUENT_CHECKS };
                counts.get(key).is_some_and(|count| *count >= needed)
            });
            self.checks = 0;
        }
        let count = self.counts.entry(key).or_default();
        self.checks += 1;
        *count += 1;
        let digit_bits = match self.tables.get(&key).map(|table| table.negated.digit_bits) {
            None if *count == FREQUENT_CHECKS && self.tables.len() < TABLES_MAX => Some(KEY_DIGIT_BITS),
            Some(KEY_DIGIT_BITS) if *count == BUSY_CHECKS => Some(BASE_DIGIT_BITS),
            _ => None,
        };
        self.tables
            .extend(digit_bits.and_then(|bits| KeyTable::of(key, bits)).map(|table| (key, Arc::new(table))));
        self.tables.get(&key).cloned()
    }
}

#[cfg(test)]
mod tests {
    use ed25519_dalek::VerifyingKey;

    use super::*;
    use crate::base::identity::Identity;

    fn scalar(seed: impl AsRef<[u8]>) -> Scalar {
        Scalar::from_bytes_mod_order_wide(&Sha512::digest(seed).into())
    }

    /// Asserts that both checks agree, and returns their verdict.
    fn verdict(key: AuthorKey, table: Option<&KeyTable>, message: &[u8], signature: [u8; 64]) -> bool {
        let strict = VerifyingKey::from_bytes(&key.0)
            .and_then(|key| key.verify_strict(message, &ed25519_dalek::Signature::from_bytes(&signature)));
        let other = Signature([1; 64]);
        let checks =
            [(table, message, &other), (None, message, &other), (table, message, &Signature(signature))];
        assert_eq!(accepted_by(checks.into_iter()), [false, false, strict.is_ok()]);
        strict.is_ok()
    }

    /// Signs with a chosen nonce point, whose part in the prime-order group is `nonce` times the base point.
    fn sign(
        key: AuthorKey,
        secret: Scalar,
        (nonce, point): (Scalar, EdwardsPoint),
        message: &[u8],
    ) -> [u8; 64] {
        let r = point.compress().0;
        let s = nonce + scalar([&r, &key.0, message].concat()) * secret;
        [r, s.to_bytes()].concat().try_into().expect("64 bytes")
    }

    #[test]
    fn products_equal_the_library_s() {
        let point = EdwardsPoint::mul_base(&scalar("point")) + EIGHT_TORSION[1];
        let repeated =
            |byte| Scalar::from_bytes_mod_order(std::array::from_fn(|at| if at < 31 { byte } else { 15 }));
        let scalars = [Scalar::ZERO, Scalar::ONE, -Scalar::ONE].into_iter();
        let scalars =
            scalars.chain([0x7f, 0x80, 0x81, 0xff].map(repeated)).chain((0..40).map(|seed| scalar([seed])));
        let tables = [KEY_DIGIT_BITS, BASE_DIGIT_BITS].map(|bits| Multiples::of(point, bits));
        for scalar in scalars {
            for table in &tables {
                let mut product = EdwardsPoint::default();
                table.add_product(&mut product, &scalar);
                assert_eq!(product, point * scalar, "{scalar:?}");
            }
        }
    }

    #[test]
    fn altered_signatures_get_the_strict_verdict() {
        let secret = scalar("secret");
        let nonce = scalar("nonce");
        let key = AuthorKey(EdwardsPoint::mul_base(&secret).compress().0);
        let table = KeyTable::of(key, BASE_DIGIT_BITS);
        let good = sign(key, secret, (nonce, EdwardsPoint::mul_base(&nonce)), b"m");
        assert!(verdict(key, table.as_ref(), b"m", good) && !verdict(key, table.as_ref(), b"n", good));
        for bit in 0..512 {
            let mut altered = good;
            altered[bit / 8] ^= 1 << (bit % 8);
            assert!(!verdict(key, table.as_ref(), b"m", altered), "{bit}");
        }
        // Adding the group's order to `s` keeps the equation true.
        let mut unreduced = good;
        let mut carry = 1;
        for (byte, order_less_one) in unreduced[32..].iter_mut().zip((-Scalar::ONE).to_bytes()) {
            [*byte, carry] = (u16::from(*byte) + u16::from(order_less_one) + u16::from(carry)).to_le_bytes();
        }
        assert!(!verdict(key, table.as_ref(), b"m", unreduced));
    }

    #[test]
    fn points_of_small_or_mixed_order_get_the_strict_verdict() {
        let mut accepted = 0;
        for secret in [Scalar::ZERO, scalar("secret")] {
            for key_torsion in EIGHT_TORSION {
                let key = AuthorKey((EdwardsPoint::mul_base(&secret) + key_torsion).compress().0);
                let table = KeyTable::of(key, KEY_DIGIT_BITS);
                for (nonce, torsion) in
                    [Scalar::ZERO, scalar("nonce")].iter().flat_map(|n| EIGHT_TORSION.map(|t| (*n, t)))
                {
                    let signature =
                        sign(key, secret, (nonce, EdwardsPoint::mul_base(&nonce) + torsion), b"m");
                    let is_valid = verdict(key, table.as_ref(), b"m", signature);
                    assert!(!is_valid || (secret != Scalar::ZERO && nonce != Scalar::ZERO));
                    accepted += u32::from(is_valid);
                }
            }
        }
        assert!(accepted > 1, "only the ordinary signature was accepted");
    }

    #[test]
    fn only_frequent_keys_have_tables() {
        let keys = Vec::from_iter((0..=TABLES_MAX as u8).map(|seed| Identity::from_seed(&[seed; 32]).key()));
        let mut frequent = FrequentKeys::new();
        for round in 1..=FREQUENT_CHECKS {
            let with_table = keys.iter().filter(|key| frequent.table(**key).is_some()).count();
            assert_eq!(with_table, if round < FREQUENT_CHECKS { 0 } else { TABLES_MAX });
        }
        (0..3 * PERIOD_CHECKS).for_each(|_| drop(frequent.table(keys[TABLES_MAX])));
        let tables =
            Vec::from_iter(frequent.tables.iter().map(|(key, table)| (*key, table.negated.digit_bits)));
        assert_eq!(tables, [(keys[TABLES_MAX], BASE_DIGIT_BITS)]);
    }
}
