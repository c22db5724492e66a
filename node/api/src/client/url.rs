//! Creates a client from a URL. The URL may have a base path, for a node behind a reverse proxy.

use hyper::http::uri::PathAndQuery;

use super::Client;
use crate::address::AddressError;

impl Client {
    /// A client for `unix:PATH`, `http://HOST:PORT` or `http://HOST[:PORT]/PATH`.
    ///
    /// # Errors
    /// If the text has none of these forms.
    pub fn from_url(url: &str) -> Result<Self, AddressError> {
        let (origin, base_path) = if url.starts_with("http://") { split(url) } else { (url, "") };
        let address = origin.parse().or_else(|error| match error {
            AddressError::NoPort(_) if !base_path.is_empty() => format!("{origin}:80").parse().or(Err(error)),
            error => Err(error),
        });
        // A slash in a password ends the origin early.
        let address =
            address.map_err(|error| if url.contains('@') { AddressError::HasUser } else { error })?;
        Ok(Self { base_path: base_path.to_owned(), ..Self::new(address) })
    }
}

/// Splits a URL into its origin and its path, which has no final slash. Anything but a plain path stays in the origin,
/// which is then invalid.
pub(super) fn split(url: &str) -> (&str, &str) {
    let authority = url.find("://").map_or(0, |at| at + "://".len());
    let (origin, path) = url.split_at(url[authority..].find('/').map_or(url.len(), |at| authority + at));
    let is_plain = !path.contains(['?', '#']) && path.parse::<PathAndQuery>().is_ok();
    if is_plain { (origin, path.trim_end_matches('/')) } else { (url, "") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_precedes_every_route() {
        for (url, address, path) in [
            ("http://hub:81/", "http://hub:81", "/v1"),
            ("http://hub:81/a/b/", "http://hub:81", "/a/b/v1"),
            ("http://[::1]/starling", "http://[::1]:80", "/starling/v1"),
            ("http://hub:81/@a", "http://hub:81", "/@a/v1"),
            ("unix:///run/api.sock", "unix:/run/api.sock", "/v1"),
        ] {
            let client = Client::from_url(url).expect(url);
            let request = client.request(hyper::Method::GET, "/v1").expect(url);
            assert_eq!((client.address().to_string().as_str(), request.uri().path()), (address, path));
        }
        for url in
            ["http://hub", "http://hub:1/a?b", "http://hub:1/a#b", "http://hub:1/a b", "http://u@hub:1/a"]
        {
            assert!(Client::from_url(url).is_err(), "{url}");
        }
        assert_eq!(Client::from_url("http://app:pass/word@hub:1").err(), Some(AddressError::HasUser));
    }
}
