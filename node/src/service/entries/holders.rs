//! Arbitrates between processes that refresh the same entry through this node, as when a service is being replaced.
//!
//! The node has one slot for each name. Each process identifies itself by a *holder* number, its start time. The
//! highest keeps the slot for as long as it refreshes, so an older process neither overwrites nor removes its
//! successor's entry. Holders are kept in memory only.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use starling_crdt::base::id::{DocumentName, SpaceId};
use starling_crdt::base::locks::lock;
use starling_crdt::base::time::Moment;

/// Longest claim without a refresh. `register` refreshes at least once a minute.
const CLAIM_MAX: Duration = Duration::from_secs(90);
/// Most claims. Beyond that, the latest put wins.
const CLAIMS_MAX: usize = 16_384;

#[derive(Default)]
pub(in crate::service) struct Holders(Mutex<BTreeMap<(SpaceId, DocumentName), Claim>>);

struct Claim {
    holder: u64,
    until: Moment,
}

impl Holders {
    /// Returns true if a holder's put may proceed, and records it. A TTL of zero is a removal.
    pub(super) fn admit(
        &self,
        key: (SpaceId, DocumentName),
        holder: u64,
        ttl: Duration,
        now: Moment,
    ) -> bool {
        let mut claims = lock(&self.0);
        let current = claims.get(&key).filter(|claim| claim.until > now).map(|claim| claim.holder);
        if current.is_some_and(|current| current > holder || (current < holder && ttl.is_zero())) {
            return false;
        }
        if claims.remove(&key).is_none() {
            claims.retain(|_, claim| claim.until > now);
        }
        if claims.len() < CLAIMS_MAX {
            // Half a TTL outlasts one refresh interval, and leaves another holder time to take over before the expiry.
            claims.insert(key, Claim { holder, until: now + (ttl / 2).min(CLAIM_MAX) });
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_holder_keeps_the_name_until_it_removes_it_or_falls_silent() {
        let holders = Holders::default();
        for (second, holder, ttl, expected) in [
            (0, 1, 30, true),
            (1, 2, 0, false),
            (2, 2, 30, true),
            (3, 1, 30, false),
            (4, 1, 0, false),
            (17, 1, 30, true),
            (18, 2, 30, true),
            (19, 2, 0, true),
            (19, 1, 30, true),
        ] {
            let key = (SpaceId([1; 32]), "a".parse().expect("a name"));
            let admitted = holders.admit(key, holder, Duration::from_secs(ttl), Moment(second * 1_000_000));
            assert_eq!(admitted, expected, "at {second} s");
        }
    }
}
