//! SQL on a copy of the documents: `starling sql`, and the file of `starling sync --sqlite`.

mod copy;
mod database;
mod index;

use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use clap::{Args, ValueEnum};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Statement};
use serde_json::{Value, json};
use starling_api::ExitCode as Exit;

use super::export::csv;
use crate::args::Global;
use crate::connect::Session;
use crate::failure::{Failure, Outcome};
use crate::output::Output;
use crate::signals::Signals;
use copy::Copy;
pub(crate) use copy::Selection;
use database::Database;
pub(crate) use index::Index;

/// Rows that are printed together. On a terminal they form one table.
const PAGE_ROWS: usize = 10_000;

/// Answer one SQL query about the documents under a prefix.
///
/// The query runs in SQLite, on a temporary table docs(space, name, heads, value). `value` is JSON, in which counters,
/// texts and times are plain values. `--space` may be a pattern.
///
/// Each run copies the documents again. For repeated queries and indexes, keep a file with `starling sync --sqlite`.
#[derive(Debug, Args)]
pub(crate) struct SqlArgs {
    /// Only documents whose name starts with this.
    prefix: String,
    /// One statement that only reads.
    query: String,
    /// Copy only the values that match this RFC 9535 filter, such as '@.port == 80'.
    #[arg(long = "where", value_name = "FILTER")]
    filter: Option<String>,
    /// The format of the answer (default: a table, or JSON with `--output json`).
    #[arg(long, value_enum, value_name = "FORMAT")]
    format: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Table,
    Csv,
    Json,
}

pub(crate) async fn run(global: &Global, args: SqlArgs, out: &mut Output) -> Outcome {
    // Report a mistake in the query before the documents are copied.
    let empty = Connection::open_in_memory()?;
    empty.execute_batch("CREATE TABLE docs(space, name, heads, value)")?;
    prepare(&empty, &args.query)?;

    let (session, selection) =
        (Session::open(global)?, Selection { prefix: args.prefix, filter: args.filter });
    let mut copy = Copy::open(&session, "sql", selection, Database::temporary()?, false).await?;
    copy.run(true).await?;
    let format = args.format.unwrap_or(if out.is_json() { Format::Json } else { Format::Table });
    print(prepare(&copy.database.connection, &args.query)?, format, out)?;
    Ok(Exit::Done)
}

fn invalid(why: impl ToString) -> Failure {
    Failure::usage("the query failed")
        .because(why.to_string())
        .next("give one SELECT on docs(space, name, heads, value); a field is value->>'sku'")
}

fn prepare<'a>(connection: &'a Connection, query: &str) -> Result<Statement<'a>, Failure> {
    let statement = connection.prepare(query).map_err(invalid)?;
    if statement.readonly() && statement.column_count() > 0 {
        Ok(statement)
    } else {
        Err(invalid("it is not a statement that only reads"))
    }
}

fn print(mut statement: Statement<'_>, format: Format, out: &mut Output) -> Result<(), Failure> {
    let names = Vec::from_iter(statement.column_names().map(str::to_owned));
    let header = Vec::from_iter(names.iter().map(String::as_str));
    let rows = statement.query_map([], |row| (0..names.len()).map(|at| row.get_ref(at).map(cell)).collect());
    let mut rows = rows.map_err(invalid)?;
    for page in 0.. {
        let found: Vec<Vec<Value>> =
            rows.by_ref().take(PAGE_ROWS).collect::<Result<_, _>>().map_err(invalid)?;
        let is_last = found.len() < PAGE_ROWS;
        match format {
            Format::Table => {
                let text = |cell: &Value| match cell {
                    Value::String(text) => text.clone(),
                    Value::Null => String::new(),
                    number => number.to_string(),
                };
                out.rows(&header, found.iter().map(|row| row.iter().map(text).collect()))?;
            }
            Format::Csv => {
                if page == 0 {
                    csv::print_header(header.iter().copied(), out)?;
                }
                found.iter().try_for_each(|row| csv::print_row(row.iter().map(csv::cell), out))?;
            }
            Format::Json => {
                if page == 0 {
                    out.raw(&format!("{{\"columns\":{},\"rows\":[", json!(header)))?;
                }
                for (at, row) in found.iter().enumerate() {
                    out.raw(&format!("{}{}", if page + at == 0 { "" } else { "," }, json!(row)))?;
                }
                if is_last {
                    out.json_text("]}")?;
                }
            }
        }
        if is_last {
            break;
        }
    }
    Ok(())
}

/// A blob becomes hexadecimal text, and so that JSON can hold it, an infinite number becomes text too.
fn cell(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => number.into(),
        ValueRef::Real(number) if number.is_finite() => number.into(),
        ValueRef::Real(number) => number.to_string().into(),
        ValueRef::Text(bytes) => String::from_utf8_lossy(bytes).into(),
        ValueRef::Blob(bytes) => String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).into(),
    }
}

/// The options of `sync --sqlite`.
pub(crate) struct SyncTo<'a> {
    pub(crate) path: &'a Path,
    pub(crate) indexes: Vec<Index>,
    pub(crate) once: bool,
    pub(crate) adopt: bool,
}

/// Keeps a SQLite file equal to the selected documents.
pub(crate) async fn sync(global: &Global, selection: Selection, to: SyncTo<'_>) -> Outcome {
    let session = Session::open(global)?;
    let _lock = lock(to.path)?;
    let mut signals = Signals::listen().map_err(|error| Failure::failed("cannot start").caused_by(&error))?;
    let job = async {
        let database = Database::open(to.path, to.indexes)?;
        let opened = file_id(to.path);
        let mut copy = Copy::open(&session, "sync", selection, database, to.adopt).await?;
        tokio::select! {
            ended = copy.run(to.once) => ended,
            failure = removal(to.path, opened) => Err(failure),
        }
    };
    tokio::select! {
        ended = job => ended.map(|()| Exit::Done),
        () = signals.received() => Ok(if to.once { Exit::Interrupted } else { Exit::Done }),
    }
}

fn file_id(path: &Path) -> Option<(u64, u64)> {
    path.metadata().ok().map(|file| (file.dev(), file.ino()))
}

/// Waits until the path no longer names the opened file. SQLite would go on writing to it.
async fn removal(path: &Path, opened: Option<(u64, u64)>) -> Failure {
    while file_id(path) == opened {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
    Failure::failed(format!("{} was removed or replaced", path.display())).next("start the sync again")
}

/// Keeps a second sync out. It locks another file, because closing the database's would drop SQLite's own locks.
fn lock(database: &Path) -> Result<File, Failure> {
    let name = database.file_name().filter(|_| !database.is_dir()).ok_or_else(|| {
        Failure::usage(format!("{} is not the name of a file", database.display()))
            .next("with --sqlite, --to names the file to make")
    })?;
    let path = database.with_file_name(format!(".{}.starling-sync.lock", name.display()));
    let unusable = |error| super::sync::unusable(database, &error);
    let parent = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    let file =
        parent.and_then(|()| File::options().append(true).create(true).open(&path)).map_err(unusable)?;
    file.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => super::sync::already_running(&path),
        TryLockError::Error(error) => unusable(error),
    })?;
    Ok(file)
}
