//! Wraps the simulator's lines to a terminal's width.

use std::io::{self, Write};

/// Text that starts further right is not a label's.
const INDENT_MAX: usize = 24;

/// A writer that wraps each line below its label. A last line needs its line break.
pub(super) struct Folded<W> {
    to: W,
    columns: usize,
    line: Vec<u8>,
}

impl<W: Write> Folded<W> {
    pub(super) fn new(to: W, columns: usize) -> Self {
        Self { to, columns, line: Vec::new() }
    }
}

impl<W: Write> Write for Folded<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend(part);
            if let Some(line) = self.line.strip_suffix(b"\n") {
                writeln!(self.to, "{}", fold(&String::from_utf8_lossy(line), self.columns))?;
                self.line.clear();
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// A line with a command stays whole, so that it can be pasted.
fn fold(line: &str, columns: usize) -> String {
    if width(line) <= columns || line.contains("starling sim ") {
        return line.to_owned();
    }
    let starts = line.match_indices("  ").map(|(offset, _)| line.len() - line[offset..].trim_start().len());
    let start = starts.take_while(|start| width(&line[..*start]) <= INDENT_MAX).last().unwrap_or_default();
    let mut folded = line[..start].to_owned();
    let indent = width(&line[..start]);
    let mut used = indent;
    for word in line[start..].split_inclusive(' ') {
        if used > indent && used + width(word.trim_end()) > columns {
            folded = format!("{}\n{:indent$}", folded.trim_end(), "");
            used = indent;
        }
        folded += word;
        used += width(word);
    }
    folded
}

/// The number of characters, without the codes that set colours.
fn width(text: &str) -> usize {
    let mut parts = text.split('\u{1b}');
    let first = parts.next();
    let rest = parts.map(|part| part.split_once('m').map_or(part, |(_, text)| text));
    first.into_iter().chain(rest).map(|part| part.chars().count()).sum()
}

#[cfg(test)]
mod tests {
    use super::fold;

    #[test]
    fn text_continues_below_its_label_and_a_command_stays_whole() {
        assert_eq!(fold("  fault   one two three", 17), "  fault   one two\n          three");
        assert_eq!(fold("\u{1b}[32mHELD\u{1b}[0m  one two", 13), "\u{1b}[32mHELD\u{1b}[0m  one two");
        assert_eq!(fold("again  starling sim run a", 10), "again  starling sim run a");
    }
}
