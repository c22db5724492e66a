//! The terminal output of `starling history`: changes in time order across documents.
//!
//! It marks concurrent changes, and those whose value lost a conflict.

use std::cmp::Reverse;
use std::io;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use starling_api::past::ChangeItem;
use starling_api::retention::OldestVersion;

use super::{HistoryArgs, describe_pruned, note_late};
use crate::history::PAGE_ITEMS;
use crate::history::marks::{Marks, edits, marks};
use crate::remote::reader::Reader;
use crate::terminal::changes::name;
use crate::terminal::escape::one_line;
use crate::terminal::failure::Failure;
use crate::terminal::format::when;
use crate::terminal::output::{Colour, Output};
use crate::terminal::wrap::width;

/// The number of changes that are shown without a filter or a limit.
const CHANGES_DEFAULT: usize = 30;
/// The longest search for the latest changes of a space. It starts with the documents that changed last on this node.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);

/// The changes to show.
#[derive(Default)]
struct Listing {
    changes: Vec<ChangeItem>,
    has_older: bool,
    is_search_cut_short: bool,
    pruned: Option<OldestVersion>,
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
    edits(item, all).iter().try_for_each(|line| out.pieces(&[(None, &indent), (None, line)]))?;
    marks.losses(item).try_for_each(|line| out.indented(&indent, (Some(Colour::Red), &line)))?;
    row.split.iter().try_for_each(|line| out.line(line))
}
