//! The configuration flags that `starling up` and `starling config` share.

use std::path::Path;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use starling_api::ExitCode as Exit;
use starling_api::address::SOCKET_FILE;
use starling_node::config::{
    ByteSize, ConfigError, ConfigOverrides, Extras, HttpAddress, LogFormat, NodeName, Profile,
};
use starling_node::config::{Explained, Origin};
use starling_node::node::{Node, NodeBuilder};

use crate::stopped::node::is_locked_by_node;
use crate::stopped::store_path;
use crate::terminal::args::Global;
use crate::terminal::failure::Failure;

/// The configuration keys, as flags.
#[derive(Debug, Args)]
pub(crate) struct Settings {
    /// Node name (default: the host name).
    #[arg(long)]
    name: Option<NodeName>,
    /// Address to listen on for peers, such as /ip4/0.0.0.0/tcp/4710. Repeatable. Port 0 picks a free port.
    #[arg(long, value_name = "MULTIADDR")]
    listen: Vec<String>,
    /// Address to advertise instead of the detected ones, for example behind a port forward. Repeatable.
    #[arg(long, value_name = "MULTIADDR")]
    advertise: Vec<String>,
    /// Ticket of a space to join, or address of a peer to stay connected to. Repeatable.
    #[arg(long, value_name = "TICKET|MULTIADDR|HOST[:PORT]")]
    join: Vec<String>,
    /// Also serve the HTTP API on this address, such as 127.0.0.1:4711. Beyond loopback it needs --tls-cert or
    /// --behind-proxy.
    #[arg(long, value_name = "ADDR", value_parser = HttpAddress::parse_any)]
    http: Option<HttpAddress>,
    /// Disable mDNS discovery on the local network.
    #[arg(long)]
    no_mdns: bool,
    /// Network profile: lan, wan (no mDNS), leaf (connects to hubs only), metered (a leaf that saves traffic) or local
    /// (loopback, free ports, no mDNS).
    #[arg(long, value_name = "PROFILE", value_parser = |name: &str| name.parse::<Profile>().map(|_| name.to_owned()))]
    profile: Option<String>,
    /// Maximum size of each space's history on this node, such as 2GiB (default: unlimited).
    #[arg(long, value_name = "SIZE")]
    space_quota: Option<ByteSize>,
    /// Size of the document cache, such as 64MiB (default: 256MiB, or less under --memory-limit).
    #[arg(long, value_name = "SIZE")]
    documents_memory: Option<ByteSize>,
    /// Configuration file (default: starling.toml in the data directory, if present).
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// API socket path (default: api.sock in the data directory).
    #[arg(long, value_name = "PATH")]
    api_socket: Option<PathBuf>,
    /// Group that may also use the API socket.
    #[arg(long, value_name = "GROUP")]
    api_socket_group: Option<String>,
    /// Log filter, such as info or starling_node=debug. Logs go to stderr.
    #[arg(long, value_name = "FILTER")]
    log_level: Option<String>,
    /// Log format: text or json.
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<LogFormat>,
    #[command(flatten)]
    pub(crate) extras: ExtraFlags,
}

/// The values given for the flags of [`Extras::KEYS`].
#[derive(Debug)]
pub(crate) struct ExtraFlags(pub(crate) Vec<(&'static str, String)>);

impl Args for ExtraFlags {
    fn augment_args(command: Command) -> Command {
        command.args(Extras::KEYS.iter().map(|key| {
            let flag = Arg::new(key.name).long(key.name.replace('_', "-"));
            let flag = flag.value_name(key.value_name).help(key.help.trim_end_matches('.'));
            let flag = if Extras::is_repeatable(key.name) { flag.action(ArgAction::Append) } else { flag };
            if key.value_name == "BOOL" { flag.num_args(0..=1).default_missing_value("true") } else { flag }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ExtraFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |name: &'static str| {
            Some((name, Vec::from_iter(matches.get_many::<String>(name)?.map(String::as_str)).join("\n")))
        };
        Ok(Self(Extras::KEYS.iter().filter_map(|key| given(key.name)).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl Settings {
    pub(crate) fn profile(&self) -> Option<&str> {
        self.profile.as_deref()
    }

    /// Returns the overrides from flags, falling back to the environment.
    pub(crate) fn overrides(&self, global: &Global) -> Result<ConfigOverrides, ConfigError> {
        let environment = ConfigOverrides::from_environment(|name| std::env::var_os(name))?;
        Ok(ConfigOverrides {
            config: self.config.clone(),
            data_dir: global.data_dir.clone(),
            name: self.name.clone(),
            listen: self.listen.clone(),
            advertise: self.advertise.clone(),
            join: self.join.clone(),
            http: self.http,
            api_socket: self.api_socket.clone(),
            api_socket_group: self.api_socket_group.clone(),
            mdns: if self.no_mdns { Some(false) } else { environment.mdns },
            profile: self.profile.as_deref().and_then(|name| name.parse().ok()),
            space_quota: self.space_quota,
            documents_memory: self.documents_memory,
            log_level: self.log_level.clone(),
            log_format: self.log_format,
        })
    }
}

/// Validates the configuration, and prepares a node with it. The error lists every invalid setting.
pub(crate) fn usable(explained: &Explained) -> Result<NodeBuilder, Failure> {
    Node::from_settings(explained).map_err(|faults| {
        faults.iter().fold(bad_config(), |failure, fault| failure.because(fault.to_string()))
    })
}

pub(crate) fn explain(global: &Global, settings: &Settings) -> Result<Explained, Failure> {
    let origin_of = |key: &str| origin(global, key);
    let explained = settings
        .overrides(global)
        .and_then(|overrides| Explained::load(overrides, origin_of, |name| std::env::var_os(name)));
    let mut explained = explained.map_err(|error: ConfigError| bad_config().caused_by(&error))?;
    if let Some(name) = settings.profile() {
        explained.refine_profile(name);
    }
    for (key, text) in &settings.extras.0 {
        explained.set_extra(key, text, origin(global, key));
    }
    Ok(explained)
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
