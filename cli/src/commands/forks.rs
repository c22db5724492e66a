//! `starling forks`: lists proven forks and exports their proofs.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use starling_api::ExitCode as Exit;
use starling_api::command::suggest;
use starling_api::evidence::{ForkItem, ForksPage, ForksQuery};

use crate::remote::reader::Reader;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::format::when;
use crate::terminal::output::{Colour, Output, note};

/// List authors that signed two conflicting histories.
///
/// A fork is two different changes signed with the same sequence number. It means that the author is
/// malicious or its identity is running twice. Each listed fork has a verified proof.
///
/// Piped columns: document, author, actor, sequence number, this node's change, the other change, since.
#[derive(Debug, Args)]
pub(crate) struct ForksArgs {
    /// Only this document.
    pub(crate) doc: Option<String>,
    /// Write the proof to a new file, which `starling verify --proof FILE` can check on any machine. Select
    /// exactly one fork by its document and, if needed, --actor.
    #[arg(long, value_name = "FILE")]
    pub(crate) export: Option<PathBuf>,
    /// Only this actor, by ID prefix.
    #[arg(long, value_name = "ACTOR")]
    pub(crate) actor: Option<String>,
    /// Exit with 8 if there are forks.
    #[arg(long)]
    pub(crate) fail_if_any: bool,
}

impl ForksArgs {
    /// Returns the query for the first page.
    fn query(&self) -> ForksQuery {
        ForksQuery { doc: self.doc.clone(), after: None }
    }
}

pub(crate) async fn run(global: &Global, args: ForksArgs, out: &mut Output) -> Outcome {
    let reader = Reader::open(global).await?;
    let mut printer = Printer::new(&args);
    let mut query = args.query();
    while printer.wants_page() {
        let page = reader.forks(&query).await?;
        printer.page(page, &mut query, out)?;
    }
    printer.end(out)
}

/// Prints forks page by page, and keeps a proof for `--export`.
struct Printer<'a> {
    args: &'a ForksArgs,
    found: u64,
    /// The first matching fork, if `--export` was given.
    proof: Option<ForkItem>,
    ended: bool,
}

impl<'a> Printer<'a> {
    fn new(args: &'a ForksArgs) -> Self {
        Self { args, found: 0, proof: None, ended: false }
    }

    /// Returns true if another page is needed.
    fn wants_page(&self) -> bool {
        !self.ended
    }

    fn page(&mut self, page: ForksPage, query: &mut ForksQuery, out: &mut Output) -> io::Result<()> {
        let wanted = |item: &ForkItem| {
            self.args.actor.as_ref().is_none_or(|actor| item.actor.starts_with(&actor.to_ascii_lowercase()))
        };
        for item in page.items.into_iter().filter(wanted) {
            self.found += 1;
            print(&item, out)?;
            if self.args.export.is_some() {
                self.proof.get_or_insert(item);
            }
        }
        query.after = page.next;
        self.ended = query.after.is_none();
        Ok(())
    }

    fn end(self, out: &mut Output) -> Outcome {
        if let Some(path) = &self.args.export {
            out.flush()?;
            return self.export(path);
        }
        if self.found == 0 && out.is_terminal() && !out.is_json() {
            let of = match (&self.args.doc, &self.args.actor) {
                (None, None) => String::new(),
                (Some(doc), None) => format!(" of {doc}"),
                (_, Some(actor)) => format!(" as actor {actor}"),
            };
            out.sentence(&format!("no forks{of} found"))?;
        }
        if self.found > 0 && self.args.fail_if_any {
            out.flush()?;
            let what = format!("{} proven", counted(self.found, "fork"));
            return Err(Failure::new(Exit::CheckFailed, "forks-found", what));
        }
        Ok(Exit::Done)
    }

    fn export(self, path: &Path) -> Outcome {
        let proof = match (self.found, self.proof) {
            (1, Some(item)) => item.proof,
            (0, _) | (_, None) => {
                return Err(Failure::new(Exit::NotFound, "unknown-fork", "no matching fork to export"));
            }
            (several, _) => {
                return Err(Failure::new(
                    Exit::Usage,
                    "ambiguous-fork",
                    format!("{several} forks match, but only one can be exported"),
                )
                .next("select one by document name and --actor"));
            }
        };
        let bytes = bytes(&proof).ok_or_else(|| {
            Failure::new(Exit::Failed, "not-understood", "the node returned a proof that is not valid hex")
        })?;
        let failed =
            |error: io::Error| Failure::failed(format!("cannot write {}", path.display())).caused_by(&error);
        // A proof holds two changes, which may include a bundle's private files.
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(failed)?;
        file.write_all(&bytes).and_then(|()| file.sync_all()).map_err(failed)?;
        let verify = suggest("verify").option("--proof", path.display());
        note(&format!("proof written to {}; check it with `{verify}`", path.display()));
        Ok(Exit::Done)
    }
}

/// Decodes a hex string.
fn bytes(hex: &str) -> Option<Vec<u8>> {
    let pairs = hex.as_bytes().chunks(2);
    pairs.map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()).collect()
}

fn print(item: &ForkItem, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json_line(item);
    }
    let author = item.author_name.clone().unwrap_or_else(|| out.id(&item.author));
    let since = item.since.clone().unwrap_or_default();
    let seq = item.seq.to_string();
    let mut sides: Vec<_> = item.changes.iter().collect();
    sides.sort_by_key(|side| !side.held);
    if !out.is_terminal() {
        let mut cells = vec![item.doc.clone(), author, item.actor.clone(), seq];
        cells.extend(sides.iter().map(|side| side.change.clone()));
        cells.push(since);
        return out.rows(&[], [cells]);
    }
    out.pieces(&[
        (None, item.doc.as_str()),
        (None, "  "),
        (Some(Colour::Red), &author),
        (None, &format!(" signed two changes with sequence number {seq}")),
        (Some(Colour::Dim), &format!("  actor {}", out.id(&item.actor))),
    ])?;
    for side in sides {
        let place = if side.held { "held here" } else { "the other" };
        let claims =
            side.claimed_time.as_deref().map_or(String::new(), |time| format!("  {}", when(time, out)));
        let description = format!("{place}  {}{claims}", out.id(&side.change));
        out.prose((None, "    "), (None, &description))?;
    }
    if !since.is_empty() {
        out.prose((None, "    "), (None, &format!("arrived {}", when(&since, out))))?;
    }
    out.prose((None, "    next: "), (None, &item.advice))
}

#[cfg(test)]
mod tests {
    use super::bytes;

    #[test]
    fn hex_becomes_bytes_and_nothing_else_does() {
        assert_eq!(bytes("00ff10"), Some(vec![0, 255, 16]));
        assert_eq!(bytes("0g"), None);
    }
}
