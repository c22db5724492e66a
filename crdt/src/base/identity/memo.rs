//! A cache of valid signatures, for running many nodes in one process.
//!
//! The cache never changes a verdict. It holds only signatures that were verified or made in this process, keyed by a
//! hash of key, bytes and signature; any other signature is checked. It is off outside [`with_signature_cache`], because a
//! single node sees most signatures only once.
//!
//! It is per thread rather than per replica, so that all nodes of a simulation share it.

use std::cell::RefCell;
use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use super::Signature;
use crate::base::codec::Signable;
use crate::base::id::AuthorKey;

/// Capacity of the signature cache, at 32 bytes per entry. A full cache is cleared, and signatures are checked again.
pub const SIGNATURES_REMEMBERED_MAX: usize = 1 << 20;

thread_local! {
    static VALID_SIGNATURES: RefCell<Option<BTreeSet<[u8; 32]>>> = const { RefCell::new(None) };
}

/// Runs `work` with the signature cache enabled on this thread, so that each valid signature is checked once. Nested
/// calls share the outer cache.
pub fn with_signature_cache<T>(work: impl FnOnce() -> T) -> T {
    /// Drops the cache, even if `work` panics.
    struct Forget;
    impl Drop for Forget {
        fn drop(&mut self) {
            VALID_SIGNATURES.with_borrow_mut(|good| *good = None);
        }
    }
    if is_on() {
        return work();
    }
    VALID_SIGNATURES.with_borrow_mut(|good| *good = Some(BTreeSet::new()));
    let _forget = Forget;
    work()
}

pub(super) fn is_on() -> bool {
    VALID_SIGNATURES.with_borrow(Option::is_some)
}

/// Returns `Ok` for a cached signature; otherwise runs `check` and caches a success.
pub(super) fn verdict<E>(
    key: &AuthorKey,
    signable: &Signable,
    signature: &Signature,
    check: impl FnOnce() -> Result<(), E>,
) -> Result<(), E> {
    if !is_on() {
        return check();
    }
    let cache_key = cache_key(key, signable, signature);
    if VALID_SIGNATURES.with_borrow(|good| good.as_ref().is_some_and(|good| good.contains(&cache_key))) {
        return Ok(());
    }
    check()?;
    remember(cache_key);
    Ok(())
}

/// Caches a signature that `key` has just made.
pub(super) fn signed(key: impl FnOnce() -> AuthorKey, signable: &Signable, signature: &Signature) {
    if is_on() {
        remember(cache_key(&key(), signable, signature));
    }
}

fn remember(cache_key: [u8; 32]) {
    VALID_SIGNATURES.with_borrow_mut(|good| {
        if let Some(good) = good {
            if good.len() >= SIGNATURES_REMEMBERED_MAX {
                good.clear();
            }
            good.insert(cache_key);
        }
    });
}

fn cache_key(key: &AuthorKey, signable: &Signable, signature: &Signature) -> [u8; 32] {
    let hash = Sha256::new().chain_update(key.0).chain_update(signature.0);
    hash.chain_update(signable.as_slice()).finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::identity::{BadSignature, Identity, verify};

    #[test]
    fn a_cached_signature_is_not_checked_again_and_an_altered_one_is() {
        let one = Identity::from_seed(&[1; 32]);
        let two = Identity::from_seed(&[2; 32]);
        let signable = Signable::new("starling/test").number(7);
        let other = Signable::new("starling/test").number(8);
        let signature = one.sign(&signable);
        let checks = |key: AuthorKey, signable: &Signable, signature: &Signature| {
            let mut checks = 0;
            let verdict = verdict(&key, signable, signature, || {
                checks += 1;
                verify(key, signable, signature)
            });
            (checks, verdict)
        };
        assert_eq!(checks(one.key(), &signable, &signature), (1, Ok(())), "nothing is remembered yet");
        with_signature_cache(|| {
            assert_eq!(checks(one.key(), &signable, &signature), (1, Ok(())));
            assert_eq!(checks(one.key(), &signable, &signature), (0, Ok(())));
            let own = two.sign(&other);
            assert_eq!(checks(two.key(), &other, &own), (0, Ok(())), "who signs knows that it is good");
            let mut bent = signature;
            bent.0[3] ^= 1;
            for _ in 0..2 {
                assert_eq!(checks(one.key(), &signable, &bent), (1, Err(BadSignature)));
                assert_eq!(checks(two.key(), &signable, &signature), (1, Err(BadSignature)));
                assert_eq!(checks(one.key(), &other, &signature), (1, Err(BadSignature)));
            }
        });
        assert_eq!(checks(one.key(), &signable, &signature), (1, Ok(())), "and forgotten afterwards");
    }
}
