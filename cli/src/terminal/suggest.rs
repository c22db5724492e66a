//! Adds the selected `--space` to the commands that hints and errors suggest, so that they can be pasted.
//!
//! A command in a message stands between backticks. `starling_api::command` builds those that have arguments.

use std::sync::{Mutex, OnceLock, PoisonError};

use starling_api::command::{Scope, in_space, quote, scope};

use crate::terminal::args::Global;

/// The start of a command in a message.
const OPENING: &str = "`starling ";

/// The space that a pasted command must name. It is global because messages are printed from everywhere.
static SPACE: Mutex<Option<String>> = Mutex::new(None);

/// Sets the space of the commands in later messages.
pub(crate) fn select_space(space: Option<&str>) {
    *SPACE.lock().unwrap_or_else(PoisonError::into_inner) = space.map(str::to_owned);
}

/// Adds the selected space to a command line.
pub(crate) fn command(line: impl ToString) -> String {
    match &*SPACE.lock().unwrap_or_else(PoisonError::into_inner) {
        Some(space) => in_space(&line.to_string(), space),
        None => line.to_string(),
    }
}

/// The options that go with a typed `--node`.
static NODE: OnceLock<NodeOptions> = OnceLock::new();

pub(crate) fn select_node(global: &Global) {
    if global.given.iter().any(|name| name == "node") {
        NODE.get_or_init(|| NodeOptions::typed(global));
    }
}

/// Adds the selected node to a command that follows up a write. Other advice may be meant for another node.
pub(crate) fn on_this_node(line: impl ToString) -> String {
    NODE.get().cloned().unwrap_or_default().add_to(&line.to_string())
}

/// The options that select a node. Without them, a pasted command could write to another fleet. A token is never among them.
#[derive(Clone, Default)]
pub(crate) struct NodeOptions(Vec<(&'static str, String)>);

impl NodeOptions {
    /// Those that were typed. Variables are still set when the command is pasted into the same shell.
    pub(crate) fn typed(global: &Global) -> Self {
        let mut options = Self::all(global);
        options.0.retain(|(name, _)| global.given.contains(&name.replace('-', "_")));
        options
    }

    /// Also those from variables, for a command that is pasted into another shell.
    pub(crate) fn all(global: &Global) -> Self {
        let paths = [
            ("data-dir", &global.data_dir),
            ("token-file", &global.token_file),
            ("ca-cert", &global.ca_cert),
        ];
        let paths = paths.into_iter().filter_map(|(name, path)| {
            Some((name, std::path::absolute(path.as_ref()?).ok()?.display().to_string()))
        });
        Self(global.node.clone().map(|node| ("node", node)).into_iter().chain(paths).collect())
    }

    pub(crate) fn address(node: impl ToString) -> Self {
        Self(vec![("node", node.to_string())])
    }

    /// Adds them to a command line, before the subcommand because the arguments may contain `--`.
    pub(crate) fn add_to(&self, line: &str) -> String {
        let Some(rest) = line.strip_prefix("starling ") else { return line.to_owned() };
        let applies = |name| scope(rest) >= if name == "data-dir" { Scope::Directory } else { Scope::Node };
        let options = self.0.iter().filter(|(name, _)| applies(*name));
        format!(
            "starling {}{rest}",
            String::from_iter(options.map(|(name, value)| format!("--{name} {} ", quote(value))))
        )
    }
}

/// Adds the selected space to the commands in a message.
pub(crate) fn message(text: &str) -> String {
    let part = |part| match part {
        Part::Prose(text) => text.to_owned(),
        Part::Command(line) => format!("`{}`", command(line)),
    };
    parts(text).into_iter().map(part).collect()
}

#[derive(Debug, PartialEq)]
pub(crate) enum Part<'a> {
    Prose(&'a str),
    /// Without its backticks.
    Command(&'a str),
}

/// Splits a message into prose and commands.
pub(crate) fn parts(mut text: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    while let Some(start) = text.find(OPENING)
        && let Some(length) = command_length(&text[start + 1..])
    {
        parts.extend([Part::Prose(&text[..start]), Part::Command(&text[start + 1..][..length])]);
        text = &text[start + length + 2..];
    }
    parts.push(Part::Prose(text));
    parts
}

/// The offset of the first backtick that is not quoted.
fn command_length(text: &str) -> Option<usize> {
    let mut is_quoted = false;
    let mut characters = text.char_indices();
    loop {
        match characters.next()? {
            (_, '\'') => is_quoted = !is_quoted,
            (_, '\\') if !is_quoted => drop(characters.next()),
            (offset, '`') if !is_quoted => return Some(offset),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use starling_api::command::suggest;

    use super::*;

    #[test]
    fn a_quoted_backtick_does_not_end_a_command() {
        let line = suggest("get").operand("it's `starling ls`").to_string();
        let text = format!("run `{line}`, not `df` or `starling x");
        let expected = [Part::Prose("run "), Part::Command(&line), Part::Prose(", not `df` or `starling x")];
        assert_eq!(parts(&text), expected);
    }
}
