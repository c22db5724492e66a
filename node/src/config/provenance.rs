//! Records where each configuration value came from (flag, environment, file or default), for `config show` and errors.
//!
//! Printed settings never contain a secret.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use starling_api::internal::secrets::redact;

use super::keys::Basis;
use super::{
    CONFIG_FILE, Config, ConfigError, ConfigOverrides, KEYS, Key, Unparsed, check_socket_length,
    file_and_directory,
};

/// The source of a configuration value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The command line.
    Flag(String),
    /// An environment variable.
    Environment(String),
    /// A line of the configuration file.
    File {
        /// The file.
        path: PathBuf,
        /// The line, counted from 1.
        line: usize,
    },
    /// The built-in default.
    Default,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(flag) => f.write_str(flag),
            Self::Environment(variable) => f.write_str(variable),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Default => f.write_str("default"),
        }
    }
}

/// The effective value of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The key, as in the file.
    pub key: &'static str,
    /// The value as text, with secrets redacted. `None` if unset.
    pub value: Option<String>,
    /// The value's source.
    pub origin: Origin,
}

/// An invalid configuration value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{origin}: {key}: {message}")]
pub struct ConfigFault {
    /// The key.
    pub key: &'static str,
    /// The value's source.
    pub origin: Origin,
    /// A description of the error.
    pub message: String,
}

impl ConfigFault {
    /// Removes any secret that the message quotes.
    pub(crate) fn new(key: &'static str, origin: Origin, message: &str) -> Self {
        Self { key, origin, message: redact(message).into_owned() }
    }
}

/// A configuration with the origin of each value.
#[derive(Clone)]
pub struct Explained {
    /// The configuration. A value that cannot be parsed is left at its default, so check [`Self::faults`] first.
    pub config: Config,
    /// The values that were given, from all sources.
    given: ConfigOverrides,
    origins: BTreeMap<&'static str, Origin>,
    /// The values that cannot be parsed, ordered by key.
    pub(crate) unparsable: Vec<ConfigFault>,
}

impl fmt::Debug for Explained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Explained").field(&self.settings()).finish()
    }
}

impl Explained {
    /// Merges `overrides` with the configuration file and the defaults. `override_origin` returns the origin of a key
    /// that is set in `overrides`.
    ///
    /// `environment` supplies the default data directory, and each [`Unparsed`] setting that `overrides` lacks, such as
    /// `tls_cert`. The other variables count only through [`ConfigOverrides::from_environment`].
    ///
    /// # Errors
    /// A [`ConfigError`] that names the source of the invalid value and the expected form.
    pub fn load(
        overrides: ConfigOverrides,
        override_origin: impl Fn(&str) -> Origin,
        environment: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Self, ConfigError> {
        let (file, data_dir) = file_and_directory(&overrides, &environment)?;
        let path = overrides.config.clone().unwrap_or_else(|| data_dir.join(CONFIG_FILE));
        let unparsed_keys = KEYS.iter().filter(|key| key.has_field::<Unparsed>());
        let variables = ConfigOverrides::from_variables(unparsed_keys, environment)?;
        let origin = |key: &Key| {
            if overrides.is_set(key) {
                Some(override_origin(key.name))
            } else if variables.is_set(key) {
                Some(Origin::Environment(key.variable.to_owned()))
            } else {
                file.lines.get(key.name).map(|line| Origin::File { path: path.clone(), line: *line })
            }
        };
        let origins = KEYS.iter().filter_map(|key| Some((key.name, origin(key)?))).collect();
        let explained = Self::resolve(overrides.or(variables).or(file.values), origins, &data_dir);
        check_socket_length(&explained.config.api_socket)?;
        Ok(explained)
    }

    /// Replaces the default of each key that has an origin, so that an empty list in the file replaces it too.
    fn resolve(given: ConfigOverrides, origins: BTreeMap<&'static str, Origin>, data_dir: &Path) -> Self {
        let mut config = Config::defaults(&Basis { data_dir, profile: given.profile.unwrap_or_default() });
        let mut unparsable = Vec::new();
        for key in KEYS {
            if let Some(origin) = origins.get(key.name)
                && let Err(reason) = (key.apply)(&given, &mut config)
            {
                let message =
                    format!("invalid value {:?}: {reason}", key.show(&given, &config).unwrap_or_default());
                unparsable.push(ConfigFault::new(key.name, origin.clone(), &message));
            }
        }
        unparsable.sort_by_key(|fault| fault.key);
        Self { config, given, origins, unparsable }
    }

    /// The effective value of every key, in the order of [`KEYS`].
    #[must_use]
    pub fn settings(&self) -> Vec<Setting> {
        let setting = |key: &Key| Setting {
            key: key.name,
            value: key.show(&self.given, &self.config),
            origin: self.origin(key.name),
        };
        KEYS.iter().map(setting).collect()
    }

    pub(crate) fn origin(&self, key: &str) -> Origin {
        self.origins.get(key).cloned().unwrap_or(Origin::Default)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn explained(text: &str, overrides: ConfigOverrides, flags: &[&str]) -> (tempfile::TempDir, Explained) {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join(CONFIG_FILE), text).expect("a file");
        let overrides = ConfigOverrides { data_dir: Some(directory.path().to_owned()), ..overrides };
        let override_origin = |key: &str| match flags.contains(&key) {
            true => Origin::Flag(format!("--{key}")),
            false => Origin::Environment(format!("STARLING_{}", key.to_uppercase())),
        };
        let explained = Explained::load(overrides, override_origin, |_| None).expect("a configuration");
        (directory, explained)
    }

    #[test]
    fn every_value_records_its_origin() {
        let overrides = ConfigOverrides {
            name: "n".parse().ok(),
            log_level: Some("debug".into()),
            ..ConfigOverrides::default()
        };
        let (directory, explained) =
            explained("# a comment\nmdns = false\nname = \"f\"\n", overrides, &["name", "data_dir"]);
        let origin = |key: &str| {
            let settings = explained.settings();
            settings.iter().find(|setting| setting.key == key).expect("a key").origin.to_string()
        };
        assert_eq!(origin("name"), "--name");
        assert_eq!(origin("data_dir"), "--data_dir");
        assert_eq!(origin("log_level"), "STARLING_LOG_LEVEL");
        assert_eq!(origin("mdns"), format!("{}:2", directory.path().join(CONFIG_FILE).display()));
        assert_eq!(origin("profile"), "default");
        assert_eq!(explained.settings().len(), KEYS.len());
    }

    #[test]
    fn a_ticket_is_never_shown() {
        let secret = "starling-ticket-abc";
        // Some environment files keep the quotes around a value.
        let text = format!("join = [\"{secret}\", '\"{secret}\"', \"b:1\"]");
        let (_directory, explained) = explained(&text, ConfigOverrides::default(), &[]);
        let shown = format!("{:?}", explained.settings());
        assert!(!shown.contains(secret) && shown.contains("hidden") && shown.contains("b:1"), "{shown}");
        let faults = explained.faults();
        assert!(!format!("{faults:?}").contains(secret), "{faults:?}");
    }

    #[test]
    fn invalid_values_are_reported_with_their_origin() {
        let text = "listen = [\"nowhere\"]\nadvertise = [\"/ip4/x\"]\njoin = [\"starling-ticket-x\"]\n\
                    api_socket_group = \"no such group\"\nlog_level = \"a=b=c\"\n";
        let (directory, explained) = explained(text, ConfigOverrides::default(), &[]);
        let keys: Vec<_> = explained.faults().iter().map(|fault| fault.key).collect();
        assert_eq!(keys, ["listen", "advertise", "join", "api_socket_group", "log_level"]);
        let file = directory.path().join(CONFIG_FILE);
        for (line, fault) in (1..).zip(explained.faults()) {
            assert!(
                fault.to_string().starts_with(&format!("{}:{line}: {}: ", file.display(), fault.key)),
                "{fault}"
            );
        }
        let (_directory, fine) = self::explained("", ConfigOverrides::default(), &[]);
        assert_eq!(fine.faults(), []);
    }
}
