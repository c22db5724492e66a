//! Gossip encryption: secret topic names and encrypted payloads.
//!
//! A removed member still gets gossip from the nodes that have not yet learnt of its removal. So every payload is
//! encrypted under the space's *epoch key*, a shared key that every removal of a member replaces. The topic name is a
//! keyed hash of the space.
//!
//! Encryption is deterministic, so that gossip recognises a repeated delta by its hash. [`open`] accepts no other
//! ciphertext for a plaintext, so a key holder cannot flood the network with variants of one payload. Observers can see
//! that two payloads are equal, which is intended.
//!
//! The keyed hashes are SHA-256 over a domain, the key and the data, each length-prefixed. This encoding is
//! prefix-free, so the result is a pseudo-random function (Coron, Dodis, Malinaud, Puniya: "Merkle-Damgard revisited",
//! CRYPTO 2005). Length extension, which HMAC exists to prevent, yields only hashes of inputs that are never used.
//!
//! The charter determines which nodes may hold the key.

use std::fmt;

use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use minicbor::{Decode, Encode};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::base::id::{SpaceId, Topic};

const VERSION: u8 = 0;
/// Marks payloads under a rotated key. A node that still has the ticket's key ignores them without a penalty.
const VERSION_ROTATED: u8 = 1;
const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;

/// Bytes that encryption adds: version, nonce, tag.
pub const SEAL_OVERHEAD: usize = 1 + NONCE_BYTES + TAG_BYTES;

/// The key that encrypts a space's gossip during one epoch.
#[derive(Clone, PartialEq, Eq)]
pub struct EpochKey {
    secret: Zeroizing<[u8; 32]>,
    /// The first byte of its ciphertexts. Not encoded with the key.
    version: u8,
}

impl<C> Encode<C> for EpochKey {
    fn encode<W: minicbor::encode::Write>(
        &self,
        e: &mut minicbor::Encoder<W>,
        ctx: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        secret_bytes::encode(&self.secret, e, ctx)
    }
}

impl<C> Decode<'_, C> for EpochKey {
    fn decode(d: &mut minicbor::Decoder<'_>, ctx: &mut C) -> Result<Self, minicbor::decode::Error> {
        Ok(Self { secret: secret_bytes::decode(d, ctx)?, version: VERSION })
    }
}

impl EpochKey {
    /// The same secret, as a replacement for the ticket's key.
    pub(crate) fn into_rotated(self) -> Self {
        Self { version: VERSION_ROTATED, ..self }
    }

    /// Creates a key from its secret bytes.
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self { secret: Zeroizing::new(bytes), version: VERSION }
    }

    /// A new key from a generator that was seeded by the operating system.
    pub fn random(rng: &mut ChaCha8Rng) -> Self {
        let mut key = Zeroizing::new([0; 32]);
        rng.fill_bytes(key.as_mut_slice());
        Self { secret: key, version: VERSION }
    }

    /// The secret bytes, for a store or an authenticated link.
    pub fn expose(&self) -> &[u8; 32] {
        &self.secret
    }

    fn hash(&self, domain: &str, data: &[u8]) -> [u8; 32] {
        // The layout of `codec::Signable`, hashed incrementally so that no copy of the key remains.
        let fields = [domain.as_bytes(), self.secret.as_slice(), data];
        let hash = fields.iter().fold(Sha256::new(), |hash, field| {
            let length = u32::try_from(field.len()).unwrap_or(u32::MAX);
            hash.chain_update(length.to_be_bytes()).chain_update(field)
        });
        hash.finalize().into()
    }

    fn cipher(&self) -> XChaCha20Poly1305 {
        let key = Zeroizing::new(self.hash("starling/seal-key", b""));
        XChaCha20Poly1305::new(&(*key).into())
    }

    fn nonce(&self, plaintext: &[u8]) -> XNonce {
        let mut nonce = [0; NONCE_BYTES];
        nonce.copy_from_slice(&self.hash("starling/seal-nonce", plaintext)[..NONCE_BYTES]);
        nonce.into()
    }
}

/// CBOR encoding of secret bytes that are wiped on drop.
pub(crate) mod secret_bytes {
    use minicbor::decode::{Decoder, Error};
    use minicbor::encode::{self, Encoder};
    use zeroize::Zeroizing;

    pub(crate) fn encode<C, W: encode::Write>(
        secret: &Zeroizing<[u8; 32]>,
        e: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        e.bytes(secret.as_slice())?.ok()
    }

    pub(crate) fn decode<C>(d: &mut Decoder<'_>, _: &mut C) -> Result<Zeroizing<[u8; 32]>, Error> {
        let bytes = d.bytes()?;
        let secret = <[u8; 32]>::try_from(bytes);
        secret.map(Zeroizing::new).map_err(|_| Error::message("a secret has 32 bytes"))
    }
}

impl fmt::Debug for EpochKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EpochKey(not shown)")
    }
}

/// Name of the gossip topic of `space` in the epoch of `key`.
pub fn topic(space: SpaceId, key: &EpochKey) -> Topic {
    Topic(key.hash("starling/topic", space.as_bytes()))
}

/// A decryption error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The input is too short to be a ciphertext.
    #[error("{0} bytes are too few for a sealed payload")]
    TooShort(usize),
    /// Made by a newer version. Not a protocol violation.
    #[error("sealed payload of unknown version {0}")]
    UnknownVersion(u8),
    /// Encrypted under another key, or altered in transit.
    #[error("the payload was sealed with another key, or changed")]
    Refused,
    /// Encrypted under this key, but not with the nonce derived from the plaintext.
    #[error("the payload was sealed with a nonce that does not belong to it")]
    WrongNonce,
}

impl OpenError {
    /// Returns true if a newer version may be able to read the payload.
    pub fn is_of_newer_version(&self) -> bool {
        matches!(self, Self::UnknownVersion(_))
    }
}

/// Encrypts `plaintext`. The output is a version byte, the nonce, and the ciphertext with its tag.
///
/// # Panics
/// Never: XChaCha20-Poly1305 takes up to 256 GiB, and payloads are bounded far below.
pub fn seal(key: &EpochKey, plaintext: &[u8]) -> Vec<u8> {
    let nonce = key.nonce(plaintext);
    let payload = Payload { msg: plaintext, aad: &[key.version] };
    let sealed = key.cipher().encrypt(&nonce, payload).expect("payloads stay below 256 GiB");
    let mut bytes = Vec::with_capacity(SEAL_OVERHEAD + plaintext.len());
    bytes.push(key.version);
    bytes.extend_from_slice(&nonce);
    bytes.extend_from_slice(&sealed);
    bytes
}

/// Decrypts the output of [`seal`].
///
/// # Errors
/// [`OpenError`] if the input is invalid or was encrypted under another key.
pub fn open(key: &EpochKey, sealed: &[u8]) -> Result<Vec<u8>, OpenError> {
    let (&version, rest) = sealed.split_first().ok_or(OpenError::TooShort(0))?;
    if version != key.version {
        return Err(if version < key.version {
            OpenError::Refused
        } else {
            OpenError::UnknownVersion(version)
        });
    }
    if sealed.len() < SEAL_OVERHEAD {
        return Err(OpenError::TooShort(sealed.len()));
    }
    let (head, ciphertext) = rest.split_at(NONCE_BYTES);
    let nonce = XNonce::try_from(head).map_err(|_| OpenError::TooShort(sealed.len()))?;
    let payload = Payload { msg: ciphertext, aad: &[key.version] };
    let plaintext = key.cipher().decrypt(&nonce, payload).map_err(|_| OpenError::Refused)?;
    if key.nonce(&plaintext) == nonce { Ok(plaintext) } else { Err(OpenError::WrongNonce) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec::Signable;
    use rand_chacha::rand_core::SeedableRng;

    fn key(byte: u8) -> EpochKey {
        EpochKey::from_bytes([byte; 32])
    }

    #[test]
    fn the_same_plaintext_gives_the_same_bytes_and_another_gives_others() {
        let one = seal(&key(7), b"starling");
        assert_eq!(one, seal(&key(7), b"starling"));
        assert_eq!(one.len(), b"starling".len() + SEAL_OVERHEAD);
        let other_text = seal(&key(7), b"starlinG");
        let other_key = seal(&key(8), b"starling");
        assert_ne!(one[1..25], other_text[1..25]);
        assert_ne!(one[1..25], other_key[1..25]);
        for length in [0, 1, 63, 64, 65, 48 * 1024] {
            let plaintext = vec![0xa5; length];
            assert_eq!(open(&key(7), &seal(&key(7), &plaintext)), Ok(plaintext));
        }
    }

    #[test]
    fn an_altered_or_foreign_ciphertext_does_not_decrypt() {
        let sealed = seal(&key(7), b"starling");
        for byte in 1..sealed.len() {
            let mut bent = sealed.clone();
            bent[byte] ^= 1;
            assert_eq!(open(&key(7), &bent), Err(OpenError::Refused), "byte {byte}");
        }
        assert_eq!(open(&key(8), &sealed), Err(OpenError::Refused));
        let mut newer = sealed.clone();
        newer[0] = 1;
        assert_eq!(open(&key(7), &newer), Err(OpenError::UnknownVersion(1)));
        for length in 0..SEAL_OVERHEAD {
            assert_eq!(open(&key(7), &sealed[..length]), Err(OpenError::TooShort(length)));
        }
    }

    #[test]
    fn a_holder_of_the_key_cannot_seal_one_text_in_two_ways() {
        let payload = Payload { msg: b"starling", aad: &[VERSION] };
        let nonce = XNonce::from([1; NONCE_BYTES]);
        let sealed = key(7).cipher().encrypt(&nonce, payload).unwrap();
        let variant = [&[VERSION], nonce.as_slice(), &sealed].concat();
        assert_eq!(open(&key(7), &variant), Err(OpenError::WrongNonce));
    }

    #[test]
    fn topics_depend_on_space_and_key() {
        let one = SpaceId([1; 32]);
        let two = SpaceId([2; 32]);
        assert_ne!(topic(one, &key(7)), topic(two, &key(7)));
        assert_ne!(topic(one, &key(7)), topic(one, &key(8)));
        // The layout is the same as for all other hashed bytes.
        let signable = Signable::new("starling/topic").bytes(&[7; 32]).bytes(&[1; 32]);
        assert_eq!(topic(one, &key(7)), Topic(signable.hash()));
    }

    #[test]
    fn random_keys_differ_and_are_not_shown() {
        let mut rng = ChaCha8Rng::from_seed([1; 32]);
        let one = EpochKey::random(&mut rng);
        let two = EpochKey::random(&mut rng);
        assert!(one != two);
        assert_eq!(format!("{one:?}"), "EpochKey(not shown)");
        let bytes = crate::base::codec::encode(&one);
        assert!(crate::base::codec::decode::<EpochKey>(&bytes, "epoch key").unwrap() == one);
        assert!(crate::base::codec::decode::<EpochKey>(&bytes[..20], "epoch key").is_err());
    }
}
