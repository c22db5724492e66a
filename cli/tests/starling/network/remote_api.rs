//! The command line against a node that serves TLS.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::support::spaces::node_with_shop;
use crate::support::{Node, Ran, run_with_input, starling, until, wait_for};

const TIMEOUT: Duration = Duration::from_secs(30);

pub fn write_certificate(directory: &Path, name: &str) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    fs::write(directory.join(format!("{name}.crt")), made.cert.pem()).expect("a file");
    fs::write(directory.join(format!("{name}.key")), made.signing_key.serialize_pem()).expect("a file");
}

fn run_in(directory: &Path, line: &str) -> Ran {
    let mut command = starling(line.split(' '));
    command.current_dir(directory);
    run_with_input(command, "")
}

#[test]
fn a_token_works_over_tls_and_a_renewed_certificate_needs_no_signal() {
    let home = tempfile::tempdir().expect("a directory");
    let path = |name: &str| home.path().join(name).display().to_string();
    write_certificate(home.path(), "api");
    write_certificate(home.path(), "next");
    let data = home.path().join("data");
    let first = Node::start(&data, &["--log-level", "starling_node=trace"]);
    first.run(&["space", "create", "shop"]).expect(0);
    let token = first.run(&["token", "create", "till", "--role", "writer"]).expect(0);
    fs::write(path("token"), &token.stdout).expect("a file");
    first.kill();

    let tls = ["--tls-cert", &path("api.crt"), "--tls-key", &path("api.key")];
    let flags = [tls, ["--http", "127.0.0.1:0", "--log-level", "starling_node=trace"]].concat();
    let node = Node::start(&data, &flags);
    until("it prints its URL", TIMEOUT, || node.log().contains("https://"));
    let log = node.log();
    let url = log.split_whitespace().find(|word| word.starts_with("https://")).expect("a URL");
    let remote = |line: &str| run_in(home.path(), &format!("--node {url} --ca-cert {line}"));
    remote("api.crt --token-file token put a {}").expect(0);
    assert!(remote("api.crt get a").expect(4).stderr.contains("requires a bearer token"));
    assert!(remote("next.crt --token-file token get a").expect(7).stderr.contains("--ca-cert"));

    for (file, event, trusted) in [("key", "tls_reload_failed", "api"), ("crt", "tls_reloaded", "next")] {
        fs::copy(path(&format!("next.{file}")), path(&format!("api.{file}"))).expect("a copy");

        until(event, TIMEOUT, || node.log().contains(event));
        remote(&format!("{trusted}.crt --token-file token get a")).expect(0);
    }

    node.run(&["token", "revoke", token.line()]).expect(2);
    let stored = fs::read_to_string(data.join("tokens.json")).expect("a file");
    let listed = node.run(&["--output", "json", "token", "list"]).expect(0).stdout;
    assert!([stored, listed, node.log()].iter().all(|text| !text.contains(token.line())));
}

#[test]
fn a_watch_continues_with_a_renewed_token_and_ends_with_a_revoked_one() {
    let home = tempfile::tempdir().expect("a directory");
    let node = Node::start(&home.path().join("data"), &["--http", "127.0.0.1:0"]);
    node.run(&["space", "create", "shop"]).expect(0);
    until("it prints its URL", TIMEOUT, || node.log().contains("http://127.0.0.1:"));
    let log = node.log();
    let url = log.split_whitespace().find(|word| word.starts_with("http://127.0.0.1:")).expect("a URL");
    let token = home.path().join("token");
    let output = home.path().join("output");
    let renew = |name: &str| {
        let created = node.run(&["token", "create", name, "--role", "reader"]).expect(0);
        fs::write(&token, created.stdout).expect("a file");
    };
    let shows = |name: &str| {
        node.run(&["put", name, "{}"]).expect(0);
        until(name, TIMEOUT, || fs::read_to_string(&output).expect("a file").contains(name));
    };
    renew("old");
    let mut command = starling(["--node", url, "watch", "--initial", "--token-file"]);
    let mut watch =
        command.arg(&token).stdout(fs::File::create(&output).expect("a file")).spawn().expect("a watch");
    shows("before");
    renew("new");
    node.run(&["token", "revoke", "old"]).expect(0);
    shows("after");
    node.run(&["token", "revoke", "new"]).expect(0);
    assert_eq!(wait_for(&mut watch, TIMEOUT).and_then(|status| status.code()), Some(4));
}

#[test]
fn a_token_limits_a_command_on_the_socket() {
    let (home, node) = node_with_shop("one");
    let token = node.run(&["token", "create", "oncall", "--role", "writer", "--prefix", "routes/"]).expect(0);
    let file = home.path().join("token").display().to_string();
    fs::write(&file, &token.stdout).expect("a file");
    let put = |variable: &str, value: &str, name: &str| {
        let mut command = node.command(&["put", name, "{}"]);
        command.env(variable, value);
        run_with_input(command, "")
    };
    for (variable, value) in [("STARLING_TOKEN", token.line()), ("STARLING_TOKEN_FILE", &file)] {
        put(variable, value, "switches/a").expect(4);
        put(variable, value, "routes/a").expect(0);
    }
    assert!(node.run(&["--output", "json", "history", "routes/a"]).expect(0).stdout.contains("oncall"));
    fs::write(&file, "").expect("a file");
    assert!(put("STARLING_TOKEN_FILE", &file, "routes/a").expect(4).stderr.contains("or none"));
}

#[test]
fn a_bad_setting_stops_the_start_and_writes_nothing() {
    let home = tempfile::tempdir().expect("a directory");
    write_certificate(home.path(), "a");
    write_certificate(home.path(), "b");
    let whole = std::fs::read_to_string(home.path().join("a.crt")).expect("a file");
    std::fs::write(home.path().join("cut.crt"), format!("{whole}{}", &whole[..100])).expect("a file");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = taken.local_addr().expect("an address");
    for (flags, exit, message) in [
        ("--tls-cert cut.crt --tls-key a.key", 2, "certificate 2 in cut.crt is cut off"),
        ("--tls-cert a.crt", 2, "tls_key must also be set"),
        ("--tls-cert none.crt --tls-key a.key", 2, "cannot read none.crt"),
        ("--tls-cert a.key --tls-key a.key", 2, "a.key contains no valid certificate"),
        ("--tls-cert a.crt --tls-key a.crt", 2, "a.crt contains no valid unencrypted private key"),
        ("--tls-cert a.crt --tls-key b.key", 2, "b.key does not match"),
        ("--bootstrap none", 2, "cannot read none"),
        ("--bootstrap a.key", 2, "a.key is not a bootstrap secret"),
        (&format!("--listen /ip4/127.0.0.1/tcp/{}", taken.port()), 1, "in use"),
        ("--behind-proxy", 2, "http must also be set"),
        ("--http 127.0.0.1:0 --http-without-token --tls-cert a.crt --tls-key a.key", 2, "tls_cert opens"),
        ("--declared-tokens data/tokens.json", 2, "keeps its own tokens in this file"),
        ("--metrics-listen 4712", 2, "--metrics-listen"),
        (&format!("--metrics-listen {taken}"), 1, "already in use"),
        (&format!("--http {taken}"), 1, "already in use"),
    ] {
        let ran = run_in(home.path(), &format!("up --no-mdns --profile local --data-dir data {flags}"))
            .expect(exit);
        assert!(ran.stderr.contains(message), "{flags}: {}", ran.stderr);
        assert!(!home.path().join("data").exists(), "{flags}");
    }
}
