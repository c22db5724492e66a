//! The API's certificates: warnings on the node, and explanations for its clients.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use rustix::process::{Pid, Signal, kill_process};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::support::{Node, Ran, run, until};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Validity periods, in days from now.
const VALID: (i64, i64) = (-1, 365);
const EXPIRING: (i64, i64) = (-365, 10);
const EXPIRED: (i64, i64) = (-365, -2);
const FUTURE: (i64, i64) = (2, 365);

/// Made by `openssl x509 -req` without extensions. rcgen makes only version 3.
const VERSION_1: &str = "\
-----BEGIN CERTIFICATE-----
MIIBEzCBuwIUfW46q9Qpb4WvAYZSWXBuLPxT1gYwCgYIKoZIzj0EAwIwDDEKMAgG
A1UEAwwBYTAgFw0yNjEyMjcwMDE1NDVaGA8yMTI2MTIwMzAwMTU0NVowDDEKMAgG
A1UEAwwBYTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABOwuuy0edeYMCYri5vMd
skmxfvEysajjc67Vn4hWL7MgB/EvwHbUMp/YNrkgxqNMmBUwxa+mslL5+xEavR5P
aEEwCgYIKoZIzj0EAwIDRwAwRAIgE94gGaUsJtorLQbVzjA5LYudYAA2Y5osAopQ
rZ/d1fICIFJv7VN6UNTWmcSQyDWpbE2UlsAJWgj9q6DJyv5I9dkI
-----END CERTIFICATE-----
";

fn named(name: &str, (from, to): (i64, i64)) -> CertificateParams {
    let day = |days: i64| {
        let now = SystemTime::now();
        let span = Duration::from_secs(days.unsigned_abs() * 24 * 60 * 60);
        if days < 0 { now - span } else { now + span }
    };
    let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = day(from).into();
    params.not_after = day(to).into();
    params
}

fn server(period: (i64, i64)) -> CertificateParams {
    named("127.0.0.1", period)
}

fn authority(name: &str, period: (i64, i64)) -> CertificateParams {
    let mut params = named(name, period);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Writes `ca`, `chain` and `key`. Each certificate has a BOM, as after a Windows editor, and `ca` is UTF-16.
fn issue(directory: &Path, server: CertificateParams, intermediate: (i64, i64)) {
    let key = || KeyPair::generate().expect("a key");
    let root = CertifiedIssuer::self_signed(authority("root", VALID), key()).expect("a root");
    let issuer =
        CertifiedIssuer::signed_by(authority("issuing", intermediate), key(), &root).expect("an issuer");
    let own_key = key();
    let own = server.signed_by(&own_key, &issuer).expect("a certificate");
    let ca = Vec::from_iter(format!("\u{feff}{}", root.pem()).encode_utf16().flat_map(u16::to_le_bytes));
    fs::write(directory.join("ca"), ca).expect("a file");
    fs::write(directory.join("chain"), format!("\u{feff}{}\u{feff}{}", own.pem(), issuer.pem()))
        .expect("a file");
    fs::write(directory.join("key"), format!("\u{feff}{}", own_key.serialize_pem())).expect("a file");
}

fn configure(directory: &Path) {
    let chain = directory.join("chain");
    let key = directory.join("key");
    let settings = format!("http = \"127.0.0.1:0\"\ntls_cert = {chain:?}\ntls_key = {key:?}\n");
    fs::write(directory.join("starling.toml"), settings).expect("a file");
}

fn start(directory: &Path) -> (Node, String) {
    configure(directory);
    let node = crate::process::monitoring::monitored(directory, &[]);
    until("it prints its URL", TIMEOUT, || node.log().contains("https://"));
    let url = node.log().split_whitespace().find(|word| word.starts_with("https://")).map(str::to_owned);
    (node, url.expect("a URL"))
}

fn reload(node: &mut Node) {
    let reloads = |node: &Node| node.log().matches("\"tls_reload").count();
    let before = reloads(node);
    kill_process(Pid::from_child(node.process()), Signal::HUP).expect("a signal");
    until("it reloads", TIMEOUT, || reloads(node) > before);
}

fn ask(url: &str, directory: &Path) -> Ran {
    run(["--node", url, "--ca-cert", directory.join("ca").to_str().expect("UTF-8"), "space", "list"])
}

/// The node's warnings about certificates, one `CODE: MESSAGE` on each line.
fn warnings(node: &Node) -> String {
    let status = node.run(&["--output", "json", "status"]).expect(0).json();
    let all = status["warnings"].as_array().into_iter().flatten();
    let lines =
        all.map(|warning| format!("{}: {}\n", warning["code"], warning["message"]).replace(['"', '\\'], ""));
    lines.filter(|line| line.starts_with("certificate")).collect()
}

#[test]
fn dates_and_failed_reloads_raise_warnings_until_a_good_chain_is_loaded() {
    let home = tempfile::tempdir().expect("a directory");
    let expiry = server(EXPIRED);
    let metric =
        format!("starling_certificate_expiry_timestamp_seconds {}\n", expiry.not_after.unix_timestamp());
    issue(home.path(), expiry, VALID);
    let (mut node, _) = start(home.path());
    let metrics = crate::process::monitoring::probe(&node, "/metrics").1;
    assert!(metrics.contains(&metric) && metrics.contains("{code=\"certificate-invalid\"} 1"), "{metrics}");
    assert!(node.run(&["doctor"]).expect(8).stdout.contains("failed\tcertificate-invalid"));

    for (own, intermediate, start, finding) in [
        (FUTURE, VALID, "certificate-invalid: the API's TLS certificate", "is not valid before"),
        (EXPIRING, VALID, "certificate-expiring: the API's TLS certificate", "expires at"),
        (VALID, EXPIRING, "certificate-expiring: the API's TLS issuer certificate CN=issuing", "expires at"),
    ] {
        issue(home.path(), server(own), intermediate);
        reload(&mut node);
        let found = warnings(&node);
        assert!(found.starts_with(start) && found.contains(finding) && found.lines().count() == 1, "{found}");
    }

    fs::write(home.path().join("chain"), VERSION_1).expect("a file");
    reload(&mut node);
    let found = warnings(&node);
    for text in ["certificate-not-reloaded", "X.509 version 1", "certificate-expiring"] {
        assert!(found.contains(text), "{found}");
    }
    issue(home.path(), server(VALID), VALID);
    reload(&mut node);
    assert_eq!(warnings(&node), "");

    node.kill();
    issue(home.path(), server(VALID), EXPIRED);
    let stopped = run(["--data-dir", home.path().to_str().expect("UTF-8"), "doctor"]).expect(8);
    assert!(stopped.stdout.contains("failed\tcertificate-invalid"), "{}", stopped.stdout);
}

#[test]
fn a_client_names_the_fault_of_a_certificate_and_its_remedy() {
    let home = tempfile::tempdir().expect("a directory");
    issue(home.path(), server(VALID), VALID);
    let (mut node, url) = start(home.path());
    assert!(ask(&url, home.path()).expect(4).stderr.contains("requires a bearer token"));
    let mut for_clients = server(VALID);
    for_clients.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    for (own, intermediate, cause, remedy) in [
        (server(EXPIRED), VALID, "expired 2 d", "renew"),
        (server(VALID), EXPIRED, "expired 2 d", "renew"),
        (server(FUTURE), VALID, "becomes valid in", "clocks"),
        (named("hub.example.org", VALID), VALID, "hub.example.org", "subjectAltName"),
        (authority("127.0.0.1", VALID), VALID, "marked as a CA", "CA:FALSE"),
        (for_clients, VALID, "extended key usage", "serverAuth"),
    ] {
        issue(home.path(), own, intermediate);
        reload(&mut node);
        let said = ask(&url, home.path()).expect(7).stderr;
        assert!(said.contains(cause) && said.contains(remedy) && !said.contains("--ca-cert"), "{said}");
    }
}

/// Answers one request over TLS 1.2 with an empty list, and returns its URL.
fn tls_1_2_proxy(directory: &Path) -> String {
    let pem = |name| starling_api::text::read_pem(&directory.join(name)).expect("a file");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let chain = CertificateDer::pem_slice_iter(&pem("chain")).collect::<Result<_, _>>().expect("a chain");
    let key = PrivateKeyDer::from_pem_slice(&pem("key")).expect("a key");
    let identity = CertifiedKey::new(chain, provider.key_provider.load_private_key(key).expect("a key"));
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS12])
        .expect("a version")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("https://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        let connection = rustls::ServerConnection::new(Arc::new(config)).expect("a connection");
        let mut stream = rustls::StreamOwned::new(connection, listener.accept()?.0);
        BufReader::new(&mut stream).lines().map_while(Result::ok).find(String::is_empty);
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n{\"items\":[]}")?;
        stream.flush()
    });
    url
}

#[test]
fn a_client_reaches_a_proxy_limited_to_tls_1_2_unless_its_certificate_is_version_1() {
    let home = tempfile::tempdir().expect("a directory");
    issue(home.path(), server(VALID), VALID);
    ask(&tls_1_2_proxy(home.path()), home.path()).expect(0);
    fs::write(home.path().join("chain"), VERSION_1).expect("a file");
    assert!(ask(&tls_1_2_proxy(home.path()), home.path()).expect(7).stderr.contains("X.509 version 1"));
}
