//! Reads a whole directory for `starling apply`.
//!
//! An absent file can mean a deletion there, so this refuses the links and empty files that an import skips.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;
use starling_api::document::BatchLine;

use super::{
    Fault, FileFormat, Item, Naming, Origin, Packed, Reader, Record, Size, Sources, YamlWords, rules,
};
use crate::bundle::directories;

const EMPTY: &str = "the file is empty; remove it, or use a JSON file with {} for an empty document";

/// The readers advise flags of `import`, which `apply` lacks.
fn without_import_flags(mut fault: Fault) -> Fault {
    let flag = ["--key-field", "--format", "--encoding", "--split", "--keep-last"]
        .iter()
        .filter_map(|flag| fault.why.find(flag))
        .min();
    if let Some(before) = flag.map(|at| &fault.why[..at]) {
        let clause = before.rfind(", or ").or_else(|| before.rfind([';', ':'])).unwrap_or(before.len());
        fault.why = format!(
            "{}; --bundle deploys files as they are, and `starling import` can convert more of them",
            &before[..clause]
        );
    }
    fault
}

#[derive(Default)]
pub(crate) struct Directory {
    pub(crate) documents: BTreeMap<String, Packed>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) warnings: Vec<Fault>,
    /// Files of other formats.
    pub(crate) skipped: Vec<PathBuf>,
    root: PathBuf,
    prefix: String,
    read: BTreeSet<PathBuf>,
}

impl Directory {
    pub(crate) fn read(root: &Path, prefix: &str, yaml_words: Option<YamlWords>) -> Self {
        let mut directory = Self { root: root.to_owned(), prefix: prefix.to_owned(), ..Self::default() };
        let mut sources = Sources::find(&[root.to_owned()], None, &Naming::PerFile);
        sources.refuse_escaped_names();
        let reader = Reader { prefix: prefix.to_owned(), yaml_words, ..Reader::default() };
        for item in reader.read(&sources.found) {
            match item {
                Item::Record(record) | Item::Superseded(record) => directory.add(record),
                Item::Warning(warning) => directory.warnings.push(without_import_flags(warning)),
                Item::Refused(fault) => {
                    directory.read.insert(fault.origin.file.clone());
                    directory.faults.push(without_import_flags(fault));
                }
            }
        }
        let empty = sources.found.iter().flatten().filter(|source| !directory.read.contains(&source.path));
        directory.faults.extend(empty.map(|source| Origin::of(&source.path).fault(EMPTY)));
        for path in sources.skipped {
            if path.is_symlink() {
                directory
                    .faults
                    .push(Origin::of(&path).fault("a symbolic link is not followed; replace it with a copy"));
            } else {
                directory.skipped.push(path);
            }
        }
        directory
    }

    /// A directory that is stored as one document.
    pub(crate) fn single(root: &Path, name: &str, value: &Value) -> Result<Self, String> {
        rules::check(
            &BatchLine::Put { doc: name.to_owned(), value: serde_json::json!({}), base: None },
            Size::measure("{}", usize::MAX)?,
        )?;
        Ok(Self {
            documents: [(name.to_owned(), Packed::of(value))].into(),
            root: root.to_owned(),
            ..Self::default()
        })
    }

    fn add(&mut self, Record { name, body, size, origin }: Record) {
        self.documents.insert(name.clone(), Packed::of(&body));
        let checked = if !size.fits_one_write() {
            Err("too large for one write; split the file, or use `starling import`".to_owned())
        } else if FileFormat::of(&origin.file) == Some(FileFormat::Toml) && body == serde_json::json!({}) {
            Err(EMPTY.to_owned())
        } else {
            rules::check(&BatchLine::Put { doc: name, value: body, base: None }, size)
        };
        self.faults.extend(checked.err().map(|why| origin.fault(why)));

        self.read.insert(origin.file);
    }

    /// If this document's file repeats the prefix in its path: the name that it gets, and the directory to apply instead.
    pub(crate) fn nested_root_of(&self, name: &str) -> Option<(String, PathBuf)> {
        let moved = format!("{}{name}", self.prefix);
        self.documents.contains_key(&moved).then(|| (moved, self.root.join(self.prefix.trim_matches('/'))))
    }

    /// The first directory without files that leads to one of these documents, or to one of these files of a bundle.
    pub(crate) fn first_empty<'a>(
        &self,
        names: impl Iterator<Item = &'a String>,
    ) -> Option<(&'a String, PathBuf)> {
        let mut checked = BTreeSet::new();
        names.into_iter().find_map(|name| {
            let folders =
                directories(name.strip_prefix(&self.prefix)?).filter(|folder| checked.insert(*folder));
            Some((name, folders.map(|folder| self.root.join(folder)).find(|path| is_empty(path))?))
        })
    }

    /// The first of these documents whose file was not read, because it is hidden or has an unknown extension.
    pub(crate) fn first_unread<'a>(
        &self,
        mut names: impl Iterator<Item = &'a String>,
    ) -> Option<(&'a String, PathBuf)> {
        let mut folders = BTreeMap::new();
        names.find_map(|name| {
            let relative = name.strip_prefix(&self.prefix)?;
            let (folder, stem) = relative.rsplit_once('/').unwrap_or(("", relative));
            Some((name, folders.entry(folder).or_insert_with(|| self.unread_files(folder)).remove(stem)?))
        })
    }

    /// The unread files of a folder, by their names and by each part that precedes a dot.
    fn unread_files(&self, folder: &str) -> BTreeMap<String, PathBuf> {
        let mut files = BTreeMap::new();
        for entry in self.root.join(folder.trim_start_matches('/')).read_dir().into_iter().flatten().flatten()
        {
            let path = entry.path();
            if !self.read.contains(&path) && !path.is_dir() {
                let name = format!("{}.", entry.file_name().display());
                files.extend(name.match_indices('.').map(|(end, _)| (name[..end].to_owned(), path.clone())));
            }
        }
        files
    }
}

/// Returns true for a directory that has no files, as a mount point or an unfetched submodule. Hidden ones do not count.
fn is_empty(path: &Path) -> bool {
    let holds_nothing = |entry: std::fs::DirEntry| {
        let name = entry.file_name();
        name.as_encoded_bytes().starts_with(b".")
            || name == "lost+found"
            || entry.file_type().is_ok_and(|kind| kind.is_dir()) && is_empty(&entry.path())
    };
    path.read_dir().is_ok_and(|entries| entries.flatten().all(holds_nothing))
}
