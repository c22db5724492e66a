//! The terminal summary of runs, starting with the verdict.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::{coverage, data, seeds, summary};
use crate::record::data::SUMMARY_ITEMS_MAX;
use crate::record::{RunRecord, Verdict};
use crate::report::descriptions;
use crate::scenario::formatting;

/// Maximum number of runs to show in full. Beyond it, only those that did not hold are shown in full.
const RUNS_SHOWN_MAX: usize = 5;

/// The colour mode of the summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colour {
    /// For a terminal.
    On,
    /// For a pipe, or where `NO_COLOR` is set.
    Off,
}

/// The files written for a run, as a command and a path that can be pasted into a shell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutputFiles {
    /// The command that explains it, if it was stored.
    pub explain: Option<String>,
    /// Its HTML report, if one was made.
    pub page: Option<String>,
}

/// Sanitises `text` by replacing control characters other than newlines, and bidirectional controls. Runs and
/// scenarios may be untrusted.
pub fn sanitise(text: &str) -> String {
    text.replace(|c: char| starling_api::command::is_terminal_control(c) && c != '\n', "\u{fffd}")
}

/// Formats the summary of several runs. `kept` lists the files written for each.
pub fn summary(records: &[RunRecord], kept: &[OutputFiles], colour: Colour) -> String {
    let mut out = String::new();
    let _ = writeln!(out, "{}  {}", badge(super::verdict(records), colour), summary::verdicts(records));
    let few = records.len() <= RUNS_SHOWN_MAX;
    let is_shown = |record: &RunRecord| few || record.verdict != Verdict::Held;
    let none = OutputFiles::default();
    let with_files =
        || records.iter().enumerate().map(|(place, record)| (record, kept.get(place).unwrap_or(&none)));
    for (record, kept) in with_files().filter(|(record, _)| is_shown(record)) {
        out.push('\n');
        run(record, colour, &mut out);
        files(kept, "", &mut out);
    }
    let has_outcomes = records.windows(2).any(|pair| {
        pair[0].scenario == pair[1].scenario
            && pair[0].data.as_ref().is_some_and(|data| data.outcome.is_some())
    });
    if !few || has_outcomes {
        table(records, &mut out);
        for (record, kept) in with_files().filter(|(record, kept)| !is_shown(record) && kept.page.is_some()) {
            files(kept, &format!("  (seed {}, the worst run)", record.seed), &mut out);
        }
    }
    if kept.iter().all(|kept| *kept == none) {
        out.push('\n');
        line(
            &mut out,
            "stored",
            "nothing; --report writes an HTML report, --out DIR saves runs for explain and replay",
        );
    }
    out
}

/// Prints the `explain` command and the report's path.
fn files(kept: &OutputFiles, note: &str, out: &mut String) {
    if let Some(command) = &kept.explain {
        line(out, "explain", command);
    }
    if let Some(page) = &kept.page {
        line(out, "report", &format!("{page}{note}"));
    }
}

fn badge(verdict: Verdict, colour: Colour) -> String {
    let word = verdict.word().to_uppercase();
    let code = match verdict {
        Verdict::Held => "32",
        Verdict::Undecided => "33",
        Verdict::Violated => "31",
    };
    match colour {
        Colour::On => format!("\u{1b}[1;{code}m{word}\u{1b}[0m"),
        Colour::Off => word,
    }
}

fn run(record: &RunRecord, colour: Colour, out: &mut String) {
    let _ = writeln!(
        out,
        "{}  {}  seed {}  {}",
        badge(record.verdict, colour),
        sanitise(&record.scenario).replace('\n', " "),
        record.seed,
        descriptions::verdict(record),
    );
    // A scenario with its own data shows that data before the cause.
    let is_own = record.data.as_ref().is_some_and(|data| data.is_own);
    if !is_own {
        line(out, "", &descriptions::cause(record));
    }
    for (label, text) in record.data.iter().flat_map(|data| data::lines(record, data, SUMMARY_ITEMS_MAX)) {
        line(out, label, &text.replace('\n', " "));
    }
    if is_own {
        line(out, "outcome", &descriptions::cause(record));
    }
    if let Some(planted) = &record.planted {
        line(out, "planted", &format!("this build has an injected defect: {planted}"));
    }
    for judged in &record.expectations {
        line(out, "expected", &descriptions::expectation(record, judged));
    }
    for fault in record.faults.iter().filter(|fault| !fault.is_action()) {
        let drawn = if fault.drawn { ", drawn" } else { "" };
        let did = match fault.fired {
            0 => "NEVER FIRED".to_owned(),
            _ => descriptions::fault_effect(fault),
        };
        line(out, "fault", &format!("{}{drawn}: {did}", descriptions::fault(record, fault)));
    }
    for action in record.faults.iter().filter(|fault| fault.is_action()) {
        let at = formatting::time(action.spans.first().map_or(0, |span| span.from_us));
        line(out, "action", &format!("{at}: {}{}", action.words, if action.drawn { ", drawn" } else { "" }));
    }
    coverage::lines(record, SUMMARY_ITEMS_MAX)
        .iter()
        .for_each(|(label, text)| line(out, label, &text.replace('\n', " ")));
    let unchecked = record.properties.iter().filter(|property| !property.was_checked());
    let unchecked: Vec<&str> = unchecked.map(|property| property.name.as_str()).collect();
    if colour == Colour::On || is_own {
        let reason = if record.is_real() {
            "that need the simulator or other features"
        } else {
            "about other features"
        };
        let invariants = formatting::pluralise(unchecked.len() as u64, "invariant");
        line(out, "skipped", &format!("not checked: {invariants} {reason}"));
    } else if !unchecked.is_empty() {
        line(out, "skipped", &format!("not checked: {}", unchecked.join(", ")));
    }
    measurements(record, out);
    if !record.is_real() {
        line(out, "trace", &record.trace_hash);
    }
    line(out, "again", &record.replay);
}

fn measurements(record: &RunRecord, out: &mut String) {
    line(out, "writes", &summary::writes(record));
    if let Some(bytes) = record.bytes.last() {
        let text = format!(
            "{} useful, {} redundant, {} control",
            formatting::bytes(bytes.useful),
            formatting::bytes(bytes.redundant),
            formatting::bytes(bytes.control)
        );
        line(out, "bytes", &text);
    }
    let took = record.timings;
    if record.is_real() {
        return line(out, "time", &format!("{} on real processes", formatting::time(took.virtual_us)));
    }
    let speed = took.virtual_us.checked_div(took.real_us).unwrap_or_default();
    let text = format!(
        "{} in {} ({}× real time), {}",
        formatting::time(took.virtual_us),
        formatting::time(took.real_us),
        formatting::count(speed),
        formatting::pluralise(took.events, "event"),
    );
    line(out, "time", &text);
}

fn line(out: &mut String, name: &str, text: &str) {
    let _ = writeln!(out, "  {name:<9} {}", sanitise(text));
}

/// Sums up the runs of each scenario.
fn table(records: &[RunRecord], out: &mut String) {
    let mut names: Vec<&str> = records.iter().map(|record| record.scenario.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    let width = names.iter().map(|name| name.chars().count()).max().unwrap_or_default();
    out.push('\n');
    for name in names {
        let runs: Vec<_> = records.iter().filter(|record| record.scenario == name).collect();
        let held = runs.iter().filter(|record| record.verdict == Verdict::Held).count();
        let mut settled: Vec<u64> = runs.iter().filter_map(|record| record.timings.convergence_us).collect();
        settled.sort_unstable();
        let spread = match (settled.get(settled.len() / 2), settled.last()) {
            (Some(median), Some(most)) => {
                let subject = if runs[0].has_entries() { "documents " } else { "" };
                let never = match runs.len() - settled.len() {
                    0 => String::new(),
                    never => format!(", {never} never converged"),
                };
                format!(
                    "{subject}converged in {} (median), {} (slowest){never}",
                    formatting::time(*median),
                    formatting::time(*most)
                )
            }
            _ => "never converged".into(),
        };
        let conflicts = runs.iter().filter_map(|record| Some(record.data.as_ref()?.conflicts_total)).max();
        let conflicts = conflicts
            .map(|most| format!(", at most {}", formatting::pluralise(most, "conflict")))
            .unwrap_or_default();
        let _ =
            writeln!(out, "  {:<width$}  {held} of {} held, {spread}{conflicts}", sanitise(name), runs.len());
        seeds::lines(runs.iter().copied()).iter().for_each(|(label, text)| line(out, label, text));
        let caveats = BTreeSet::from_iter(runs.iter().flat_map(|record| coverage::caveats(record)));
        caveats.iter().for_each(|(label, text)| line(out, label, text));
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample::{held, violated};
    use super::*;

    #[test]
    fn the_verdict_comes_first_and_the_command_is_there() {
        let text = summary(&[violated()], &[], Colour::Off);
        assert!(text.starts_with("VIOLATED  0 of 1 run held, 1 violated\n"), "{text}");
        assert!(text.contains("again     starling sim run sample.toml --seed 7"), "{text}");
        assert!(!text.contains('\u{1b}'));
    }

    #[test]
    fn control_characters_in_a_record_are_not_printed() {
        let mut record = violated();
        record.scenario = "\u{1b}[2J".into();
        record.replay = "\u{9b}31m".into();
        let records = vec![record; 9];
        let text = summary(&records[..1], &[], Colour::Off) + &summary(&records, &[], Colour::Off);
        assert!(!text.contains(['\u{1b}', '\u{9b}']), "{text:?}");
    }

    #[test]
    fn saved_files_are_listed_with_the_explain_command() {
        let kept =
            OutputFiles { explain: Some("sim explain a-7.json".into()), page: Some("a-7.html".into()) };
        let text = summary(&[violated()], std::slice::from_ref(&kept), Colour::Off);
        assert!(text.contains("explain   sim explain a-7.json\n  report    a-7.html\n"), "{text}");
        assert!(summary(&[held()], &[], Colour::Off).contains("--out DIR"));
        let many = vec![held(); 9];
        let mut files = vec![OutputFiles::default(); 8];
        files.push(kept);
        let text = summary(&many, &files, Colour::Off);
        assert!(text.contains("report    a-7.html  (seed 7, the worst run)"), "{text}");
    }

    #[test]
    fn of_many_runs_only_the_failing_ones_are_shown_whole() {
        let mut records = vec![held(); 9];
        records.push(violated());
        let text = summary(&records, &[], Colour::Off);
        assert_eq!(text.matches("seed 7").count(), 2, "{text}");
        assert!(text.contains("9 of 10 held"), "{text}");
    }
}
