//! `starling config`: shows or validates the effective configuration.

use clap::{Args, Subcommand};
use serde::Serialize;
use starling_api::ExitCode as Exit;
use starling_node::config::{Explained, Origin, Setting};

use crate::stopped::node::is_locked_by_node;
use crate::stopped::settings::Settings;
use crate::stopped::settings::{bad_config, explain, usable};
use crate::terminal::args::Global;
use crate::terminal::failure::Outcome;
use crate::terminal::output::{Output, note};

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
