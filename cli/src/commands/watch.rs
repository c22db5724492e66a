//! `starling watch`: prints changes, or runs a command for each.

mod exec;
mod place;
mod queue;

use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::Position;
use starling_api::feed::{Change, FeedQuery};
use starling_api::fleet::is_pattern;
use starling_api::internal::follow::{DELIVERIES_MAX, Delivery, Feed, OtherStore, Subscription};
use tokio::sync::mpsc;

use crate::copies::hook::Hook;
use crate::remote::backoff::past_proxy;
use crate::remote::connect::Session;
use crate::remote::subscription::{subscribe, until};
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::Outcome;
use crate::terminal::output::{Output, note};
use crate::terminal::run::Run;
use place::SavedPosition;
use queue::Bounds;

/// Upper limit of `--jobs`.
const JOBS_MAX: u16 = 64;

/// Print changes as they happen, or run a command for each.
///
/// Each line has the position, `changed`, `deleted`, `expired` or `unmatched`, the document and the author (a name on a
/// terminal, a key in a pipe). If the node restarts, the watch resumes from its last position.
///
/// With a --space pattern, each change starts with its space, and the watch includes spaces that are added later.
///
/// --exec runs `sh -c CMD` with the change as JSON on standard input, and sets STARLING_DOCUMENT, STARLING_SPACE,
/// STARLING_POSITION, STARLING_HEADS, STARLING_AUTHOR, STARLING_TRY, STARLING_DELETED (1 for a deletion or an expiry,
/// otherwise unset) and STARLING_NODE. Only one command runs per document at a time; changes during a run trigger one
/// more run. A failed command is retried until it succeeds, with a backoff of up to a minute, so it must be idempotent.
/// On a timeout, or when the watch stops, it and its children get SIGTERM, then SIGKILL after 5 s. With `--output json`,
/// its output goes to standard error.
#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// Only documents whose name starts with this.
    prefix: Option<String>,
    /// Start with the current documents and entries, then print `synced`. Implies --values. With --resume, only
    /// the first run does this.
    #[arg(long, conflicts_with = "since")]
    initial: bool,
    /// Include each value: in the last column, or as `value` in JSON.
    #[arg(long)]
    values: bool,
    /// Only values that match this RFC 9535 filter, such as '@.port == 80'. One that stops matching is reported as
    /// `unmatched`, and to --exec as deleted.
    #[arg(long = "where", value_name = "FILTER")]
    filter: Option<String>,
    /// Start after this position (the first column) instead of now. Changes of the same commit may be repeated.
    #[arg(long, value_name = "POSITION", conflicts_with = "resume")]
    since: Option<String>,
    /// Save the last handled position under this name and resume from it next time. The first run starts from
    /// now. If the node's store was replaced, every document is reported again.
    ///
    /// A resumed watch reports all live entries again, but not those that expired while it was stopped.
    #[arg(long, value_name = "NAME", value_parser = place::name)]
    resume: Option<String>,
    /// Directory for --resume positions (default: $XDG_STATE_HOME/starling or ~/.local/state/starling).
    ///
    /// Each is saved as `watch-NAME.json`.
    #[arg(long, value_name = "DIR", requires = "resume")]
    state_dir: Option<PathBuf>,
    /// Run this with `sh -c` for each change instead of printing it.
    #[arg(long, value_name = "CMD")]
    exec: Option<String>,
    /// Also run the command once the initial state is handled, even if that is empty. It then gets STARLING_SYNCED=1 and
    /// no STARLING_DOCUMENT.
    #[arg(long, requires_all = ["exec", "initial"])]
    exec_on_synced: bool,
    /// Maximum number of commands running at once, each for a different document.
    #[arg(long, value_name = "N", requires = "exec", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=i64::from(JOBS_MAX)))]
    jobs: u16,
    /// Kill a command after this long and count it as failed.
    #[arg(long, value_name = "TIME", requires = "exec", default_value = "60s", value_parser = duration)]
    exec_timeout: Duration,
    /// Give up on a change after this many consecutive failures; 0 retries forever. With --resume, the watch
    /// then exits with 1 and keeps its position. Otherwise it waits for the document's next change.
    #[arg(long, value_name = "N", requires = "exec", default_value_t = 0)]
    tries: u32,
}

impl WatchArgs {
    /// Returns true if the watch runs commands, which it must stop when it exits.
    pub(crate) fn runs_commands(&self) -> bool {
        self.exec.is_some()
    }
}

pub(crate) async fn run(global: &Global, args: WatchArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let mut space = session.await_space("watch", Run::UntilStopped).await?;
    let retry_timeout = Run::UntilStopped.retry_timeout();
    let mut query = FeedQuery::default();
    query.prefix = args.prefix;
    query.since = args.since;
    query.filter = args.filter;
    query.initial = args.initial;
    query.values = args.values;
    query.entries = true;
    let mut place = None;
    if let Some(name) = &args.resume {
        space = match past_proxy("watch", retry_timeout, async || session.client.space(&space).await).await {
            Err(_) if is_pattern(&space) => space,
            found => found?.id,
        };
        let directory = place::directory(args.state_dir)?;
        let opened = SavedPosition::open(&directory, name, &space, query.prefix.as_deref())?;
        let start = if args.initial { "the current state" } else { "now" };
        let from = opened.position().map_or_else(|| start.to_owned(), |position| format!("after {position}"));
        note(&format!("watch: from {from}; the position is saved in {}", opened.path().display()));
        query.since = opened.position().map(ToString::to_string);
        place = Some(opened);
    }
    let other_store = if place.is_some() { OtherStore::ResendAll } else { OtherStore::End };
    let feed = Feed {
        client: &session.client,
        log: note,
        command: "watch",
        space: space.clone(),
        query,
        other_store,
        retry_timeout,
    };
    let follower = subscribe(feed).await?;
    let Some(command) = args.exec else {
        let names = if out.is_terminal() { names(&session, &space).await } else { BTreeMap::new() };
        return print_all(follower, place, &names, out).await;
    };
    let hook = Hook {
        command,
        time_max: args.exec_timeout,
        node: session.address.clone(),
        remote: crate::remote::connect::remote_environment(global),
        // With JSON output, redirect the command's output to stderr, so that stdout holds only JSON.
        stdout: if out.is_json() { || io::stderr().into() } else { Stdio::inherit },
    };
    let bounds = Bounds { jobs: args.jobs.into(), tries: NonZeroU32::new(args.tries) };
    let marker_space = args.exec_on_synced.then_some(space);
    exec::run(follower, place, &hook, bounds, marker_space, out).await
}

/// Returns the members' names by key.
async fn names(session: &Session, space: &str) -> BTreeMap<String, String> {
    // If the request fails, keys are printed instead.
    if is_pattern(space)
        && let Ok(fleet) = session.client.fleet().await
    {
        return fleet.hosts.into_iter().map(|host| (host.key, host.name)).collect();
    }
    let members = session.client.members(space).await.unwrap_or_default();
    members.items.into_iter().map(|member| (member.key, member.name)).collect()
}

/// Prints each change. A position is saved only after all earlier changes have been flushed.
async fn print_all(
    follower: Subscription<'_>,
    mut place: Option<SavedPosition>,
    names: &BTreeMap<String, String>,
    out: &mut Output,
) -> Outcome {
    let (to, mut deliveries) = mpsc::channel(DELIVERIES_MAX);
    let mut follow = pin!(follower.run(to));
    loop {
        if deliveries.is_empty() {
            out.flush()?;
        }
        let save_due = place.as_ref().and_then(SavedPosition::save_due);
        tokio::select! {
            deliveries = deliveries.recv() => match deliveries {
                Some(Delivery::Change(event)) => print(&event, names, out)?,
                Some(Delivery::Synced(position)) => print_marker(&position, out)?,
                Some(Delivery::Reached(position)) => if let Some(place) = &mut place { place.keep(position) },
                Some(Delivery::State(_) | Delivery::Reset { .. } | Delivery::Link(_)) | None => {}
            },
            refused = &mut follow => return Ok(refused.map(|()| Exit::Done)?),
            () = until(save_due), if save_due.is_some() => {
                out.flush()?;
                place.as_mut().map_or(Ok(()), SavedPosition::save)?;
            }
        }
    }
}

fn marker_json(position: &Position) -> serde_json::Value {
    serde_json::json!({ "synced": true, "position": position })
}

fn print_marker(position: &Position, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        out.json_line(&marker_json(position))?;
    } else if out.is_terminal() {
        out.line(&format!("synced; resume with --since {position}"))?;
    } else {
        out.rows(&[], [vec![position.to_string(), "synced".to_owned()]])?;
    }
    out.flush()
}

fn print(event: &Change, names: &BTreeMap<String, String>, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json_text(&serde_json::to_string(event)?);
    }
    let what = match (event.deleted, event.ttl_ms) {
        (false, _) => "changed",
        (true, _) if event.unmatched => "unmatched",
        (true, None) => "deleted",
        (true, Some(_)) => "expired",
    };
    let value = event.value.as_ref().map(ToString::to_string);
    let author = event.author.as_deref().unwrap_or("-");
    if out.is_terminal() {
        let author = names.get(author).cloned().unwrap_or_else(|| out.id(author));
        let value = value.map(|value| format!("  {value}")).unwrap_or_default();
        let space = event.space_name.as_ref().map(|space| format!("{space}  ")).unwrap_or_default();
        return out.line(&format!("{space}{what}  {}  by {author}{value}", event.name));
    }
    let row = [event.position.to_string(), what.to_owned(), event.name.clone(), author.to_owned()];
    out.rows(&[], [event.space_name.clone().into_iter().chain(row).chain(value).collect()])
}
