//! Report text about what a run did to the documents: conflicts, stale reads and the results of assertions.

use super::figures::{count, several, time};
use crate::record::RunRecord;
use crate::record::data::{Checked, Conflict, Data, Failure, Stale, cut};

/// Longest value on a line of text.
const VALUE_CHARS_MAX: usize = 60;
/// The label of the line about old values.
pub(crate) const STALE: &str = "stale";

/// The data's fate in one sentence.
pub(super) fn headline(data: &Data) -> String {
    let conflicts = match data.conflicts_total {
        0 => "no conflict".to_owned(),
        all => format!("{} with {}", several(all, "conflict"), several(data.hidden_total, "hidden value")),
    };
    format!("{} at the end, and {conflicts}", several(data.documents_total, "document"))
}

pub(super) fn stale(data: &Data) -> String {
    let describe = |stale: &Stale| match stale.is_behind {
        true => format!("{} until the end", stale.group),
        false => format!("{} for up to {}", stale.group, time(stale.longest_us)),
    };
    match data.stale.as_slice() {
        [] if data.is_untimed => "delays are not measured in a run that prunes or erases".to_owned(),
        [] => "every write reached every node within a second".to_owned(),
        groups => {
            format!("old values were read by {}", Vec::from_iter(groups.iter().map(describe)).join(", "))
        }
    }
}

pub(super) fn failure(record: &RunRecord, failure: &Failure) -> String {
    let Failure { at_us, node, document, value, writes_total, .. } = failure;
    let node = record.node_name(*node);
    let writes = several(*writes_total, "write");
    format!("at {}, {node} showed {document} as {value}, after {writes}", time(*at_us))
}

/// The lines of a summary, as (label, text), with at most `listed_max` items of each kind.
pub(crate) fn lines(record: &RunRecord, data: &Data, listed_max: usize) -> Vec<(&'static str, String)> {
    let mut lines = vec![("data", headline(data))];
    let more = |all: u64, listed: usize| {
        let left = all.saturating_sub(listed.min(listed_max) as u64);
        (left > 0).then(|| ("", format!("… and {} more", count(left))))
    };
    for checked in &data.assertions {
        assertion(record, checked, listed_max, &mut lines);
    }
    lines.extend(data.conflicts.iter().take(listed_max).map(|one| ("conflict", conflict(one))));
    lines.extend(more(data.conflicts_total, data.conflicts.len()));
    lines.push((STALE, stale(data)));
    if data.is_own {
        let documents = data.documents.iter().take(listed_max);
        lines.extend(
            documents.map(|one| ("final", format!("{} {}", one.name, cut(&one.value, 2 * VALUE_CHARS_MAX)))),
        );
        lines.extend(more(data.documents_total, data.documents.len()));
    }
    let skipped = (data.skipped_writes > 0).then(|| several(data.skipped_writes, "write"));
    lines.extend(skipped.map(|writes| ("not made", format!("{writes}, because \"if\" did not match"))));
    lines.extend(
        data.never_matched.iter().map(|table| ("", format!("that of [[write]] {table} never matched"))),
    );
    lines.extend(data.first_refusal.clone().map(|refusal| ("refused", refusal)));
    lines
}

fn assertion(
    record: &RunRecord,
    checked: &Checked,
    listed_max: usize,
    lines: &mut Vec<(&'static str, String)>,
) {
    let Some(failed) = &checked.failure else {
        let result = if checked.checks == 0 { "NEVER CHECKED" } else { "held" };
        return lines.push(("asserted", format!("{} ({result})", checked.name)));
    };
    lines.push(("asserted", format!("{} (FAILED): {}", checked.name, failure(record, failed))));
    let latest = &failed.writes[failed.writes.len().saturating_sub(listed_max)..];
    let earlier = failed.writes_total.saturating_sub(latest.len() as u64);
    lines.extend((earlier > 0).then(|| ("", format!("  … {} earlier", count(earlier)))));
    for write in latest {
        lines.push((
            "",
            format!("  {} on {}: {}", time(write.at_us), record.node_name(write.node), write.text),
        ));
    }
}

fn conflict(Conflict { document, pointer, values }: &Conflict) -> String {
    let mut values =
        values.iter().map(|one| format!("{} by {}", cut(&one.value, VALUE_CHARS_MAX), one.author));
    let shown = values.next().unwrap_or_default();
    let place = format!("{document} {pointer}");
    format!("{}: shows {shown}; hides {}", place.trim_end(), Vec::from_iter(values).join(", "))
}
