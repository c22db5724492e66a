//! Configuration keys added after 0.1.0, for which the exhaustive [`Config`](super::Config) has no fields.
//!
//! One row of the table defines a key's flag, environment variable, file key, help text and line in `config show`.
//! Its type only needs `FromStr`.

use std::{net::SocketAddr, path::PathBuf};

use crate::network::{Bypass, Egress, Proxy, Transports};

/// Describes one key of [`Extras`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ExtraKey {
    /// The key in the file. The flag has `-` for `_`.
    pub name: &'static str,
    /// The environment variable.
    pub variable: &'static str,
    /// The placeholder in help. A `BOOL` flag may omit its value.
    pub value_name: &'static str,
    /// The help text.
    pub help: &'static str,
}

/// Separates the values of a repeatable key in its text.
const SEPARATOR: char = '\n';

macro_rules! extras {
    ($( $(#[doc = $help:literal])+ $name:ident: $type:ty = $variable:literal, $value_name:literal; )+) => {
        /// Optional settings beside [`Config`](super::Config). Pass them to `NodeBuilder::extras`.
        #[derive(Clone, Debug, Default)]
        #[non_exhaustive]
        pub struct Extras {
            $( $(#[doc = $help])+ pub $name: Option<$type>, )+
            /// The further files and directories, if `bootstrap` is repeated.
            pub more_bootstrap: Vec<PathBuf>,
            /// True for the profile `metered`. [`Config::profile`](super::Config::profile) is then `Wan`.
            pub is_metered: bool,
            /// True for the profiles `leaf` and `metered`. `is_metered` implies it.
            pub is_leaf: bool,
        }

        impl Extras {
            /// Every key.
            pub const KEYS: &[ExtraKey] = &[$( ExtraKey {
                name: stringify!($name),
                variable: $variable,
                value_name: $value_name,
                help: concat!($($help),+).trim_ascii(),
            }, )+];

            pub(super) fn set(&mut self, key: &str, text: &str) -> Result<(), String> {
                let mut values = text.split(|character| key == "bootstrap" && character == SEPARATOR);
                let text = values.next().unwrap_or_default();
                self.more_bootstrap.extend(values.map(PathBuf::from));
                let invalid = |error: &dyn std::fmt::Display| format!("invalid value {:?}: {error}", shown(key, text));
                match key {
                    $( stringify!($name) => self.$name = Some(text.parse::<$type>().map_err(|error| invalid(&error))?), )+
                    _ => return Err("unknown key".to_owned()),
                }
                Ok(())
            }
        }
    };
}

extras! {
    /// Join the space of this secret file from `starling space init`, or those of all files in this directory, which
    /// SIGHUP reads again. Needs no other node. Repeatable.
    bootstrap: PathBuf = "STARLING_BOOTSTRAP", "FILE";
    /// Serve --http with TLS, using this PEM certificate chain. A change reloads it. Requests then need a token.
    tls_cert: PathBuf = "STARLING_TLS_CERT", "FILE";
    /// The PEM private key for --tls-cert.
    tls_key: PathBuf = "STARLING_TLS_KEY", "FILE";
    /// A proxy terminates TLS: serve --http unencrypted on any address. Requests then need a token.
    behind_proxy: bool = "STARLING_BEHIND_PROXY", "BOOL";
    /// Also accept the tokens in this file from `starling token create --file`. A change reloads it.
    declared_tokens: PathBuf = "STARLING_DECLARED_TOKENS", "FILE";
    /// Let web pages of this exact origin call --http, such as `https://app.example.org`. It needs a listener that
    /// requires tokens. Repeatable.
    allow_origin: super::Origins = "STARLING_ALLOW_ORIGIN", "ORIGIN";
    /// Serve only /metrics, /healthz and /readyz on this address, without TLS or tokens, such as 0.0.0.0:4712.
    metrics_listen: SocketAddr = "STARLING_METRICS_LISTEN", "ADDR";
    /// Add a metric for each other host, with its name, which anyone who can read the metrics then sees.
    metrics_hosts: bool = "STARLING_METRICS_HOSTS", "BOOL";
    /// The most peer connections (default 1024). Other nodes may open three quarters of them, up to two each.
    max_connections: std::num::NonZeroU32 = "STARLING_MAX_CONNECTIONS", "N";
    /// The memory to stay within, such as 128MiB. It sizes the caches (default: the cgroup's limit or the host's memory).
    memory_limit: super::ByteSize = "STARLING_MEMORY_LIMIT", "SIZE";
    /// Dial peers through this HTTP proxy: `http://[USER:PASSWORD@]HOST:PORT`. Keep a password in the file or the
    /// environment, because other users can see flags.
    proxy: Proxy = "STARLING_PROXY", "URL";
    /// Dial these hosts without the proxy: addresses, networks such as 10.1.0.0/16, and domains (default: NO_PROXY).
    no_proxy: Bypass = "STARLING_NO_PROXY", "LIST";
    /// Accept the certificate of a wss address whatever its dates, on a host without a reliable clock.
    ignore_certificate_dates: bool = "STARLING_IGNORE_CERTIFICATE_DATES", "BOOL";
    /// Dial only these transports: tcp, quic, websocket (default: all; with the profile metered, all but quic).
    dial_transports: Transports = "STARLING_DIAL_TRANSPORTS", "LIST";
    /// At a stop, wait up to this long for a reachable member to confirm this node's writes; 0 turns it off (default: 5s).
    drain_timeout: super::DrainTimeout = "STARLING_DRAIN_TIMEOUT", "TIME";
}

/// The text of a value for display. That of a proxy may hold a password.
pub(super) fn shown(key: &str, text: &str) -> String {
    match (key, text.parse::<Proxy>()) {
        ("proxy", Ok(proxy)) if text.contains('@') => format!("{proxy} (credentials hidden)"),
        ("proxy", Ok(proxy)) => proxy.to_string(),
        ("proxy", Err(_)) => "(hidden)".to_owned(),
        _ => text.replace(SEPARATOR, " "),
    }
}

impl Extras {
    /// Returns true for a key that takes several values. Its text has one on each line.
    #[must_use]
    pub fn is_repeatable(key: &str) -> bool {
        ["bootstrap", "dial_transports", "allow_origin", "no_proxy"].contains(&key)
    }

    /// The settings for outbound connections.
    #[must_use]
    pub fn egress(&self) -> Egress {
        let by_profile = if self.is_metered { Transports::without_quic() } else { Transports::default() };
        let mut egress = Egress::new(self.proxy.clone(), self.dial_transports.clone().unwrap_or(by_profile));
        egress.bypass = self.no_proxy.clone().unwrap_or_else(Bypass::from_environment);
        egress.ignores_certificate_dates = self.ignore_certificate_dates == Some(true);
        egress
    }

    /// Every file and directory of bootstrap secrets.
    #[must_use]
    pub fn bootstrap_paths(&self) -> Vec<PathBuf> {
        self.bootstrap.iter().chain(&self.more_bootstrap).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{CONFIG_FILE, ConfigOverrides, Explained, Origin};

    fn load(file: &str, variable: &str) -> Explained {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::write(directory.path().join(CONFIG_FILE), file).expect("a file");
        let overrides =
            ConfigOverrides { data_dir: Some(directory.path().to_owned()), ..ConfigOverrides::default() };
        let environment = |name: &str| (name == "STARLING_BEHIND_PROXY").then(|| variable.into());
        Explained::load(overrides, |_| Origin::Default, environment).expect("a configuration")
    }

    #[test]
    fn a_flag_overrides_the_environment_which_overrides_the_file() {
        assert_eq!(load("", "").extras().behind_proxy, None);
        assert_eq!(load("behind_proxy = true", "").extras().behind_proxy, Some(true));
        let mut explained = load("behind_proxy = true", "false");
        assert_eq!(explained.extras().behind_proxy, Some(false));
        explained.set_extra("behind_proxy", "true", Origin::Flag("--behind-proxy".to_owned()));
        assert_eq!(explained.extras().behind_proxy, Some(true));
    }

    #[test]
    fn seeds_that_can_never_be_dialled_are_reported() {
        let fault = |file: &str| load(file, "").unusable_seeds().map(|fault| fault.to_string());
        assert_eq!(fault("dial_transports = 'quic'"), None);
        assert_eq!(fault("dial_transports = 'quic'\njoin = ['wss://hub', 'hub:4710']"), None);
        for file in [
            "dial_transports = 'tcp'\njoin = ['wss://hub']",
            "proxy = 'p:1'\njoin = ['/dns/hub/udp/1/quic-v1']",
        ] {
            assert!(
                fault(file).is_some_and(|text| text.contains("starling.toml:2: join: no address")),
                "{file}"
            );
        }
    }

    #[test]
    fn an_invalid_value_is_reported_with_its_line() {
        let faults = load("\nbehind_proxy = 7", "").faults();
        assert!(faults[0].to_string().contains("starling.toml:2: behind_proxy: invalid value"), "{faults:?}");
    }

    #[test]
    fn the_password_of_a_proxy_is_in_no_setting_and_no_fault() {
        for url in ["http://till:secret@proxy:1", "https://till:secret@proxy", "till:secret"] {
            let explained = load(&format!("proxy = {url:?}"), "");
            let shown =
                format!("{:?}", (explained.settings(), explained.faults(), explained.extras(), &explained));
            assert!(!shown.contains("secret"), "{shown}");
        }
    }

    #[test]
    fn the_metered_profile_neither_listens_nor_dials_quic_by_default() {
        let quic = "/dns/hub/udp/1/quic-v1";
        let metered = load("profile = 'metered'", "");
        assert!(metered.extras().is_metered && metered.config.listen.is_empty() && !metered.config.mdns);
        assert!(metered.extras().egress().refusal(quic).is_some());
        let changed =
            load("profile = 'metered'\nlisten = ['/ip6/::/tcp/1']\ndial_transports = ['tcp', 'quic']", "");
        assert_eq!((changed.config.listen.len(), changed.extras().egress().refusal(quic)), (1, None));
        assert!(!load("profile = 'wan'", "").extras().is_metered);
        let leaf = load("profile = 'leaf'", "");
        assert!(leaf.extras().is_leaf && !leaf.extras().is_metered && leaf.config.listen.is_empty());
        assert!(leaf.extras().egress().refusal(quic).is_none());
    }

    #[test]
    fn variables_are_named_after_their_keys() {
        for key in Extras::KEYS {
            assert_eq!(key.variable, format!("STARLING_{}", key.name.to_uppercase()));
        }
    }
}
