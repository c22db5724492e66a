//! `starling sql` and `starling sync --sqlite`: copy documents into SQLite, so that they can be queried with SQL.
//!
//! `sql` answers one query from a temporary database. `sync --sqlite` keeps a database file up to date.

use clap::{Args, ValueEnum};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Statement};
use serde_json::{Value, json};
use starling_api::ExitCode as Exit;

use crate::copies::sqlite::copy::Copy;
use crate::copies::sqlite::copy::Selection;
use crate::copies::sqlite::database::Database;
use crate::remote::connect::Session;
use crate::remote::first_sync;
use crate::terminal::args::Global;
use crate::terminal::failure::{Failure, Outcome};
use crate::terminal::hold::HoldArg;
use crate::terminal::output::{Output, note};
use crate::terminal::run::Run;
use crate::terminal::spreadsheet;

/// Rows that are printed together. On a terminal they form one table.
const PAGE_ROWS: usize = 10_000;
/// A page also ends once its cells take this much memory.
const PAGE_BYTES: usize = 8 << 20;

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
    /// Also copy expiring entries. Their `heads` are empty.
    #[arg(long)]
    entries: bool,
    /// The format of the answer (default: a table, or JSON with `--output json`).
    #[arg(long, value_enum, value_name = "FORMAT")]
    format: Option<Format>,
    #[command(flatten)]
    hold: HoldArg,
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

    let session = Session::open(global)?;
    first_sync::require(global).await?;
    let selection = Selection {
        prefix: args.prefix,
        filter: args.filter,
        entries: args.entries,
        hold: args.hold,
        run: Run::Once,
    };
    // A temporary database has no earlier rows to adopt (`false`).
    let mut copy = Copy::open(&session, "sql", selection, Database::temporary()?, false).await?;
    copy.run().await?;
    if !args.entries && copy.may_omit_entries().await {
        note("sql: any expiring entries are left out; --entries includes them");
    }
    let format = args.format.unwrap_or(if out.is_json() { Format::Json } else { Format::Table });
    print(prepare(&copy.database.connection, &args.query)?, format, out)?;
    Ok(Exit::Done)
}

/// `cargo install --git` ignores the repository's setting of this flag.
const ENABLE_MATH: &str = "this build lacks math functions such as floor and sqrt; for those, install it again with \
                           LIBSQLITE3_FLAGS=SQLITE_ENABLE_MATH_FUNCTIONS";

fn invalid(why: impl ToString) -> Failure {
    Failure::usage("the query failed")
        .because(why.to_string())
        .next("give one SELECT on docs(space, name, heads, value); a field is value->>'sku'")
}

fn prepare<'a>(connection: &'a Connection, query: &str) -> Result<Statement<'a>, Failure> {
    let statement = connection.prepare(query).map_err(|error| {
        let lacks_math = error.to_string().starts_with("no such function")
            && connection.prepare("SELECT sqrt(1)").is_err();
        if lacks_math { invalid(error).next(ENABLE_MATH) } else { invalid(error) }
    })?;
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
    let mut rows = rows.map_err(invalid)?.peekable();
    for page in 0.. {
        let found = next_page(&mut rows).map_err(invalid)?;
        let is_last = rows.peek().is_none();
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
                    spreadsheet::print_header(header.iter().copied(), out)?;
                }
                found
                    .iter()
                    .try_for_each(|row| spreadsheet::print_row(row.iter().map(spreadsheet::cell), out))?;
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

fn next_page(rows: impl Iterator<Item = rusqlite::Result<Vec<Value>>>) -> rusqlite::Result<Vec<Vec<Value>>> {
    let mut page = Vec::new();
    let mut bytes = 0;
    for row in rows.take(PAGE_ROWS) {
        let row = row?;
        bytes += row.iter().map(|cell| size_of::<Value>() + cell.as_str().map_or(0, str::len)).sum::<usize>();
        page.push(row);
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(page)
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
