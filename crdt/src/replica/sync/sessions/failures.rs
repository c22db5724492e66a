//! Counts each member's sync failures across connections, to detect one that connects but cannot sync.
//!
//! A path that drops large packets passes handshakes and greetings. The first large message then blocks the connection
//! until it times out, in both directions, so the sender may have no request of its own in flight.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::AntiEntropy;
use crate::base::id::AuthorKey;
use crate::base::limits::PEERS_KNOWN_MAX;
use crate::base::time::Moment;
use crate::replica::interface::output::Output;
use crate::replica::state::step::Step;

/// Ages at which the loss of a connection counts as a failure if its sync has not advanced. A younger connection was
/// closed, not timed out, and an older one has answered pings for several timeouts.
const SHORT_LIVED: Range<Duration> = Duration::from_secs(3)..Duration::from_secs(180);
/// Failures on one connection after which it is closed. Fetches have then reached their smallest size.
const CONNECTION_FAILURES_MAX: u32 = 8;

/// The consecutive failures of each member that has any.
#[derive(Default)]
pub(crate) struct SyncFailures(BTreeMap<AuthorKey, u32>);

impl SyncFailures {
    pub(crate) fn of(&self, peer: AuthorKey) -> u32 {
        self.0.get(&peer).copied().unwrap_or(0)
    }

    fn add(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        let count = self.of(peer).saturating_add(1);
        if self.0.len() >= PEERS_KNOWN_MAX && count == 1 {
            self.0.pop_first();
        }
        self.0.insert(peer, count);
        step.outputs.push(Output::SyncFailures { peer, count });
    }

    pub(super) fn clear(&mut self, step: &mut Step<'_>, peer: AuthorKey) {
        if self.0.remove(&peer).is_some() {
            step.outputs.push(Output::SyncFailures { peer, count: 0 });
        }
    }
}

/// The evidence from one connection.
#[derive(Default)]
pub(super) struct ConnectionHealth {
    /// True if the last greetings showed no difference, or a fetch has stored changes since.
    has_advanced: bool,
    failures: u32,
}

/// Returns true if a connection that was opened at `since` has lasted long enough for a session to prove it sound.
pub(super) fn is_long_lived(now: Moment, since: Moment) -> bool {
    now.since(since) >= SHORT_LIVED.end
}

impl AntiEntropy {
    pub(crate) fn failures(&self) -> &SyncFailures {
        &self.failures
    }

    /// Records whether a response showed equal items or brought changes.
    pub(crate) fn record_progress(&mut self, step: &mut Step<'_>, key: AuthorKey, has_advanced: bool) {
        let Some(peer) = self.peers.get_mut(&key) else { return };
        peer.health.has_advanced = has_advanced;
        if has_advanced {
            peer.health.failures = 0;
            self.failures.clear(step, key);
        }
    }

    /// Records a session that ended because a request got no usable response.
    pub(crate) fn record_failure(&mut self, step: &mut Step<'_>, key: AuthorKey) {
        let peer = self.peers.get_mut(&key).filter(|peer| peer.member);
        let Some(peer) = peer.filter(|peer| step.now.monotonic.since(peer.since) >= SHORT_LIVED.start) else {
            return;
        };
        peer.health.failures += 1;
        if peer.health.failures == CONNECTION_FAILURES_MAX {
            step.outputs.extend((!peer.inbound).then_some(Output::Reroute(key)));
            step.outputs.push(Output::Disconnect { peer: key, reason: "cannot_sync" });
        }
        self.failures.add(step, key);
    }

    /// Records the loss of a connection, before the peer is removed.
    pub(crate) fn record_loss(&mut self, step: &mut Step<'_>, key: AuthorKey) {
        let Some(peer) = self.peers.get(&key).filter(|peer| peer.member) else { return };
        if !peer.health.has_advanced && SHORT_LIVED.contains(&step.now.monotonic.since(peer.since)) {
            step.outputs.extend((!peer.inbound).then_some(Output::Reroute(key)));
            // The request that was in flight has been counted already.
            if peer.health.failures == 0 {
                self.failures.add(step, key);
            }
        }
    }
}
