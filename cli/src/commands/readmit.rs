//! `starling readmit`: restores changes that a removal or a fork hides.

use std::collections::{BTreeMap, BTreeSet};

use clap::{ArgGroup, Args};
use starling_api::ExitCode as Exit;
use starling_api::charter::{LateQuery, Readmit};
use starling_api::command::suggest;
use starling_api::recovery::{ReadmitAll, ReadmitPage, Readmitted};
use starling_api::undo::DocumentDiff;

use crate::remote::across;
use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::output::Layout;
use crate::terminal::output::{Output, activity_indicator, hint, note};
use crate::terminal::{differences, prompt};
use crate::writing::bulk;

/// Errors that are printed. The rest are only counted.
const ERRORS_MAX: usize = 10;

/// Restore changes that a removal or a fork hides, or overdue ones.
///
/// They return on every node, together with the changes they depend on, and merge with what was written since. Their
/// authors stay revoked. Running it again changes nothing more. `starling get DOC --at CHANGE` shows beforehand what a
/// change contains. The changes of a member that was removed, other than by a key rotation, return only if you name the
/// change or its author.
///
/// A change is overdue if the history that it needs was pruned or erased. Only a member that holds it can restore it;
/// `starling status` names them, and `starling quarantine` there shows its values. If it clashes with the present value,
/// it stays in quarantine and the command exits 5.
///
/// Piped columns with --all, --author or --prefix: document, author, author's key, cause, changes.
#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new("many").multiple(true).conflicts_with("doc"))]
pub(crate) struct ReadmitArgs {
    /// The document's name.
    #[arg(required_unless_present = "many", requires = "change")]
    doc: Option<String>,
    /// The change's hash or its first digits, from `starling quarantine`.
    change: Option<String>,
    /// Restore the hidden changes, except those of removed members.
    #[arg(long, group = "many", conflicts_with_all = ["author", "prefix"])]
    all: bool,
    /// Restore the changes by this current or former member (name, key or key prefix).
    #[arg(long, group = "many", value_name = "MEMBER")]
    author: Option<String>,
    /// Restore only the changes to documents whose names start with this.
    #[arg(long, group = "many", value_name = "PREFIX")]
    prefix: Option<String>,
    /// Let overdue edits replace the values that they clash with.
    #[arg(long)]
    force: bool,
    /// Give up this overdue edit instead. `starling dismiss hidden-changes` gives up all.
    #[arg(long, requires = "doc", conflicts_with_all = ["many", "force"])]
    discard: bool,
    /// With --all, --author or --prefix: only list what would be restored, and the differences (in a pipe, on standard error).
    #[arg(long, requires = "many", conflicts_with = "doc")]
    dry_run: bool,
    /// Do not ask on a terminal.
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(global: &Global, mut args: ReadmitArgs, out: &mut Output) -> Outcome {
    let Some(spaces) = across::matching(global).await? else { return run_in_one(global, args, out).await };
    if args.doc.is_none() && !args.dry_run && !args.yes {
        prompt::confirm(&format!("restore the hidden changes in {}", across::names(&spaces)))?;
        args.yes = true;
    }
    across::each(global, out, Layout::List, &spaces, async |global, out| {
        run_in_one(global, args.clone(), out).await
    })
    .await
}

async fn run_in_one(global: &Global, mut args: ReadmitArgs, out: &mut Output) -> Outcome {
    bulk::check_prefix(args.prefix.as_deref())?;
    let session = Session::open(global)?;
    match args.doc.take().zip(args.change.take()) {
        Some((doc, change)) => {
            let mut request = Readmit::default();
            request.doc = doc;
            request.change = change;
            request.discard = args.discard;
            request.force = args.force;
            one(&session, request, out).await
        }
        None => many(&session, args, out).await,
    }
}

async fn many(session: &Session, args: ReadmitArgs, out: &mut Output) -> Outcome {
    let space = session.space().await?;
    let mut request = ReadmitAll::default();
    request.author = args.author;
    request.prefix = args.prefix;
    request.dry_run = args.dry_run;
    request.force = args.force;
    if !args.dry_run && !args.yes {
        prompt::confirm("restore the hidden changes on every node")?;
    }
    let mut all = ReadmitPage::default();
    let working = activity_indicator("reading");
    loop {
        let page = session.client.readmit_all(&space, &request).await?;
        all.items.extend(page.items);
        all.differences.extend(page.differences);
        request.after = page.next;
        if request.after.is_none() {
            break;
        }
    }
    drop(working);
    let restored = Vec::from_iter(all.items.iter().filter(|item| item.restored > 0));
    let listed =
        Vec::from_iter(all.items.iter().filter(|item| item.restored > 0 || (args.dry_run && item.left_out)));
    if out.is_json() {
        out.json(&all)?;
    } else if !listed.is_empty() {
        let row = |item: &&Readmitted| {
            let Readmitted { doc, author_name, cause, .. } = (*item).clone();
            let changes = if item.left_out { item.remaining } else { item.restored };
            vec![doc, author_name, out.id(&item.author), cause, changes.to_string()]
        };
        out.rows(
            &["document", "author", "key", "hidden by", "changes"],
            Vec::from_iter(listed.iter().map(row)),
        )?;
    }
    out.flush()?;
    if !out.is_json() {
        all.differences.iter().try_for_each(|item| print_differences(item, out))?;
    }
    let documents = BTreeSet::from_iter(restored.iter().map(|item| &item.doc)).len() as u64;
    let changes = counted(restored.iter().map(|item| item.restored).sum(), "change");
    let verb = if args.dry_run { "would restore" } else { "restored" };
    out.summary(&format!("{verb} {changes} in {}", counted(documents, "document")));
    report_left_out(&all.items, out);
    let remaining = all.items.iter().filter(|item| !item.left_out).map(|item| item.remaining).sum();
    if args.dry_run && remaining > 0 {
        note(&format!("{} would stay hidden; `starling quarantine` shows why", counted(remaining, "change")));
    }
    if args.dry_run && documents > 0 {
        hint(
            "next: `starling readmit --author KEY` restores one author's; `starling quarantine` lists each change",
        );
    }
    if all.items.is_empty() && !args.all {
        note("no hidden change matches; `starling readmit --all --dry-run` lists them all");
    }
    report_failures(&all.items)
}

fn report_left_out(items: &[Readmitted], out: &Output) {
    let mut by_author = BTreeMap::<_, u64>::new();
    for item in items.iter().filter(|item| item.left_out) {
        *by_author.entry((&item.author_name, &item.author)).or_default() += item.remaining;
    }
    for ((name, key), changes) in by_author {
        note(&format!(
            "left out {} by {name}, which was removed; `{}` restores its changes",
            counted(changes, "change"),
            suggest("readmit").option("--author", out.id(key))
        ));
    }
}

/// In a pipe, standard output has only the rows.
fn print_differences(item: &DocumentDiff, out: &mut Output) -> std::io::Result<()> {
    if out.is_terminal() {
        differences::print_diff(item, out)?;
        return out.flush();
    }
    note(&format!("{}: {}", item.doc, item.effect.name()));
    for found in &item.patch {
        found.before.iter().for_each(|value| note(&format!("- {}  {value}", found.path)));
        found.value.iter().for_each(|value| note(&format!("+ {}  {value}", found.path)));
    }
    Ok(())
}

fn report_failures(items: &[Readmitted]) -> Outcome {
    let mut failed = Vec::from_iter(items.iter().filter_map(|item| Some((&item.doc, item.error.as_ref()?))));
    failed.dedup_by_key(|(doc, _)| *doc);
    let Some((_, first)) = failed.first() else { return Ok(Exit::Done) };
    failed.iter().take(ERRORS_MAX).for_each(|(doc, problem)| note(&format!("{doc}: {problem}")));
    let what = format!("changes to {} are still hidden", counted(failed.len() as u64, "document"));
    Err(Failure::new(first.exit_code(), "partly-refused", what)
        .because("see the errors above")
        .next(first.hint.clone().unwrap_or_else(|| "fix them and run the command again".to_owned())))
}

async fn one(session: &Session, request: Readmit, out: &mut Output) -> Outcome {
    let space = session.space().await?;
    let mut query = LateQuery::default();
    query.doc = Some(request.doc.clone());
    let quarantined = async || session.client.late_changes(&space, &query).await.map(|late| late.quarantined);
    let before = quarantined().await?;
    let restored = session.client.readmit(&space, &request).await?;
    let others = before.saturating_sub(quarantined().await? + 1);
    if others > 0 {
        note(&format!("also restored {} that it depends on", counted(others, "change")));
    }
    if out.is_json() {
        out.json(&restored)?;
    } else {
        let verb = if restored.discard { "discarded" } else { "restored" };
        out.sentence(&format!("{verb} change {} in {}", out.id(&restored.change), restored.doc))?;
    }
    Ok(Exit::Done)
}
