//! The text of `sim explain`: violations, then lost and late writes by node and fault.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt::Write as _;

use crate::record::data::Step;
use crate::record::{Expectation, Missed, RunRecord, Violation, Waited};
use crate::report::descriptions;
use crate::scenario::formatting;

/// Maximum entries per section.
const LINES_MAX: usize = 12;

/// Maximum (node, fault) rows in the section on late writes.
const WAITS_MAX: usize = 24;

/// The explanation as text, starting with what happened to the data.
pub fn explain(record: &RunRecord) -> String {
    let data = record.data.as_ref();
    let mut out = String::new();
    let _ = writeln!(out, "{}: {} (seed {})", record.verdict.word(), record.scenario, record.seed);
    let _ = writeln!(out, "{}", descriptions::cause(record));
    if let Some(planted) = &record.planted {
        let _ = writeln!(out, "This build has an injected defect: {planted}.");
    }
    if let Some(data) = data {
        out.push_str("\nwhat happened to the data\n");
        for (label, text) in super::data::lines(record, data, LINES_MAX) {
            let _ = writeln!(out, "  {label:<9} {text}");
        }
    }
    violations(record, &mut out);
    expectations(record, &mut out);
    lost_with_disks(record, data.map_or(&[], |data| &data.lost), &mut out);
    data.and_then(|data| data.fates.as_ref()).into_iter().for_each(|fates| taken(record, fates, &mut out));
    lost(record, &mut out);
    waited(record, &mut out);
    silent(record, &mut out);
    let _ = writeln!(out, "\nrun it again:  {}", record.replay);
    out
}

fn violations(record: &RunRecord, out: &mut String) {
    for (index, violation) in record.violations.iter().take(LINES_MAX).enumerate() {
        if index == 0 {
            out.push_str("\nviolations\n");
        }
        match expectation(record, violation) {
            Some(judged) => {
                let name = &judged.name;
                let bound = &judged.bound;
                let measured = descriptions::measured_in(record, judged);
                let _ = writeln!(out, "  {:>12}  expected {name} {bound}, measured {measured}", "whole run");
            }
            None => {
                let node =
                    violation.node.map_or(String::new(), |node| format!(" at {}", record.node_name(node)));
                let time = formatting::time(violation.at_us);
                let title = descriptions::title(violation);
                let _ = writeln!(out, "  {time:>12}  {title}{node}: {}", violation.words);
            }
        }
        if let Some(culprits) = descriptions::culprits(record, violation) {
            let _ = writeln!(out, "  {:>12}  responsible: {culprits}", "");
        }
        if let Some(cause) = descriptions::likely_cause(record, violation) {
            let _ = writeln!(out, "  {:>12}  likely cause: {cause}", "");
        }
    }
    more(record.violations.len() as u64, LINES_MAX, out);
}

/// The failed expectation behind a violation, if any. It applies to the whole run and has no time.
fn expectation<'a>(record: &'a RunRecord, violation: &Violation) -> Option<&'a Expectation> {
    let missed = |judged: &&Expectation| judged.name == violation.name && !judged.held;
    record.expectations.iter().find(missed).filter(|_| violation.property.is_none())
}

/// Lists the failed expectations that were not already listed as violations.
fn expectations(record: &RunRecord, out: &mut String) {
    let listed = |name: &str| {
        record
            .violations
            .iter()
            .take(LINES_MAX)
            .any(|listed| listed.property.is_none() && listed.name == name)
    };
    for judged in record.expectations.iter().filter(|judged| !judged.held && !listed(&judged.name)) {
        let measured = descriptions::measured_in(record, judged);
        let _ = writeln!(out, "  expected {} {}, measured {measured}", judged.name, judged.bound);
    }
}

fn lost_with_disks(record: &RunRecord, listed: &[Step], out: &mut String) {
    let all = record.writes.lost_with_disks;
    if all > 0 {
        let _ = writeln!(
            out,
            "\nlost with a disk: {}",
            formatting::pluralise(all, super::summary::acknowledged(record).1)
        );
    }
    for Step { at_us, node, text } in listed.iter().take(LINES_MAX) {
        let _ = writeln!(out, "  {} wrote {text} at {}", record.node_name(*node), formatting::time(*at_us));
    }
    if !listed.is_empty() {
        more(all, listed.len().min(LINES_MAX), out);
    }
}

fn taken(record: &RunRecord, fates: &crate::record::data::Fates, out: &mut String) {
    if fates.taken() > 0 {
        let _ = writeln!(
            out,
            "\ndropped, hidden or erased: {}",
            formatting::pluralise(fates.taken(), "acknowledged change")
        );
    }
    for Step { at_us, node, text } in fates.listed.iter().take(LINES_MAX) {
        let _ = writeln!(out, "  {} at {}, to {text}", record.node_name(*node), formatting::time(*at_us));
    }
    more(fates.taken(), fates.listed.len().min(LINES_MAX), out);
}

/// Lists the writes that never arrived.
fn lost(record: &RunRecord, out: &mut String) {
    let lost: Vec<&Missed> = record.missed.iter().filter(|missed| missed.until_us.is_none()).collect();
    if lost.is_empty() {
        return;
    }
    let all: u64 = descriptions::waits(record).iter().map(|waited| waited.never).sum();
    let _ = writeln!(out, "\nstill missing at the end: {}", of_which(all, lost.len()));
    for missed in lost.iter().take(LINES_MAX) {
        let _ = writeln!(
            out,
            "  {} is missing write {} by {} in {}, acknowledged at {} ({})",
            record.node_name(missed.node),
            missed.write,
            record.node_name(missed.author),
            missed.document,
            formatting::time(missed.since_us),
            descriptions::because(record, missed.fault),
        );
        if let Some(received) = descriptions::received(record, missed) {
            let _ = writeln!(out, "    {} {received}", record.node_name(missed.node));
        }
    }
    more(all, LINES_MAX, out);
}

/// Lists the longest delays, by node and fault.
fn waited(record: &RunRecord, out: &mut String) {
    let mut waits = descriptions::waits(record);
    waits.retain(|waited| waited.late > 0);
    if waits.is_empty() {
        return;
    }
    waits.sort_by_key(|waited| (Reverse(waited.longest_us), waited.node));
    let all: u64 = waits.iter().map(|waited| waited.late).sum();
    let kept = record.missed.iter().filter(|missed| missed.until_us.is_some()).count();
    let _ = writeln!(out, "\nwho waited longest, of {} that arrived late", of_which(all, kept));
    let shown = shown(&waits);
    for waited in &shown {
        let _ = writeln!(
            out,
            "  {} waited up to {} for {}, since {} ({})",
            record.node_name(waited.node),
            formatting::time(waited.longest_us),
            formatting::pluralise(waited.late, "change"),
            formatting::time(waited.since_us),
            descriptions::because(record, waited.fault),
        );
    }
    more(waits.len() as u64, shown.len(), out);
}

/// Selects the longest delay of each fault, so that no fault hides another, then the longest remaining delays.
fn shown(waits: &[Waited]) -> Vec<Waited> {
    let mut faults = BTreeSet::new();
    // Not `filter(…).take(WAITS_MAX).count()`: LLVM 22 unrolls that, and analyses the loops in exponential time.
    let (mut shown, others): (Vec<Waited>, Vec<Waited>) =
        waits.iter().partition(|waited| faults.insert(waited.fault));
    shown.extend(others);
    shown.truncate(WAITS_MAX);
    shown.sort_by_key(|waited| (Reverse(waited.longest_us), waited.node));
    shown
}

/// Formats a count of deliveries, and notes how many of them the record lists if it does not list all.
fn of_which(all: u64, kept: usize) -> String {
    let kept = kept as u64;
    let all_words =
        format!("{} {}", formatting::count(all), if all == 1 { "delivery" } else { "deliveries" });
    if kept >= all {
        all_words
    } else {
        format!("{all_words} (of which {} are kept)", formatting::count(kept))
    }
}

/// Lists the faults that had no effect.
fn silent(record: &RunRecord, out: &mut String) {
    for fault in record.faults.iter().filter(|fault| fault.fired == 0) {
        let _ = writeln!(out, "\nnever fired: {}", descriptions::fault(record, fault));
    }
}

fn more(all: u64, shown: usize, out: &mut String) {
    let left = all.saturating_sub(shown as u64);
    if left > 0 {
        let _ = writeln!(out, "  … and {} more", formatting::count(left));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_writes_are_listed_with_node_time_and_fault() {
        let text = explain(&super::super::sample::violated());
        for part in [
            "violated: sample (seed 7)",
            "west-1 is missing write 41 by west-1 in config/web",
            "acknowledged at 1 min 30 s",
            "lose-unsynced (power fails at west-1)",
            "east-0 waited up to 58 s for 2 changes",
            "run it again:  starling sim run sample.toml --seed 7",
        ] {
            assert!(text.contains(part), "{part} in\n{text}");
        }
    }

    #[test]
    fn a_fault_that_never_fired_is_named() {
        let mut record = super::super::sample::violated();
        record.faults[0].fired = 0;
        assert!(explain(&record).contains("never fired: partition"));
    }

    #[test]
    fn late_writes_beyond_the_stored_list_are_counted() {
        let mut record = super::super::sample::violated();
        let wait = |node: u32, fault: u32, late: u64, longest_us: u64| Waited {
            node,
            fault: Some(fault),
            late,
            longest_us,
            ..Waited::default()
        };
        record.waits =
            (0..6).flat_map(|node| [wait(node, 0, 900, 60_000_000), wait(node, 0, 1, 9)]).collect();
        record.waits.extend((0..30).map(|_| wait(1, 0, 1, 50_000_000)));
        record.waits.push(wait(4, 1, 7, 2_000_000));
        let text = explain(&record);
        assert!(text.contains("5\u{202f}443 deliveries (of which 3 are kept) that arrived late"), "{text}");
        assert!(text.contains("west-1 waited up to 2 s for 7 changes"), "{text}");
        assert!(text.contains("… and 19 more"), "{text}");
    }

    #[test]
    fn a_missed_expectation_is_listed_once_in_readable_units() {
        let mut record = super::super::sample::violated();
        record.expectations[0].measured = Some("3448073us".into());
        let text = explain(&record);
        assert!(text.contains("whole run  expected converges_within 30s, measured 3.4 s"), "{text}");
        assert_eq!(text.matches("expected converges_within").count(), 1, "{text}");
        assert!(!text.contains("3448073"), "{text}");
    }
}
