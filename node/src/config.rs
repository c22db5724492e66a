//! Node configuration. Flags override the environment, which overrides the file, which overrides the defaults.
//!
//! Loading returns a valid [`Config`], or an error that names the source of the invalid value. Multiaddrs are parsed
//! later by the network layer, and tickets by the core.

mod address;
pub(crate) mod allocator;
mod cors;
mod drain;
mod error;
mod extras;
mod file;
pub(crate) mod memory_budget;
mod profile;
mod provenance;
mod size;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    str::FromStr,
};

use serde::Deserialize;
use starling_api::address::{SOCKET_FILE, User, default_data_dir};
use starling_crdt::limits::DOCUMENTS_BYTES_MAX;

pub(crate) use address::Protection;
pub use address::{HttpAddress, HttpAddressError};
pub use cors::Origins;
pub use drain::DrainTimeout;
pub use error::ConfigError;
pub use extras::{ExtraKey, Extras};
use file::ConfigFile;
pub(crate) use file::{keys, unknown_key_message};
pub use profile::{LISTEN_DEFAULT, LISTEN_LOCAL, PROFILE_METERED, Profile};
pub use provenance::{ConfigFault, Explained, Origin, Setting};
pub use size::{ByteSize, ByteSizeError};

pub use crate::monitoring::logging::LogFormat;

/// Name of the configuration file in a data directory.
pub const CONFIG_FILE: &str = "starling.toml";

/// Maximum length of a Unix socket path, in bytes (`sockaddr_un` without the terminating zero).
pub const SOCKET_PATH_BYTES_MAX: usize = crate::process::platform::SOCKET_PATH_BYTES_MAX;

/// Maximum length of a node name, in bytes. The name must fit in a heartbeat.
pub const NAME_BYTES_MAX: usize = starling_crdt::limits::LABEL_BYTES_MAX;

/// Default log filter. It quietens libp2p, which logs internal details at `info` and whose Kademlia warns at every
/// start without peers.
pub const LOG_LEVEL_DEFAULT: &str = "info,libp2p_kad=error,libp2p_mdns=warn,libp2p_swarm=warn";

/// Default memory budget for built documents.
pub const DOCUMENTS_MEMORY_DEFAULT: ByteSize = ByteSize::of(DOCUMENTS_BYTES_MAX as u64);

/// Values of `STARLING_NO_MDNS` that leave mDNS on, as `starling up` reads them.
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

/// Settings from flags and environment variables. `None` or an empty list means not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigOverrides {
    /// The configuration file, which must then exist (`STARLING_CONFIG`).
    pub config: Option<PathBuf>,
    /// The data directory (`STARLING_DATA_DIR`).
    pub data_dir: Option<PathBuf>,
    /// See [`Config::name`] (`STARLING_NAME`).
    pub name: Option<NodeName>,
    /// See [`Config::listen`] (`STARLING_LISTEN`, comma separated).
    pub listen: Vec<String>,
    /// See [`Config::advertise`] (`STARLING_ADVERTISE`, comma separated).
    pub advertise: Vec<String>,
    /// See [`Config::join`] (`STARLING_JOIN`, comma separated).
    pub join: Vec<String>,
    /// See [`Config::http`] (`STARLING_HTTP`).
    pub http: Option<HttpAddress>,
    /// See [`Config::api_socket`] (`STARLING_API_SOCKET`).
    pub api_socket: Option<PathBuf>,
    /// See [`Config::api_socket_group`] (`STARLING_API_SOCKET_GROUP`).
    pub api_socket_group: Option<String>,
    /// See [`Config::mdns`] (`STARLING_MDNS`, `true` or `false`; `STARLING_NO_MDNS` turns it off).
    pub mdns: Option<bool>,
    /// See [`Config::profile`] (`STARLING_PROFILE`).
    pub profile: Option<Profile>,
    /// See [`Config::space_quota`] (`STARLING_SPACE_QUOTA`).
    pub space_quota: Option<ByteSize>,
    /// See [`Config::documents_memory`] (`STARLING_DOCUMENTS_MEMORY`).
    pub documents_memory: Option<ByteSize>,
    /// See [`Config::log_level`] (`STARLING_LOG_LEVEL`).
    pub log_level: Option<String>,
    /// See [`Config::log_format`] (`STARLING_LOG_FORMAT`).
    pub log_format: Option<LogFormat>,
}

impl ConfigOverrides {
    /// Reads the overrides from the environment, for a program without flags.
    ///
    /// # Errors
    /// [`ConfigError::Variable`] if a variable has an invalid value.
    pub fn from_environment(environment: impl Fn(&str) -> Option<OsString>) -> Result<Self, ConfigError> {
        let path = |name: &str| environment(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let text = |name: &'static str| -> Result<Option<String>, ConfigError> {
            let Some(value) = environment(name).filter(|value| !value.is_empty()) else {
                return Ok(None);
            };
            let text = value.into_string().map_err(|_| ConfigError::variable(name, "it is not UTF-8"))?;
            Ok(Some(text))
        };
        let list = |name| -> Result<Vec<String>, ConfigError> {
            let text = text(name)?.unwrap_or_default();
            Ok(text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect())
        };
        let no_mdns = text("STARLING_NO_MDNS")?
            .is_some_and(|value| !FALSE_VALUES.contains(&value.to_lowercase().as_str()));
        let mdns = parsed("STARLING_MDNS", text("STARLING_MDNS")?)?;
        Ok(Self {
            config: path("STARLING_CONFIG"),
            data_dir: path("STARLING_DATA_DIR"),
            name: parsed("STARLING_NAME", text("STARLING_NAME")?)?,
            listen: list("STARLING_LISTEN")?,
            advertise: list("STARLING_ADVERTISE")?,
            join: list("STARLING_JOIN")?,
            http: text("STARLING_HTTP")?
                .as_deref()
                .map(HttpAddress::parse_any)
                .transpose()
                .map_err(|error| ConfigError::variable("STARLING_HTTP", error))?,
            api_socket: path("STARLING_API_SOCKET"),
            api_socket_group: text("STARLING_API_SOCKET_GROUP")?,
            mdns: if no_mdns { Some(false) } else { mdns },
            profile: parsed("STARLING_PROFILE", text("STARLING_PROFILE")?)?,
            space_quota: parsed("STARLING_SPACE_QUOTA", text("STARLING_SPACE_QUOTA")?)?,
            documents_memory: parsed("STARLING_DOCUMENTS_MEMORY", text("STARLING_DOCUMENTS_MEMORY")?)?,
            log_level: text("STARLING_LOG_LEVEL")?,
            log_format: parsed("STARLING_LOG_FORMAT", text("STARLING_LOG_FORMAT")?)?,
        })
    }
}

fn parsed<T>(name: &'static str, text: Option<String>) -> Result<Option<T>, ConfigError>
where
    T: FromStr,
    T::Err: std::fmt::Display,
{
    text.map(|text| text.parse().map_err(|error| ConfigError::variable(name, error))).transpose()
}

/// A node's startup configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Directory for the identity, store, socket and configuration file. Default: `/var/lib/starling` for root,
    /// otherwise `$XDG_DATA_HOME/starling`. Two nodes cannot share one.
    pub data_dir: PathBuf,
    /// The node's name in heartbeats and listings. Default: the hostname.
    pub name: NodeName,
    /// Multiaddrs to listen on for peers. Default: [`LISTEN_DEFAULT`]. Port 0 picks a free port.
    pub listen: Vec<String>,
    /// Multiaddrs to put in tickets and heartbeats instead of the detected ones. Default: none. Needed behind a port
    /// forward. Peers' dials to a wrong address fail.
    pub advertise: Vec<String>,
    /// Tickets, multiaddrs or `HOST[:PORT]` to join or dial, retried indefinitely. Default: none.
    pub join: Vec<String>,
    /// TCP address for the API, in addition to the socket. Default: none. A non-loopback address needs TLS: see
    /// [`Extras`].
    pub http: Option<HttpAddress>,
    /// The API's socket. Default: `<data-dir>/api.sock`. At most 107 bytes, or 103 on macOS, which is the kernel's limit.
    pub api_socket: PathBuf,
    /// Group (name or number) that may use the socket besides its owner. Default: none, mode 0600.
    pub api_socket_group: Option<String>,
    /// Enables discovery of nodes on the same link. Default: true with the profile `lan`.
    pub mdns: bool,
    /// The network profile. Default: `lan`.
    pub profile: Profile,
    /// Quota for each space's stored changes, in bytes. Above it, local writes and remote changes are rejected.
    /// Default: unlimited.
    pub space_quota: Option<ByteSize>,
    /// Memory budget for built documents, half for reads and half for writes. Default: 256 MiB, which shrinks
    /// under a low [`Extras::memory_limit`]. If it is too small, documents are repeatedly rebuilt from history. Unused
    /// budget costs nothing.
    pub documents_memory: ByteSize,
    /// The log filter, in `tracing` syntax. Default: [`LOG_LEVEL_DEFAULT`].
    pub log_level: String,
    /// The log output format. Default: `text`.
    pub log_format: LogFormat,
}

impl Config {
    /// Merges `overrides` (flags and environment) with the configuration file.
    ///
    /// It drops the keys of [`Extras`], and turns the profiles `leaf` and `metered` into `wan`, with a warning in the log.
    /// A node refuses to start if its API would lose its tokens or TLS that way. [`Explained::load`] keeps every setting.
    ///
    /// # Errors
    /// A [`ConfigError`] that names the source of the invalid value and the expected form.
    pub fn load(
        overrides: ConfigOverrides,
        environment: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Self, ConfigError> {
        let (file, data_dir) = file_and_directory(&overrides, &environment)?;
        let variable =
            |name| Some(environment(name).filter(|value| !value.is_empty())?.to_string_lossy().into_owned());
        let mut dropped = file.extras.clone();
        dropped.extend(Extras::KEYS.iter().filter_map(|key| Some((key.name, variable(key.variable)?))));
        let profile = if overrides.profile.is_some() {
            variable("STARLING_PROFILE")
        } else {
            file.profile_name.clone()
        };
        let leaf_profile = profile.filter(|name| profile::LEAF_PROFILES.contains(&name.as_str()));
        dropped.extend(leaf_profile.map(|name| ("profile", name)));
        let mut config = Self::combine(overrides, file, data_dir)?;
        config.record_protection(&dropped);
        if !dropped.is_empty() {
            tracing::warn!(
                event = "settings_dropped",
                keys = Vec::from_iter(dropped.into_keys()).join(", "),
                "Config::load drops these settings; start the node with Embedded, or pass them to NodeBuilder::extras"
            );
        }
        Ok(config)
    }

    /// Records the protection that the extra keys ask for, so that a node cannot start without it.
    fn record_protection(&mut self, extras: &BTreeMap<&'static str, String>) {
        let Some(http) = &mut self.http else { return };
        http.protection = if extras.contains_key("tls_cert") || extras.contains_key("tls_key") {
            Protection::TokensAndTls
        } else if extras.get("behind_proxy").is_some_and(|text| text != "false") {
            Protection::Tokens
        } else {
            Protection::None
        };
    }

    fn combine(flags: ConfigOverrides, file: ConfigFile, data_dir: PathBuf) -> Result<Self, ConfigError> {
        let list = |flags: Vec<String>, file: Option<Vec<String>>| {
            if flags.is_empty() { file } else { Some(flags) }
        };
        let listen = list(flags.listen, file.listen);
        let profile = flags.profile.or(file.profile).unwrap_or_default();
        let socket = flags.api_socket.or(file.api_socket).unwrap_or_else(|| data_dir.join(SOCKET_FILE));
        Ok(Self {
            name: flags.name.or(file.name).unwrap_or_else(NodeName::from_hostname),
            listen: listen.unwrap_or_else(|| profile.listen()),
            advertise: list(flags.advertise, file.advertise).unwrap_or_default(),
            join: list(flags.join, file.join).unwrap_or_default(),
            http: flags.http.or(file.http),
            api_socket: check_socket_length(socket)?,
            api_socket_group: flags.api_socket_group.or(file.api_socket_group),
            mdns: flags.mdns.or(file.mdns).unwrap_or(profile.mdns()),
            profile,
            space_quota: flags.space_quota.or(file.space_quota),
            documents_memory: flags
                .documents_memory
                .or(file.documents_memory)
                .unwrap_or(DOCUMENTS_MEMORY_DEFAULT),
            log_level: flags.log_level.or(file.log_level).unwrap_or_else(|| LOG_LEVEL_DEFAULT.to_owned()),
            log_format: flags.log_format.or(file.log_format).unwrap_or_default(),
            data_dir,
        })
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
            let configured = overrides.data_dir.clone().or_else(|| file.data_dir.clone());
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
        Ok(file) if file.data_dir.is_some() => Err(ConfigError::DataDirInside { path }),
        outcome => outcome,
    }
}

fn check_socket_length(socket: PathBuf) -> Result<PathBuf, ConfigError> {
    let bytes = socket.as_os_str().len();
    if bytes > SOCKET_PATH_BYTES_MAX {
        Err(ConfigError::SocketPathTooLong { path: socket, bytes })
    } else {
        Ok(socket)
    }
}

fn current_user() -> User {
    if rustix::process::geteuid().is_root() { User::Root } else { User::Ordinary }
}

#[cfg(test)]
mod tests;
