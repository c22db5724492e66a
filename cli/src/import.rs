//! Turns files into named documents for `starling import`.
//!
//! Every format is converted to JSON text, which is measured before a value is built from it. Nothing is changed
//! silently: a record that is ambiguous or cannot be read is reported with its file and line, and does not stop the
//! rest. Sending is left to the command.

mod bundle;
mod csv;
pub(crate) mod diff;
mod directory;
mod env;
mod files;
pub(crate) mod formula;
mod key_value;
mod lenient;
mod lines;
mod names;
mod packed;
mod reader;
pub(crate) mod rules;
mod size;
mod spans;
pub(crate) mod steps;
mod strict;
mod syntax;
mod toml;
mod yaml;

use std::fmt;
use std::path::{Path, PathBuf};

use serde_json::Value;

pub(crate) use bundle::{BundleSource, Hidden};
pub(crate) use directory::Directory;
pub(crate) use files::{EXPORT_MARKER, FileFormat, Sources, exported_files};
pub(crate) use lenient::standard_json;
pub(crate) use lines::Lines;
pub(crate) use packed::Packed;
pub(crate) use reader::{Naming, Reader};
pub(crate) use size::{EXPORT_VALUES_MAX, Size};
pub(crate) use strict::strict_json;
pub(crate) use yaml::YamlWords;

/// Largest file or NDJSON line that is read. It is held in memory whole.
pub(crate) const TEXT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A location in the input, for messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Origin {
    /// The file, or `-` for standard input.
    pub(crate) file: PathBuf,
    /// The starting line, counted from 1, if the format has lines.
    pub(crate) line: Option<usize>,
}

impl Origin {
    fn of(file: &Path) -> Self {
        Self { file: file.to_owned(), line: None }
    }

    fn at(&self, line: usize) -> Self {
        Self { file: self.file.clone(), line: Some(line) }
    }

    fn fault(&self, why: impl ToString) -> Fault {
        Fault { origin: self.clone(), why: why.to_string() }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file.display())?;
        match self.line {
            Some(line) => write!(f, ":{line}"),
            None => Ok(()),
        }
    }
}

/// One document to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// The document's name, prefix included.
    pub(crate) name: String,
    /// Its content.
    pub(crate) body: Value,
    /// The size of the text it was read from.
    pub(crate) size: Size,
    /// Its location in the input.
    pub(crate) origin: Origin,
}

/// A problem at one place in the input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{origin}: {why}")]
pub(crate) struct Fault {
    /// The location.
    pub(crate) origin: Origin,
    /// The reason, and advice if there is any.
    pub(crate) why: String,
}

/// One result of reading.
#[derive(Debug)]
pub(crate) enum Item {
    /// A document to write.
    Record(Record),
    /// A record that is not written, because a later one in its file has the same name and takes its place.
    Superseded(Record),
    /// Input that was read, but perhaps not as its author intended.
    Warning(Fault),
    /// Input that could not be read.
    Refused(Fault),
}

type Items<'a> = Box<dyn Iterator<Item = Item> + 'a>;

/// The JSON text of one record, not yet measured or parsed.
struct Part {
    text: String,
    /// The name, unless it comes from the content.
    name: Option<String>,
    /// The record with its numbers as strings, if `text` may spell them differently from the file.
    spellings: Option<String>,
    origin: Origin,
    warnings: Vec<Fault>,
}

impl Part {
    fn new(text: String, origin: Origin) -> Self {
        Self { text, name: None, spellings: None, origin, warnings: Vec::new() }
    }
}

/// The form that a converted file's numbers take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Numbers {
    Parsed,
    /// Strings that spell them as the file does, for document names.
    AsWritten,
}

type Parts<'a> = Box<dyn Iterator<Item = Result<Part, Fault>> + 'a>;

#[cfg(test)]
mod tests;
