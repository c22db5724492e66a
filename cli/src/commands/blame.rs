//! `starling blame`: shows who wrote each value of a document.

use std::collections::BTreeSet;
use std::io;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::past::{BlameItem, BlamePage, BlameQuery, Writer, WrittenValue};

use crate::remote::reader::Reader;
use crate::terminal::args::Global;
use crate::terminal::changes::name;
use crate::terminal::failure::Outcome;
use crate::terminal::format::when;
use crate::terminal::moment;
use crate::terminal::output::{Colour, Output};

/// Values requested per page.
const PAGE_ITEMS: u32 = 1_000;

/// Show who wrote each value of a document.
///
/// Concurrent values that lost a conflict appear below the winner. Times are by each author's clock. A
/// counter or list shows its creator; use `history` to see who added to it.
///
/// An author is proven by its own signature, unless it is marked `attested`: that change was pruned, and a keeper
/// attests who made it.
///
/// Piped columns: pointer, shown or hidden, value, author, time, change, and `attested` if it is.
#[derive(Debug, Args)]
pub(crate) struct BlameArgs {
    /// The document's name.
    pub(crate) doc: String,
    /// Show only values under this JSON pointer, such as /limits.
    pub(crate) pointer: Option<String>,
    /// Show the document as of these heads or this time.
    #[arg(long, value_name = "HEADS|TIME", value_parser = moment::state)]
    pub(crate) at: Option<String>,
}

impl BlameArgs {
    /// Returns the query for the first page.
    fn query(&self) -> BlameQuery {
        BlameQuery { pointer: self.pointer.clone(), at: self.at.clone(), skip: None, limit: Some(PAGE_ITEMS) }
    }
}

pub(crate) async fn run(global: &Global, args: BlameArgs, out: &mut Output) -> Outcome {
    let reader = Reader::open(global).await?;
    let mut printer = Printer::default();
    let mut query = args.query();
    loop {
        let page = reader.blame(&args.doc, &query).await?;
        if !printer.page(page, &mut query, out)? {
            break;
        }
    }
    printer.end(out)?;
    Ok(Exit::Done)
}

/// Prints values page by page.
#[derive(Default)]
struct Printer {
    seen: u64,
    begun: bool,
    /// The pruned changes among those printed.
    attested: BTreeSet<String>,
}

impl Printer {
    /// Prints one page and advances `query`. Returns true if another page follows.
    fn page(&mut self, page: BlamePage, query: &mut BlameQuery, out: &mut Output) -> io::Result<bool> {
        self.attested.extend(page.attested);
        if out.is_json() && !self.begun {
            out.raw(&format!("{{\"heads\":{},\"items\":[", serde_json::to_string(&page.heads)?))?;
        }
        self.begun = true;
        for item in &page.items {
            self.item(item, out)?;
            self.seen += 1;
        }
        // Read later pages at the same heads, so that concurrent writes do not shift the offsets.
        query.at = Some(page.heads.to_string());
        query.skip = page.next;
        out.flush()?;
        Ok(page.next.is_some())
    }

    fn item(&self, item: &BlameItem, out: &mut Output) -> io::Result<()> {
        if out.is_json() {
            out.raw(if self.seen == 0 { "" } else { "," })?;
            return out.raw(&serde_json::to_string(item)?);
        }
        if !out.is_terminal() {
            let row = |state: &str, value: &WrittenValue, out: &Output| {
                let time = value.writer.claimed_time.clone().unwrap_or_default();
                let writer = &value.writer;
                let value = value.value.to_string();
                let cells = [item.pointer.clone(), state.to_owned(), value, name(writer, out), time];
                let attested = self.attested.contains(&writer.change).then(|| "attested".to_owned());
                Vec::from_iter(cells.into_iter().chain([writer.change.clone()]).chain(attested))
            };
            let shown = row("shown", &item.shown, out);
            let hidden: Vec<_> = item.hidden.iter().map(|value| row("hidden", value, out)).collect();
            return out.rows(&[], std::iter::once(shown).chain(hidden));
        }
        let pointer = if item.pointer.is_empty() { "/" } else { &item.pointer };
        let value = item.shown.value.to_string();
        out.pieces(&[(Some(Colour::Yellow), pointer), (None, "  "), (None, &value)])?;
        if item.parts.is_empty() {
            self.by("    by ", &item.shown.writer, out)?;
        }
        for part in &item.parts {
            let text = serde_json::Value::String(part.text.clone()).to_string();
            out.pieces(&[(None, "    "), (Some(Colour::Green), &text)])?;
            self.by("      by ", &part.writer, out)?;
        }
        for value in &item.hidden {
            let text = value.value.to_string();
            out.pieces(&[(None, "    lost: "), (Some(Colour::Red), &text)])?;
            self.by("      by ", &value.writer, out)?;
        }
        Ok(())
    }

    fn by(&self, start: &str, writer: &Writer, out: &mut Output) -> io::Result<()> {
        let time = when(writer.claimed_time.as_deref().unwrap_or("invalid time"), out);
        let attested = if self.attested.contains(&writer.change) { " (attested by a keeper)" } else { "" };
        let line =
            format!("{start}{}{attested}, change {}, {time}", name(writer, out), out.id(&writer.change));
        out.pieces(&[(Some(Colour::Dim), &line)])
    }

    fn end(self, out: &mut Output) -> io::Result<()> {
        match (out.is_json(), self.attested.is_empty()) {
            (false, _) => Ok(()),
            (true, true) => out.raw("]}\n"),
            (true, false) => {
                out.raw(&format!("],\"attested\":{}}}\n", serde_json::to_string(&self.attested)?))
            }
        }
    }
}
