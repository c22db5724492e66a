//! `starling quarantine`: lists changes that are excluded from their documents.

use std::io;

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::evidence::{QuarantineItem, QuarantinePage, QuarantineQuery};

use crate::remote::reader::Reader;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::format::when;
use crate::terminal::output::{Colour, Output, note};

/// List changes that were excluded from their documents.
///
/// A quarantined change is validly signed, but was revoked or cannot be applied. It is kept as evidence, and listed
/// with its author, the reason and a next step. Of a document with over 1,000 of them, the oldest are listed, and the
/// newest that a removal or a fork excluded.
///
/// Piped columns: document, change, author, sequence number, code, reason, since.
#[derive(Debug, Args)]
pub(crate) struct QuarantineArgs {
    /// Only this document.
    pub(crate) doc: Option<String>,
    /// Exit with 8 if any change is quarantined.
    #[arg(long)]
    pub(crate) fail_if_any: bool,
}

impl QuarantineArgs {
    /// Returns the query for the first page.
    fn query(&self) -> QuarantineQuery {
        QuarantineQuery { doc: self.doc.clone(), after: None }
    }
}

pub(crate) async fn run(global: &Global, args: QuarantineArgs, out: &mut Output) -> Outcome {
    let reader = Reader::open(global).await?;
    let mut printer = Printer::default();
    let mut query = args.query();
    while printer.wants_page() {
        let page = reader.quarantine(&query).await?;
        printer.page(page, &mut query, out)?;
    }
    printer.end(&args, out)
}

/// Prints quarantined changes page by page.
#[derive(Default)]
struct Printer {
    found: u64,
    ended: bool,
}

impl Printer {
    /// Returns true if another page is needed.
    fn wants_page(&self) -> bool {
        !self.ended
    }

    fn page(
        &mut self,
        page: QuarantinePage,
        query: &mut QuarantineQuery,
        out: &mut Output,
    ) -> io::Result<()> {
        self.found += page.items.len() as u64 + page.more;
        page.items.iter().try_for_each(|item| print(item, out))?;
        if page.more > 0 {
            out.flush()?;
            note(&format!("{} omitted; at most 1,000 are listed per document", counted(page.more, "change")));
        }
        query.after = page.next;
        self.ended = query.after.is_none();
        Ok(())
    }

    fn end(self, args: &QuarantineArgs, out: &mut Output) -> Outcome {
        if self.found == 0 && out.is_terminal() && !out.is_json() {
            out.sentence(&format!(
                "no quarantined changes in {}",
                args.doc.as_deref().unwrap_or("any document")
            ))?;
        }
        if self.found > 0 && args.fail_if_any {
            out.flush()?;
            let what = format!("{} in quarantine", counted(self.found, "change"));
            return Err(Failure::new(Exit::CheckFailed, "quarantine-found", what));
        }
        Ok(Exit::Done)
    }
}

fn print(item: &QuarantineItem, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json_line(item);
    }
    let author = item.writer.author_name.clone().unwrap_or_else(|| out.id(&item.writer.author));
    let since = item.since.clone().unwrap_or_default();
    if !out.is_terminal() {
        let seq = item.seq.to_string();
        let cells = [item.doc.as_str(), &item.writer.change, &author, &seq, &item.code, &item.reason, &since];
        return out.rows(&[], [cells.map(str::to_owned).to_vec()]);
    }
    let change = out.id(&item.writer.change);
    let claims = item.writer.claimed_time.as_deref();
    out.pieces(&[
        (None, item.doc.as_str()),
        (None, "  "),
        (Some(Colour::Yellow), &change),
        (None, &format!("  by {author}")),
        (Some(Colour::Dim), &claims.map_or(String::new(), |time| format!("  {}", when(time, out)))),
    ])?;
    out.indented("    ", (None, &format!("{} ({})", item.reason, item.code)))?;
    if let Some(held) = item.holds_back.filter(|held| *held > 0) {
        out.prose((None, "    "), (None, &format!("blocks {} depending on it", counted(held, "change"))))?;
    }
    for below in &item.rests_on {
        let below = out.id(below);
        out.prose((None, "    "), (None, &format!("depends on {below}")))?;
    }
    if !since.is_empty() {
        out.prose((None, "    "), (None, &format!("arrived {}", when(&since, out))))?;
    }
    out.prose((None, "    next: "), (None, &item.advice))
}
