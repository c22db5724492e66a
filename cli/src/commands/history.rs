//! `starling history`: lists the changes to one or all documents.

mod screen;

use std::io;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::charter::{KeptRun, LateChanges, LateQuery};
use starling_api::past::{ChangeItem, HistoryPage, HistoryQuery};
use starling_api::retention::OldestVersion;

use crate::history::PAGE_ITEMS;
use crate::remote::reader::Reader;
use crate::terminal::args::Global;
use crate::terminal::changes::{name, words};
use crate::terminal::failure::Outcome;
use crate::terminal::format::when;
use crate::terminal::moment;
use crate::terminal::output::{Output, note};

/// List the changes to documents, newest first.
///
/// A document's changes are in causal order: each is listed before those that it depends on. A terminal marks
/// concurrent changes and those that lost an open conflict, and shows several documents in time order. Times are by
/// each author's clock. The signature of each listed change is verified.
///
/// A pipe gets every change, grouped by document. Its columns: document, change, time, author, sequence number, description. A change with a unit, token or
/// message has these as three more columns.
#[derive(Debug, Clone, Args)]
pub(crate) struct HistoryArgs {
    /// Document name. Default: all documents.
    pub(crate) doc: Option<String>,
    /// Only changes by this member (name, key or key prefix).
    #[arg(long, value_name = "MEMBER")]
    pub(crate) author: Option<String>,
    /// Only changes dated at or after this time: 2026-01-31, 2026-01-31T12:00:00Z, or an age such as 24h.
    #[arg(long, value_name = "TIME", value_parser = moment::time_or_date)]
    pub(crate) since: Option<String>,
    /// Only documents whose name starts with this.
    #[arg(long, value_name = "PREFIX", conflicts_with = "doc")]
    pub(crate) prefix: Option<String>,
    /// Only the changes of this unit.
    #[arg(long, value_name = "ID")]
    pub(crate) unit: Option<String>,
    /// Maximum number of changes in each space. Default: 30 on a terminal, unless --author, --since or --unit is given.
    #[arg(short = 'n', long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    /// Draw the document's branches and merges.
    #[arg(long, requires = "doc", conflicts_with_all = ["author", "since", "unit"])]
    graph: bool,
    /// Show exact times.
    #[arg(short, long)]
    verbose: bool,
}

impl HistoryArgs {
    /// Returns the query for the first page.
    pub(crate) fn query(&self) -> HistoryQuery {
        HistoryQuery {
            author: self.author.clone(),
            since: self.since.clone(),
            prefix: self.prefix.clone(),
            unit: self.unit.clone(),
            ..HistoryQuery::default()
        }
    }

    /// Returns true if the listing may leave out changes between those that it has.
    fn is_filtered(&self) -> bool {
        self.author.is_some() || self.since.is_some() || self.unit.is_some()
    }

    pub(crate) fn late_query(&self) -> LateQuery {
        let mut query = LateQuery::default();
        query.doc = self.doc.clone();
        query
    }
}

pub(crate) async fn run(global: &Global, args: HistoryArgs, out: &mut Output) -> Outcome {
    let reader = Reader::open(global).await?;
    if !out.is_json() && (out.is_terminal() || args.graph) {
        return screen::show(&reader, &args, out).await.map(|()| Exit::Done);
    }
    let mut printer = Printer::new(&args, LateChanges::default());
    let mut query = args.query();
    while printer.wants_page(&mut query) {
        let page = reader.history(args.doc.as_deref(), &query).await?;
        if printer.seen == 0 && !page.items.is_empty() {
            printer.late = reader.late_changes(&args.late_query()).await;
        }
        printer.page(page, &mut query, out)?;
    }
    printer.end(out)?;
    Ok(Exit::Done)
}

/// Prints a history page by page, as JSON or for a pipe.
pub(crate) struct Printer {
    left: u64,
    seen: u64,
    ended: bool,
    /// The changes by removed members that their removal did not accept, but that stay because others built on them.
    late: LateChanges,
    pruned: Option<OldestVersion>,
}

impl Printer {
    pub(crate) fn new(args: &HistoryArgs, late: LateChanges) -> Self {
        Self { left: args.limit.unwrap_or(u64::MAX), seen: 0, ended: false, late, pruned: None }
    }

    /// Sets the page size in `query`. Returns true if another page is needed.
    pub(crate) fn wants_page(&self, query: &mut HistoryQuery) -> bool {
        query.limit = u32::try_from(self.left.min(PAGE_ITEMS)).ok();
        !self.ended && self.left > 0
    }

    pub(crate) fn page(
        &mut self,
        page: HistoryPage,
        query: &mut HistoryQuery,
        out: &mut Output,
    ) -> io::Result<()> {
        for change in page.items.into_iter().take(usize::try_from(self.left).unwrap_or(usize::MAX)) {
            self.left -= 1;
            self.item(&change, out)?;
            note_late(&change, &self.late, out)?;
            self.seen += 1;
        }
        self.ended = page.next.is_none();
        query.after = page.next;
        self.pruned = page.pruned;
        out.flush()
    }

    fn item(&self, item: &ChangeItem, out: &mut Output) -> io::Result<()> {
        let ChangeItem { message, unit, token, wins, .. } = item;
        if out.is_json() {
            out.raw(if self.seen == 0 { "{\"items\":[" } else { "," })?;
            return out.raw(&serde_json::to_string(item)?);
        }
        let did: Vec<_> = words(item).collect();
        let time = item.writer.claimed_time.clone().unwrap_or_default();
        let row = [item.doc.clone(), item.writer.change.clone(), time, name(&item.writer, out)];
        let mut row = [row.to_vec(), vec![item.seq.to_string(), did.join("; ")]].concat();
        let annotation = [unit, token, message];
        if *wins || annotation.iter().any(|part| part.is_some()) {
            row.extend(annotation.map(|part| part.clone().unwrap_or_default()));
        }
        if *wins {
            row.push("wins".to_owned());
        }
        out.rows(&[], [row])
    }

    pub(crate) fn end(self, out: &mut Output) -> io::Result<()> {
        if out.is_json() {
            out.raw(if self.seen == 0 { "{\"items\":[]" } else { "]" })?;
            if let Some(oldest) = &self.pruned {
                out.raw(&format!(",\"pruned\":{}", serde_json::to_string(oldest)?))?;
            }
            return out.raw("}\n");
        }
        // Every line in a pipe is a change.
        self.pruned.iter().for_each(|oldest| note(&describe_pruned(oldest, out)));
        Ok(())
    }
}

/// Warns if a removal did not accept the change.
fn note_late(item: &ChangeItem, late: &LateChanges, out: &mut Output) -> io::Result<()> {
    let covers =
        |run: &KeptRun| run.doc == item.doc && run.actor == item.writer.actor && run.first_seq <= item.seq;
    if late.items.iter().any(covers) {
        out.flush()?;
        let change = &item.writer.change;
        let author = name(&item.writer, out);
        note(&format!(
            "note: {change:.12} by revoked member {author} was not accepted, but a member built on it"
        ));
    }
    Ok(())
}

fn describe_pruned(oldest: &OldestVersion, out: &Output) -> String {
    let heads = out.heads(&oldest.heads);
    let time = oldest.claimed_time.as_deref().unwrap_or("invalid time");
    format!(
        "earlier changes were pruned or erased; the oldest available version is {heads}, dated {}",
        when(time, out)
    )
}
