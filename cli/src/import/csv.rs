//! Reads CSV for `starling import`, as spreadsheets save it. Each row becomes an object of strings.
//!
//! A row that repeats the header is skipped. A row that may be either a header or data is reported.

mod header;
mod rows;

use std::iter::Peekable;

use serde_json::{Map, Value};

use super::{Fault, Origin, Part, Parts};
use header::Header;
use rows::{Row, Rows, line_starts};

/// Longest line. Its cells take up to 32 times its length in memory.
const LINE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The rows below the header, named by their cell in the column `key`.
pub(super) fn records(
    mut text: String,
    key: &str,
    header_line: Option<usize>,
    origin: Origin,
    warnings: &mut Vec<Fault>,
) -> Result<Parts<'static>, Fault> {
    if let Some(long) = text.split(['\n', '\r']).find(|line| line.len() > LINE_BYTES_MAX) {
        let line = line_starts(&text).take_while(|start| text[*start..].as_ptr() <= long.as_ptr()).count();
        let why = format!("too large: the line is longer than {} MiB", LINE_BYTES_MAX >> 20);
        return Err(origin.at(line).fault(why));
    }
    // Files that were joined have a byte order mark before each header.
    if text.contains('\u{feff}') {
        text = text.replace("\n\u{feff}", "\n").replace("\r\u{feff}", "\r");
    }
    let header = match header_line {
        Some(line) => Header::on_line(&text, key, line, &origin, warnings)?,
        None => Header::find(&text, key, &origin, warnings)?,
    };
    let doubts = if header_line.is_some() { Doubts::AreData } else { Doubts::AreReported };
    // In a file from `starling export`, column 0 has the document's name and is no field.
    let first_field = usize::from(header.is_export(&text));
    let rows = Some(Rows::from_line(text, header.row.last_line + 1, header.row.separator).peekable());
    Ok(Box::new(Table { header, first_field, rows, doubts, origin }))
}

/// The treatment of later rows that look like a header.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Doubts {
    AreReported,
    AreData,
}

struct Table {
    header: Header,
    /// The first column that becomes a field.
    first_field: usize,
    /// `None` if the remaining rows cannot be read.
    rows: Option<Peekable<Rows<String>>>,
    doubts: Doubts,
    origin: Origin,
}

impl Iterator for Table {
    type Item = Result<Part, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let rows = self.rows.as_mut()?;
            let row = rows.next()?;
            let origin = self.origin.at(row.line);
            let header = &self.header.row;
            let is_repeat = row.has_titles_of(header);
            let is_directive =
                row.width() == 1 && row.title(0).trim_end_matches(header.separator as char) == "sep=";
            // In a table of one column, a repeat of the header could be data.
            if row.flaw.is_none() && (is_repeat || is_directive) && header.width() > 1 {
                continue;
            }
            // The title of a joined file can differ from the first one's, by its month for example.
            let is_title = !self.header.above.is_empty()
                && self.doubts == Doubts::AreReported
                && row.width() == 1
                && header.width() > 1
                && rows.peek().is_some_and(|next| next.has_titles_of(header));
            let as_data = format!("if it is data, use --header-line {}", header.line);
            return Some(match (&row.flaw, self.doubts) {
                (Some(flaw), _) => Err(origin.fault(flaw)),
                _ if is_title || self.header.above.iter().any(|title| row.has_titles_of(title)) => {
                    Err(origin.fault(format!(
                        "the row repeats the title above the header; remove it, or {as_data}"
                    )))
                }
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
                _ => self.part(&row, origin),
            });
        }
    }
}

impl Table {
    fn part(&self, row: &Row, origin: Origin) -> Result<Part, Fault> {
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
        if is_short && !row.has_line_end {
            return Err(mismatch(
                "the file seems to be cut off; if the row is whole, end it with a line break",
            ));
        }
        let warning = is_short.then(|| mismatch("the missing ones are read as empty"));
        let fields: Map<String, Value> = (self.first_field..columns)
            .filter(|column| !header.row.title(*column).is_empty() || !cell(*column).is_empty())
            .map(|column| (header.field(column), cell(column).into()))
            .collect();
        let part = Part::new(Value::Object(fields).to_string(), origin);
        Ok(Part { name: Some(name), warnings: Vec::from_iter(warning), ..part })
    }
}
