//! `starling members`: lists the members of a space and their states.
//!
//! Two kinds of member in the state `left` are not expected back. One is gone if it has left the space, or was an
//! ephemeral host that has ended. One is written off if an admin has declared it lost without revoking it.

mod has;

use std::collections::BTreeSet;
use std::io;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::member::{Member, MemberState};

use crate::fleet::table::{print_all_columns, rights};
use crate::fleet::{health, lag, overdue};
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::output::Output;

const STATES_HELP: &str = "\
States, as seen from this node:
  self     this node
  alive    connected, or its heartbeats are arriving
  suspect  may be down: a heartbeat is overdue or a connection was lost
  away     considered down; `--confirm reachable` does not wait for it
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
        lag::measure(&session.client, &space, &session.client.expected_members(&space).await?.items).await;
    }
    let mut list = session.client.members(&space).await?;
    if let Some(state) = &args.state {
        list.items.retain(|member| member.state.name() == state);
    }
    if out.is_json() {
        out.json(&list)?;
    } else if out.is_terminal() && !args.verbose {
        // A gone member stays in the table if it has overdue edits, because they may exist nowhere else.
        let is_folded = |member: &mut Member| member.gone && member.overdue.is_none() && args.state.is_none();
        let gone = list.items.extract_if(.., is_folded).count();
        print_summary(&list.items, out)?;
        if gone > 0 {
            out.sentence(&format!(
                "{} gone; --state left lists them",
                crate::terminal::format::counted(gone as u64, "member")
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
fn state(member: &Member) -> String {
    if member.gone {
        "gone".to_owned()
    } else if health::is_written_off(member) {
        "written off".to_owned()
    } else if member.state == MemberState::Unknown && member.age_ms.is_some() {
        "not followed".to_owned()
    } else {
        health::state(member.state, member.since_ms)
    }
}

/// Prints the table for a terminal.
fn print_summary(members: &[Member], out: &mut Output) -> io::Result<()> {
    let row = |member: &Member| {
        let is_heard = member.age_ms.is_some() && member.state != MemberState::Own;
        let sync = health::sync(member).or(is_heard.then(|| "unknown".to_owned()));
        let overdue = member.overdue.map(|edits| crate::terminal::format::counted(edits, "overdue edit"));
        vec![
            format!("{} {}", health::of(member).mark(), member.name),
            rights(member, out),
            state(member),
            Vec::from_iter(sync.into_iter().chain(overdue)).join(", "),
            health::round_trip(member),
            member.version.clone().unwrap_or_default(),
            out.id(&member.key),
        ]
    };
    // Commands need the key to tell members of one name apart.
    let are_names_unique = BTreeSet::from_iter(members.iter().map(|it| &it.name)).len() == members.len();
    let spare: &[&str] =
        if are_names_unique { &["key", "version", "ping"] } else { &["version", "ping", "role"] };
    let rows = Vec::from_iter(members.iter().map(row));
    out.rows_sparing(&["  name", "role", "state", "data", "ping", "version", "key"], rows, spare)
}
