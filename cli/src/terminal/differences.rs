//! Prints the differences between two versions of a document.

use std::io;

use starling_api::past::{Diff, Difference, PatchOp};
use starling_api::undo::DocumentDiff;

use crate::terminal::bundle_diff;
use crate::terminal::output::{Colour, Output};

/// Prints the differences in order, as a JSON Patch if the output is JSON.
pub(crate) fn print_all(diff: &Diff, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        let patch = diff.patch.iter().map(|found| Difference { before: None, ..found.clone() });
        return out.json(&patch.collect::<Vec<_>>());
    }
    diff.patch.iter().try_for_each(|found| print_difference(found, out))
}

/// Prints a document's name and its differences.
pub(crate) fn print_diff(item: &DocumentDiff, out: &mut Output) -> io::Result<()> {
    match out.is_terminal() {
        true => out.pieces(&[(Some(Colour::Yellow), &item.doc), (None, "  "), (None, item.effect.name())])?,
        false => out.rows(&[], [vec![item.doc.clone(), item.effect.name().to_owned()]])?,
    }
    item.patch.iter().try_for_each(|difference| print_difference(difference, out))
}

/// Prints the old value on one line and the new value on the next. A terminal shows a bundle by file.
pub(crate) fn print_difference(found: &Difference, out: &mut Output) -> io::Result<()> {
    if out.is_terminal()
        && let [Some(old), Some(new)] =
            [&found.before, &found.value].map(|value| bundle_diff::bundle_at(&found.path, value.as_ref()))
        && old != new
    {
        return bundle_diff::lines(&old, &new)
            .iter()
            .try_for_each(|(colour, line)| out.whole_line(&[(*colour, line)]));
    }
    let path = if found.path.is_empty() { "/" } else { &found.path };
    let side = |sign: &str, value: &serde_json::Value| format!("{sign} {path}  {value}");
    if let Some(before) = found.before.as_ref().filter(|_| found.op != PatchOp::Add) {
        out.pieces(&[(Some(Colour::Red), &side("-", before))])?;
    }
    match &found.value {
        Some(value) => out.pieces(&[(Some(Colour::Green), &side("+", value))]),
        None => Ok(()),
    }
}
