//! `starling apply`: deploys a directory of files as the documents under a prefix, or as one bundle.
//!
//! It syncs with the other members, writes the differences, and fails unless the members then show the directory's
//! values.

mod plan;
mod send;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use starling_api::member::Nodes;
use starling_api::{Client, ClientError, ExitCode as Exit, route};

use crate::import::{BundleSource, Directory, Fault, Hidden, YamlWords};
use crate::remote::backoff::{RECONNECT, random};
use crate::remote::connect::Session;
use crate::terminal::args::{ConfirmArgs, Global, MessageArg, confirm_time};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::input;
use crate::terminal::output::{Output, note};
use crate::writing::bulk;
use crate::writing::catch_up::{Agreement, CatchUp};
use crate::writing::unit::Unit;
use crate::writing::write::{few_names, names};
use plan::Plan;
use send::Writes;

/// Most faults, warnings or documents that are named.
const NAMED_MAX: usize = 20;

/// Make the documents of the fleet equal to a directory, or fail.
///
/// Files become documents as in `starling import`. The command parses them all, catches up with the other members, and
/// prints the differences. It then writes them in one transaction, resolves conflicts, and compares with the members
/// again. `starling undo` takes it all back.
///
/// Exit codes: 2 for bad input, 6 if too few members answered, 8 if the documents differ, and 9 if this node has not
/// caught up. After 2 and 9, nothing was written.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// A directory of JSON, YAML and TOML files, or with --bundle of any files.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Put this in front of every name. It must end with `/`.
    #[arg(long, value_name = "PREFIX", required_unless_present = "bundle")]
    prefix: Option<String>,
    /// Store the files unchanged in this one document, for `starling sync --bundle`. At most 1 MB.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["prefix", "prune"])]
    bundle: Option<String>,
    /// With --bundle: what to do with hidden files. `.git*`, `..*` and `.DS_Store` are always skipped.
    #[arg(long, value_enum, value_name = "ACTION", requires = "bundle")]
    hidden: Option<Hidden>,
    /// The meaning of an unquoted yes, no, on or off in YAML.
    #[arg(long, value_enum, value_name = "MEANING")]
    yaml_words: Option<YamlWords>,
    /// Exit with 2 if the writes cannot be one transaction, even if they only create documents.
    #[arg(long)]
    atomic: bool,
    /// If the writes cannot be one transaction, make them one by one, even if they change existing documents.
    #[arg(long, conflicts_with = "atomic")]
    in_steps: bool,
    /// Also delete the documents under the prefix that have no file.
    #[arg(long)]
    prune: bool,
    /// Accept a directory without documents, and deletions below an empty subdirectory.
    #[arg(long)]
    allow_empty: bool,
    /// Print the differences, write nothing, and exit with 8 if there are any.
    #[arg(long)]
    dry_run: bool,
    /// Accept answers from N other members, or from the `reachable` ones. By default `all` must answer.
    #[arg(long, value_name = "N|all|reachable")]
    confirm: Option<Nodes>,
    /// Accept the answer of one member whose name matches, such as 'west-*'. Repeat it to need one of each.
    #[arg(long, value_name = "NAME")]
    confirm_from: Vec<String>,
    /// Time to wait for the members, before the writes and again after them (maximum 10m).
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = confirm_time)]
    timeout: Duration,
    #[command(flatten)]
    message: MessageArg,
}

pub(crate) async fn run(global: &Global, args: ApplyArgs, out: &mut Output) -> Outcome {
    let began = Instant::now();
    let prefix = args.bundle.as_deref().or(args.prefix.as_deref()).unwrap_or_default();
    let directory = read(&args, prefix)?;
    let mut session = Session::open_to_write(global, &args.message)?;
    let space = &session.space().await?;
    let client = &session.client.clone();
    let quorum =
        &ConfirmArgs { confirm: args.confirm, confirm_from: args.confirm_from, timeout: Some(args.timeout) };
    let names = (!args.prune).then(|| directory.documents.keys().map(String::as_str).collect());
    let catch_up = CatchUp { client, space, prefix, names, reads_values: true, quorum, began };
    let unwritten = |failure: Failure| failure.because("nothing was written");

    check_scope(client, space, prefix).await?;
    await_first_sync(client, began + args.timeout).await.map_err(unwritten)?;
    quorum.check(&session, space).await?;
    let mut agreement = catch_up.run(&[]).await.map_err(unwritten)?;
    let mut plan = Plan::new(&catch_up, &directory, &agreement.documents).await?;
    plan.check_deletions(&directory).map_err(unwritten)?;
    if args.bundle.is_some() {
        plan.describe_by_file(&directory, &agreement.documents).map_err(unwritten)?;
    }
    if !args.allow_empty {
        plan.check_empty_directories(&directory).map_err(unwritten)?;
    }
    let lines = plan.lines(&directory);
    let changes_existing = plan.names().any(|name| agreement.documents.contains_key(name));
    let ban = match (args.atomic, changes_existing && !args.in_steps) {
        (_, true) => {
            Some("pass --in-steps to make them one by one; readers then see a mix of old and new documents")
        }
        (true, _) => Some("without --atomic, new documents are made one by one"),
        _ => None,
    };
    let writes = Writes::check(&catch_up, lines, &agreement.documents, ban).await.map_err(unwritten)?;
    if args.dry_run && !plan.is_empty() {
        plan.print(&directory, &agreement.documents, &Unit::default(), out)?;
        note_not_asked(&agreement);
        return Err(unwritten(drift(&plan)).next("run it without --dry-run to write the differences"));
    }
    if !plan.is_empty() {
        let unit = Unit::start(&mut session, space, &args.message, None).await?;
        plan.print(&directory, &agreement.documents, &unit, out)?;
        unit.announce(out);
        let mut written = writes.send(&session.client, space).await?;
        written.extend(plan.resolve_conflicts(&session.client, space).await.map_err(after_writes)?);
        agreement = catch_up.run(&written).await.map_err(after_writes)?;
        let left = Plan::new(&catch_up, &directory, &agreement.documents).await.map_err(after_writes)?;
        if !left.is_empty() {
            return Err(drift(&left)
                .because("another writer changed them meanwhile")
                .next("see `starling history`, and apply again"));
        }
    } else if !args.dry_run {
        note("nothing was changed");
    }
    let others = match &agreement.holders()[..] {
        [] => String::new(),
        holders => format!(" and on {}", few_names(holders)),
    };
    let what =
        counted(directory.documents.len() as u64, if args.bundle.is_some() { "bundle" } else { "document" });
    note(&format!("{what} equal on this node{others}"));
    note_not_asked(&agreement);
    Ok(Exit::Done)
}

fn read(args: &ApplyArgs, prefix: &str) -> Result<Directory, Failure> {
    if args.bundle.is_some() {
        return read_bundle(args, prefix);
    }
    bulk::check_prefix(Some(prefix))?;
    if !prefix.ends_with('/') {
        return Err(Failure::usage("the prefix must end with `/`")
            .because("it would also match the names beside it")
            .next(format!("use --prefix {}/", prefix.trim_start_matches('/'))));
    }
    let path = args.directory.display();
    if !args.directory.is_dir() {
        return Err(Failure::usage(format!("{path} is not a directory"))
            .next("for single files, use `starling import`"));
    }
    let directory = Directory::read(&args.directory, prefix, args.yaml_words);
    check_faults(args, &directory.faults)?;
    input::report_skipped(&directory.skipped, "not JSON, YAML or TOML");
    directory.warnings.iter().take(NAMED_MAX).for_each(|warning| note(&format!("warning: {warning}")));
    if directory.documents.is_empty() && !args.allow_empty {
        return Err(Failure::usage(format!("{path} has no documents; nothing was written"))
            .next("check the path, or pass --allow-empty; --bundle deploys files of any format"));
    }
    Ok(directory)
}

fn read_bundle(args: &ApplyArgs, name: &str) -> Result<Directory, Failure> {
    let source = BundleSource::read(&args.directory, args.hidden);
    check_faults(args, &source.faults)?;
    if source.bundle.0.is_empty() && !args.allow_empty {
        return Err(Failure::usage(format!(
            "{} has no files; nothing was written",
            args.directory.display()
        ))
        .next("check the path, or pass --allow-empty"));
    }
    Directory::single(&args.directory, name, &source.bundle.to_document())
        .map_err(|why| Failure::usage("invalid name for a bundle").because(why))
}

fn check_faults(args: &ApplyArgs, faults: &[Fault]) -> Result<(), Failure> {
    if faults.is_empty() {
        return Ok(());
    }
    let errors = counted(faults.len() as u64, "error");
    let failure = Failure::usage(format!("{} has {errors}; nothing was written", args.directory.display()));
    Err(faults
        .iter()
        .take(NAMED_MAX)
        .map(ToString::to_string)
        .fold(failure, Failure::because)
        .next("fix them and apply again"))
}

/// Fails if the token covers only a part of the prefix. A listing would omit the rest without an error.
async fn check_scope(client: &Client, space: &str, prefix: &str) -> Result<(), Failure> {
    match client.document(space, &format!("{prefix}*")).await {
        Err(error) if error.exit_code() == Exit::NotAllowed => Err(error.into()),
        _ => Ok(()),
    }
}

/// A new or restored node may know of no other member, and would take itself for the whole fleet.
async fn await_first_sync(client: &Client, deadline: Instant) -> Result<(), Failure> {
    let mut failures = 0;
    loop {
        // Only a node on 0.8.0 needs the parameters.
        match client.get_bytes(&format!("{}?synced&confirmed", route::READY)).await {
            Err(ClientError::Refused(problem)) if problem.is_catching_up() => return Ok(()),
            Err(error @ ClientError::Refused(_)) if error.is_transient() && Instant::now() < deadline => {
                failures += 1
            }
            answer => return Ok(answer.map(drop)?),
        }
        tokio::time::sleep(
            RECONNECT.pause(failures, random()).min(deadline.saturating_duration_since(Instant::now())),
        )
        .await;
    }
}

/// Replaces the exit codes that promise that nothing was written.
fn after_writes(failure: Failure) -> Failure {
    match failure.exit() {
        Exit::Usage | Exit::TryLater | Exit::Unconfirmed => {
            Failure::new(Exit::Unconfirmed, "unconfirmed", "the writes are not confirmed")
                .because(failure.summary())
                .next("apply again; unchanged documents are not rewritten")
        }
        _ => failure,
    }
}

fn drift(plan: &Plan) -> Failure {
    let named = Vec::from_iter(plan.names().take(NAMED_MAX)).join(", ");
    let what = format!(
        "the fleet differs from the directory in {}",
        counted(plan.names().count() as u64, "document")
    );
    Failure::new(Exit::CheckFailed, "drift", what).because(named)
}

fn note_not_asked(agreement: &Agreement) {
    let members = agreement.not_asked();
    if !members.is_empty() {
        note(&format!(
            "not asked, or no answer: {}; changes that only they hold can still win",
            names(&members)
        ));
    }
}
