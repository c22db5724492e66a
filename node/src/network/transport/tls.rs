//! The TLS client for `wss` (secure WebSocket) connections.
//!
//! TLS only serves to pass the proxies and firewalls on the path. The nodes authenticate each other inside it.

use std::io;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio_rustls::TlsConnector;
use tokio_util::compat::{FuturesAsyncReadCompatExt as _, TokioAsyncReadCompatExt as _};

use super::egress::Stream;

/// Performs the handshake with `host`. An error says what to do.
pub(crate) async fn connect(stream: Stream, host: String, ignores_dates: bool) -> io::Result<Stream> {
    let name = ServerName::try_from(host).map_err(io::Error::other)?;
    let config = tokio::task::spawn_blocking(move || config(ignores_dates)).await??;
    match TlsConnector::from(Arc::new(config)).connect(name, stream.compat()).await {
        Ok(stream) => Ok(Box::pin(stream.compat())),
        Err(error) => Err(io::Error::other(format!("the TLS handshake failed: {error}; {}", advice(&error)))),
    }
}

/// Trusts the public roots and the system's. They are read for each dial, so that an added CA needs no restart.
fn config(ignores_dates: bool) -> io::Result<ClientConfig> {
    let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone())
        .build()
        .map_err(io::Error::other)?;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?;
    let builder = match ignores_dates {
        true => builder.dangerous().with_custom_certificate_verifier(Arc::new(AtAnyTime(verifier))),
        false => builder.with_webpki_verifier(verifier),
    };
    Ok(builder.with_no_client_auth())
}

fn advice(error: &io::Error) -> &'static str {
    match error.to_string().to_lowercase() {
        text if text.contains("unknownissuer") || text.contains("badsignature") => {
            "add the issuing CA to this host's trust store, or name it in SSL_CERT_FILE"
        }
        text if text.contains("not valid for name") => "use a host name that the certificate lists",
        text if text.contains("expired") || text.contains("not valid yet") => {
            "renew the certificate, or correct this host's clock, or set ignore_certificate_dates"
        }
        text if text.contains("causedasendentity") || text.contains("unsupportedcertversion") => {
            "the server needs an X.509 v3 certificate that is not a CA's"
        }
        _ => "check that the port serves TLS",
    }
}

/// Accepts a chain that is valid at some time. Its issuer, name and signatures are checked as usual.
#[derive(Debug)]
struct AtAnyTime(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AtAnyTime {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        /// The longest chain that the verifier builds. Each certificate may move the time once.
        const CHAIN_MAX: usize = 8;

        let mut result = self.0.verify_server_cert(own, issuers, name, ocsp, now);
        for _ in 0..CHAIN_MAX {
            let Err(Error::InvalidCertificate(
                CertificateError::NotValidYetContext { not_before: time, .. }
                | CertificateError::ExpiredContext { not_after: time, .. },
            )) = result
            else {
                break;
            };
            result = self.0.verify_server_cert(own, issuers, name, ocsp, time);
        }
        result
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn without_dates_the_issuer_and_the_name_still_count() {
        let issue = || {
            let mut params = CertificateParams::new(["hub.example".to_owned()]).expect("a name");
            params.not_before = date_time_ymd(2026, 1, 1);
            params.not_after = date_time_ymd(2026, 4, 1);
            params.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate").der().clone()
        };
        let trusted = issue();
        let other = issue();
        let mut roots = RootCertStore::empty();
        roots.add(trusted.clone()).expect("a root");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let strict =
            WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build().expect("roots");
        for seconds in [0, 4_000_000_000] {
            let accepts = |verifier: &dyn ServerCertVerifier, certificate, name: &str| {
                let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
                verifier
                    .verify_server_cert(certificate, &[], &name.try_into().expect("a name"), &[], now)
                    .is_ok()
            };
            let lenient = AtAnyTime(strict.clone());
            assert!(!accepts(&*strict, &trusted, "hub.example"));
            assert!(accepts(&lenient, &trusted, "hub.example"));
            assert!(
                !accepts(&lenient, &trusted, "shop.example") && !accepts(&lenient, &other, "hub.example")
            );
        }
    }
}
