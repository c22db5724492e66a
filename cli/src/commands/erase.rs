//! `starling erase`: drops the history of documents on every member, and reports which have done so.

use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;
use starling_api::ExitCode as Exit;
use starling_api::member::{Holder, MemberState};
use starling_api::retention::{Erase, Erasure, ErasureProgress};

use crate::fleet::admin_key::Intent;
use crate::fleet::removal::{RemovalArgs, confirm, names};
use crate::fleet::retention::{OPT_IN, progress_fields};
use crate::remote::connect::Session;
use crate::terminal::args::{Global, duration};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::{Output, activity_indicator, note};
use crate::writing::bulk;

/// Interval between requests for the progress.
const POLL_PERIOD: Duration = Duration::from_millis(200);
/// Time for this node to apply an erasure, which may cover very many documents.
const APPLY_TIME_MAX: Duration = Duration::from_secs(10 * 60);

const CONSEQUENCES: [&str; 4] = [
    "present values are kept: a secret that is still in one must be changed or removed first, and erased then",
    "ETags change, open conflicts are dropped, and edits that this node has not received become overdue",
    "edits of these documents that are already overdue are erased too: readmit them first to keep them",
    "out of reach: old backups and exports, revoked hosts, hosts that are away until they return, and the disk \
     blocks of a replaced store file",
];

/// Erase the history of documents everywhere, and keep their values.
///
/// To get rid of a secret, first change or remove it, or delete the document. Erasing cannot be undone. The ETag
/// changes and open conflicts are dropped. Edits that this node has not received become overdue; `starling readmit`
/// applies them again. Each node removes the bytes from its store file when it next starts.
///
/// Old backups and exports, revoked hosts, hosts that never return, and the disk blocks of a replaced store file are
/// out of reach.
#[derive(Debug, Args)]
pub(crate) struct EraseArgs {
    /// The document's name. It may be deleted.
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    doc: Option<String>,
    /// Erase the history of every document under this prefix, which ends in `/`, or in `*` for plain text.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// After this node has erased, wait this long for the members that are alive. The rest erase later.
    ///
    /// The exit code is 0 even if some have not erased yet.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    timeout: Duration,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    /// Erase a document that was already deleted and pruned.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    admin: RemovalArgs,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    erasure: Erasure,
    /// Absent in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<ErasureProgress>,
}

pub(crate) async fn run(global: &Global, args: EraseArgs, out: &mut Output) -> Outcome {
    bulk::parse_prefix(args.prefix.as_deref())?;
    let session = Session::open(global)?;
    let space = session.space().await?;
    let timeout = args.timeout;
    let earlier = session.client.retention(&space).await?.erasure.map(|progress| progress.statement);
    let has_prefix = args.prefix.is_some();
    let erasure = submit((&session, &space), args).await.inspect_err(|_| note_prefix(has_prefix))?;
    let progress = match erasure.applied {
        true => Some(wait((&session, &space), earlier.as_deref(), timeout).await?),
        false => None,
    };
    if out.is_json() {
        unasked_line(&erasure).inspect(|line| note(line));
        note_prefix(has_prefix);
        out.json(&Report { erasure, progress })?;
        return Ok(Exit::Done);
    }
    lines(&erasure).iter().try_for_each(|line| out.sentence(line))?;
    out.fields(progress.iter().flat_map(progress_fields))?;
    out.flush()?;
    note_prefix(has_prefix);
    if erasure.applied {
        note(
            "next: restart the members, and replace old backups; `starling space retention` shows the progress",
        );
    }
    Ok(Exit::Done)
}

async fn submit((session, space): (&Session, &str), args: EraseArgs) -> Result<Erasure, Failure> {
    let key = args.admin.key.load()?;
    let mut request = Erase::default();
    request.doc = args.doc;
    request.prefix = args.prefix;
    request.issuer = key.as_ref().map(|key| key.public());
    request.force = args.force;
    request.allow_stale = args.admin.allow_stale;
    request.dry_run = args.admin.dry_run || !args.yes;
    let mut erasure = session.client.erase(space, &request).await?;
    if args.admin.dry_run {
        erasure.drafts = None;
        erasure.names = None;
        return Ok(erasure);
    }
    if !args.yes {
        lines(&erasure).iter().for_each(|line| note(line));
        confirm("erasing", "nothing was erased")?;
        // Plan again, because a write that arrives between the plan and its statement becomes overdue.
        request.dry_run = false;
        erasure = session.client.erase(space, &request).await?;
    }
    // With an offline admin key, the node returns unsigned statements (drafts), which this process signs.
    if let Some(key) = key {
        let names = erasure.names.take().unwrap_or_default();
        erasure.applied =
            key.submit(session, space, erasure.drafts.take(), Intent::Erase(&request, &names)).await?;
    }
    Ok(erasure)
}

/// Waits until this node has erased, and then up to `timeout` for the members that are alive. Any erasure after
/// `earlier` counts, because its progress includes those before it.
async fn wait(
    (session, space): (&Session, &str),
    earlier: Option<&str>,
    timeout: Duration,
) -> Result<ErasureProgress, Failure> {
    let _working = activity_indicator("erasing");
    let began = Instant::now();
    let mut applied_at = None;
    loop {
        let progress = session.client.retention(space).await?.erasure;
        let progress = progress.filter(|progress| Some(progress.statement.as_str()) != earlier);
        let members = session.client.members(space).await?.items;
        let is_pending = |pending: &[Holder], state| {
            members
                .iter()
                .any(|member| member.state == state && pending.iter().any(|one| one.key == member.key))
        };
        // A node does not report its own erasure while another's is unfinished.
        let is_applied = |progress: &ErasureProgress| {
            let unfinished = if progress.awaited.is_empty() { &progress.pending } else { &progress.awaited };
            !is_pending(unfinished, MemberState::Own)
        };
        match progress.filter(is_applied) {
            Some(progress) => {
                let waited = applied_at.get_or_insert_with(Instant::now).elapsed();
                if waited >= timeout || !is_pending(&progress.pending, MemberState::Alive) {
                    return Ok(progress);
                }
            }
            None if began.elapsed() >= APPLY_TIME_MAX => {
                let what = "the erasure is durable, but this node has not applied it yet";
                return Err(Failure::new(Exit::Unconfirmed, "unconfirmed", what).next(
                    "follow its progress with `starling space retention`, and check `starling status`",
                ));
            }
            None => {}
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

fn note_prefix(has_prefix: bool) {
    if has_prefix {
        note(
            "--prefix cannot cover names that were deleted and pruned; if you must erase those too, name each, with --force",
        );
    }
}

fn unasked_line(erasure: &Erasure) -> Option<String> {
    (!erasure.unasked.is_empty()).then(|| format!(
"warning: could not ask {}: if a value was changed there, such as a leaked password, every member goes back to \
             this node's older one until `starling readmit` runs there", names(&erasure.unasked)))
}

fn lines(erasure: &Erasure) -> Vec<String> {
    let verb = if erasure.applied { "erased" } else { "would erase" };
    let changes = counted(erasure.changes, "change");
    let documents = counted(erasure.documents, "document");
    let mut lines = Vec::from_iter(unasked_line(erasure));
    lines.push(format!("{verb} {changes} of {documents}"));
    lines.extend(CONSEQUENCES.map(str::to_owned));
    lines.extend(erasure.opts_in.then(|| OPT_IN.to_owned()));
    lines
}
