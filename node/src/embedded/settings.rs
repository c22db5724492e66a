//! Merges the keys that an application has set with the configuration file, and refuses those that cannot take effect.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use starling_api::address::SOCKET_FILE;
use tempfile::TempDir;

use super::EmbeddedError;
use crate::config::{
    ConfigError, ConfigFault, ConfigOverrides, Explained, Extras, Origin, keys, unknown_key_message,
};
use crate::node::StartError;

/// The keys of `Config` whose values are lists, separated by commas.
const LIST_KEYS: [&str; 3] = ["listen", "advertise", "join"];

/// The text of each key that the application has set.
type Values = BTreeMap<&'static str, String>;

pub(super) struct Settings {
    pub(super) explained: Explained,
    /// Holds the API socket if the path of the data directory is too long for one.
    _socket_directory: Option<TempDir>,
}

pub(super) fn load(data_dir: &Path, given: &[(String, String)]) -> Result<Settings, EmbeddedError> {
    let values = collect(given)?;
    let mut overrides = parse(&values)?;
    // The application may change its working directory later.
    let data_dir = std::path::absolute(data_dir)
        .map_err(|source| StartError::DataDir { path: data_dir.to_owned(), source })?;
    let default_socket = data_dir.join(SOCKET_FILE);
    overrides.data_dir = Some(data_dir);
    let mut socket_directory = None;
    let mut explained = match Explained::load(overrides.clone(), origin, |_| None) {
        Err(ConfigError::SocketPathTooLong { path, .. }) if path == default_socket => {
            let socket = socket_directory.insert(private_directory()?).path().join(SOCKET_FILE);
            tracing::warn!(
                event = "api_socket_moved",
                node = format!("unix:{}", socket.display()),
                "the path of the data directory is too long for a socket; pass this address to `starling --node`"
            );
            Explained::load(ConfigOverrides { api_socket: Some(socket), ..overrides }, origin, |_| None)?
        }
        loaded => loaded?,
    };
    for (&key, text) in &values {
        if key == "profile" {
            explained.refine_profile(text);
        } else if Extras::KEYS.iter().any(|extra| extra.name == key) {
            explained.set_extra(key, text, origin(key));
        }
    }
    for key in ["log_level", "log_format"] {
        refuse_if_set(
            &explained,
            key,
            "an embedded node installs no logger; set this in the program's tracing subscriber",
        )?;
    }
    if socket_directory.is_some() {
        refuse_if_set(
            &explained,
            "api_socket_group",
            "the path of the data directory is too long for a socket; set api_socket",
        )?;
    }
    Ok(Settings { explained, _socket_directory: socket_directory })
}

/// Joins the values of a repeated list. Of any other key, the last value counts.
fn collect(given: &[(String, String)]) -> Result<Values, EmbeddedError> {
    let mut values = Values::new();
    for (name, text) in given {
        let key = keys()
            .find(|key| key == name)
            .ok_or_else(|| EmbeddedError::UnknownKey(unknown_key_message(name)))?;
        if key == "data_dir" {
            return Err(fault(key, origin(key), "pass the directory to Embedded::builder instead"));
        }
        // An empty `no_proxy` overrides the environment's list. Any other key would silently get its default.
        if key != "no_proxy" && text.split(',').all(|part| part.trim().is_empty()) {
            return Err(fault(key, origin(key), "the value is empty; give one, or leave the key out"));
        }
        let text = match values.get(key) {
            Some(earlier) if LIST_KEYS.contains(&key) => format!("{earlier},{text}"),
            Some(earlier) if Extras::is_repeatable(key) => format!("{earlier}\n{text}"),
            _ => text.clone(),
        };
        values.insert(key, text);
    }
    Ok(values)
}

/// Parses the keys of `Config` with the parsers of their environment variables.
fn parse(values: &Values) -> Result<ConfigOverrides, EmbeddedError> {
    let find = |variable: &str| {
        values.get_key_value(variable.trim_start_matches("STARLING_").to_lowercase().as_str())
    };
    ConfigOverrides::from_environment(|variable| find(variable).map(|(_, text)| OsString::from(text)))
        .map_err(|error| {
            if let ConfigError::Variable { name, message } = &error
                && let Some((key, _)) = find(name)
            {
                return fault(key, origin(key), message);
            }
            error.into()
        })
}

fn private_directory() -> Result<TempDir, StartError> {
    let directory =
        tempfile::Builder::new().prefix("starling-").permissions(Permissions::from_mode(0o700)).tempdir();
    directory.map_err(|source| StartError::System { what: "a temporary directory", source })
}

fn refuse_if_set(explained: &Explained, key: &'static str, message: &str) -> Result<(), EmbeddedError> {
    match explained.origin(key) {
        Origin::Default => Ok(()),
        origin => Err(fault(key, origin, message)),
    }
}

fn origin(_key: &str) -> Origin {
    Origin::Flag("EmbeddedBuilder::set".to_owned())
}

fn fault(key: &'static str, origin: Origin, message: &str) -> EmbeddedError {
    EmbeddedError::Settings(vec![ConfigFault { key, origin, message: message.to_owned() }])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded(given: &[(&str, &str)]) -> Result<Explained, EmbeddedError> {
        let directory = tempfile::tempdir().expect("a directory");
        let given = Vec::from_iter(given.iter().map(|(key, text)| (key.to_string(), text.to_string())));
        load(directory.path(), &given).map(|settings| settings.explained)
    }

    #[test]
    fn every_key_is_taken_or_refused_by_name() {
        for key in keys() {
            match loaded(&[(key, "7")]) {
                Ok(explained) => assert_eq!(explained.origin(key), origin(key), "{key}"),
                Err(error) => assert!(error.to_string().contains(&format!(": {key}: ")), "{key}: {error}"),
            }
        }
    }

    #[test]
    fn a_repeated_key_extends_a_list_and_replaces_any_other_value() {
        let given = [
            ("join", "a:1"),
            ("join", "b:1"),
            ("bootstrap", "a"),
            ("bootstrap", "b"),
            ("profile", "lan"),
            ("profile", "metered"),
        ];
        let explained = loaded(&given).expect("valid");
        assert_eq!(explained.config.join, ["a:1", "b:1"]);
        assert_eq!(explained.extras().bootstrap_paths(), ["a", "b"].map(Path::new));
        assert!(explained.extras().is_metered && explained.config.listen.is_empty());
    }
}
