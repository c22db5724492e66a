//! A member's state in a few words, for `status`, `members` and `top` on a terminal.

use starling_api::member::{FullMember, Lag, LagState, Member, MemberState};

use crate::terminal::format::about;
use crate::terminal::output::Health;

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

/// The node's verdict on a member's data. One before 0.7.0 sends none. `changes` is the node's own count.
pub(crate) fn lag(full: &FullMember, changes: Option<u64>) -> Option<Lag> {
    full.lag.or_else(|| Lag::judge(full, changes))
}

/// Whether a member differs from this node by no more than writes in flight, if that is known.
pub(crate) fn is_in_sync(full: &FullMember) -> Option<bool> {
    lag(full, None).map(|lag| lag.state == LagState::InSync)
}

/// The verdict of [`lag`] in words.
pub(crate) fn sync(full: &FullMember, changes: Option<u64>) -> Option<String> {
    let lag = lag(full, changes)?;
    let state = match lag.state {
        LagState::InSync => "in sync",
        LagState::Behind => "behind",
        LagState::Ahead => "ahead",
        _ => "differs",
    };
    let amount = lag.ms.map(about).or(lag.changes.map(|count| count.to_string()));
    Some(amount.map_or_else(|| state.to_owned(), |amount| format!("{amount} {state}")))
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

/// Returns true if `text` is the member's name, or a prefix of its key with at least four digits.
pub(crate) fn answers_to(member: &Member, text: &str) -> bool {
    member.name == text || (text.len() >= 4 && member.key.starts_with(&text.to_ascii_lowercase()))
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
            (json!({"state": "alive", "lag": {"state": "ahead", "changes": 2}}), Some("2 ahead")),
            (json!({"state": "away"}), Some("3 behind")),
            (json!({"state": "unknown"}), None),
        ] {
            let report = json!({"key": "k", "name": "b", "role": "writer", "connected": true, "in_sync": false, "changes_behind": 3});
            fields.as_object_mut().unwrap().extend(report.as_object().unwrap().clone());
            assert_eq!(sync(&serde_json::from_value(fields).unwrap(), Some(10)).as_deref(), expected);
        }
    }
}
