//! The table of settings.
//!
//! One row defines a key's field in [`Config`] and in [`ConfigOverrides`], its key in the file, its variable, its flag
//! and help text, its default and its line in `config show`. The module `field` has the behaviour of each type.

use std::any::Any;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use starling_api::address::SOCKET_FILE;
use starling_api::internal::secrets::{redact, shown_path};

use super::field::{Field, Resolve, Unparsed};
use super::{
    ByteSize, DOCUMENTS_MEMORY_DEFAULT, DrainTimeout, HttpAddress, LOG_LEVEL_DEFAULT, LogFormat, NodeName,
    Origins, Profile,
};
use crate::network::{Bypass, Proxy, Transports, address};

/// One row of the table.
#[derive(Debug)]
pub struct Key {
    /// The key in the file. The flag has `-` for `_`.
    pub name: &'static str,
    /// The environment variable.
    pub variable: &'static str,
    /// The form of the flag.
    pub flag: Flag,
    doc: &'static [&'static str],
    redact: fn(&str) -> String,
    pub(super) field: fn(&ConfigOverrides) -> &dyn Field,
    pub(super) field_mut: fn(&mut ConfigOverrides) -> &mut dyn Field,
    /// Replaces the default with the given value.
    pub(super) apply: fn(&ConfigOverrides, &mut Config) -> Result<(), String>,
    texts: fn(&ConfigOverrides, &Config) -> Vec<String>,
}

/// The form of a key's flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    /// Every command has the flag, and the CLI defines it.
    Global,
    /// It takes one value, which has this placeholder in the help.
    Value(&'static str),
    /// Each use adds a value, which has this placeholder in the help.
    Repeatable(&'static str),
    /// It takes `true` or `false`, and means `true` without a value.
    Boolean,
    /// It is `--no-KEY`, means `false`, and has this help text.
    Negated(&'static str),
}

impl Key {
    /// The first paragraph of the key's documentation, without its full stop.
    #[must_use]
    pub fn help(&self) -> String {
        let paragraph = String::from_iter(self.doc.iter().copied().take_while(|line| !line.is_empty()));
        paragraph.trim_start().trim_end_matches('.').to_owned()
    }

    /// Returns true if the value is a path that need not be UTF-8.
    #[must_use]
    pub fn takes_any_path(&self) -> bool {
        self.has_field::<Option<PathBuf>>()
    }

    /// Returns true if the key's field in [`ConfigOverrides`] has the type `T`.
    pub(super) fn has_field<T: Field>(&self) -> bool {
        ((self.field)(&ConfigOverrides::default()) as &dyn Any).is::<T>()
    }

    pub(crate) fn is_repeatable(&self) -> bool {
        matches!(self.flag, Flag::Repeatable(_))
    }

    /// The effective value as text, without secrets. `None` if there is none.
    pub(super) fn show(&self, given: &ConfigOverrides, config: &Config) -> Option<String> {
        let texts = Vec::from_iter((self.texts)(given, config).iter().map(|text| (self.redact)(text)));
        (!texts.is_empty()).then(|| redact(&texts.join(" ")).into_owned())
    }
}

/// The settings on which the defaults of others depend.
pub(super) struct Basis<'a> {
    pub(super) data_dir: &'a Path,
    pub(super) profile: Profile,
}

/// Expands to the first of its arguments.
macro_rules! first {
    ($first:expr $(, $other:expr)*) => {
        $first
    };
}

/// Each row is `key: type in ConfigOverrides => type in Config, variable, flag`. An optional `default` replaces that of
/// the type, and an optional `redact` removes the secrets from a value's text.
macro_rules! settings {
    ($(
        $(#[doc = $doc:literal])+
        $name:ident: $given:ty => $type:ty, $variable:literal, $flag:expr
        $(, default = $default:expr)? $(, redact = $redact:expr)?;
    )+) => {
        /// A node's startup configuration.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Config {
            $( $(#[doc = $doc])+ pub $name: $type, )+
        }

        /// Settings from flags and environment variables. A field with its default value is not set.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct ConfigOverrides {
            /// The configuration file, which must then exist (`STARLING_CONFIG`).
            pub config: Option<PathBuf>,
            $(
                #[doc = concat!("See [`Config::", stringify!($name), "`] (`", $variable, "`).")]
                pub $name: $given,
            )+
        }

        /// Every key, in the order of `config show`.
        pub static KEYS: &[Key] = &[$( Key {
            name: stringify!($name),
            variable: $variable,
            flag: $flag,
            doc: &[$($doc),+],
            redact: first!($($redact,)? str::to_owned),
            field: |given| &given.$name,
            field_mut: |given| &mut given.$name,
            apply: |given, config| given.$name.apply(&mut config.$name),
            texts: |given, config| given.$name.texts(&config.$name),
        }, )+];

        impl Config {
            pub(super) fn defaults(basis: &Basis) -> Self {
                Self {$(
                    $name: {
                        let default: fn(&Basis) -> $type = first!($($default,)? |_| Default::default());
                        default(basis)
                    },
                )+}
            }
        }

        impl ConfigOverrides {
            /// Takes from `lower` each setting that is not set here.
            #[must_use]
            pub fn or(self, lower: Self) -> Self {
                Self {
                    config: self.config.or(lower.config),
                    $( $name: if self.$name.is_set() { self.$name } else { lower.$name }, )+
                }
            }
        }
    };
}

settings! {
    /// Directory for the identity, store, socket and configuration file.
    ///
    /// Default: `/var/lib/starling` for root, otherwise `$XDG_DATA_HOME/starling`. Two nodes cannot share one.
    data_dir: Option<PathBuf> => PathBuf, "STARLING_DATA_DIR", Flag::Global,
        default = |basis| basis.data_dir.to_owned();

    /// Node name (default: the host name).
    name: Option<NodeName> => NodeName, "STARLING_NAME", Flag::Value("NAME"),
        default = |_| NodeName::from_hostname();

    /// Address to listen on for peers, such as /ip4/0.0.0.0/tcp/4710. Repeatable. Port 0 picks a free port.
    ///
    /// The profile sets the default.
    listen: Vec<String> => Vec<String>, "STARLING_LISTEN", Flag::Repeatable("MULTIADDR"),
        default = |basis| basis.profile.listen();

    /// Address to advertise instead of the detected ones, for example behind a port forward. Repeatable.
    ///
    /// It goes into tickets and heartbeats. Peers' dials to a wrong address fail.
    advertise: Vec<String> => Vec<String>, "STARLING_ADVERTISE", Flag::Repeatable("MULTIADDR");

    /// Ticket of a space to join, or address of a peer to stay connected to. Repeatable.
    join: Vec<String> => Vec<String>, "STARLING_JOIN", Flag::Repeatable("TICKET|MULTIADDR|HOST[:PORT]"),
        redact = redact_join;

    /// Also serve the HTTP API on this address, such as 127.0.0.1:4711. Requests need a token. Beyond loopback it needs
    /// --tls-cert or --behind-proxy.
    http: Option<HttpAddress> => Option<HttpAddress>, "STARLING_HTTP", Flag::Value("ADDR");

    /// API socket path (default: api.sock in the data directory).
    ///
    /// At most 107 bytes, or 103 on macOS, which is the kernel's limit.
    api_socket: Option<PathBuf> => PathBuf, "STARLING_API_SOCKET", Flag::Value("PATH"),
        default = |basis| basis.data_dir.join(SOCKET_FILE);

    /// Group that may also use the API socket.
    ///
    /// A name or a number. Without it, the socket has mode 0600.
    api_socket_group: Option<String> => Option<String>, "STARLING_API_SOCKET_GROUP", Flag::Value("GROUP");

    /// Enables discovery of nodes on the same link. Default: true with the profile `lan`.
    mdns: Option<bool> => bool, "STARLING_MDNS", Flag::Negated("Disable mDNS discovery on the local network"),
        default = |basis| basis.profile.mdns();

    /// Network profile: lan, wan (no mDNS), leaf (connects to hubs only), metered (a leaf that saves traffic) or local
    /// (loopback, free ports, no mDNS).
    ///
    /// Default: `lan`.
    profile: Option<Profile> => Profile, "STARLING_PROFILE", Flag::Value("PROFILE");

    /// Maximum size of each space's history on this node, such as 2GiB (default: unlimited).
    ///
    /// Above it, local writes and remote changes are rejected.
    space_quota: Option<ByteSize> => Option<ByteSize>, "STARLING_SPACE_QUOTA", Flag::Value("SIZE");

    /// Size of the document cache, such as 64MiB (default: 256MiB, or less under --memory-limit).
    ///
    /// Half is for reads and half for writes. If it is too small, documents are repeatedly rebuilt from history. Unused
    /// budget costs nothing.
    documents_memory: Option<ByteSize> => ByteSize, "STARLING_DOCUMENTS_MEMORY", Flag::Value("SIZE"),
        default = |_| DOCUMENTS_MEMORY_DEFAULT;

    /// Log filter, such as info or starling_node=debug. Logs go to stderr.
    ///
    /// Default: [`LOG_LEVEL_DEFAULT`].
    log_level: Option<String> => String, "STARLING_LOG_LEVEL", Flag::Value("FILTER"),
        default = |_| LOG_LEVEL_DEFAULT.to_owned();

    /// Log format: text or json.
    ///
    /// Default: `text`.
    log_format: Option<LogFormat> => LogFormat, "STARLING_LOG_FORMAT", Flag::Value("FORMAT");

    /// Join the space of this secret file from `starling space init`, or those of all files in this directory, which
    /// SIGHUP reads again. Needs no other node. Repeatable.
    bootstrap: Unparsed => Vec<PathBuf>, "STARLING_BOOTSTRAP", Flag::Repeatable("FILE"),
        redact = redact_path;

    /// Serve --http with TLS, using this PEM certificate chain. A change reloads it.
    tls_cert: Unparsed => Option<PathBuf>, "STARLING_TLS_CERT", Flag::Value("FILE"),
        redact = redact_path;

    /// The PEM private key for --tls-cert.
    tls_key: Unparsed => Option<PathBuf>, "STARLING_TLS_KEY", Flag::Value("FILE"),
        redact = redact_path;

    /// A proxy terminates TLS: serve --http unencrypted on any address.
    behind_proxy: Unparsed => bool, "STARLING_BEHIND_PROXY", Flag::Boolean;

    /// Give requests to --http full access without a token. Only for a loopback that no other user shares, such as a
    /// pod's.
    http_without_token: Unparsed => bool, "STARLING_HTTP_WITHOUT_TOKEN", Flag::Boolean;

    /// Also accept the tokens in this file from `starling token create --file`. A change reloads it.
    declared_tokens: Unparsed => Option<PathBuf>, "STARLING_DECLARED_TOKENS", Flag::Value("FILE"),
        redact = redact_path;

    /// Let web pages of this exact origin call --http, such as `https://app.example.org`. Repeatable.
    allow_origin: Unparsed => Option<Origins>, "STARLING_ALLOW_ORIGIN", Flag::Repeatable("ORIGIN");

    /// Serve only /metrics, /healthz and /readyz on this address, without TLS or tokens, such as 0.0.0.0:4712.
    metrics_listen: Unparsed => Option<SocketAddr>, "STARLING_METRICS_LISTEN", Flag::Value("ADDR");

    /// Add a metric for each other host, with its name, which anyone who can read the metrics then sees.
    metrics_hosts: Unparsed => bool, "STARLING_METRICS_HOSTS", Flag::Boolean;

    /// The most peer connections (default 1024). Other nodes may open three quarters of them, up to two each.
    max_connections: Unparsed => Option<NonZeroU32>, "STARLING_MAX_CONNECTIONS", Flag::Value("N");

    /// The memory to stay within, such as 128MiB. It sizes the caches (default: the cgroup's limit or the host's memory).
    memory_limit: Unparsed => Option<ByteSize>, "STARLING_MEMORY_LIMIT", Flag::Value("SIZE");

    /// Dial peers through this HTTP proxy: `http://[USER:PASSWORD@]HOST:PORT`. Keep a password in the file or the
    /// environment, because other users can see flags.
    proxy: Unparsed => Option<Proxy>, "STARLING_PROXY", Flag::Value("URL"),
        redact = redact_proxy;

    /// Dial these hosts without the proxy: addresses, networks such as 10.1.0.0/16, and domains (default: NO_PROXY).
    no_proxy: Unparsed => Option<Bypass>, "STARLING_NO_PROXY", Flag::Repeatable("LIST");

    /// Accept the certificate of a wss address whatever its dates, on a host without a reliable clock.
    ignore_certificate_dates: Unparsed => bool, "STARLING_IGNORE_CERTIFICATE_DATES", Flag::Boolean;

    /// Dial only these transports: tcp, quic, websocket (default: all; with the profile metered, all but quic).
    dial_transports: Unparsed => Option<Transports>, "STARLING_DIAL_TRANSPORTS", Flag::Repeatable("LIST");

    /// At a stop, wait up to this long for a reachable member to confirm this node's writes; 0 turns it off (default: 5s).
    drain_timeout: Unparsed => Option<DrainTimeout>, "STARLING_DRAIN_TIMEOUT", Flag::Value("TIME");
}

fn redact_path(text: &str) -> String {
    shown_path(Path::new(text)).into_owned()
}

/// Hides a ticket, with which any holder can join, and an address with credentials.
fn redact_join(text: &str) -> String {
    if address::has_credentials(text) {
        "(hidden: it has a user or password)".to_owned()
    } else if text.contains("starling-ticket") {
        "starling-ticket… (hidden)".to_owned()
    } else {
        text.to_owned()
    }
}

/// Hides a proxy's credentials, and all of a text that is no proxy, since it may hold a password anywhere.
fn redact_proxy(text: &str) -> String {
    match text.parse::<Proxy>() {
        Ok(proxy) if text.contains('@') => format!("{proxy} (credentials hidden)"),
        Ok(proxy) => proxy.to_string(),
        Err(_) => "(hidden)".to_owned(),
    }
}
