//! `starling config`: shows or validates the effective configuration.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde::Serialize;
use starling_api::ExitCode as Exit;
use starling_api::address::SOCKET_FILE;
use starling_node::config::{ConfigError, ConfigOverrides, Explained, Origin, Setting};
use starling_node::node::{Node, NodeBuilder};

use super::settings::Settings;
use super::stopped::is_locked_by_node;
use super::store_path;
use crate::args::Global;
use crate::failure::{Failure, Outcome};
use crate::output::{Output, note};

/// Show or validate the configuration.
///
/// As in `starling up`, flags override environment variables, which override the file.
#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Show each setting and its source. Tickets and passwords are hidden.
    Show(Settings),
    /// Validate the configuration. Exits with 2 and names the file and line of each invalid setting.
    Check(Settings),
}

/// One setting in JSON output.
#[derive(Serialize)]
struct Item {
    key: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// `flag`, `environment`, `file` or `default`.
    source: &'static str,
    /// The flag, the variable, or file and line; absent for defaults.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
}

pub(crate) fn run(global: &Global, args: &ConfigArgs, out: &mut Output) -> Outcome {
    match &args.command {
        ConfigCommand::Show(settings) => show(&explain(global, settings)?, out),
        ConfigCommand::Check(settings) => check(global, settings, out),
    }
}

fn show(explained: &Explained, out: &mut Output) -> Outcome {
    let settings = explained.settings();
    if out.is_json() {
        let items: Vec<Item> = settings.into_iter().map(item).collect();
        out.json(&serde_json::json!({ "items": items }))?;
    } else if out.is_terminal() {
        let field = |Item { key, value, from, .. }| {
            let from = from.map(|from| format!(" (from {from})")).unwrap_or_default();
            (key, Some(value.filter(|value| !value.is_empty()).unwrap_or_else(|| "-".to_owned()) + &from))
        };
        out.fields(settings.into_iter().map(item).map(field))?;
    } else {
        let row = |setting: Setting| {
            vec![setting.key.to_owned(), setting.value.unwrap_or_default(), setting.origin.to_string()]
        };
        out.rows(&["key", "value", "from"], settings.into_iter().map(row))?;
    }
    if is_locked_by_node(&explained.config.data_dir) {
        out.flush()?;
        note("note: this does not include the flags and environment that the running node was started with");
    }
    Ok(Exit::Done)
}

fn check(global: &Global, settings: &Settings, out: &mut Output) -> Outcome {
    let explained = explain(global, settings)?;
    usable(&explained).map(drop)?;
    if let Some(fault) = explained.unusable_seeds() {
        return Err(bad_config().because(fault.to_string()));
    }
    if out.is_json() {
        out.json(&serde_json::json!({ "ok": true }))?;
    } else {
        out.line("the configuration is fine")?;
    }
    Ok(Exit::Done)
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

fn bad_config() -> Failure {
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

fn item(setting: Setting) -> Item {
    let source = match &setting.origin {
        Origin::Flag(_) => "flag",
        Origin::Environment(_) => "environment",
        Origin::File { .. } => "file",
        Origin::Default => "default",
    };
    let from = (source != "default").then(|| setting.origin.to_string());
    Item { key: setting.key, value: setting.value, source, from }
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
