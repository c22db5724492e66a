//! `starling sync`: keeps files equal to the documents and entries under a prefix.
//!
//! A `Subscription` delivers the node's complete state, then `Synced`, then each change. A `Mirror` keeps its last state in
//! memory, and a pass writes them to the files and runs the command. In a failover, the watch has reconnected to
//! another node, which may be behind. The mirror then holds back that node's older versions, and reviews them
//! periodically until the node has caught up or a time limit passes.

mod access;
mod files;
mod mirror;
mod stamps;
mod template;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use std::process::Stdio;
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use starling_api::ExitCode as Exit;
use starling_api::feed::FeedQuery;
use starling_api::internal::follow::{DELIVERIES_MAX, Delivery, Feed, OtherStore, Subscription};
use starling_api::member::MemberState;
use tokio::sync::{mpsc, watch};

use crate::copies::hook::{Ending, Hook, Input, stopped};
use crate::copies::sqlite;
use crate::copies::sqlite::{copy, index};
use crate::remote::across;
use crate::remote::backoff::{Backoff, past_proxy, random};
use crate::remote::connect::{Session, remote_environment};
use crate::remote::subscription::{subscribe, until};
use crate::signals::Signals;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::hold::{HoldArg, PartialStates};
use crate::terminal::output::note;
use crate::terminal::run::Run;
use access::Access;
use files::{Existing, Files};
use mirror::{Layout, Mirror};
use stamps::Stamps;
use template::Template;

/// Changes that never pause are written after this long, or after four times `--settle` if that is longer.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Upper limit of `--settle`.
const SETTLE_MAX: Duration = Duration::from_secs(60 * 60);
/// A wait for the complete state is reported after this long.
const WAIT_SILENT_MAX: Duration = Duration::from_secs(3);
/// Interval between checks that no other program has removed or changed a file.
const REPAIR_PERIOD: Duration = Duration::from_secs(20);
/// Backoff after a file or the command fails.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// Keep files equal to the documents and entries under a prefix.
///
/// Without --template, PATH is a directory with one JSON file for each name. With it, PATH is one file, made from a
/// Jinja template in which `docs` maps each name to its value. Names lose the prefix up to its last `/`.
///
/// With --sqlite, PATH is a SQLite file with the table docs(space, name, heads, value), and `--space` may be a pattern.
/// Its rows omit the contents of a bundle's private files.
///
/// Files are replaced atomically, and only once the node has sent the complete state. Files that this command did not make
/// are left alone. It keeps running through restarts and restores of the node, and retries what fails.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("command").multiple(true))]
pub(crate) struct SyncArgs {
    /// Only documents and entries whose name starts with this. With --bundle, the bundle's name.
    prefix: String,
    /// The directory, or with --template or --sqlite the file.
    #[arg(long, value_name = "PATH")]
    to: PathBuf,
    /// Write the files of a bundle from `starling apply --bundle`. The check and the command run only on all of them.
    #[arg(long, conflicts_with_all = ["template", "sqlite", "filter", "min"])]
    bundle: bool,
    /// Make one file from this template.
    ///
    /// The template is read once, at the start. `default(80)` replaces a missing field, and `default(80, true)` also
    /// replaces null, false, 0 and empty values.
    #[arg(long, value_name = "FILE")]
    template: Option<PathBuf>,
    /// Let the template read this environment variable, as `env.NAME`. Repeatable.
    #[arg(long, value_name = "NAME", requires = "template")]
    env: Vec<String>,
    /// Keep the documents in a SQLite file, which other programs can read meanwhile.
    #[arg(long, conflicts_with_all = ["template", "exec", "check", "settle", "mode", "owner", "min"])]
    sqlite: bool,
    /// With --sqlite: add a column and an index for this field, such as /sku. Repeatable.
    #[arg(long, value_name = "POINTER", requires = "sqlite")]
    index: Vec<index::Index>,
    /// Only values that match this RFC 9535 filter, such as '@.port == 80'.
    #[arg(long = "where", value_name = "FILTER")]
    filter: Option<String>,
    /// Keep the files as they are while fewer than N values match.
    #[arg(long, value_name = "N", default_value_t = 0)]
    min: usize,
    /// Run this with `sh -c` after files have changed. It is retried until it succeeds.
    ///
    /// It gets `STARLING_NODE`, `STARLING_SPACE` and `STARLING_TRY`.
    #[arg(long, value_name = "CMD", group = "command")]
    exec: Option<String>,
    /// Run this with `sh -c` before files change, with the new file or directory at $STARLING_NEW. If it fails, the old
    /// files stay.
    #[arg(long, value_name = "CMD", group = "command")]
    check: Option<String>,
    /// The files' mode, in octal (default: that of the file that is replaced, or by the umask).
    #[arg(long, value_name = "MODE", value_parser = access::mode)]
    mode: Option<u32>,
    /// The files' owner and group.
    #[arg(long, value_name = "USER[:GROUP]", value_parser = access::owner)]
    owner: Option<access::Owner>,
    /// Kill the command or the check after this long and count it as failed.
    #[arg(long, value_name = "TIME", requires = "command", default_value = "60s", value_parser = duration)]
    exec_timeout: Duration,
    /// Write once nothing has changed for this long.
    #[arg(long, value_name = "TIME", default_value = "500ms", value_parser = duration)]
    settle: Duration,
    #[command(flatten)]
    hold: HoldArg,
    /// Exit after the first pass, with 1 if a file or the command failed.
    ///
    /// It also ends if the node stays down for 30 s.
    #[arg(long)]
    once: bool,
    /// Replace files that are in the way or were synced from another prefix, and manage them from then on.
    ///
    /// Without it, the command exits with 2 if the files come from another prefix or space, and with 1 if a file that
    /// it did not make has a template's path.
    #[arg(long)]
    adopt: bool,
}

pub(crate) async fn run(global: &Global, args: SyncArgs) -> Outcome {
    let run = if args.once { Run::Once } else { Run::UntilStopped };
    if args.sqlite {
        // A resumed feed of a pattern goes on without a space that waits, which a single pass must not.
        if args.once && across::matching(global).await?.is_some() {
            crate::remote::first_sync::require(global).await?;
        }
        let to = sqlite::SyncTo { path: &args.to, indexes: args.index, adopt: args.adopt };
        return sqlite::sync(
            global,
            copy::Selection {
                prefix: args.prefix,
                filter: args.filter,
                entries: false,
                hold: args.hold,
                run,
            },
            to,
        )
        .await;
    }
    if args.settle > SETTLE_MAX {
        return Err(Failure::usage("--settle must be at most 1h"));
    }
    let real = |path| std::fs::canonicalize(path).ok();
    if args.template.as_ref().and_then(real).is_some_and(|template| Some(template) == real(&args.to)) {
        return Err(Failure::usage("--to names the template itself").next("choose another path with --to"));
    }
    let template = args.template.as_deref().map(|path| Template::load(path, &args.env)).transpose()?;
    let session = Session::open(global)?;
    let space = session.await_space("sync", run).await?;
    if across::matching(global).await?.is_some() {
        return Err(Failure::usage("sync follows one space, not a pattern")
            .next("run one sync for each space, or use --sqlite"));
    }
    let mut query = FeedQuery::default();
    query.prefix = Some(args.prefix.clone());
    query.filter.clone_from(&args.filter);
    query.initial = true;
    query.entries = !args.bundle;
    query.set_hold(args.hold.time());
    let retry_timeout = run.retry_timeout();
    let other_store = OtherStore::StartOver;
    let feed = Feed {
        client: &session.client,
        log: note,
        command: "sync",
        space: space.clone(),
        query,
        other_store,
        retry_timeout,
    };
    let follower = subscribe(feed).await?;

    let existing = if args.adopt { Existing::Adopt } else { Existing::Keep };
    let name = past_proxy("sync", retry_timeout, async || session.client.space(&space).await).await?.name;
    let kind = if args.bundle { "bundle" } else { "prefix" };
    let source = format!("the {kind} {:?} of the space {name:?}", args.prefix);
    let (mut files, layout) = match template {
        None if args.bundle => {
            (Files::in_directory(&args.to, source, existing)?, Layout::Bundle(args.prefix.clone()))
        }
        None => (Files::in_directory(&args.to, source, existing)?, Layout::Directory),
        Some(mut template) => {
            let members =
                past_proxy("sync", retry_timeout, async || session.client.expected_members(&space).await)
                    .await?
                    .items;
            let own = members.into_iter().find(|member| member.state == MemberState::Own);
            own.into_iter().for_each(|own| template.set_node_name(&own.name));
            let (files, name) = Files::single(&args.to, source, existing)?;
            (files, Layout::File(name, Box::new(template)))
        }
    };
    files.access = Access { mode: args.mode, owner: args.owner.unwrap_or_default(), is_executable: None };
    files.is_bundle = args.bundle;
    // This keeps a new node that has not synced with any member from replacing the files with its empty state.
    let follower = match files.position() {
        Some(position) => subscribe(follower.replacing(position)).await?,
        None => follower,
    };
    let hook = |command| Hook {
        command,
        time_max: args.exec_timeout,
        node: session.address.clone(),
        remote: remote_environment(global),
        stdout: Stdio::inherit,
    };
    let check = args.check.map(hook);
    let hook = args.exec.map(hook);
    let mut mirror = Mirror::new(&args.prefix, args.filter, layout, files);
    mirror.begin_state(follower.node());
    let job = Job {
        session: &session,
        space,
        mirror,
        hook,
        check,
        settle: args.settle,
        once: args.once,
        values_min: args.min,
        tries: 0,
        partial_states: args.hold.states("sync", run),
        stamps: Stamps::default(),
    };

    let mut signals = Signals::listen().map_err(|error| Failure::failed("cannot start").caused_by(&error))?;
    let (stop, stopping) = watch::channel(false);
    let mut running = pin!(job.run(follower, stopping));
    tokio::select! {
        outcome = &mut running => return outcome,
        () = signals.received() => stop.send_replace(true),
    };
    running.await
}

struct Job<'a> {
    session: &'a Session,
    space: String,
    mirror: Mirror,
    hook: Option<Hook>,
    check: Option<Hook>,
    settle: Duration,
    once: bool,
    values_min: usize,
    /// Runs of the command since it last succeeded.
    tries: u32,
    partial_states: PartialStates,
    stamps: Stamps,
}

impl Job<'_> {
    async fn run(mut self, follower: Subscription<'_>, stop: watch::Receiver<bool>) -> Outcome {
        let (to, mut deliveries) = mpsc::channel(DELIVERIES_MAX);
        let mut follow = pin!(follower.run(to));
        let mut is_synced = false;
        let mut failures = 0_u32;
        // The time of the next pass, and that of the first change that it covers.
        let mut due = None;
        let mut first_change = None;
        let mut report_at = Some(Instant::now() + WAIT_SILENT_MAX);
        // The latest change to each name since the node's last state.
        let mut incoming = BTreeMap::new();
        let mut repair_at = Instant::now() + REPAIR_PERIOD;
        while !*stop.borrow() {
            if due.take_if(|due| *due <= Instant::now()).is_some() && self.may_write() {
                first_change = None;
                match self.pass(&stop).await {
                    _ if *stop.borrow() => break,
                    outcome if self.once => return outcome.map(|()| Exit::Done),
                    Ok(()) => failures = 0,
                    Err(failure) => {
                        failures = failures.saturating_add(1);
                        let pause = RETRY.pause(failures, random());
                        note(&format!(
                            "sync: {}; retrying in {:.1} s",
                            failure.summary(),
                            pause.as_secs_f64()
                        ));
                        due = Some(Instant::now() + pause);
                    }
                }
            }
            let review_at = self.mirror.failover.review_at().filter(|_| is_synced);
            tokio::select! {
                Some(delivery) = deliveries.recv() => match delivery {
                    Delivery::Change(change) => drop(incoming.insert(change.name.clone(), change)),
                    Delivery::State(state) => {
                        self.partial_states.record(state.partial);
                        if is_synced {
                            self.partial_states.check()?;
                        }
                        let mut is_new = false;
                        for change in std::mem::take(&mut incoming).into_values() {
                            is_new |= self.mirror.take(change);
                        }
                        if is_new && is_synced {
                            let now = Instant::now();
                            let latest = *first_change.get_or_insert(now) + DELAY_MAX.max(self.settle * 4);
                            due = Some(latest.min(now + self.settle));
                        }
                    }
                    Delivery::Synced(position) => {
                        self.partial_states.check()?;
                        self.mirror.review(&self.session.client, &self.space).await;
                        if self.mirror.len() == 0 && !self.mirror.files.is_bundle && !self.mirror.failover.is_active() {
                            note("sync: nothing matches; check the prefix and the filter");
                        }
                        self.mirror.files.set_position(position.0);
                        is_synced = true;
                        due = Some(Instant::now());
                        report_at = None;
                    }
                    Delivery::Reset { node } => {
                        incoming.clear();
                        self.mirror.begin_state(node);
                        is_synced = false;
                        due = None;
                        report_at = Some(Instant::now() + WAIT_SILENT_MAX);
                    }
                    Delivery::Reached(_) | Delivery::Link(_) => {}
                },
                refused = &mut follow => return Ok(refused.map(|()| Exit::Done)?),
                () = until(due), if due.is_some() => {}
                () = until(review_at), if review_at.is_some() => {
                    let has_released = self.mirror.review(&self.session.client, &self.space).await;
                    if has_released || !self.mirror.failover.is_active() {
                        due = Some(Instant::now());
                    }
                }
                () = until(Some(repair_at)) => {
                    if is_synced && due.is_none() && !self.stamps.changed(&self.mirror.files).is_empty() {
                        due = Some(Instant::now());
                    }
                    repair_at = Instant::now() + REPAIR_PERIOD;
                }
                () = until(report_at), if report_at.is_some() => {
                    note("sync: waiting for the complete state; if this lasts, check `starling status`");
                    report_at = None;
                }
                () = stopped(stop.clone()) => {}
            }
        }
        Ok(if self.once { Exit::Interrupted } else { Exit::Done })
    }

    /// A single pass waits for the end of a failover, because it reports that the files equal the node.
    fn may_write(&self) -> bool {
        if self.once { !self.mirror.failover.is_active() } else { self.mirror.is_complete() }
    }

    /// Writes the files, and runs the command if any has changed since it last succeeded.
    async fn pass(&mut self, stop: &watch::Receiver<bool>) -> Result<(), Failure> {
        if self.mirror.len() < self.values_min {
            return Err(Failure::new(
                Exit::Failed,
                "too-few-values",
                "too few values match, so no file has changed",
            )
            .because(format!("found {}, and --min is {}", self.mirror.len(), self.values_min))
            .next("check the services, and the node's connections with `starling status`"));
        }
        let check = self.check.as_ref().map(|hook| {
            async |new: PathBuf| {
                let variables = vec![
                    ("STARLING_SPACE", Some(self.space.clone())),
                    ("STARLING_NEW", Some(new.display().to_string())),
                ];
                match hook.run(Input { variables, stdin: String::new() }, stop.clone()).await {
                    Ending::Succeeded => Ok(()),
                    ending => Err(Failure::new(
                        Exit::Failed,
                        "check-failed",
                        "the check failed, so no file has changed",
                    )
                    .because(ending.to_string())
                    .next("correct the value, the template or the check")),
                }
            }
        });
        let mut stale = self.stamps.changed(&self.mirror.files);
        self.mirror.repair(stale.clone());
        let written = self.mirror.write(&self.session.client, &self.space, check).await;
        stale.append(&mut self.mirror.files.take_written());
        self.stamps.refresh(&self.mirror.files, &stale);
        // One file that cannot be written must not keep the others from taking effect, unless they are a bundle.
        if !self.mirror.files.is_command_due() || (self.mirror.files.is_bundle && written.is_err()) {
            return written;
        }
        if let Some(hook) = &self.hook {
            self.tries = self.tries.saturating_add(1);
            let variables = vec![
                ("STARLING_SPACE", Some(self.space.clone())),
                ("STARLING_TRY", Some(self.tries.to_string())),
            ];
            let ending = hook.run(Input { variables, stdin: String::new() }, stop.clone()).await;
            self.stamps = Stamps::of(&self.mirror.files);
            match ending {
                Ending::Succeeded => self.tries = 0,
                ending => {
                    let failure = Failure::new(Exit::Failed, "command-failed", ending.to_string())
                        .next("fix the command; the next sync runs it again");
                    return Err(written.err().iter().map(Failure::summary).fold(failure, Failure::because));
                }
            }
        }
        written.and(self.mirror.files.command_succeeded())
    }
}
