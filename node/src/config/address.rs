//! Parsing of the address on which the HTTP API listens for TCP. `FromStr` accepts only loopback addresses.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    str::FromStr,
};

use serde::Deserialize;

/// An address for the API on TCP. `FromStr` accepts only loopback addresses.
#[derive(Clone, Copy, Debug, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct HttpAddress {
    address: SocketAddr,
    /// What the settings beside the address ask for. The released `Config` has no other room for it.
    pub(crate) protection: Protection,
}

/// The protection of the API's TCP listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protection {
    None,
    Tokens,
    TokensAndTls,
}

impl PartialEq for HttpAddress {
    fn eq(&self, other: &Self) -> bool {
        self.address == other.address
    }
}

/// Error for an unusable API address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpAddressError {
    /// Not an address and a port.
    #[error("invalid address {0:?}: expected IP:PORT, such as 127.0.0.1:4711 or [::1]:4711")]
    NotAnAddress(String),
    /// The address is reachable from other hosts.
    #[error(
        "{0} is not loopback, so it needs TLS; set tls_cert and tls_key, or behind_proxy if a proxy terminates TLS"
    )]
    NotLoopback(SocketAddr),
}

impl HttpAddress {
    /// Parses an address that need not be loopback. A node serves such an address only with tokens.
    ///
    /// # Errors
    /// [`HttpAddressError::NotAnAddress`].
    pub fn parse_any(text: &str) -> Result<Self, HttpAddressError> {
        let wrong = || HttpAddressError::NotAnAddress(text.to_owned());
        let address = match text.strip_prefix("localhost:") {
            Some(port) => {
                SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port.parse().map_err(|_| wrong())?)
            }
            None => text.parse().map_err(|_| wrong())?,
        };
        Ok(Self { address, protection: Protection::None })
    }

    pub(super) fn deserialize_any<'de, D: serde::Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Self>, D::Error> {
        Self::parse_any(&String::deserialize(from)?).map(Some).map_err(serde::de::Error::custom)
    }

    /// The socket address.
    #[must_use]
    pub const fn socket_addr(self) -> SocketAddr {
        self.address
    }
}

impl FromStr for HttpAddress {
    type Err = HttpAddressError;

    fn from_str(text: &str) -> Result<Self, HttpAddressError> {
        let parsed = Self::parse_any(text)?;
        if parsed.address.ip().is_loopback() {
            Ok(parsed)
        } else {
            Err(HttpAddressError::NotLoopback(parsed.address))
        }
    }
}

impl TryFrom<String> for HttpAddress {
    type Error = HttpAddressError;

    fn try_from(text: String) -> Result<Self, HttpAddressError> {
        text.parse()
    }
}
