//! The part of the report about the documents: assertions, one document over time, conflicts and final values.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::Value;

use super::super::junit::escape;
use super::super::{data as words, summary};
use super::frame::{LEFT, TimeAxis, WIDTH, begin, end, row_label};
use crate::record::RunRecord;
use crate::record::data::{Data, Step, Timeline, cut};
use crate::scenario::formatting;

/// Height of a node's row, and of the row of partitions above them.
const ROW: f64 = 24.0;
/// Width of a character of a label.
const CHARACTER: f64 = 6.4;
/// The number of colours, which the classes `side0` and so on set.
const COLOURS: usize = 6;

pub(super) fn section(record: &RunRecord, data: &Data, out: &mut String) {
    let _ = write!(
        out,
        "<section class=\"data\"><h2>What happened to the data</h2><p>{}.</p>",
        escape(&words::headline(record, data))
    );
    for (label, text) in words::findings(record, data, usize::MAX) {
        let _ = write!(out, "<p><b>{label}:</b> {}.</p>", escape(&text));
    }
    for checked in &data.assertions {
        let name = escape(&checked.name);
        let holds = format!("<code>{}</code> {}", escape(&checked.holds), escape(&checked.scope));
        let holds = holds.trim_end();
        let Some(failure) = &checked.failure else {
            let (class, mark) =
                if checked.checks == 0 { ("failed", "Never checked:") } else { ("kept", "✓") };
            let _ = write!(out, "<p class=\"{class}\">{mark} <b>{name}</b> {holds}</p>");
            for text in words::passed_over(record, checked) {
                let _ = write!(out, "<p>{}.</p>", escape(&text));
            }
            continue;
        };
        let how = escape(&words::failure(record, failure));
        let _ = write!(out, "<p class=\"failed\">✕ <b>{name}</b> {holds}: {how}.</p>");
        let row = |write: &Step| {
            [formatting::time(write.at_us), record.node_name(write.node).to_owned(), write.text.clone()]
        };
        let title = "The writes that led to it";
        folded(title, ["time", "node", "write"], failure.writes.iter().map(row), failure.writes_total, out);
    }
    let lost = data.lost.iter().map(|write| (write, format!("{}: lost with a disk", write.text)));
    let taken = data.fates.iter().flat_map(|fates| &fates.listed).map(|write| (write, write.text.clone()));
    let gone = lost
        .chain(taken)
        .map(|(write, text)| [formatting::time(write.at_us), record.node_name(write.node).to_owned(), text]);
    folded(
        &format!("Lost: {}s", summary::acknowledged(record).1),
        ["time", "node", "document"],
        gone,
        summary::gone(record),
        out,
    );
    if let Some(refusal) = &data.first_refusal {
        let _ = write!(out, "<p class=\"failed\">Refused: {}</p>", escape(refusal));
    }
    out.push_str("</section>");
    data.timeline.iter().for_each(|timeline| chart(record, data, timeline, out));
    out.push_str("<section class=\"data\">");
    let conflicts = data.conflicts.iter().map(|conflict| {
        let mut values = conflict.values.iter().map(|one| format!("{} by {}", one.value, one.author));
        let place = format!("{} {}", conflict.document, conflict.pointer);
        let shown = values.next();
        [place, shown.unwrap_or_default(), Vec::from_iter(values).join("\n")]
    });
    table("Conflicts", ["place", "shown", "hidden"], conflicts, (data.conflicts_total, data.is_own), out);
    let documents = data.documents.iter().map(|document| [document.name.clone(), document.value.clone()]);
    table("Final documents", ["name", "value"], documents, (data.documents_total, data.is_own), out);
    out.push_str("</section>");
}

/// The kinds of fault during which a node shows nothing.
const OUTAGES: [&str; 9] =
    ["crash", "kill-in-io", "restart", "churn", "lose-unsynced", "torn-write", "wipe", "restore", "pause"];

fn folded<const N: usize>(
    title: &str,
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    all: u64,
    out: &mut String,
) {
    table(title, head, rows, (all, false), out);
}

/// Writes a table that can be folded, unless it is empty. `all` is the number of rows before any were left out.
fn table<const N: usize>(
    title: &str,
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    (all, is_open): (u64, bool),
    out: &mut String,
) {
    let rows = Vec::from_iter(rows.map(|row| row.map(|cell| format!("<td>{}</td>", escape(&cell))).concat()));
    if rows.is_empty() {
        return;
    }
    let listed = if (rows.len() as u64) < all { format!("{} of ", rows.len()) } else { String::new() };
    let _ = write!(
        out,
        "<details{}><summary>{title} ({listed}{})</summary><table><tr>{}</tr><tr>{}</tr></table></details>",
        if is_open { " open" } else { "" },
        formatting::count(all),
        head.map(|name| format!("<th>{name}</th>")).concat(),
        rows.join("</tr><tr>"),
    );
}

fn chart(record: &RunRecord, data: &Data, timeline: &Timeline, out: &mut String) {
    let mut rows = BTreeMap::<u32, Vec<&Step>>::new();
    timeline.values.iter().for_each(|step| rows.entry(step.node).or_default().push(step));
    let time = TimeAxis::of(record);
    let labels = labels(timeline);
    let bottom = ROW * (rows.len() + 1) as f64;
    let caption = match timeline.cut_us {
        Some(at) => format!("It changed too often to be recorded after {}.", formatting::time(at)),
        None if labels.len() > COLOURS => {
            "Colours repeat. Point at a value to see the whole document.".to_owned()
        }
        None => "Equal values have the same colour. Point at one to see the whole document.".to_owned(),
    };
    let legend = if labels.len() <= COLOURS { labels.len() } else { 0 };
    begin(
        &format!("{} on each node", timeline.document),
        &caption,
        bottom + 22.0 + ROW * legend as f64,
        WIDTH,
        out,
    );
    for band in &record.bands {
        let healing = band.releases.first().map_or(band.to_us, |first| first.at_us);
        block(("fault", "partition", &band.words), (time.x(band.from_us), time.x(healing)), 0.0, out);
        if healing < band.open_us() {
            block(("outage", "healing", &band.words), (time.x(healing), time.x(band.open_us())), 0.0, out);
        }
    }
    for (row, (node, steps)) in rows.iter().enumerate() {
        let y = ROW * (row + 1) as f64;
        row_label(record.node_name(*node), y + 15.0, out);
        let ends = steps.iter().skip(1).map(|next| next.at_us).chain([timeline.cut_us.unwrap_or(u64::MAX)]);
        for (step, until) in steps.iter().zip(ends) {
            let (rank, label) = &labels[step.text.as_str()];
            let class = format!("side{}", rank % COLOURS);
            let title = format!("from {}: {}", formatting::time(step.at_us), step.text);
            block((&class, label, &title), (time.x(step.at_us), time.x(until)), y, out);
        }
        for fault in record.faults.iter().filter(|fault| OUTAGES.contains(&fault.kind.as_str())) {
            let label = if ["wipe", "restore"].contains(&fault.kind.as_str()) { &fault.kind } else { "down" };
            let is_recorded = fault.kind == "churn" || !fault.outages.is_empty();
            let spans = if is_recorded { &fault.outages } else { &fault.spans };
            for span in spans.iter().filter(|span| span.nodes.contains(node)) {
                block(("outage", label, &fault.words), (time.x(span.from_us), time.x(span.to_us)), y, out);
            }
        }
    }
    let failures = data.assertions.iter().filter_map(|checked| checked.failure.as_ref());
    for failure in failures.filter(|failure| failure.document == timeline.document) {
        let x = time.x(failure.at_us);
        let words = escape(&words::failure(record, failure));
        let _ = write!(out, "<path class=\"failure\" d=\"M{x:.1} 0V{bottom}\"><title>{words}</title></path>");
    }
    time.marks(bottom, out);
    // A short block has no room for its label. More values than colours would be ambiguous.
    for (rank, label) in labels.values().take(legend) {
        let y = bottom + 22.0 + ROW * *rank as f64;
        block((&format!("side{rank}"), "", label), (LEFT, LEFT + ROW), y, out);
        let label = escape(&cut(label, ((WIDTH - LEFT - 2.0 * ROW) / CHARACTER) as usize));
        let _ =
            write!(out, "<text class=\"value\" x=\"{}\" y=\"{}\">{label}</text>", LEFT + ROW + 8.0, y + 15.5);
    }
    end(out);
}

/// Draws a block of a row, with its label if that fits.
fn block((class, label, title): (&str, &str, &str), (from, to): (f64, f64), y: f64, out: &mut String) {
    let width = (to - from).max(0.5);
    let title = escape(title);
    let _ = write!(
        out,
        "<rect class=\"{class}\" x=\"{from:.1}\" y=\"{}\" width=\"{width:.1}\" height=\"{}\"><title>{title}</title></rect>",
        y + 1.0,
        ROW - 3.0,
    );
    if CHARACTER * label.chars().count() as f64 + 4.0 <= width {
        let x = from + width / 2.0;
        let label = escape(label);
        let _ = write!(
            out,
            "<text class=\"value\" x=\"{x:.1}\" y=\"{}\" text-anchor=\"middle\">{label}</text>",
            y + 15.5
        );
    }
}

/// Numbers the distinct values, and labels each with only the fields in which they differ.
fn labels(timeline: &Timeline) -> BTreeMap<&str, (usize, String)> {
    let mut seen = BTreeSet::new();
    let texts = timeline.values.iter().map(|step| step.text.as_str()).filter(|text| seen.insert(*text));
    let values = Vec::from_iter(texts.map(|text| (text, starling_api::internal::json::parse(text).ok())));
    let objects = Vec::from_iter(values.iter().filter_map(|(_, value)| value.as_ref()?.as_object()));
    let keys = BTreeSet::from_iter(objects.iter().flat_map(|object| object.keys()));
    let varies = |key: &&String| objects.iter().any(|object| object.get(*key) != objects[0].get(*key));
    let keys = Vec::from_iter(keys.into_iter().filter(varies));
    let label = |text: &str, value: Option<&Value>| {
        let field = |key: &&String| {
            let field = value?.get(*key)?;
            Some(if keys.len() == 1 && field.is_number() {
                field.to_string()
            } else {
                format!("{key}: {field}")
            })
        };
        Some(Vec::from_iter(keys.iter().filter_map(field)).join(", "))
            .filter(|label| !label.is_empty())
            .unwrap_or_else(|| text.to_owned())
    };
    values
        .iter()
        .enumerate()
        .map(|(rank, (text, value))| (*text, (rank, label(text, value.as_ref()))))
        .collect()
}
