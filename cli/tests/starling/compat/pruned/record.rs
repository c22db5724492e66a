//! Records the pruned space. `hub` is its keeper, and `till` writes while it is away for longer than the grace period.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::{ERASED_PASSWORD, HOST_FILES, HOSTS, files, lists_conflicting_edits};
use crate::compat::nodes::{TIMEOUT, address, all, ask, assert_only_loopback, key, text};
use crate::compat::record::{copy_store, save};
use crate::compat::{contents, file};
use crate::network::remote_api::write_certificate;
use crate::support::directories::{on, stop};
use crate::support::{Node, run, run_with_input, until};

pub fn record(recording: &Path) {
    let scratch = tempfile::tempdir().unwrap();
    let out = files(recording);
    fs::create_dir(&out).unwrap();
    let (hub, till) = start(scratch.path(), &out.join("secrets"));
    write_shared_history(&hub, &out);
    write_apart(&hub, &till);
    prune_and_erase(&hub);
    undo_a_unit(&hub);
    reconnect(&hub, &till);

    let retention = ask(&hub, "space retention");
    let stored = ["opted_in", "policy", "keepers", "last_prune"].map(|name| (name, retention[name].clone()));
    save(&out, "retention.json", &stored.into_iter().collect());
    all(&hub, &["token create app --expires never"]);
    stop(hub);
    // The hub must not get these, or its answers would change when they expire.
    all(&till, &["put svc/live {} --ttl 1h", "put svc/removed {} --ttl 1h", "rm svc/removed"]);
    stop(till);
    add_host_files(&scratch.path().join("hub"), &out);
    for host in HOSTS {
        save_host(&scratch.path().join(host), &out, host);
    }
}

/// Starts both hosts, and issues both forms of version 2 of the bootstrap file.
fn start(scratch: &Path, secrets: &Path) -> (Node, Node) {
    run(["space", "init", "shop", "--out", secrets.to_str().unwrap()]).expect(0);
    let secret = file(secrets, "bootstrap");
    let admin_key = file(secrets, "admin.pem");
    let hub = Node::start(&scratch.join("hub"), &["--name", "hub", "--bootstrap", &secret]);
    hub.run(&["dismiss", "not-synced"]).expect(0);
    hub.run(&["grant", &key(&hub), "--role", "admin", "--admin-key", &admin_key]).expect(0);
    for (name, flag, value) in [("reader", "--role", "reader"), ("replacement", "--from", &secret)] {
        let out = file(secrets, name);
        hub.run(&["space", "bootstrap", flag, value, "--admin-key", &admin_key, "--out", &out]).expect(0);
    }
    let flags = ["--name", "till", "--bootstrap", &secret, "--join", &address(&hub)];
    let till = Node::start(&scratch.join("till"), &flags);
    until("the hub knows the till's version", TIMEOUT, || {
        let members = ask(&hub, "members");
        members["items"]
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["name"] == "till" && it["version"].is_string())
    });
    (hub, till)
}

fn write_shared_history(hub: &Node, out: &Path) {
    for doc in ["gone", "overdue/deleted", "overdue/other-field", "overdue/same-field"] {
        hub.run(&["put", doc, r#"{"a":1,"b":1}"#]).expect(0);
    }
    all(hub, &["inc overdue/counter /n 1", r#"put overdue/list {"a":1,"l":[1]}"#, "inc stock /n 1"]);
    all(hub, &[&format!(r#"put erased {{"password":"{ERASED_PASSWORD}"}}"#)]);
    let heads = |doc| (doc, hub.run(&["get", doc, "--heads"]).expect(0).line().to_owned());
    save(out, "dropped.json", &["erased", "gone", "overdue/list"].into_iter().map(heads).collect());
    all(hub, &["rm gone", "wait --nodes 2 --timeout 50s"]);
}

/// The hub changes every document too, because an edit of an unchanged one does not become overdue.
fn write_apart(hub: &Node, till: &Node) {
    all(hub, &["peers block till"]);
    until("the hosts are apart", TIMEOUT, || ask(till, "status")["peers"] == 0);
    for (on_hub, on_till) in [
        ("inc overdue/counter /n 10", "inc overdue/counter /n 100"),
        ("set overdue/list /a 2", "insert overdue/list /l/- 2"),
        ("set overdue/other-field /a 2", "set overdue/other-field /b 3"),
        ("set overdue/same-field /a 2", "set overdue/same-field /a 3"),
        ("set overdue/deleted /a 2", "rm overdue/deleted"),
    ] {
        all(hub, &[on_hub]);
        all(till, &[on_till]);
    }
}

fn prune_and_erase(hub: &Node) {
    all(hub, &["space retention 5s --grace 5s --yes"]);
    until("the history is pruned", TIMEOUT, || {
        hub.run(&["history", "--prefix", "overdue/"]).expect(0).stdout.is_empty()
    });
    all(hub, &[r#"set erased /password "new""#, "erase erased --yes"]);
    // Periods count in the keeper's running time, so the recording does not age.
    all(hub, &["space retention 30d --grace 90d --expire sales/=400d --yes"]);
}

fn undo_a_unit(hub: &Node) {
    let increment = json!({"op": "increment", "doc": "stock", "pointer": "/n", "by": 5});
    let creation = json!({"op": "put", "doc": "receipt", "value": {"n": 5}});
    run_with_input(hub.command(&["batch", "-m", "delivery"]), &format!("{increment}\n{creation}\n"))
        .expect(0);
    let history = ask(hub, "history receipt");
    hub.run(&["undo", text(&history["items"][0]["unit"]), "-m", "mistake"]).expect(0);
}

/// Waits only for the conflicting edits, because a release after 0.3.0 may apply the others by itself.
fn reconnect(hub: &Node, till: &Node) {
    all(hub, &["peers unblock till", &format!("peers add {}", address(till))]);
    until("the till has caught up and lists its edits", TIMEOUT, || {
        lists_conflicting_edits(till) && hub.run(&["compare", "till"]).code == Some(0)
    });
    assert_only_loopback(hub);
    assert_only_loopback(till);
}

fn add_host_files(directory: &Path, out: &Path) {
    fs::create_dir(directory.join("tls")).unwrap();
    write_certificate(&directory.join("tls"), "api");
    let [secret, chain, key] = ["bootstrap", "tls/api.crt", "tls/api.key"].map(|name| file(directory, name));
    fs::copy(out.join("secrets/bootstrap"), &secret).unwrap();
    let config =
        format!("bootstrap = {secret:?}\ntls_cert = {chain:?}\ntls_key = {key:?}\nhttp = '127.0.0.1:0'\n");
    fs::write(directory.join("starling.toml"), config).unwrap();
    fs::create_dir_all(out.join("host-files/tls")).unwrap();
    for name in HOST_FILES {
        fs::copy(directory.join(name), out.join("host-files").join(name)).unwrap();
    }
}

fn save_host(directory: &Path, out: &Path, host: &str) {
    copy_store(directory, &out.join(host));
    for name in ["sync.json", "entries.cbor"] {
        fs::copy(directory.join(name), out.join(host).join(name)).expect(name);
    }
    on(directory, &["backup", "--with-identity", &file(out, &format!("{host}.backup"))]).expect(0);
    let answers = contents::offline_answers(directory, &["blame overdue/same-field", "history receipt"]);
    save(out, &format!("{host}.json"), &answers);
}
