//! Reads rows with the `csv` crate, numbers their lines, and marks the broken quotes that the crate lets pass.
//!
//! Lines may end in LF, CRLF or CR. Blank rows are skipped.

use std::io::Cursor;

use super::LINE_BYTES_MAX;
use super::header::is_same_title;

const LINE_ENDS: [char; 2] = ['\n', '\r'];

/// The offset of each line.
pub(super) fn line_starts(text: &str) -> impl Iterator<Item = usize> {
    let ends = text.match_indices(LINE_ENDS).filter(|(at, _)| !text[*at..].starts_with("\r\n"));
    std::iter::once(0).chain(ends.map(|(at, _)| at + 1))
}

pub(super) struct Cell {
    pub(super) text: String,
    pub(super) is_quoted: bool,
    /// True if a space follows the separator.
    pub(super) is_padded: bool,
}

pub(super) struct Row {
    /// The first and the last line, counted from 1.
    pub(super) line: usize,
    pub(super) last_line: usize,
    pub(super) separator: u8,
    pub(super) cells: Vec<Cell>,
    pub(super) has_line_end: bool,
    /// The error in its quotes.
    pub(super) flaw: Option<String>,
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

    /// Adds a cell, and removes its spelling from `written`. Returns false if its quotes are not as RFC 4180 has them.
    fn push(&mut self, text: &str, written: &mut &str) -> bool {
        let quoted = |text: &str| format!("\"{}\"", text.replace('"', "\"\""));
        let mut cell = Cell {
            text: text.to_owned(),
            is_quoted: written.starts_with('"'),
            is_padded: written.starts_with(' '),
        };
        let rest =
            if cell.is_quoted { written.strip_prefix(&quoted(text)) } else { written.strip_prefix(text) };
        *written = rest.and_then(|rest| rest.get(1..)).unwrap_or_default();
        // The crate takes a quote that follows a space for text.
        let opened = text.trim_matches(' ').strip_prefix('"').filter(|_| cell.is_padded);
        let inside = opened.and_then(|opened| opened.strip_suffix('"')).map(|it| it.replace("\"\"", "\""));
        if let Some(inside) = inside.filter(|inside| quoted(inside) == text.trim_matches(' ')) {
            (cell.text, cell.is_quoted) = (inside, true);
        }
        self.cells.push(cell);
        rest.is_some() && opened.is_none_or(|opened| opened.matches('"').count() % 2 == 1)
    }
}

pub(super) struct Rows<T> {
    reader: csv::Reader<Cursor<T>>,
    record: csv::StringRecord,
    separator: u8,
    /// The offset at which the reader began.
    origin: usize,
    /// The offset at which the last row's last cell ends, and the line of that.
    end: usize,
    line: usize,
}

impl<T: AsRef<str> + AsRef<[u8]>> Rows<T> {
    /// The rows from a line on, counted from 1.
    pub(super) fn from_line(text: T, line: usize, separator: u8) -> Self {
        let whole: &str = text.as_ref();
        let origin = line_starts(whole).nth(line.saturating_sub(1)).unwrap_or(whole.len());
        let mut source = Cursor::new(text);
        source.set_position(origin as u64);
        let reader = csv::ReaderBuilder::new()
            .delimiter(separator)
            .has_headers(false)
            .flexible(true)
            .from_reader(source);
        Self { reader, record: csv::StringRecord::new(), separator, origin, end: origin, line }
    }

    fn row(&mut self) -> Option<Row> {
        // It cannot fail: the text is in memory and valid, and rows may differ in length.
        self.reader.read_record(&mut self.record).ok().filter(|has_row| *has_row)?;
        let text: &str = self.reader.get_ref().get_ref().as_ref();
        let read = text.get(self.end..self.origin + usize::try_from(self.reader.position().byte()).ok()?)?;
        let up_to_end = read.trim_end_matches(LINE_ENDS);
        let written = up_to_end.trim_start_matches(LINE_ENDS);
        let last_line = self.line + line_starts(up_to_end).count() - 1;
        let line = last_line + 1 - line_starts(written).count();
        (self.end, self.line) = (self.end + up_to_end.len(), last_line);

        let has_line_end = read.ends_with(LINE_ENDS);
        let mut row =
            Row { line, last_line, separator: self.separator, cells: Vec::new(), has_line_end, flaw: None };
        let (mut rest, mut is_sound) = (written, true);
        // Only a row of many lines can have more cells.
        for cell in self.record.iter().take(LINE_BYTES_MAX + 1) {
            is_sound &= row.push(cell, &mut rest);
        }
        row.flaw = (!is_sound || !rest.is_empty()).then(|| {
            if last_line > line || written.matches('"').count() % 2 == 1 {
                format!("invalid CSV: a quote is not closed, so the lines up to {last_line} run into this row")
            } else {
                "invalid CSV: a cell has text or spaces outside its quotes; quote the whole cell, and double the quotes inside"
                    .to_owned()
            }
        });
        Some(row)
    }
}

impl<T: AsRef<str> + AsRef<[u8]>> Iterator for Rows<T> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        std::iter::from_fn(|| self.row()).find(|row| row.width() > 0 || row.flaw.is_some())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn valid_rows_have_no_flaw_and_keep_their_cells_and_lines(
            rows in prop::collection::vec(prop::collection::vec("[aé][a ,;\t\"\r\n]{0,5}", 1..5), 1..5),
            separator in prop::sample::select(b",;\t".to_vec()),
            end in prop::sample::select(vec!["\r\n", "\n", "\r", "\n\n"]),
            style in prop::sample::select(vec![csv::QuoteStyle::Always, csv::QuoteStyle::Necessary]),
        ) {
            let (mut text, mut expected) = (String::new(), Vec::new());
            for row in rows {
                let mut writer = csv::WriterBuilder::new().delimiter(separator).quote_style(style).from_writer(Vec::new());
                writer.write_record(&row).unwrap();
                expected.push((line_starts(&text).count(), row, None));
                text += String::from_utf8(writer.into_inner().unwrap()).unwrap().strip_suffix('\n').unwrap();
                text += end;
            }
            let found = Rows::from_line(text, 1, separator)
                .map(|row| (row.line, Vec::from_iter(row.cells.into_iter().map(|cell| cell.text)), row.flaw));
            prop_assert_eq!(Vec::from_iter(found), expected);
        }
    }
}
