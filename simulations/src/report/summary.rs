//! The verdicts and counts that the terminal and the pages both show.
//!
//! A *write* is a request, and a *change* is its effect on one document. A transaction makes several changes, and an entry
//! or an equal value none. Losses are counted in changes, which are called writes only if there are as many of both.

use crate::record::data::Fates;
use crate::record::{RunRecord, Verdict};
use crate::scenario::formatting::{count, pluralise};

/// The count of each verdict: `4 of 8 runs held, 4 violated`.
pub(crate) fn verdicts<'a>(runs: impl IntoIterator<Item = &'a RunRecord>) -> String {
    let all = Vec::from_iter(runs.into_iter().map(|run| run.verdict));
    let number = |verdict| all.iter().filter(|other| **other == verdict).count();
    let others = [(Verdict::Violated, "violated"), (Verdict::Undecided, "could not tell")]
        .map(|(verdict, words)| (number(verdict) > 0).then(|| format!(", {} {words}", number(verdict))));
    let others = String::from_iter(others.into_iter().flatten());
    format!("{} of {} held{others}", number(Verdict::Held), pluralise(all.len() as u64, "run"))
}

fn fates(record: &RunRecord) -> Option<&Fates> {
    record.data.as_ref()?.fates.as_ref()
}

/// The number of acknowledged changes that a revocation, a fork, a prune or an erasure has taken.
pub(crate) fn taken(record: &RunRecord) -> u64 {
    fates(record).map_or(0, Fates::taken)
}

/// The number of acknowledged changes that are gone for any reason.
pub(crate) fn gone(record: &RunRecord) -> u64 {
    record.writes.lost_with_disks + taken(record)
}

/// The number of acknowledged changes, and the noun that counts them.
pub(crate) fn acknowledged(record: &RunRecord) -> (u64, &'static str) {
    match fates(record).filter(|fates| fates.total != record.writes.acknowledged) {
        Some(fates) => (fates.total, "acknowledged change"),
        None => (record.writes.acknowledged, "acknowledged write"),
    }
}

/// The losses, if any: `14 of 20 acknowledged changes lost with a disk`.
pub(crate) fn losses(record: &RunRecord) -> Option<String> {
    let (all, noun) = acknowledged(record);
    let kinds =
        [(record.writes.lost_with_disks, "lost with a disk"), (taken(record), "dropped, hidden or erased")];
    let mut kinds = kinds.into_iter().filter(|(number, _)| *number > 0);
    let (number, how) = kinds.next()?;
    let rest = kinds.next().map(|(number, how)| format!(", and {} {how}", count(number)));
    Some(format!("{} of {} {how}{}", count(number), pluralise(all, noun), rest.unwrap_or_default()))
}

/// The answers to the writes: `66 of 70 acknowledged, 4 refused`.
pub(crate) fn writes(record: &RunRecord) -> String {
    let writes = record.writes;
    let others = [(writes.refused, "refused"), (writes.unanswered, "unanswered")]
        .map(|(number, words)| (number > 0).then(|| format!(", {} {words}", count(number))));
    let others = String::from_iter(others.into_iter().flatten());
    let changes = match acknowledged(record).0 {
        all if gone(record) == 0 || all == writes.acknowledged => String::new(),
        all if all < writes.acknowledged => {
            format!("; entries and equal values aside, they made {}", pluralise(all, "change"))
        }
        all => format!(
            "; {} with each document of a transaction and the writes of revoked hosts",
            pluralise(all, "change")
        ),
    };
    format!("{} of {} acknowledged{others}{changes}", count(writes.acknowledged), count(writes.asked))
}

#[cfg(test)]
mod tests {
    use super::super::junit::escape;
    use super::super::page::page;
    use super::super::terminal::{Colour, summary};
    use super::*;
    use crate::runner::{Stage, in_parallel};
    use crate::scenario::{Loaded, load_text, shipped};

    fn run(loaded: &Loaded, seed: u64) -> RunRecord {
        Stage::load(loaded).and_then(|stage| stage.run(seed)).expect("it runs")
    }

    /// Checks that the page has each of the terminal's sentences about verdicts, counts and causes.
    fn assert_agree(runs: &[RunRecord]) -> String {
        let worst = super::super::worst(runs).expect("a run");
        let page = page(worst, &Vec::from_iter(runs));
        let terminal = summary(std::slice::from_ref(worst), &[], Colour::Off);
        let mut expected = vec![crate::report::descriptions::cause(worst)];
        for line in terminal.lines() {
            match line.trim_start().split_once(' ') {
                Some(("data" | "lost" | "changes" | "stale" | "entries" | "writes" | "expected", text)) => {
                    expected.push(text.trim_start().to_owned());
                }
                Some((verdict @ ("HELD" | "VIOLATED" | "UNDECIDED"), _)) => {
                    expected.push(format!(" {}<", verdict.to_lowercase()));
                }
                _ => {}
            }
        }
        assert!(expected.len() >= 5, "{terminal}");
        for text in expected {
            assert!(page.contains(&escape(&text)) || page.contains(&text), "{}: {text}", worst.scenario);
        }
        page
    }

    #[test]
    fn the_page_of_every_shipped_scenario_has_the_figures_of_its_summary() {
        let all = Vec::from_iter(shipped::SHIPPED.iter().map(|shipped| shipped.load().expect("it loads")));
        in_parallel(&all, 2, |loaded| drop(assert_agree(&[run(loaded, loaded.scenario.seed)])));
    }

    fn wiped(on: &str, op: &str) -> Loaded {
        let text = format!(
            "version = 1\nname = 'wiped'\nduration = '30s'\nexpect = {{ lost_with_disks_max = 0 }}
            group = [{{ name = 'shop', count = 1 }}, {{ name = 'hub', count = 1 }}]
            fault = [{{ kind = 'partition', sides = ['shop', 'hub'], at = '6s', for = '20s' }},
                     {{ kind = 'wipe', on = {on}, at = '22s', for = '1s' }}]
            write = [{{ on = 'shop', at = '1s', every = '2s', until = '20s', op = {op} }}]"
        );
        load_text("wiped", &text, None).expect("it loads")
    }

    #[test]
    fn lost_transactions_are_counted_in_changes_and_blamed_on_both_faults() {
        let put = |doc| format!("{{ op = 'put', doc = '{doc}/{{n}}', value = {{}} }}");
        let page = assert_agree(&[run(&wiped("'shop'", &format!("[{}, {}]", put("a"), put("b"))), 1)]);
        assert!(page.contains("14 of 20 acknowledged changes lost with a disk"), "{page}");
        assert!(page.contains("6 documents at the end") && page.contains("<td>b/3</td>"), "{page}");
        assert!(page.contains(") and wipe at shop-0."), "{page}");
    }

    #[test]
    fn of_runs_that_all_held_the_page_shows_one_that_lost_writes() {
        let mut loaded = wiped("{ random = 1 }", "{ op = 'increment', doc = 'a', pointer = '/n', by = 1 }");
        loaded.scenario.expect.lost_with_disks_max = None;
        let runs = Vec::from_iter((1..=8).map(|seed| run(&loaded, seed)));
        let losing = runs.iter().filter(|run| gone(run) > 0).count();
        assert!((1..8).contains(&losing), "{losing}");
        let page = assert_agree(&runs);
        assert!(page.contains(&format!("{losing} of 8 runs lost")) && !page.contains("none lost"), "{page}");
    }
}
