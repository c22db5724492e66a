//! The CSV output of `starling export`, for spreadsheets: a row for each document and a column for each top-level
//! field.
//!
//! The columns are known only after the last document, so the rows wait in a temporary file.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write as _};

use serde_json::{Map, Value};
use starling_api::internal::json::Plain;

use crate::failure::Failure;
use crate::output::Output;

/// Most fields. With the name, these are the 16,384 columns of Excel and LibreOffice.
const FIELDS_MAX: usize = 16_383;

/// Characters that start a formula, with the full-width forms that East Asian locales accept.
const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

pub(super) struct Table {
    fields: BTreeSet<String>,
    /// One JSON line for each document: its name and its value.
    rows: BufWriter<File>,
}

impl Table {
    pub(super) fn new() -> Result<Self, Failure> {
        Ok(Self {
            fields: BTreeSet::new(),
            rows: BufWriter::new(tempfile::tempfile().map_err(spool_failed)?),
        })
    }

    pub(super) fn add(&mut self, name: &str, value: &Value) -> Result<(), Failure> {
        self.fields.extend(value.as_object().into_iter().flat_map(Map::keys).cloned());
        if self.fields.len() > FIELDS_MAX {
            return Err(Failure::usage("the table has too many columns for a spreadsheet")
                .because(format!("the documents up to {name:?} have more than {FIELDS_MAX} different fields"))
                .next("select fewer with a prefix or --where, or use --format ndjson"));
        }
        writeln!(self.rows, "[{},{value}]", Value::from(name)).map_err(spool_failed)
    }

    pub(super) fn print(self, out: &mut Output) -> Result<(), Failure> {
        let mut rows = self.rows.into_inner().map_err(|error| spool_failed(error.into_error()))?;
        rows.rewind().map_err(spool_failed)?;
        let mut key = "doc".to_owned();
        while self.fields.contains(&key) {
            key.insert(0, '_');
        }
        print_header([&key].into_iter().chain(&self.fields).map(String::as_str), out)?;
        for row in BufReader::new(rows).lines() {
            let row = row.and_then(|row| Ok(serde_json::from_str::<(String, Plain)>(&row)?));
            let (name, Plain(value)) = row.map_err(spool_failed)?;
            print_row(
                [text(&name)].into_iter().chain(self.fields.iter().map(|field| cell(&value[field]))),
                out,
            )?;
        }
        Ok(())
    }
}

pub(crate) fn print_header<'a>(names: impl Iterator<Item = &'a str>, out: &mut Output) -> io::Result<()> {
    // Excel reads UTF-8 only after a byte order mark.
    out.raw(out.wording("", "\u{feff}"))?;
    print_row(names.map(text), out)
}

pub(crate) fn print_row(cells: impl Iterator<Item = String>, out: &mut Output) -> io::Result<()> {
    out.text(&(Vec::from_iter(cells).join(",") + out.wording("", "\r")))
}

pub(crate) fn cell(value: &Value) -> String {
    let value = crate::plain::inner(value).unwrap_or(value);
    match value {
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(string) => text(string),
        Value::Object(_) | Value::Array(_) => text(&value.to_string()),
    }
}

/// A text cell. It is quoted if it has any common separator, because a spreadsheet may split at all of them.
fn text(string: &str) -> String {
    let string = if is_formula(string) { Cow::Owned(format!("'{string}")) } else { string.into() };
    if string.contains([',', ';', '\t', '"', '\r', '\n']) {
        format!("\"{}\"", string.replace('"', "\"\""))
    } else {
        string.into_owned()
    }
}

/// Removes the apostrophe that [`text`] adds.
pub(crate) fn unescape(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|rest| is_formula(rest)).unwrap_or(cell)
}

/// A negative number is not a formula: imported cells are strings, and must still add up. A formula with apostrophes
/// of its own counts, so that [`unescape`] removes only the added one.
fn is_formula(string: &str) -> bool {
    let string = string.trim_start_matches('\'');
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let is_number =
        string.strip_prefix('-').is_some_and(|number| number.splitn(2, ['.', ',']).all(is_digits));
    let visible = string.trim_start_matches(|first: char| first.is_whitespace() || first.is_control());
    string.starts_with(['\t', '\r']) || visible.starts_with(FORMULA_SIGNS) && !is_number
}

fn spool_failed(error: io::Error) -> Failure {
    Failure::failed("cannot keep the rows in a temporary file")
        .caused_by(&error)
        .next("set TMPDIR to a directory with free space")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_cells_that_look_like_formulas_get_an_apostrophe() {
        for formula in ["=1+1", "+47 22", "-2+3", "-", "@SUM(A1)", " =1", "\0=1", "＝1", "'=1"] {
            assert_eq!(text(formula), format!("'{formula}"));
            assert_eq!(unescape(&text(formula)), formula);
        }
        for plain in ["-5", "-1.50", "a=1", "007", "", "'tis", "'-5"] {
            assert_eq!([text(plain).as_str(), unescape(plain)], [plain; 2]);
        }
        assert_eq!([text("a;=1"), text("\t1")], ["\"a;=1\"", "\"'\t1\""]);
    }

    #[test]
    fn the_columns_are_bounded() {
        let mut table = Table::new().unwrap();
        table.add("a", &Value::from_iter((0..FIELDS_MAX).map(|field| (field.to_string(), 1)))).unwrap();
        assert!(table.add("b", &json!({"one more": 1})).is_err());
    }
}
