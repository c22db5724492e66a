//! The wording that the reports share: sentences about a run's verdict, violations and faults.

use std::collections::BTreeMap;

use super::summary;
use crate::record::{Expectation, FaultRecord, Missed, RunRecord, Verdict, Violation, Waited};
use crate::scenario::formatting::{count, pluralise, time};

/// The end of the description of a violation that the links' own packet loss has caused.
pub(crate) const WITHOUT_LOSS: &str = "; the same seed holds without packet loss";

/// The faults, or the packet loss, without which a violation disappears.
pub(crate) fn likely_cause(record: &RunRecord, violation: &Violation) -> Option<String> {
    let loss =
        violation.words.ends_with(WITHOUT_LOSS).then(|| "the packet loss that [network] sets".to_owned());
    let others = violation.other_faults.iter().filter_map(|index| record.faults.get(*index as usize));
    let faults =
        Vec::from_iter(blamed(record, violation).into_iter().chain(others).map(|it| fault(record, it)));
    loss.or_else(|| (!faults.is_empty()).then(|| faults.join(" and ")))
}

/// The verdict in a sentence.
pub fn verdict(record: &RunRecord) -> String {
    match record.verdict {
        Verdict::Held => {
            let checks = record.properties.iter().map(|property| property.checks).sum();
            format!("everything held, in {}", pluralise(checks, "check"))
        }
        Verdict::Undecided => "the run is inconclusive".into(),
        Verdict::Violated => match record.violations.as_slice() {
            [] => "a check failed".into(),
            [one] => format!("{} did not hold", title(one)),
            [first, rest @ ..] => {
                format!("{} did not hold, and {} more", title(first), rest.len())
            }
        },
    }
}

/// Like [`measured`], with the writes of this run that the expectation leaves out.
pub(crate) fn measured_in(record: &RunRecord, judged: &Expectation) -> String {
    let mut text = judged.measurement();
    if judged.name == "writes_accepted_min" && record.writes.refused > 0 {
        text += ", counting only healthy nodes";
    }
    if ["no_lost_writes", "converges_within", "propagation_p99_max"].contains(&judged.name.as_str()) {
        if let Some(losses) = summary::losses(record) {
            text += &format!(", not counting {losses}");
        }
        if record.has_entries() {
            text += if judged.name == "no_lost_writes" {
                "; entries are not counted"
            } else {
                "; entries are not timed"
            };
        }
    }
    text
}

/// An expectation with its measured value and its result.
pub(crate) fn expectation(record: &RunRecord, judged: &Expectation) -> String {
    let mark = if judged.held { "held" } else { "MISSED" };
    format!("{} {}: {} ({mark})", judged.name, judged.bound, measured_in(record, judged))
}

/// The title of a violation: `invariant 3, no-acknowledged-write-lost`.
pub fn title(violation: &Violation) -> String {
    match violation.property {
        Some(number) => format!("invariant {number}, {}", violation.name),
        None if violation.name.starts_with(crate::checks::journal::ASSERTION) => violation.name.clone(),
        None => format!("expectation {}", violation.name),
    }
}

/// Explains the verdict: the first violation and its likely cause, the reasons for an undecided run, or the faults and
/// outcome of a run that held.
pub fn cause(record: &RunRecord) -> String {
    if let Some(violation) = record.violations.first() {
        return violated(record, violation) + &filled(record);
    }
    if record.verdict == Verdict::Undecided {
        let reasons = record.undecided.join("; ");
        return if reasons.is_empty() { "Nothing was checked.".into() } else { sentence(&reasons) };
    }
    let fired = record.faults.iter().filter(|fault| fault.fired > 0 && !fault.is_action()).count() as u64;
    let actions = record.faults.iter().filter(|fault| fault.is_action()).count() as u64;
    let hostile = record.nodes.iter().filter(|node| node.behaviour != "honest").count() as u64;
    let struck = (fired > 0).then(|| format!("{} injected", pluralise(fired, "fault")));
    let lied = (hostile > 0).then(|| format!("{} violated the protocol", pluralise(hostile, "node")));
    let acted = (actions > 0).then(|| format!("{} taken", pluralise(actions, "operator action")));
    let went: Vec<String> = struck.into_iter().chain(lied).chain(acted).collect();
    let went = if went.is_empty() { "No fault was injected.".into() } else { sentence(&went.join(", and ")) };
    let has_entries = record.has_entries();
    let subject = if has_entries { "Apart from expiring entries, all" } else { "All" };
    let heal = if fired == 0 { "the end of the duration" } else { "the last heal" };
    let settled = match record.timings.convergence_us {
        Some(0) if has_entries && record.propagation.arrivals == 0 => String::new(),
        Some(0) => format!(" {subject} honest nodes had already converged at {heal}."),
        Some(us) => format!(" {subject} honest nodes converged {} after {heal}.", time(us)),
        None => String::new(),
    };
    let intact = if has_entries { "and no write to a document lost" } else { "none lost" };
    let kept = summary::losses(record).unwrap_or_else(|| {
        format!("{} acknowledged, {intact}", pluralise(record.writes.acknowledged, "write"))
    });
    let kept = format!(" {kept}.");
    went + &settled + &kept + &filled(record)
}

/// A sentence about the disks that became full, or an empty string.
fn filled(record: &RunRecord) -> String {
    let mut full: Vec<(u64, &str)> =
        record.nodes.iter().filter_map(|node| Some((node.disk_full_us?, node.name.as_str()))).collect();
    full.sort_unstable();
    match full.as_slice() {
        [] => String::new(),
        [(at, name)] => format!(" The disk of {name} was full from {} on.", time(*at)),
        [(at, name), rest @ ..] => {
            let more = pluralise(rest.len() as u64, "disk");
            format!(" The disk of {name} was full from {} on, and {more} later.", time(*at))
        }
    }
}

fn violated(record: &RunRecord, violation: &Violation) -> String {
    let missed = record.expectations.iter().find(|judged| judged.name == violation.name && !judged.held);
    if let (None, Some(judged)) = (violation.property, missed) {
        let fault =
            likely_cause(record, violation).map_or(String::new(), |cause| format!(" Likely cause: {cause}."));
        let uncharged = if judged.name == "offences_min" { uncharged(record) } else { String::new() };
        let measured = measured_in(record, judged);
        return format!("Expected {} {}, measured {measured}.{uncharged}{fault}", judged.name, judged.bound);
    }
    let place = match (violation.node, &violation.document) {
        (Some(node), Some(document)) => format!(", at {} in {document}", record.node_name(node)),
        (Some(node), None) => format!(", at {}", record.node_name(node)),
        (None, Some(document)) => format!(", in {document}"),
        (None, None) => String::new(),
    };
    let culprits = culprits(record, violation).map(|culprits| format!(" Responsible: {culprits}."));
    let blamed = likely_cause(record, violation).map(|cause| format!(" Likely cause: {cause}."));
    let blamed = match (culprits, blamed) {
        (None, None) => " No fault was identified as the cause.".into(),
        (culprits, blamed) => culprits.unwrap_or_default() + &blamed.unwrap_or_default(),
    };
    format!("{} Detected at {}{place}.{blamed}", sentence(&violation.words), time(violation.at_us))
}

/// Describes a fault: `partition (halves: east | west)`, or `restart at node-0` if it has no details beyond its kind.
pub fn fault(record: &RunRecord, fault: &FaultRecord) -> String {
    let what = describe_fault(record, fault);
    match what.strip_prefix(&fault.kind.replace('-', " ")) {
        Some(whom) if whom.is_empty() || whom.starts_with([' ', ',', ';']) => format!("{}{whom}", fault.kind),
        _ => format!("{} ({what})", fault.kind),
    }
}

/// Describes a fault and the affected nodes: its own description if that adds to the kind, otherwise the kind and the
/// node names.
pub fn describe_fault(record: &RunRecord, fault: &FaultRecord) -> String {
    let kind = fault.kind.replace('-', " ");
    if !fault.words.is_empty() && fault.words.replace('-', " ") != kind {
        return fault.words.clone();
    }
    let mut nodes: Vec<u32> = fault.spans.iter().flat_map(|span| span.nodes.iter().copied()).collect();
    nodes.sort_unstable();
    nodes.dedup();
    if nodes.is_empty() || nodes.len() == record.nodes.len() {
        return kind;
    }
    let names: Vec<&str> = nodes.iter().take(NAMES_MAX).map(|node| record.node_name(*node)).collect();
    let more = nodes.len() - names.len();
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{kind} at {}{more}", names.join(", "))
}

/// Describes a fault's effect: `518 commits refused`, `1 process killed`.
pub fn fault_effect(fault: &FaultRecord) -> String {
    if fault.fired != 1 {
        return format!("{} {}", count(fault.fired), fault.counted);
    }
    let one = match fault.counted.split_once(' ') {
        Some(("frames,", _)) => "frame, dial or connection cut".to_owned(),
        Some(("processes", rest)) => format!("process {rest}"),
        Some((several, rest)) => format!("{} {rest}", several.trim_end_matches('s')),
        None => fault.counted.clone(),
    };
    format!("1 {one}")
}

/// Totals of late and lost writes per node and fault. For older records without totals, they are computed from
/// `missed`.
pub fn waits(record: &RunRecord) -> Vec<Waited> {
    if !record.waits.is_empty() {
        return record.waits.clone();
    }
    let mut all: BTreeMap<(u32, Option<u32>), Waited> = BTreeMap::new();
    for missed in &record.missed {
        let empty = Waited { node: missed.node, fault: missed.fault, ..Waited::default() };
        let waited = all.entry((missed.node, missed.fault)).or_insert(empty);
        let Some(until) = missed.until_us else {
            waited.never += 1;
            continue;
        };
        waited.late += 1;
        let took = until.saturating_sub(missed.since_us);
        if took > waited.longest_us {
            waited.longest_us = took;
            waited.since_us = missed.since_us;
        }
    }
    all.into_values().collect()
}

/// Maximum number of nodes named in a sentence.
const NAMES_MAX: usize = 4;

/// Names the nodes responsible for a violation, if known: `node-1, and liar-0, which is hostile (forge)`.
pub fn culprits(record: &RunRecord, violation: &Violation) -> Option<String> {
    let mut named: Vec<String> =
        violation.culprits.iter().take(NAMES_MAX).map(|node| who(record, violation, *node)).collect();
    if violation.culprits.len() > NAMES_MAX {
        named.push("…".into());
    }
    (!named.is_empty()).then(|| named.join(", and "))
}

/// A node's name, with its hostile behaviour if it has one.
fn who(record: &RunRecord, violation: &Violation, node: u32) -> String {
    let name = record.node_name(node).to_owned();
    let behaviour = record.nodes.get(node as usize).map_or("", |node| node.behaviour.as_str());
    if !matches!(behaviour, "honest" | "") {
        return format!("{name}, which is hostile ({behaviour})");
    }
    let struck = |fault: &&FaultRecord| {
        fault.kind == "hostile" && fault.spans.iter().any(|span| span.nodes.contains(&node))
    };
    let blamed = violation.fault.and_then(|fault| record.faults.get(fault as usize)).filter(struck);
    match blamed.or(record.faults.iter().find(struck)) {
        Some(fault) => {
            let does = fault.words.split(" at ").next().unwrap_or_default();
            format!("{name}, which was hostile ({does})")
        }
        None => name,
    }
}

/// A sentence that names the hostile nodes to which no protocol violation was attributed, or an empty string.
fn uncharged(record: &RunRecord) -> String {
    let hostile = record.nodes.iter().filter(|node| node.behaviour != "honest" && node.offences_done == 0);
    let names: Vec<String> =
        hostile.take(NAMES_MAX).map(|node| format!("{} ({})", node.name, node.behaviour)).collect();
    if names.is_empty() {
        String::new()
    } else {
        format!(" No violation was attributed to {}.", names.join(", "))
    }
}

/// The fault that caused a violation, if one was identified.
pub fn blamed<'a>(record: &'a RunRecord, violation: &Violation) -> Option<&'a FaultRecord> {
    record.faults.get(violation.fault? as usize)
}

/// `words` as a sentence: a capital first, a full stop last.
pub fn sentence(words: &str) -> String {
    let mut letters = words.trim().chars();
    let first: String = letters.next().map(|first| first.to_uppercase().collect()).unwrap_or_default();
    let rest = letters.as_str().trim_end_matches('.');
    format!("{first}{rest}.")
}

/// Describes a write that a node received but did not hold afterwards.
pub fn received(record: &RunRecord, missed: &Missed) -> Option<String> {
    let received = missed.received.as_ref()?;
    let before = received.before.map_or(String::new(), |write| {
        let known = record.missed.iter().find(|missed| missed.write == write);
        let by = known.map_or(String::new(), |missed| format!(" of {}", record.node_name(missed.author)));
        format!(" before write {write}{by}, which it depends on")
    });
    let then = match (received.accepted, missed.until_us) {
        (true, _) => "accepted it, but did not store it",
        (false, None) => "buffered it, and never applied it",
        (false, Some(_)) => "buffered it until then",
    };
    let at = time(received.at_us);
    let from = record.node_name(received.from);
    Some(format!("received it from {from} at {at}{before}, {then}"))
}

/// Describes the fault that delayed a write, if one was identified.
pub fn because(record: &RunRecord, fault: Option<u32>) -> String {
    let fault = fault.and_then(|fault| record.faults.get(fault as usize));
    fault.map_or_else(|| "no fault identified".into(), |fault| self::fault(record, fault))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Received;

    #[test]
    fn a_missed_expectation_is_reported_with_its_measured_value() {
        let mut record = super::super::sample::violated();
        let name = "converges_within".to_owned();
        record.expectations = vec![Expectation {
            name: name.clone(),
            bound: "at most 1s".into(),
            measured: Some("5244730us".into()),
            held: false,
        }];
        record.violations = vec![Violation { name, ..Violation::default() }];
        record.missed.clear();
        assert_eq!(cause(&record), "Expected converges_within at most 1s, measured 5.2 s.");
    }

    #[test]
    fn a_disk_that_reached_its_capacity_is_named() {
        let mut record = super::super::sample::held();
        record.nodes[1].disk_full_us = Some(63_000_000);
        let description = format!("The disk of {} was full from 1 min 3 s on.", record.nodes[1].name);
        assert!(cause(&record).ends_with(&description), "{}", cause(&record));
    }

    #[test]
    fn writes_lost_with_a_disk_are_reported() {
        let mut record = super::super::sample::held();
        assert!(cause(&record).contains(" acknowledged, none lost."), "{}", cause(&record));
        record.writes.lost_with_disks = 3;
        assert!(
            cause(&record).contains("3 of 358 acknowledged writes lost with a disk"),
            "{}",
            cause(&record)
        );
    }

    #[test]
    fn a_node_that_is_hostile_from_the_start_is_reported() {
        let mut record = super::super::sample::held();
        record.nodes[1].behaviour = "forge".into();
        assert!(cause(&record).contains("1 node violated the protocol"), "{}", cause(&record));
        record.faults.clear();
        assert!(cause(&record).starts_with("1 node violated"), "{}", cause(&record));
    }

    #[test]
    fn responsible_nodes_are_named_with_their_behaviour() {
        let mut record = super::super::sample::violated();
        record.nodes[1].behaviour = "forge".into();
        record.missed.clear();
        record.violations = vec![Violation {
            property: Some(5),
            words: "took change 3 for west-1's, which never signed it".into(),
            node: Some(0),
            culprits: vec![0, 1],
            ..Violation::default()
        }];
        let (first, second) = (record.nodes[0].name.clone(), record.nodes[1].name.clone());
        let description = format!("Responsible: {first}, and {second}, which is hostile (forge).");
        assert!(cause(&record).ends_with(&description), "{}", cause(&record));
    }

    #[test]
    fn an_accepted_but_lost_write_is_distinguished_from_a_buffered_one() {
        let mut record = super::super::sample::violated();
        let come = Received { at_us: 2_000_000, from: 0, accepted: true, before: Some(7) };
        let missed = Missed { received: Some(come.clone()), ..record.missed[0].clone() };
        let description = received(&record, &missed).expect("it came");
        assert!(description.contains("at 2 s before write 7, which it depends on"), "{description}");
        assert!(description.ends_with("did not store it"), "{description}");
        record.missed.clear();
        let waits = Missed { received: Some(Received { accepted: false, ..come }), until_us: None, ..missed };
        assert!(
            received(&record, &waits).is_some_and(|description| description.ends_with("never applied it"))
        );
        assert_eq!(received(&record, &Missed { received: None, ..waits }), None);
    }

    #[test]
    fn a_fault_is_described_with_its_nodes_and_effect_count() {
        let mut record = super::super::sample::violated();
        let mut full = FaultRecord {
            kind: "disk-full".into(),
            words: "disk full at west-1".into(),
            fired: 1,
            counted: "commits refused".into(),
            ..FaultRecord::default()
        };
        assert_eq!(fault(&record, &full), "disk-full at west-1");
        full.words = "disk full".into();
        full.spans = record.faults[1].spans.clone();
        assert_eq!(fault(&record, &full), "disk-full at west-1");
        assert_eq!(
            (fault_effect(&full), fault_effect(&record.faults[1])),
            ("1 commit refused".into(), "3 writes lost".into())
        );
        full.counted = "processes killed".into();
        assert_eq!(fault_effect(&full), "1 process killed");
        record.faults[0].words = "halves: east | west".into();
        assert_eq!(fault(&record, &record.faults[0]), "partition (halves: east | west)");
    }

    #[test]
    fn the_cause_names_place_time_and_fault() {
        let record = super::super::sample::violated();
        let cause = cause(&record);
        for part in ["west-1", "config/web", "1 min 35 s", "lose-unsynced"] {
            assert!(cause.contains(part), "{part}: {cause}");
        }
        let held = super::super::sample::held();
        assert!(super::cause(&held).contains("2.4 s after the last heal"), "{}", super::cause(&held));
    }
}
