//! Word wrapping for terminal output.

use crate::terminal::escape;
use crate::terminal::suggest;
use crate::terminal::suggest::Part;

/// Escapes text and wraps it between words. A word or a command that is longer than a line stays whole, so that it can
/// be copied. Returns at least one line.
pub(crate) fn wrapped(text: &str, columns: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = None::<String>;
    for word in words(&escape::one_line(text)) {
        line = Some(match line {
            None => word,
            Some(line) if line.trim().is_empty() || width(&line) + 1 + width(&word) <= columns => {
                format!("{line} {word}")
            }
            Some(line) => {
                lines.push(line);
                word
            }
        });
    }
    lines.extend(line);
    lines
}

/// Like `wrapped`, after a label and with a hanging indent.
pub(crate) fn hanging(label: &str, text: &str, columns: usize) -> String {
    let indent = width(label);
    format!("{label}{}", wrapped(text, columns.saturating_sub(indent)).join(&format!("\n{:indent$}", "")))
}

pub(crate) fn width(text: &str) -> usize {
    text.chars().count()
}

fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    for part in suggest::parts(text) {
        match part {
            Part::Command(line) => word += &format!("`{line}`"),
            Part::Prose(text) => text.chars().for_each(|c| match c {
                ' ' => words.push(std::mem::take(&mut word)),
                _ => word.push(c),
            }),
        }
    }
    words.push(word);
    words
}

#[cfg(test)]
mod tests {
    use super::{hanging, wrapped};

    #[test]
    fn text_is_broken_between_words_and_never_in_a_command() {
        assert_eq!(wrapped("one two three", 7), ["one two", "three"]);
        assert_eq!(wrapped("abcdefgh ij", 3), ["abcdefgh", "ij"]);
        assert_eq!(wrapped("  a  b", 80), ["  a  b"]);
        assert_eq!(wrapped("", 5), [""]);
        assert_eq!(wrapped("a\u{1b}[2J", 80), ["a\\u{1b}[2J"]);
        assert_eq!(
            wrapped("run `starling get 'a b'`, or not", 9),
            ["run", "`starling get 'a b'`,", "or not"]
        );
        assert_eq!(hanging("why: ", "one two", 9), "why: one\n     two");
    }
}
