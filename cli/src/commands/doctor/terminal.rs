//! Prints the report of `doctor` on a terminal: the verdict, then the problems, each with its next step.
//!
//! Text is wrapped, not truncated, because the end often matters most. A command stays on one line, so that it can be
//! pasted.

use std::collections::BTreeMap;
use std::io;

use super::check::{Check, FREE_SPACE, MEMBERS, PEERS, SEED, State};
use super::{DoctorArgs, Report};
use crate::terminal::format::counted;
use crate::terminal::output::{Colour, Output};
use crate::terminal::wrap::wrapped;

/// Width of the column of states.
const STATE_COLUMNS: usize = 9;

/// Minimum width for printing a message beside its check name.
const TEXT_COLUMNS_MIN: usize = 40;

/// Indent of text that does not fit beside the check name.
const INDENT_MIN: usize = 2;

/// Maximum results of one check without `--verbose`. An outage in a large fleet causes many that are alike.
const ALIKE_MAX: usize = 3;

/// The programs that suggested commands run.
const PROGRAMS: [&str; 8] = ["starling", "chmod", "df", "ip", "ls", "ss", "systemctl", "timedatectl"];

/// The words in suggested commands that the user must replace, and what with.
const PLACEHOLDERS: [(&str, &str); 10] = [
    ("HOST", "the host name or address of another member"),
    ("NAME", "a name for the new space"),
    ("TICKET", "the output of `starling invite` on an admin's node"),
    ("FILE", "the path of a backup"),
    ("DIR", "the node's data directory"),
    ("DOC", "the document's name"),
    ("MEMBER", "the member's name"),
    ("KEEPER", "the keeper's name"),
    ("KEY", "the member's key"),
    ("ID", "the ID that `starling space retention` shows"),
];

pub(super) fn print(report: &Report, args: &DoctorArgs, out: &mut Output) -> io::Result<()> {
    let (colour, verdict) = verdict(report);
    out.prose((None, ""), (Some(colour), &verdict))?;
    let shown = if args.verbose { report.checks.iter().collect() } else { notable(report, args) };
    let names = shown.iter().map(|check| label(check).len()).max().unwrap_or_default();
    for check in &shown {
        print_check(check, names, out)?;
    }
    let skipped = Vec::from_iter(report.checks.iter().filter(|check| check.skipped).map(label));
    if !skipped.is_empty() {
        let checks = skipped.join(", ");
        let text = format!("The node is remote. Skipped, because they need its host: {checks}.");
        out.prose((None, ""), (Some(Colour::Dim), &text))?;
        if shown.iter().any(|check| check.command.is_some()) {
            out.prose((None, ""), (Some(Colour::Dim), "Run the suggested commands on that host."))?;
        }
    }
    if shown.len() == report.checks.len() {
        return Ok(());
    }
    let problems = shown.iter().filter(|check| check.state != State::Ok).count();
    let more = match report.failed + report.warnings - problems {
        0 => String::new(),
        count => format!("{} not shown. ", counted(count as u64, "similar problem")),
    };
    out.prose((None, ""), (Some(Colour::Dim), &format!("{more}Add --verbose to see every check.")))
}

fn verdict(report: &Report) -> (Colour, String) {
    let failed = counted(report.failed as u64, "check");
    let warnings = counted(report.warnings as u64, "warning");
    let ran = counted(report.checks.iter().filter(|check| !check.skipped).count() as u64, "check");
    let (colour, text) = match (report.failed, report.warnings) {
        (0, 0) => (Colour::Green, format!("healthy, {ran} passed")),
        (0, _) => (Colour::Yellow, format!("{warnings}, no check failed")),
        (_, 0) => (Colour::Red, format!("{failed} failed")),
        _ => (Colour::Red, format!("{failed} failed, {warnings}")),
    };
    (colour, report.name.iter().cloned().chain([text]).collect::<Vec<_>>().join(": "))
}

/// Selects the failures, then the warnings, then the addresses if some were asked for. A healthy report shows its peers
/// and members instead.
fn notable<'a>(report: &'a Report, args: &DoctorArgs) -> Vec<&'a Check> {
    let is_healthy = report.failed + report.warnings == 0;
    let is_asked = |check: &Check| check.check == SEED.code && !args.address.is_empty();
    let is_summary = |check: &Check| is_healthy && [PEERS.code, MEMBERS.code].contains(&check.check.as_str());
    let by_urgency = [State::Failed, State::Warning, State::Ok]
        .into_iter()
        .flat_map(|state| report.checks.iter().filter(move |check| check.state == state));
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    by_urgency
        .filter(|check| check.state != State::Ok || is_asked(check) || is_summary(check))
        .filter(|check| {
            let count = counts.entry(&check.check).or_default();
            *count += 1;
            *count <= ALIKE_MAX || is_asked(check)
        })
        .collect()
}

/// A check's code, or plain words for the codes that are not.
fn label(check: &Check) -> &str {
    match check.check.as_str() {
        code if [FREE_SPACE.code, "low-room", "no-room"].contains(&code) => "free disk space",
        code => code,
    }
}

fn print_check(check: &Check, names: usize, out: &mut Output) -> io::Result<()> {
    let (colour, state) = match check.state {
        _ if check.skipped => (Colour::Dim, "skipped"),
        State::Ok => (Colour::Green, check.state.name()),
        State::Warning => (Colour::Yellow, check.state.name()),
        State::Failed => (Colour::Red, check.state.name()),
    };
    let state = format!("{state:STATE_COLUMNS$}");
    let head = format!("{:names$}  ", label(check));
    let beside = state.len() + head.chars().count();
    // On a narrow terminal the message goes below the check name.
    let indent = if out.columns() < beside + TEXT_COLUMNS_MIN { INDENT_MIN } else { beside };
    let message = without_peer_ids(check.terminal_message.as_ref().unwrap_or(&check.message));
    // A command keeps its full keys.
    let message = if message.contains('`') { message } else { out.ids_in(&message) };
    let mut lines = wrapped(&message, out.columns().saturating_sub(indent)).into_iter();
    let first = if indent == beside { lines.next().unwrap_or_default() } else { String::new() };
    out.whole_line(&[(Some(colour), &state), (None, &head), (None, &first)])?;
    let margin = " ".repeat(indent);
    lines.try_for_each(|line| out.whole_line(&[(None, &margin), (None, &line)]))?;
    if let Some(step) = &check.command {
        print_next(step, &margin, out)?;
    }
    replacements(check).try_for_each(|text| out.prose((None, &margin), (Some(Colour::Dim), &text)))
}

/// Removes the `/p2p/ID` parts from the addresses in a message.
fn without_peer_ids(message: &str) -> String {
    let mut parts = message.split("/p2p/");
    let first = parts.next();
    let rest = parts.map(|part| part.trim_start_matches(|c: char| c.is_ascii_alphanumeric()));
    first.into_iter().chain(rest).collect()
}

fn print_next(step: &str, margin: &str, out: &mut Output) -> io::Result<()> {
    let head = format!("{margin}next: ");
    if !is_command(step) {
        return out.prose((None, &head), (None, step));
    }
    let fits = head.len() + step.chars().count() <= out.columns();
    out.next(&format!("{}next: ", if fits { margin } else { &margin[..INDENT_MIN] }), step)
}

/// Returns true for a step that is one command, and false for advice in words.
fn is_command(step: &str) -> bool {
    step.split(' ').next().is_some_and(|program| PROGRAMS.contains(&program)) && !step.contains(", ")
}

/// Explains each placeholder in a check's next step, and in the commands that its message quotes.
fn replacements(check: &Check) -> impl Iterator<Item = String> {
    let quoted = check.message.split('`').skip(1).step_by(2);
    let commands = quoted.chain(check.command.as_deref());
    let words = Vec::from_iter(commands.flat_map(|command| command.split([' ', ',', '='])));
    let used = PLACEHOLDERS.into_iter().filter(move |(word, _)| words.contains(word));
    used.map(|(word, meaning)| format!("replace {word} with {meaning}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use starling_api::warning;

    use super::super::check::{CHARTER, STORE};
    use super::super::{online::warning_check, report};
    use super::*;

    #[test]
    fn failures_come_first_and_a_large_outage_takes_a_few_lines() {
        let seeds = (0..1_000).map(|n| SEED.warning(format!("shop-{n}")));
        let report = report(seeds.chain([PEERS.ok("fine"), STORE.failed("broken")]).collect(), None);
        let args = DoctorArgs { address: Vec::new(), timeout: Duration::ZERO, verbose: false };
        let shown = Vec::from_iter(notable(&report, &args).into_iter().map(|check| &check.message));
        assert_eq!(shown, ["broken", "shop-0", "shop-1", "shop-2"]);
        assert_eq!(verdict(&report), (Colour::Red, "1 check failed, 1000 warnings".to_owned()));
    }

    #[test]
    fn addresses_are_shown_without_peer_ids() {
        let shown = without_peer_ids("b: /dns/b/tcp/1/p2p/12D3KooWAkur: refused");
        assert_eq!(shown, "b: /dns/b/tcp/1: refused");
    }

    #[test]
    fn placeholders_are_explained_only_in_commands() {
        let explained = |check: Check| Vec::from_iter(replacements(&check));
        let host = "replace HOST with the host name or address of another member";
        assert_eq!(explained(PEERS.failed("alone")), [host]);
        assert_eq!(explained(CHARTER.failed("add it with `starling peers add HOST`")), [host]);
        assert_eq!(explained(MEMBERS.warning("away: HOST")), [""; 0]);
    }

    #[test]
    fn every_node_warning_has_plain_words_and_a_command_without_unexplained_placeholders() {
        for kind in warning::ALL {
            let check = warning_check(&kind.warn("x"));
            assert!(!label(&check).contains("room") && is_command(kind.command), "{check:?}");
            let is_placeholder = |word: &&str| word.len() > 1 && word.chars().all(|c| c.is_ascii_uppercase());
            let placeholders = kind.command.split([' ', '=']).filter(is_placeholder);
            assert_eq!(replacements(&check).count(), placeholders.count(), "{check:?}");
        }
    }
}
