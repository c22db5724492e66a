//! The table of members with all its columns.

use std::io;

use starling_api::member::Member;
use starling_api::space::Role;

use crate::fleet::health;
use crate::terminal::format::age;
use crate::terminal::output::Output;

pub(crate) const ALL_COLUMNS: [&str; 14] = [
    "name",
    "role",
    "state",
    "since",
    "in sync",
    "documents",
    "changes",
    "behind",
    "heard",
    "round trip",
    "clock",
    "version",
    "key",
    "addresses",
];

pub(crate) fn print_all_columns(members: &[Member], out: &mut Output) -> io::Result<()> {
    let rows: Vec<_> = members.iter().map(|member| row(member, out)).collect();
    out.rows(&ALL_COLUMNS, rows)
}

/// Describes every right of a member, such as `admin of a/, writer of b/, c/`.
pub(crate) fn rights(member: &Member, out: &Output) -> String {
    let describe = |role: Role, prefixes: Vec<&str>| match prefixes.is_empty() {
        true => role.to_string(),
        false => format!("{role} of {}", prefixes.join(", ")),
    };
    if member.role == Role::Reader && out.is_terminal() {
        // A reader's prefix limits nothing.
        return member.role.to_string();
    }
    if member.rights.len() <= 1 {
        return describe(member.role, Vec::from_iter(member.prefix.as_deref()));
    }
    // Rights are sorted strongest first. Every member can read, so a reader's right beside a stronger one is omitted.
    let groups = member
        .rights
        .chunk_by(|a, b| a.role == b.role)
        .filter(|group| group[0].role == member.role || group[0].role > Role::Reader);
    let described = groups.map(|group| {
        describe(group[0].role, group.iter().filter_map(|right| right.prefix.as_deref()).collect())
    });
    Vec::from_iter(described).join(", ")
}

pub(crate) fn row(member: &Member, out: &Output) -> Vec<String> {
    let role = rights(member, out);
    let unknown = if member.age_ms.is_some() { out.wording("unknown", "") } else { "" };
    let in_sync = if out.is_terminal() { health::is_in_sync(member) } else { member.in_sync };
    let in_sync = in_sync.map_or(unknown, |in_sync| if in_sync { "yes" } else { "no" });
    let state = match &member.reason {
        Some(reason) if out.is_terminal() => {
            format!("{} ({})", member.state, reason.replace("farewell", "shut down").replace('_', " "))
        }
        Some(reason) => format!("{} ({reason})", member.state),
        None => member.state.to_string(),
    };
    vec![
        member.name.clone(),
        role,
        state,
        member.since_ms.map(age).unwrap_or_default(),
        in_sync.to_owned(),
        member.documents.map(|count| count.to_string()).unwrap_or_default(),
        member.changes.map(|count| count.to_string()).unwrap_or_default(),
        member.changes_behind.map(|count| count.to_string()).unwrap_or_default(),
        member.age_ms.map(|ms| format!("{} ago", age(ms))).unwrap_or_default(),
        member.round_trip_ms.map(age).unwrap_or_default(),
        member.clock_offset_ms.map(|ms| format!("{ms:+} ms")).unwrap_or_default(),
        member.version.clone().unwrap_or_default(),
        member.key.clone(),
        member.addresses.join(" "),
    ]
}
