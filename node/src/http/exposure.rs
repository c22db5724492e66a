//! Protection of the TCP listener, and its TLS certificate.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use futures::FutureExt as _;
use rustls::{
    ServerConfig,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject as _},
    },
};
use tokio::{
    net::{TcpListener, TcpStream},
    signal::unix::{SignalKind, signal},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::serve::{Handshake, Listener};
use crate::{
    config::{Config, Extras, HttpAddressError},
    service::TokenStore,
};

/// A configuration key, and what is wrong with its value.
type Fault = (&'static str, String);

pub(crate) enum Exposure {
    /// No tokens; only this host can connect.
    Loopback,
    /// Tokens over plain HTTP.
    BehindProxy,
    /// Tokens over TLS.
    Tls(Certificate),
}

impl Exposure {
    /// Checks the settings and reads the files they name. Writes nothing.
    pub(crate) fn of(config: &Config, extras: &Extras) -> Result<Self, Fault> {
        let address = config.http.map(|http| http.socket_addr());
        let (key, exposure) = match (&extras.tls_cert, &extras.tls_key) {
            (Some(chain), Some(key)) => ("tls_cert", Self::Tls(Certificate::load(chain, key)?)),
            (Some(_), None) => return Err(("tls_cert", "tls_key must also be set".to_owned())),
            (None, Some(_)) => return Err(("tls_key", "tls_cert must also be set".to_owned())),
            (None, None) if extras.behind_proxy == Some(true) => ("behind_proxy", Self::BehindProxy),
            (None, None) => {
                return match address.filter(|address| !address.ip().is_loopback()) {
                    Some(address) => Err(("http", HttpAddressError::NotLoopback(address).to_string())),
                    None => Ok(Self::Loopback),
                };
            }
        };
        if address.is_none() {
            return Err((key, "http must also be set".to_owned()));
        }
        TokenStore::open(&config.data_dir).list().map_err(|error| ("http", error.into_problem().detail))?;
        Ok(exposure)
    }
}

pub(crate) struct Certificate {
    chain: PathBuf,
    key: PathBuf,
    acceptor: Mutex<TlsAcceptor>,
}

impl Certificate {
    fn load(chain: &Path, key: &Path) -> Result<Self, Fault> {
        Ok(Self { acceptor: Mutex::new(acceptor(chain, key)?), chain: chain.to_owned(), key: key.to_owned() })
    }

    /// Reloads the files at each SIGHUP, and never returns. Open connections are not affected.
    pub(super) async fn reload_on_hangup(&self) {
        let failed = |error: String| {
            tracing::error!(event = "tls_reload_failed", error, "keeping the current TLS certificate");
        };
        match signal(SignalKind::hangup()) {
            Ok(mut hangups) => {
                while hangups.recv().await.is_some() {
                    self.reload().unwrap_or_else(|(_, error)| failed(error));
                }
            }
            Err(error) => failed(format!("cannot listen for SIGHUP: {error}")),
        }
        std::future::pending().await
    }

    fn reload(&self) -> Result<(), Fault> {
        let acceptor = acceptor(&self.chain, &self.key)?;
        *self.acceptor.lock().unwrap_or_else(PoisonError::into_inner) = acceptor;
        tracing::info!(event = "tls_reloaded", "TLS certificate reloaded");
        Ok(())
    }
}

fn acceptor(chain: &Path, key: &Path) -> Result<TlsAcceptor, Fault> {
    let certificates = CertificateDer::pem_file_iter(chain)
        .and_then(Iterator::collect)
        .and_then(|all: Vec<_>| if all.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(all) })
        .map_err(|error| ("tls_cert", unreadable(chain, "certificate", &error)))?;
    let private = PrivateKeyDer::from_pem_file(key)
        .map_err(|error| ("tls_key", unreadable(key, "unencrypted private key", &error)))?;
    let (chain, key) = (chain.display(), key.display());
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(certificates, private))
        .map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                ("tls_key", format!("{key} does not match the first certificate in {chain}"))
            }
            error => ("tls_cert", format!("cannot use {chain} with {key}: {error}")),
        })?;
    Ok(Arc::new(config).into())
}

/// Describes a PEM error. A parse error's own text is omitted, because it quotes the file, which may hold a key.
fn unreadable(path: &Path, what: &str, error: &pem::Error) -> String {
    match error {
        pem::Error::Io(error) => format!("cannot read {}: {error}", path.display()),
        _ => format!("{} contains no valid {what} in PEM format", path.display()),
    }
}

pub(super) struct TlsListener<'a>(pub(super) &'a TcpListener, pub(super) &'a Certificate);

impl Listener for TlsListener<'_> {
    type Stream = TlsStream<TcpStream>;

    async fn accept(&self) -> io::Result<Handshake<Self::Stream>> {
        let plain = Listener::accept(self.0).await?;
        let acceptor = self.1.acceptor.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Ok(async move { acceptor.accept(plain.await?).await }.boxed())
    }
}
