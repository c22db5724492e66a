//! Shortens the texts in the output of `starling conflicts` to the lines that differ, with a little context.

use std::collections::BTreeSet;
use std::ops::Range;

use gix_imara_diff::{Algorithm, Diff, InternedInput};
use starling_api::document::{Conflict, ConflictValue};

use crate::terminal::bundle_diff;
use crate::terminal::output::Colour;

/// Lines shown before and after a disputed one.
const CONTEXT: usize = 2;

type Excerpt = Vec<(Option<Colour>, String)>;

/// The lines in which the values differ, if they are texts or bundles.
pub(crate) fn excerpts(conflict: &Conflict) -> Option<Vec<Excerpt>> {
    of(&conflict.values).or_else(|| by_file(conflict))
}

/// For rival bundles, how each differs from the one that is shown.
fn by_file(conflict: &Conflict) -> Option<Vec<Excerpt>> {
    let shown = conflict.values.iter().find_map(|it| it.value.as_ref())?;
    let shown = bundle_diff::bundle_at(&conflict.pointer, Some(shown))?;
    let sides = conflict.values.iter().map(|it| {
        let Some(value) = &it.value else { return Some(vec![(None, "  (deleted)".to_owned())]) };
        let bundle = bundle_diff::bundle_at(&conflict.pointer, Some(value))?;
        Some(
            [
                vec![(None, format!("  {}", bundle_diff::summary(&bundle)))],
                bundle_diff::lines(&shown, &bundle),
            ]
            .concat(),
        )
    });
    sides.collect()
}

/// One excerpt for each value; `None` unless all are texts and they differ.
fn of(values: &[ConflictValue]) -> Option<Vec<Excerpt>> {
    let texts = values.iter().map(|value| {
        value.value.as_ref()?.as_object().filter(|fields| fields.len() == 1)?.get("$text")?.as_str()
    });
    of_texts(&texts.collect::<Option<Vec<_>>>()?)
}

fn of_texts(texts: &[&str]) -> Option<Vec<Excerpt>> {
    let texts = Vec::from_iter(texts.iter().map(|text| Vec::from_iter(text.split_inclusive('\n'))));
    let (shown, hidden) = texts.split_first()?;
    let mut disputed = Vec::new();
    let mut excerpts = Vec::new();
    for lines in hidden {
        let hunks = changed_lines(shown, lines);
        disputed.extend(hunks.iter().map(|[old, _]| old.clone()));
        excerpts.push(excerpt(lines, &Vec::from_iter(hunks.into_iter().map(|[_, new]| new)), Colour::Red));
    }
    excerpts.insert(0, excerpt(shown, &disputed, Colour::Green));
    (!disputed.is_empty()).then_some(excerpts)
}

pub(crate) fn changed_lines(old: &[&str], new: &[&str]) -> Vec<[Range<usize>; 2]> {
    let mut input = InternedInput::default();
    input.update_before(old.iter().copied());
    input.update_after(new.iter().copied());
    let widen = |range: Range<u32>| range.start as usize..range.end as usize;
    Diff::compute(Algorithm::Myers, &input).hunks().map(|hunk| [hunk.before, hunk.after].map(widen)).collect()
}

fn excerpt(lines: &[&str], disputed: &[Range<usize>], colour: Colour) -> Excerpt {
    let marked = BTreeSet::from_iter(disputed.iter().cloned().flatten());
    let absent =
        BTreeSet::from_iter(disputed.iter().filter(|range| range.is_empty()).map(|range| range.start));
    let near = BTreeSet::from_iter(
        disputed.iter().flat_map(|range| range.start.saturating_sub(CONTEXT)..range.end + CONTEXT),
    );
    let mut found = Vec::new();
    for at in &near {
        if !found.is_empty() && !near.contains(&(at - 1)) {
            found.push((None, "   ...".to_owned()));
        }
        found.extend(absent.contains(at).then(|| (Some(colour), "       > (no line)".to_owned())));
        if let Some(line) = lines.get(*at) {
            let colour = marked.contains(at).then_some(colour);
            let mark = if colour.is_some() { '>' } else { ' ' };
            let text = line.trim_end();
            // The sides may differ only in how the line ends.
            let end =
                Some(&line[text.len()..]).filter(|end| colour.is_some() && *end != "\n" && !end.is_empty());
            let end = end.map(|end| format!("  (ends with {end:?})")).unwrap_or_default();
            found.push((colour, format!("{:>6} {mark} {text}{end}", at + 1)));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_disputed_lines_and_their_context_are_shown() {
        let excerpts = of_texts(&["1\nb\nc\nd\ne\nf\ng\n", "2\nb\nc\nd\ne\nf\n"]).expect("they differ");
        let joined =
            |excerpt: &Excerpt| Vec::from_iter(excerpt.iter().map(|(_, line)| line.trim())).join("|");
        assert_eq!(
            Vec::from_iter(excerpts.iter().map(joined)),
            ["1 > 1|2   b|3   c|...|5   e|6   f|7 > g", "1 > 2|2   b|3   c|...|5   e|6   f|> (no line)"]
        );
    }
}
