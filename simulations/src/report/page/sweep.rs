//! The HTML chart of a parameter sweep (`sim run --set`): a row of bars for each combination of settings.

use std::fmt::Write as _;

use super::super::figures;
use super::super::junit::escape;
use super::super::sweep::{Row, time_or_never};
use super::frame::{WIDTH, begin, end};
use crate::record::data::cut;

const ROW: f64 = 26.0;
/// Width of the rows' labels.
const LABELS: f64 = 300.0;
/// Width of one measurement, and of its longest bar.
const COLUMN: f64 = (WIDTH - LABELS) / 4.0;
const BAR: f64 = COLUMN - 85.0;

/// A measurement's title, and its value and text in a row. An absent value fills the bar.
type Column = (&'static str, fn(&Row) -> (Option<u64>, String));

const COLUMNS: [Column; 4] = [
    ("convergence after the heal", |row| (row.convergence_us, time_or_never(row.convergence_us))),
    ("conflicts", |row| (Some(row.conflicts), figures::count(row.conflicts))),
    ("traffic", |row| (Some(row.bytes), figures::bytes(row.bytes))),
    ("runs with a failed assertion", |row| {
        (Some(row.failed_assertions), format!("{} of {}", row.failed_assertions, row.runs))
    }),
];

pub(super) fn chart(name: &str, rows: &[Row], out: &mut String) {
    let keys = Vec::from_iter(rows.iter().take(1).flat_map(|row| &row.set).map(|(key, _)| key.as_str()));
    let runs = figures::several(rows.first().map_or(0, |row| row.runs), "run");
    begin(
        name,
        &format!("Medians of {runs} for each combination."),
        ROW * (rows.len() + 1) as f64,
        WIDTH,
        out,
    );
    let mut text = |class: &str, (x, row): (f64, usize), text: &str| {
        let _ = write!(
            out,
            "<text class=\"{class}\" x=\"{x:.1}\" y=\"{}\">{}</text>",
            ROW * row as f64 + 16.0,
            escape(text)
        );
    };
    let mut bars = String::new();
    let width = LABELS / keys.len().max(1) as f64;
    let fitted = |text: &str| cut(text, (width / 6.5) as usize);
    keys.iter().enumerate().for_each(|(rank, key)| text("tick", (width * rank as f64, 0), &fitted(key)));
    for (number, row) in (1..).zip(rows) {
        for (rank, (_, value)) in row.set.iter().enumerate() {
            text("name", (width * rank as f64, number), &fitted(value));
        }
    }
    for (rank, (title, measure)) in COLUMNS.into_iter().enumerate() {
        let x = LABELS + COLUMN * rank as f64;
        let most = rows.iter().filter_map(|row| measure(row).0).max().unwrap_or_default().max(1);
        text("tick", (x, 0), title);
        for (number, (value, words)) in (1..).zip(rows.iter().map(measure)) {
            let length = BAR * value.unwrap_or(most) as f64 / most as f64;
            let y = ROW * number as f64 + 3.0;
            let class = if value.is_none() || rank == 3 { "fault".to_owned() } else { format!("side{rank}") };
            let _ = write!(
                bars,
                "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y}\" width=\"{length:.1}\" height=\"18\" rx=\"2\"/>"
            );
            text("name", (x + length + 5.0, number), &words);
        }
    }
    out.push_str(&bars);
    end(out);
    for row in rows.iter().filter(|row| !row.notes.is_empty()) {
        let _ = write!(
            out,
            "<p><code>{}</code>: {}.</p>",
            escape(&row.settings()),
            escape(&row.notes.join("; "))
        );
    }
}
