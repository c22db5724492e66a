//! Help text that clap cannot derive: the lists of commands, the examples, and each command's global options.

mod examples;
mod layout;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use clap::builder::StyledStr;
use clap::{Arg, ArgMatches, Command};
use starling_api::command::{Scope, scope};

pub(crate) use layout::{Detail, for_manual, for_terminal};

/// The commands that `starling -h` lists.
const EVERYDAY: [&str; 13] = [
    "up",
    "space",
    "invite",
    "join",
    "status",
    "ls",
    "get",
    "put",
    "set",
    "watch",
    "history",
    "conflicts",
    "doctor",
];

/// Each global option's ID, the narrowest scope that uses it, and its help in a command. `starling --help` says more.
const GLOBAL_OPTIONS: [(&str, Scope, &str); 6] = [
    ("node", Scope::Node, "Node to connect to"),
    ("token_file", Scope::Node, "File with its API token"),
    ("ca_cert", Scope::Node, "Its CA certificates"),
    ("space", Scope::Space, "Space name or ID prefix"),
    ("output", Scope::Local, "Output format"),
    ("data_dir", Scope::Directory, "Data directory"),
];

/// Headings of the top-level help, each with its commands in display order.
const GROUPS: &[(&str, &[&str])] = &[
    ("Setup", &["demo", "up", "space", "invite", "join", "id", "config", "token"]),
    (
        "Document",
        &[
            "get", "ls", "put", "set", "patch", "edit", "inc", "insert", "splice", "rm", "watch", "sync",
            "sql", "register",
        ],
    ),
    ("Bulk", &["apply", "import", "export", "batch"]),
    ("History", &["history", "blame", "diff", "undo", "revert", "conflicts", "resolve", "erase"]),
    ("Cluster", &["status", "members", "peers", "top", "ui", "wait"]),
    ("Membership", &["grant", "revoke", "readmit", "dismiss", "charter"]),
    ("Troubleshooting", &["doctor", "compare", "quarantine", "forks", "log-level"]),
    ("Maintenance", &["backup", "restore", "verify", "compact"]),
    ("Testing", &["lab", "sim", "bench"]),
];

/// Groups the command list.
pub(crate) fn extend(command: Command) -> Command {
    let template = template(&command);
    command.help_template(template)
}

/// The help that fits on one screen.
pub(crate) fn overview(command: &Command) -> StyledStr {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let mut text = format!(
        "Starling is a leaderless, replicated JSON document store.\n\n{header}Usage:{header:#} starling [OPTIONS] <COMMAND>\n\n"
    );
    for sub in EVERYDAY.iter().filter_map(|name| command.find_subcommand(name)) {
        let _ = writeln!(text, "  {literal}{:9}{literal:#}  {}", sub.get_name(), summary(sub));
    }
    text += "\nNew here? `starling lab up` starts five nodes on this machine.\n\
             `starling --help` lists all commands; `starling COMMAND --help` explains one.\n";
    text.into()
}

/// Gives each command its own copy of the global options, with brief help. It still accepts those that it ignores, but
/// does not list them.
pub(crate) fn shorten_global_options(command: Command) -> Command {
    let globals = Vec::from_iter(command.get_arguments().filter(|arg| arg.is_global_set()).cloned());
    command.mut_subcommands(|sub| with_global_options(sub, "", &globals))
}

/// A warning for each global option that was typed, but that the command ignores.
pub(crate) fn ignored_options(matches: &ArgMatches, typed: &BTreeSet<String>) -> Vec<String> {
    let commands = std::iter::successors(matches.subcommand(), |(_, below)| below.subcommand());
    let path = Vec::from_iter(commands.map(|(name, _)| name)).join(" ");
    let used = if path == "status" { Scope::Space } else { scope(&path) };
    let target = match used {
        Scope::Local => "uses no existing node",
        Scope::Directory => "acts on a data directory of this host",
        _ => "acts on the whole node",
    };
    let ignored = GLOBAL_OPTIONS.iter().filter(|(id, used_from, _)| used < *used_from && typed.contains(*id));
    ignored
        .map(|(id, ..)| format!("warning: --{} is ignored, because {path} {target}", id.replace('_', "-")))
        .collect()
}

fn with_global_options(command: Command, parent: &str, globals: &[Arg]) -> Command {
    let path = format!("{parent}{} ", command.get_name());
    let copies = GLOBAL_OPTIONS.iter().filter_map(|(id, used_from, help)| {
        let arg = globals.iter().find(|arg| arg.get_id() == id)?.clone();
        // The text that `splice` inserts may be `-o`.
        let arg = if path == "splice " { arg.short(None) } else { arg };
        Some(arg.help(help).long_help(None).hide(scope(&path) < *used_from))
    });
    command.args(copies).mut_subcommands(|sub| with_global_options(sub, &path, globals))
}

/// The layout of the top-level help. Commands in no group are listed last, so that none is ever hidden.
fn template(command: &Command) -> String {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let visible = || command.get_subcommands().filter(|sub| !sub.is_hide_set());
    let width = visible().map(|sub| sub.get_name().len()).max().unwrap_or_default();
    let row = |name: &str, summary: &str| format!("  {literal}{name:width$}{literal:#}  {summary}\n");
    let is_grouped = |name: &&str| GROUPS.iter().any(|(_, names)| names.contains(name));
    let other: Vec<_> = visible().map(Command::get_name).filter(|name| !is_grouped(name)).collect();

    let mut text = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (group, names) in GROUPS.iter().copied().chain([("Other", other.as_slice())]) {
        let _ = writeln!(text, "\n{header}{group} commands:{header:#}");
        for sub in names.iter().filter_map(|name| command.find_subcommand(name)) {
            text += &row(sub.get_name(), &summary(sub));
        }
    }
    text += &row("help", "Show the help of a command");
    let _ = write!(text, "\n{header}Global options:{header:#}\n{{options}}{{after-help}}");
    text
}

fn summary(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    command.get_visible_aliases().fold(about, |text, alias| format!("{text} [alias: {alias}]"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::command;

    #[test]
    fn the_overview_fits_on_one_screen_and_no_listed_command_overflows_it() {
        let overview = overview(&command()).to_string();
        assert!(EVERYDAY.iter().all(|name| overview.contains(&format!("\n  {name}  "))), "{overview}");
        assert!(overview.lines().count() < 24, "{overview}");
        let all = command().term_width(80).render_long_help().to_string();
        assert_eq!(
            Vec::from_iter(overview.lines().chain(all.lines()).filter(|line| line.len() > 80)),
            [""; 0]
        );
    }

    #[test]
    fn a_command_lists_only_the_global_options_that_it_uses_and_accepts_all() {
        for (words, listed) in [("sim list", 1), ("config show", 2), ("space list", 5), ("space show", 6)] {
            let line = format!("starling {words} --node n --space s --data-dir d --help");
            let help = command().try_get_matches_from(line.split(' ')).expect_err("help").to_string();
            let (_, options) = help.split_once("Global options:").expect(&help);
            assert_eq!(options.matches("[env: ").count(), listed, "{help}");
        }
    }

    #[test]
    fn the_top_level_help_lists_every_command_once() {
        let mut command = command();
        let help = command.render_help().to_string();
        let grouped = GROUPS.iter().flat_map(|(_, names)| names.iter().copied());
        let defined = command.get_subcommands().filter(|sub| !sub.is_hide_set()).map(Command::get_name);
        for name in defined.chain(grouped) {
            assert_eq!(help.matches(&format!("\n  {name}  ")).count(), 1, "{name} in\n{help}");
        }
        assert!(help.contains("--data-dir") && help.contains("Exit codes"), "{help}");
    }
}
