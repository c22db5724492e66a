//! Backup and restore of the files that a host needs besides its store and key: its configuration, its tokens and the
//! files that its settings name.
//!
//! They are read from the local disk and never through the API, so a token cannot obtain them. They are restored only
//! inside the data directory. Flags of `starling up` are not visible here.

mod collect;
mod restore;

use std::path::{Path, PathBuf};

use starling_api::internal::secrets::is_secret;
use starling_node::config::{ConfigOverrides, Explained, Origin};
use starling_node::identity::IDENTITY_FILE;

use super::STORE_FILE;
use crate::terminal::failure::Failure;

pub(crate) use collect::{Collected, present};
pub(crate) use restore::{Restored, write};

const TOKENS_FILE: &str = "tokens.json";
/// The one setting whose file may be missing.
const DECLARED_TOKENS: &str = "declared_tokens";

/// Suffix of a restored file that cannot have its original name.
const DISPLACED: &str = ".restored";

/// Longest name of a restored file, in bytes. It also bounds the depth of directories.
const NAME_BYTES_MAX: usize = 200;

/// A file or directory that a setting names.
struct Configured {
    setting: String,
    path: PathBuf,
}

/// Returns the files that `starling up` without flags would read, by the configuration and this environment.
fn configured(directory: &Path) -> Result<Vec<Configured>, Failure> {
    let unusable =
        |error| Failure::failed("cannot tell which files the configuration names").caused_by(&error);
    let environment = |name: &str| std::env::var_os(name);
    let overrides = ConfigOverrides::from_environment(environment).map_err(unusable)?;
    let file = overrides.config.clone();
    let overrides = ConfigOverrides { data_dir: Some(directory.to_owned()), ..overrides };
    let config = Explained::load(overrides, |_| Origin::Default, environment).map_err(unusable)?.config;
    let secrets = config.bootstrap.into_iter().map(|path| ("bootstrap", Some(path)));
    let settings = [("config", file)].into_iter().chain(secrets).chain([
        ("tls_cert", config.tls_cert),
        ("tls_key", config.tls_key),
        (DECLARED_TOKENS, config.declared_tokens),
    ]);
    let named = |(setting, path): (&str, _)| Some(Configured { setting: setting.to_owned(), path: path? });
    // A backup and a restore print these paths. A secret in the place of one names no file.
    Ok(settings.filter_map(named).filter(|file| !is_secret(&file.path)).collect())
}

/// Returns true if `name` stays inside the data directory and is none of the store's or the key's files.
pub(crate) fn is_safe_name(name: &str) -> bool {
    let is_plain =
        |part: &str| !part.is_empty() && !part.starts_with('.') && !part.contains(char::is_control);
    name.len() <= NAME_BYTES_MAX
        && name.split('/').all(is_plain)
        && ![STORE_FILE, IDENTITY_FILE].iter().any(|own| name.starts_with(own))
}

#[cfg(test)]
mod tests {
    use starling_node::config::{Flag, KEYS};

    use super::*;

    #[test]
    fn no_name_leads_outside_the_directory_or_replaces_the_store() {
        for name in ["bootstrap", "tls/api.key"] {
            assert!(is_safe_name(name), "{name}");
        }
        let long = "a/".repeat(NAME_BYTES_MAX) + "a";
        for name in
            ["", "/x", "..", "a/../../x", "a/", "a\0", ".restoring/x", "store.redb", "identity.pem", &long]
        {
            assert!(!is_safe_name(name), "{name}");
        }
    }

    #[test]
    fn every_setting_that_names_a_file_is_covered() {
        let directory = tempfile::tempdir().unwrap();
        let keys = KEYS
            .iter()
            .filter(|key| matches!(key.flag, Flag::Value("FILE") | Flag::Repeatable("FILE")))
            .map(|key| key.name);
        let lines: Vec<_> = keys.clone().map(|key| format!("{key} = 'x'")).collect();
        std::fs::write(directory.path().join("starling.toml"), lines.join("\n")).unwrap();
        let found = configured(directory.path()).unwrap();
        assert!(found.iter().map(|file| file.setting.as_str()).eq(keys));
    }
}
