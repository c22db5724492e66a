//! Records the commands of a drill as a shell script, which reproduces a failure on loopback without the simulator.

use starling_api::command::quote;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

/// Defines the functions that the lines call.
const PRELUDE: &str = include_str!("script.sh");
/// Shorter pauses between two commands are left out.
const PAUSE_MIN: Duration = Duration::from_millis(150);

pub(super) struct Script {
    /// The sandbox's directory, which becomes `$T`.
    root: String,
    lines: Vec<String>,
    /// Values that differ from run to run, such as keys, each with the line that sets its variable.
    values: Vec<(String, usize)>,
    used: BTreeSet<usize>,
    /// The pairs of hosts that cannot reach each other.
    cut: BTreeSet<(usize, usize)>,
    last: Instant,
    /// The number of lines that matter, once a violation has been noted.
    end: Option<usize>,
}

impl Script {
    pub(super) fn new(root: &Path) -> Self {
        let root = root.to_string_lossy().trim_end_matches('/').to_owned();
        Self {
            root,
            lines: Vec::new(),
            values: Vec::new(),
            used: [].into(),
            cut: [].into(),
            last: Instant::now(),
            end: None,
        }
    }

    /// Adds a command, after the time that the drill has waited since the last one ended.
    pub(super) fn add(&mut self, words: &[&str]) {
        let pause = self.last.elapsed();
        if pause >= PAUSE_MIN {
            self.lines.push(format!("sleep {:.1}", pause.as_secs_f64() + 0.3));
        }
        let words = Vec::from_iter(words.iter().map(|word| self.word(word)));
        self.lines.push(words.join(" "));
        self.resume();
    }

    /// Notes that the last command has ended.
    pub(super) fn resume(&mut self) {
        self.last = Instant::now();
    }

    /// Ends the script with a comment. Later commands are left out.
    pub(super) fn end(&mut self, comments: impl Iterator<Item = String>) {
        self.lines.extend(comments.map(|text| format!("# {}", text.replace(char::is_control, " "))));
        self.end.get_or_insert(self.lines.len());
    }

    /// Makes later commands get `value` from the shell command `source`.
    pub(super) fn capture(&mut self, value: &str, source: &str) {
        if self.values.iter().all(|(known, _)| known != value) {
            self.values.push((value.to_owned(), self.lines.len()));
            self.lines.push(format!("v{}=$({source})", self.values.len()));
        }
    }

    /// Adds the commands that leave exactly these pairs of hosts cut.
    pub(super) fn cut(&mut self, pairs: BTreeSet<(usize, usize)>, names: &[String]) {
        let old = std::mem::replace(&mut self.cut, pairs.clone());
        for (verb, changed) in [("heal", &old - &pairs), ("cut", &pairs - &old)] {
            changed.iter().for_each(|(one, other)| self.add(&[verb, &names[*one], &names[*other]]));
        }
    }

    pub(super) fn render(&self) -> String {
        let unused = BTreeSet::from_iter(
            self.values.iter().map(|(_, line)| *line).filter(|line| !self.used.contains(line)),
        );
        let lines = self.lines.iter().enumerate().take(self.end.unwrap_or(usize::MAX));
        let lines = lines.filter(|(index, line)| !unused.contains(index) && *line != ":");
        lines.fold(format!("{PRELUDE}\n"), |mut text, (_, line)| {
            let _ = writeln!(text, "{line}");
            text
        })
    }

    fn word(&mut self, word: &str) -> String {
        if let Some(index) = self.values.iter().position(|(value, _)| value == word) {
            self.used.insert(self.values[index].1);
            return format!("\"$v{}\"", index + 1);
        }
        if !word.contains(&self.root) {
            return quote(word);
        }
        let part = |part: &str| if part.is_empty() { String::new() } else { quote(part) };
        Vec::from_iter(word.split(&self.root).map(part)).join("\"$T\"")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_captured_values_become_variables_and_other_words_are_quoted() {
        let mut script = Script::new(Path::new("/tmp/run/"));
        script.capture("unused", "key a-0");
        script.capture("f00d", "key b-0");
        script.add(&["on", "a-0", "revoke", "f00d", "/tmp/run/admin.pem", "$(x)"]);
        let text = script.render();
        let lines = Vec::from_iter(text[PRELUDE.len()..].lines().filter(|line| !line.starts_with("sleep")));
        assert_eq!(lines, ["", "v2=$(key b-0)", r#"on a-0 revoke "$v2" "$T"/admin.pem '$(x)'"#]);
    }
}
