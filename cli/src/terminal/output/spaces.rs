//! Combines the output of a command that runs in several spaces.
//!
//! Each line gains the space as its first column. Tables on a terminal are merged into one. In JSON, each item gains
//! `space` and `space_name`.

use std::io::{self, BufWriter, Stdout, Write};

use serde_json::Value;
use starling_api::internal::json::Plain;

use super::Output;

/// A space as it is shown.
#[derive(Clone, Debug)]
pub(crate) struct SpaceLabel {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The name, made unique.
    pub(crate) text: String,
}

/// The form of a command's JSON output.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// One value. Those of all spaces, or their `items`, become the `items` of one.
    List,
    /// One value on each line.
    Lines,
}

/// Standard output, which can prefix each line or hold everything back.
pub(super) struct Sink {
    stdout: BufWriter<Stdout>,
    prefix: String,
    /// True in the middle of a line, whose prefix is already written.
    is_in_line: bool,
    /// The JSON output of the current space, which `leave_space` labels and prints.
    held: Option<Vec<u8>>,
}

impl Sink {
    pub(super) fn new() -> Self {
        Self { stdout: BufWriter::new(io::stdout()), prefix: String::new(), is_in_line: false, held: None }
    }

    /// Columns that the prefix takes.
    pub(super) fn indent(&self) -> usize {
        self.prefix.chars().count()
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(held) = &mut self.held {
            return held.write(bytes);
        }
        if self.prefix.is_empty() {
            return self.stdout.write(bytes);
        }
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            if !std::mem::replace(&mut self.is_in_line, !part.ends_with(b"\n")) {
                self.stdout.write_all(self.prefix.as_bytes())?;
            }
            self.stdout.write_all(part)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }
}

/// The state of output for several spaces.
#[derive(Default)]
pub(super) struct Spaces {
    current: Option<(SpaceLabel, Layout)>,
    items: usize,
    header: Vec<String>,
    /// The columns that may be dropped if the table is too wide for the terminal.
    spare: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Spaces {
    /// Keeps a table for the end. Returns it if the command runs in one space.
    pub(super) fn defer(
        &mut self,
        header: &[&str],
        rows: Vec<Vec<String>>,
        spare: &[&str],
    ) -> Option<Vec<Vec<String>>> {
        let Some((space, _)) = &self.current else { return Some(rows) };
        self.header = ["space"].iter().chain(header).map(ToString::to_string).collect();
        self.spare = spare.iter().map(ToString::to_string).collect();
        self.rows.extend(rows.into_iter().map(|row| [vec![space.text.clone()], row].concat()));
        None
    }
}

impl Output {
    /// Attributes the output that follows to a space.
    pub(crate) fn enter_space(&mut self, space: &SpaceLabel, layout: Layout) {
        if self.is_json() {
            self.out.held = Some(Vec::new());
        } else {
            self.out.prefix = format!("{}{}", self.one_line()(&space.text), self.wording("  ", "\t"));
        }
        self.spaces.current = Some((space.clone(), layout));
    }

    /// Prints a command's summary on stderr, after the name of its space if it runs in several.
    pub(crate) fn summary(&self, text: &str) {
        match &self.spaces.current {
            Some((space, _)) => super::note(&format!("{}: {text}", space.text)),
            None => super::note(text),
        }
    }

    /// Prints the rest of this space's lines without its name in front.
    pub(crate) fn stop_naming_the_space(&mut self) {
        self.out.prefix.clear();
    }

    pub(crate) fn leave_space(&mut self) -> io::Result<()> {
        self.out.prefix.clear();
        let Some(((space, layout), held)) = self.spaces.current.take().zip(self.out.held.take()) else {
            return Ok(());
        };
        // The output of a command that failed may end in the middle of a value.
        for Plain(mut value) in
            serde_json::Deserializer::from_slice(&held).into_iter::<Plain>().map_while(Result::ok)
        {
            let items = value.get_mut("items").and_then(Value::as_array_mut).map(std::mem::take);
            for mut item in items.unwrap_or_else(|| vec![value]) {
                if let Some(fields) = item.as_object_mut() {
                    fields.insert("space".to_owned(), space.id.as_str().into());
                    fields.insert("space_name".to_owned(), space.name.as_str().into());
                }
                if layout == Layout::Lines {
                    self.json_line(&item)?;
                } else {
                    self.raw(if self.spaces.items == 0 { "{\"items\":[" } else { "," })?;
                    self.raw(&item.to_string())?;
                    self.spaces.items += 1;
                }
            }
        }
        Ok(())
    }

    /// Prints what remains after the last space.
    pub(crate) fn end_spaces(&mut self, layout: Layout) -> io::Result<()> {
        let Spaces { items, header, spare, rows, .. } = std::mem::take(&mut self.spaces);
        if self.is_json() && layout == Layout::List {
            self.raw(if items == 0 { "{\"items\":[]}\n" } else { "]}\n" })?;
        } else if !header.is_empty() {
            let [header, spare] =
                [&header, &spare].map(|names| Vec::from_iter(names.iter().map(String::as_str)));
            self.rows_sparing(&header, rows, &spare)?;
        }
        self.flush()
    }
}
