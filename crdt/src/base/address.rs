//! Dial addresses, as opaque text. The core only forwards and compares them; the shell interprets them (multiaddr, or
//! host name with port).

use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Decoder, Encode};

use crate::base::limits::{ADDRESS_BYTES_MAX, ADDRESSES_MAX};

/// Suffix of a relayed address.
const CIRCUIT: &str = "/p2p-circuit";

/// An invalid address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The text is empty.
    #[error("address is empty")]
    Empty,
    /// Over 256 bytes.
    #[error("address is longer than {ADDRESS_BYTES_MAX} bytes")]
    TooLong,
    /// The text contains white space or a control character.
    #[error("address contains white space or a control character")]
    BadCharacter,
}

/// A dial address: 1 to 256 bytes of text without white space or control characters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Encode)]
#[cbor(transparent)]
pub struct Address(#[n(0)] String);

impl Address {
    /// Validates `text` as an address.
    ///
    /// # Errors
    /// [`AddressError`] naming the broken rule.
    pub fn new(text: impl Into<String>) -> Result<Self, AddressError> {
        let text = text.into();
        if text.is_empty() {
            return Err(AddressError::Empty);
        }
        if text.len() > ADDRESS_BYTES_MAX {
            return Err(AddressError::TooLong);
        }
        if text.chars().any(|c| c.is_whitespace() || c.is_control()) {
            return Err(AddressError::BadCharacter);
        }
        Ok(Self(text))
    }

    /// Returns true if the address goes through a relay.
    pub fn is_relayed(&self) -> bool {
        self.0.ends_with(CIRCUIT)
    }

    /// Turns a relayed address into the relay's own address.
    pub fn strip_circuit(&mut self) {
        if let Some(relay) = self.0.strip_suffix(CIRCUIT).filter(|relay| !relay.is_empty()) {
            self.0.truncate(relay.len());
        }
    }

    /// The host part of a multiaddr, a URL or `HOST[:PORT]`, to compare addresses by.
    pub(crate) fn host(&self) -> &str {
        if let Some(multiaddr) = self.0.strip_prefix('/') {
            return multiaddr.split('/').nth(1).unwrap_or(multiaddr);
        }
        let authority = match self.0.split_once("://") {
            Some((_, rest)) => rest.split('/').next().unwrap_or(rest),
            None => &self.0,
        };
        match (authority.strip_prefix('['), authority.split_once(':')) {
            (Some(rest), _) => rest.split(']').next().unwrap_or(rest),
            (None, Some((host, port))) if !port.contains(':') => host,
            _ => authority,
        }
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl<'b, C> Decode<'b, C> for Address {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        Self::new(d.str()?).map_err(|error| minicbor::decode::Error::message(error.to_string()))
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        Self::new(text)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

/// Decodes at most [`ADDRESSES_MAX`] addresses.
pub(crate) fn decode_addresses<'b, C>(
    d: &mut Decoder<'b>,
    ctx: &mut C,
) -> Result<Vec<Address>, minicbor::decode::Error> {
    crate::base::bounded::decode_list(d, ctx, ADDRESSES_MAX, "addresses")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_address_has_its_host() {
        for (host, forms) in [
            ("hub", &["hub", "hub:1", "/dns4/hub/tcp/1", "wss://hub", "ws://hub:1/a:b"][..]),
            ("::1", &["::1", "[::1]", "[::1]:1", "/ip6/::1/udp/1/quic-v1", "wss://[::1]:1/"]),
        ] {
            forms.iter().for_each(|form| assert_eq!(Address::new(*form).unwrap().host(), host, "{form}"));
        }
    }

    #[test]
    fn addresses_follow_the_rules() {
        for good in ["/ip4/10.0.0.1/tcp/4710", "host.example:4710", &"x".repeat(256)] {
            assert!(Address::new(good).is_ok(), "{good}");
        }
        for (bad, error) in [
            ("", AddressError::Empty),
            ("a b", AddressError::BadCharacter),
            ("a\u{7}", AddressError::BadCharacter),
            (&"x".repeat(257), AddressError::TooLong),
        ] {
            assert_eq!(Address::new(bad), Err(error), "{bad:?}");
        }
    }
}
