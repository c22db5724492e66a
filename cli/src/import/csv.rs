//! Reads CSV as spreadsheets save it. Each row becomes an object of strings.
//!
//! The header is the row that contains the key column. That also decides the separator, and skips a title above it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::Cursor;

use csv::{Reader, ReaderBuilder, StringRecord};
use serde_json::{Map, Value};

use super::{Fault, Origin, Part, Parts};

const SEPARATORS: [u8; 4] = *b",;\t|";

/// Rows that are searched for the header.
const HEADER_ROWS_MAX: usize = 50;

/// Longest line. The parser takes up to nine times its length in memory.
const LINE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The rows below the header, named by their cell in the column `key`.
pub(super) fn rows(text: String, key: &str, origin: Origin) -> Result<Parts<'static>, Fault> {
    if let Some(line) = text.split(['\n', '\r']).position(|line| line.len() > LINE_BYTES_MAX) {
        let why = format!("too large: the line is longer than {} MiB", LINE_BYTES_MAX >> 20);
        return Err(origin.at(line + 1).fault(why));
    }
    let exact = Header::find(&text, &|cell| cell == key);
    let header =
        exact.or_else(|| Header::find(&text, &|cell| cell.eq_ignore_ascii_case(key))).ok_or_else(|| {
            let first = text.trim_start().lines().next().unwrap_or_default();
            origin.fault(format!(
            "no column `{key}` in the first {HEADER_ROWS_MAX} rows, with comma, semicolon, tab or `|` as the \
             separator; the file starts with `{first:.100}`"
        ))
        })?;
    let mut seen = BTreeSet::new();
    if let Some(twice) = (0..header.cells.len()).find_map(|column| seen.replace(header.field(column))) {
        return Err(origin.fault(format!("the column `{twice}` appears twice; rename one")));
    }
    let mut reader = parser(text, header.separator);
    reader.records().nth(header.row);
    Ok(Box::new(std::iter::from_fn(move || {
        loop {
            let start = reader.position().clone();
            let row = match reader.records().next()? {
                Ok(row) => row,
                Err(error) => return Some(Err(origin.fault(format!("invalid CSV: {error}")))),
            };
            let cells = || row.iter().map(str::trim);
            if cells().all(str::is_empty) || cells().eq(header.cells.iter().map(str::trim)) {
                continue;
            }
            let written =
                &reader.get_ref().get_ref()[start.byte() as usize..reader.position().byte() as usize];
            let blank_lines = written.bytes().take_while(|byte| *byte == b'\n').count();
            let origin = origin.at(start.line() as usize + blank_lines);
            if row.as_slice().contains('\n') && written.matches('"').count() % 2 == 1 {
                return Some(Err(
                    origin.fault("invalid CSV: a quote is not closed, so later rows run into this one")
                ));
            }
            let why = "text follows a closing quote, so the quotes are dropped; quote the whole cell and double those inside";
            let dropped = drops_quotes(written, header.separator).then(|| origin.fault(why));
            return Some(
                header.part(&row, origin).map(|part| Part { warning: part.warning.or(dropped), ..part }),
            );
        }
    })))
}

/// Returns true if a row has a cell such as `"Best" tea`, whose quotes the parser drops.
fn drops_quotes(row: &str, separator: u8) -> bool {
    row.trim().split(char::from(separator)).any(|cell| {
        let quoted = cell.strip_prefix('"').and_then(|rest| rest.split_once('"'));
        quoted.is_some_and(|(inside, after)| {
            !inside.is_empty() && !after.trim().is_empty() && !after.starts_with('"')
        })
    })
}

fn parser<T: AsRef<[u8]>>(text: T, separator: u8) -> Reader<Cursor<T>> {
    ReaderBuilder::new().delimiter(separator).has_headers(false).flexible(true).from_reader(Cursor::new(text))
}

struct Header {
    separator: u8,
    /// Number of rows before the header.
    row: usize,
    cells: StringRecord,
    key_column: usize,
}

impl Header {
    fn find(text: &str, matches: &dyn Fn(&str) -> bool) -> Option<Self> {
        let start = &text.as_bytes()[..text.len().min(LINE_BYTES_MAX)];
        let candidates = SEPARATORS.into_iter().flat_map(|separator| {
            let rows = parser(start, separator).into_records().take(HEADER_ROWS_MAX);
            rows.map_while(Result::ok).enumerate().filter_map(move |(row, cells)| {
                let key_column = cells.iter().position(|cell| matches(cell.trim()))?;
                Some(Self { separator, row, cells, key_column })
            })
        });
        // A row with nothing but the key is a title, unless the table has one column.
        candidates.min_by_key(|header| {
            let named = header.cells.iter().filter(|cell| !cell.trim().is_empty()).count();
            (named == 1, header.row, Reverse(named))
        })
    }

    fn title(&self, column: usize) -> Option<&str> {
        self.cells.get(column).map(str::trim).filter(|title| !title.is_empty())
    }

    fn field(&self, column: usize) -> String {
        self.title(column).map_or_else(|| format!("column {}", column + 1), str::to_owned)
    }

    fn part(&self, row: &StringRecord, origin: Origin) -> Result<Part, Fault> {
        let columns = self.cells.len();
        let mismatch =
            |advice| origin.fault(format!("expected {columns} cells, found {}; {advice}", row.len()));
        if row.iter().skip(columns).any(|cell| !cell.trim().is_empty()) {
            return Err(mismatch("quote cells that contain the separator"));
        }
        // If the header has a space after the separator, treat that space as padding in the rows too.
        let cell = |column: usize| {
            let cell = row.get(column).unwrap_or_default();
            if self.cells[column].starts_with(' ') { cell.trim_start() } else { cell }
        };
        let name = cell(self.key_column).trim().to_owned();
        if name.is_empty() {
            return Err(origin
                .fault(format!("the row has no `{}` to name the document", self.field(self.key_column))));
        }
        let is_short = (row.len()..columns).any(|column| self.title(column).is_some());
        let warning = is_short.then(|| mismatch("the missing ones are read as empty")).or_else(|| {
            let is_total =
                matches!(name.to_lowercase().as_str(), "total" | "subtotal" | "grand total" | "sum");
            is_total.then(|| origin.fault(format!("`{name}` looks like a row of totals, but is imported")))
        });
        let fields: Map<String, Value> = (0..columns)
            .filter(|column| self.title(*column).is_some() || !cell(*column).is_empty())
            .map(|column| (self.field(column), cell(column).into()))
            .collect();
        Ok(Part { text: Value::Object(fields).to_string(), name: Some(name), origin, warning })
    }
}
