//! Gauges for member states, replication lag, pruning and the replica's responsiveness.
//!
//! They are computed at each scrape from this node's view of each space.

use std::time::Duration;

use starling_crdt::{
    presence::State,
    replica::{LastWord, MemberReport, RetentionStatus},
};

use super::{Kind, Metrics, gauge};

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

    /// Sets the highest lag that a sync or a wait has measured.
    pub(crate) fn member_lag_time(&self, lag: Duration) {
        self.0.member_lag_time.set(lag.as_secs_f64());
    }

    /// Sets the number of other hosts in each state, given each member once.
    pub(crate) fn hosts<'a>(&self, hosts: impl Iterator<Item = &'a MemberReport> + Clone) {
        for (label, state) in STATES {
            let count = hosts.clone().filter(|host| !host.this_node && host.state == state).count();
            self.0.hosts.get_or_create(&[("state", label)]).set(gauge(count as u64));
        }
    }

    /// Sets the progress of pruning and the contents of the store, given the status of every space.
    pub(crate) fn retention(&self, spaces: &[&RetentionStatus]) {
        let sum = |count: fn(&RetentionStatus) -> u64| gauge(spaces.iter().copied().map(count).sum());
        let prunes =
            spaces.iter().filter(|space| space.policy.is_some()).filter_map(|space| space.last_prune);
        self.0.last_prune.set(prunes.map(|prune| prune.time.0 / 1_000).min().unwrap_or(0));
        self.0.prune_waiting.set(sum(|space| space.waiting_for.len() as u64));
        for (kind, bytes) in [
            ("live", sum(|space| space.usage.live)),
            ("history", sum(|space| space.usage.history)),
            ("deleted", sum(|space| space.usage.deleted)),
            ("quarantined", sum(|space| space.usage.quarantined)),
        ] {
            self.0.change_bytes.get_or_create(&Kind { kind }).set(bytes);
        }
    }

    /// Records whether the replica answered in time for this scrape.
    pub(crate) fn responsive(&self, answered: bool) {
        self.0.responsive.set(answered.into());
    }
}
