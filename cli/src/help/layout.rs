//! Arranges a command's help: what it does, examples, details, and then the options in a compact table.
//!
//! clap puts every option on several lines as soon as one has a long help. So the long texts take the place of the
//! short ones here. The result is only for display.

use clap::builder::PossibleValuesParser;
use clap::{Arg, Command};

use super::examples;

const TEMPLATE: &str = "{about-with-newline}\n{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    /// For `-h`: the first paragraph of each text.
    Brief,
    Full,
}

/// Prepares the program's command for printing any command's help.
pub(crate) fn for_terminal(root: Command, detail: Detail) -> Command {
    root.mut_args(|arg| compact(arg, detail)).mut_subcommands(|sub| arrange(sub, "", detail))
}

/// Prepares the program's command for the manual pages, whose descriptions start as the help does.
pub(crate) fn for_manual(root: Command) -> Command {
    root.mut_subcommands(|sub| describe(sub, ""))
}

fn describe(command: Command, parent: &str) -> Command {
    let path = format!("{parent}{} ", command.get_name());
    let summary = command.get_about().map(ToString::to_string);
    // A manual page joins lines, so each example is a paragraph.
    let examples = ["Examples:".to_owned()].into_iter().chain(examples::of(&path));
    let parts = summary.into_iter().chain(examples).chain(details(&command)).chain(variables(&command));
    let description = Vec::from_iter(parts).join("\n\n");
    command
        .long_about(description)
        .mut_args(|arg| arg.hide_short_help(false))
        .mut_subcommands(|sub| describe(sub, &path))
}

/// A command's description after its summary.
fn details(command: &Command) -> Option<String> {
    Some(command.get_long_about()?.to_string().split_once("\n\n")?.1.to_owned())
}

fn arrange(command: Command, parent: &str, detail: Detail) -> Command {
    let path = format!("{parent}{} ", command.get_name());
    let details = details(&command).filter(|_| detail == Detail::Full);
    let after = paragraphs([command.get_after_help().map(ToString::to_string), variables(&command)]);
    let command = if after.is_empty() { command } else { command.after_help(after) };
    command
        .help_template(TEMPLATE)
        .long_about(None)
        .before_help(paragraphs([Some(examples::section(&path)), details]))
        .mut_args(|arg| compact(arg, detail))
        .mut_subcommands(|sub| arrange(sub, &path, detail))
}

fn paragraphs(texts: [Option<String>; 2]) -> String {
    Vec::from_iter(texts.into_iter().flatten()).join("\n\n")
}

/// Says once how the variables of a command's own options are named.
fn variables(command: &Command) -> Option<String> {
    let mut own = command.get_arguments().filter(|arg| !arg.is_global_set() && !arg.is_hide_set());
    let (flag, variable) = own.find_map(|arg| Some((arg.get_long()?, arg.get_env()?.to_str()?)))?;
    Some(format!("Each option has an environment variable:\n  {variable} for --{flag}, and so on."))
}

fn compact(arg: Arg, detail: Detail) -> Arg {
    let is_full = detail == Detail::Full;
    let help = arg.get_long_help().filter(|_| is_full).or(arg.get_help());
    let mut text = help.map(|help| help.to_string().replace("\n\n", " ")).unwrap_or_default();
    let mut arg = arg.long_help(None);
    let values = Vec::from_iter(arg.get_possible_values().into_iter().filter(|value| !value.is_hide_set()));
    if values.iter().any(|value| value.get_help().is_some()) {
        for value in values.iter().filter(|_| is_full && !arg.is_global_set()) {
            text.extend(value.get_help().map(|help| format!("\n- {}: {help}", value.get_name())));
        }
        let bare = values.into_iter().map(|value| value.help(None));
        arg = arg.value_parser(PossibleValuesParser::new(bare));
    }
    let is_own = !arg.is_global_set();
    let is_hidden = arg.is_hide_set() || (arg.is_hide_short_help_set() && !is_full);
    arg.help(text).hide_env(is_own).hide_short_help(false).hide(is_hidden)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::command;

    fn help(path: &str) -> String {
        let line = format!("starling {path} --help");
        let shown = for_terminal(command(), Detail::Full).try_get_matches_from(line.split_whitespace());
        shown.expect_err("help").to_string()
    }

    fn paths(command: &Command, parent: &str) -> Vec<String> {
        let below = command.get_subcommands().filter(|sub| !sub.is_hide_set()).flat_map(|sub| {
            let path = format!("{parent}{} ", sub.get_name());
            paths(sub, &path).into_iter().chain([path])
        });
        below.collect()
    }

    #[test]
    fn every_help_starts_with_a_summary_and_an_example() {
        let paths = paths(&command(), "");
        assert!(paths.contains(&"lab run ".to_owned()), "{paths:?}");
        for path in paths {
            let help = help(&path);
            assert!(!help.contains("see a summary"), "clap has chosen its long layout:\n{help}");
            let second = help.split("\n\n").nth(1).unwrap_or_default();
            assert!(second.starts_with(&format!("Examples:\n  starling {}", path.trim_end())), "{help}");
        }
    }

    /// The compatibility test derives each option's variable from the rule in the help, so the rule must be true.
    #[test]
    fn the_rule_for_variables_holds_for_every_option() {
        let root = command();
        for path in paths(&root, "") {
            let found = path.split_whitespace().try_fold(&root, |above, name| above.find_subcommand(name));
            let own = found.expect("a command").get_arguments().filter(|arg| !arg.is_global_set());
            let mut prefixes = Vec::from_iter(own.filter_map(|arg| {
                let flag = arg.get_long()?.to_uppercase().replace('-', "_");
                Some(arg.get_env().and_then(|variable| variable.to_str()?.strip_suffix(&flag)))
            }));
            prefixes.dedup();
            assert!(matches!(prefixes[..], [] | [Some(_)]), "{path}: {prefixes:?}");
        }
    }

    #[test]
    fn every_example_fits_80_columns() {
        for path in paths(&command(), "") {
            let section = examples::section(&path);
            assert!(section.lines().all(|line| line.len() <= 80), "{section}");
        }
    }

    #[test]
    fn every_example_parses() {
        for example in examples::EXAMPLES {
            let line = example.split(" > ").next().unwrap_or_default();
            let words = line.split('\'').enumerate().flat_map(|(index, part)| {
                let is_quoted = index % 2 == 1;
                if is_quoted { vec![part] } else { part.split_whitespace().collect() }
            });
            if let Err(error) = command().try_get_matches_from(["starling"].into_iter().chain(words)) {
                panic!("{example}: {error}");
            }
        }
    }

    #[test]
    fn the_compact_help_keeps_details_and_names_the_variables_once() {
        let set = help("set");
        assert!(set.lines().count() < 60, "{set}");
        assert_eq!(set.matches("STARLING_SET_").count(), 1, "{set}");
        assert!(help("patch").contains("A merge patch is an object"));
        assert!(help("sim run").contains("A run holds if"));
        assert!(help("import").contains("- yaml: "));
    }
}
