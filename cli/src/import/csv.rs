//! Reads CSV for `starling import`, as spreadsheets save it. Each row becomes an object of strings.
//!
//! A row that repeats the header is skipped. A row that may be either a header or data is reported.

mod header;
mod rows;

use serde_json::{Map, Value};

use super::{Fault, Origin, Part, Parts};
use header::{Header, is_same_title};
use rows::{Cursor, Flaw, Row, lines};

/// Longest line. Its cells take up to 32 times its length in memory.
const LINE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The rows below the header, named by their cell in the column `key`.
pub(super) fn records(
    text: String,
    key: &str,
    header_line: Option<usize>,
    origin: Origin,
    warnings: &mut Vec<Fault>,
) -> Result<Parts<'static>, Fault> {
    if let Some(line) =
        lines(&text).position(|line| line.trim_end_matches(['\n', '\r']).len() > LINE_BYTES_MAX)
    {
        let why = format!("too large: the line is longer than {} MiB", LINE_BYTES_MAX >> 20);
        return Err(origin.at(line + 1).fault(why));
    }
    let header = match header_line {
        Some(line) => Header::on_line(&text, key, line, &origin, warnings)?,
        None => Header::find(&text, key, &origin, warnings)?,
    };
    let rows = Some(header.end);
    let doubts = if header_line.is_some() { Doubts::AreData } else { Doubts::AreReported };
    // In a file from `starling export`, column 0 has the document's name and is no field.
    let first_field = usize::from(header.is_export(&text));
    Ok(Box::new(Table { text, header, first_field, rows, doubts, origin }))
}

/// The treatment of later rows that look like a header.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Doubts {
    AreReported,
    AreData,
}

struct Table {
    text: String,
    header: Header,
    /// The first column that becomes a field.
    first_field: usize,
    /// `None` if the remaining rows cannot be read.
    rows: Option<Cursor>,
    doubts: Doubts,
    origin: Origin,
}

impl Iterator for Table {
    type Item = Result<Part, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let start = self.rows?.at;
            let row = self.rows.as_mut()?.row(&self.text)?;
            let origin = self.origin.at(row.line);
            let header = &self.header.row;
            let is_repeat = row.has_titles_of(header);
            // A row of width 0 is blank. In a table of one column, a repeat of the header could be data.
            if row.flaw.is_none() && (row.width() == 0 || is_repeat && header.width() > 1) {
                continue;
            }
            let as_data = format!("if it is data, use --header-line {}", header.line);
            return Some(match (row.flaw, self.doubts) {
                (Some(Flaw::OpenQuote { last_line }), _) => Err(origin.fault(format!(
                    "invalid CSV: a quote is not closed, so the lines up to {last_line} run into this row"
                ))),
                (_, Doubts::AreReported) if is_repeat => {
                    Err(origin.fault(format!("the row repeats the header; remove it, or {as_data}")))
                }
                (_, Doubts::AreReported) if self.header.is_replaced_by(&row) => {
                    self.rows = None;
                    Err(origin.fault(format!(
                        "the row `{:.100}` looks like a header with other columns, so the rest was not read; split \
                         the file here, or {as_data}",
                        row.shown()
                    )))
                }
                _ => self.part(&row, &self.text[start..self.rows?.at], origin),
            });
        }
    }
}

impl Table {
    fn part(&self, row: &Row, written: &str, origin: Origin) -> Result<Part, Fault> {
        let header = &self.header;
        let columns = self.header.row.cells.len();
        let mismatch =
            |advice| origin.fault(format!("expected {columns} cells, found {}; {advice}", row.cells.len()));
        if row.width() > columns {
            return Err(mismatch("quote cells that contain the separator"));
        }
        // If the header has a space after the separator, treat that space as padding in the rows too.
        let cell = |column: usize| match row.cells.get(column) {
            Some(cell) if header.row.cells[column].is_padded && !cell.is_quoted => cell.text.trim_start(),
            cell => cell.map_or("", |cell| header.unescape(&cell.text)),
        };
        let name = cell(header.key_column).trim().to_owned();
        if name.is_empty() {
            let key = header.field(header.key_column);
            return Err(origin.fault(format!("the row has no `{key}` to name the document")));
        }
        let is_short = row.cells.len() < header.row.width();
        let warning = is_short
            .then(|| mismatch("the missing ones are read as empty"))
            .or_else(|| self.joined_rows(written).map(|why| origin.fault(why)))
            .or_else(|| self.suspicion(row, &name).map(|why| origin.fault(why)));
        let fields: Map<String, Value> = (self.first_field..columns)
            .filter(|column| !header.row.title(*column).is_empty() || !cell(*column).is_empty())
            .map(|column| (header.field(column), cell(column).into()))
            .collect();
        let part = Part::new(Value::Object(fields).to_string(), origin);
        Ok(Part { name: Some(name), warnings: Vec::from_iter(warning), ..part })
    }

    /// A warning if each line of a row would be a whole row, were it not for its quotes.
    fn joined_rows(&self, written: &str) -> Option<String> {
        let columns = self.header.row.cells.len();
        let count = lines(written).count();
        let is_whole = |line: &str| line.split(self.header.end.separator).count() == columns;
        (count > 1 && columns > 1 && self.first_field == 0 && lines(written).all(is_whole)).then(|| {
            format!("quotes join {count} lines into this row, although each looks like a row; if they are rows, quote the cells that contain a quote, and double it")
        })
    }

    /// A warning for a row that is imported, but may not be meant as it is read.
    fn suspicion(&self, row: &Row, name: &str) -> Option<String> {
        let header = &self.header;
        let kind = if matches!(name.to_lowercase().as_str(), "total" | "subtotal" | "grand total" | "sum") {
            "a row of totals"
        } else if self.doubts == Doubts::AreReported
            && is_same_title(name, header.row.title(header.key_column))
        {
            "a header"
        } else if header.above.iter().any(|title| row.has_titles_of(title)) {
            "a repeated title"
        } else {
            let why = "text follows a closing quote, so the quotes are dropped; quote the whole cell and double those inside";
            return (row.flaw == Some(Flaw::TextAfterQuote)).then(|| why.to_owned());
        };
        Some(format!("`{name}` looks like {kind}, but is imported"))
    }
}
