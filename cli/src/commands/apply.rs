//! `starling apply`: deploys a directory of files as the documents under a prefix.
//!
//! It syncs with the other members, writes the differences, and fails unless the members then show the directory's
//! values.

mod plan;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use starling_api::member::Nodes;
use starling_api::{Client, ClientError, ExitCode as Exit, route};

use super::catch_up::{Agreement, CatchUp};
use super::unit::Unit;
use super::write::{few_names, names};
use super::{bulk, counted, import};
use crate::args::{ConfirmArgs, Global, MessageArg, confirm_time};
use crate::backoff::{RECONNECT, random};
use crate::connect::Session;
use crate::failure::{Failure, Outcome};
use crate::import::Directory;
use crate::output::{Output, note};
use plan::Plan;

/// Most faults, warnings or documents that are named.
const NAMED_MAX: usize = 20;

/// Make the documents of the fleet equal to a directory, or fail.
///
/// Files become documents as in `starling import`. The command parses them all, catches up with the other members, and
/// prints the differences. It then writes them and resolves conflicts, as one unit that `starling undo` takes back, and
/// compares with the members again.
///
/// Exit codes: 2 for bad input, 6 if too few members answered, 8 if the documents differ, and 9 if this node has not
/// caught up. After 2 and 9, nothing was written.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// A directory of JSON, YAML and TOML files.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Put this in front of every name. It must end with `/`.
    #[arg(long, value_name = "PREFIX")]
    prefix: String,
    /// Also delete the documents under the prefix that have no file.
    #[arg(long)]
    prune: bool,
    /// Accept a directory without documents.
    #[arg(long)]
    allow_empty: bool,
    /// Print the differences, write nothing, and exit with 8 if there are any.
    #[arg(long)]
    dry_run: bool,
    /// Accept answers from N other members, or from `all` that are not away. By default every member must answer.
    #[arg(long, value_name = "N|all")]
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
    let directory = read(&args)?;
    let mut session = Session::open_to_write(global, &args.message)?;
    let space = &session.space().await?;
    let client = &session.client.clone();
    let quorum =
        &ConfirmArgs { confirm: args.confirm, confirm_from: args.confirm_from, timeout: Some(args.timeout) };
    let selects = &|name: &str| args.prune || directory.documents.contains_key(name);
    let catch_up =
        CatchUp { client, space, prefix: &args.prefix, selects, reads_values: true, quorum, began };
    let unwritten = |failure: Failure| failure.because("nothing was written");

    check_scope(client, space, &args.prefix).await?;
    await_first_sync(client, began + args.timeout).await.map_err(unwritten)?;
    quorum.check(&session, space).await?;
    let mut agreement = catch_up.run().await.map_err(unwritten)?;
    let plan = Plan::new(&catch_up, &directory, &agreement.documents).await?;
    plan.check_deletions(&directory).map_err(unwritten)?;
    if args.dry_run && !plan.is_empty() {
        plan.print(&Unit::default(), out)?;
        note_not_asked(&agreement);
        return Err(unwritten(drift(&plan)).next("run it without --dry-run to write the differences"));
    }
    if !plan.is_empty() {
        let unit = Unit::start(&mut session, space, &args.message, None).await?;
        plan.print(&unit, out)?;
        unit.announce(out);
        plan.write(&session.client, space, &directory).await.map_err(after_writes)?;
        agreement = catch_up.run().await.map_err(after_writes)?;
        let left = Plan::new(&catch_up, &directory, &agreement.documents).await.map_err(after_writes)?;
        if !left.is_empty() {
            return Err(drift(&left)
                .because("another writer changed them meanwhile")
                .next("see `starling history`, and apply again"));
        }
    }
    let others = match &agreement.holders()[..] {
        [] => String::new(),
        holders => format!(" and on {}", few_names(holders)),
    };
    note(&format!("{} equal on this node{others}", counted(directory.documents.len() as u64, "document")));
    note_not_asked(&agreement);
    Ok(Exit::Done)
}

fn read(args: &ApplyArgs) -> Result<Directory, Failure> {
    bulk::check_prefix(Some(&args.prefix))?;
    if !args.prefix.ends_with('/') {
        return Err(Failure::usage("the prefix must end with `/`")
            .because("it would also match the names beside it")
            .next(format!("use --prefix {}/", args.prefix)));
    }
    let path = args.directory.display();
    if !args.directory.is_dir() {
        return Err(Failure::usage(format!("{path} is not a directory"))
            .next("for single files, use `starling import`"));
    }
    let directory = Directory::read(&args.directory, &args.prefix);
    if !directory.faults.is_empty() {
        let failure = Failure::usage(format!(
            "{path} has {}; nothing was written",
            counted(directory.faults.len() as u64, "error")
        ));
        let faults = directory.faults.iter().take(NAMED_MAX).map(ToString::to_string);
        return Err(faults.fold(failure, Failure::because).next("fix them and apply again"));
    }
    import::report_skipped(&directory.skipped, "not JSON, YAML or TOML");
    directory.warnings.iter().take(NAMED_MAX).for_each(|warning| note(&format!("warning: {warning}")));
    if directory.documents.is_empty() && !args.allow_empty {
        return Err(Failure::usage(format!("{path} has no documents; nothing was written"))
            .next("check the path, or pass --allow-empty"));
    }
    Ok(directory)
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
        match client.get_bytes(&format!("{}?synced&confirmed", route::READY)).await {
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
