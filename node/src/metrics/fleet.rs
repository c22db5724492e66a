//! Gauges that are computed at each scrape from this node's membership view of each space.

use starling_crdt::{
    presence::State,
    replica::{LastWord, MemberReport},
};

use super::{Metrics, gauge};

const STATES: [(&str, Option<State>); 5] = [
    ("alive", Some(State::Alive)),
    ("suspect", Some(State::Suspect)),
    ("away", Some(State::Away)),
    ("left", Some(State::Left)),
    ("unknown", None),
];

impl Metrics {
    /// Sets member counts and lag, given the other members of every space.
    pub(crate) fn members(&self, others: &[&MemberReport]) {
        for (label, state) in STATES {
            let count = others.iter().filter(|member| member.state == state).count();
            self.0.members.get_or_create(&[("state", label)]).set(gauge(count as u64));
        }
        let largest = |lag: fn(&LastWord) -> u64| {
            let alive = others.iter().filter(|member| member.state == Some(State::Alive));
            let heartbeats = alive.filter_map(|member| member.last_word.as_ref());
            gauge(heartbeats.filter(|heartbeat| !heartbeat.in_sync).map(lag).max().unwrap_or(0))
        };
        self.0
            .replication_lag
            .set(largest(|heartbeat| heartbeat.changes.saturating_sub(heartbeat.own_changes)));
        self.0.member_lag.set(largest(|heartbeat| heartbeat.own_changes.saturating_sub(heartbeat.changes)));
    }

    /// Records whether the replica answered in time for this scrape.
    pub(crate) fn responsive(&self, answered: bool) {
        self.0.responsive.set(answered.into());
    }
}
