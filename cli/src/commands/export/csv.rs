//! The CSV output of `starling export`, for spreadsheets: a row for each document and a column for each top-level
//! field.
//!
//! The columns are known only after the last document, so the rows wait in a temporary file.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write as _};

use serde_json::{Map, Value};
use starling_api::internal::json::Plain;

use crate::terminal::failure::Failure;
use crate::terminal::output::Output;
use crate::terminal::spreadsheet::{cell, print_header, print_row, text};

/// Most fields. With the name, these are the 16,384 columns of Excel and LibreOffice.
const FIELDS_MAX: usize = 16_383;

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

fn spool_failed(error: io::Error) -> Failure {
    Failure::failed("cannot keep the rows in a temporary file")
        .caused_by(&error)
        .next("set TMPDIR to a directory with free space")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::import::formula::unescape;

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
