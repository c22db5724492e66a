//! A member's state in a few words, for `status`, `members` and `top` on a terminal.

use starling_api::member::{LagState, Member, MemberState};

use crate::terminal::format::about;
use crate::terminal::output::Health;

pub(crate) fn of(member: &Member) -> Health {
    match member.state {
        MemberState::Alive if is_in_sync(member) == Some(false) => Health::Doubtful,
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
pub(crate) fn is_in_sync(member: &Member) -> Option<bool> {
    member.lag.map(|lag| lag.state == LagState::InSync)
}

/// The node's verdict on a member's data, in words.
pub(crate) fn sync(member: &Member) -> Option<String> {
    let lag = member.lag?;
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
    use starling_api::member::Lag;

    use super::*;

    #[test]
    fn a_measurement_replaces_the_counts_of_the_last_report() {
        for (mut fields, expected) in [
            (json!({"state": "alive", "lag_ms": 40, "keeps_up": true}), Some("in sync")),
            (json!({"state": "alive", "lag_ms": 12_000}), Some("12 s behind")),
            (json!({"state": "alive", "lag_ms": 0, "ahead": true}), Some("ahead")),
            (json!({"state": "alive", "changes": 12}), Some("2 ahead")),
            (json!({"state": "away", "changes": 7}), Some("3 behind")),
            (json!({"state": "unknown"}), None),
        ] {
            let report =
                json!({"key": "k", "name": "b", "role": "writer", "connected": true, "in_sync": false});
            fields.as_object_mut().unwrap().extend(report.as_object().unwrap().clone());
            let mut member: Member = serde_json::from_value(fields).unwrap();
            member.lag = Lag::judge(&member, Some(10));
            assert_eq!(sync(&member).as_deref(), expected);
        }
    }
}
