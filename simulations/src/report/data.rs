//! Report text about what a run did to the documents: conflicts, stale reads and the results of assertions.

use super::summary;
use crate::record::RunRecord;
use crate::record::data::{Absence, Checked, Conflict, Data, Failure, Fates, Stale, cut};
use crate::scenario::formatting::{count, pluralise, time};

/// Longest value on a line of text.
const VALUE_CHARS_MAX: usize = 60;
/// The label of the line about old values.
pub(crate) const STALE: &str = "stale";
/// The label of the line about arbitrary winners.
pub(crate) const LUCK: &str = "luck";

/// The data's fate in one sentence.
pub(super) fn headline(record: &RunRecord, data: &Data) -> String {
    let conflicts = match data.conflicts_total {
        0 => "no conflict".to_owned(),
        all => {
            format!("{} with {}", pluralise(all, "conflict"), pluralise(data.hidden_total, "hidden value"))
        }
    };
    // The invariants 1 and 2 are that the nodes agree, and that they catch up.
    let differ = record.violations.iter().any(|violation| matches!(violation.property, Some(1 | 2)));
    let place = if differ { " on the first running node; others may differ" } else { "" };
    format!("{} at the end, and {conflicts}{place}", pluralise(data.documents_total, "document"))
}

fn stale(record: &RunRecord, data: &Data) -> String {
    let describe = |stale: &Stale| match stale.is_behind {
        true => format!("{} until the end", stale.group),
        false => format!("{} for up to {}", stale.group, time(stale.longest_us)),
    };
    let groups = Vec::from_iter(data.stale.iter().map(describe)).join(", ");
    let has_fired =
        |kinds: &[&str]| record.faults.iter().any(|it| it.fired > 0 && kinds.contains(&it.kind.as_str()));
    let delays = if data.is_untimed {
        return "delays are not measured in a run that prunes or erases".to_owned();
    } else if !groups.is_empty() && (has_fired(&["pause"]) || record.nodes.iter().any(|node| node.starts > 1))
    {
        format!("counting downtime, writes were missing on {groups}")
    } else if !groups.is_empty() {
        format!("old values were read by {groups}")
    } else if record.propagation.arrivals == 0 {
        "no write to a document was delivered".to_owned()
    } else if summary::gone(record) > 0 {
        "the writes that were not lost arrived within a second".to_owned()
    } else if record.has_entries() {
        "the writes to documents arrived within a second".to_owned()
    } else {
        "every write reached every node within a second".to_owned()
    };
    let recovers = record.faults.iter().any(|fault| fault.fired > 0 && fault.replaces_disk());
    delays + if recovers { "; the recovery of a lost disk is not timed" } else { "" }
}

pub(super) fn lacked(record: &RunRecord, Absence { node, name, from_us, for_us }: &Absence) -> String {
    // An assertion about the end sees a single instant.
    let period = if *for_us == 1 { "at".to_owned() } else { format!("for {} from", time(*for_us)) };
    format!("{} lacked {name} {period} {}", record.node_name(*node), time(*from_us))
}

fn of_which_confirmed(confirmed: u64) -> String {
    if confirmed == 0 { String::new() } else { format!(", {} of them confirmed", count(confirmed)) }
}

fn account(fates: &Fates) -> String {
    let kinds = [
        (fates.arrived, "arrived"),
        (fates.pending, "had not reached every node"),
        (fates.lost, "lost with a disk"),
        (fates.dropped, "dropped by a revocation or fork"),
        (fates.hidden, "hidden by a prune"),
        (fates.erased, "erased"),
    ];
    let parts = kinds
        .iter()
        .filter(|(number, _)| *number > 0)
        .map(|(number, words)| format!("{} {words}", count(*number)));
    let confirmed = match fates.lost_confirmed + fates.taken_confirmed {
        0 => String::new(),
        number => format!("; {} of those that are gone had been confirmed", count(number)),
    };
    format!("{} acknowledged: {}{confirmed}", count(fates.total), Vec::from_iter(parts).join(", "))
}

/// The lines about luck, lost writes and delays, as (label, text).
pub(super) fn findings(record: &RunRecord, data: &Data, listed_max: usize) -> Vec<(&'static str, String)> {
    let mut lines = Vec::new();
    if data.is_own && data.has_arbitrary_winner {
        lines.push((
            LUCK,
            "the winner is arbitrary, and another seed may pick another; try --seeds 20".to_owned(),
        ));
    }
    if record.writes.lost_with_disks > 0 {
        let (all, noun) = summary::acknowledged(record);
        let all = pluralise(all, noun);
        let confirmed = of_which_confirmed(data.fates.as_ref().map_or(0, |fates| fates.lost_confirmed));
        lines.push((
            "lost",
            format!("{} of {all} lost with a disk{confirmed}", count(record.writes.lost_with_disks)),
        ));
    }
    lines.extend(
        data.fates
            .iter()
            .filter(|fates| fates.pending + fates.taken() > 0)
            .map(|fates| ("changes", account(fates))),
    );
    lines.push((STALE, stale(record, data)));
    for absence in data.lacked_entries.iter().take(listed_max) {
        lines.push(("entries", format!("{}, while it was live", lacked(record, absence))));
    }
    lines
}

/// Sentences about what an assertion that did not fail has left unchecked.
pub(super) fn passed_over(record: &RunRecord, checked: &Checked) -> Vec<String> {
    let absent = checked
        .absent
        .iter()
        .map(|absence| format!("{}; an absent document passes without count_min", lacked(record, absence)));
    let unchecked = checked.unchecked_nodes.split_first().map(|(first, others)| {
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        format!("never checked on {}{more}: down, paused or faulty", record.node_name(*first))
    });
    absent.chain(unchecked).filter(|_| checked.failure.is_none()).collect()
}

pub(super) fn failure(record: &RunRecord, failure: &Failure) -> String {
    let writes = (!failure.is_count && !failure.is_sum)
        .then(|| format!(", after {}", pluralise(failure.writes_total, "write")));
    format!(
        "at {}, {}{}",
        time(failure.at_us),
        wrong(record.node_name(failure.node), failure),
        writes.unwrap_or_default()
    )
}

/// The value with which a node failed an assertion.
pub(crate) fn wrong(node: &str, Failure { document, value, is_count, is_sum, .. }: &Failure) -> String {
    match (is_count, is_sum) {
        (true, _) => format!("{node} had {value} under {document:?}"),
        (_, true) => format!("the sum under {document:?} was {value} on {node}"),
        _ => format!("{node} showed {document} as {value}"),
    }
}

/// The lines of a summary, as (label, text), with at most `listed_max` items of each kind.
pub(crate) fn lines(record: &RunRecord, data: &Data, listed_max: usize) -> Vec<(&'static str, String)> {
    let mut lines = vec![("data", headline(record, data))];
    let more = |all: u64, listed: usize| {
        let left = all.saturating_sub(listed.min(listed_max) as u64);
        (left > 0).then(|| ("", format!("… and {} more", count(left))))
    };
    for checked in &data.assertions {
        assertion(record, checked, listed_max, &mut lines);
    }
    lines.extend(data.conflicts.iter().take(listed_max).map(|one| ("conflict", conflict(one))));
    lines.extend(more(data.conflicts_total, data.conflicts.len()));
    lines.extend(findings(record, data, listed_max));
    if data.is_own {
        let documents = data.documents.iter().take(listed_max);
        lines.extend(
            documents.map(|one| ("final", format!("{} {}", one.name, cut(&one.value, 2 * VALUE_CHARS_MAX)))),
        );
        lines.extend(more(data.documents_total, data.documents.len()));
    }
    let skipped = (data.skipped_writes > 0).then(|| pluralise(data.skipped_writes, "write"));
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
        lines.push(("asserted", format!("{} ({result})", checked.name)));
        return lines.extend(passed_over(record, checked).into_iter().map(|text| ("", text)));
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
