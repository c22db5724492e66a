//! `starling export`: writes documents to standard output or a directory.

pub(crate) mod csv;
pub(super) mod files;
mod portable;
mod spool;
mod state;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use starling_api::ExitCode as Exit;
use starling_api::document::BatchLine;
use starling_api::internal::json::Plain;
use starling_api::listing::ListingQuery;

use crate::bundle;
use crate::import::exported_files;
use crate::import::rules::RULES_DOCUMENT;
use crate::remote::reader::Reader;
use crate::remote::{across, first_sync};
use crate::stopped::read::StoppedSpace;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::hold::HoldArg;
use crate::terminal::moment;
use crate::terminal::output::{Output, Printed, SpaceLabel, make_stdout_private, note, progress};
use csv::Table;
use files::Directory;
use spool::{Rows, Spool};
use state::StateReader;

/// Export documents to standard output or a directory.
///
/// `starling import` loads every format but CSV back with the same names and values; add --split for JSON from standard
/// output. Export also works on a stopped node. With a --space pattern, each name starts with its space and a
/// slash, and NDJSON lines have `space` and `space_name` instead.
///
/// Each space is exported as of one moment, with all or none of each transaction. To keep members and signed history as
/// well, use `starling backup`.
///
/// A file that gets a bundle's private file is made readable only by its owner.
///
/// In CSV, the column of names is `doc`, or `_doc` if a document has a field `doc`.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Only documents whose name starts with this.
    prefix: Option<String>,
    /// Only documents that match this RFC 9535 filter, such as '@.port == 80'.
    #[arg(long = "where", value_name = "FILTER")]
    filter: Option<String>,
    /// Export the documents as they were at this time, or an age such as 24h ago. Not with --format automerge.
    #[arg(long, value_name = "TIME", value_parser = moment::time)]
    at: Option<String>,
    /// The output format.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    format: ExportFormat,
    /// Write one file per document into this directory. Special characters in names are written as %XX.
    ///
    /// It deletes nothing, and refuses a directory with exported files under the prefix that it would not write again.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    hold: HoldArg,
}

/// The format of an export.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
enum ExportFormat {
    /// One object with a key per document, or one file per document with --dir.
    #[default]
    Json,
    /// One `starling batch` line per document. Not with --dir.
    Ndjson,
    /// Automerge files with history, without signatures. Needs --dir.
    Automerge,
    /// A table for spreadsheets, with a column per top-level field. Not with --dir.
    Csv,
}

pub(crate) async fn run(global: &Global, args: ExportArgs, out: &mut Output) -> Outcome {
    args.check()?;
    first_sync::require(global).await?;
    let spaces = across::matching(global).await?;
    let spaces = spaces.map_or_else(|| vec![None], |spaces| spaces.into_iter().map(Some).collect());
    // Everything is read before anything is written, so that a failure leaves no incomplete export.
    let spool = Spool::new()?;
    let mut spooled = Vec::new();
    for (number, label) in (0..).zip(spaces) {
        let selected = label.as_ref().map(|space| space.id.clone()).or_else(|| global.space.clone());
        let rows = spool.rows(number);
        match Reader::open(&Global { space: selected, ..global.clone() }).await? {
            Reader::Running { client, space } => {
                StateReader { client: &client, space: &space, args: &args, rows }.read().await?;
            }
            Reader::Stopped(store) => {
                args.hold
                    .require_whole("export", store.is_partial(args.prefix.as_deref().unwrap_or_default()))?;
                from_store(&store, &args, &rows)?;
            }
        }
        spooled.push((label, spool.rows(number)));
    }
    check_leftovers(&args, &spooled)?;
    let mut sink = Sink::open(&args)?;
    for (label, rows) in spooled {
        sink.space = label;
        from_spool(&rows, &args, &mut sink, out)?;
    }
    sink.end(out)
}

/// Fails if the directory has an exported file under the prefix that would not be written again. An import would bring its
/// document back.
fn check_leftovers(args: &ExportArgs, spaces: &[(Option<SpaceLabel>, Rows<'_>)]) -> Result<(), Failure> {
    let Some(directory) = args.dir.as_deref().filter(|directory| directory.is_dir()) else { return Ok(()) };
    let prefix = args.prefix.as_deref().unwrap_or_default();
    let spaces =
        BTreeMap::from_iter(spaces.iter().map(|(label, rows)| (qualified(label.as_ref(), ""), rows)));
    for (name, file) in exported_files(directory) {
        let start = if spaces.contains_key("") { 0 } else { name.find('/').map_or(0, |slash| slash + 1) };
        let (space, name) = name.split_at(start);
        if let Some(rows) = spaces.get(space)
            && name.starts_with(prefix)
            && rows.content(name)?.is_none()
        {
            return Err(Failure::usage(format!(
                "{} is no part of this export; nothing was written",
                file.display()
            ))
            .because("an import of the directory would load it too")
            .next("export to an empty directory, or remove the files of the earlier export"));
        }
    }
    Ok(())
}

/// A document's name in the export. A space's name becomes one segment.
fn qualified(space: Option<&SpaceLabel>, name: &str) -> String {
    let space = space.map(|space| space.text.replace('%', "%25").replace('/', "%2F") + "/");
    space.unwrap_or_default() + name
}

fn from_spool(rows: &Rows<'_>, args: &ExportArgs, sink: &mut Sink, out: &mut Output) -> Result<(), Failure> {
    let bar = progress(None, "exported");
    rows.for_each(|name, bytes| {
        let content = match args.wanted() {
            Wanted::Value => Content::Value(serde_json::from_slice::<Plain>(&bytes).map_err(not_json)?.0),
            Wanted::Automerge => Content::Automerge(bytes),
        };
        bar.inc(1);
        sink.document(name, content, out)
    })?;
    bar.finish_and_clear();
    Ok(())
}

fn from_store(store: &StoppedSpace, args: &ExportArgs, rows: &Rows<'_>) -> Result<(), Failure> {
    store.list(args.query(), None, |items| {
        for item in items {
            let name = &item.document.name;
            let content = match (args.wanted(), item.value) {
                (Wanted::Value, Some(value)) => value.to_string().into_bytes(),
                (Wanted::Value, None) => store.export_value(name)?.to_string().into_bytes(),
                (Wanted::Automerge, _) => store.export_file(name)?,
            };
            rows.set(name, Some(&content))?;
        }
        Ok(())
    })
}

impl ExportArgs {
    /// Selects the documents. Expiring entries are never exported.
    fn query(&self) -> ListingQuery {
        let mut query = ListingQuery::default();
        query.prefix = self.prefix.clone();
        query.filter = self.filter.clone();
        query.at = self.at.clone();
        query.values = self.at.is_some();
        query
    }

    fn wanted(&self) -> Wanted {
        if self.format == ExportFormat::Automerge { Wanted::Automerge } else { Wanted::Value }
    }

    fn check(&self) -> Result<(), Failure> {
        match (self.format, &self.dir) {
            (ExportFormat::Ndjson | ExportFormat::Csv, Some(_)) => {
                let format = if self.format == ExportFormat::Csv { "csv" } else { "ndjson" };
                Err(Failure::usage(format!("--format {format} cannot be written to a directory"))
                    .next("remove --dir and redirect the output with `> FILE`"))
            }
            (ExportFormat::Automerge, _) if self.at.is_some() => {
                Err(Failure::usage("--format automerge exports the whole history").next("remove --at"))
            }
            (ExportFormat::Automerge, None) => {
                Err(Failure::usage("--format automerge needs a directory").next("add --dir DIR"))
            }
            _ => Ok(()),
        }
    }
}

/// The representation to read for each document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    Value,
    Automerge,
}

/// One document's exported content.
pub(crate) enum Content {
    Value(Value),
    Automerge(Vec<u8>),
}

impl Content {
    /// Returns true if it holds a bundle's private file, also one that only its history has.
    fn is_private(&self) -> bool {
        match self {
            Self::Value(value) => bundle::has_private_file(value),
            Self::Automerge(file) => {
                portable::uncompressed(file).is_none_or(|bytes| bundle::may_hold_private_file(&bytes))
            }
        }
    }
}

/// The destination of an export, written one document at a time.
pub(crate) struct Sink {
    format: ExportFormat,
    directory: Option<Directory>,
    table: Option<Table>,
    /// The space being exported, if there are several.
    space: Option<SpaceLabel>,
    count: u64,
    /// The NDJSON lines with rules. They come last, because older documents may break them.
    rules: Vec<String>,
    /// Prints the file names. The export continues if standard output is closed, because the files are its result.
    printed: Printed,
}

impl Sink {
    pub(crate) fn open(args: &ExportArgs) -> Result<Self, Failure> {
        args.check()?;
        let directory = args.dir.as_deref().map(Directory::open).transpose()?;
        let table = (args.format == ExportFormat::Csv).then(Table::new).transpose()?;
        Ok(Self {
            format: args.format,
            directory,
            table,
            space: None,
            count: 0,
            rules: Vec::new(),
            printed: Printed::default(),
        })
    }

    pub(crate) fn document(&mut self, name: &str, content: Content, out: &mut Output) -> Result<(), Failure> {
        let plain = name;
        let name = &qualified(self.space.as_ref(), name);
        let is_private = content.is_private();
        if is_private && self.directory.is_none() {
            make_stdout_private()?;
        }
        match (&mut self.directory, &mut self.table, content) {
            (Some(directory), _, content) => {
                let (extension, bytes) = match content {
                    Content::Value(value) => {
                        let text = serde_json::to_string_pretty(&value).map_err(not_json)?;
                        ("json", (text + "\n").into_bytes())
                    }
                    Content::Automerge(bytes) => {
                        if let Some(warning) = portable::warning(name, &bytes) {
                            note(&format!("warning: {warning}"));
                        }
                        ("automerge", bytes)
                    }
                };
                let path = directory.write(
                    name,
                    extension,
                    &bundle::Content { bytes, is_private, is_executable: false },
                )?;
                self.printed.print(|| match out.is_json() {
                    true => out.json_line(&json!({ "doc": name, "file": path })),
                    false => out.rows(&[], [vec![name.to_owned(), path]]),
                });
            }
            (None, Some(table), Content::Value(value)) => table.add(name, &value)?,
            (None, None, Content::Value(value)) if self.format == ExportFormat::Ndjson => {
                let line = line(plain, value, self.space.as_ref())?;
                if plain == RULES_DOCUMENT { self.rules.push(line) } else { out.json_text(&line)? }
            }
            (None, None, Content::Value(value)) => {
                let member = format!("{}:{value}", Value::from(name.as_str()));
                out.raw(if self.count == 0 { "{" } else { ",\n" })?;
                out.raw(&member)?;
            }
            (None, _, Content::Automerge(_)) => {
                return Err(Failure::failed("an automerge file needs a directory"));
            }
        }
        self.count += 1;
        Ok(())
    }

    fn end(self, out: &mut Output) -> Outcome {
        self.rules.iter().try_for_each(|line| out.json_text(line))?;
        if self.directory.is_none() && self.format == ExportFormat::Json {
            out.raw(if self.count == 0 { "{}\n" } else { "}\n" })?;
        }
        if let Some(table) = self.table {
            table.print(out)?;
        }
        if self.count == 0 {
            out.summary("nothing was exported: no document matches");
        }
        self.printed.end()?;
        Ok(Exit::Done)
    }
}

/// Returns the batch line that writes the document, with its space if there are several.
fn line(name: &str, value: Value, space: Option<&SpaceLabel>) -> Result<String, Failure> {
    let line = BatchLine::Put { doc: name.to_owned(), value, base: None };
    let Some(space) = space else { return serde_json::to_string(&line).map_err(not_json) };
    let mut line = serde_json::to_value(line).map_err(not_json)?;
    line["space"] = space.id.as_str().into();
    line["space_name"] = space.name.as_str().into();
    Ok(line.to_string())
}

fn not_json(error: serde_json::Error) -> Failure {
    Failure::failed("cannot convert a document to JSON").caused_by(&error)
}
