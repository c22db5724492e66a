//! Report text about a run's coverage: the faults, writes and assertions that it exercised.

use crate::record::RunRecord;
use crate::record::coverage::{FaultTable, Period, WriteTable};
use crate::record::data::Checked;
use crate::scenario::formatting::{count, pluralise, time};

/// The lines of a summary, as (label, text), with at most `listed_max` tables of each kind, and periods of each fault.
pub(crate) fn lines(record: &RunRecord, listed_max: usize) -> Vec<(&'static str, String)> {
    let Some(coverage) = &record.coverage else { return Vec::new() };
    let faults = coverage
        .faults
        .iter()
        .zip(1..)
        .map(|(it, table)| format!("[[fault]] {table}, {}", fault(it, listed_max)));
    let writes =
        coverage.writes.iter().zip(1..).map(|(it, table)| format!("[[write]] {table}: {}", writes(it)));
    let assertions = record.data.iter().flat_map(|data| &data.assertions).map(assertion);
    let mut lines = Vec::new();
    for (label, texts) in [
        ("played", Vec::from_iter(faults)),
        ("scripted", writes.collect()),
        ("checked", assertions.collect()),
    ] {
        let more = texts.len().saturating_sub(listed_max);
        lines.extend(texts.into_iter().take(listed_max).map(|text| (label, text)));
        lines.extend((more > 0).then(|| ("", format!("… and {more} more"))));
    }
    lines.extend(caveats(record));
    lines
}

/// The lines that stay when many runs are summarised.
pub(crate) fn caveats(record: &RunRecord) -> Vec<(&'static str, String)> {
    let mut lines = Vec::from_iter(record.warnings().iter().map(|warning| ("warning", warning.clone())));
    if record.coverage.as_ref().is_some_and(|coverage| coverage.transport.is_none()) {
        let advice = if record.trace_hash.is_empty() { "only `sim run` has it, with" } else { "set" };
        let text = format!(
            "no retransmission delay, which can add 15 s to TCP's recovery from a cut; {advice} transport = \"tcp\""
        );
        lines.push(("model", text));
    }
    lines
}

fn fault(table: &FaultTable, listed_max: usize) -> String {
    let period = |period: &Period| format!("{} to {}", time(period.from_us), time(period.to_us));
    let actual = match &table.actual[..] {
        [] => "NEVER BEGAN".to_owned(),
        all @ [first, .., last] if all.len() > listed_max => {
            format!(
                "{} times from {}",
                count(all.len() as u64),
                period(&Period { to_us: last.to_us, ..*first })
            )
        }
        all => Vec::from_iter(all.iter().map(period)).join(", "),
    };
    let declared = format!(
        "{} to {}",
        time(table.declared_from_us),
        table.declared_to_us.map_or("the end".to_owned(), time)
    );
    let difference = if actual == declared { String::new() } else { format!(" (declared: {declared})") };
    format!("{}: {actual}{difference}", table.kind)
}

fn writes(table: &WriteTable) -> String {
    let others = [
        (table.unchanged, "unchanged"),
        (table.unmatched, "unmatched"),
        (table.refused, "refused"),
        (table.missed, "missed"),
    ];
    let others = others
        .into_iter()
        .filter(|(number, _)| *number > 0)
        .chain(table.confirmed.map(|number| (number, "confirmed")));
    let others = String::from_iter(others.map(|(number, outcome)| format!(", {} {outcome}", count(number))));
    let delay = if table.delay_max_us < 1_000_000 {
        String::new()
    } else {
        format!("; up to {} late", time(table.delay_max_us))
    };
    format!("{} of {} made{others}{delay}", count(table.made), count(table.planned))
}

fn assertion(checked: &Checked) -> String {
    let entries =
        |number| format!("{} expiring {}", count(number), if number == 1 { "entry" } else { "entries" });
    let rest = match (checked.entries, checked.entries_skipped) {
        (0, 0) => String::new(),
        (0, skipped) => format!("; skipped {} (set entries = true)", entries(skipped)),
        (seen, _) => format!(" and {}", entries(seen)),
    };
    format!("{}: {}{rest}", checked.name, pluralise(checked.documents, "document"))
}
