//! Describes the state of a node and of its copy of a space.

use starling_api::space::{JoinState, Space};
use starling_api::status::{SpaceFreshness, SyncProgress};

use crate::terminal::format::{age, counted};

pub(crate) fn state(space: &Space) -> &'static str {
    match space.state {
        JoinState::Joined => "joined",
        JoinState::Joining if space.is_revoked() => "revoked",
        JoinState::Joining => "joining",
    }
}

/// The text that must accompany a warning's command, if that changes the membership log: when to run it, and who may.
pub(crate) fn condition(warning: &starling_api::status::Warning) -> Option<&str> {
    let mut words = warning.command.split(' ');
    words
        .any(|word| ["revoke", "dismiss", "close", "--keeper", "--accept-prune"].contains(&word))
        .then_some(&warning.why)
}

/// Names the seeds, or else the members, that a copy waits for.
pub(crate) fn missing_answers(freshness: &SpaceFreshness) -> Option<String> {
    match (&freshness.missing_seeds[..], &freshness.missing_members[..]) {
        ([], []) => None,
        ([], [member]) => Some(format!("{member} or its seeds")),
        ([], [member, rest @ ..]) => Some(format!("{member} and {} more, or their seeds", rest.len())),
        ([seed], _) => Some(format!("the seed {seed}")),
        (seeds, _) => Some(format!("the seeds {}", seeds.join(", "))),
    }
}

pub(crate) fn describe_progress(progress: &SyncProgress) -> String {
    let Some(total) = progress.total else {
        return format!("{} so far; waiting for a member", counted(progress.changes, "change"));
    };
    let percent = (u128::from(progress.changes) * 100).checked_div(total.into()).unwrap_or(100);
    let left = progress
        .left_ms
        .filter(|_| progress.changes < total)
        .map(|ms| format!(", about {} left", age(ms.max(1).div_ceil(1_000).saturating_mul(1_000))));
    format!("{} of {} ({percent}%){}", progress.changes, counted(total, "change"), left.unwrap_or_default())
}
