//! The plan of `starling apply`: computes and prints the writes that make a node's documents equal to a
//! directory.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use starling_api::client::WriteOptions;
use starling_api::document::Operation;
use starling_api::member::DocumentVersion;
use starling_api::past::ConflictsQuery;
use starling_api::undo::{DocumentDiff, Effect};
use starling_api::{Client, ClientError, ExitCode as Exit};

use super::send::Line;
use crate::bundle::{Bundle, FileDiff, POINTER};
use crate::import::{Directory, Packed, diff};
use crate::remote::first_sync::or_stale;
use crate::terminal::bundle_diff;
use crate::terminal::differences::print_diff;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, note};
use crate::writing::catch_up::{CatchUp, Documents};
use crate::writing::unit::Unit;

/// Most times that a document's conflicts are listed. A long list is cut, and one conflict can hide another.
const RESOLVE_ROUNDS_MAX: usize = 16;

pub(super) struct Plan {
    /// The documents that differ or have conflicts. Their patches are computed one at a time, for printing.
    diffs: Vec<DocumentDiff>,
    conflicted: BTreeSet<String>,
    /// A bundle's files that differ.
    files: Option<Vec<FileDiff>>,
}

impl Plan {
    pub(super) async fn new(
        source: &CatchUp<'_>,
        directory: &Directory,
        current: &Documents,
    ) -> Result<Self, Failure> {
        let mut conflicted = conflicted(source).await?;
        conflicted.retain(|name| directory.documents.contains_key(name));
        let mut diffs = Vec::new();
        for (name, wanted) in &directory.documents {
            let mut diff = difference(name, current, wanted)?;
            diff.patch = Vec::new();
            if diff.effect != Effect::Unchanged || conflicted.contains(name) {
                diffs.push(diff);
            }
        }
        for name in current.keys().filter(|name| !directory.documents.contains_key(*name)) {
            let mut deletion = DocumentDiff::default();
            deletion.doc.clone_from(name);
            deletion.effect = Effect::Deleted;
            diffs.push(deletion);
        }
        Ok(Self { diffs, conflicted, files: None })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.diffs.is_empty()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.diffs.iter().map(|diff| diff.doc.as_str())
    }

    fn deletions(&self) -> impl Iterator<Item = &String> {
        self.diffs.iter().filter(|diff| diff.effect == Effect::Deleted).map(|diff| &diff.doc)
    }

    /// Fails if a document would be deleted only because its file was skipped, or is one prefix deeper.
    pub(super) fn check_deletions(&self, directory: &Directory) -> Result<(), Failure> {
        if let Some((name, (moved, root))) = self.deletions().find_map(|name| {
            Some((name, directory.nested_root_of(name).filter(|(moved, _)| self.creates(moved))?))
        }) {
            return Err(Failure::usage(format!("{name} would move to {moved}"))
                .because("the paths already contain the prefix, as those of `starling export --dir` do")
                .next(format!("apply the directory {} instead", root.display())));
        }
        let unread = directory.first_unread(self.deletions());
        let Some((name, file)) = unread else { return Ok(()) };
        Err(Failure::usage(format!("{name} would be deleted, although {} exists", file.display()))
            .because("that file is hidden, or its extension is not .json, .yaml or .toml")
            .next("rename the file, or remove it"))
    }

    /// Fails if a document, or a bundle's file, would be deleted below a directory that exists and has no files.
    pub(super) fn check_empty_directories(&self, directory: &Directory) -> Result<(), Failure> {
        let files = self.files.iter().flatten().filter(|file| file.effect == Effect::Deleted);
        let deleted = self.deletions().chain(files.map(|file| &file.path));
        let Some((name, empty)) = directory.first_empty(deleted) else { return Ok(()) };
        Err(Failure::usage(format!("{name} would be deleted, because {} has no files", empty.display()))
            .because("it may be a submodule that is not fetched, or a drive that is not mounted")
            .next("fill or remove the directory, or pass --allow-empty"))
    }

    fn creates(&self, name: &str) -> bool {
        self.diffs.iter().any(|diff| diff.doc == name && diff.effect == Effect::Created)
    }

    /// Replaces a bundle's patch, which has the contents, with a list of files. Fails if the document is something else.
    pub(super) fn describe_by_file(
        &mut self,
        directory: &Directory,
        current: &Documents,
    ) -> Result<(), Failure> {
        for diff in &self.diffs {
            let old = current.get(&diff.doc).and_then(|(_, value)| value.as_ref());
            if old.is_some_and(|old| !old.value().pointer(POINTER).is_some_and(Value::is_string)) {
                return Err(Failure::usage(format!("{} exists, and is not a bundle", diff.doc))
                    .next("choose another name, or delete that document"));
            }
            // An invalid bundle can be replaced.
            let [old, new] = [old, directory.documents.get(&diff.doc)].map(|value| {
                value.and_then(|value| Bundle::of_document(&value.value()).ok()).unwrap_or_default()
            });
            self.files = Some(old.diff(&new));
        }
        Ok(())
    }

    pub(super) fn print(
        &self,
        directory: &Directory,
        current: &Documents,
        unit: &Unit,
        out: &mut Output,
    ) -> Result<(), Failure> {
        for diff in &self.diffs {
            let diff = match directory.documents.get(&diff.doc).filter(|_| self.files.is_none()) {
                Some(wanted) => &difference(&diff.doc, current, wanted)?,
                None => diff,
            };
            if out.is_json() {
                let mut line = unit.add_to(diff);
                self.files.iter().for_each(|files| line["files"] = json!(files));
                out.json_line(&line)?;
            } else {
                print_diff(diff, out)?;
                self.files
                    .iter()
                    .flatten()
                    .try_for_each(|file| out.line(&format!("  {}", bundle_diff::title(file))))?;
            }
        }
        out.flush()?;
        for file in self.files.iter().flatten().filter(|file| !file.modes.is_empty()) {
            let what = if file.has_same_bytes { "only its mode changes" } else { "its mode changes too" };
            note(&format!("{}: {what}: {}", file.path, file.modes.join(", ")));
        }
        self.conflicted
            .iter()
            .for_each(|name| note(&format!("{name} has conflicts, which its file decides")));
        Ok(())
    }

    /// The puts, and then the deletions.
    pub(super) fn lines<'a>(&'a self, directory: &'a Directory) -> Vec<Line<'a>> {
        let puts =
            self.names().filter_map(|doc| Some(Line::Put { doc, value: directory.documents.get(doc)? }));
        puts.chain(self.deletions().map(|doc| Line::Delete { doc })).collect()
    }

    pub(super) async fn resolve_conflicts(
        &self,
        client: &Client,
        space: &str,
    ) -> Result<Vec<DocumentVersion>, Failure> {
        let mut written = Vec::new();
        for name in &self.conflicted {
            written.extend(keep_shown_values(client, space, name).await?);
        }
        Ok(written)
    }
}

fn difference(name: &str, current: &Documents, wanted: &Packed) -> Result<DocumentDiff, Failure> {
    let value = current.get(name).and_then(|(_, value)| value.as_ref()).map(Packed::value);
    diff::document(name, value.as_ref(), &wanted.value())
        .map_err(|why| Failure::failed(format!("cannot compare {name}")).because(why))
}

async fn conflicted(source: &CatchUp<'_>) -> Result<BTreeSet<String>, ClientError> {
    let mut query = ConflictsQuery { prefix: Some(source.prefix.to_owned()), after: None, limit: None };
    let mut names = BTreeSet::new();
    loop {
        let page = or_stale(source.client, async |client| client.space_conflicts(source.space, &query).await)
            .await?;
        names.extend(page.items.into_iter().map(|item| item.doc));
        if page.next.is_none() {
            return Ok(names);
        }
        query.after = page.next;
    }
}

/// Resolves a document's conflicts. The final comparison reports any that remain.
async fn keep_shown_values(
    client: &Client,
    space: &str,
    name: &str,
) -> Result<Vec<DocumentVersion>, ClientError> {
    let mut versions = Vec::new();
    for _ in 0..RESOLVE_ROUNDS_MAX {
        let conflicts = client.conflicts(space, name).await?.items;
        if conflicts.is_empty() {
            break;
        }
        for conflict in conflicts {
            let resolve = Operation::Resolve { pointer: conflict.pointer, value: None };
            match client.operate(space, name, &resolve, &WriteOptions::default()).await {
                // Resolving one conflict can end another.
                Err(error)
                    if matches!(error.exit_code(), Exit::Usage | Exit::NotFound | Exit::Precondition) => {}
                written => versions.push(DocumentVersion::new(name.to_owned(), written?.heads)),
            }
        }
    }
    Ok(versions)
}
