//! Parsing of the address on which the HTTP API listens for TCP.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    str::FromStr,
};

use serde::Deserialize;

/// An address for the API on TCP. One that is not loopback needs TLS, from the node or from a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct HttpAddress(SocketAddr);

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
    /// The socket address.
    #[must_use]
    pub const fn socket_addr(self) -> SocketAddr {
        self.0
    }
}

impl fmt::Display for HttpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for HttpAddress {
    type Err = HttpAddressError;

    fn from_str(text: &str) -> Result<Self, HttpAddressError> {
        let wrong = || HttpAddressError::NotAnAddress(text.to_owned());
        let address = match text.strip_prefix("localhost:") {
            Some(port) => {
                SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port.parse().map_err(|_| wrong())?)
            }
            None => text.parse().map_err(|_| wrong())?,
        };
        Ok(Self(address))
    }
}

impl TryFrom<String> for HttpAddress {
    type Error = HttpAddressError;

    fn try_from(text: String) -> Result<Self, HttpAddressError> {
        text.parse()
    }
}
