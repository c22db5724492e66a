//! Describes changes for people, in `starling history` and in the console: their edits, which are concurrent, and which lost
//! a conflict.

use std::collections::{BTreeMap, BTreeSet};

use starling_api::document::Conflict;
use starling_api::past::{ChangeItem, Deed, DeedKind, HistoryQuery};

use super::PAGE_ITEMS;
use super::graph::{self, Row};
use crate::remote::reader::Reader;
use crate::terminal::bundle_diff;
use crate::terminal::changes::words;
use crate::terminal::failure::Failure;

/// Most changes that are read below the listed ones, to find those that are concurrent with them.
const FURTHER_CHANGES_MAX: usize = 1_000;

/// How the changes of one document relate, by hash. Two documents can have a change with the same hash.
#[derive(Default)]
pub(crate) struct Marks {
    pub(crate) concurrent: BTreeSet<String>,
    /// The branch lines that `--graph` draws around each change.
    pub(crate) rows: BTreeMap<String, Row>,
    /// The places at which an open conflict hides the change's value.
    lost: BTreeMap<String, Vec<String>>,
}

/// The marks of each document that has one of these changes.
pub(crate) async fn marks<'a>(
    reader: &Reader,
    changes: &'a [ChangeItem],
) -> Result<BTreeMap<&'a str, Marks>, Failure> {
    let mut documents = BTreeMap::<&str, BTreeSet<&str>>::new();
    for item in changes {
        documents.entry(&item.doc).or_default().insert(&item.writer.change);
    }
    let mut marks = BTreeMap::new();
    for (doc, listed) in documents {
        let (conflicts, heads) = reader.conflicts(doc).await;
        marks.insert(doc, Marks::new(&surrounding(reader, doc, listed, heads).await?, conflicts));
    }
    Ok(marks)
}

impl Marks {
    fn new(causal: &[ChangeItem], conflicts: Vec<Conflict>) -> Self {
        let mut marks = Self::default();
        for (row, item) in graph::draw(causal).into_iter().zip(causal) {
            marks.concurrent.extend(row.is_concurrent.then(|| item.writer.change.clone()));
            marks.rows.insert(item.writer.change.clone(), row);
        }
        for Conflict { pointer, values, .. } in conflicts {
            // An edit that outlives a deletion is listed twice: in the merged document, and as its author left it.
            let winner = values.iter().find(|value| value.shown).and_then(|value| value.change.clone());
            for change in values.into_iter().filter_map(|value| value.change) {
                if Some(&change) != winner.as_ref() {
                    marks.lost.entry(change.clone()).or_default().push(pointer.clone());
                }
                marks.concurrent.insert(change);
            }
        }
        marks
    }

    /// A line for each place at which the change has lost an open conflict.
    pub(crate) fn losses(&self, item: &ChangeItem) -> impl Iterator<Item = String> {
        self.lost.get(&item.writer.change).into_iter().flatten().map(|pointer| {
            format!(
                "lost: a concurrent change decides {}",
                if pointer.is_empty() { "the document" } else { pointer }
            )
        })
    }
}

/// A document's newest changes in causal order: the `listed` ones, and as many more as it takes for all branches to
/// join. A filter or a limit alone would hide some branches, and leave gaps that look like others.
async fn surrounding(
    reader: &Reader,
    doc: &str,
    mut listed: BTreeSet<&str>,
    heads: Vec<String>,
) -> Result<Vec<ChangeItem>, Failure> {
    let mut changes = Vec::new();
    let mut query = HistoryQuery::default();
    // These are the heads and dependencies that are not read yet. With at most one left, all branches have joined.
    let mut unread = BTreeSet::from_iter(heads);
    let mut further = 0;
    loop {
        query.limit = Some((changes.len() + listed.len()).min(PAGE_ITEMS as usize) as u32);
        let page = reader.history(Some(doc), &query).await?;
        for change in page.items {
            further += usize::from(listed.is_empty());
            listed.remove(change.writer.change.as_str());
            unread.remove(&change.writer.change);
            // An annotated deletion depends on an unlisted change that holds the annotation. `follows` skips that one.
            unread.extend(if change.follows.is_empty() { &change.rests_on } else { &change.follows }.clone());
            changes.push(change);
        }
        query.after = page.next;
        if query.after.is_none()
            || (listed.is_empty() && (unread.len() <= 1 || further >= FURTHER_CHANGES_MAX))
        {
            return Ok(changes);
        }
    }
}

/// Describes the write of a bundle: the files that differ from its predecessor if that is listed, or else all files.
fn by_file(item: &ChangeItem, all: &[ChangeItem]) -> Option<Vec<String>> {
    let written = |item: &ChangeItem| match &item.did[..] {
        [Deed { pointer, what: DeedKind::Set { value }, .. }] => bundle_diff::bundle_at(pointer, Some(value)),
        _ => None,
    };
    let new = written(item)?;
    let parent = all.iter().find(|it| it.doc == item.doc && item.rests_on == [it.writer.change.as_str()]);
    let mut lines = vec![format!("write {}", bundle_diff::summary(&new))];
    match parent.and_then(written) {
        Some(old) => {
            lines.extend(old.diff(&new).iter().map(|file| format!("  {}", bundle_diff::title(file))))
        }
        None => lines.extend(new.0.keys().map(|path| format!("  {path}"))),
    }
    Some(lines)
}

/// A line for each of a change's edits. `all` are the listed changes.
pub(crate) fn edits(item: &ChangeItem, all: &[ChangeItem]) -> Vec<String> {
    if !item.deletes && item.did.is_empty() && item.more == 0 {
        let what = if item.rests_on.is_empty() {
            "create an empty document"
        } else {
            "keep or restore the document"
        };
        return vec![what.to_owned()];
    }
    by_file(item, all).unwrap_or_else(|| words(item).collect())
}
