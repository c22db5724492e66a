//! The HTML report's timelines: one row per fault, or per action of the operator.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::super::figures;
use super::super::junit::escape;
use super::super::words;
use super::frame::{LEFT, RIGHT, TimeAxis, WIDTH, begin, end};
use crate::record::RunRecord;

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
        let _ = write!(
            out,
            "<text class=\"name\" x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{}</text>",
            LEFT - 8.0,
            y + 12.5,
            escape(label)
        );
        for (place, span) in fault.spans.iter().enumerate() {
            let (from, to) = (time.x(span.from_us), time.x(span.to_us));
            let _ = write!(
                out,
                "<rect class=\"{class}\" x=\"{from:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{:.1}\" rx=\"3\" \
                 data-path=\"/faults/{index}/spans/{place}/from_us\" data-value=\"{}\"><title>{}, {} to {}</title></rect>",
                y + 2.0,
                (to - from).max(3.0),
                height - 4.0,
                span.from_us,
                escape(&words::fault(record, fault)),
                figures::time(span.from_us),
                figures::time(span.to_us),
            );
        }
        fired(record, index, y + 12.5, time, out);
    }
    time.marks(bottom, out);
    end(out);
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
    // A revocation can last for most of the run, which leaves more space inside its bar than beside it.
    let is_inside = fault.is_action() && right - left > 2.0 * width;
    let (x, anchor, width) =
        if is_inside { (left + 14.0, "start", right - left - 28.0) } else { (x, anchor, width) };
    // The row label already shows the kind. The description goes before the count, because the end may be truncated.
    let what = words::what(record, fault);
    let (class, caption) = match fault.fired {
        0 => ("did never", format!("never fired · {what}")),
        _ if fault.is_action() => ("label", what),
        _ => ("did", format!("{what} · {}", words::did(fault))),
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
