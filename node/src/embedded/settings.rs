//! Merges the keys that an application has set with the configuration file, and refuses those that cannot take effect.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use starling_api::address::SOCKET_FILE;
use tempfile::TempDir;

use super::EmbeddedError;
use crate::config::{ConfigError, ConfigFault, ConfigOverrides, Explained, Origin, find_key};
use crate::node::StartError;

pub(super) struct Settings {
    pub(super) explained: Explained,
    /// Holds the API socket if the path of the data directory is too long for one.
    _socket_directory: Option<TempDir>,
}

pub(super) fn load(data_dir: &Path, given: &[(String, String)]) -> Result<Settings, EmbeddedError> {
    let mut overrides = parse(given)?;
    // The application may change its working directory later.
    let data_dir = std::path::absolute(data_dir)
        .map_err(|source| StartError::DataDir { path: data_dir.to_owned(), source })?;
    let default_socket = data_dir.join(SOCKET_FILE);
    overrides.data_dir = Some(data_dir);
    let mut socket_directory = None;
    let explained = match Explained::load(overrides.clone(), origin, |_| None) {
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

/// Parses each text as its key's variable. A repeated list grows. Of any other key, only the last value counts.
fn parse(given: &[(String, String)]) -> Result<ConfigOverrides, EmbeddedError> {
    let mut overrides = ConfigOverrides::default();
    for (at, (name, text)) in given.iter().enumerate() {
        let key = find_key(name).map_err(EmbeddedError::UnknownKey)?;
        let refused = |message: &str| fault(key.name, origin(name), message);
        if name == "data_dir" {
            return Err(refused("pass the directory to Embedded::builder instead"));
        }
        // An empty `no_proxy` overrides the environment's list. Any other key would silently get its default.
        if name != "no_proxy" && text.split(',').all(|part| part.trim().is_empty()) {
            return Err(refused("the value is empty; give one, or leave the key out"));
        }
        if key.is_repeatable() || given[at + 1..].iter().all(|(later, _)| later != name) {
            overrides.add_all(key, text.as_ref()).map_err(|reason| refused(&reason))?;
        }
    }
    Ok(overrides)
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
    EmbeddedError::Settings(vec![ConfigFault::new(key, origin, message)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{KEYS, Profile};

    fn loaded(given: &[(&str, &str)]) -> Result<Explained, EmbeddedError> {
        let directory = tempfile::tempdir().expect("a directory");
        let given = Vec::from_iter(given.iter().map(|(key, text)| (key.to_string(), text.to_string())));
        load(directory.path(), &given).map(|settings| settings.explained)
    }

    #[test]
    fn every_key_is_taken_or_refused_by_name() {
        for key in KEYS.iter().map(|key| key.name) {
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
        assert_eq!(explained.config.bootstrap, ["a", "b"].map(Path::new));
        assert!(explained.config.profile == Profile::Metered && explained.config.listen.is_empty());
    }
}
