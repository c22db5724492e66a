//! A member's state in a few words, for `status`, `members` and `top` on a terminal.

use starling_api::member::{FullMember, Member, MemberState};

use crate::commands::about;
use crate::output::Health;

/// Highest lag that writes in flight explain.
pub(super) const IN_FLIGHT_MAX_MS: u64 = 2_000;

pub(crate) fn of(full: &FullMember) -> Health {
    match full.member.state {
        MemberState::Alive if is_in_sync(full) == Some(false) => Health::Doubtful,
        state => of_state(state),
    }
}

pub(crate) fn of_state(state: MemberState) -> Health {
    match state {
        MemberState::Own | MemberState::Alive => Health::Good,
        MemberState::Left | MemberState::Unknown => Health::Doubtful,
        MemberState::Suspect | MemberState::Away => Health::Bad,
    }
}

/// Only a member that was written off or is gone has left without a reason.
pub(crate) fn is_written_off(member: &Member) -> bool {
    member.state == MemberState::Left && member.reason.is_none()
}

/// The state, and its duration if the member is absent.
pub(crate) fn state(state: MemberState, since_ms: Option<u64>) -> String {
    match (state, since_ms) {
        (MemberState::Own, _) => "this node".to_owned(),
        (MemberState::Unknown, _) => "not seen yet".to_owned(),
        (MemberState::Alive, _) | (_, None) => state.to_string(),
        (MemberState::Left, Some(ms)) => format!("left {} ago", about(ms)),
        (_, Some(ms)) => format!("{state} {}", about(ms)),
    }
}

/// Whether a member differs from this node by no more than writes in flight, if that is known.
pub(crate) fn is_in_sync(full: &FullMember) -> Option<bool> {
    match full.member.state {
        // A leaf does not follow this member, so its last report may be of any age.
        MemberState::Unknown => full.member.in_sync.filter(|in_sync| *in_sync),
        _ if full.keeps_up => Some(true),
        _ => measured(full).map(|_| false).or(full.member.in_sync),
    }
}

/// The difference that the last sync or wait found, if it is more than writes in flight.
pub(crate) fn measured(full: &FullMember) -> Option<String> {
    let is_ahead = full.ahead && full.member.in_sync != Some(true);
    trails_by(full).map(|lag| format!("{} behind", about(lag))).or(is_ahead.then(|| "ahead".to_owned()))
}

/// The lag of a member that is behind, in milliseconds.
pub(crate) fn trails_by(full: &FullMember) -> Option<u64> {
    full.lag_ms.filter(|lag| *lag > IN_FLIGHT_MAX_MS && full.member.in_sync != Some(true))
}

/// A member's lag, or else how its last report compares with this node's `changes`, unless that is out of date.
pub(crate) fn sync(full: &FullMember, changes: u64) -> Option<String> {
    if let Some(difference) = measured(full) {
        return Some(difference);
    }
    let member = &full.member;
    let ahead = member.changes.unwrap_or_default().saturating_sub(changes);
    Some(match (is_in_sync(full)?, member.changes_behind.unwrap_or_default()) {
        (true, _) => "in sync".to_owned(),
        // A prune or an erasure lowers the count of this node first.
        (false, 0) if ahead > 0 && member.state == MemberState::Alive => format!("{ahead} ahead"),
        (false, 0) => "differs".to_owned(),
        (false, behind) => format!("{behind} behind"),
    })
}

pub(crate) fn round_trip(member: &Member) -> String {
    member
        .round_trip_ms
        .map(|ms| if ms == 0 { "<1 ms".to_owned() } else { format!("{ms} ms") })
        .unwrap_or_default()
}

/// A member's name, with the start of its key if the name occurs more than once in `all`.
pub(crate) fn distinct<'a>(name: &str, key: &str, all: impl Iterator<Item = &'a String>) -> String {
    if all.filter(|other| *other == name).nth(1).is_some() {
        format!("{name} ({key:.8})")
    } else {
        name.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_measurement_replaces_the_counts_of_the_last_report() {
        for (mut fields, expected) in [
            (json!({"state": "alive", "lag_ms": 40, "keeps_up": true}), Some("in sync")),
            (json!({"state": "alive", "lag_ms": 12_000}), Some("12 s behind")),
            (json!({"state": "alive", "lag_ms": 0, "ahead": true}), Some("ahead")),
            (json!({"state": "away"}), Some("3 behind")),
            (json!({"state": "unknown"}), None),
        ] {
            let report = json!({"key": "k", "name": "b", "role": "writer", "connected": true, "in_sync": false, "changes_behind": 3});
            fields.as_object_mut().unwrap().extend(report.as_object().unwrap().clone());
            assert_eq!(sync(&serde_json::from_value(fields).unwrap(), 10).as_deref(), expected);
        }
    }
}
