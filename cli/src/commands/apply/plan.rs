//! The plan of `starling apply`: computes, prints and sends the writes that make a node's documents equal to a
//! directory.

use std::collections::BTreeSet;
use std::io;

use starling_api::client::WriteOptions;
use starling_api::document::{BatchLine, Operation};
use starling_api::past::ConflictsQuery;
use starling_api::undo::{DocumentDiff, Effect};
use starling_api::{Client, ClientError, ExitCode as Exit};

use crate::commands::bulk::print_diff;
use crate::commands::catch_up::{CatchUp, Documents};
use crate::commands::import::{BATCH_RECORDS_MAX, describe_problem, send_lines};
use crate::commands::unit::Unit;
use crate::failure::Failure;
use crate::import::{Directory, diff};
use crate::output::{Output, note};

/// Most times that a document's conflicts are listed. A long list is cut, and one conflict can hide another.
const RESOLVE_ROUNDS_MAX: usize = 16;

pub(super) struct Plan {
    /// The documents that differ or have conflicts.
    diffs: Vec<DocumentDiff>,
    conflicted: BTreeSet<String>,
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
            let value = current.get(name).and_then(|(_, value)| value.as_ref());
            let diff = diff::document(name, value, wanted)
                .map_err(|why| Failure::failed(format!("cannot compare {name}")).because(why))?;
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
        Ok(Self { diffs, conflicted })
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

    /// Fails if a document would be deleted only because its file was skipped.
    pub(super) fn check_deletions(&self, directory: &Directory) -> Result<(), Failure> {
        let unread = self.deletions().find_map(|name| Some((name, directory.unread_file_of(name)?)));
        let Some((name, file)) = unread else { return Ok(()) };
        Err(Failure::usage(format!("{name} would be deleted, although {} exists", file.display()))
            .because("that file is hidden, or its extension is not .json, .yaml or .toml")
            .next("rename the file, or remove it"))
    }

    pub(super) fn print(&self, unit: &Unit, out: &mut Output) -> io::Result<()> {
        for diff in &self.diffs {
            if out.is_json() { out.json_line(&unit.add_to(diff))? } else { print_diff(diff, out)? }
        }
        out.flush()?;
        self.conflicted
            .iter()
            .for_each(|name| note(&format!("{name} has conflicts, which its file decides")));
        Ok(())
    }

    /// Deletes last, and only if every other write succeeded.
    pub(super) async fn write(
        &self,
        client: &Client,
        space: &str,
        directory: &Directory,
    ) -> Result<(), Failure> {
        let puts = self.names().filter_map(|name| {
            Some(BatchLine::Put {
                doc: name.to_owned(),
                value: directory.documents.get(name)?.clone(),
                base: None,
            })
        });
        send(client, space, &Vec::from_iter(puts)).await?;
        for name in &self.conflicted {
            keep_shown_values(client, space, name).await?;
        }
        send(
            client,
            space,
            &Vec::from_iter(self.deletions().map(|name| BatchLine::Delete { doc: name.clone() })),
        )
        .await
    }
}

async fn conflicted(source: &CatchUp<'_>) -> Result<BTreeSet<String>, ClientError> {
    let mut query = ConflictsQuery { prefix: Some(source.prefix.to_owned()), after: None };
    let mut names = BTreeSet::new();
    loop {
        let page = source.client.space_conflicts(source.space, &query).await?;
        names.extend(page.items.into_iter().map(|item| item.doc));
        if page.next.is_none() {
            return Ok(names);
        }
        query.after = page.next;
    }
}

/// Resolves a document's conflicts. The final comparison reports any that remain.
async fn keep_shown_values(client: &Client, space: &str, name: &str) -> Result<(), ClientError> {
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
                written => drop(written?),
            }
        }
    }
    Ok(())
}

async fn send(client: &Client, space: &str, lines: &[BatchLine]) -> Result<(), Failure> {
    for batch in lines.chunks(BATCH_RECORDS_MAX) {
        let mut refusal = None;
        let sent = send_lines(client, space, batch, |index, result| {
            if let Err(problem) = result.outcome {
                refusal.get_or_insert((batch[index].doc(), problem));
            }
        });
        sent.await?;
        if let Some((name, problem)) = refusal {
            return Err(Failure::new(
                problem.exit_code(),
                "partly-refused",
                format!("{name} was not written"),
            )
            .because(describe_problem(&problem))
            .next("fix the cause and apply again, or take back the other writes with `starling undo`"));
        }
    }
    Ok(())
}
