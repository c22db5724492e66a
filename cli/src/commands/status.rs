//! `starling status`: shows whether a node and its spaces are healthy.
//!
//! A terminal gets the summary in `screen`. This file has the details, for `--verbose` and for pipes.
//!
//! A space's freshness says whether, and when, another member confirmed that this node's copy is current. A hub is a
//! host that is in most of this node's spaces. A leaf, which a metered node is too, connects only to hubs and does not
//! track (follow) the other hosts.

mod check;
mod screen;
mod unconfirmed;

use std::io;

use clap::Args;
use serde::Serialize;
use starling_api::ExitCode as Exit;
use starling_api::member::{Member, MemberState};
use starling_api::retention::Usage;
use starling_api::space::Space;
use starling_api::status::{Distance, FreshnessState, Network, SpaceFreshness, Status, StoreStatus};

use crate::fleet::progress::{condition, describe_progress, missing_answers};
use crate::fleet::{progress, table};
use crate::remote::reader::Target;
use crate::stopped::read;
use crate::stopped::read::StoppedStatus;
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::format::{age, bytes, counted};
use crate::terminal::output::Output;

/// Bytes of history and deleted documents from which a retention is suggested.
const PRUNABLE_BYTES_MIN: u64 = 32 * 1024 * 1024;
/// They must also be this many times the live bytes.
const PRUNABLE_RATIO_MIN: u64 = 3;

/// Most spaces that are listed one by one on a terminal.
const SPACES_LISTED_MAX: usize = 8;
/// The same in a pipe. Scripts for releases that held at most this many rely on those lines.
const SPACES_PIPED_MAX: usize = 96;
/// Most absent hosts that are listed.
const HOSTS_LISTED_MAX: usize = 10;

/// Show whether this node and the other members are healthy.
///
/// With `--data-dir`, it also succeeds on a stopped node. To test that a node is running, use `--check`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// List every space, however many there are, and its members as of their last heartbeat.
    #[arg(long)]
    all: bool,
    /// Show keys, addresses, the store and traffic, as in a pipe.
    #[arg(short, long)]
    verbose: bool,
    /// Print one line for each cause of an outage, and each warning that needs a repair. Exit with 8 if there is one,
    /// and with 7 if the node is stopped.
    #[arg(long, conflicts_with_all = ["all", "verbose"])]
    check: bool,
}

/// A space and its members, for `--all`.
#[derive(Serialize)]
struct Fleet {
    /// The space's ID.
    space: String,
    /// The space's name.
    name: String,
    /// Sorted by name, then key.
    members: Vec<Member>,
}

pub(crate) async fn run(global: &Global, args: StatusArgs, out: &mut Output) -> Outcome {
    if args.check {
        return check::run(global, out).await;
    }
    let is_summary = out.is_terminal() && !out.is_json() && !args.verbose;
    let session = match Target::find(global)? {
        Target::Running(session) => session,
        Target::Stopped(directory) if is_summary && !args.all => {
            let status = read::status(directory)?;
            screen::print_stopped(&status.spaces, status.version, out)?;
            return Ok(Exit::Done);
        }
        Target::Stopped(directory) => {
            print_stopped(&read::status(directory)?, out)?;
            return Ok(Exit::Done);
        }
    };
    let status = session.client.status().await?;
    if is_summary {
        return screen::show(&session.client, &status, args.all, out).await.map(|()| Exit::Done);
    }
    if !args.all {
        print(&status, args.all, out)?;
        return Ok(Exit::Done);
    }
    let mut fleet = Vec::with_capacity(status.spaces.len());
    for space in &status.spaces {
        let members = session.client.members(&space.id).await?.items;
        fleet.push(Fleet { space: space.id.clone(), name: space.name.clone(), members });
    }
    if out.is_json() {
        out.json(&serde_json::json!({ "status": status, "fleet": fleet }))?;
        return Ok(Exit::Done);
    }
    print(&status, args.all, out)?;
    for space in &fleet {
        if out.is_terminal() {
            out.line("")?;
            out.line(&format!("members of {}", space.name))?;
        } else {
            out.fields([("members of", Some(format!("{} {:.12}", space.name, space.space)))])?;
        }
        table::print_all_columns(&space.members, out)?;
    }
    Ok(Exit::Done)
}

fn print(status: &Status, all: bool, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json(status);
    }
    out.fields([
        ("name", Some(status.name.clone())),
        ("version", Some(status.version.clone())),
        ("key", Some(status.key.clone())),
        ("peer id", Some(status.peer_id.clone())),
        ("listening", some(status.listen.join(" "))),
        ("advertised", some(status.advertise.join(" "))),
        ("peers", Some(status.peers.to_string())),
        ("store", Some(store(&status.store, out))),
        ("started", Some(format!("{} ({} ago)", status.started, age(status.uptime_ms)))),
    ])?;
    let listed_max = if out.is_terminal() { SPACES_LISTED_MAX } else { SPACES_PIPED_MAX };
    if all || status.spaces.len() <= listed_max {
        print_spaces(&status.spaces, out)?;
        print_usage(status, out)?;
        print_lag(status, out)?;
    } else {
        print_totals(status, out)?;
    }
    unconfirmed::print_fields(&unconfirmed::without_member_in_sync(status), out)?;
    print_first_syncs(status, if all { usize::MAX } else { SPACES_LISTED_MAX }, out)?;
    print_freshness(status, all || status.spaces.len() <= listed_max, out)?;
    print_hosts(status, out)?;
    if let Some(network) = &status.network {
        out.fields([("proxy", network.proxy.clone()), ("traffic", Some(traffic(network, out)))])?;
    }
    for growing in &status.growing {
        let space =
            status.spaces.iter().find(|space| space.id == growing.space).map_or("", |space| &space.name);
        let rate = bytes(growing.bytes_per_day as f64);
        let total = bytes(growing.bytes as f64);
        out.fields([(
            "growing",
            Some(format!("{:?} in {space}: {rate} a day, {total} of history", growing.doc)),
        )])?;
    }
    for warning in &status.warnings {
        if !out.is_terminal() {
            let description = format!("{}: {}", warning.code, warning.message);
            out.fields([("warning", Some(format!("{description} (run: {})", warning.command)))])?;
            if let Some(condition) = condition(warning) {
                out.summary(&format!("{}: {condition}", warning.code));
            }
            continue;
        }
        screen::print_warning(warning, out)?;
    }
    Ok(())
}

/// Below this, the traffic of connecting and catching up inflates the daily figure.
const TRAFFIC_WINDOW_MS_MIN: u64 = 60 * 60 * 1_000;

fn traffic(network: &Network, out: &Output) -> String {
    let [daily, sent, received] =
        [network.bytes_per_day, network.sent_bytes, network.received_bytes].map(|count| bytes(count as f64));
    let is_early = network.window_ms < TRAFFIC_WINDOW_MS_MIN;
    if is_early && out.is_terminal() {
        return format!("{sent} sent and {received} received in {}", age(network.window_ms));
    }
    let caveat = if is_early { ", which includes the start" } else { "" };
    format!(
        "about {daily} a day; {sent} sent and {received} received in the last {}{caveat}",
        age(network.window_ms)
    )
}

/// Prints the status of a stopped node.
fn print_stopped(status: &StoppedStatus, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json(status);
    }
    out.fields([
        ("state", Some("stopped".to_owned())),
        ("version", Some(status.version.to_owned())),
        ("key", status.key.clone()),
        ("peer id", status.peer_id.clone()),
        ("store", Some(store(&status.store, out))),
    ])?;
    print_spaces(&status.spaces, out)?;
    unconfirmed::print_fields(&status.spaces, out)
}

fn print_spaces(spaces: &[Space], out: &mut Output) -> io::Result<()> {
    for space in spaces {
        let role = space.role.map_or(progress::state(space), |role| role.name());
        out.fields([(
            "space",
            Some(format!(
                "{} {:.12} as {role}: {}, {}, {}{}",
                space.name,
                space.id,
                counted(space.documents, "document"),
                counted(space.changes, "change"),
                counted(space.members, "member"),
                space.level.as_ref().map(|level| format!(", level {level}")).unwrap_or_default(),
            )),
        )])?;
    }
    Ok(())
}

/// Prints one line for all spaces.
fn print_totals(status: &Status, out: &mut Output) -> io::Result<()> {
    let spaces = &status.spaces;
    let sum = |count: fn(&Space) -> u64| spaces.iter().map(count).sum::<u64>();
    let documents = counted(sum(|space| space.documents), "document");
    let changes = counted(sum(|space| space.changes), "change");
    let prunable = status.usage.iter().filter(|usage| needs_retention(usage)).count();
    out.fields([(
        "spaces",
        Some(format!("{} with {documents} and {changes}; --all lists them", spaces.len())),
    )])?;
    out.fields([(
        "hint",
        (prunable > 0).then(|| {
            format!("{prunable} of them are mostly history; `starling space retention` would prune it")
        }),
    )])
}

/// Prints the last confirmation of each space, or only the oldest.
fn print_freshness(status: &Status, all: bool, out: &mut Output) -> io::Result<()> {
    let mut spaces = Vec::from_iter(status.spaces.iter().zip(&status.freshness));
    if !all {
        spaces.sort_by_key(|(_, freshness)| std::cmp::Reverse(freshness.age_ms.unwrap_or(u64::MAX)));
        spaces.truncate(1);
    }
    for (space, freshness) in spaces {
        let which = if all { "" } else { " (the oldest)" };
        out.fields([(
            "last sync",
            Some(format!("{}{which}: {}", space.name, describe_freshness(freshness))),
        )])?;
    }
    Ok(())
}

fn describe_freshness(freshness: &SpaceFreshness) -> String {
    match (freshness.state, freshness.age_ms) {
        (FreshnessState::Waiting | FreshnessState::Assumed, _) => {
            let awaited = missing_answers(freshness).unwrap_or_else(|| "a current member".to_owned());
            format!("none; waiting for {awaited}")
        }
        (_, None) => "none recorded".to_owned(),
        (_, Some(ms)) if freshness.this_run => format!("confirmed by a member {} ago", age(ms)),
        (_, Some(ms)) => format!("confirmed by a member {} ago, before this node started", age(ms)),
    }
}

fn print_first_syncs(status: &Status, listed_max: usize, out: &mut Output) -> io::Result<()> {
    for progress in status.first_syncs.iter().take(listed_max) {
        let space = status.spaces.iter().find(|space| space.id == progress.space);
        let name = space.map_or(progress.space.as_str(), |space| space.name.as_str());
        out.fields([("first sync", Some(format!("{name}: {}", describe_progress(progress))))])?;
    }
    let more = status.first_syncs.len().saturating_sub(listed_max);
    out.fields([("first sync", (more > 0).then(|| format!("and {more} more; --all lists them")))])
}

/// Prints the number of live hosts, and a line for each of the others.
fn print_hosts(status: &Status, out: &mut Output) -> io::Result<()> {
    let is_metered = status.network.as_ref().is_some_and(|network| network.metered);
    let is_leaf = is_metered || status.network.as_ref().is_some_and(|network| network.leaf);
    let (ignored, followed): (Vec<_>, Vec<_>) =
        status.hosts.iter().partition(|host| is_leaf && host.state == MemberState::Unknown);
    let absent = Vec::from_iter(followed.iter().filter(|host| host.state != MemberState::Alive));
    let mut summary = format!(
        "{} of {} alive",
        followed.len() - absent.len(),
        counted(followed.len() as u64, "other host")
    );
    if !ignored.is_empty() {
        let node = if is_metered { "metered node" } else { "leaf" };
        summary += &format!("; this {node} does not follow {} more", ignored.len());
    }
    out.fields([("hosts", (!status.hosts.is_empty()).then_some(summary))])?;
    for host in absent.iter().take(HOSTS_LISTED_MAX) {
        let since = host.since_ms.map(|since| format!(" for {}", age(since))).unwrap_or_default();
        out.fields([(
            "host",
            Some(format!("{}: {}{since}, in {}", host.name, host.state, counted(host.spaces, "space"))),
        )])?;
    }
    let spaces = status.spaces.len() as u64;
    for hub in status
        .hosts
        .iter()
        .filter(|host| host.hub && host.state == MemberState::Alive && host.spaces < spaces)
    {
        out.fields([(
            "host",
            Some(format!("{}: alive, but in only {} of {spaces} spaces", hub.name, hub.spaces)),
        )])?;
    }
    let more = absent.len().saturating_sub(HOSTS_LISTED_MAX);
    out.fields([("host", (more > 0).then(|| format!("and {more} more; `starling ui` shows all sites")))])
}

/// Prints the contents of the store for each space.
fn print_usage(status: &Status, out: &mut Output) -> io::Result<()> {
    for usage in &status.usage {
        let space = status.spaces.iter().find(|space| space.id == usage.space);
        let name = space.map_or(usage.space.as_str(), |space| space.name.as_str());
        let hint = format!(
            "{name} is mostly history; if 30 days of it are enough, an admin can run `starling space retention 30d`"
        );
        out.fields([("stored", Some(format!("{name}: {}", crate::fleet::retention::stored(usage))))])?;
        out.fields([("hint", needs_retention(usage).then_some(hint))])?;
    }
    Ok(())
}

fn needs_retention(usage: &Usage) -> bool {
    let threshold = PRUNABLE_BYTES_MIN.max(usage.live.saturating_mul(PRUNABLE_RATIO_MIN));
    usage.retention_s.is_none() && usage.history.saturating_add(usage.deleted) >= threshold
}

/// Prints the replication lag of each space.
fn print_lag(status: &Status, out: &mut Output) -> io::Result<()> {
    for lag in &status.lag {
        let space = status.spaces.iter().find(|space| space.id == lag.space);
        let mut description = format!(
            "{}: {} of {} {}",
            space.map_or(lag.space.as_str(), |space| space.name.as_str()),
            lag.in_sync,
            counted(lag.others, "other member"),
            out.wording("known to be in sync", "held the same when last heard"),
        );
        for (distance, way) in [(&lag.behind, "behind"), (&lag.ahead, "ahead")] {
            if let Some(Distance { name, changes, age_ms }) = distance {
                let changes = counted(*changes, "change");
                description += &format!("; {name} {changes} {way}, heard {} ago", age(*age_ms));
            }
        }
        out.fields([("lag", Some(description))])?;
    }
    Ok(())
}

fn store(store: &StoreStatus, out: &Output) -> String {
    let mut text =
        format!("{} {} {}", bytes(store.bytes as f64), out.wording("at position", "at"), store.position);
    if let Some(grown) = store.grown {
        text += &format!(
            ", {} {}",
            bytes(grown as f64),
            out.wording("added since start", "more since the start")
        );
    }
    if let Some(room) = store.room {
        let free = bytes(room as f64);
        text += &if out.is_terminal() { format!(", {free} free") } else { format!(", room for {free}") };
    }
    text
}

fn some(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use starling_api::status::SyncProgress;

    use super::*;

    #[test]
    fn progress_shows_only_what_is_known() {
        for (changes, total, left_ms, expected) in [
            (7, None, None, "7 changes so far; waiting for a member"),
            (0, Some(0), None, "0 of 0 changes (100%)"),
            (999, Some(1_000), None, "999 of 1000 changes (99%)"),
            (250, Some(1_000), Some(4_100), "250 of 1000 changes (25%), about 5 s left"),
        ] {
            let mut progress = SyncProgress::default();
            progress.changes = changes;
            progress.total = total;
            progress.left_ms = left_ms;
            assert_eq!(describe_progress(&progress), expected);
        }
    }

    #[test]
    fn a_retention_is_suggested_only_if_much_could_be_pruned() {
        for (live, history, deleted, retention_s, expected) in [
            (1, 20, 20, None, true),
            (1, 20, 20, Some(5), false),
            (0, 10, 10, None, false),
            (50, 50, 50, None, false),
        ] {
            let mut usage = Usage::default();
            [usage.live, usage.history, usage.deleted] = [live, history, deleted].map(|mib: u64| mib << 20);
            usage.retention_s = retention_s;
            assert_eq!(needs_retention(&usage), expected, "{usage:?}");
        }
    }
}
