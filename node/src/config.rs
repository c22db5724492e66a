//! Node configuration. Flags override the environment, which overrides the file, which overrides the defaults.
//!
//! Loading returns a valid [`Config`], or an error that names the source of the invalid value. Multiaddrs are parsed
//! later by the network layer, and tickets by the core. Every setting is one row of the table in `keys`.

mod address;
pub(crate) mod allocator;
mod cors;
mod drain;
mod error;
mod field;
mod file;
mod keys;
pub(crate) mod memory_budget;
mod profile;
mod provenance;
mod size;

use std::{
    ffi::{OsStr, OsString},
    fmt, io,
    path::{Path, PathBuf},
    str::FromStr,
};

use serde::Deserialize;
use starling_api::address::{User, default_data_dir};
use starling_crdt::base::limits::DOCUMENTS_BYTES_MAX;

pub use address::{HttpAddress, HttpAddressError};
pub use cors::Origins;
pub use drain::DrainTimeout;
pub use error::ConfigError;
pub use field::Unparsed;
use file::ConfigFile;
pub(crate) use file::find_key;
pub use keys::{Config, ConfigOverrides, Flag, KEYS, Key};
pub use profile::{LISTEN_DEFAULT, LISTEN_LOCAL, Profile};
pub use provenance::{ConfigFault, Explained, Origin, Setting};
pub use size::{ByteSize, ByteSizeError};

pub use crate::monitoring::logging::LogFormat;
use crate::network::{Bypass, Egress, Transports};

/// Name of the configuration file in a data directory.
pub const CONFIG_FILE: &str = "starling.toml";

/// Maximum length of a Unix socket path, in bytes (`sockaddr_un` without the terminating zero).
pub const SOCKET_PATH_BYTES_MAX: usize = crate::process::platform::SOCKET_PATH_BYTES_MAX;

/// Maximum length of a node name, in bytes. The name must fit in a heartbeat.
pub const NAME_BYTES_MAX: usize = starling_crdt::base::limits::LABEL_BYTES_MAX;

/// Default log filter. It quietens libp2p, which logs internal details at `info` and whose Kademlia warns at every
/// start without peers.
pub const LOG_LEVEL_DEFAULT: &str = "info,libp2p_kad=error,libp2p_mdns=warn,libp2p_swarm=warn";

/// Default memory budget for built documents.
pub const DOCUMENTS_MEMORY_DEFAULT: ByteSize = ByteSize::of(DOCUMENTS_BYTES_MAX as u64);

/// The variable of the flag `--no-mdns`.
const NO_MDNS: &str = "STARLING_NO_MDNS";
/// Values of [`NO_MDNS`] that leave mDNS on, as `starling up` reads them.
const FALSE_VALUES: [&str; 6] = ["n", "no", "f", "false", "off", "0"];

impl FromStr for LogFormat {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            other => Err(UnknownWord { found: other.to_owned(), known: "text, json" }),
        }
    }
}

impl fmt::Display for LogFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Text => "text",
            Self::Json => "json",
        })
    }
}

/// Error for a value that is not one of the accepted keywords.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {found:?}: expected one of {known}")]
pub struct UnknownWord {
    found: String,
    known: &'static str,
}

/// A node name: 1 to 64 bytes without control characters.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct NodeName(String);

/// Error for an invalid node name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid node name {0:?}: expected 1 to {NAME_BYTES_MAX} bytes without control characters")]
pub struct NodeNameError(String);

impl NodeName {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The hostname, or `starling` if the hostname is not a valid node name.
    fn from_hostname() -> Self {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Self::try_from(host).unwrap_or_else(|_| Self("starling".to_owned()))
    }
}

impl TryFrom<String> for NodeName {
    type Error = NodeNameError;

    fn try_from(text: String) -> Result<Self, NodeNameError> {
        if text.is_empty() || text.len() > NAME_BYTES_MAX || text.chars().any(char::is_control) {
            return Err(NodeNameError(text));
        }
        Ok(Self(text))
    }
}

impl FromStr for NodeName {
    type Err = NodeNameError;

    fn from_str(text: &str) -> Result<Self, NodeNameError> {
        Self::try_from(text.to_owned())
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl ConfigOverrides {
    /// Reads the overrides from the environment. An empty variable counts as unset.
    ///
    /// # Errors
    /// [`ConfigError::Variable`] if a variable has an invalid value.
    pub fn from_environment(environment: impl Fn(&str) -> Option<OsString>) -> Result<Self, ConfigError> {
        let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
        let mut overrides = Self::from_variables(KEYS, &environment)?;
        overrides.config = variable("STARLING_CONFIG").map(PathBuf::from);
        if let Some(value) = variable(NO_MDNS) {
            let text = field::utf8(&value).map_err(|reason| ConfigError::variable(NO_MDNS, reason))?;
            if !FALSE_VALUES.contains(&text.to_lowercase().as_str()) {
                overrides.mdns = Some(false);
            }
        }
        Ok(overrides)
    }

    fn from_variables(
        keys: impl IntoIterator<Item = &'static Key>,
        environment: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Self, ConfigError> {
        let mut overrides = Self::default();
        for key in keys {
            if let Some(text) = environment(key.variable).filter(|text| !text.is_empty()) {
                overrides
                    .add_all(key, &text)
                    .map_err(|reason| ConfigError::variable(key.variable, reason))?;
            }
        }
        Ok(overrides)
    }

    /// Sets a key as one use of its flag does: a repeatable key gains the value, and any other is replaced.
    ///
    /// # Errors
    /// The reason for which the value is invalid.
    pub fn add(&mut self, key: &Key, value: &OsStr) -> Result<(), String> {
        (key.field_mut)(self).add(key, value)
    }

    /// Like [`Self::add`], but takes the text of a variable, in which commas may separate several values.
    pub(crate) fn add_all(&mut self, key: &Key, text: &OsStr) -> Result<(), String> {
        (key.field_mut)(self).add_all(key, text)
    }

    fn is_set(&self, key: &Key) -> bool {
        (key.field)(self).is_set()
    }
}

impl Config {
    /// Like [`Explained::load`], but keeps no origins, and fails on a value that cannot be parsed.
    ///
    /// # Errors
    /// A [`ConfigError`] that names the source of the invalid value and the expected form.
    pub fn load(
        overrides: ConfigOverrides,
        environment: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Self, ConfigError> {
        let explained =
            Explained::load(overrides, |_| Origin::Flag("ConfigOverrides".to_owned()), environment)?;
        match explained.unparsable.into_iter().next() {
            Some(fault) => Err(ConfigError::Invalid(fault)),
            None => Ok(explained.config),
        }
    }

    /// The settings for outbound connections.
    #[must_use]
    pub fn egress(&self) -> Egress {
        let by_profile =
            if self.profile == Profile::Metered { Transports::without_quic() } else { Transports::default() };
        let mut egress = Egress::new(self.proxy.clone(), self.dial_transports.clone().unwrap_or(by_profile));
        egress.bypass = self.no_proxy.clone().unwrap_or_else(Bypass::from_environment);
        egress.ignores_certificate_dates = self.ignore_certificate_dates;
        egress
    }
}

/// Resolves the configuration file and the data directory.
fn file_and_directory(
    overrides: &ConfigOverrides,
    environment: impl Fn(&str) -> Option<OsString>,
) -> Result<(ConfigFile, PathBuf), ConfigError> {
    let default_dir = || default_data_dir(current_user(), environment);
    let (file, data_dir) = match &overrides.config {
        Some(path) => {
            let file = ConfigFile::read(path)?;
            let configured = overrides.data_dir.clone().or_else(|| file.values.data_dir.clone());
            (file, configured.or_else(default_dir))
        }
        None => {
            let data_dir = overrides.data_dir.clone().or_else(default_dir);
            (data_dir.as_deref().map(file_in).transpose()?.unwrap_or_default(), data_dir)
        }
    };
    Ok((file, data_dir.ok_or(ConfigError::NoDataDirectory)?))
}

/// Reads the configuration file in a data directory, if present. This file cannot set `data_dir`, because that setting
/// was used to find it.
fn file_in(data_dir: &Path) -> Result<ConfigFile, ConfigError> {
    let path = data_dir.join(CONFIG_FILE);
    match ConfigFile::read(&path) {
        Err(ConfigError::Unreadable { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            Ok(ConfigFile::default())
        }
        Ok(file) if file.values.data_dir.is_some() => Err(ConfigError::DataDirInside { path }),
        outcome => outcome,
    }
}

fn check_socket_length(socket: &Path) -> Result<(), ConfigError> {
    let bytes = socket.as_os_str().len();
    if bytes > SOCKET_PATH_BYTES_MAX {
        Err(ConfigError::SocketPathTooLong { path: socket.to_owned(), bytes })
    } else {
        Ok(())
    }
}

fn current_user() -> User {
    if rustix::process::geteuid().is_root() { User::Root } else { User::Ordinary }
}

#[cfg(test)]
mod tests;
