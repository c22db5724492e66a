//! Connections through an HTTP proxy, with the CONNECT method (RFC 9110, section 9.3.6).
//!
//! The proxy resolves host names. Its credentials appear in no message and in no formatted value.

use std::fmt;
use std::io;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::Empty;
use hyper::body::Bytes;
use hyper::header::{HOST, HeaderValue, PROXY_AUTHORIZATION};
use hyper::upgrade::Upgraded;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;

use super::address::host::{split_host_or, text_of};

const DEFAULT_PORT: u16 = 80;

/// An HTTP proxy, parsed from `http://[USER:PASSWORD@]HOST[:PORT]`. It is displayed without its credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    pub(super) host: String,
    pub(super) port: u16,
    authorization: Option<HeaderValue>,
}

/// Error from parsing a [`Proxy`]. It does not repeat the text, which may hold a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyError {
    /// The scheme is not `http`.
    #[error("only HTTP proxies are supported; use http://[USER:PASSWORD@]HOST:PORT")]
    Scheme,
    /// The host or the port is invalid.
    #[error("expected http://[USER:PASSWORD@]HOST:PORT, with a port from 1 to 65535 and no path")]
    Address,
}

impl FromStr for Proxy {
    type Err = ProxyError;

    fn from_str(text: &str) -> Result<Self, ProxyError> {
        let text = text.trim();
        let rest = match text.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
            Some(_) => return Err(ProxyError::Scheme),
            None => text,
        };
        let (credentials, address) =
            rest.rsplit_once('@').map_or((None, rest), |(left, right)| (Some(left), right));
        let (host, port) =
            split_host_or(address.trim_end_matches('/'), DEFAULT_PORT).map_err(|_| ProxyError::Address)?;
        let authorization = credentials.and_then(|credentials| {
            let mut pair = Vec::from_iter(percent_decode_str(credentials));
            pair.extend((!credentials.contains(':')).then_some(b':'));
            let mut value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(pair))).ok()?;
            value.set_sensitive(true);
            Some(value)
        });
        Ok(Self { host: text_of(&host).ok_or(ProxyError::Address)?, port, authorization })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}", authority(&self.host, self.port))
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Formats `HOST:PORT`, with an IPv6 address in brackets.
pub(super) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl Proxy {
    /// Asks the proxy at the other end of `stream` for a tunnel to `target`, which is `HOST:PORT`.
    pub(super) async fn tunnel(&self, stream: TcpStream, target: &str) -> io::Result<TokioIo<Upgraded>> {
        let not_http = |error| io::Error::other(format!("{self} does not answer as an HTTP proxy: {error}"));
        let mut request = Request::connect(target).header(HOST, target);
        if let Some(authorization) = &self.authorization {
            request = request.header(PROXY_AUTHORIZATION, authorization);
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
        let handshake = hyper::client::conn::http1::Builder::new()
            .title_case_headers(true)
            .handshake(TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.map_err(not_http)?;
        let tunnel = async move {
            let response = sender.send_request(request).await.map_err(not_http)?;
            if !response.status().is_success() {
                return Err(io::Error::other(self.refusal(response.status(), target)));
            }
            hyper::upgrade::on(response).await.map(TokioIo::new).map_err(not_http)
        };
        // The connection ends with the upgrade, or with an error that the request reports too.
        let connection = async {
            connection.with_upgrades().await.ok();
            std::future::pending().await
        };
        tokio::select! {
            tunnel = tunnel => tunnel,
            never = connection => never,
        }
    }

    fn refusal(&self, status: StatusCode, target: &str) -> String {
        let cause = match status.as_u16() {
            407 if self.authorization.is_some() => {
                "rejects the credentials; check the user and password, and that it accepts Basic authentication".to_owned()
            }
            407 => "needs credentials; set proxy to http://USER:PASSWORD@HOST:PORT".to_owned(),
            403 => format!("forbids {target}; have it allowed, or reach the hub by WebSocket on port 443"),
            500.. => format!("cannot reach {target}: the name does not resolve there, or nothing answers"),
            _ => format!("does not open a tunnel to {target}"),
        };
        format!("the proxy {self} {cause} (HTTP {})", status.as_u16())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_decoded_and_never_formatted() {
        for (text, shown, pair) in [
            ("http://till:s%40cret@proxy:3128/", "http://proxy:3128", Some("till:s@cret")),
            ("HTTP://till:s@c/r:et@[::1]", "http://[::1]:80", Some("till:s@c/r:et")),
            ("cret@192.0.2.1:8080", "http://192.0.2.1:8080", Some("cret:")),
            (" proxy:1 ", "http://proxy:1", None),
        ] {
            let proxy: Proxy = text.parse().expect(text);
            assert_eq!([proxy.to_string(), format!("{proxy:?}")], [shown; 2]);
            let expected = pair.map(|pair| format!("Basic {}", STANDARD.encode(pair)));
            assert_eq!(proxy.authorization.map(|value| value.to_str().expect("text").to_owned()), expected);
        }
    }

    #[test]
    fn other_forms_are_refused() {
        for text in ["https://proxy", "socks5://proxy:1"] {
            assert_eq!(text.parse::<Proxy>(), Err(ProxyError::Scheme), "{text}");
        }
        for text in
            ["", "http://", "http://till:secret", "http://proxy:0", "http://proxy/a", "http://a b", "a:b@"]
        {
            assert_eq!(text.parse::<Proxy>(), Err(ProxyError::Address), "{text}");
        }
    }
}
