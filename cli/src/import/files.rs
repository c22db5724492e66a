//! Finds the files to import, and determines their formats and document names.
//!
//! A file named on the command line is read or refused. Directories are walked in name order, skipping hidden entries,
//! other formats, and symbolic links other than those of a Kubernetes volume.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use encoding_rs::{Encoding, UTF_8};
use percent_encoding::percent_decode_str;
use starling_api::text;
use starling_crdt::base::limits::DOCUMENT_NAME_BYTES_MAX;
use starling_crdt::document::RULES_DOCUMENT;

use super::{Fault, Lines, Naming, Origin, TEXT_BYTES_MAX};
use crate::paths::components;

/// An empty directory of this name marks the root of an export. It is not a file, so that every file in an export is
/// a document.
pub(crate) const EXPORT_MARKER: &str = ".starling-export";

/// Deepest directory that is walked. No document name has more segments.
const DIRECTORY_DEPTH_MAX: usize = DOCUMENT_NAME_BYTES_MAX / 2;

/// The format of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum FileFormat {
    /// JSON; comments and trailing commas are allowed.
    Json,
    /// One JSON record per line.
    Ndjson,
    /// YAML 1.2 with merge keys.
    Yaml,
    /// TOML.
    Toml,
    /// A table with a header row. Needs --key-field.
    Csv,
    /// The current value of an automerge file.
    Automerge,
    /// The output of `consul kv export`.
    Consul,
    /// The output of `etcdctl get -w json`.
    Etcd,
    /// Manifests, named NAMESPACE/KIND/NAME.
    Kubernetes,
    /// A directory from `starling export --dir`. Usually detected.
    Export,
    /// NAME=VALUE lines, as strings. Never detected, because such files often hold secrets.
    Env,
}

impl FileFormat {
    pub(super) fn of(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "json" => Some(Self::Json),
            "ndjson" | "jsonl" => Some(Self::Ndjson),
            "yaml" | "yml" => Some(Self::Yaml),
            "toml" => Some(Self::Toml),
            "csv" | "tsv" => Some(Self::Csv),
            "automerge" => Some(Self::Automerge),
            _ => None,
        }
    }
}

/// The place where a file was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// On the command line.
    Argument,
    /// In an ordinary directory.
    Directory,
    /// In a directory written by `starling export`.
    Export,
}

/// One file to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Source {
    /// Its path; `-` is standard input.
    pub(super) path: PathBuf,
    pub(super) format: FileFormat,
    pub(super) place: Place,
    /// The document name: the path below the given directory, or the file name, without the extension. Segments are
    /// joined by `/`.
    pub(super) stem: String,
    /// The encoding of a text without a byte order mark.
    encoding: &'static Encoding,
}

impl Source {
    /// `relative` is the part of the path that names the document.
    fn new(path: &Path, relative: &Path, format: FileFormat, place: Place) -> Result<Self, Fault> {
        let name = relative.to_str().ok_or_else(|| Origin::of(path).fault("the file name is not UTF-8"))?;
        // In `.env.production`, the last part is no extension.
        let extension =
            relative.extension().filter(|_| format != FileFormat::Env || !name.starts_with(".env."));
        let stem = &name[..name.len() - extension.map_or(0, |extension| extension.len() + 1)];
        let stem = if place == Place::Export { unescape(stem) } else { stem.to_owned() };
        Ok(Self { path: path.to_owned(), format, place, stem, encoding: UTF_8 })
    }

    /// Returns the length of a regular file, or `None` for a stream.
    fn length(&self) -> Option<u64> {
        let metadata = self.path.metadata().ok()?;
        (metadata.is_file() && !is_standard_input(&self.path)).then_some(metadata.len())
    }

    /// Returns true for a regular file, which can be read twice.
    pub(super) fn is_file(&self) -> bool {
        self.length().is_some()
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.length().is_some_and(|length| length > TEXT_BYTES_MAX as u64)
    }

    pub(super) fn lines(&self) -> Result<Lines, Fault> {
        Ok(Lines::new(self.open()?, self.encoding))
    }

    fn open(&self) -> Result<Box<dyn Read>, Fault> {
        if is_standard_input(&self.path) {
            return Ok(Box::new(io::stdin()));
        }
        Ok(Box::new(File::open(&self.path).map_err(|error| Origin::of(&self.path).fault(error))?))
    }

    pub(super) fn bytes(&self) -> Result<Vec<u8>, Fault> {
        let content = self.open()?;
        let origin = Origin::of(&self.path);
        if !self.is_too_large() {
            // Growing the buffer would take several times the limit.
            let mut bytes =
                Vec::with_capacity(self.length().map_or(TEXT_BYTES_MAX, |length| length as usize) + 1);
            let read = content.take(TEXT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
            if read.map_err(|error| origin.fault(error))? <= TEXT_BYTES_MAX {
                return Ok(bytes);
            }
        }
        let limit = TEXT_BYTES_MAX >> 20;
        let remedy = match self.format {
            FileFormat::Consul | FileFormat::Etcd => "dump and import one prefix at a time",
            _ => "split the file, or convert it to NDJSON",
        };
        Err(origin.fault(format!("too large: more than {limit} MiB; {remedy}")))
    }

    pub(super) fn text(&self) -> Result<String, Fault> {
        let text = text::decode_as(self.bytes()?, self.encoding)
            .map_err(|error| Origin::of(&self.path).at(error.line).fault(error))?;
        // A line end inside a cell is data.
        Ok(if self.format == FileFormat::Csv { text } else { text::with_lf(text) })
    }
}

/// The files under the paths given on the command line.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    /// The files to read, in order.
    pub(crate) found: Vec<Result<Source, Fault>>,
    /// Links, and files of other formats.
    pub(crate) skipped: Vec<PathBuf>,
    /// The format that overrides file extensions.
    format: Option<FileFormat>,
}

impl Sources {
    pub(crate) fn find(paths: &[PathBuf], format: Option<FileFormat>, naming: &Naming) -> Self {
        let mut sources =
            Self { format: format.filter(|format| *format != FileFormat::Export), ..Self::default() };
        for path in paths {
            let in_export = format == Some(FileFormat::Export)
                || path.canonicalize().is_ok_and(|path| path.ancestors().any(is_export));
            if is_standard_input(path) {
                let usual = if *naming == Naming::Split { FileFormat::Json } else { FileFormat::Ndjson };
                let format = sources.format.unwrap_or(usual);
                sources.found.push(Source::new(path, Path::new(""), format, Place::Argument));
            } else if path.is_dir() {
                sources.walk(path, Path::new(""), if in_export { Place::Export } else { Place::Directory });
            } else {
                sources.found.push(sources.format_of_argument(path).and_then(|format| {
                    let is_exported = in_export && matches!(format, FileFormat::Json | FileFormat::Automerge);
                    let place = if is_exported { Place::Export } else { Place::Argument };
                    Source::new(path, path.file_name().unwrap_or_default().as_ref(), format, place)
                }));
            }
        }
        sources.skipped.retain(|skipped| !paths.contains(skipped));
        sources
    }

    pub(crate) fn set_encoding(&mut self, encoding: &'static Encoding) {
        self.found.iter_mut().flatten().for_each(|source| source.encoding = encoding);
    }

    /// Refuses the files of an ordinary directory that have the escapes of an export, because their names are ambiguous.
    /// Git and some archives drop the empty directory that marks an export.
    pub(crate) fn refuse_escaped_names(&mut self) {
        for found in &mut self.found {
            if let Ok(source) = found
                && (source.place, source.format) == (Place::Directory, FileFormat::Json)
                && let Some(name) = exported_name(&source.stem).filter(|name| *name != source.stem)
            {
                *found = Err(Origin::of(&source.path).fault(format!(
                    "the name is ambiguous: for {name:?}, mark the directory as an export with a file \
                     {EXPORT_MARKER}/.gitkeep, or use --format export; --format json reads it as {:?}",
                    source.stem
                )));
            }
        }
    }

    fn format_of_argument(&self, path: &Path) -> Result<FileFormat, Fault> {
        path.metadata().map_err(|error| Origin::of(path).fault(error))?;
        let jsonc =
            path.extension().is_some_and(|extension| extension == "jsonc").then_some(FileFormat::Json);
        let why = "unknown file extension; use --format for JSON, NDJSON, YAML, TOML, CSV, env or automerge, \
                   and save a workbook as CSV";
        self.format.or(FileFormat::of(path)).or(jsonc).ok_or_else(|| Origin::of(path).fault(why))
    }

    /// Returns the format of a file in a directory, or `None` to skip it.
    fn format_of_entry(&self, path: &Path, place: Place) -> Option<FileFormat> {
        use FileFormat::{Automerge, Consul, Csv, Etcd, Json, Kubernetes, Yaml};
        if self.format == Some(FileFormat::Env) {
            return self.format.filter(|_| path.extension().is_some_and(|extension| extension == "env"));
        }
        match (self.format, FileFormat::of(path)?) {
            // A directory may have been exported to in both formats.
            (None, Automerge) if place == Place::Export && !path.with_extension("json").is_file() => {
                Some(Automerge)
            }
            (None, Automerge | Csv) => None,
            (Some(Consul | Etcd | Kubernetes), Json) | (Some(Kubernetes), Yaml) => self.format,
            (wanted, found) => wanted.is_none_or(|wanted| wanted == found).then_some(found),
        }
    }

    fn walk(&mut self, directory: &Path, relative: &Path, place: Place) {
        let origin = Origin::of(directory);
        if relative.components().count() > DIRECTORY_DEPTH_MAX {
            return self
                .found
                .push(Err(origin.fault(format!("too deep: more than {DIRECTORY_DEPTH_MAX} directories"))));
        }
        let mut entries = match fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
            Ok(entries) => entries,
            Err(error) => return self.found.push(Err(origin.fault(error))),
        };
        if self.format == Some(FileFormat::Env) {
            let hidden =
                entries.iter().filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b".env"));
            self.skipped.extend(hidden.map(fs::DirEntry::path));
        }
        // Only the first skipped files are named.
        let rules = entries
            .iter()
            .map(fs::DirEntry::path)
            .filter(|path| path.file_stem().is_some_and(|stem| stem == RULES_DOCUMENT));
        self.skipped.splice(..0, rules);
        entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
        entries.sort_by_cached_key(fs::DirEntry::file_name);
        let place = if is_export(directory) { Place::Export } else { place };
        for entry in entries {
            let path = entry.path();
            let relative = relative.join(entry.file_name());
            let metadata = if is_volume_link(directory, &path) { path.metadata() } else { entry.metadata() };
            match (metadata, self.format_of_entry(&path, place)) {
                (Ok(kind), _) if kind.is_dir() => self.walk(&path, &relative, place),
                (Ok(kind), Some(format)) if kind.is_file() => {
                    self.found.push(Source::new(&path, &relative, format, place));
                }
                (Ok(_), _) => self.skipped.push(path),
                (Err(error), _) => self.found.push(Err(Origin::of(&path).fault(error))),
            }
        }
    }
}

fn is_standard_input(path: &Path) -> bool {
    path == Path::new("-")
}

fn is_export(directory: &Path) -> bool {
    directory.join(EXPORT_MARKER).exists()
}

/// Kubernetes mounts each key of a ConfigMap or Secret as a link through `..data`. Only a link that leads further
/// down is followed, so a walk can neither leave its directory nor loop.
pub(super) fn is_volume_link(directory: &Path, path: &Path) -> bool {
    path.read_link().is_ok_and(|target| target.starts_with("..data"))
        && matches!((directory.canonicalize(), path.canonicalize()),
            (Ok(directory), Ok(target)) if target != directory && target.starts_with(&directory))
}

/// Recovers a document name from an exported path. A `%` at the end of a directory continues a long name.
fn unescape(stem: &str) -> String {
    percent_decode_str(&stem.replace("%/", "")).decode_utf8().map_or_else(|_| stem.to_owned(), Into::into)
}

/// The name of the document that an export writes to this path, if there is one.
fn exported_name(stem: &str) -> Option<String> {
    let name = unescape(stem);
    (components(&name, "json").join("/").strip_suffix(".json") == Some(stem)).then_some(name)
}

/// The files that an earlier export has left in a directory, with the names of their documents. Without the marker, only
/// a file in exactly the export's layout counts.
pub(crate) fn exported_files(directory: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    let is_marked = is_export(directory);
    let has_layout = |source: &Source| {
        let Ok(text) = source.text() else { return source.format == FileFormat::Automerge };
        let value = super::strict_json(&text).ok().filter(serde_json::Value::is_object);
        value.is_some_and(|value| format!("{value:#}\n") == text)
    };
    let sources = Sources::find(&[directory.to_owned()], Some(FileFormat::Export), &Naming::PerFile);
    let files = sources.found.into_iter().flatten();
    files
        .filter(|source| matches!(source.format, FileFormat::Json | FileFormat::Automerge))
        .filter(move |source| is_marked || has_layout(source))
        .map(|source| (source.stem, source.path))
}
