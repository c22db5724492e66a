//! Detects that a large transfer with a peer is making progress, so that timeouts measure a stall and not its duration.
//!
//! Only the receiver sees the progress, and the sender's pings and requests wait behind the data. So the receiver sends
//! a keepalive, which is an empty push.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_crdt::base::id::AuthorKey;
use tokio::time::Instant;

use crate::network::limits::STALL_TIMEOUT;

/// This many bytes within [`PERIOD`] are progress. Pings and heartbeats stay below it.
const PROGRESS_BYTES: u64 = 4 * 1024;
/// The period in which they must arrive, and the shortest interval between keepalives.
const PERIOD: Duration = Duration::from_secs(5);

struct Transfer {
    /// The start of the current period, and the bytes received until then.
    counted: (Instant, u64),
    progressed_at: Option<Instant>,
    keepalive_at: Instant,
}

/// The progress of each connected peer.
#[derive(Default)]
pub(crate) struct Transfers(BTreeMap<AuthorKey, Transfer>);

impl Transfers {
    /// Takes the total of the bytes received from a peer. Returns true if a keepalive is due.
    pub(crate) fn count(&mut self, peer: AuthorKey, received: u64, now: Instant) -> bool {
        let new = || Transfer { counted: (now, received), progressed_at: None, keepalive_at: now };
        let transfer = self.0.entry(peer).or_insert_with(new);
        let has_progress = received.saturating_sub(transfer.counted.1) >= PROGRESS_BYTES;
        if has_progress || now >= transfer.counted.0 + PERIOD {
            transfer.counted = (now, received);
        }
        if !has_progress {
            return false;
        }
        let continues = transfer.progressed_at.replace(now).is_some_and(|at| now < at + STALL_TIMEOUT);
        let is_due = continues && now >= transfer.keepalive_at;
        // A short burst needs none.
        if is_due || !continues {
            transfer.keepalive_at = now + PERIOD;
        }
        is_due
    }

    /// Records a peer's keepalive.
    pub(crate) fn on_keepalive(&mut self, peer: AuthorKey, now: Instant) {
        self.0.entry(peer).and_modify(|transfer| transfer.progressed_at = Some(now));
    }

    /// The time of the last progress, in either direction.
    pub(crate) fn progressed_at(&self, peer: &AuthorKey) -> Option<Instant> {
        self.0.get(peer)?.progressed_at
    }

    pub(crate) fn forget(&mut self, peer: &AuthorKey) {
        self.0.remove(peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which keepalives are due, and that of the last progress.
    fn run(received: impl Fn(u64) -> u64) -> (Vec<u64>, Option<u64>) {
        let mut transfers = Transfers::default();
        let peer = AuthorKey([1; 32]);
        let start = Instant::now();
        let is_due =
            |second: &u64| transfers.count(peer, received(*second), start + Duration::from_secs(*second));
        let due = (0..=30).filter(is_due).collect();
        (due, transfers.progressed_at(&peer).map(|at| (at - start).as_secs()))
    }

    #[test]
    fn only_a_lasting_transfer_causes_keepalives() {
        assert_eq!(run(|second| second * 300), (vec![], None));
        assert_eq!(run(|second| second.min(3) * 1_000_000), (vec![], Some(3)));
        assert_eq!(run(|second| second.min(17) * 8_000), (vec![6, 11, 16], Some(17)));
        // Noise delivers up to 64 KiB at once.
        assert_eq!(run(|second| second / 8 * 64_000), (vec![16, 24], Some(24)));
    }
}
