//! Gauges for member states, replication lag, pruning and the replica's responsiveness.
//!
//! They are computed at each scrape from this node's view of each space.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use prometheus_client::metrics::{family::Family, gauge::Gauge};
use starling_api::{fleet::Host, member::MemberState};
use starling_crdt::base::locks::lock;
use starling_crdt::protocol::membership::State;
use starling_crdt::replica::{LastHeartbeat, MemberReport, RetentionStatus};

use super::{Kind, Metrics, gauge};

const STATES: [(&str, Option<State>); 5] = [
    ("alive", Some(State::Alive)),
    ("suspect", Some(State::Suspect)),
    ("away", Some(State::Away)),
    ("left", Some(State::Left)),
    ("unknown", None),
];

/// Most hosts that get a series of their own.
const NAMED_HOSTS_MAX: usize = 2_048;

type HostLabels = [(&'static str, String); 2];

pub(super) struct SilentHosts {
    pub(super) stopped: Gauge,
    pub(super) seconds: Family<HostLabels, Gauge>,
    /// The series in `seconds`. Clearing them all would leave a concurrent scrape without any.
    pub(super) series: Mutex<Vec<HostLabels>>,
}

impl Metrics {
    /// Sets the number of stopped hosts and, if `has_names`, each host's time without contact.
    pub(crate) fn silent_hosts(&self, hosts: &[Host], has_names: bool) {
        let metrics = &self.0.silent_hosts;
        let mut expected = Vec::from_iter(hosts.iter().filter_map(|host| Some((host.silent_ms?, host))));
        let stopped = expected.iter().filter(|(_, host)| host.state == MemberState::Left);
        metrics.stopped.set(gauge(stopped.count() as u64));
        expected.sort_by_key(|(ms, _)| Reverse(*ms));
        expected.truncate(if has_names { NAMED_HOSTS_MAX } else { 0 });
        // Of two hosts with the same labels, the more silent one counts.
        let current = BTreeMap::from_iter(expected.into_iter().rev().map(|(ms, host)| {
            ([("host", host.name.clone()), ("key", format!("{:.8}", host.key))], ms.div_ceil(1_000))
        }));
        let mut series = lock(&metrics.series);
        series
            .iter()
            .filter(|old| !current.contains_key(*old))
            .for_each(|old| _ = metrics.seconds.remove(old));
        current
            .iter()
            .for_each(|(labels, seconds)| _ = metrics.seconds.get_or_create(labels).set(gauge(*seconds)));
        *series = current.into_keys().collect();
    }

    /// Sets member counts and lag, given the other members of every space.
    pub(crate) fn members(&self, others: &[&MemberReport]) {
        for (label, state) in STATES {
            let count = others.iter().filter(|member| member.state == state).count();
            self.0.members.get_or_create(&[("state", label)]).set(gauge(count as u64));
        }
        let largest = |lag: fn(&LastHeartbeat) -> u64| {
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
