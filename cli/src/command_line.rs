//! Parses the command line and gives each flag an environment variable.
//!
//! A global flag `--some-flag` reads `STARLING_SOME_FLAG`. So do the flags of `up` and `config`, which are the
//! node's configuration keys. A flag of any other command reads `STARLING_<COMMAND>_SOME_FLAG`, so that one
//! variable never changes the meaning of two commands.

mod habits;
mod words;

use std::collections::BTreeSet;

use clap::builder::BoolishValueParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command as ClapCommand, CommandFactory, FromArgMatches, Parser};
use starling_api::command::is_terminal_control;
use starling_api::internal::secrets::redact;

use crate::dispatch::Command;
use crate::help;
use crate::terminal::args::Global;
use crate::terminal::failure::Failure;

const AFTER_HELP: &str = "\
Exit codes:
  0 success        4 permission denied         8 check failed
  1 failure        5 precondition failed       9 try again later
  2 usage error    6 confirmation timed out  130 interrupted
  3 not found      7 node unreachable

Run `starling lab up` to try five nodes, or `starling up` to start your own.
Run `starling COMMAND --help` for details and examples.";

/// The commands that read documents, and so take `--allow-stale`. It is no global option, because the flag of that name
/// on `revoke` and others overrides a guard, and one variable must not set both.
const READERS: [&str; 14] = [
    "get",
    "ls",
    "export",
    "sql",
    "sync",
    "watch",
    "history",
    "blame",
    "diff",
    "conflicts",
    "edit",
    "rm",
    "revert",
    "import",
];
const READ_STALE: &str = "read_stale";

/// Starling is a leaderless, replicated JSON document store. Every node reads and writes locally, and syncs
/// with the nodes it can reach.
#[derive(Debug, Parser)]
#[command(name = "starling", version, propagate_version = true, max_term_width = 110)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Builds the clap command, with an environment variable for every flag.
pub(crate) fn command() -> ClapCommand {
    let command = help::extend(Cli::command().mut_subcommands(with_allow_stale));
    let command = command.mut_args(|arg| with_variable(arg, "STARLING_"));
    help::shorten_global_options(command.mut_subcommands(|sub| with_variables(sub, Some(""))))
}

fn with_allow_stale(command: ClapCommand) -> ClapCommand {
    if !READERS.contains(&command.get_name()) {
        return command;
    }
    let help = "Read what this node has, although it has not synced since it joined or was restored";
    command.arg(Arg::new(READ_STALE).long("allow-stale").action(ArgAction::SetTrue).help(help))
}

/// Parses the process's arguments. Help and version requests are returned as errors, like usage errors.
pub(crate) fn parse() -> Result<Cli, clap::Error> {
    let mut command = command();
    let mut parsed = command.try_get_matches_from_mut(std::env::args_os());
    if parsed.as_ref().is_err_and(|error| error.kind() == ErrorKind::UnknownArgument)
        && let Some(respelled) = words::with_prefix_as_operand(&command)
    {
        parsed = command.try_get_matches_from_mut(respelled);
    }
    if parsed
        .as_ref()
        .is_err_and(|error| matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::UnknownArgument))
        && let Some(respelled) = words::with_second_dash()
    {
        // The command line stays an error, so that no released one changes its meaning.
        parsed = command.try_get_matches_from_mut(respelled).and_then(|_| {
            Err(command.error(ErrorKind::UnknownArgument, "a long option starts with two dashes"))
        });
    }
    let matches = parsed.map_err(with_layout).map_err(with_overview).map_err(|error| {
        let hint = habits::hint(&error, &words::operands(&command));
        habits::advise(error, hint.as_deref())
    })?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    cli.global.allow_stale = matches
        .subcommand()
        .is_some_and(|(name, flags)| READERS.contains(&name) && flags.get_flag(READ_STALE));
    given(&matches, &mut cli.global.given);
    help::ignored_options(&matches, &cli.global.given)
        .iter()
        .for_each(|warning| crate::terminal::output::note(warning));
    // An explicit `--data-dir` selects that directory's node, even if `STARLING_NODE` is set.
    let is_given = |flag: &str| cli.global.given.contains(flag);
    if is_given("data_dir") && !is_given("node") {
        cli.global.node = None;
    }
    Ok(cli)
}

/// Prints a usage error, the help or the version. A closed pipe is ignored.
pub(crate) fn print(error: &clap::Error) {
    let quoting = error.to_string();
    // clap quotes the argument at fault, which may be a secret, and removes only some controls from it.
    let text = redact(&quoting);
    let has_control = |word: std::ffi::OsString| word.to_string_lossy().contains(is_terminal_control);
    if error.use_stderr() && (text != quoting || std::env::args_os().any(has_control)) {
        let _ = std::io::Write::write_all(
            &mut std::io::stderr(),
            crate::terminal::escape::lines(&text).as_bytes(),
        );
    } else {
        let _ = error.print();
    }
}

/// The failure for arguments that do not parse, if they or the environment ask for JSON.
pub(crate) fn json_failure(error: &clap::Error) -> Option<Failure> {
    let words = Vec::from_iter(
        std::env::args_os().map(|word| word.to_string_lossy().into_owned()).take_while(|word| word != "--"),
    );
    let typed = words.windows(2).rev().find_map(|pair| {
        if pair[0] == "--output" || pair[0] == "-o" {
            Some(pair[1].as_str())
        } else {
            ["--output=", "-o=", "-o"].iter().find_map(|flag| pair[1].strip_prefix(flag))
        }
    });
    let format = typed.map(str::to_owned).or_else(|| std::env::var("STARLING_OUTPUT").ok())?;
    let text = error.to_string();
    let cause = text
        .strip_prefix("error: ")
        .and_then(|text| text.split("\n\n").next())
        .unwrap_or("a command or an argument is missing");
    (format == "json" && error.use_stderr()).then(|| {
        Failure::usage(Vec::from_iter(cause.lines().map(str::trim)).join(" ")).next(
            habits::hint(error, &words::operands(&command()))
                .unwrap_or_else(|| "run the command with --help".to_owned()),
        )
    })
}

/// Renders a requested help text again, in the program's layout.
fn with_layout(error: clap::Error) -> clap::Error {
    let detail = match error.kind() {
        ErrorKind::DisplayHelp if std::env::args_os().all(|word| word != "-h") => help::Detail::Full,
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => help::Detail::Brief,
        _ => return error,
    };
    let again = help::for_terminal(command(), detail).try_get_matches().err();
    again.filter(|again| again.kind() == error.kind()).unwrap_or(error)
}

/// Replaces the list of all commands with the overview, if the user gave no command or only `-h`.
fn with_overview(error: clap::Error) -> clap::Error {
    let words = Vec::from_iter(std::env::args_os().skip(1));
    let lacks_command = error.kind() == ErrorKind::MissingSubcommand
        && matches!(error.get(ContextKind::InvalidSubcommand), Some(ContextValue::String(name)) if !name.contains(' '));
    if !(words.is_empty() || words == ["-h"] || lacks_command) {
        return error;
    }
    let bare =
        ClapCommand::new("starling").override_help(help::overview(&command())).arg_required_else_help(true);
    let words = ["starling"].into_iter().chain((words == ["-h"]).then_some("-h"));
    bare.try_get_matches_from(words).err().unwrap_or(error)
}

/// Returns the environment variable that supplied an invalid value, since clap's error names only the flag. Returns
/// `None` if the flag was given on the command line.
pub(crate) fn variable_at_fault(error: &clap::Error) -> Option<String> {
    let Some(ContextValue::String(named)) = error.get(ContextKind::InvalidArg) else { return None };
    let flag = named.strip_prefix("--")?.split([' ', '=', '[']).next()?;
    let on_the_line =
        |arg: &String| arg.strip_prefix("--").is_some_and(|given| given.split('=').next() == Some(flag));
    if std::env::args().any(|arg| on_the_line(&arg)) {
        return None;
    }
    let mut twins = BTreeSet::new();
    variables_of(flag, &command(), &mut twins);
    let set_variables = |variable: &String| std::env::var_os(variable).is_some_and(|value| !value.is_empty());
    let mut set_variables = twins.into_iter().filter(set_variables);
    // Several commands may have a flag of this name. If more than one of their variables is set, name none.
    set_variables.next().filter(|_| set_variables.next().is_none())
}

fn variables_of(flag: &str, command: &ClapCommand, found: &mut BTreeSet<String>) {
    let named = command.get_arguments().filter(|arg| arg.get_long() == Some(flag));
    found.extend(named.filter_map(|arg| Some(arg.get_env()?.to_str()?.to_owned())));
    command.get_subcommands().for_each(|sub| variables_of(flag, sub, found));
}

fn given(matches: &ArgMatches, found: &mut BTreeSet<String>) {
    // A subcommand's global flag is also listed in the commands above it, where clap does not allow a lookup.
    let on_the_line = |id: &&clap::Id| {
        matches.try_contains_id(id.as_str()).is_ok()
            && matches.value_source(id.as_str()) == Some(ValueSource::CommandLine)
    };
    found.extend(matches.ids().filter(on_the_line).map(ToString::to_string));
    if let Some((_, below)) = matches.subcommand() {
        given(below, found);
    }
}

/// Adds environment variables to a subcommand's flags. `above` is the prefix from the parent commands, or `None` if the
/// flags are configuration keys.
fn with_variables(command: ClapCommand, above: Option<&str>) -> ClapCommand {
    let path = match command.get_name() {
        "up" | "config" if above == Some("") => None,
        name => above.map(|above| format!("{above}{}_", upper(name))),
    };
    let prefix = format!("STARLING_{}", path.as_deref().unwrap_or_default());
    command
        .mut_args(|arg| with_variable(arg, &prefix))
        .mut_subcommands(|sub| with_variables(sub, path.as_deref()))
}

fn with_variable(arg: Arg, prefix: &str) -> Arg {
    let Some(flag) = arg.get_long().filter(|flag| !matches!(*flag, "help" | "version")) else {
        return arg;
    };
    let variable = format!("{prefix}{}", upper(flag));
    // An empty variable counts as unset, as in the node's configuration.
    if std::env::var_os(&variable).is_some_and(|value| value.is_empty()) {
        return arg;
    }
    let switch = matches!(arg.get_action(), ArgAction::SetTrue);
    // One value of `sim run --set` is itself a list.
    let list = matches!(arg.get_action(), ArgAction::Append) && arg.get_long() != Some("set");
    let arg = arg.env(variable).hide_env_values(true);
    let arg = if list { arg.value_delimiter(',') } else { arg };
    // `STARLING_NO_MDNS=1`, `=yes` and `=true` switch on; `0`, `no`, `off` and `false` do not.
    if switch { arg.value_parser(BoolishValueParser::new()) } else { arg }
}

fn upper(name: &str) -> String {
    name.to_uppercase().replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::{ClapCommand, command};

    fn flags_without_twin(command: &ClapCommand, path: &str, found: &mut Vec<String>) {
        for arg in command.get_arguments() {
            let Some(flag) = arg.get_long().filter(|flag| !matches!(*flag, "help" | "version")) else {
                continue;
            };
            let twin = arg.get_env().and_then(|name| name.to_str()).unwrap_or_default();
            if !twin.starts_with("STARLING_") || !twin.ends_with(&flag.to_uppercase().replace('-', "_")) {
                found.push(format!("{path} --{flag}"));
            }
        }
        for sub in command.get_subcommands() {
            flags_without_twin(sub, &format!("{path} {}", sub.get_name()), found);
        }
    }

    #[test]
    fn every_flag_has_an_environment_twin() {
        let mut found = Vec::new();
        flags_without_twin(&command(), "starling", &mut found);
        assert_eq!(found, Vec::<String>::new());
    }

    #[test]
    fn no_command_that_writes_waits_for_others_longer_than_a_node_does() {
        for write in [&["put", "a", "{}"][..], &["rm", "--prefix", "a"], &["import", "a"], &["batch"]] {
            let read = |time: &str| {
                let words = [&["starling"][..], write, &["--confirm", "all", "--timeout", time]].concat();
                command().try_get_matches_from(words).map(drop).map_err(|error| error.to_string())
            };
            assert_eq!(read("10m"), Ok(()), "{write:?}");
            let refused = read("601s").expect_err("too long");
            assert!(refused.contains("10 minutes at most"), "{refused}");
        }
    }

    #[test]
    fn the_definition_is_consistent() {
        command().debug_assert();
    }
}
