//! Report text about several runs of one scenario: what a count of verdicts would hide.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{data, summary};
use crate::record::RunRecord;
use crate::record::data::{Data, Final, SUMMARY_ITEMS_MAX, cut};
use crate::scenario::formatting::{count, pluralise};

/// Most outcomes that are listed.
const OUTCOMES_MAX: usize = 20;
/// Longest value of an outcome.
const VALUE_CHARS_MAX: usize = 100;

type Run<'a> = (&'a RunRecord, &'a Data);

/// The lines of a summary, as (label, text). Each finding is that of the run in which it is worst.
pub(crate) fn lines<'a>(runs: impl IntoIterator<Item = &'a RunRecord>) -> Vec<(&'static str, String)> {
    let mut runs = Vec::from_iter(runs.into_iter().filter_map(|run| Some((run, run.data.as_ref()?))));
    runs.sort_by_key(|(run, _)| run.seed);
    let mut lines = outcomes(&runs);
    let losing = Vec::from_iter(runs.iter().filter(|(run, _)| summary::gone(run) > 0));
    if let Some((worst, _)) = losing.iter().min_by_key(|(run, _)| Reverse(summary::gone(run))) {
        let share = format!("{} of {}", losing.len(), pluralise(runs.len() as u64, "run"));
        let most = summary::losses(worst).unwrap_or_default();
        lines.push(("lost", format!("{share} lost writes; the worst had {most} (seed {})", worst.seed)));
    }
    let lacked = runs.iter().filter_map(|(run, data)| Some((run, data.lacked_entries.first()?)));
    if let Some((run, absence)) = lacked.min_by_key(|(_, absence)| Reverse(absence.for_us)) {
        lines.push((
            "entries",
            format!("{}, while it was live (seed {})", data::lacked(run, absence), run.seed),
        ));
    }
    for index in 0..runs.first().map_or(0, |(_, data)| data.assertions.len()) {
        let all = runs.iter().filter_map(|(run, data)| Some((run, data.assertions.get(index)?)));
        let worst = all.filter(|(_, checked)| checked.failure.is_none()).min_by_key(|(_, checked)| {
            Reverse((checked.unchecked_nodes.len(), checked.absent.as_ref().map(|absence| absence.for_us)))
        });
        let Some((run, checked)) = worst else { continue };
        for text in data::passed_over(run, checked) {
            lines.push(("asserted", format!("{}: {text} (seed {})", checked.name, run.seed)));
        }
    }
    lines
}

fn outcomes(runs: &[Run<'_>]) -> Vec<(&'static str, String)> {
    let mut by_digest = BTreeMap::<&String, (Run<'_>, u64)>::new();
    for run in runs {
        let Some(digest) = run.1.outcome.as_ref().filter(|_| runs.len() > 1) else { return Vec::new() };
        by_digest.entry(digest).or_insert((*run, 0)).1 += 1;
    }
    let mut all = Vec::from_iter(by_digest.into_values());
    all.sort_by_key(|((run, _), times)| (Reverse(*times), run.seed));
    if all.len() < 2 {
        return Vec::from_iter(
            all.first().map(|_| ("outcomes", "every run ended with the same documents".to_owned())),
        );
    }
    let differs = |document: &&Final| all.iter().any(|((_, data), _)| !data.documents.contains(document));
    let mut lines = vec![("outcomes", pluralise(all.len() as u64, "distinct outcome"))];
    for ((run, data), times) in all.iter().take(OUTCOMES_MAX) {
        let example = data.documents.iter().take(SUMMARY_ITEMS_MAX).find(differs);
        let example = example.map(|it| format!(": {} {}", it.name, cut(&it.value, VALUE_CHARS_MAX)));
        lines.push((
            "",
            format!("{}, such as seed {}{}", pluralise(*times, "run"), run.seed, example.unwrap_or_default()),
        ));
    }
    if all.len() > OUTCOMES_MAX {
        lines.push(("", format!("… and {} more", count((all.len() - OUTCOMES_MAX) as u64))));
    }
    lines
}
