//! The values under a prefix, and the files that they should be.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use starling_api::feed::Change;
use starling_api::{Client, Code};

use super::files::{Files, Wanted};
use super::template::Template;
use crate::commands::export::files::components;
use crate::failure::Failure;

pub(super) enum Layout {
    /// One JSON file for each name.
    Directory,
    /// One file with this name.
    File(String, Box<Template>),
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
    /// True until the files of an earlier state have been removed.
    has_leftovers: bool,
}

impl Mirror {
    pub(super) fn new(prefix: &str, layout: Layout, files: Files) -> Self {
        let folder = prefix.rfind('/').map_or("", |at| &prefix[..=at]).to_owned();
        Self { files, layout, folder, values: BTreeMap::new(), dirty: BTreeSet::new(), has_leftovers: true }
    }

    /// Forgets the values, before a new initial state.
    pub(super) fn reset(&mut self) {
        (self.values, self.dirty, self.has_leftovers) = (BTreeMap::new(), BTreeSet::new(), true);
    }

    /// Records a change. Returns false if it changes no value.
    pub(super) fn take(&mut self, change: Change) -> bool {
        let Some(name) = change.name.strip_prefix(&self.folder).map(str::to_owned) else { return false };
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

    /// Brings the files up to date. After a failure, the next call tries the same files again.
    pub(super) async fn write(&mut self, client: &Client, space: &str) -> Result<(), Failure> {
        if self.files.reopen_if_gone()? {
            self.dirty.extend(self.values.keys().cloned());
            self.has_leftovers = true;
        }
        let fetched = self.fetch_large(client, space).await;
        match &self.layout {
            Layout::File(name, template) => {
                fetched?;
                let values =
                    self.values.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_ref()?)));
                self.files.apply(Wanted::from([(name.clone(), Some(template.render(values)?))]))?;
            }
            Layout::Directory => self.files.apply(self.wanted()).and(fetched)?,
        }
        (self.dirty, self.has_leftovers) = (BTreeSet::new(), false);
        Ok(())
    }

    fn wanted(&self) -> Wanted {
        let mut wanted = Wanted::new();
        if self.has_leftovers {
            wanted.extend(self.files.made().map(|path| (path.clone(), None)));
        }
        for name in &self.dirty {
            let path = components(name, "json").join("/");
            match self.values.get(name) {
                Some(Some(value)) => wanted.insert(path, Some(format!("{value:#}\n"))),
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
            match client.document(space, &format!("{}{name}", self.folder)).await {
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
