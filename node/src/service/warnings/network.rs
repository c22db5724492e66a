//! Warnings about network faults: unbound listeners, no connected peer, and connections over which syncs fail.

use std::time::Duration;

use starling_api::{
    duration,
    status::Warning,
    warning::{CANNOT_SYNC, NO_PEERS, NOT_LISTENING},
};
use starling_crdt::protocol::membership::State;

use super::{ADD_PEER_ADVICE, EVENT_WARNING_TIME, NodeSnapshot, join_names};

/// Failures, and time since the first of them, from which a member counts as unable to sync. A restart or a change of
/// network causes one.
const CANNOT_SYNC_AFTER: (u32, Duration) = (2, Duration::from_secs(10));
/// Most dial failures in a warning. Seeds can fail for different reasons, and the last need not be the one to fix.
const DIALS_SHOWN_MAX: usize = 3;

impl NodeSnapshot {
    pub(super) fn not_listening(&self) -> Option<Warning> {
        let unbound = self.network.unbound.iter().map(|(address, reason)| format!("{address} ({reason})"));
        Some(NOT_LISTENING.warn(format!("cannot listen on {}", join_names(unbound)?)))
    }

    pub(super) fn cannot_sync(&self) -> Option<Warning> {
        // A host that has died also fails its last syncs.
        let is_member = |key| {
            let mut members = self.spaces.iter().flat_map(|space| &space.members);
            members.any(|report| {
                report.member.key == key
                    && (report.connected || !matches!(report.state, Some(State::Away | State::Left)))
            })
        };
        let failing = self.network.syncs.iter().filter(|(peer, failing)| {
            failing.count >= CANNOT_SYNC_AFTER.0
                && failing.first.elapsed() >= CANNOT_SYNC_AFTER.1
                && failing.last.elapsed() <= EVENT_WARNING_TIME
                && is_member(**peer)
        });
        let names = join_names(failing.map(|(peer, failing)| {
            let since = duration::format(failing.first.elapsed());
            format!("{} ({} failures in {since})", self.display_name(*peer), failing.count)
        }))?;
        Some(
            CANNOT_SYNC
                .warn(format!("connections open, but syncs fail: {names}; the path may drop large packets")),
        )
    }

    pub(super) fn no_peers(&self) -> Option<Warning> {
        let shared = self.spaces.iter().any(|space| space.report.members > 1);
        (self.status.peers == 0 && shared).then(|| {
            self.with_dial_failure(NO_PEERS.warn(format!("no other node is connected; {ADD_PEER_ADVICE}")))
        })
    }

    /// Adds the most telling of the recent dial failures to a warning, newest first, if no peer is connected.
    pub(super) fn with_dial_failure(&self, mut warning: Warning) -> Warning {
        let dials = self.network.dials.iter().filter(|_| self.status.peers == 0);
        let best = dials.clone().map(|dial| (dial.is_allowed, dial.is_seed)).max();
        for dial in
            dials.rev().filter(|dial| Some((dial.is_allowed, dial.is_seed)) == best).take(DIALS_SHOWN_MAX)
        {
            warning.message += &format!("; a dial failed: {}", dial.reason);
        }
        warning
    }
}
