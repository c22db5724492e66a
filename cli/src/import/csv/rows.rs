//! Cuts CSV into rows and cells (RFC 4180), and marks the rows whose quotes are broken.
//!
//! Lines may end in LF or CR. Spaces around a quoted cell are padding. Any row may start with a byte order mark, as
//! in files that were joined.

use super::LINE_BYTES_MAX;
use super::header::is_same_title;

const LINE_ENDS: [char; 2] = ['\n', '\r'];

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
    at: usize,
    line: usize,
}

impl Cursor {
    /// The start of a line, counted from 1.
    pub(super) fn at_line(text: &str, line: usize, separator: char) -> Self {
        let at = text.split_inclusive(LINE_ENDS).take(line.saturating_sub(1)).map(str::len).sum();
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
        self.at = text.len() - rest.strip_prefix(LINE_ENDS).unwrap_or(rest).len();
        self.line += 1;
        Some(row)
    }

    /// Reads a cell, up to the separator or line end after it.
    fn cell(&mut self, rest: &mut &str) -> (Cell, Option<Flaw>) {
        let (written, is_padded) = (*rest, rest.starts_with(' '));
        let ends = [self.separator, '\n', '\r'];
        let length = |text: &str| text.find(ends).unwrap_or(text.len());
        if let Some(opened) = written.trim_start_matches(' ').strip_prefix('"') {
            let closed = closing_quote(opened).map(|at| (&opened[..at], &opened[at + 1..]));
            let (inside, after) = closed.unwrap_or((opened.strip_suffix(LINE_ENDS).unwrap_or(opened), ""));
            let (extra, after) = after.split_at(length(after));
            let (has_extra, breaks) = (!extra.trim().is_empty(), inside.matches(LINE_ENDS).count());
            let is_open = closed.is_none() || has_extra && breaks > 0;
            // After a space, quotes around only a part of the cell are ordinary characters.
            if is_open || !(is_padded && has_extra) {
                (*rest, self.line) = (after, self.line + breaks);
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
