//! Warnings about keepers that hold up pruning. Each is raised once for a keeper, however many spaces it keeps.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_api::command::suggest;
use starling_api::duration;
use starling_api::status::Warning;
use starling_api::warning::{KEEPER_AWAY, KEEPER_NOT_JOINED};
use starling_crdt::base::id::AuthorKey;
use starling_crdt::replica::RetentionStatus;

use super::command::Scope;
use super::{SpaceSnapshot, join_names, limited_to};

/// Time after this node's first sync in which the named keepers should have joined.
const JOIN_TIME: Duration = Duration::from_secs(30);
/// Bounds on the delay of a prune from which a warning is raised. It is the retention period.
const LONG_WAIT: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(60 * 60));

/// `scope` drops the selection of spaces on a node that has only one.
pub(super) fn warnings<'a>(
    spaces: impl Iterator<Item = &'a SpaceSnapshot>,
    scope: impl Fn(Scope) -> Scope,
) -> Vec<Warning> {
    let mut unjoined = BTreeMap::<AuthorKey, Vec<_>>::new();
    let mut away = BTreeMap::<AuthorKey, Vec<_>>::new();
    for space in spaces.filter(|space| space.recovery.awaits_sync.is_none()) {
        let retention = &space.recovery.retention;
        for key in retention.unjoined_keepers.iter().filter(|_| retention.synced_for >= JOIN_TIME) {
            unjoined.entry(*key).or_default().push(space);
        }
        for (key, waited) in &retention.awaited_keepers {
            if *waited >= period(retention).clamp(LONG_WAIT.0, LONG_WAIT.1) && retention.keepers.contains(key)
            {
                away.entry(*key).or_default().push(space);
            }
        }
    }
    let unjoined = unjoined
        .iter()
        .map(|(key, spaces)| scope(Scope::One(spaces[0].report.id)).select(not_joined(*key, spaces)));
    let away = away.iter().map(|(key, spaces)| {
        let selected = if let [only] = spaces[..] { Scope::One(only.report.id) } else { Scope::All };
        scope(selected).select(not_answering(*key, spaces))
    });
    unjoined.chain(away).collect()
}

fn period(retention: &RetentionStatus) -> Duration {
    retention.policy.as_ref().and_then(|policy| policy.period()).unwrap_or_default()
}

fn names(spaces: &[&SpaceSnapshot]) -> String {
    join_names(spaces.iter().map(|space| format!("{:?}", space.report.name))).unwrap_or_default()
}

fn not_joined(key: AuthorKey, spaces: &[&SpaceSnapshot]) -> Warning {
    let mut warning = KEEPER_NOT_JOINED.warn(format!(
        "the keeper {:.12} has not joined {}",
        key.to_string(),
        names(spaces)
    ));
    let retention = &spaces[0].recovery.retention;
    if !retention.keepers.is_empty() {
        let command = suggest("space retention").operand(duration::exact(period(retention)));
        warning.command = retention
            .keepers
            .iter()
            .fold(command, |command, key| command.option("--keeper", key))
            .to_string();
    }
    limited_to(spaces, warning)
}

fn not_answering(key: AuthorKey, spaces: &[&SpaceSnapshot]) -> Warning {
    let name = spaces[0].recovery.name(key);
    let mut warning = KEEPER_AWAY.warn(format!("pruning waits for the keeper {name} in {}", names(spaces)));
    warning.command = suggest("dismiss members-away").option("--member", key).to_string();
    limited_to(spaces, warning)
}
