//! Connections through an HTTP proxy, with the CONNECT method (RFC 9110, section 9.3.6).
//!
//! The proxy resolves host names. Its credentials appear in no message and in no formatted value.

mod logins;

use std::fmt;
use std::io;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::Instant;

pub(crate) use self::logins::Logins;
use crate::network::address::host::{split_host_or, text_of};

const DEFAULT_PORT: u16 = 80;
/// Limits on the head of a response.
const HEAD_BYTES_MAX: usize = 16 * 1024;
const HEADERS_MAX: usize = 128;

/// An HTTP proxy, parsed from `http://[USER:PASSWORD@]HOST[:PORT]`. It is displayed without its credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    pub(crate) host: String,
    pub(crate) port: u16,
    authorization: Option<String>,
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
        let authorization = credentials.map(|credentials| {
            let mut pair = Vec::from_iter(percent_decode_str(credentials));
            pair.extend((!credentials.contains(':')).then_some(b':'));
            format!("Basic {}", STANDARD.encode(pair))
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
pub(crate) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Reads the head of a response and returns its status. It reads single bytes, because the tunnel's data follows.
async fn read_status(stream: &mut TcpStream) -> io::Result<u16> {
    let mut head = Vec::new();
    while head.len() < HEAD_BYTES_MAX {
        head.push(stream.read_u8().await?);
        if head.ends_with(b"\n") {
            let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
            let mut response = httparse::Response::new(&mut headers);
            let is_complete = response.parse(&head).map_err(io::Error::other)?.is_complete();
            match response.code.filter(|_| is_complete) {
                Some(100..200) => head.clear(),
                Some(status) => return Ok(status),
                None => {}
            }
        }
    }
    Err(io::Error::other("the head of its response is too long"))
}

impl Proxy {
    /// Asks the proxy at the other end of `stream` for a tunnel to `target`, which is `HOST:PORT`.
    pub(crate) async fn tunnel(
        &self,
        mut stream: TcpStream,
        target: &str,
        logins: &Logins,
    ) -> io::Result<TcpStream> {
        // A member may announce any name.
        if !target.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(io::Error::other(format!("{target:?} is not a host name")));
        }
        let not_http = |error| io::Error::other(format!("{self} does not answer as an HTTP proxy: {error}"));
        let login = self.authorization.as_ref().map(|value| format!("Proxy-Authorization: {value}\r\n"));
        let request =
            format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n", login.unwrap_or_default());
        stream.write_all(request.as_bytes()).await.map_err(not_http)?;
        let status = read_status(&mut stream).await.map_err(not_http)?;
        match status {
            401 | 407 if self.authorization.is_some() => {
                logins.rejected(target, self.refusal(status, target), Instant::now())
            }
            // A proxy tries the target only after the login, but may forbid it before.
            200..300 | 502..=504 => logins.accepted(target),
            _ => {}
        }
        if (200..300).contains(&status) {
            Ok(stream)
        } else {
            Err(io::Error::other(self.refusal(status, target)))
        }
    }

    fn refusal(&self, status: u16, target: &str) -> String {
        let cause = match status {
            401 | 407 if self.authorization.is_some() => {
                format!(
                    "rejects the credentials, or forbids {target} for this user; check the user and password, that it accepts Basic authentication, and its rules"
                )
            }
            401 | 407 => "needs credentials; set proxy to http://USER:PASSWORD@HOST:PORT".to_owned(),
            403 => format!("forbids {target}; have it allowed, or reach the hub by WebSocket on port 443"),
            500.. => format!("cannot reach {target}: the name does not resolve there, or nothing answers"),
            _ => format!("does not open a tunnel to {target}"),
        };
        format!("the proxy {self} {cause} (HTTP {status})")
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
            assert_eq!(proxy.authorization, expected);
        }
    }

    #[tokio::test]
    async fn any_success_opens_the_tunnel_and_a_401_is_a_rejection() {
        for (answer, expected) in [
            ("HTTP/1.1 204 No Content\r\n\r\nx", "x"),
            ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.0 200 OK\nVia: a\n\nx", "x"),
            ("HTTP/1.1 401 Unauthorized\r\n\r\n", "rejects the credentials"),
            ("SSH-2.0\r\n", "does not answer as an HTTP proxy"),
        ] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let stream = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("open");
            let mut server = listener.accept().await.expect("a client").0;
            server.write_all(answer.as_bytes()).await.expect("sent");
            let proxy = "till:old@proxy:1".parse::<Proxy>().expect("a proxy");
            let logins = Logins::default();
            match proxy.tunnel(stream, "hub:1", &logins).await {
                Ok(mut tunnel) => assert_eq!([tunnel.read_u8().await.expect("data")], expected.as_bytes()),
                Err(error) => assert!(expected != "x" && error.to_string().contains(expected), "{error}"),
            }
            assert_eq!(logins.check("hub:1", Instant::now()).is_err(), answer.contains("401"));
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
