//! `starling conflicts`: lists values with conflicting concurrent writes.

use std::collections::BTreeSet;
use std::io;

use clap::Args;
use serde::Serialize;
use starling_api::ExitCode as Exit;
use starling_api::document::ListQuery;
use starling_api::past::{BrokenRule, ConflictsQuery, DocumentConflict};

use crate::remote::connect::Session;
use crate::terminal::args::Global;
use crate::terminal::excerpt::excerpts;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::next_steps;
use crate::terminal::output::{Colour, Output, note};

/// List values that have conflicting concurrent writes.
///
/// Reads return the same winner on every node, normally the later write. This command shows all the values and their
/// authors, including edits to something that another node removed. Keep or restore a value with
/// `starling resolve`.
///
/// On a terminal, a text shows only its disputed lines. `--output json` has the whole values. A hidden `(deleted)`
/// means that a concurrent edit overrode a deletion.
///
/// Documents that break a validation rule are named on standard error. They do not fail `--fail-if-any`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConflictsArgs {
    /// Only documents whose name starts with this.
    prefix: Option<String>,
    /// Exit with 8 if there are conflicts.
    #[arg(long)]
    fail_if_any: bool,
}

/// One record of the output.
#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    item: &'a DocumentConflict,
    /// The conflict's changes that were written with `--wins`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    wins: BTreeSet<&'a String>,
}

pub(crate) async fn run(global: &Global, args: ConflictsArgs, out: &mut Output) -> Outcome {
    let session = Session::open(global)?;
    let space = session.space().await?;
    let mut query = ConflictsQuery { prefix: args.prefix, after: None, limit: None };
    let mut found = 0;
    let mut first = Vec::new();
    loop {
        let page = session.client.space_conflicts(&space, &query).await?;
        for item in &page.items {
            found += 1;
            let changes = item.conflict.values.iter().filter_map(|value| value.change.as_ref());
            let wins = changes.filter(|change| page.wins.contains(*change)).collect();
            print(&Line { item, wins }, out)?;
        }
        // Programs read each line of the output as a conflict, so these go to standard error.
        for BrokenRule { doc, rule } in &page.broken_rules {
            out.flush()?;
            out.summary(&format!("{doc:?} breaks the rule for {rule:?}"));
        }
        page.items.into_iter().for_each(|item| next_steps::select(&mut first, item));
        query.after = page.next;
        if query.after.is_none() {
            break;
        }
    }
    if !first.is_empty() && out.is_terminal() && !out.is_json() {
        next_steps::print(global, &first, found, session.client.space(&space).await.ok().as_ref(), out)?;
    }
    if let Some(prefix) = query.prefix.filter(|_| found == 0) {
        let one = ListQuery { prefix: Some(prefix.clone()), limit: Some(1), deleted: true, after: None };
        if session
            .client
            .documents(&space, &one)
            .await
            .is_ok_and(|page| page.items.is_empty() && page.next.is_none())
        {
            out.summary(&format!("nothing was checked: no document's name starts with {prefix:?}"));
        }
    }
    if found > 0 && args.fail_if_any {
        out.flush()?;
        return Err(Failure::new(Exit::CheckFailed, "conflicts-found", format!("conflicts found: {found}"))
            .next("resolve each with `starling resolve DOC POINTER [JSON]`"));
    }
    Ok(Exit::Done)
}

/// Prints a conflict as one JSON record, or as one line per value with the winner first.
fn print(line: &Line<'_>, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json_line(line);
    }
    let item = line.item;
    let doc = item.doc.as_str();
    let conflict = &item.conflict;
    let excerpts = out.is_terminal().then(|| excerpts(conflict)).flatten();
    for (rank, value) in conflict.values.iter().enumerate() {
        let shown = if value.shown { "shown" } else { "hidden" };
        let author = value.author_name.clone().unwrap_or_else(|| out.id(&value.author));
        let written = value.value.as_ref().map_or_else(|| "(deleted)".to_owned(), ToString::to_string);
        let wins = value.change.as_ref().is_some_and(|change| line.wins.contains(change));
        if out.is_terminal() {
            out.pieces(&[
                (None, doc),
                (
                    None,
                    &format!(
                        " {}  ",
                        if conflict.pointer.is_empty() { "(whole document)" } else { &conflict.pointer }
                    ),
                ),
                (value.shown.then_some(Colour::Green).or(Some(Colour::Red)), shown),
                (None, &format!("  by {author}{}  ", if wins { " with --wins" } else { "" })),
                (None, if excerpts.is_some() { "" } else { &written }),
            ])?;
            for (colour, line) in excerpts.iter().flat_map(|excerpts| &excerpts[rank]) {
                out.whole_line(&[(*colour, line)])?;
            }
        } else {
            let cells = [doc, &conflict.pointer, shown, &written, &author].map(str::to_owned);
            out.rows(&[], [cells.into_iter().chain(wins.then(|| "wins".to_owned())).collect()])?;
        }
    }
    if conflict.more > 0 {
        out.flush()?;
        note(&format!("{doc}: {} omitted (response size limit)", counted(conflict.more, "more value")));
    }
    Ok(())
}
