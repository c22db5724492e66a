//! Shows a bundle on a terminal by file, instead of as one long string.

use serde_json::Value;

use crate::bundle::{Bundle, FileDiff, POINTER};
use crate::terminal::excerpt::changed_lines;
use crate::terminal::format::counted;
use crate::terminal::output::Colour;

pub(crate) type Lines = Vec<(Option<Colour>, String)>;

/// Reads the value at `pointer` as a bundle. An absent value is an empty one.
pub(crate) fn bundle_at(pointer: &str, value: Option<&Value>) -> Option<Bundle> {
    match (pointer, value) {
        ("" | POINTER, None) => Some(Bundle::default()),
        ("", Some(document)) if document.as_object()?.len() == 1 => Bundle::of_document(document).ok(),
        (POINTER, Some(value)) => Bundle::parse(value).ok(),
        _ => None,
    }
}

pub(crate) fn title(file: &FileDiff) -> String {
    format!("{}  {}  {}", file.path, file.effect.name(), counted(file.bytes as u64, "byte"))
}

pub(crate) fn summary(bundle: &Bundle) -> String {
    format!("a bundle of {}", counted(bundle.0.len() as u64, "file"))
}

/// The files that differ, with the changed modes, and the changed lines of the texts that are not private.
pub(crate) fn lines(old: &Bundle, new: &Bundle) -> Lines {
    let mut lines = Lines::new();
    for file in old.diff(new) {
        lines.push((Some(Colour::Yellow), format!("  {}", title(&file))));
        let Some((old, new)) = old.0.get(&file.path).zip(new.0.get(&file.path)) else { continue };
        lines.extend(file.modes.iter().map(|mode| (None, format!("    {mode}"))));
        let Some((before, after)) = old.text().zip(new.text()).filter(|_| !old.is_private && !new.is_private)
        else {
            continue;
        };
        let [before, after] = [before, after].map(|text| Vec::from_iter(text.split_inclusive('\n')));
        for [removed, added] in changed_lines(&before, &after) {
            for (range, text, sign, colour) in
                [(removed, &before, '-', Colour::Red), (added, &after, '+', Colour::Green)]
            {
                lines.extend(range.map(|at| {
                    (Some(colour), format!("{:>6} {sign} {}", at + 1, text[at].trim_end_matches('\n')))
                }));
            }
        }
    }
    lines
}
