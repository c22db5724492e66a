//! Detects scenario features that real processes cannot run or measure, so that none is skipped silently.

use crate::scenario::application::When;
use crate::scenario::{Behaviour, Clock, Expect, FaultKind, Loaded, verbatim};
use crate::world::faults;

/// The largest fleet: about 5 GiB of memory.
const NODES_MAX: usize = 100;

/// The [`verbatim`] keys that real runs accept. Their report says that `transport` has no effect.
const KEYS: [&str; 15] = [
    "transport",
    "expect.conflicts_max",
    "profile",
    "group.nat",
    "workload.confirm",
    "workload.confirm_share",
    "workload.confirm_timeout",
    "workload.confirm_space",
    "bootstrap",
    "busy",
    "two_keepers",
    "random.actions",
    "random.forgets",
    "rounds",
    "sites",
];

/// The names of everything that prevents a real run of `loaded` with `seed`.
pub(crate) fn unsupported(loaded: &Loaded, seed: u64) -> Vec<String> {
    let scenario = &loaded.scenario;
    let faults = faults::plan(scenario, seed).into_iter().filter(|fault| !can_inject(&fault.kind));
    let mut found: Vec<String> = faults.map(|fault| format!("fault {}", fault.kind.name())).collect();
    let groups = || scenario.groups.iter();
    let links = || scenario.network.links.iter().map(|link| link.shape).chain([scenario.network.all]);
    let assertions = &scenario.application.assertions;
    let has_running_sum = assertions.iter().any(|it| it.sum.is_some() && it.when != When::End);
    let settings = [
        ("group.behaviour", groups().any(|group| group.behaviour != Behaviour::Honest)),
        ("group.clock", groups().any(|group| group.clock != Clock::default())),
        ("group.disk.capacity", groups().any(|group| group.disk.capacity.is_some())),
        ("group.disk.sync", groups().any(|group| group.disk.sync != crate::scenario::Disk::default().sync)),
        // A follower gets the documents of one commit one by one.
        ("assert.sum without when = \"end\"", has_running_sum),
        ("network.duplicate", links().any(|link| link.duplicate > Some(0.0))),
        ("network.reorder", links().any(|link| link.reorder > Some(0.0))),
    ];
    found.extend(settings.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name.to_owned()));
    found.extend(verbatim::keys_in(&loaded.toml).into_iter().filter(|key| {
        !KEYS.contains(&key.as_str())
            && !["action.", "data.", "write.", "fault.", "assert."].iter().any(|table| key.starts_with(table))
    }));
    if scenario.nodes().len() > NODES_MAX {
        found.push(format!("more than {NODES_MAX} nodes"));
    }
    found.sort();
    found.dedup();
    found
}

fn can_inject(kind: &FaultKind) -> bool {
    use FaultKind::{Burst, Churn, Corrupt, Crash, Loss, Narrow, Partition, Pause, Restart, Slow};
    matches!(
        kind,
        Partition(_)
            | Loss { .. }
            | Burst { .. }
            | Slow { .. }
            | Narrow { .. }
            | Corrupt { .. }
            | Pause
            | Crash
            | Restart
            | Churn { .. }
    )
}

/// A sentence that names the expectations that only the simulator can measure, if any is set.
pub(crate) fn unmeasured(expect: &Expect) -> Option<String> {
    let all = [
        ("away_within", expect.away_within.is_some()),
        ("false_aways_max", expect.false_aways_max.is_some()),
        ("offences_min", expect.offences_min.is_some()),
        ("orphan_bytes_max", expect.orphan_bytes_max.is_some()),
        ("queue_max", expect.queue_max.is_some()),
        ("redundancy_max", expect.redundancy_max.is_some()),
        ("reports_per_outage_max", expect.reports_per_outage_max.is_some()),
    ];
    let names: Vec<&str> = all.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name).collect();
    (!names.is_empty()).then(|| format!("real processes cannot measure {}", names.join(", ")))
}
