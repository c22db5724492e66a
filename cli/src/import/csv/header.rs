//! Detects the header row and the separator of a CSV file.
//!
//! The header is the first row with the key column, which `--key-field` names. Rows above it are skipped with a
//! warning. If they look like a part of the table, the key may be a cell of its data, so the file is refused.
//!
//! A row's `titles` are its cells that are not blank, and its `width` counts the columns up to the last of those. A row
//! that is itself called a title is a caption above the table.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::LINE_BYTES_MAX;
use super::rows::{Row, Rows, line_starts};
use crate::import::{Fault, Origin};

const SEPARATORS: [u8; 4] = *b",;\t|";

/// Rows that are searched for the header.
const HEADER_ROWS_MAX: usize = 50;

pub(super) struct Header {
    pub(super) row: Row,
    pub(super) key_column: usize,
    /// The skipped rows.
    pub(super) above: Vec<Row>,
    /// The column names in lower case.
    titles: BTreeSet<String>,
    /// The fields of the columns whose name repeats an earlier one.
    renamed: BTreeMap<usize, String>,
}

impl Header {
    pub(super) fn find(
        text: &str,
        key: &str,
        origin: &Origin,
        warnings: &mut Vec<Fault>,
    ) -> Result<Self, Fault> {
        let text = first_lines(text);
        let candidates = SEPARATORS.into_iter().flat_map(|separator| first_rows(text, separator));
        let mut header = Self::best(candidates, key)
            .ok_or_else(|| no_column(text, key, &format!("in the first {HEADER_ROWS_MAX} rows"), origin))?;
        let line = header.row.line;
        if let Some(rival) = SEPARATORS.into_iter().find_map(|separator| header.rival(text, key, separator)) {
            return Err(origin.at(line).fault(format!(
                "the header is ambiguous: this row has the column `{key}`, but line {} (`{:.100}`) looks like a part \
                 of the table; correct --key-field, or use --header-line {line} to skip the lines above",
                rival.line,
                rival.shown()
            )));
        }
        header.above = first_rows(text, header.row.separator).take_while(|row| row.line < line).collect();
        warnings.extend(header.above.first().map(|first| {
            origin.at(line).fault(format!(
                "this row is read as the header, and the text from line {} (`{:.100}`) up to it is skipped; \
                 use --header-line {line} to confirm",
                first.line,
                first.shown()
            ))
        }));
        header.checked(origin, warnings)
    }

    pub(super) fn on_line(
        text: &str,
        key: &str,
        line: usize,
        origin: &Origin,
        warnings: &mut Vec<Fault>,
    ) -> Result<Self, Fault> {
        let candidates = SEPARATORS.into_iter().filter_map(|separator| row_at(text, line, separator));
        let written = line_starts(text).nth(line.saturating_sub(1)).map_or("", |start| &text[start..]);
        let header = Self::best(candidates, key);
        header
            .ok_or_else(|| no_column(written, key, "in this row", &origin.at(line)))?
            .checked(origin, warnings)
    }

    /// A row with nothing but the key is a title, unless the table has one column.
    fn best(rows: impl Iterator<Item = Row>, key: &str) -> Option<Self> {
        let candidates = rows.filter_map(|row| {
            let column = |matches: fn(&str, &str) -> bool| {
                (0..row.cells.len()).find(|column| matches(row.title(*column), key))
            };
            let key_column = column(|title, key| title == key).or_else(|| column(is_same_title))?;
            let titles = row.titles().map(str::to_lowercase).collect();
            Some(Self { row, key_column, above: Vec::new(), titles, renamed: BTreeMap::new() })
        });
        // A row with several names is preferred, then the earliest, then the separator that yields the most names.
        candidates.min_by_key(|header| {
            let named = header.row.titles().count();
            (named == 1, header.row.line, Reverse(named))
        })
    }

    /// Returns an earlier row that is as wide as the header or has the key too, if the file has this separator.
    fn rival(&self, text: &str, key: &str, separator: u8) -> Option<Row> {
        let width = row_at(text, self.row.line, separator)?.width();
        if separator != self.row.separator && width < 2 {
            return None;
        }
        let mut rows = first_rows(text, separator).take_while(|row| row.line < self.row.line).peekable();
        let is_rival =
            |row: &Row| row.width() >= width || row.titles().any(|title| is_same_title(title, key));
        let first = rows.find(is_rival)?;
        // A single such row is a title if a blank row sets it off, or if it is one cell directly above a wider table.
        let is_title = if rows.peek().map_or(self.row.line, |next| next.line) > first.last_line + 1 {
            !rows.any(|row| is_rival(&row))
        } else {
            rows.peek().is_none() && first.width() == 1 && width > 1
        };
        (!is_title).then_some(first)
    }

    fn checked(mut self, origin: &Origin, warnings: &mut Vec<Fault>) -> Result<Self, Fault> {
        let origin = origin.at(self.row.line);
        if let Some(flaw) = &self.row.flaw {
            return Err(origin.fault(flaw));
        }
        let fields = Vec::from_iter((0..self.row.cells.len()).map(|column| self.field(column)));
        let taken = BTreeSet::from_iter(&fields);
        let mut counts = BTreeMap::new();
        for (column, field) in fields.iter().enumerate() {
            let count = counts.entry(field).or_insert(0_usize);
            *count += 1;
            if *count > 1 {
                while taken.contains(&format!("{field} {count}")) {
                    *count += 1;
                }
                self.renamed.insert(column, format!("{field} {count}"));
            }
        }
        warnings.extend(self.renamed.first_key_value().map(|(column, renamed)| {
            origin.fault(format!(
                "the column `{}` appears twice, so the second is imported as `{renamed}`",
                fields[*column]
            ))
        }));
        Ok(self)
    }

    /// The field that holds a column's cells.
    pub(super) fn field(&self, column: usize) -> String {
        match (self.renamed.get(&column), self.row.title(column)) {
            (Some(renamed), _) => renamed.clone(),
            (None, "") => format!("column {}", column + 1),
            (None, title) => self.unescape(title).to_owned(),
        }
    }

    /// Returns true if the key is the first column and has the name that `starling export` gives it.
    fn has_export_key(&self) -> bool {
        self.key_column == 0 && self.row.title(0).trim_start_matches('_') == "doc"
    }

    /// In an export, removes the apostrophe that keeps a cell from being run as a formula.
    pub(super) fn unescape<'a>(&self, cell: &'a str) -> &'a str {
        if self.has_export_key() { crate::import::formula::unescape(cell) } else { cell }
    }

    /// Returns true if the header is exactly as `starling export` writes it. Its key is then no field of the documents.
    pub(super) fn is_export(&self, text: &str) -> bool {
        self.has_export_key()
            && (self.row.line, self.row.separator) == (1, b',')
            && line_starts(text).nth(self.row.last_line).is_some_and(|end| text[..end].ends_with("\r\n"))
            && self.row.cells[1..].iter().map(|cell| self.unescape(&cell.text)).is_sorted()
    }

    /// Returns true if a row names the key column and another one, as the header of a second table does.
    pub(super) fn is_replaced_by(&self, row: &Row) -> bool {
        let is_key = |title: &str| is_same_title(title, self.row.title(self.key_column));
        row.titles().any(is_key)
            && row.titles().any(|title| !is_key(title) && self.titles.contains(&title.to_lowercase()))
    }
}

/// Compares column names, ignoring case.
pub(super) fn is_same_title(one: &str, other: &str) -> bool {
    one.chars().flat_map(char::to_lowercase).eq(other.chars().flat_map(char::to_lowercase))
}

/// The whole lines that fit the limit of one line. This bounds the memory of the search.
fn first_lines(text: &str) -> &str {
    let start = text.as_bytes().get(..=LINE_BYTES_MAX);
    let end = start.and_then(|start| start.iter().rposition(|byte| matches!(byte, b'\n' | b'\r')));
    end.map_or(text, |end| &text[..=end])
}

/// The rows that may be the header. Excel's line `sep=;` is not a row.
fn first_rows(text: &str, separator: u8) -> impl Iterator<Item = Row> {
    let first = text.split(['\n', '\r']).next().unwrap_or_default().trim_matches('"');
    let is_directive = first.strip_prefix("sep=").is_some_and(|rest| rest.len() == 1);
    Rows::from_line(text, 1 + usize::from(is_directive), separator).take(HEADER_ROWS_MAX)
}

fn row_at(text: &str, line: usize, separator: u8) -> Option<Row> {
    Rows::from_line(text, line, separator).next().filter(|row| row.line == line)
}

fn no_column(text: &str, key: &str, place: &str, origin: &Origin) -> Fault {
    let first = text.trim_start().split(['\n', '\r']).next().unwrap_or_default();
    origin.fault(format!(
        "no column `{key}` {place}, with comma, semicolon, tab or `|` as the separator; the text starts with \
         `{first:.100}`"
    ))
}
