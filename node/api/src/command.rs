//! Builds the `starling` commands that messages suggest, so that they are safe to paste into a shell.
//!
//! This module only connects Starling's own crates. It is outside the compatibility promise.

use std::fmt;

/// Commands that use no node.
const LOCAL_COMMANDS: [&str; 6] = ["completions", "demo", "lab", "man", "sim", "version"];
/// Commands that use only a data directory.
const DIRECTORY_COMMANDS: [&str; 3] = ["config", "restore", "up"];
/// Commands that act on a whole node.
const NODE_COMMANDS: [&str; 14] = [
    "backup",
    "compact",
    "doctor",
    "id",
    "join",
    "log-level",
    "peers",
    "space create",
    "space init",
    "space list",
    "status",
    "token list",
    "token revoke",
    "verify",
];

/// What a command acts on. Each scope uses the global options of the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// No node.
    Local,
    /// A data directory.
    Directory,
    /// A node.
    Node,
    /// One space of a node.
    Space,
}

/// The scope of the command that `words` start with, such as `invite close 3f9a`.
#[must_use]
pub fn scope(words: &str) -> Scope {
    let is_among = |names: &[&str]| {
        names
            .iter()
            .filter_map(|name| words.strip_prefix(name))
            .any(|rest| rest.is_empty() || rest.starts_with([' ', ',']))
    };
    [
        (&LOCAL_COMMANDS[..], Scope::Local),
        (&DIRECTORY_COMMANDS, Scope::Directory),
        (&NODE_COMMANDS, Scope::Node),
    ]
    .into_iter()
    .find_map(|(names, scope)| is_among(names).then_some(scope))
    .unwrap_or(Scope::Space)
}

/// A command line with arguments that may be untrusted.
#[derive(Clone, Debug)]
pub struct Suggestion {
    command: &'static str,
    /// Quoted.
    arguments: Vec<Argument>,
    /// True if an operand looks like an option.
    needs_separator: bool,
}

#[derive(Clone, Debug)]
struct Argument {
    text: String,
    is_operand: bool,
}

/// Starts a command line for a subcommand, such as `invite close`.
#[must_use]
pub fn suggest(command: &'static str) -> Suggestion {
    Suggestion { command, arguments: Vec::new(), needs_separator: false }
}

impl Suggestion {
    /// Adds a positional argument.
    #[must_use]
    pub fn operand(mut self, text: impl ToString) -> Self {
        let text = text.to_string();
        self.needs_separator |= text.starts_with('-');
        self.arguments.push(Argument { text: quote(&text), is_operand: true });
        self
    }

    /// Adds an option with a value.
    #[must_use]
    pub fn option(mut self, name: &'static str, value: impl ToString) -> Self {
        let value = value.to_string();
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        self.arguments
            .push(Argument { text: format!("{name}{separator}{}", quote(&value)), is_operand: false });
        self
    }

    /// Adds an option without a value.
    #[must_use]
    pub fn flag(mut self, name: &'static str) -> Self {
        self.arguments.push(Argument { text: name.to_owned(), is_operand: false });
        self
    }
}

impl fmt::Display for Suggestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (last, first): (Vec<_>, Vec<_>) =
            self.arguments.iter().partition(|it| it.is_operand && self.needs_separator);
        write!(f, "starling {}", self.command)?;
        first.iter().try_for_each(|argument| write!(f, " {}", argument.text))?;
        f.write_str(if self.needs_separator { " --" } else { "" })?;
        last.iter().try_for_each(|argument| write!(f, " {}", argument.text))
    }
}

/// Adds `--space` to a command line, unless it needs none or has its own. The option goes before the subcommand, because
/// the arguments may contain `--`.
#[must_use]
pub fn in_space(line: &str, space: &str) -> String {
    let unquoted = line.split('\'').next().unwrap_or_default();
    match line.strip_prefix("starling ") {
        Some(rest)
            if scope(rest) == Scope::Space
                && !unquoted.split(' ').any(|word| ["--space", "--all-spaces"].contains(&word)) =>
        {
            let separator = if space.starts_with('-') { '=' } else { ' ' };
            format!("starling --space{separator}{} {rest}", quote(space))
        }
        _ => line.to_owned(),
    }
}

/// Quotes text as one word that bash, dash, zsh and fish read alike. Characters that a terminal would act on become
/// octal escapes.
#[must_use]
pub fn quote(text: &str) -> String {
    // fish expands `%self`.
    let is_plain =
        text.chars().all(|c| c.is_alphanumeric() || "/._-+:@%,".contains(c)) && !text.starts_with('%');
    if is_plain && !text.is_empty() {
        return text.to_owned();
    }
    if !text.chars().any(is_terminal_control) {
        // fish interprets a backslash inside single quotes.
        let outside = |c: char| if matches!(c, '\'' | '\\') { format!(r"'\{c}'") } else { c.to_string() };
        return format!("'{}'", String::from_iter(text.chars().map(outside)));
    }
    let escape = |c: char| match is_terminal_control(c) || "'\\!%-".contains(c) {
        true => c.to_string().bytes().map(|byte| format!("\\{byte:03o}")).collect(),
        false => c.to_string(),
    };
    let escaped = String::from_iter(text.chars().map(escape));
    // A substitution drops a last line break. dash and fish lack the other form, in which a pointer is an error there.
    if text.ends_with('\n') { format!("$'{escaped}'") } else { format!(r#""$(printf '{escaped}')""#) }
}

/// True for characters that move the cursor, colour, ring, hide or reorder: C0, DEL, C1, and the bidirectional controls
/// of UAX #9 as listed in CVE-2021-42574.
#[must_use]
pub fn is_terminal_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{061c}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shell_reads_a_quoted_word_back_unchanged() {
        let letters =
            ["a", " ", "'", "\\", "\"", "$(id)", "`", "%self", "-", "!", "~", "*", "=", "\n", "\u{202e}é"];
        let pairs = letters.iter().flat_map(|first| letters.map(|second| format!("{first}{second}")));
        let words = pairs.chain(letters.map(str::to_owned)).chain([String::new()]);
        let words = Vec::from_iter(words.filter(|word| !word.ends_with('\n')));
        let script =
            format!("printf '<%s>' {}", Vec::from_iter(words.iter().map(|word| quote(word))).join(" "));
        assert!(!script.chars().any(is_terminal_control), "{script}");
        let expected = String::from_iter(words.iter().map(|word| format!("<{word}>")));
        for shell in ["bash", "sh", "zsh", "fish"] {
            match std::process::Command::new(shell).args(["-c", &script]).output() {
                Ok(output) => assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{shell}"),
                Err(error) => assert!(!["bash", "sh"].contains(&shell), "{shell}: {error}"),
            }
        }
        assert_eq!(quote("/a\n"), r"$'/a\012'");
    }

    #[test]
    fn no_argument_is_taken_for_an_option() {
        let line =
            |doc| suggest("put").operand(doc).operand("@f").option("--base", doc).flag("--yes").to_string();
        assert_eq!(line("a b"), "starling put 'a b' @f --base 'a b' --yes");
        assert_eq!(line("-a"), "starling put --base=-a --yes -- -a @f");
    }

    #[test]
    fn only_a_command_that_needs_a_space_gets_one() {
        assert_eq!(in_space("starling get -- -a", "my shop"), "starling --space 'my shop' get -- -a");
        assert_eq!(in_space("starling get 'a --space b'", "s"), "starling --space s get 'a --space b'");
        assert_eq!(in_space("starling space retention", "*"), "starling --space '*' space retention");
        for line in ["starling status", "starling space list", "starling members --space '*'", "df -h"] {
            assert_eq!(in_space(line, "s"), line);
        }
    }
}
