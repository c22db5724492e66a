//! Hints for the syntax errors of imported files: names common causes that are invisible, or that a parser reports only
//! as "expected a value".

/// Text that a failing line may contain, and the advice for it.
const CAUSES: [(&str, &str); 7] = [
    ("```", "; remove the Markdown code fence"),
    ("\r", "; the lines end in CR alone: convert them to LF"),
    ("\u{a0}", "; the line has a no-break space: use a normal one"),
    ("“", "; the line has curly quotes: use straight ones"),
    ("NaN", "; NaN cannot be stored: quote it"),
    ("Infinity", "; Infinity cannot be stored: quote it"),
    ("<<<<<<<", "; resolve the merge conflict"),
];

/// Returns a hint to append to a syntax error at `line` (counted from 1), or an empty string if no cause is recognised.
pub(super) fn likely_cause(text: &str, line: usize) -> &'static str {
    if text.trim().is_empty() {
        return "; the input is empty";
    }
    let line = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    CAUSES.iter().find(|(sign, _)| line.contains(sign)).map_or("", |(_, advice)| advice)
}
