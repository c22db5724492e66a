//! Explanations of failed TLS handshakes.

use std::{io, time::Duration};

use rustls::{AlertDescription, CertificateError, Error, pki_types::UnixTime};

use crate::{client::error::HandshakeError, duration};

const REISSUE: &str =
    "issue the server's certificate with the extensions subjectAltName and basicConstraints=CA:FALSE";

/// Replaces the TLS library's error by its cause and, where one is known, its remedy.
pub(super) fn explain(error: &io::Error) -> HandshakeError {
    let (cause, hint) = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidCertificate(error)) => certificate(error),
        Some(Error::InvalidMessage(_)) => (
            "the server does not speak TLS".to_owned(),
            Some("check the port, and that the node has tls_cert and tls_key"),
        ),
        Some(
            cause @ (Error::PeerIncompatible(_)
            | Error::AlertReceived(
                AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure,
            )),
        ) => (
            format!("the server agrees on no TLS version or cipher for this host name ({cause})"),
            Some("enable TLS 1.3 on the proxy, or TLS 1.2 with ECDHE and AES-GCM or ChaCha20"),
        ),
        _ => (error.to_string(), None),
    };
    HandshakeError { cause, hint }
}

fn certificate(error: &CertificateError) -> (String, Option<&'static str>) {
    let between =
        |a: &UnixTime, b: &UnixTime| duration::format(Duration::from_secs(a.as_secs().abs_diff(b.as_secs())));
    match error {
        CertificateError::ExpiredContext { time, not_after } => (
            format!("the server's certificate, or an issuer's, expired {} ago", between(time, not_after)),
            Some("check this host's clock; if it is right, renew the certificate and reload the server"),
        ),
        CertificateError::NotValidYetContext { time, not_before } => (
            format!(
                "the server's certificate, or an issuer's, becomes valid in {}",
                between(time, not_before)
            ),
            Some("check the clocks of this host and of the one that issued the certificate"),
        ),
        CertificateError::NotValidForNameContext { .. } => (
            error.to_string(),
            Some("connect by a name in the certificate's subjectAltName, or issue one that has this name"),
        ),
        CertificateError::InvalidPurposeContext { .. } => {
            (error.to_string(), Some("issue the server's certificate with extendedKeyUsage=serverAuth"))
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => (
            "no trusted CA signed the server's certificate, or its chain lacks an intermediate".to_owned(),
            None,
        ),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => (
            "the server's chain is signed with an unsupported algorithm, such as SHA-1".to_owned(),
            Some("issue it again with SHA-256, and an ECDSA key or an RSA key of 2,048 bits or more"),
        ),
        // rustls passes these on from webpki, without variants of its own.
        CertificateError::Other(other) => match other.to_string().as_str() {
            "CaUsedAsEndEntity" => (
                "the server's certificate is marked as a CA, which is the default of `openssl req -x509`"
                    .to_owned(),
                Some(REISSUE),
            ),
            "UnsupportedCertVersion" => (
                "the server's certificate is X.509 version 1, which cannot name a host".to_owned(),
                Some(REISSUE),
            ),
            other => (format!("invalid certificate: {other}"), None),
        },
        other => (format!("invalid certificate: {other}"), None),
    }
}
