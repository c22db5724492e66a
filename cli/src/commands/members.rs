//! `starling members`: lists the members of a space and their states.
//!
//! Two kinds of member in the state `left` are not expected back. One is gone if it has left the space, or was an
//! ephemeral host that has ended. One is written off if an admin has declared it lost without revoking it.

mod has;
pub(super) mod health;
pub(super) mod lag;
pub(crate) mod overdue;

use std::collections::BTreeSet;
use std::io;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::member::{FullMember, Member, MemberState};
use starling_api::space::Role;

use crate::args::Global;
use crate::commands::age;
use crate::connect::Session;
use crate::failure::Outcome;
use crate::output::Output;

const STATES_HELP: &str = "\
States, as seen from this node:
  self     this node
  alive    connected, or its heartbeats are arriving
  suspect  may be down: a heartbeat is overdue or a connection was lost
  away     considered down; `--confirm all` does not wait for it
  left     shut down cleanly, left the space, or is an ephemeral host that is gone
  unknown  not seen yet, or not followed by this leaf

On a terminal, the members are asked first. One is `in sync` if it differs only
by writes in flight. `12 s behind` is the age of the oldest change that it lacks.";

/// List members with their status and last-seen time.
#[derive(Debug, Clone, Args)]
#[command(after_help = STATES_HELP)]
pub(crate) struct MembersArgs {
    /// Only members in this state.
    #[arg(long, value_name = "STATE", value_parser = ["alive", "suspect", "away", "left", "unknown", "self"])]
    state: Option<String>,
    /// Show every field, with keys, addresses and the reason for each state.
    #[arg(short, long)]
    verbose: bool,
    /// Show who has this node's version of a document: `yes` if it answers now, `had it` on older evidence, or `unknown`.
    #[arg(long, value_name = "DOC", conflicts_with = "has_prefix")]
    has: Option<String>,
    /// The same for all documents with this prefix, and their deletions.
    #[arg(long, value_name = "PREFIX")]
    has_prefix: Option<String>,
}

pub(crate) async fn run(global: &Global, args: MembersArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let space = session.space().await?;
    if args.has.is_some() || args.has_prefix.is_some() {
        return has::run(&session.client, &space, &args, out).await;
    }
    if out.is_terminal() && !out.is_json() {
        lag::measure(&session.client, &space, &session.client.full_expected_members(&space).await?.items)
            .await;
    }
    let mut list = session.client.full_members(&space).await?;
    if let Some(state) = &args.state {
        list.items.retain(|full| full.member.state.name() == state);
    }
    if out.is_json() {
        out.json(&list)?;
    } else if out.is_terminal() && !args.verbose {
        // A gone member stays in the table if it has overdue edits, because they may exist nowhere else.
        let is_folded = |full: &mut FullMember| full.gone && full.overdue.is_none() && args.state.is_none();
        let gone = list.items.extract_if(.., is_folded).count();
        print_summary(&list.items, session.client.space(&space).await?.changes, out)?;
        if gone > 0 {
            out.sentence(&format!(
                "{} gone; --state left lists them",
                super::counted(gone as u64, "member")
            ))?;
        }
    } else {
        print_all_columns(&list.items, out)?;
        out.flush()?;
        overdue::Overdue::of(&list.items).warn(|_| true);
    }
    Ok(Exit::Done)
}

/// A member's state, for a terminal.
fn state(FullMember { member, gone, .. }: &FullMember) -> String {
    if *gone {
        "gone".to_owned()
    } else if health::is_written_off(member) {
        "written off".to_owned()
    } else if member.state == MemberState::Unknown && member.age_ms.is_some() {
        "not followed".to_owned()
    } else {
        health::state(member.state, member.since_ms)
    }
}

/// Prints the table for a terminal. `changes` is this node's count.
fn print_summary(members: &[FullMember], changes: u64, out: &mut Output) -> io::Result<()> {
    let row = |full: &FullMember| {
        let member = &full.member;
        let is_heard = member.age_ms.is_some() && member.state != MemberState::Own;
        let sync = health::sync(full, Some(changes)).or(is_heard.then(|| "unknown".to_owned()));
        let overdue = full.overdue.map(|edits| super::counted(edits, "overdue edit"));
        vec![
            format!("{} {}", health::of(full).mark(), member.name),
            rights(full, out),
            state(full),
            Vec::from_iter(sync.into_iter().chain(overdue)).join(", "),
            health::round_trip(member),
            member.version.clone().unwrap_or_default(),
            out.id(&member.key),
        ]
    };
    // Commands need the key to tell members of one name apart.
    let are_names_unique =
        BTreeSet::from_iter(members.iter().map(|it| &it.member.name)).len() == members.len();
    let spare: &[&str] =
        if are_names_unique { &["key", "version", "ping"] } else { &["version", "ping", "role"] };
    let rows = Vec::from_iter(members.iter().map(row));
    out.rows_sparing(&["  name", "role", "state", "data", "ping", "version", "key"], rows, spare)
}

const ALL_COLUMNS: [&str; 14] = [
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

pub(crate) fn print_all_columns(members: &[FullMember], out: &mut Output) -> io::Result<()> {
    let rows: Vec<_> = members.iter().map(|member| row(member, out)).collect();
    out.rows(&ALL_COLUMNS, rows)
}

/// Describes every right of a member, such as `admin of a/, writer of b/, c/`.
fn rights(FullMember { member, rights, .. }: &FullMember, out: &Output) -> String {
    let describe = |role: Role, prefixes: Vec<&str>| match prefixes.is_empty() {
        true => role.to_string(),
        false => format!("{role} of {}", prefixes.join(", ")),
    };
    if member.role == Role::Reader && out.is_terminal() {
        // A reader's prefix limits nothing.
        return member.role.to_string();
    }
    if rights.len() <= 1 {
        return describe(member.role, Vec::from_iter(member.prefix.as_deref()));
    }
    // Rights are sorted strongest first. Every member can read, so a reader's right beside a stronger one is omitted.
    let groups = rights
        .chunk_by(|a, b| a.role == b.role)
        .filter(|group| group[0].role == member.role || group[0].role > Role::Reader);
    let described = groups.map(|group| {
        describe(group[0].role, group.iter().filter_map(|right| right.prefix.as_deref()).collect())
    });
    Vec::from_iter(described).join(", ")
}

fn row(full: &FullMember, out: &Output) -> Vec<String> {
    let member: &Member = &full.member;
    let role = rights(full, out);
    let unknown = if member.age_ms.is_some() { out.wording("unknown", "") } else { "" };
    let in_sync = if out.is_terminal() { health::is_in_sync(full) } else { member.in_sync };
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
