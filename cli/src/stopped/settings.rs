//! The configuration flags that `starling up` and `starling config` share.

use std::ffi::OsStr;
use std::path::Path;
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};
use starling_api::ExitCode as Exit;
use starling_api::address::SOCKET_FILE;
use starling_node::config::{ConfigError, ConfigOverrides, Explained, Flag, KEYS, Key, Origin};
use starling_node::node::{Node, NodeBuilder};

use crate::stopped::node::is_locked_by_node;
use crate::stopped::store_path;
use crate::terminal::args::Global;
use crate::terminal::failure::Failure;

/// The ID of `--config`, the one flag that is no key.
const CONFIG: &str = "config";

/// The configuration keys, as flags.
#[derive(Debug)]
pub(crate) struct Settings(Box<ConfigOverrides>);

impl Args for Settings {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new(CONFIG)
            .long(CONFIG)
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("Configuration file (default: starling.toml in the data directory, if present)");
        // The help lists `--config` and the socket's flags before those of the log.
        let (sockets, mut flags): (Vec<_>, Vec<_>) =
            KEYS.iter().filter_map(flag).partition(|flag| flag.get_id().as_str().starts_with("api_socket"));
        let later = flags.split_off(flags.iter().take_while(|flag| flag.get_id() != "log_level").count());
        command.args(flags).arg(config).args(sockets).args(later)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Settings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let config = matches.get_one::<PathBuf>(CONFIG).cloned();
        let mut overrides = ConfigOverrides { config, ..ConfigOverrides::default() };
        for key in KEYS {
            let values = match key.flag {
                Flag::Global => continue,
                Flag::Negated(_) => {
                    Vec::from_iter(matches.get_flag(&flag_id(key)).then_some(OsStr::new("false")))
                }
                _ => matches.get_raw(key.name).into_iter().flatten().collect(),
            };
            for value in values {
                overrides
                    .add(key, value)
                    .map_err(|reason| clap::Error::raw(ErrorKind::ValueValidation, reason))?;
            }
        }
        Ok(Self(Box::new(overrides)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self.0 = Self::from_arg_matches(matches)?.0.or(*self.0.clone());
        Ok(())
    }
}

fn flag_id(key: &Key) -> String {
    if let Flag::Negated(_) = key.flag { format!("no_{}", key.name) } else { key.name.to_owned() }
}

/// The flag of a key, unless it is a global one.
fn flag(key: &'static Key) -> Option<Arg> {
    let id = flag_id(key);
    let flag = Arg::new(&id).long(id.replace('_', "-")).help(key.help());
    let flag = match key.flag {
        Flag::Global => return None,
        Flag::Negated(help) => return Some(flag.action(ArgAction::SetTrue).help(help)),
        Flag::Value(placeholder) => flag.value_name(placeholder),
        Flag::Repeatable(placeholder) => flag.value_name(placeholder).action(ArgAction::Append),
        Flag::Boolean => flag.value_name("BOOL").num_args(0..=1).default_missing_value("true"),
    };
    let check = move |text: &str| ConfigOverrides::default().add(key, text.as_ref());
    Some(if key.takes_any_path() {
        flag.value_parser(value_parser!(PathBuf))
    } else {
        flag.value_parser(check)
    })
}

/// Validates the configuration, and prepares a node with it. The error lists every invalid setting.
pub(crate) fn usable(explained: &Explained) -> Result<NodeBuilder, Failure> {
    Node::from_settings(explained).map_err(|faults| {
        faults.iter().fold(bad_config(), |failure, fault| failure.because(fault.to_string()))
    })
}

pub(crate) fn explain(global: &Global, settings: &Settings) -> Result<Explained, Failure> {
    let environment = |name: &str| std::env::var_os(name);
    let flags = ConfigOverrides { data_dir: global.data_dir.clone(), ..*settings.0.clone() };
    ConfigOverrides::from_environment(environment)
        .and_then(|variables| Explained::load(flags.or(variables), |key| origin(global, key), environment))
        .map_err(|error: ConfigError| bad_config().caused_by(&error))
}

pub(crate) fn bad_config() -> Failure {
    Failure::new(Exit::Usage, "bad-config", "invalid configuration")
}

/// Returns the flag or environment variable that overrides `key`.
fn origin(global: &Global, key: &str) -> Origin {
    let names: &[&str] = if key == "mdns" { &["no_mdns", "mdns"] } else { &[key] };
    let flag = names.iter().find(|name| global.given.contains(**name));
    if let Some(flag) = flag {
        return Origin::Flag(format!("--{}", flag.replace('_', "-")));
    }
    let variables = names.iter().map(|name| format!("STARLING_{}", name.to_uppercase()));
    let set = |name: &String| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let mut variables: Vec<String> = variables.collect();
    let at = variables.iter().position(set).unwrap_or(0);
    Origin::Environment(variables.swap_remove(at))
}

/// The API socket that the configuration or the environment names for a directory's node, if it is not the default.
///
/// The settings of a stopped copy can name the socket of another node, so they count only while a node has locked the
/// directory, or if this is only a client's host.
pub(crate) fn api_socket(global: &Global, directory: &Path) -> Option<PathBuf> {
    let environment = |name: &str| std::env::var_os(name);
    let overrides = ConfigOverrides {
        data_dir: Some(directory.to_owned()),
        ..ConfigOverrides::from_environment(environment).unwrap_or_default()
    };
    let socket = overrides.api_socket.clone().or_else(|| {
        Some(Explained::load(overrides, |_| Origin::Default, environment).ok()?.config.api_socket)
    })?;
    let is_client = || !global.given.contains("data_dir") && !store_path(directory).exists();
    (socket != directory.join(SOCKET_FILE) && (is_client() || is_locked_by_node(directory))).then_some(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(flag: &Arg) -> String {
        let name = flag.get_id().as_str();
        assert_eq!(flag.get_long(), Some(name.replace('_', "-").as_str()));
        let key = match name {
            "config" => "`--config` (no key)".to_owned(),
            "no_mdns" => "`mdns = false` (`--no-mdns`)".to_owned(),
            name => format!("`{name}`"),
        };
        format!("| {key} | {} |\n", flag.get_help().expect("a help text"))
    }

    #[test]
    fn the_manual_has_the_table_of_all_keys() {
        let rows = String::from_iter(Settings::augment_args(Command::new("up")).get_arguments().map(row));
        let table = format!("| Key | Meaning |\n| --- | --- |\n{rows}");
        let page = include_str!("../../../docs/reference/configuration.md");
        assert!(page.ends_with(&table), "end docs/reference/configuration.md with:\n{table}");
    }
}
