//! Tests nodes that get out through an HTTP proxy, a WebSocket or one transport, and a metered leaf, on loopback.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::{io, thread};

use crate::support::asking::{
    TIMEOUT, items, join, key, listening, state, ticket, until_equal, until_joined,
};
use crate::support::{Node, starling, until};

/// `till:secret` in Base64.
const CREDENTIALS: &str = "dGlsbDpzZWNyZXQ=";

/// Starts a proxy that needs credentials and knows one name, `hub.invalid`. Returns its address.
fn proxy() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        listener.incoming().flatten().for_each(|client| _ = thread::spawn(|| tunnel(client)))
    });
    address
}

fn tunnel(mut client: TcpStream) -> io::Result<()> {
    let mut reader = BufReader::new(client.try_clone()?);
    let head =
        Vec::from_iter((&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
    let port =
        head.first().and_then(|line| line.strip_prefix("CONNECT hub.invalid:")?.strip_suffix(" HTTP/1.1"));
    let mut server = match port {
        _ if !head.contains(&format!("Proxy-Authorization: Basic {CREDENTIALS}")) => {
            return client.write_all(b"HTTP/1.1 407 No\r\n\r\n");
        }
        None => return client.write_all(b"HTTP/1.1 503 No\r\n\r\n"),
        Some(port) => TcpStream::connect(format!("127.0.0.1:{port}"))?,
    };
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    let mut from_server = server.try_clone()?;
    thread::spawn(move || io::copy(&mut from_server, &mut client).and(client.shutdown(Shutdown::Both)));
    io::copy(&mut reader, &mut server).and(server.shutdown(Shutdown::Both))
}

fn hub(home: &Path, listen: &[&str]) -> Node {
    let flags =
        Vec::from_iter(listen.iter().flat_map(|address| ["--listen", address]).chain(["--name", "hub"]));
    let hub = Node::start(&home.join("hub"), &flags);
    hub.run(&["space", "create", "shops"]).expect(0);
    until("the hub listens", TIMEOUT, || listening(&hub).len() == listen.len());
    hub
}

fn transports(node: &Node) -> Vec<String> {
    let transport = |peer: &serde_json::Value| {
        let is_websocket = peer["address"].as_str()?.contains("/ws");
        Some(if is_websocket { "websocket" } else { peer["transport"].as_str()? }.to_owned())
    };
    items(node, &["peers"]).iter().filter_map(transport).collect()
}

#[test]
fn a_leaf_gets_out_through_a_proxy_that_resolves_the_name() {
    let home = tempfile::tempdir().unwrap();
    let proxy = proxy();
    let hub = hub(home.path(), &["/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/tcp/0/ws"]);
    hub.run(&["put", "prices", "{}"]).expect(0);
    for (number, address) in listening(&hub).iter().enumerate() {
        let named = address.replace("ip4/127.0.0.1", "dns/hub.invalid");
        let url = format!("http://till:secret@{proxy}");
        let flags = ["--proxy", &url, "--join", &named, "--log-level", "debug"];
        let leaf = Node::start(&home.path().join(number.to_string()), &flags);
        join(&leaf, &ticket(&hub, "reader"));
        until_equal(&[&hub, &leaf], &["prices"], TIMEOUT);
        assert_eq!(transports(&leaf), [if address.ends_with("/ws") { "websocket" } else { "tcp" }]);

        let doctor = |target: &str| {
            let mut command = leaf.command(&["doctor", target]);
            command.env("STARLING_PROXY", &url);
            crate::support::run_with_input(command, "").stdout
        };
        assert!(doctor(&named).contains(&format!("{named}: a node answers through http://{proxy}")));
        assert!(doctor("other.invalid").contains("cannot reach other.invalid:4710"));
        let shown = leaf.log() + &leaf.run(&["status", "--output", "json"]).stdout + &doctor(&named);
        assert!(shown.contains(&proxy) && !shown.contains("till:secret") && !shown.contains(CREDENTIALS));
    }
}

#[test]
fn status_and_doctor_name_a_proxy_that_refuses() {
    let home = tempfile::tempdir().unwrap();
    let proxy = proxy();
    let hub = hub(home.path(), &["/ip4/127.0.0.1/tcp/0"]);
    let flags = ["--proxy", &format!("http://till:wrong@{proxy}"), "--join", &ticket(&hub, "reader")];
    let leaf = Node::start(&home.path().join("leaf"), &flags);
    let cause = format!("the proxy http://{proxy} rejects the credentials");
    until("the status names the proxy", TIMEOUT, || leaf.run(&["status"]).stdout.contains(&cause));
    let doctor = leaf.run(&["doctor"]).expect(8).stdout;
    assert!(
        doctor.lines().any(|line| line.starts_with("failed\tseed\t") && line.contains(&cause)),
        "{doctor}"
    );
}

#[test]
fn only_the_configured_transport_is_dialled() {
    let home = tempfile::tempdir().unwrap();
    let hub = hub(
        home.path(),
        &["/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0/quic-v1", "/ip4/127.0.0.1/tcp/0/ws"],
    );
    for transport in ["tcp", "quic", "websocket"] {
        let flags = ["--dial-transports", transport, "--join", &ticket(&hub, "reader")];
        let leaf = Node::start(&home.path().join(transport), &flags);
        until_joined(&leaf);
        assert_eq!(transports(&leaf), [transport]);
    }
}

#[test]
fn metered_leaves_open_no_port_and_still_confirm_and_compare() {
    let home = tempfile::tempdir().unwrap();
    let hub = hub(home.path(), &["/ip4/127.0.0.1/tcp/0"]);
    let [east, west] = ["east", "west"].map(|name| {
        let up = starling(["up", "--no-mdns", "--profile", "metered", "--name", name]);
        let leaf = Node::launch(&home.path().join(name), up).serving();
        join(&leaf, &ticket(&hub, "writer"));
        leaf
    });
    until("east knows every version", TIMEOUT, || {
        items(&east, &["members"]).iter().filter(|member| member["version"].is_string()).count() >= 2
    });
    assert_eq!([state(&east, &key(&hub)), state(&east, &key(&west))], ["alive", "unknown"]);
    let written =
        east.run(&["put", "sale", "{}", "--confirm", "all", "--timeout", "60s", "--output", "json"]);
    assert_eq!(written.expect(0).json()["confirmed"]["count"], 2);
    east.run(&["compare", "west", "--timeout", "60s"]).expect(0);
    let status = east.run(&["status", "--output", "json"]).expect(0).json();
    assert!(
        status["listen"] == serde_json::json!([]) && status["network"]["bytes_per_day"].as_u64() > Some(0)
    );
    east.run(&["doctor"]).expect(0);
}

#[test]
fn a_first_sync_is_compressed() {
    let home = tempfile::tempdir().unwrap();
    let hub = hub(home.path(), &["/ip4/127.0.0.1/tcp/0"]);
    let words = Vec::from_iter((0..200).map(|number| format!("item {number} is in stock"))).join(", ");
    let line =
        |number| format!(r#"{{"op": "put", "doc": "d/{number}", "value": {{"v": "{words}"}}}}"#) + "\n";
    crate::support::run_with_input(hub.command(&["batch", "-"]), &String::from_iter((0..200).map(line)))
        .expect(0);
    let leaf = Node::start(&home.path().join("leaf"), &[]);
    leaf.run(&["join", "--wait", &ticket(&hub, "reader")]).expect(0);
    let received = items(&leaf, &["peers"])[0]["received_bytes"].as_u64().unwrap();
    assert!(received < 200 * words.len() as u64 / 2, "{received}");
}
