//! The terminal output of `starling history`: changes in time order across documents.
//!
//! It marks concurrent changes, and those whose value lost a conflict.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use starling_api::document::Conflict;
use starling_api::past::{ChangeItem, Deed, DeedKind, HistoryQuery};
use starling_api::retention::OldestVersion;

use super::graph::{self, Row};
use super::{HistoryArgs, PAGE_ITEMS, describe_pruned, note_late};
use crate::remote::reader::Reader;
use crate::terminal::bundle_diff;
use crate::terminal::changes::{name, words};
use crate::terminal::escape::one_line;
use crate::terminal::failure::Failure;
use crate::terminal::format::when;
use crate::terminal::output::{Colour, Output};
use crate::terminal::wrap::width;

/// The number of changes that are shown without a filter or a limit.
const CHANGES_DEFAULT: usize = 30;
/// The longest search for the latest changes of a space. It starts with the documents that changed last on this node.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);

/// Most changes that are read below the listed ones, to find those that are concurrent with them.
const FURTHER_CHANGES_MAX: usize = 1_000;

/// The changes to show.
#[derive(Default)]
struct Listing {
    changes: Vec<ChangeItem>,
    has_older: bool,
    is_search_cut_short: bool,
    pruned: Option<OldestVersion>,
}

/// How the changes of one document relate, by hash. Two documents can have a change with the same hash.
#[derive(Default)]
struct Marks {
    concurrent: BTreeSet<String>,
    /// The branch lines that `--graph` draws around each change.
    rows: BTreeMap<String, Row>,
    /// The places at which an open conflict hides the change's value.
    lost: BTreeMap<String, Vec<String>>,
}

pub(super) async fn show(reader: &Reader, args: &HistoryArgs, out: &mut Output) -> Result<(), Failure> {
    let listing = read(reader, args).await?;
    let marks = marks(reader, &listing.changes).await?;
    let late = reader.late_changes(&args.late_query()).await;
    for change in &listing.changes {
        print(change, &listing.changes, &marks[change.doc.as_str()], args, out)?;
        note_late(change, &late, out)?;
    }
    let footer = [
        listing.changes.is_empty().then(|| "no changes".to_owned()),
        (listing.has_older && args.limit.is_none())
            .then(|| "for older changes, use --limit N or --since TIME".to_owned()),
        listing
            .is_search_cut_short
            .then(|| "only recently changed documents were searched; --since searches all".to_owned()),
        listing.pruned.filter(|_| !listing.has_older).map(|oldest| describe_pruned(&oldest, out)),
    ];
    Ok(footer.into_iter().flatten().try_for_each(|line| out.prose((None, ""), (Some(Colour::Dim), &line)))?)
}

async fn read(reader: &Reader, args: &HistoryArgs) -> Result<Listing, Failure> {
    let default = if args.is_filtered() { usize::MAX } else { CHANGES_DEFAULT };
    let limit = args.limit.map_or(default, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    // One more shows whether there are older ones.
    let wanted = limit.saturating_add(1);
    let few = u32::try_from(wanted).ok().filter(|wanted| u64::from(*wanted) <= PAGE_ITEMS);
    let mut listing = Listing::default();
    let mut query = args.query();
    let began = Instant::now();
    query.limit = Some(PAGE_ITEMS as u32);
    match args.doc {
        Some(_) => query.limit = few.or(query.limit),
        None => query.per_document = few,
    }
    loop {
        let page = reader.history(args.doc.as_deref(), &query).await?;
        listing.changes.extend(page.items);
        query.after = page.next;
        listing.pruned = page.pruned;
        let is_full = listing.changes.len() >= wanted;
        if args.doc.is_none() && (is_full || query.after.is_none()) {
            // The sort is stable, so a document's changes within one second stay in causal order.
            listing.changes.sort_by_cached_key(|change| Reverse(time(change)));
            listing.changes.truncate(wanted);
            // A change that is older than all those kept cannot enter the listing, so later pages omit it.
            if is_full && query.per_document.is_some() {
                query.since = listing.changes.last().and_then(time).map(|time| time.to_string());
            }
        }
        listing.is_search_cut_short = args.doc.is_none()
            && is_full
            && query.after.is_some()
            && args.since.is_none()
            && began.elapsed() > SEARCH_TIME_MAX;
        if query.after.is_none() || listing.is_search_cut_short || (is_full && args.doc.is_some()) {
            listing.has_older = listing.changes.len() > limit;
            listing.changes.truncate(limit);
            return Ok(listing);
        }
    }
}

fn time(change: &ChangeItem) -> Option<Timestamp> {
    change.writer.claimed_time.as_ref()?.parse().ok()
}

async fn marks<'a>(reader: &Reader, changes: &'a [ChangeItem]) -> Result<BTreeMap<&'a str, Marks>, Failure> {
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

fn print(
    item: &ChangeItem,
    all: &[ChangeItem],
    marks: &Marks,
    args: &HistoryArgs,
    out: &mut Output,
) -> io::Result<()> {
    let ChangeItem { message, unit, token, wins, .. } = item;
    let hash = &item.writer.change;
    let row = marks.rows.get(hash).filter(|_| args.graph).cloned().unwrap_or_default();
    row.join.iter().try_for_each(|line| out.line(line))?;
    let doc = if args.doc.is_none() { format!("  {}", item.doc) } else { String::new() };
    let time = item.writer.claimed_time.as_deref();
    let time =
        time.map_or(
            "invalid time".to_owned(),
            |time| if args.verbose { time.to_owned() } else { when(time, out) },
        );
    let id = out.id(hash);
    let by = format!("  {}  {time}", name(&item.writer, out));
    let mark = if marks.concurrent.contains(hash) { "  concurrent" } else { "" };
    let what = [(None, row.head.as_str()), (Some(Colour::Yellow), &id), (None, &doc)];
    let mark = format!("{mark}{}", if *wins { "  --wins" } else { "" });
    let who = [(Some(Colour::Dim), by.as_str()), (Some(Colour::Yellow), &mark)];
    if what.iter().chain(&who).map(|(_, text)| width(&one_line(text))).sum::<usize>() <= out.columns() {
        out.pieces(&[&what[..], &who].concat())?;
    } else {
        out.pieces(&what)?;
        out.pieces(&[(None, &row.body), (None, "  "), who[0], who[1]])?;
    }
    let indent = format!("{}    ", row.body);
    let labelled = [("message", message), ("unit", unit), ("token", token)];
    for (label, text) in labelled.iter().filter_map(|(label, text)| Some((label, text.as_deref()?))) {
        out.indented(&indent, (Some(Colour::Dim), &format!("{label}: {text}")))?;
    }
    if !item.deletes && item.did.is_empty() && item.more == 0 {
        let what = if item.rests_on.is_empty() {
            "create an empty document"
        } else {
            "keep or restore the document"
        };
        out.pieces(&[(None, &indent), (None, what)])?;
    } else {
        let lines = by_file(item, all).unwrap_or_else(|| words(item).collect());
        lines.iter().try_for_each(|line| out.pieces(&[(None, &indent), (None, line)]))?;
    }
    for pointer in marks.lost.get(hash).into_iter().flatten() {
        let place = if pointer.is_empty() { "the document" } else { pointer };
        out.indented(&indent, (Some(Colour::Red), &format!("lost: a concurrent change decides {place}")))?;
    }
    row.split.iter().try_for_each(|line| out.line(line))
}
