//! A member's state in a few words, for `status` and `members` on a terminal.

use starling_api::member::{Member, MemberState};

use crate::commands::about;
use crate::output::Health;

pub(crate) fn of(member: &Member) -> Health {
    match member.state {
        MemberState::Alive if member.in_sync == Some(false) => Health::Doubtful,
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

/// How a member's last report compares with this node's `changes`, unless it is out of date.
pub(crate) fn sync(member: &Member, changes: u64) -> Option<String> {
    let ahead = member.changes.unwrap_or_default().saturating_sub(changes);
    Some(match (member.in_sync?, member.changes_behind.unwrap_or_default()) {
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
