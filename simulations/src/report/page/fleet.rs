//! The HTML report's charts with one row per node: the partitions and the heat map of missing writes.
//!
//! `lag.missing[node][sample]` counts the writes that a node lacked, and is negative while the node was down.

use std::fmt::Write as _;

use super::super::junit::escape;
use super::frame::{LEFT, TimeAxis, WIDTH, begin, binned, end, heal, row_label};
use super::islands::{self, Stretch};
use crate::record::RunRecord;
use crate::scenario::formatting;

/// Maximum node rows. In a larger fleet, the nodes that lacked the most writes are shown.
const ROWS_MAX: usize = 40;

/// Maximum columns in the heat map.
const COLUMNS_MAX: usize = 200;

/// Steps in the heat map's colour scale.
const HEAT_STEPS: u32 = 7;

pub(super) fn pictures(record: &RunRecord, out: &mut String) {
    let rows = rows(record);
    if !record.bands.is_empty() {
        bands(record, &rows, out);
    }
    if !record.lag.at_us.is_empty() {
        lag(record, &rows, out);
    }
}

/// The nodes that get a row, in fleet order.
fn rows(record: &RunRecord) -> Vec<usize> {
    let mut rows: Vec<usize> = (0..record.nodes.len()).collect();
    if rows.len() > ROWS_MAX {
        let missed = |node: &usize| {
            record
                .lag
                .missing
                .get(*node)
                .map_or(0, |row| row.iter().map(|missing| (*missing).max(0)).sum::<i64>())
        };
        rows.sort_by_key(|node| std::cmp::Reverse(missed(node)));
        rows.truncate(ROWS_MAX);
        rows.sort_unstable();
    }
    rows
}

fn row_height(rows: usize) -> f64 {
    (260.0 / rows.max(1) as f64).clamp(8.0, 18.0)
}

fn names(record: &RunRecord, rows: &[usize], top: f64, height: f64, out: &mut String) {
    let every = (11.0 / height).ceil().max(1.0) as usize;
    for (row, node) in rows.iter().enumerate().step_by(every) {
        let y = top + height * row as f64 + height / 2.0 + 3.5;
        let name = record.node_name(u32::try_from(*node).unwrap_or(u32::MAX));
        row_label(name, y, out);
    }
}

fn bands(record: &RunRecord, rows: &[usize], out: &mut String) {
    let height = row_height(rows.len()).min(14.0);
    let bottom = 4.0 + height * rows.len() as f64;
    let mut words = format!(
        "Nodes of one colour could reach each other. One without a colour reached all, and relayed between them. With more than {} groups, \
         some share a colour.",
        islands::COLOURS
    );
    if rows.len() < record.nodes.len() {
        let _ = write!(words, " {} nodes of {}.", rows.len(), record.nodes.len());
    }
    begin("Partitions", &words, bottom + 22.0, WIDTH, out);
    let time = TimeAxis::of(record);
    names(record, rows, 4.0, height, out);
    for (row, _) in rows.iter().enumerate() {
        let y = 4.0 + height * row as f64 + height / 2.0;
        let _ = write!(out, "<path class=\"grid\" d=\"M{LEFT} {y:.1}H{:.1}\"/>", time.x(u64::MAX));
    }
    for stretch in islands::stretches(record, rows) {
        stretch_of(record, &stretch, 4.0 + height * stretch.row as f64, height, time, out);
    }
    heal(record, time, 2.0, bottom, out);
    time.marks(bottom, out);
    end(out);
}

/// Draws the interval that one node spent in one island.
fn stretch_of(record: &RunRecord, stretch: &Stretch, y: f64, height: f64, time: TimeAxis, out: &mut String) {
    let (from, to) = (time.x(stretch.from_us), time.x(stretch.to_us));
    let (index, end) = &stretch.begins;
    let cuts: Vec<&str> = stretch.bands.iter().map(|band| record.bands[*band].words.as_str()).collect();
    let _ = write!(
        out,
        "<rect class=\"side{}\" x=\"{from:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{:.1}\" \
         data-path=\"/bands/{index}/{end}\" data-value=\"{}\"><title>{}, {} to {}</title></rect>",
        stretch.colour,
        y + 1.0,
        (to - from).max(1.5),
        height - 2.0,
        stretch.from_us,
        escape(&cuts.join("; ")),
        formatting::time(stretch.from_us),
        formatting::time(stretch.to_us),
    );
}

fn lag(record: &RunRecord, rows: &[usize], out: &mut String) {
    let height = row_height(rows.len());
    let bottom = 4.0 + height * rows.len() as f64;
    let most = samples(record).map(|(_, _, missing)| missing).max().unwrap_or_default().max(0);
    let mut words =
        "Acknowledged changes that each node did not have yet. Hatched: the process was down.".to_owned();
    if rows.len() < record.nodes.len() {
        let _ = write!(words, " Showing the worst {} of {} nodes.", rows.len(), record.nodes.len());
    }
    begin("Missing changes", &words, bottom + 46.0, WIDTH, out);
    out.push_str(
        "<defs><pattern id=\"down\" width=\"5\" height=\"5\" patternUnits=\"userSpaceOnUse\" patternTransform=\"rotate(45)\">\
         <path class=\"hatch\" d=\"M0 0V5\"/></pattern></defs>",
    );
    let time = TimeAxis::of(record);
    names(record, rows, 4.0, height, out);
    let bins = binned(record.lag.at_us.len(), COLUMNS_MAX);
    for (row, node) in rows.iter().enumerate() {
        cells(record, *node, &bins, 4.0 + height * row as f64, height, most, time, out);
        revoked(record, *node, 4.0 + height * row as f64, height, time, out);
    }
    heal(record, time, 2.0, bottom, out);
    time.marks(bottom, out);
    legend(record, most, bottom + 28.0, out);
    end(out);
}

/// The node, index and value of every sample, except those of revoked nodes, which are meant to lack writes.
fn samples(record: &RunRecord) -> impl Iterator<Item = (usize, usize, i64)> {
    record.lag.missing.iter().enumerate().flat_map(move |(node, row)| {
        let row = row.iter().zip(&record.lag.at_us).enumerate();
        let row = row.filter(move |(_, (_, at_us))| !record.is_revoked(node, **at_us));
        row.map(move |(index, (missing, _))| (node, index, *missing))
    })
}

/// Draws the intervals during which a node was revoked.
fn revoked(record: &RunRecord, node: usize, y: f64, height: f64, time: TimeAxis, out: &mut String) {
    for (index, span) in record.revocations(node) {
        let (from, to) = (time.x(span.from_us), time.x(span.to_us));
        let _ = write!(
            out,
            "<rect class=\"revoked\" x=\"{from:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{:.1}\" \
             data-path=\"/faults/{index}/spans/0/from_us\" data-value=\"{}\"><title>{}</title></rect>\
             <text x=\"{:.1}\" y=\"{:.1}\">revoked</text>",
            y + 0.5,
            to - from,
            height - 1.0,
            span.from_us,
            escape(&record.faults[index].words),
            (from + 6.0).min(time.x(u64::MAX) - 46.0),
            y + height / 2.0 + 4.0,
        );
    }
}

/// Draws one node's cells, merging neighbours with equal values.
#[expect(clippy::too_many_arguments, reason = "a row of cells is placed by exactly these figures")]
fn cells(
    record: &RunRecord,
    node: usize,
    bins: &[std::ops::Range<usize>],
    y: f64,
    height: f64,
    most: i64,
    time: TimeAxis,
    out: &mut String,
) {
    let Some(missing) = record.lag.missing.get(node) else { return };
    let worst = |bin: &std::ops::Range<usize>| {
        bin.clone()
            .filter(|index| !record.is_revoked(node, record.lag.at_us[*index]))
            .filter_map(|index| missing.get(index).map(|value| (*value, index)))
            .max_by_key(|(value, index)| (*value, std::cmp::Reverse(*index)))
    };
    let mut at = 0;
    while at < bins.len() {
        let Some((value, index)) = worst(&bins[at]) else {
            at += 1;
            continue;
        };
        let mut next = at + 1;
        while next < bins.len() && worst(&bins[next]).map(|(value, _)| value) == Some(value) {
            next += 1;
        }
        let from = record.lag.at_us[bins[at].start];
        let to = bins.get(next).map_or(record.timings.virtual_us, |bin| record.lag.at_us[bin.start]);
        let class = if value < 0 { "down".to_owned() } else { format!("heat{}", heat(value, most)) };
        let name = record.node_name(u32::try_from(node).unwrap_or(u32::MAX));
        let caption = if value < 0 {
            "not running".to_owned()
        } else {
            format!("{} missing", formatting::count(value.unsigned_abs()))
        };
        let _ = write!(
            out,
            "<rect class=\"{class}\" x=\"{:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{:.1}\" \
             data-path=\"/lag/missing/{node}/{index}\" data-value=\"{value}\"><title>{}, {}: {caption}</title></rect>",
            time.x(from),
            y + 0.5,
            (time.x(to) - time.x(from)).max(0.6),
            height - 1.0,
            escape(name),
            formatting::time(from),
        );
        at = next;
    }
}

/// The colour step for a value: 0 for zero, then a square-root scale. One missing write thus differs from none, and a
/// thousand still differ from a hundred.
fn heat(value: i64, most: i64) -> u32 {
    if value <= 0 || most <= 0 {
        return 0;
    }
    let share = (value as f64 / most as f64).sqrt();
    1 + (share * f64::from(HEAT_STEPS - 1)).round() as u32
}

fn legend(record: &RunRecord, most: i64, y: f64, out: &mut String) {
    let _ = write!(out, "<text class=\"tick\" x=\"{LEFT}\" y=\"{:.1}\">0</text>", y + 10.0);
    for step in 0..=HEAT_STEPS {
        let x = LEFT + 12.0 + 18.0 * f64::from(step);
        let _ =
            write!(out, "<rect class=\"heat{step}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"18\" height=\"11\"/>");
    }
    let x = LEFT + 12.0 + 18.0 * f64::from(HEAT_STEPS + 1);
    if let Some((node, index, _)) = samples(record).find(|(_, _, missing)| *missing == most) {
        let path = format!("/lag/missing/{node}/{index}");
        let _ = write!(
            out,
            "<text class=\"label\" x=\"{:.1}\" y=\"{:.1}\" data-path=\"{path}\" data-value=\"{most}\">{} missing</text>",
            x + 6.0,
            y + 10.0,
            formatting::count(most.unsigned_abs())
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_missing_write_has_a_different_colour_from_none() {
        assert_eq!((heat(0, 1_000), heat(1, 1_000), heat(1_000, 1_000)), (0, 1, HEAT_STEPS));
        assert!(heat(100, 1_000) < heat(400, 1_000));
    }
}
