//! Warns of the faults and writes that a scenario declares beyond its `duration`, because a run cuts them short.

use super::{Fault, FaultKind, Scenario, Span, Until};

/// The time until which a fault asks to be played. `None` if it lasts as long as the run does.
///
/// A fault that repeats without an end asks for one whole occurrence.
pub(crate) fn declared_end(fault: &Fault) -> Option<Span> {
    let end = match (fault.every, fault.until) {
        (None, Some(Until::Healed)) if fault.lasts.is_none() => return None,
        (_, Some(Until::At(_))) => fault.occurrences(Span(u64::MAX)).last()?.to.0,
        _ if !fault.kind.lasts() => fault.at.0,
        _ => fault.at.0.saturating_add(fault.lasts?.0),
    };
    let healing = if let FaultKind::Partition(partition) = &fault.kind { partition.heal_over } else { None };
    Some(Span(end.saturating_add(healing.unwrap_or_default().0)))
}

/// One warning for each table that is cut short, unless it is optional.
pub(crate) fn warnings(scenario: &Scenario) -> Vec<String> {
    let duration = scenario.duration;
    let faults = scenario.faults.iter().enumerate().filter(|(_, fault)| !fault.optional);
    let faults = faults.map(|(index, fault)| (format!("[[fault]] {}", index + 1), declared_end(fault)));
    let writes = scenario.application.writes.iter().zip(1..).filter(|(write, _)| !write.optional);
    let writes = writes.map(|(write, table)| (format!("[[write]] {table}"), write.until));
    let tables = faults.chain(writes).chain([("[workload]".to_owned(), scenario.workload.until)]);
    let warning = |(table, end): (String, Option<Span>)| {
        let end = end.filter(|end| *end > duration)?;
        Some(format!(
            "{table} should last until {end}, but is cut short at {duration}: raise \"duration\", or end it earlier"
        ))
    };
    tables.filter_map(warning).collect()
}
