//! Cuts CSV into rows and cells (RFC 4180), and marks the rows whose quotes are broken.
//!
//! Lines may end in LF, CRLF or CR. Spaces around a quoted cell are padding. Any row may start with a byte order mark,
//! as in files that were joined.

use super::LINE_BYTES_MAX;
use super::header::is_same_title;

const LINE_ENDS: [char; 2] = ['\n', '\r'];

/// The lines of a text, each with its end.
pub(super) fn lines(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let after = text.find(LINE_ENDS).map_or("", |at| after_line_end(&text[at..]));
        let line = &text[..text.len() - after.len()];
        text = after;
        Some(line).filter(|line| !line.is_empty())
    })
}

fn after_line_end(text: &str) -> &str {
    text.strip_prefix("\r\n").or_else(|| text.strip_prefix(LINE_ENDS)).unwrap_or(text)
}

pub(super) struct Cell {
    pub(super) text: String,
    pub(super) is_quoted: bool,
    /// True if a space follows the separator.
    pub(super) is_padded: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Flaw {
    /// A cell such as `"Best" tea`.
    TextAfterQuote,
    /// A quote that runs to the end of the file, or to a quote in a later row.
    OpenQuote { last_line: usize },
}

pub(super) struct Row {
    /// The first line, counted from 1.
    pub(super) line: usize,
    pub(super) cells: Vec<Cell>,
    pub(super) flaw: Option<Flaw>,
}

impl Row {
    /// A cell without surrounding spaces; empty if the row is too short.
    pub(super) fn title(&self, column: usize) -> &str {
        self.cells.get(column).map_or("", |cell| cell.text.trim())
    }

    /// The cells that are not blank.
    pub(super) fn titles(&self) -> impl Iterator<Item = &str> {
        self.cells.iter().map(|cell| cell.text.trim()).filter(|title| !title.is_empty())
    }

    /// The number of columns up to the last that is not blank.
    pub(super) fn width(&self) -> usize {
        self.cells.iter().rposition(|cell| !cell.text.trim().is_empty()).map_or(0, |last| last + 1)
    }

    pub(super) fn has_titles_of(&self, other: &Self) -> bool {
        let columns = self.cells.len().max(other.cells.len());
        (0..columns).all(|column| is_same_title(self.title(column), other.title(column)))
    }

    /// The row for a message.
    pub(super) fn shown(&self) -> String {
        Vec::from_iter(self.titles()).join(", ")
    }
}

/// A position at the start of a row.
#[derive(Clone, Copy)]
pub(super) struct Cursor {
    pub(super) separator: char,
    pub(super) at: usize,
    line: usize,
}

impl Cursor {
    /// The start of a line, counted from 1.
    pub(super) fn at_line(text: &str, line: usize, separator: char) -> Self {
        let at = lines(text).take(line.saturating_sub(1)).map(str::len).sum();
        Self { separator, at, line }
    }

    pub(super) fn row(&mut self, text: &str) -> Option<Row> {
        let mut rest = text.get(self.at..).filter(|rest| !rest.is_empty())?.trim_start_matches('\u{feff}');
        let mut row = Row { line: self.line, cells: Vec::new(), flaw: None };
        loop {
            let (cell, flaw) = self.cell(&mut rest);
            row.flaw = row.flaw.max(flaw);
            // Only a row of many lines can have more cells. Its last is kept, so that it is refused as too wide.
            row.cells.truncate(LINE_BYTES_MAX);
            row.cells.push(cell);
            let Some(next) = rest.strip_prefix(self.separator) else { break };
            rest = next;
        }
        self.at = text.len() - after_line_end(rest).len();
        self.line += 1;
        Some(row)
    }

    /// Reads a cell, up to the separator or line end after it.
    fn cell(&mut self, rest: &mut &str) -> (Cell, Option<Flaw>) {
        let written = *rest;
        let is_padded = rest.starts_with(' ');
        let ends = [self.separator, '\n', '\r'];
        let length = |text: &str| text.find(ends).unwrap_or(text.len());
        if let Some(opened) = written.trim_start_matches(' ').strip_prefix('"') {
            let closed = closing_quote(opened).map(|at| (&opened[..at], &opened[at + 1..]));
            let (inside, after) = closed.unwrap_or((
                opened.strip_suffix("\r\n").or_else(|| opened.strip_suffix(LINE_ENDS)).unwrap_or(opened),
                "",
            ));
            let (extra, after) = after.split_at(length(after));
            let has_extra = !extra.trim().is_empty();
            let breaks = inside.matches(LINE_ENDS).count() - inside.matches("\r\n").count();
            let is_open = closed.is_none() || has_extra && breaks > 0;
            // After a space, quotes around only a part of the cell are ordinary characters.
            if is_open || !(is_padded && has_extra) {
                *rest = after;
                self.line += breaks;
                let text = inside.replace("\"\"", "\"") + if has_extra { extra } else { "" };
                let open = is_open.then_some(Flaw::OpenQuote { last_line: self.line });
                let flaw = open.or(has_extra.then_some(Flaw::TextAfterQuote));
                return (Cell { text, is_quoted: true, is_padded }, flaw);
            }
        }
        let (text, after) = written.split_at(length(written));
        *rest = after;
        (Cell { text: text.to_owned(), is_quoted: false, is_padded }, None)
    }
}

/// The offset of the first quote that is not doubled.
fn closing_quote(text: &str) -> Option<usize> {
    let mut at = 0;
    loop {
        at += text[at..].find('"')?;
        if !text[at..].starts_with("\"\"") {
            return Some(at);
        }
        at += 2;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn valid_input_is_cut_as_the_csv_crate_cuts_it(
            rows in prop::collection::vec(prop::collection::vec("[aé ,;\t\"\r\n]{0,5}", 2..5), 1..5),
            separator in prop::sample::select(b",;\t".to_vec()),
            end in prop::sample::select(vec![csv::Terminator::CRLF, csv::Terminator::Any(b'\n')]),
            style in prop::sample::select(vec![csv::QuoteStyle::Always, csv::QuoteStyle::Necessary]),
        ) {
            let mut writer = csv::WriterBuilder::new();
            let mut writer = writer.delimiter(separator).terminator(end).quote_style(style).flexible(true).from_writer(Vec::new());
            rows.iter().for_each(|row| writer.write_record(row).unwrap());
            let text = String::from_utf8(writer.into_inner().unwrap()).unwrap();
            let mut reader = csv::ReaderBuilder::new();
            let reader = reader.delimiter(separator).has_headers(false).flexible(true).from_reader(text.as_bytes());
            let expected = Vec::from_iter(reader.into_records().map(|row| Vec::from_iter(row.unwrap().iter().map(str::to_owned))));

            let mut cursor = Cursor::at_line(&text, 1, separator.into());
            let found = Vec::from_iter(std::iter::from_fn(|| cursor.row(&text)));
            prop_assert!(found.iter().all(|row| row.flaw.is_none()));
            let found = found.into_iter().map(|row| Vec::from_iter(row.cells.into_iter().map(|cell| cell.text)));
            prop_assert_eq!(Vec::from_iter(found), expected);
        }
    }
}
