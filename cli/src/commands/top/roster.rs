//! Sorts and summarises the members for `starling top`, so that problems stay visible when they do not all fit on the
//! screen.

use starling_api::member::{Member, MemberState};

use crate::fleet::health;
use crate::terminal::format::counted;

/// States that need attention, the most urgent first.
const TROUBLE: [MemberState; 4] =
    [MemberState::Away, MemberState::Suspect, MemberState::Left, MemberState::Unknown];

/// Members in trouble first, then those out of sync, then by name with `s2` before `s10`.
pub(super) fn sorted(mut members: Vec<Member>) -> Vec<Member> {
    members.sort_by_cached_key(|member| {
        let urgency = TROUBLE.iter().position(|state| *state == member.state).unwrap_or(TROUBLE.len());
        (urgency, health::is_in_sync(member) != Some(false), natural(&member.name))
    });
    members
}

/// A sort key in which a longer run of digits is a larger number.
fn natural(name: &str) -> Vec<(usize, Vec<u8>)> {
    let runs = name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    runs.map(|run| (if run[0].is_ascii_digit() { run.len() } else { usize::MAX }, run.to_vec())).collect()
}

/// Summarises the members, as in `50 members, 2 away, 1 suspect`.
pub(super) fn summary(members: &[Member]) -> String {
    let mut text = counted(members.len() as u64, "member");
    for state in TROUBLE {
        let count = members.iter().filter(|member| member.state == state).count();
        if count > 0 {
            text += &format!(", {count} {state}");
        }
    }
    text
}
