//! `starling undo`: takes back changes and keeps later ones.

use std::collections::BTreeMap;

use clap::Args;
use starling_api::past::HistoryQuery;
use starling_api::undo::Undo;
use starling_api::{Client, ExitCode as Exit};

use crate::remote::across;
use crate::remote::connect::Session;
use crate::remote::first_sync::or_stale;
use crate::terminal::args::{ConfirmArgs, Global, MessageArg};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::moment;
use crate::terminal::output::Layout;
use crate::terminal::output::{Output, activity_indicator};
use crate::terminal::prompt;
use crate::writing::bulk;
use crate::writing::bulk::Report;
use crate::writing::unit::Unit;
use crate::writing::write;

/// Documents named in the error for an ambiguous change.
const CANDIDATES_MAX: usize = 8;

/// Take back changes, and keep later and concurrent edits.
///
/// Writes the inverse of each change. A created document is deleted, and a deleted one is restored. Where a later edit
/// touched the same place, that place is left alone and named, and the command exits with 5. So does a dry run. Edits
/// that were concurrent with an undone deletion are shown, and `conflicts` lists the deletion.
///
/// If a concurrent change made the same edit, the value stays until you undo that change too. The command names it,
/// and exits with 5.
///
/// It is safe to run again: no change is undone twice. The undo is itself a unit, which you can undo. Without `--doc`
/// or `--prefix`, it scans every document.
///
/// Piped columns: document, effect.
#[derive(Debug, Clone, Args)]
pub(crate) struct UndoArgs {
    /// Change hashes from `history` (at least four digits), or unit IDs as printed by `apply`, `import`, `batch` and
    /// `rm --prefix`. Units are undone one after another, so name the newest first.
    #[arg(value_name = "CHANGE|UNIT", required_unless_present = "author", conflicts_with = "author", value_parser = changes)]
    changes: Vec<String>,
    /// Undo the changes by this member (name, key or key prefix).
    #[arg(long, value_name = "MEMBER", requires = "since")]
    author: Option<String>,
    /// With --author: only changes dated at or after this time, or within an age such as 24h.
    #[arg(long, value_name = "TIME", requires = "author", value_parser = moment::time)]
    since: Option<String>,
    /// Only in this document.
    #[arg(long, value_name = "DOC", conflicts_with = "prefix")]
    doc: Option<String>,
    /// Only in the documents under this prefix, which ends in `/`, or in `*` for plain text.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Only print what would change.
    #[arg(long)]
    dry_run: bool,
    /// Proceed although this node has not synced since it joined or was restored.
    #[arg(long)]
    allow_stale: bool,
    /// Do not ask on a terminal before undoing with --author.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    message: MessageArg,
}

/// Checks comma-separated hashes and unit IDs. The node checks the length of a unit ID.
fn changes(text: &str) -> Result<String, &'static str> {
    let is_valid = |part: &str| {
        let digits = part.strip_prefix('u').unwrap_or(part);
        (4..=64).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    let expected = "expected 4 to 64 hex digits of a change, or a unit ID such as u5f0c9a1b22d7e840";
    text.split(',').all(is_valid).then(|| text.to_owned()).ok_or(expected)
}

pub(crate) async fn run(global: &Global, mut args: UndoArgs, out: &mut Output) -> Outcome {
    let Some(spaces) = across::matching(global).await? else { return run_in_one(global, args, out).await };
    if args.author.is_some() && !args.dry_run && !args.yes {
        prompt::confirm(&format!("undo the changes in {}", across::names(&spaces)))?;
        args.yes = true;
    }
    across::each(global, out, Layout::Lines, &spaces, async |global, out| {
        run_in_one(global, args.clone(), out).await
    })
    .await
}

async fn run_in_one(global: &Global, args: UndoArgs, out: &mut Output) -> Outcome {
    bulk::parse_prefix(args.prefix.as_deref())?;
    let mut session = Session::open(global)?;
    let space = session.space().await?;
    let own_writes = write::OwnWrites::begin(&session, &space, &args.confirm).await?;
    let requests = requests(&session.client, &space, &args).await?;
    if let Some(author) = args.author.as_ref().filter(|_| !args.dry_run && !args.yes) {
        prompt::confirm(&format!(
            "undo the changes by {author} since {}",
            args.since.as_deref().unwrap_or_default()
        ))?;
    }
    let unit = match args.dry_run {
        true => None,
        false => Some(Unit::start(&mut session, &space, &args.message, None).await?),
    };
    let mut report = Report::new(unit);
    report.own_writes = own_writes;
    report.selected =
        requests.iter().flat_map(|request| request.changes.iter().chain(&request.unit)).cloned().collect();
    let mut unknown = Vec::new();
    for mut request in requests {
        report.own_writes.next_request();
        let before = report.documents();
        let page = async |after| {
            request.after = after;
            session.client.undo(&space, &request).await
        };
        report.pages(out, page).await?;
        unknown.extend(request.unit.filter(|_| report.documents() == before));
    }
    let own_writes = std::mem::take(&mut report.own_writes);
    report.end(out)?;
    if !unknown.is_empty() {
        return Err(not_found(&format!("of unit {}", unknown.join(", "))).because(
            "a command that changed nothing leaves no unit, and this node may not have received it yet",
        ));
    }
    if !args.dry_run {
        own_writes.confirm(&session, &space).await?;
    }
    Ok(Exit::Done)
}

/// Returns one request for the author, for each unit, and for each document with a named change.
async fn requests(client: &Client, space: &str, args: &UndoArgs) -> Result<Vec<Undo>, Failure> {
    let mut request = Undo::default();
    request.doc = args.doc.clone();
    request.prefix = args.prefix.clone();
    request.dry_run = args.dry_run;
    request.allow_stale = args.allow_stale;
    if args.author.is_some() {
        request.author = args.author.clone();
        request.since.clone_from(&args.since);
        return Ok(vec![request]);
    }
    let (units, hashes): (Vec<&str>, Vec<&str>) =
        args.changes.iter().flat_map(|text| text.split(',')).partition(|text| text.starts_with('u'));
    let mut requests = Vec::new();
    for (doc, changes) in find_changes(client, space, &hashes, args).await? {
        let mut request = request.clone();
        request.doc = Some(doc);
        request.prefix = None;
        request.changes = changes;
        requests.push(request);
    }
    for unit in units {
        request.unit = Some(unit.to_owned());
        requests.push(request.clone());
    }
    Ok(requests)
}

/// Resolves hash prefixes to full hashes, by document.
async fn find_changes(
    client: &Client,
    space: &str,
    prefixes: &[&str],
    args: &UndoArgs,
) -> Result<BTreeMap<String, Vec<String>>, Failure> {
    let mut found = Vec::new();
    let mut query = HistoryQuery::default();
    let mut by_document = BTreeMap::<_, Vec<_>>::new();
    if prefixes.is_empty() {
        return Ok(by_document);
    }
    let _searching = activity_indicator("searching");
    query.changes = Some(prefixes.join(","));
    // The node narrows an empty prefix to that of the caller's token.
    let prefix = bulk::parse_prefix(args.prefix.as_deref())?;
    query.prefix = args.doc.is_none().then(|| prefix.unwrap_or_default());
    let is_pruned = loop {
        let page =
            or_stale(client, async |client| client.history(space, args.doc.as_deref(), &query).await).await?;
        found.extend(page.items.into_iter().map(|change| (change.doc, change.writer.change)));
        query.after = page.next;
        if query.after.is_none() {
            break page.pruned.is_some();
        }
    };
    for digits in prefixes.iter().map(|digits| digits.trim().to_ascii_lowercase()) {
        // Equal writes to different documents can have the same hash.
        match &Vec::from_iter(found.iter().filter(|(_, hash)| hash.starts_with(&digits)))[..] {
            [] => match args.doc.clone().filter(|_| is_pruned) {
                // The node's error names the oldest available version.
                Some(doc) => by_document.entry(doc).or_default().push(digits),
                None => return Err(not_found(&digits)),
            },
            [(doc, hash)] => by_document.entry(doc.clone()).or_default().push(hash.clone()),
            several => {
                let named =
                    several.iter().take(CANDIDATES_MAX).map(|(doc, hash)| format!("{hash:.12} in {doc}"));
                let what = format!("{} changes begin with {digits}; nothing was written", several.len());
                return Err(Failure::new(Exit::Usage, "ambiguous-heads", what)
                    .because(format!("candidates: {}", Vec::from_iter(named).join(", ")))
                    .next("name the document with --doc, or give more digits if the hashes differ"));
            }
        }
    }
    Ok(by_document)
}

fn not_found(what: &str) -> Failure {
    Failure::new(Exit::NotFound, "unknown-heads", format!("no change {what} was found")).next(
        "`starling history` lists the changes and their units; pruned or erased changes cannot be undone",
    )
}
