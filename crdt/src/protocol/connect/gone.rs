//! Occasional dials to short-lived members that are presumed gone, so that one that was only partitioned returns.
//!
//! Only those that are gone by absence are dialled, not those that announced a final leave. One rate covers them all,
//! however many there are. It decays after each departure, and favours the latest.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;

use super::plan::{dial_once, is_dialable};
use super::{ConnectAction, ConnectPolicy};
use crate::base::backoff::Backoff;
use crate::base::id::AuthorKey;
use crate::base::jitter::shuffle;
use crate::base::time::Moment;

/// The time between dials. A node without neighbours keeps the first.
const SPACING: Backoff = Backoff::new(Duration::from_secs(20), Duration::from_secs(10 * 60));

#[derive(Debug, Default)]
pub(super) struct GonePeers {
    /// Maps each to false if it has announced its end. It then dials by itself if it ever returns.
    pub(super) may_run: BTreeMap<AuthorKey, bool>,
    dial_at: Option<Moment>,
    dials: u32,
}

impl ConnectPolicy {
    /// Records a member that is gone in all its spaces. Call [`Self::unwant`] first.
    pub(crate) fn set_gone(&mut self, now: Moment, peer: AuthorKey, may_run: bool) {
        self.gone.may_run.insert(peer, may_run);
        if may_run && self.known.is_known(peer) {
            let soon = now + SPACING.delay(0);
            self.gone.dial_at = Some(self.gone.dial_at.map_or(soon, |at| at.min(soon)));
            self.gone.dials = 0;
            self.wake(now);
        }
    }

    pub(crate) fn set_all_gone(&mut self, now: Moment, may_run: BTreeMap<AuthorKey, bool>) {
        if !may_run.is_empty() {
            self.gone.dial_at.get_or_insert(now);
            self.wake(now);
        }
        self.gone.may_run = may_run;
    }

    pub(crate) fn gone(&self) -> impl Iterator<Item = AuthorKey> {
        self.gone.may_run.keys().copied()
    }
}

/// Makes the dial that is due, and returns the time of the next.
pub(super) fn dial(
    policy: &mut ConnectPolicy,
    now: Moment,
    rng: &mut ChaCha8Rng,
    actions: &mut Vec<ConnectAction>,
) -> Option<Moment> {
    if policy.gone.dial_at.take_if(|at| *at <= now).is_none() {
        return policy.gone.dial_at;
    }
    let may_run = |peer: &AuthorKey| {
        policy.gone.may_run.get(peer) == Some(&true) && (!policy.is_leaf || policy.has_reached(*peer))
    };
    let mut peers = Vec::from_iter(policy.known.with_address().filter(may_run));
    peers.first()?;
    let dials = policy.gone.dials.wrapping_add(1);
    policy.gone.dials = dials;
    policy.gone.dial_at = Some(now + SPACING.delay(if policy.degree() == 0 { 0 } else { dials }));
    // Every second dial picks among the latest 4, every fourth among the latest 16, and so on.
    peers.retain(|peer| is_dialable(policy, now, *peer));
    peers.sort_by_key(|peer| Reverse(policy.known.recency(*peer)));
    peers.truncate(4_usize.saturating_pow(dials.trailing_zeros() + 1));
    shuffle(rng, &mut peers);
    actions.extend(peers.first().and_then(|peer| dial_once(policy, now, *peer)));
    policy.gone.dial_at
}
