//! The in-memory copy of the values that `starling sync` follows, from which it generates its files.
//!
//! The output is one JSON file for each name under the prefix, one file from a template, or the files of a bundle.
//!
//! A watch starts with an initial state, which has every current value. If that comes from another node than the files
//! do, `Failover` is switching: it holds back each change that could take a file back in time, until a review finds
//! that the node has caught up or a time limit has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use serde_json::Value;
use starling_api::feed::Change;
use starling_api::internal::failover::{Failover, absence};
use starling_api::internal::follow::read_version;
use starling_api::internal::versions::Versions;
use starling_api::{Client, Code};

use super::access::with_execute_bits;
use super::files::{Files, Wanted};
use super::template::Template;
use crate::bundle::{Bundle, Content, has_private_file};
use crate::paths::components;
use crate::terminal::failure::Failure;
use crate::terminal::output::note;

/// Most repaired files that one pass names.
const REPAIRS_NAMED_MAX: usize = 20;

pub(super) enum Layout {
    /// One JSON file for each name.
    Directory,
    /// One file with this name.
    File(String, Box<Template>),
    /// The files of the bundle with this name.
    Bundle(String),
}

pub(super) struct Mirror {
    pub(super) files: Files,
    layout: Layout,
    /// The prefix up to its last `/`, which names lose.
    folder: String,
    /// `None` for a value that was too large for its event.
    values: BTreeMap<String, Option<Value>>,
    /// The names whose files may be out of date.
    dirty: BTreeSet<String>,
    /// The paths of the files that another program has touched.
    touched: BTreeSet<String>,
    /// True until the files of an earlier state have been removed.
    has_leftovers: bool,
    /// The heads of each document and recent deletion. Unlike `values`, they are saved for the next run.
    versions: Versions,
    pub(super) failover: Failover<String>,
    /// The names that are gone unless the initial state sends them again.
    unconfirmed: BTreeSet<String>,
}

impl Mirror {
    pub(super) fn new(prefix: &str, filter: Option<String>, layout: Layout, files: Files) -> Self {
        let folder = prefix.rfind('/').map_or("", |at| &prefix[..=at]).to_owned();
        let versions = files.versions();
        Self {
            failover: Failover::new(versions.node.clone(), filter, note),
            versions,
            files,
            layout,
            folder,
            values: BTreeMap::new(),
            dirty: BTreeSet::new(),
            touched: BTreeSet::new(),
            has_leftovers: true,
            unconfirmed: BTreeSet::new(),
        }
    }

    /// Begins an initial state from a node.
    pub(super) fn begin_state(&mut self, node: Option<String>) {
        self.failover.begin_state(node);
        self.unconfirmed = self.values.keys().chain(self.versions.documents.keys()).cloned().collect();
        self.dirty.extend(self.values.keys().cloned());
        self.has_leftovers = true;
    }

    /// Removes what the initial state lacked, and takes the changes that a failover no longer holds back. Returns true
    /// if there were any of those.
    pub(super) async fn review(&mut self, client: &Client, space: &str) -> bool {
        for name in std::mem::take(&mut self.unconfirmed) {
            // An initial state has no deletions, so the same node's earlier ones still hold.
            if self.failover.is_switching() || self.values.contains_key(&name) || self.versions.is_live(&name)
            {
                self.take(absence(space, format!("{}{name}", self.folder)));
            }
        }
        let released = self.failover.review(client).await;
        let has_any = !released.is_empty();
        released.into_iter().for_each(|(name, change)| _ = self.store(name, change));
        has_any
    }

    /// Returns false while a failover keeps a document whose value only an earlier run knew.
    pub(super) fn is_complete(&self) -> bool {
        self.failover
            .held()
            .all(|name| !self.versions.is_live(name) || matches!(self.values.get(name), Some(Some(_))))
    }

    /// Records a change. Returns false if it changes no value.
    pub(super) fn take(&mut self, change: Change) -> bool {
        if matches!(&self.layout, Layout::Bundle(name) if *name != change.name) {
            return false;
        }
        let Some(name) = change.name.strip_prefix(&self.folder).map(str::to_owned) else { return false };
        self.unconfirmed.remove(&name);
        let shown = self.versions.documents.get(&name).map(|(heads, _)| heads.clone());
        self.failover.admit(&name, shown, change).is_some_and(|change| self.store(name, change))
    }

    fn store(&mut self, name: String, change: Change) -> bool {
        self.versions.record(&name, &change);
        let is_new = if change.deleted {
            self.values.remove(&name).is_some()
        } else {
            let is_new = change.value.is_none() || self.values.get(&name) != Some(&change.value);
            self.values.insert(name.clone(), change.value);
            is_new
        };
        self.dirty.extend(is_new.then_some(name));
        is_new
    }

    /// Makes the next pass compare these files with their values.
    pub(super) fn repair(&mut self, paths: BTreeSet<String>) {
        if !paths.is_empty() {
            self.dirty.extend(self.values.keys().filter(|name| paths.contains(&path_of(name))).cloned());
            self.touched.extend(paths);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.values.len()
    }

    /// Brings the files up to date, if `check` accepts a copy of them at the path that it gets. After a failure, the
    /// next call tries the same files again.
    pub(super) async fn write(
        &mut self,
        client: &Client,
        space: &str,
        check: Option<impl AsyncFnOnce(PathBuf) -> Result<(), Failure>>,
    ) -> Result<(), Failure> {
        if self.files.reopen_if_gone()? {
            self.dirty.extend(self.values.keys().cloned());
            self.has_leftovers = true;
        }
        let fetched = self.fetch_large(client, space).await;
        let (wanted, fetched) = match &self.layout {
            Layout::File(name, template) => {
                fetched?;
                let values =
                    self.values.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_ref()?)));
                (Wanted::from([(name.clone(), Some(template.render(values)?.into()))]), Ok(()))
            }
            Layout::Bundle(name) => (fetched.and_then(|()| self.bundle_files(name))?, Ok(())),
            // A check must see every file.
            Layout::Directory if check.is_some() && fetched.is_err() => return fetched,
            Layout::Directory => (self.wanted(&self.dirty), fetched),
        };
        let mut damaged = std::mem::take(&mut self.touched);
        damaged.retain(|path| {
            wanted.get(path).is_some_and(Option::is_some) && self.files.differs(path, &wanted)
        });
        for path in damaged.iter().take(REPAIRS_NAMED_MAX) {
            note(&format!("sync: repairing {path}, which another program has removed or changed"));
        }
        if let Some(check) = check.filter(|_| self.files.would_change(&wanted)) {
            let (directory, name) = match &self.layout {
                Layout::File(name, _) => (stage(&wanted, Some(self.files.directory()))?, Some(name)),
                Layout::Bundle(_) => (stage(&wanted, None)?, None),
                Layout::Directory => (stage(&self.wanted(self.values.keys()), None)?, None),
            };
            check(name.map_or_else(|| directory.path().to_owned(), |name| directory.path().join(name)))
                .await?;
        }
        self.versions.node = self.failover.source().map(str::to_owned);
        self.files.apply(wanted, &self.versions).and(fetched)?;
        self.dirty = BTreeSet::new();
        self.has_leftovers = false;
        Ok(())
    }

    /// Returns the files to write and remove, unless the bundle is missing or invalid, or something is in its way.
    fn bundle_files(&self, name: &str) -> Result<Wanted, Failure> {
        let value = self.values.values().flatten().next().ok_or_else(|| "it does not exist".to_owned());
        let bundle = value.and_then(Bundle::of_document).map_err(|why| {
            Failure::failed(format!("cannot use the bundle {name}, so no file has changed"))
                .because(why)
                .next("deploy it with `starling apply DIR --bundle NAME`")
        })?;
        let mut wanted = Wanted::from_iter(self.files.made().map(|path| (path.clone(), None)));
        wanted.extend(bundle.0.into_iter().map(|(path, content)| (path, Some(content))));
        self.files.check_obstacles(&wanted)?;
        Ok(wanted)
    }

    /// Returns the contents of the files for these names, by path. `None` removes a file.
    fn wanted<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> Wanted {
        let mut wanted = Wanted::new();
        if self.has_leftovers {
            wanted.extend(self.files.made().map(|path| (path.clone(), None)));
        }
        for name in names {
            let path = path_of(name);
            match self.values.get(name) {
                Some(Some(value)) => {
                    let is_private = has_private_file(value);
                    wanted.insert(path, Some(Content { is_private, ..format!("{value:#}\n").into() }))
                }
                // The file keeps its last value until the new one can be read.
                Some(None) => wanted.remove(&path),
                None => wanted.insert(path, None),
            };
        }
        wanted
    }

    async fn fetch_large(&mut self, client: &Client, space: &str) -> Result<(), Failure> {
        let mut outcome = Ok(());
        for name in &self.dirty {
            let Some(value @ None) = self.values.get_mut(name) else { continue };
            let heads = self.versions.documents.get(name).map(|(heads, _)| heads.clone()).unwrap_or_default();
            match read_version(client, space, &format!("{}{name}", self.folder), &heads).await {
                Ok(document) => *value = Some(document.value),
                Err(error)
                    if error.problem().is_some_and(|problem| problem.code == Code::UnknownDocument) =>
                {
                    self.values.remove(name);
                }
                Err(error) => outcome = Err(Failure::from(error).because(format!("while reading {name}"))),
            }
        }
        outcome
    }
}

fn path_of(name: &str) -> String {
    components(name, "json").join("/")
}

/// Writes files to a temporary directory that only this user can read. It also gets links to the other contents of
/// `beside`, so that relative includes work. Unchecked files in that directory itself could match a server's glob.
fn stage(files: &Wanted, beside: Option<&Path>) -> Result<tempfile::TempDir, Failure> {
    let write = || -> io::Result<_> {
        let directory = tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o700)).tempdir()?;
        for (path, content) in files.iter().filter_map(|(path, content)| Some((path, content.as_ref()?))) {
            let path = directory.path().join(path);
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            let mode = if content.is_private { 0o600 } else { 0o666 };
            let mode = with_execute_bits(mode, content.is_executable);
            fs::File::options()
                .write(true)
                .create_new(true)
                .mode(mode)
                .open(path)?
                .write_all(&content.bytes)?;
        }
        for sibling in
            beside.map(|path| fs::read_dir(std::path::absolute(path)?)).transpose()?.into_iter().flatten()
        {
            let sibling = sibling?;
            let link = directory.path().join(sibling.file_name());
            if !link.exists() {
                std::os::unix::fs::symlink(sibling.path(), link)?;
            }
        }
        Ok(directory)
    };
    write().map_err(|error| {
        Failure::failed("cannot write the files for the check")
            .caused_by(&error)
            .next("set TMPDIR to a directory with free space")
    })
}
