//! `starling import`: loads files, or a dump of etcd or Consul, as documents.
//!
//! `crate::import` parses the input into records. This module sends them to a node in batches and reports the results.

mod preview;
mod verify;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::ProgressBar;
use serde_json::{Value, json};
use starling_api::document::{BatchLine, BatchResult};
use starling_api::{Code, ExitCode as Exit, Heads, Problem};

use crate::import::rules::RULES_DOCUMENT;
use crate::import::{Fault, FileFormat, Item, Naming, Origin, Reader, Record, Sources, YamlWords, rules};
use crate::remote::connect::Session;
use crate::terminal::args::{ConfirmArgs, Global, MessageArg};
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::format::counted;
use crate::terminal::input::report_skipped;
use crate::terminal::output::{Output, Printed, note, progress};
use crate::writing::batches::{
    AGAIN, BATCH_RECORDS_MAX, RULES_SKIPPED, accept_unchanged, describe_problem, interrupted, send_lines,
};
use crate::writing::large::LargePut;
use crate::writing::unit::{Before, Unit};
use crate::writing::write;

const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum errors printed. The rest are only counted.
const COMPLAINTS_MAX: usize = 50;

/// Import documents from files, or a dump of etcd or Consul.
///
/// Each file becomes one document, named by its path without the extension. Use --key-field or --split for a file
/// that holds many. Text is UTF-8, or UTF-16 with a byte order mark.
///
/// A bad record is reported, and the rest are imported. Records that give one name different values are refused; across
/// files, the first is imported. Importing the same files again writes nothing. The command prints a unit ID, with which
/// `starling undo` takes back all its writes.
///
/// A pipe of at least 500 records or 4 MiB is written as it arrives, and ends at the first name with a second value.
///
/// In YAML, an unquoted `yes`, `no`, `on` or `off` is refused as a value, and `0644` and `1_000` are strings. With
/// --format kubernetes they are booleans and numbers, and a manifest without a namespace is named `KIND/NAME`.
///
/// CSV cells are always strings. Empty rows and repeated headers are skipped, and a second column `NAME` becomes
/// `NAME 2`. At a row that looks like a header with other columns, the rest of the file is refused.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// Files, directories, or `-` for standard input.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Put this in front of every name, such as `config/`.
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    prefix: String,
    /// Import each record (line, list item, YAML document or CSV row) as a document, named by this field,
    /// column or JSON pointer.
    ///
    /// A number is used as it is written, so `1.50` and `1.5` are two names.
    #[arg(long, value_name = "FIELD")]
    key_field: Option<String>,
    /// The line of a CSV file's header. Lines above it are skipped, and rows below it are data unless they repeat it.
    #[arg(long, value_name = "LINE", requires = "key_field")]
    header_line: Option<NonZeroUsize>,
    /// Import each top-level key as a document. This reads the output of `starling export`.
    #[arg(long, conflicts_with = "key_field")]
    split: bool,
    /// The input format. By default the file extension decides, and standard input is NDJSON (JSON with --split).
    #[arg(long, value_enum, value_name = "FORMAT")]
    format: Option<FileFormat>,
    /// The encoding of text without a byte order mark, such as windows-1252, shift_jis or utf-16le.
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    encoding: Option<&'static encoding_rs::Encoding>,
    /// Use the last record of a name that repeats with different values, as in a log.
    #[arg(long)]
    keep_last: bool,
    /// The meaning of an unquoted yes, no, on or off in YAML.
    #[arg(long, value_enum, value_name = "MEANING")]
    yaml_words: Option<YamlWords>,
    /// Replace a document that is too large for one write, although readers see it incomplete meanwhile.
    #[arg(long)]
    in_steps: bool,
    /// Check the input and print the document names, without writing. Needs no node.
    ///
    /// Without `--diff`, it checks no permissions, quotas or rules.
    #[arg(long)]
    dry_run: bool,
    /// With --dry-run: ask the node, and print what would change instead of the names.
    #[arg(long, requires = "dry_run")]
    diff: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    message: MessageArg,
}

pub(crate) async fn run(global: &Global, args: ImportArgs, out: &mut Output) -> Outcome {
    let started = Instant::now();
    let naming = match args.key_field {
        Some(field) => Naming::KeyField(field),
        None if args.split => Naming::Split,
        None => Naming::PerFile,
    };
    check_naming(args.format, &naming)?;
    let mut sources = Sources::find(&args.paths, args.format, &naming);
    sources.set_encoding(args.encoding.unwrap_or(encoding_rs::UTF_8));
    report_skipped(&sources.skipped, "another format; see --format");
    if naming == Naming::PerFile && args.format.is_none() {
        sources.refuse_escaped_names();
    }
    let reader = Reader {
        naming,
        prefix: args.prefix,
        header_line: args.header_line.map(NonZeroUsize::get),
        keeps_last: args.keep_last,
        yaml_words: args.yaml_words,
    };
    let items = reader.read(&sources.found);
    let mut tally = Tally::default();
    if args.diff {
        preview::print(global, items, &mut tally, out).await?;
    } else if args.dry_run {
        for item in items {
            tally.dry(item, out)?;
        }
    } else {
        let mut session = Session::open_to_write(global, &args.message)?;
        let space = session.space().await?;
        let mut own_writes = write::OwnWrites::begin(&session, &space, &args.confirm).await?;
        tally.heads = args.confirm.is_given().then(BTreeMap::new);
        tally.unit = Unit::start(&mut session, &space, &args.message, None).await?;
        let before = Before::read(&session, &space).await;
        let mut items = items.peekable();
        if items.peek().is_some() {
            tally.unit.announce(out);
        }
        Sender { session: &session, space: &space, in_steps: args.in_steps, bar: progress(None, "imported") }
            .send(items, &mut tally, out)
            .await?;
        before.note_if_unchanged(&session, &space, tally.written).await;
        let printed = std::mem::take(&mut tally.printed);
        let written = tally.heads.take().unwrap_or_default();
        tally.end(args.dry_run, started.elapsed(), out)?;
        written.iter().for_each(|(name, heads)| own_writes.record(name, heads.clone()));
        own_writes.wait(&session, &space).await?;
        verify::verify(&session.client, &space, &written, &args.confirm, started).await?;
        printed.end()?;
        return Ok(Exit::Done);
    }
    tally.end(args.dry_run, started.elapsed(), out)
}

fn encoding(name: &str) -> Result<&'static encoding_rs::Encoding, &'static str> {
    encoding_rs::Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("unknown encoding; give a name of the WHATWG Encoding Standard, such as windows-1252")
}

/// Refuses naming options that the format would ignore.
fn check_naming(format: Option<FileFormat>, naming: &Naming) -> Result<(), Failure> {
    use FileFormat::{Consul, Etcd, Kubernetes};
    let option = match (format, naming) {
        (Some(Consul | Etcd | Kubernetes), Naming::Split) => "--split",
        (Some(Consul | Etcd), Naming::KeyField(field)) if field != "key" => "--key-field",
        _ => return Ok(()),
    };
    Err(Failure::usage("this format names its documents itself").next(format!("remove {option}")))
}

/// Sends records in batches of bounded size.
struct Sender<'a> {
    session: &'a Session,
    space: &'a str,
    in_steps: bool,
    bar: ProgressBar,
}

impl Sender<'_> {
    async fn send(
        &self,
        items: impl Iterator<Item = Item>,
        tally: &mut Tally,
        out: &mut Output,
    ) -> Result<(), Failure> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        // They go last, because an export can hold documents that break its own rules.
        let mut rules = None;
        for item in items {
            match item {
                Item::Record(record) if record.name == RULES_DOCUMENT => {
                    rules.replace(record).into_iter().for_each(|earlier| tally.superseded(earlier, out))
                }
                Item::Record(record) if record.size.is_large() => {
                    self.send_batch(std::mem::take(&mut batch), tally, out).await?;
                    bytes = 0;
                    self.send_large(&record, tally, out).await?;
                }
                Item::Record(record) => {
                    bytes += record.size.bytes;
                    batch.push(record);
                }
                Item::Superseded(record) => tally.superseded(record, out),
                Item::Warning(warning) => tally.warn(&warning),
                Item::Refused(fault) => tally.fault(&fault, out),
            }
            if batch.len() >= BATCH_RECORDS_MAX || bytes >= BATCH_BYTES_MAX {
                self.send_batch(std::mem::take(&mut batch), tally, out).await?;
                bytes = 0;
            }
        }
        self.send_batch(batch, tally, out).await?;
        match rules {
            Some(rules) if tally.refused > 0 => {
                tally.fault(&Fault { origin: rules.origin, why: RULES_SKIPPED.to_owned() }, out);
            }
            Some(rules) => self.send_batch(vec![rules], tally, out).await?,
            None => {}
        }
        self.bar.finish_and_clear();
        Ok(())
    }

    async fn send_large(&self, record: &Record, tally: &mut Tally, out: &mut Output) -> Result<(), Failure> {
        let put = LargePut {
            client: &self.session.client,
            space: self.space,
            doc: &record.name,
            request_id: None,
            in_steps: self.in_steps,
        };
        let mut result = put.write(&record.body).await.map_err(interrupted)?;
        accept_unchanged(&self.session.client, self.space, &record.name, &record.body, &mut result).await;
        self.bar.inc(1);
        tally.result(record, &result, out);
        result.outcome.err().filter(is_storage_full).map_or(Ok(()), |problem| Err(tally.stopped(&problem)))
    }

    async fn send_batch(
        &self,
        mut batch: Vec<Record>,
        tally: &mut Tally,
        out: &mut Output,
    ) -> Result<(), Failure> {
        let lines = Vec::from_iter(batch.iter_mut().map(|record| BatchLine::Put {
            doc: record.name.clone(),
            value: record.body.take(),
            base: None,
        }));
        let mut storage_full = None;
        let mut results = Vec::new();
        let sent = send_lines(&self.session.client, self.space, &lines, |index, result| {
            results.push((index, result))
        })
        .await;
        for (index, mut result) in results {
            if let (Ok(()), BatchLine::Put { doc, value, .. }) = (&sent, &lines[index]) {
                accept_unchanged(&self.session.client, self.space, doc, value, &mut result).await;
            }
            self.bar.inc(1);
            tally.result(&batch[index], &result, out);
            storage_full = storage_full.take().or(result.outcome.err().filter(is_storage_full));
        }
        sent?;
        storage_full.map_or(Ok(()), |problem| Err(tally.stopped(&problem)))
    }
}

/// Totals of the records' results.
#[derive(Default)]
struct Tally {
    /// The written versions, if they are to be confirmed.
    heads: Option<BTreeMap<String, Heads>>,
    unit: Unit,
    written: u64,
    refused: u64,
    duplicates: u64,
    complaints: usize,
    warnings: usize,
    /// JSON output has a line for every record. Superseded ones wait here for the result of their name.
    superseded: HashMap<String, Vec<Origin>>,
    exit: Option<Exit>,
    printed: Printed,
}

impl Tally {
    fn dry(&mut self, item: Item, out: &mut Output) -> io::Result<()> {
        let mut list = |name: &str, origin: &Origin| match out.is_json() {
            true => out.json_line(&json!({ "doc": name, "from": origin.to_string() })),
            false => out.line(name),
        };
        match item {
            Item::Record(Record { name, body, size, origin }) => {
                match rules::check(&BatchLine::Put { doc: name.clone(), value: body, base: None }, size) {
                    Ok(()) => list(&name, &origin)?,
                    Err(why) => self.fault(&Fault { origin, why: format!("{name}: {why}") }, out),
                }
            }
            Item::Superseded(record) => {
                list(&record.name, &record.origin)?;
                self.superseded(record, out);
            }
            Item::Warning(warning) => self.warn(&warning),
            Item::Refused(fault) => self.fault(&fault, out),
        }
        Ok(())
    }

    fn superseded(&mut self, Record { name, origin, .. }: Record, out: &Output) {
        self.duplicates += 1;
        if out.is_json() {
            self.superseded.entry(name).or_default().push(origin);
        }
    }

    fn warn(&mut self, warning: &Fault) {
        match self.warnings {
            ..COMPLAINTS_MAX => note(&format!("warning: {warning}")),
            COMPLAINTS_MAX => note("further warnings are not shown"),
            _ => {}
        }
        self.warnings += 1;
    }

    fn fault(&mut self, fault: &Fault, out: &mut Output) {
        self.refuse(Exit::Usage, &fault.to_string());
        self.print_json(out, || json!({ "ok": false, "from": fault.origin.to_string(), "why": fault.why }));
    }

    fn result(&mut self, record: &Record, result: &BatchResult, out: &mut Output) {
        let Record { name, origin, .. } = record;
        match &result.outcome {
            Ok(heads) => {
                self.written += 1;
                if let Some(written) = &mut self.heads {
                    written.insert(name.clone(), heads.clone());
                }
            }
            Err(problem) => {
                self.refuse(problem.exit_code(), &format!("{origin}: {name}: {}", describe_problem(problem)))
            }
        }
        let unit = self.unit.clone();
        for from in self.superseded.remove(name).iter().flatten().chain([origin]) {
            self.print_json(out, || match &result.outcome {
                Ok(heads) => {
                    unit.add_to(&json!({ "ok": true, "doc": name, "from": from.to_string(), "heads": heads }))
                }
                Err(problem) => {
                    json!({ "ok": false, "doc": name, "from": from.to_string(), "error": problem })
                }
            });
        }
    }

    /// Prints one record's result if the output is JSON.
    fn print_json(&mut self, out: &mut Output, make_json: impl FnOnce() -> Value) {
        if out.is_json() {
            self.printed.print(|| out.json_line(&make_json()));
        }
    }

    fn refuse(&mut self, exit: Exit, complaint: &str) {
        self.refused += 1;
        self.exit.get_or_insert(exit);
        self.complaints += 1;
        match self.complaints {
            ..=COMPLAINTS_MAX => note(complaint),
            count if count == COMPLAINTS_MAX + 1 => note("further errors are counted but not shown"),
            _ => {}
        }
    }

    /// Returns the failure that aborts an import when storage is full, since all further records would fail too.
    fn stopped(&self, problem: &Problem) -> Failure {
        let what = format!("the import stopped after {}", counted(self.written, "document"));
        let remedy = problem.hint.as_ref().map_or_else(String::new, |hint| format!("{hint}; then "));
        Failure::new(problem.exit_code(), problem.code.name(), what)
            .because(problem.to_string())
            .next(remedy + AGAIN)
    }

    fn end(self, dry_run: bool, took: Duration, out: &mut Output) -> Outcome {
        if !dry_run && !out.is_json() {
            let written = self.written;
            let seconds = took.as_secs_f64();
            let duplicates = match self.duplicates {
                0 => String::new(),
                count => format!(", {} skipped", counted(count, "duplicate")),
            };
            out.sentence(&format!(
                "{} imported in {seconds:.1} s, {} refused{duplicates}",
                counted(written, "document"),
                self.refused
            ))?;
        }
        match self.exit {
            None => Ok(Exit::Done),
            Some(exit) => Err(Failure::new(
                exit,
                "partly-refused",
                format!("{} not imported", counted(self.refused, "record")),
            )
            .because("see the errors above")
            .next(format!("fix them and {AGAIN}"))),
        }
    }
}

fn is_storage_full(problem: &Problem) -> bool {
    problem.status == Code::StorageFull.status()
}
