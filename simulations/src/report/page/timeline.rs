//! The HTML report's timelines: one row per fault, or per action of the operator.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::super::junit::escape;
use super::frame::{LEFT, RIGHT, TimeAxis, WIDTH, begin, end, row_label};
use crate::record::RunRecord;
use crate::report::descriptions;
use crate::scenario::formatting;

/// Maximum rows in each chart.
const ROWS_MAX: usize = 16;

pub(super) fn pictures(record: &RunRecord, out: &mut String) {
    let (actions, faults): (Vec<usize>, Vec<usize>) =
        (0..record.faults.len()).partition(|index| record.faults[*index].is_action());
    if !faults.is_empty() {
        chart(record, &faults, ["Faults", "When each fault was active, and its effect."], out);
    }
    if !actions.is_empty() {
        let words =
            "Each action lasts until the members agree again. A revocation lasts until its host is replaced.";
        chart(record, &actions, ["Operator actions", words], out);
    }
}

/// The label of each fault's row: its kind, numbered if several faults share it.
fn labels(record: &RunRecord) -> Vec<String> {
    let mut alike: BTreeMap<&str, usize> = BTreeMap::new();
    record.faults.iter().for_each(|fault| *alike.entry(fault.kind.as_str()).or_default() += 1);
    let mut before: BTreeMap<&str, usize> = BTreeMap::new();
    let mut labels = Vec::new();
    for fault in &record.faults {
        let number = before.entry(fault.kind.as_str()).or_default();
        *number += 1;
        let mut label = fault.kind.clone();
        if alike.get(fault.kind.as_str()).is_some_and(|all| *all > 1) {
            let _ = write!(label, " {number}");
        }
        if fault.drawn {
            label.push_str(" ⚄");
        }
        labels.push(label);
    }
    labels
}

/// Draws the faults or actions with these indexes.
fn chart(record: &RunRecord, indexes: &[usize], [title, words]: [&str; 2], out: &mut String) {
    let shown = indexes.len().min(ROWS_MAX);
    let height = 19.0;
    let bottom = 4.0 + height * shown as f64;
    let words =
        if shown < indexes.len() { "Only the first are shown; the JSON file lists all." } else { words };
    begin(title, words, bottom + 22.0, WIDTH, out);
    let time = TimeAxis::of(record);
    let labels = labels(record);
    for (row, &index) in indexes[..shown].iter().enumerate() {
        let fault = &record.faults[index];
        let label = &labels[index];
        let y = 4.0 + height * row as f64;
        let class = if fault.is_action() { "action" } else { "fault" };
        row_label(label, y + 12.5, out);
        for (path, from_us, to_us) in periods(record, index) {
            let (from, to) = (time.x(from_us), time.x(to_us));
            let _ = write!(
                out,
                "<rect class=\"{class}\" x=\"{from:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{:.1}\" rx=\"3\" \
                 data-path=\"{path}/from_us\" data-value=\"{from_us}\"><title>{}, {} to {}</title></rect>",
                y + 2.0,
                (to - from).max(3.0),
                height - 4.0,
                escape(&descriptions::fault(record, fault)),
                formatting::time(from_us),
                formatting::time(to_us),
            );
        }
        fired(record, index, y + 12.5, time, out);
    }
    time.marks(bottom, out);
    end(out);
}

/// The periods in which a fault cut links or kept nodes down, or else was active, each with its path in the record.
fn periods(record: &RunRecord, index: usize) -> Vec<(String, u64, u64)> {
    let fault = &record.faults[index];
    if fault.kind == "partition" && !record.bands.is_empty() {
        let bands = record.bands.iter().enumerate().filter(|(_, band)| band.fault as usize == index);
        return bands
            .map(|(place, band)| (format!("/bands/{place}"), band.from_us, band.open_us()))
            .collect();
    }
    let (name, spans) =
        if fault.outages.is_empty() { ("spans", &fault.spans) } else { ("outages", &fault.outages) };
    let spans = spans.iter().enumerate();
    spans.map(|(place, span)| (format!("/faults/{index}/{name}/{place}"), span.from_us, span.to_us)).collect()
}

/// Average width of one character of a label, in view box units.
const LETTER: f64 = 6.1;

/// Draws a fault's effect to the right of its last span or the left of its first, whichever has more space.
fn fired(record: &RunRecord, index: usize, y: f64, time: TimeAxis, out: &mut String) {
    let fault = &record.faults[index];
    let first = fault.spans.iter().map(|span| span.from_us).min().unwrap_or_default();
    let last = fault.spans.iter().map(|span| span.to_us).max().unwrap_or_default();
    let (left, right) = (time.x(first) - 8.0, time.x(last).max(time.x(first) + 3.0) + 8.0);
    let width = (RIGHT - right).max(left - LEFT);
    let (x, anchor) = if RIGHT - right >= left - LEFT { (right, "start") } else { (left, "end") };
    // One that lasts for most of the run leaves more space inside its bar than beside it.
    let is_inside = right - left > if fault.is_action() { 2.0 } else { 6.0 } * width;
    let (x, anchor, width) =
        if is_inside { (left + 14.0, "start", right - left - 28.0) } else { (x, anchor, width) };
    // The row label already shows the kind. The description goes before the count, because the end may be truncated.
    let what = descriptions::describe_fault(record, fault);
    let (class, caption) = match fault.fired {
        0 => ("did never", format!("never fired · {what}")),
        _ if fault.is_action() => ("label", what),
        _ => ("did", format!("{what} · {}", descriptions::fault_effect(fault))),
    };
    let caption = shortened(&caption, (width / LETTER) as usize);
    let _ = write!(
        out,
        "<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\" \
         data-path=\"/faults/{index}/fired\" data-value=\"{}\">{}</text>",
        fault.fired,
        escape(&caption),
    );
}

/// Truncates `text` to `letters` characters, but never to fewer than 12.
fn shortened(text: &str, letters: usize) -> String {
    let letters = letters.max(12);
    if text.chars().count() <= letters {
        return text.to_owned();
    }
    text.chars().take(letters - 1).chain(['…']).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::FaultRecord;

    #[test]
    fn faults_of_one_kind_get_distinct_labels() {
        let fault = |kind: &str, drawn| FaultRecord { kind: kind.into(), drawn, ..FaultRecord::default() };
        let faults = vec![fault("partition", false), fault("pause", true), fault("partition", true)];
        let record = RunRecord { faults, ..RunRecord::default() };
        assert_eq!(labels(&record), ["partition 1", "pause ⚄", "partition 2 ⚄"]);
    }
}
