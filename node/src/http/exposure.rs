//! Security of the API's TCP listener: decides whether it needs tokens and TLS, and loads and reloads the certificate.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures::FutureExt as _;
use rustls::{
    CertificateError, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use sha2::{Digest as _, Sha256};
use starling_api::{internal::secrets::shown_path, text};
use starling_crdt::base::locks::lock;
use tokio::{
    net::{TcpListener, TcpStream},
    signal::unix::{SignalKind, signal},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::serve::{Handshake, Listener};
use super::tokens::WithoutToken;
use crate::config::{Config, HttpAddressError};
use crate::monitoring::certificate_expiry::ChainStatus;
use crate::monitoring::metrics::Metrics;
use crate::process::Owner;
use crate::service::TokenStore;

const WITHOUT_TOKEN: &str = "http_without_token";
/// Interval at which the TLS files are compared with those that were loaded.
const POLL_PERIOD: Duration = Duration::from_secs(2);

/// A configuration key, and what is wrong with its value.
type Fault = (&'static str, String);

pub(crate) enum Exposure {
    /// Plain HTTP on loopback, with tokens.
    Loopback,
    /// Plain HTTP on loopback, where a request needs no token.
    LoopbackWithoutToken,
    /// Plain HTTP on any address, with tokens.
    BehindProxy,
    /// Tokens over TLS.
    Tls(Box<Certificate>),
}

impl Exposure {
    /// Checks the settings and reads the files they name. Writes nothing.
    pub(crate) fn of(config: &Config) -> Result<Self, Fault> {
        let certificate = match (&config.tls_cert, &config.tls_key) {
            (Some(chain), Some(key)) => Some(Certificate::load(chain, key)?),
            (Some(_), None) => return Err(("tls_cert", "tls_key must also be set".to_owned())),
            (None, Some(_)) => return Err(("tls_key", "tls_cert must also be set".to_owned())),
            (None, None) => None,
        };
        let Some(address) = config.http.map(|http| http.socket_addr()) else {
            let key = key_for_other_hosts(config).or(config.http_without_token.then_some(WITHOUT_TOKEN));
            return key.map_or(Ok(Self::Loopback), |key| Err((key, "http must also be set".to_owned())));
        };
        if config.http_without_token {
            return Self::without_token(config, address);
        }
        TokenStore::open(&config.data_dir).list().map_err(|error| ("http", error.into_problem().detail))?;
        match certificate {
            Some(certificate) => Ok(Self::Tls(Box::new(certificate))),
            None if config.behind_proxy => Ok(Self::BehindProxy),
            None if address.ip().is_loopback() => Ok(Self::Loopback),
            None => Err(("http", HttpAddressError::NotLoopback(address).to_string())),
        }
    }

    fn without_token(config: &Config, address: SocketAddr) -> Result<Self, Fault> {
        let conflict = match key_for_other_hosts(config) {
            _ if !address.ip().is_loopback() => format!("{address} is not loopback"),
            Some(key) => format!("{key} opens the port to other hosts or to web pages"),
            None => return Ok(Self::LoopbackWithoutToken),
        };
        let advice = "remove this setting, and give clients a token from `starling token create`";
        Err((WITHOUT_TOKEN, format!("it gives every client full access, and {conflict}; {advice}")))
    }

    /// What the listener serves to a request that has no token.
    pub(super) fn serves(&self) -> WithoutToken {
        match self {
            Self::LoopbackWithoutToken => WithoutToken::Everything,
            Self::Loopback => WithoutToken::Probes,
            Self::BehindProxy | Self::Tls(_) => WithoutToken::Nothing,
        }
    }
}

/// Returns a key that is set, and that opens the listener to other hosts or to web pages.
fn key_for_other_hosts(config: &Config) -> Option<&'static str> {
    let keys = [
        ("tls_cert", config.tls_cert.is_some()),
        ("behind_proxy", config.behind_proxy),
        ("allow_origin", config.allow_origin.as_ref().is_some_and(|origins| !origins.0.is_empty())),
    ];
    keys.into_iter().find_map(|(key, is_set)| is_set.then_some(key))
}

pub(crate) struct Certificate {
    chain: PathBuf,
    key: PathBuf,
    loaded: Mutex<Loaded>,
    /// The digests of the files just before they were first loaded.
    first: Digests,
}

struct Loaded {
    acceptor: TlsAcceptor,
    status: ChainStatus,
}

impl Certificate {
    fn load(chain: &Path, key: &Path) -> Result<Self, Fault> {
        Ok(Self {
            first: digests(chain, key),
            loaded: Mutex::new(load(chain, key)?),
            chain: chain.to_owned(),
            key: key.to_owned(),
        })
    }

    fn loaded(&self) -> MutexGuard<'_, Loaded> {
        lock(&self.loaded)
    }

    /// The state of the chain in use.
    pub(crate) fn status(&self) -> ChainStatus {
        self.loaded().status.clone()
    }

    /// Reloads the files when they change or SIGHUP arrives, and never returns. Open connections are not affected.
    pub(super) async fn keep_current(&self, metrics: &Metrics, owner: Owner) {
        let mut hangups = (owner == Owner::Node).then(|| signal(SignalKind::hangup()).ok()).flatten();
        let mut tried = self.first;
        let mut previous = self.first;
        loop {
            let is_asked = tokio::select! {
                Some(()) = async { hangups.as_mut()?.recv().await } => true,
                () = tokio::time::sleep(POLL_PERIOD) => false,
            };
            let (chain, key) = (self.chain.clone(), self.key.clone());
            let Ok(found) = tokio::task::spawn_blocking(move || digests(&chain, &key)).await else {
                continue;
            };
            // The files are replaced one after the other, so a change must last for one period.
            if is_asked || (found != tried && found == previous) {
                tried = found;
                self.replace(load(&self.chain, &self.key).map_err(|(_, error)| error), metrics);
            }
            previous = found;
        }
    }

    fn replace(&self, reloaded: Result<Loaded, String>, metrics: &Metrics) {
        match reloaded {
            Ok(loaded) => {
                metrics.set_certificate(loaded.status.clone());
                *self.loaded() = loaded;
                tracing::info!(event = "tls_reloaded", "TLS certificate reloaded");
            }
            Err(error) => {
                self.loaded().status.reload_error = Some(error.clone());
                metrics.set_certificate(self.status());
                tracing::error!(event = "tls_reload_failed", error, "keeping the current TLS certificate");
            }
        }
    }
}

/// The hashes of the chain and the key; `None` for one that is unreadable, or is a pipe and can be read only once.
type Digests = [Option<[u8; 32]>; 2];

fn digests(chain: &Path, key: &Path) -> Digests {
    [chain, key].map(|path| Some(Sha256::digest(path.is_file().then(|| read_pem(path))?.ok()?).into()))
}

/// Loads a chain whatever its dates: replication must not depend on the API's certificate.
fn load(chain: &Path, key: &Path) -> Result<Loaded, Fault> {
    let certificates = read_chain(chain).map_err(|message| ("tls_cert", message))?;
    let private = read_key(key).map_err(|message| ("tls_key", message))?;
    let status = ChainStatus::new(chain, &certificates);
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(certificates, private))
        .map_err(|error| unusable(chain, key, &error))?;
    Ok(Loaded { acceptor: Arc::new(config).into(), status })
}

// The two readers omit a parse error's own text, because it quotes the file, which may hold a key.

fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = read_pem(path)?;
    if let Some(intact @ 1..) = CertificateDer::pem_slice_iter(&pem).position(|item| item.is_err()) {
        return Err(format!(
            "certificate {} in {} is cut off or damaged; copy the chain again",
            intact + 1,
            path.display()
        ));
    }
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| {
        format!(
            "{} contains no valid certificate in PEM format; convert DER with `openssl x509`, PKCS #7 with \
             `openssl pkcs7 -print_certs` and PKCS #12 with `openssl pkcs12`",
            path.display()
        )
    })
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_slice(&read_pem(path)?).map_err(|_| {
        format!(
            "{} contains no valid unencrypted private key in PEM format; `openssl pkey` converts a key and \
             removes its passphrase",
            path.display()
        )
    })
}

fn read_pem(path: &Path) -> Result<Vec<u8>, String> {
    text::read_pem(path)
        .and_then(|bytes| crate::process::pipe::check(path, &bytes).map(|()| bytes))
        .map_err(|error| format!("cannot read {}: {error}", shown_path(path)))
}

fn unusable(chain: &Path, key: &Path, error: &rustls::Error) -> Fault {
    let chain = chain.display();
    let key = key.display();
    match error {
        rustls::Error::InconsistentKeys(_) => (
            "tls_key",
            format!("{key} does not match the first certificate in {chain}, which must be the server's own"),
        ),
        // rustls passes this on from webpki, without a variant of its own.
        rustls::Error::InvalidCertificate(CertificateError::Other(other))
            if other.to_string() == "UnsupportedCertVersion" =>
        {
            let advice = "issue it with a subjectAltName extension (`openssl x509 -req` needs -extfile)";
            (
                "tls_cert",
                format!("{chain} is an X.509 version 1 certificate, which cannot name a host; {advice}"),
            )
        }
        rustls::Error::General(_) => (
            "tls_key",
            format!("cannot use {key} ({error}); use ECDSA, Ed25519, or RSA with 2,048 to 8,192 bits"),
        ),
        error => ("tls_cert", format!("cannot use {chain} with {key}: {error}")),
    }
}

pub(super) struct TlsListener<'a>(pub(super) &'a TcpListener, pub(super) &'a Certificate);

impl Listener for TlsListener<'_> {
    type Stream = TlsStream<TcpStream>;

    async fn accept(&self) -> io::Result<Handshake<Self::Stream>> {
        let plain = Listener::accept(self.0).await?;
        let acceptor = self.1.loaded().acceptor.clone();
        Ok(async move { acceptor.accept(plain.await?).await }.boxed())
    }
}
