//! Command output: tables on a terminal, plain lines in a pipe, or JSON.
//!
//! On a terminal, all text from documents and peers is escaped. Piped tables have one tab-separated line per row and no
//! header. JSON has the HTTP API's form and omits absent values. Failures go to stderr; see `failure`.

mod colour;
mod spaces;

use std::borrow::Cow;
use std::fs::{File, Permissions};
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::time::Duration;

use clap::ValueEnum;
use comfy_table::{Cell, ContentArrangement, Table, presets};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use serde::Serialize;
use starling_api::Heads;

use crate::terminal::escape;
use crate::terminal::failure::Failure;
use crate::terminal::heads::HASH_DIGITS;
use crate::terminal::suggest;
use crate::terminal::wrap::{hanging, width, wrapped};
use spaces::{Sink, Spaces};

pub(crate) use colour::{Colour, Health};
pub(crate) use spaces::{Layout, SpaceLabel};

/// The longest word that is never truncated. It covers the longest message of a change.
const WHOLE_WORD_BYTES_MAX: usize = 400;

/// Digits of a key or hash shown on a terminal.
const ID_DIGITS: usize = 12;

/// The values of `--output`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// Tables on a terminal, plain tab-separated lines without a header in a pipe.
    #[default]
    Table,
    /// One JSON value, or one per line for streams.
    Json,
}

/// Default width if the terminal reports none.
const COLUMNS: usize = 80;

/// Minimum width used for layout.
const COLUMNS_MIN: usize = 20;

/// Refresh interval of the activity indicator.
const ACTIVITY_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// True when `NO_COLOR` (no-color.org) asks for plain text.
fn colour_refused() -> bool {
    std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
}

/// The width of a terminal.
fn columns_of(stream: impl AsFd) -> usize {
    let columns = rustix::termios::tcgetwinsize(stream).map(|size| usize::from(size.ws_col));
    columns.ok().filter(|columns| *columns > 0).unwrap_or(COLUMNS)
}

/// The layout of messages on standard error.
#[derive(Clone, Copy)]
pub(crate) struct Stderr {
    pub(crate) colour: bool,
    pub(crate) columns: usize,
}

impl Stderr {
    /// A message in a pipe or a log is one line.
    pub(crate) const PIPE: Self = Self { colour: false, columns: usize::MAX };

    pub(crate) fn detect() -> Self {
        match io::stderr().is_terminal() {
            true => Self { colour: !colour_refused(), columns: columns_of(io::stderr()).max(COLUMNS_MIN) },
            false => Self::PIPE,
        }
    }
}

/// The standard output of one command.
pub(crate) struct Output {
    format: Format,
    terminal: bool,
    colour: bool,
    out: Sink,
    spaces: Spaces,
    /// The widest name that `fields` has printed, so that later calls line up.
    label_width: usize,
}

impl Output {
    /// The process's standard output in this format.
    pub(crate) fn new(format: Format) -> Self {
        let terminal = io::stdout().is_terminal();
        Self {
            format,
            terminal,
            colour: terminal && !colour_refused(),
            out: Sink::new(),
            spaces: Spaces::default(),
            label_width: 0,
        }
    }

    /// True when JSON was asked for.
    pub(crate) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// True when standard output is a terminal.
    pub(crate) fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Chooses between the wording for a terminal and the piped wording, which scripts rely on.
    pub(crate) fn wording<'a>(&self, terminal: &'a str, piped: &'a str) -> &'a str {
        if self.is_terminal() { terminal } else { piped }
    }

    /// True when colour is enabled.
    pub(crate) fn is_coloured(&self) -> bool {
        self.colour
    }

    /// Abbreviates a key or hash on a terminal; commands accept unique prefixes. Returns it whole in a pipe.
    pub(crate) fn id(&self, id: &str) -> String {
        let digits = if self.terminal { ID_DIGITS } else { id.len() };
        id.chars().take(digits).collect()
    }

    /// Abbreviates the keys and hashes in a sentence on a terminal.
    pub(crate) fn ids_in(&self, text: &str) -> String {
        let abbreviate =
            |part: &str| match part.split_at(part.trim_end_matches(|c: char| !c.is_ascii_hexdigit()).len()) {
                (digits, rest) if digits.len() == HASH_DIGITS => self.id(digits) + rest,
                _ => part.to_owned(),
            };
        text.split_inclusive(|c: char| !c.is_ascii_hexdigit()).map(abbreviate).collect()
    }

    /// A size: with a unit on a terminal, and in bytes in a pipe.
    pub(crate) fn size(&self, count: u64) -> String {
        if self.terminal { crate::terminal::format::bytes(count as f64) } else { format!("{count} bytes") }
    }

    /// Abbreviates each of the heads on a terminal.
    pub(crate) fn heads(&self, heads: &Heads) -> String {
        Vec::from_iter(heads.hashes().iter().map(|head| self.id(head))).join(",")
    }

    /// One JSON value: pretty on a terminal, one line in a pipe.
    pub(crate) fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        let text =
            if self.terminal { serde_json::to_string_pretty(value) } else { serde_json::to_string(value) }?;
        self.json_text(&text)
    }

    /// One JSON value of a stream: always one line, flushed at once.
    pub(crate) fn json_line(&mut self, value: &impl Serialize) -> io::Result<()> {
        let text = serde_json::to_string(value)?;
        self.json_text(&text)?;
        self.flush()
    }

    /// Prints serialised JSON and a line break.
    pub(crate) fn json_text(&mut self, text: &str) -> io::Result<()> {
        if self.terminal {
            writeln!(self.out, "{}", escape::json(text))
        } else {
            writeln!(self.out, "{text}")
        }
    }

    /// Prints a fragment of JSON, so that large output can be streamed.
    pub(crate) fn raw(&mut self, json: &str) -> io::Result<()> {
        let json = if self.terminal { escape::json(json) } else { json.into() };
        write!(self.out, "{json}")
    }

    /// Returns the single-line escaping function for this output.
    fn one_line(&self) -> fn(&str) -> Cow<'_, str> {
        if self.terminal { escape::one_line } else { escape::controls }
    }

    /// Prints one line. It is always escaped, because it may contain untrusted names.
    pub(crate) fn line(&mut self, text: &str) -> io::Result<()> {
        let text = self.one_line()(text);
        writeln!(self.out, "{text}")
    }

    /// Prints one line from coloured pieces. On a terminal it is truncated to the width.
    pub(crate) fn pieces(&mut self, pieces: &[(Option<Colour>, &str)]) -> io::Result<()> {
        self.pieces_within(pieces, if self.terminal { self.columns() } else { usize::MAX })
    }

    /// Like `pieces`, for a line whose end must not be lost.
    pub(crate) fn whole_line(&mut self, pieces: &[(Option<Colour>, &str)]) -> io::Result<()> {
        self.pieces_within(pieces, usize::MAX)
    }

    fn pieces_within(&mut self, pieces: &[(Option<Colour>, &str)], mut left: usize) -> io::Result<()> {
        for (colour, text) in pieces {
            let text = self.one_line()(text);
            let length = text.chars().count();
            let shown: String = if length <= left {
                text.into_owned()
            } else {
                text.chars().take(left.saturating_sub(1)).chain((left > 0).then_some('…')).collect()
            };
            left = left.saturating_sub(length);
            match colour.filter(|_| self.colour && !shown.is_empty()) {
                Some(colour) => write!(self.out, "{}{shown}\u{1b}[0m", colour.code())?,
                None => write!(self.out, "{shown}")?,
            }
        }
        writeln!(self.out)
    }

    /// Prints a label and text without truncation: wrapped with a hanging indent on a terminal, one line in a pipe.
    pub(crate) fn prose(
        &mut self,
        head: (Option<Colour>, &str),
        text: (Option<Colour>, &str),
    ) -> io::Result<()> {
        if !self.terminal {
            return self.line(&format!("{}{}", head.1, text.1));
        }
        self.hanging(head, (text.0, &suggest::message(text.1)))
    }

    /// Wraps text after a label, and changes nothing in it.
    fn hanging(&mut self, head: (Option<Colour>, &str), text: (Option<Colour>, &str)) -> io::Result<()> {
        let indent = width(head.1);
        let below = " ".repeat(indent);
        for (number, line) in wrapped(text.1, self.columns().saturating_sub(indent)).iter().enumerate() {
            let head = if number == 0 { head } else { (None, below.as_str()) };
            self.whole_line(&[head, (text.0, line)])?;
        }
        Ok(())
    }

    /// Prints wrapped text, with the same prefix on each line. A word that is longer than a line, such as a link, stays
    /// whole unless it would flood the screen.
    pub(crate) fn indented(
        &mut self,
        prefix: &str,
        (colour, text): (Option<Colour>, &str),
    ) -> io::Result<()> {
        let lines = wrapped(text, self.columns().saturating_sub(width(prefix)));
        lines.iter().try_for_each(|line| {
            let pieces = [(None, prefix), (colour, line.as_str())];
            if line.len() > WHOLE_WORD_BYTES_MAX { self.pieces(&pieces) } else { self.whole_line(&pieces) }
        })
    }

    /// Prints a sentence: wrapped on a terminal, one line in a pipe.
    pub(crate) fn sentence(&mut self, text: &str) -> io::Result<()> {
        self.prose((None, ""), (None, text))
    }

    /// Says on stderr that a command did nothing, unless its result says so on a terminal.
    pub(crate) fn nothing_done(&self, text: &str) {
        if self.is_json() || !self.terminal {
            self.summary(text);
        }
    }

    /// Prints a command that the user may paste, on one line.
    pub(crate) fn next(&mut self, label: &str, command: &str) -> io::Result<()> {
        self.whole_line(&[(Some(Colour::Dim), label), (None, command)])
    }

    /// Columns of the terminal.
    pub(crate) fn columns(&self) -> usize {
        columns_of(io::stdout()).saturating_sub(self.out.indent()).max(COLUMNS_MIN)
    }

    /// Text of any number of lines: escaped on a terminal, untouched in a pipe.
    pub(crate) fn text(&mut self, text: &str) -> io::Result<()> {
        if self.terminal {
            writeln!(self.out, "{}", escape::lines(text))
        } else {
            writeln!(self.out, "{text}")
        }
    }

    /// Prints rows as a table on a terminal, or as tab-separated lines in a pipe or if `header` is empty.
    pub(crate) fn rows(
        &mut self,
        header: &[&str],
        rows: impl IntoIterator<Item = Vec<String>>,
    ) -> io::Result<()> {
        self.rows_sparing(header, rows, &[])
    }

    /// Like `rows`, but drops the columns in `spare`, in order, until the table fits the terminal, and names them. If
    /// it still does not fit, each row becomes a block of lines.
    pub(crate) fn rows_sparing(
        &mut self,
        header: &[&str],
        rows: impl IntoIterator<Item = Vec<String>>,
        spare: &[&str],
    ) -> io::Result<()> {
        let one_line = self.one_line();
        let is_table = self.terminal && !header.is_empty();
        let rows = Vec::from_iter(rows);
        let Some(rows) = (if is_table { self.spaces.defer(header, rows, spare) } else { Some(rows) }) else {
            return Ok(());
        };
        let rows = rows.into_iter().map(|row| row.iter().map(|cell| one_line(cell).into()).collect());
        if !is_table {
            for row in rows {
                let row: Vec<String> = row;
                writeln!(self.out, "{}", row.join("\t"))?;
            }
            return Ok(());
        }
        let rows: Vec<Vec<String>> = rows.collect();
        for left_out in 0..=spare.len() {
            let without = &spare[..left_out];
            let lines = Self::table(header, &rows, without);
            if lines.iter().all(|line| line.chars().count() <= self.columns()) {
                let (head, body) = lines.split_at(lines.len().min(1));
                for line in head {
                    let (bold, plain) = if self.colour { ("\u{1b}[1m", "\u{1b}[0m") } else { ("", "") };
                    writeln!(self.out, "{bold}{line}{plain}")?;
                }
                body.iter().try_for_each(|line| self.table_row(line))?;
                return self.left_out(without);
            }
        }
        rows.iter().try_for_each(|row| self.block(header, row))
    }

    /// Colours the mark that a row may start with.
    fn table_row(&mut self, line: &str) -> io::Result<()> {
        match Health::ALL.into_iter().find_map(|health| Some((health, line.strip_prefix(health.mark())?))) {
            Some((health, rest)) => self.whole_line(&[(Some(health.colour()), health.mark()), (None, rest)]),
            None => writeln!(self.out, "{line}"),
        }
    }

    fn left_out(&mut self, names: &[&str]) -> io::Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        let description = format!("hidden to fit the terminal: {} (see --output json)", names.join(", "));
        self.prose((None, ""), (Some(Colour::Dim), &description))
    }

    /// The lines of a table.
    fn table(header: &[&str], rows: &[Vec<String>], without: &[&str]) -> Vec<String> {
        let shown: Vec<usize> =
            (0..header.len()).filter(|column| !without.contains(&header[*column])).collect();
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        table.set_header(shown.iter().map(|column| Cell::new(header[*column].to_uppercase())));
        for row in rows {
            table.add_row(shown.iter().filter_map(|column| row.get(*column)));
        }
        table.column_iter_mut().for_each(|column| _ = column.set_padding((0, 2)));
        table.lines().map(|line| line.trim_end().to_owned()).collect()
    }

    /// Prints a row as a block: the first cell, then one line per non-empty cell.
    fn block(&mut self, header: &[&str], row: &[String]) -> io::Result<()> {
        let width = header.iter().map(|name| name.chars().count()).max().unwrap_or(0);
        for (number, (name, cell)) in header.iter().zip(row).enumerate() {
            match number {
                0 => writeln!(self.out, "{cell}")?,
                _ if cell.is_empty() => {}
                _ => self.hanging((None, &format!("  {name:width$}  ")), (None, cell))?,
            }
        }
        Ok(())
    }

    /// Prints one name and value per line, skipping absent values.
    pub(crate) fn fields<'a>(
        &mut self,
        fields: impl IntoIterator<Item = (&'a str, Option<String>)>,
    ) -> io::Result<()> {
        let fields: Vec<_> = fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        self.label_width = fields.iter().map(|(name, _)| name.len()).fold(self.label_width, usize::max);
        let width = self.label_width;
        for (name, value) in fields {
            if self.terminal {
                self.prose((None, &format!("{name:width$}  ")), (None, &value))?;
            } else {
                writeln!(self.out, "{name}\t{}", escape::controls(&value))?;
            }
        }
        Ok(())
    }

    /// Flushes standard output.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Defers output errors, so that work continues after the reader closes the pipe, as with `| head`.
#[derive(Debug, Default)]
pub(crate) struct Printed {
    failed: Option<io::Error>,
}

impl Printed {
    /// Prints unless an earlier call failed.
    pub(crate) fn print(&mut self, print: impl FnOnce() -> io::Result<()>) {
        if self.failed.is_none() {
            self.failed = print().err();
        }
    }

    /// Returns the first output error, if any. Call it when the work is done.
    pub(crate) fn end(self) -> io::Result<()> {
        self.failed.map_or(Ok(()), Err)
    }
}

/// Prints a message on stderr. Its commands get the selected space.
pub(crate) fn note(text: &str) {
    let label = ["next: ", "note: ", "warning: "]
        .into_iter()
        .find(|label| text.starts_with(label))
        .unwrap_or_default();
    labelled_note(label, &text[label.len()..]);
}

/// Like `note`, with the text indented after a label.
pub(crate) fn labelled_note(label: &str, text: &str) {
    let text = hanging(label, &suggest::message(text), Stderr::detect().columns);
    // There is nowhere to report a closed stderr.
    let _ = writeln!(io::stderr(), "{text}");
}

/// If standard output is redirected to a file, lets only its owner use that file.
pub(crate) fn make_stdout_private() -> Result<(), Failure> {
    let restrict = || {
        let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let found = file.metadata()?;
        if found.is_file() && found.mode() & 0o077 != 0 {
            file.set_permissions(Permissions::from_mode(found.mode() & 0o700))?;
        }
        Ok(())
    };
    restrict().map_err(|error: io::Error| {
        Failure::failed("cannot make the output file private")
            .caused_by(&error)
            .next("redirect the output to a file of your own, or through a pipe")
    })
}

/// Prints a message on stderr if that is a terminal.
pub(crate) fn hint(text: &str) {
    if io::stderr().is_terminal() {
        note(text);
    }
}

/// Shows a label and the elapsed time on stderr until dropped, for work without measurable progress. Hidden unless
/// stderr is a terminal.
pub(crate) fn activity_indicator(label: &'static str) -> ProgressBar {
    let bar = progress(None, label).with_finish(ProgressFinish::AndClear);
    if let Ok(style) = ProgressStyle::with_template("{msg} {elapsed}") {
        bar.set_style(style);
    }
    bar.enable_steady_tick(ACTIVITY_REFRESH_INTERVAL);
    bar
}

/// Progress of long work on stderr: invisible unless stderr is a terminal.
pub(crate) fn progress(total: Option<u64>, label: &'static str) -> ProgressBar {
    let target = if io::stderr().is_terminal() {
        ProgressDrawTarget::stderr_with_hz(8)
    } else {
        ProgressDrawTarget::hidden()
    };
    let bar = ProgressBar::with_draw_target(total, target);
    let template = match total {
        Some(_) => "{msg} [{bar:30}] {human_pos}/{human_len} {eta}",
        None => "{msg} {human_pos} {elapsed}",
    };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar.with_message(label)
}
