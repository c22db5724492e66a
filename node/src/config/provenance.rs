//! Records where each configuration value came from (flag, environment, file or default), for `config show` and errors.
//!
//! Printed settings never contain a secret.
//!
//! *Extras* are the settings that `Config` has no fields for. They are kept as text and parsed on demand.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use super::extras;
use super::file::keys;
use super::profile::LEAF_PROFILES;
use super::{
    CONFIG_FILE, Config, ConfigError, ConfigOverrides, Extras, LogFormat, PROFILE_METERED, file_and_directory,
};

/// Placeholder for a ticket, which is a secret: any holder can join.
const HIDDEN_TICKET: &str = "starling-ticket… (hidden)";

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

/// A configuration with the origin of each value.
#[derive(Clone)]
pub struct Explained {
    /// The configuration.
    pub config: Config,
    origins: BTreeMap<&'static str, Origin>,
    /// The values of extra keys, as given.
    extras: BTreeMap<&'static str, String>,
    /// The name of the profile, if it is one for a leaf.
    leaf_profile: Option<&'static str>,
}

impl fmt::Debug for Explained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Explained").field(&self.settings()).finish()
    }
}

impl ConfigOverrides {
    fn is_set(&self, key: &str) -> bool {
        match key {
            "data_dir" => self.data_dir.is_some(),
            "name" => self.name.is_some(),
            "listen" => !self.listen.is_empty(),
            "advertise" => !self.advertise.is_empty(),
            "join" => !self.join.is_empty(),
            "http" => self.http.is_some(),
            "api_socket" => self.api_socket.is_some(),
            "api_socket_group" => self.api_socket_group.is_some(),
            "mdns" => self.mdns.is_some(),
            "profile" => self.profile.is_some(),
            "space_quota" => self.space_quota.is_some(),
            "documents_memory" => self.documents_memory.is_some(),
            "log_level" => self.log_level.is_some(),
            "log_format" => self.log_format.is_some(),
            _ => false,
        }
    }
}

impl Explained {
    /// Like [`Config::load`], but records the origin of each value. `override_origin` returns the origin of a key that is set in
    /// `overrides`.
    ///
    /// # Errors
    /// The same as [`Config::load`].
    pub fn load(
        overrides: ConfigOverrides,
        override_origin: impl Fn(&str) -> Origin,
        environment: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Self, ConfigError> {
        let (file, data_dir) = file_and_directory(&overrides, &environment)?;
        let path = overrides.config.clone().unwrap_or_else(|| data_dir.join(CONFIG_FILE));
        let origin = |key: &'static str| {
            if overrides.is_set(key) {
                return override_origin(key);
            }
            let line = file.lines.get(key);
            line.map_or(Origin::Default, |line| Origin::File { path: path.clone(), line: *line })
        };
        let origins = keys().map(|key| (key, origin(key))).collect();
        let extras = file.extras.clone();
        // `leaf` and `metered` both parse as `Profile::Wan`, so the name is read again from its source. A flag's text
        // is not available here, and the caller passes it to `refine_profile`.
        let profile = match origin("profile") {
            Origin::File { .. } => file.profile_name.clone(),
            Origin::Environment(variable) => environment(&variable).and_then(|name| name.into_string().ok()),
            Origin::Flag(_) | Origin::Default => None,
        };
        let mut config = Config::combine(overrides, file, data_dir)?;
        config.record_protection(&extras);
        let mut explained = Self { config, origins, extras, leaf_profile: None };
        explained.refine_profile(profile.as_deref().unwrap_or_default());
        for key in Extras::KEYS {
            let Some(value) = environment(key.variable).filter(|value| !value.is_empty()) else { continue };
            let text =
                value.to_str().ok_or_else(|| ConfigError::variable(key.variable, "it is not UTF-8"))?;
            explained.set_extra(key.name, text, Origin::Environment(key.variable.to_owned()));
        }
        Ok(explained)
    }

    /// Turns the profile `wan` into `metered`, for a flag that named it.
    pub fn set_metered(&mut self) {
        self.refine_profile(PROFILE_METERED);
    }

    /// Turns the profile `wan` into `leaf` or `metered`, if `name` is one of these.
    pub fn refine_profile(&mut self, name: &str) {
        self.leaf_profile = LEAF_PROFILES.into_iter().find(|profile| *profile == name);
        if self.leaf_profile.is_some() && self.origin("listen") == Origin::Default {
            self.config.listen.clear();
        }
    }

    /// Overrides one of [`Extras::KEYS`], as a flag does.
    pub fn set_extra(&mut self, key: &'static str, text: &str, origin: Origin) {
        self.extras.insert(key, text.to_owned());
        self.origins.insert(key, origin);
        self.config.record_protection(&self.extras);
    }

    /// The extra settings. Invalid values are left out, so check [`Self::faults`] first.
    #[must_use]
    pub fn extras(&self) -> Extras {
        self.parse_extras(|_, _| {})
    }

    pub(crate) fn parse_extras(&self, mut invalid: impl FnMut(&'static str, String)) -> Extras {
        let mut extras = Extras {
            is_leaf: self.leaf_profile.is_some(),
            is_metered: self.leaf_profile == Some(PROFILE_METERED),
            ..Extras::default()
        };
        for (key, text) in &self.extras {
            extras.set(key, text).unwrap_or_else(|message| invalid(key, message));
        }
        extras
    }

    /// The effective value of every key, in the order of the file's keys.
    #[must_use]
    pub fn settings(&self) -> Vec<Setting> {
        let setting = |key| Setting { key, value: self.value(key), origin: self.origin(key) };
        keys().map(setting).collect()
    }

    pub(crate) fn origin(&self, key: &str) -> Origin {
        self.origins.get(key).cloned().unwrap_or(Origin::Default)
    }

    fn value(&self, key: &str) -> Option<String> {
        let config = &self.config;
        let list = |items: Vec<String>| (!items.is_empty()).then(|| items.join(" "));
        match key {
            "data_dir" => Some(config.data_dir.display().to_string()),
            "name" => Some(config.name.as_str().to_owned()),
            "listen" => list(config.listen.clone()),
            "advertise" => list(config.advertise.clone()),
            "join" => list(config.join.iter().map(|text| shown(text)).collect()),
            "http" => config.http.map(|http| http.socket_addr().to_string()),
            "api_socket" => Some(config.api_socket.display().to_string()),
            "api_socket_group" => config.api_socket_group.clone(),
            "mdns" => Some(config.mdns.to_string()),
            "profile" => Some(self.leaf_profile.unwrap_or(config.profile.name()).to_owned()),
            "space_quota" => config.space_quota.map(|size| size.to_string()),
            "documents_memory" => Some(config.documents_memory.to_string()),
            "log_level" => Some(config.log_level.clone()),
            "log_format" => Some(log_format(config.log_format).to_owned()),
            _ => self.extras.get(key).map(|text| extras::shown(key, text)),
        }
    }
}

fn shown(text: &str) -> String {
    if crate::network::address::has_credentials(text) {
        return "(hidden: it has a user or password)".to_owned();
    }
    if text.contains("starling-ticket") { HIDDEN_TICKET.to_owned() } else { text.to_owned() }
}

fn log_format(format: LogFormat) -> &'static str {
    match format {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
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
        assert_eq!(explained.settings().len(), keys().count());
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
