//! Compares the signature check that uses precomputed tables with `verify_strict`.

use curve25519_dalek::constants::EIGHT_TORSION;
use curve25519_dalek::{EdwardsPoint, Scalar};
use ed25519_dalek::VerifyingKey;
use sha2::{Digest, Sha512};
use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::identity::Signature;
use starling_crdt::base::identity::accepts_with_new_table;

/// Signs a message with a key and a nonce that the input chooses, and may then damage the result.
///
/// The input is a byte of flags, the secret, the nonce, a mask for the key and the signature, and the message. Missing
/// bytes are zero, so short inputs give points of small order.
pub(super) fn signature(bytes: &[u8]) {
    fn part<const N: usize>(bytes: &[u8], start: usize) -> [u8; N] {
        std::array::from_fn(|at| bytes.get(start + at).copied().unwrap_or(0))
    }
    let [flags] = part(bytes, 0);
    let message = bytes.get(161..).unwrap_or_default();
    let [secret, nonce] = [1, 33].map(|start| Scalar::from_bytes_mod_order(part(bytes, start)));
    // Three bits each add a point of small order to the key and to the nonce. Two more apply the mask.
    let point = |scalar, torsion: u8| {
        (EdwardsPoint::mul_base(&scalar) + EIGHT_TORSION[usize::from(torsion % 8)]).compress().0
    };
    let masked = |bit: u8, value: [u8; 32], start| -> [u8; 32] {
        let mask: [u8; 32] = if flags & bit == 0 { [0; 32] } else { part(bytes, start) };
        std::array::from_fn(|at| value[at] ^ mask[at])
    };
    let key = masked(0x40, point(secret, flags), 65);
    let r = masked(0x40, point(nonce, flags >> 3), 97);
    let hash = Scalar::from_bytes_mod_order_wide(&Sha512::digest([&r, &key, message].concat()).into());
    let signature = part(&[r, masked(0x80, (nonce + hash * secret).to_bytes(), 129)].concat(), 0);
    let strict = VerifyingKey::from_bytes(&key)
        .and_then(|key| key.verify_strict(message, &ed25519_dalek::Signature::from_bytes(&signature)));
    assert_eq!(accepts_with_new_table(AuthorKey(key), message, &Signature(signature)), strict.is_ok());
}
