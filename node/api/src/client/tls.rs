//! HTTPS for the client: the TLS connector and its trusted root certificates.

mod failure;

use std::{io, path::Path, sync::Arc};

use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{Client, ClientError};
use crate::address::AddressError;
use crate::internal::secrets::{redact, shown_path};
use crate::{NodeAddress, text};

/// A TLS connector that explains a failed handshake.
#[derive(Clone)]
pub(super) struct Tls(TlsConnector);

impl Tls {
    pub(super) async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let failed = |error| io::Error::new(io::ErrorKind::InvalidData, failure::explain(&error));
        self.0.connect(name, stream).await.map_err(failed)
    }
}

impl Client {
    /// A client for `https://HOST[:PORT][/PATH]`. It trusts the certificates in the PEM file `ca`, or else the system's.
    ///
    /// # Errors
    /// [`ClientError::BadRequest`] if the URL or the certificates are unusable.
    pub fn https(url: &str, ca: Option<&Path>) -> Result<Self, ClientError> {
        let invalid = || {
            ClientError::BadRequest(match url.contains('@') {
                true => AddressError::HasUser.to_string(),
                false => format!("invalid URL {:?}: expected https://HOST[:PORT][/PATH]", redact(url)),
            })
        };
        let (origin, base_path) = super::url::split(url);
        let mut client = Self::new(address(origin).ok_or_else(invalid)?);
        base_path.clone_into(&mut client.base_path);
        let config =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
                .with_safe_default_protocol_versions()
                .map_err(|error| ClientError::BadRequest(error.to_string()))?
                .with_root_certificates(roots(ca).map_err(ClientError::BadRequest)?)
                .with_no_client_auth();
        client.connections.connector.tls = Some(Tls(Arc::new(config).into()));
        Ok(client)
    }
}

fn address(url: &str) -> Option<NodeAddress> {
    let authority = url.strip_prefix("https://")?.trim_end_matches('/');
    format!("http://{authority}").parse().or_else(|_| format!("http://{authority}:443").parse()).ok()
}

fn roots(ca: Option<&Path>) -> Result<RootCertStore, String> {
    let source = ca.map_or("the system's trust store".into(), shown_path);
    let certificates: Vec<CertificateDer<'_>> = match ca {
        Some(path) => {
            let pem = text::read_pem(path).map_err(|error| format!("cannot read {source}: {error}"))?;
            let certificates: Result<_, _> = CertificateDer::pem_slice_iter(&pem).collect();
            certificates.map_err(|error| format!("cannot read {source}: {error}"))?
        }
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        Err(format!("{source} contains no PEM certificate; `openssl x509` converts one from DER"))
    } else {
        Ok(roots)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_defaults_to_443() {
        let at = |host: &str, port| Some(NodeAddress::Http { host: host.to_owned(), port });
        assert_eq!(address("https://hub/"), at("hub", 443));
        assert_eq!(address("https://[::1]"), at("::1", 443));
        assert_eq!(address("https://hub:4711"), at("hub", 4711));
        for bad in ["https://", "https://hub:x", "https://hub/v1", "http://hub:1"] {
            assert_eq!(address(bad), None, "{bad}");
        }
    }
}
