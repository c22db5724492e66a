//! The dial policy of a leaf. It saves traffic by connecting only to its hubs, which are its seeds and the peers that
//! it has reached before.
//!
//! With fewer than two connections it also looks for another hub, by trying one member at a time.
//!
//! No heartbeat tells a leaf that a hub is back, so it redials with the short backoff of a stranded node. A metered
//! leaf saves those bytes.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;

use super::plan::{Candidate, Need, candidates_among, dial_some, due_when_stranded};
use super::{ConnectAction, ConnectPolicy, DialTarget};
use crate::base::limits::DIALS_MAX;
use crate::base::time::Moment;

/// Number of connections at which the search for hubs stops. Two tolerate one failure.
const HUBS_WANTED: usize = 2;
/// Minimum interval between dials to members that may be hubs.
const SEARCH_SPACING: Duration = Duration::from_secs(30);
/// Failures after which the backoff of a hub is at its usual maximum.
const FAILURES_AT_MAX: u32 = 8;
/// While another hub is connected, each further failure adds this to a metered leaf's backoff.
const SPARE_PAUSE_STEP: Duration = Duration::from_secs(60);
/// Maximum number of such steps, so that a spare hub is found within ten minutes of its return.
const SPARE_PAUSE_STEPS_MAX: u32 = 9;

/// Dials the due targets, and returns the time at which another dial may be due.
pub(super) fn dial(
    policy: &mut ConnectPolicy,
    now: Moment,
    rng: &mut ChaCha8Rng,
    actions: &mut Vec<ConnectAction>,
) -> Option<Moment> {
    let degree = policy.degree();
    // Most members are leaves without an address, and this runs after every change of a member's state.
    let dialable = policy.known.with_address().filter(|peer| policy.wanted.contains(*peer));
    let mut all = candidates_among(policy, now, Need::Connections, dialable);
    all.retain_mut(|candidate| {
        let steps = candidate.failures.saturating_sub(FAILURES_AT_MAX).min(SPARE_PAUSE_STEPS_MAX);
        match candidate.target {
            DialTarget::Peer(peer) if !policy.has_reached(peer) => {
                candidate.due = candidate.due.max(policy.bridge_next);
                policy.known.attempts(peer).is_some_and(|attempts| {
                    let is_promising = attempts.is_untried() && policy.wanted.is_present(peer);
                    !attempts.is_behind_nat() && (degree == 0 || (degree < HUBS_WANTED && is_promising))
                })
            }
            _ if !policy.is_metered => {
                candidate.due = due_when_stranded(policy, &candidate.target).unwrap_or(candidate.due);
                true
            }
            _ if degree > 0 => {
                candidate.due = candidate.due + SPARE_PAUSE_STEP * steps;
                true
            }
            _ => true,
        }
    });
    let later = all.iter().map(|candidate| candidate.due).filter(|due| *due > now).min();
    all.retain(|candidate| candidate.due <= now);
    let is_hub = |candidate: &Candidate| match candidate.target {
        DialTarget::Peer(peer) => policy.has_reached(peer),
        DialTarget::Seed(_) => true,
    };
    let (hubs, others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_hub);
    // The result of each dial wakes the policy, which then dials the targets that were left out.
    let slots = DIALS_MAX.saturating_sub(policy.dialling.len());
    actions.extend(dial_some(policy, now, rng, hubs, slots));
    if !others.is_empty() && policy.dialling.len() < DIALS_MAX {
        actions.extend(dial_some(policy, now, rng, others, 1));
        policy.bridge_next = now + SEARCH_SPACING;
    }
    later
}
