//! The current faults of listeners, dials and syncs, and the recent traffic, for `status` and its warnings.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use starling_crdt::base::id::AuthorKey;
use starling_crdt::base::limits::PEERS_KNOWN_MAX;
use starling_crdt::base::locks::lock;

use crate::network::PeerBytes;

/// Maximum number of failed dials that are kept. The oldest is dropped first.
const FAILED_DIALS_MAX: usize = 16;
/// Interval between samples of the traffic totals.
const SAMPLE_SPACING: Duration = Duration::from_secs(10 * 60);
/// The period that the reported traffic covers, once the node has run for that long.
const TRAFFIC_WINDOW: Duration = Duration::from_secs(24 * 60 * 60);

/// The last failure of a dial.
#[derive(Clone, Debug)]
pub(crate) struct FailedDial {
    pub(crate) addresses: Vec<String>,
    /// True for a seed, and false for the addresses that a member announced.
    pub(crate) is_seed: bool,
    /// False if the node's own settings rule out all of the addresses.
    pub(crate) is_allowed: bool,
    pub(crate) reason: String,
    pub(crate) at: Instant,
}

/// Consecutive failures to sync with a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailingSync {
    pub(crate) count: u32,
    pub(crate) first: Instant,
    pub(crate) last: Instant,
}

/// The faults at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Faults {
    /// The configured addresses that are not bound, each with the reason.
    pub(crate) unbound: BTreeMap<String, String>,
    /// Oldest first.
    pub(crate) dials: VecDeque<FailedDial>,
    pub(crate) syncs: BTreeMap<AuthorKey, FailingSync>,
}

#[derive(Debug, Default)]
struct State {
    faults: Faults,
    /// The totals at intervals, oldest first.
    samples: VecDeque<(Instant, PeerBytes)>,
}

/// Written by the network and the driver, and read by the service. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Diagnostics(Arc<Mutex<State>>);

impl Diagnostics {
    fn state(&self) -> MutexGuard<'_, State> {
        // No update can leave the state inconsistent.
        lock(&self.0)
    }

    pub(crate) fn faults(&self) -> Faults {
        self.state().faults.clone()
    }

    pub(crate) fn set_unbound(&self, unbound: BTreeMap<String, String>) {
        self.state().faults.unbound = unbound;
    }

    /// Forgets the failures of dials to any of these addresses.
    pub(crate) fn forget_dials(&self, addresses: &[String]) {
        self.state()
            .faults
            .dials
            .retain(|dial| !dial.addresses.iter().any(|address| addresses.contains(address)));
    }

    pub(crate) fn dial_failed(&self, dial: FailedDial) {
        let dials = &mut self.state().faults.dials;
        dials.retain(|other| other.addresses != dial.addresses);
        if dials.len() >= FAILED_DIALS_MAX {
            dials.remove(dials.iter().position(|other| !other.is_seed).unwrap_or(0));
        }
        dials.push_back(dial);
    }

    pub(crate) fn set_sync_failures(&self, peer: AuthorKey, count: u32, now: Instant) {
        let syncs = &mut self.state().faults.syncs;
        let first = syncs.remove(&peer).map_or(now, |failing| failing.first);
        if syncs.len() >= PEERS_KNOWN_MAX {
            syncs.pop_first();
        }
        syncs.extend((count > 0).then_some((peer, FailingSync { count, first, last: now })));
    }

    pub(crate) fn sample_traffic(&self, totals: PeerBytes, now: Instant) {
        let samples = &mut self.state().samples;
        if samples.back().is_none_or(|(at, _)| now.duration_since(*at) >= SAMPLE_SPACING) {
            samples.push_back((now, totals));
        }
        while samples.get(1).is_some_and(|(at, _)| now.duration_since(*at) >= TRAFFIC_WINDOW) {
            samples.pop_front();
        }
    }

    /// The length of the last day or of this run, whichever is shorter, and the part of `totals` that falls into it.
    pub(crate) fn recent_traffic(&self, totals: PeerBytes, now: Instant) -> (Duration, PeerBytes) {
        let (since, then) = self.state().samples.front().copied().unwrap_or((now, PeerBytes::default()));
        let received = totals.received.saturating_sub(then.received);
        let sent = totals.sent.saturating_sub(then.sent);
        (now.duration_since(since), PeerBytes { received, sent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_covers_the_run_and_then_the_last_day() {
        let diagnostics = Diagnostics::default();
        let start = Instant::now();
        for minute in 0..=3 * 24 * 60 {
            let now = start + Duration::from_secs(minute * 60);
            let totals = PeerBytes { received: minute, sent: 0 };
            diagnostics.sample_traffic(totals, now);
            let (window, bytes) = diagnostics.recent_traffic(totals, now);
            assert_eq!(window.as_secs(), bytes.received * 60);
            assert!((minute.min(24 * 60)..24 * 60 + 10).contains(&bytes.received), "{minute}");
        }
    }
}
