//! Escapes untrusted text for display on a terminal.
//!
//! Control characters and bidirectional controls are escaped, and other text is unchanged. Piped raw output bypasses
//! this module, because it must stay byte for byte.

use std::borrow::Cow;
use std::fmt::Write as _;

use starling_api::command::is_terminal_control;

/// Escapes text to one line. Unsafe characters become `\n`, `\t`, `\r` or `\u{…}`.
pub(crate) fn one_line(text: &str) -> Cow<'_, str> {
    escaped(text, is_terminal_control)
}

/// Escapes only control characters, for piped lines. Bidirectional controls are harmless to programs, and keeping them
/// preserves names.
pub(crate) fn controls(text: &str) -> Cow<'_, str> {
    escaped(text, char::is_control)
}

/// Escapes multi-line text, keeping line breaks and tabs.
pub(crate) fn lines(text: &str) -> Cow<'_, str> {
    escaped(text, |c| is_terminal_control(c) && !matches!(c, '\n' | '\t'))
}

/// Escapes JSON without changing its meaning. Unsafe characters occur only in strings, where `\uXXXX` is equivalent.
pub(crate) fn json(text: &str) -> Cow<'_, str> {
    if !text.chars().any(|c| is_terminal_control(c) && !matches!(c, '\n' | '\t' | '\r')) {
        return Cow::Borrowed(text);
    }
    let mut safe = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if is_terminal_control(c) && !matches!(c, '\n' | '\t' | '\r') {
            // All unsafe characters are in the Basic Multilingual Plane, so four digits suffice.
            let _ = write!(safe, "\\u{:04x}", u32::from(c));
        } else {
            safe.push(c);
        }
    }
    Cow::Owned(safe)
}

fn escaped(text: &str, unwanted: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.chars().any(&unwanted) {
        return Cow::Borrowed(text);
    }
    let mut safe = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if !unwanted(c) {
            safe.push(c);
        } else if matches!(c, '\n' | '\r' | '\t') {
            safe.extend(c.escape_default());
        } else {
            let _ = write!(safe, "\\u{{{:x}}}", u32::from(c));
        }
    }
    Cow::Owned(safe)
}

#[cfg(test)]
mod tests {
    use super::{controls, json, lines, one_line};

    #[test]
    fn harmless_text_passes_unchanged() {
        assert_eq!(one_line("Zürich → 東京 🚢"), "Zürich → 東京 🚢");
        assert_eq!(lines("a\n\tb"), "a\n\tb");
    }

    #[test]
    fn escape_sequences_and_reordering_become_visible() {
        assert_eq!(one_line("\u{1b}[2Jgone\nnext"), "\\u{1b}[2Jgone\\nnext");
        assert_eq!(one_line("\u{9b}31m"), "\\u{9b}31m");
        assert_eq!(lines("txt\u{202e}fdp\n"), "txt\\u{202e}fdp\n");
        assert_eq!(controls("txt\u{202e}fdp\n\u{1b}"), "txt\u{202e}fdp\\n\\u{1b}");
    }

    #[test]
    fn escaped_json_means_the_same() {
        let text = "{\"a\":\"\u{7f}\u{9b}\u{202e}\"}";
        let safe = json(text);
        assert!(!safe.contains('\u{7f}') && !safe.contains('\u{9b}') && !safe.contains('\u{202e}'));
        let before: serde_json::Value = serde_json::from_str(text).unwrap();
        let after: serde_json::Value = serde_json::from_str(&safe).unwrap();
        assert_eq!(before, after);
    }
}
