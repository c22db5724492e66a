//! Opens the recordings of a space with stored values, marked merges, a bundle, validation rules, a transaction and
//! declared tokens.
//!
//! Releases before 0.6.0 had none of these, so their recordings have no such space. The transaction's request ID is not
//! checked, because a node keeps it for only 24 hours.

mod record;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::nodes::{TIMEOUT, all, ask, column, http_url};
use super::sync_record::mark_as_original;
use super::{contents, file, json, releases_since};
use crate::support::directories::on;
use crate::support::{Node, run, until};

pub use self::record::record;

/// A file's path, content and mode.
type BundleFile = (&'static str, &'static [u8], u32);

const RECORDED_BUNDLE: [BundleFile; 4] = [
    ("bin/reload", b"#!/bin/sh\n", 0o755),
    ("draft", b"soon\n", 0o600),
    ("tls/web.key", b"\x00\xff", 0o600),
    ("web.conf", b"port = 80\n", 0o644),
];

/// Removes a directory, makes a private file public, keeps a file and changes another.
const NEXT_BUNDLE: [BundleFile; 3] =
    [("draft", b"soon\n", 0o644), ("tls/web.key", b"\x00\xff", 0o600), ("web.conf", b"port = 443\n", 0o644)];

/// The space's files within a recording.
fn files(recording: &Path) -> PathBuf {
    recording.join("deployed")
}

/// The result of each merge. The comments give the tag that it depends on, and the result without that tag.
fn merged_values() -> [(&'static str, Value); 4] {
    [
        // `v`: "off".
        ("merge/lines", json!({"t": {"$text": "on\n"}})),
        // `vu`: -90.
        ("merge/undone", json!({"n": {"$counter": 10}})),
        // `vr`: the restored list, without the concurrent insertion.
        ("merge/restored", json!({"a": 1, "l": [1, 2]})),
        // `vk` and `vc`: the same value, but no conflict.
        ("merge/resolved", json!({"l": [{"a": 1, "id": 1}]})),
    ]
}

fn apply_bundle(hub: &Node, bundle: &[BundleFile]) {
    let source = tempfile::tempdir().unwrap();
    for (name, content, mode) in bundle {
        let path = source.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(*mode)).unwrap();
    }
    // By default every member must answer, and the recording has no copy of `till`.
    hub.run(&["apply", source.path().to_str().unwrap(), "--bundle", "bundles/web", "--confirm", "1"])
        .expect(0);
}

/// Runs `sync --bundle`, and compares the directory with `expected`.
fn sync_bundle(hub: &Node, directory: &Path, expected: &[BundleFile]) {
    hub.run(&["sync", "bundles/web", "--bundle", "--once", "--to", directory.to_str().unwrap()]).expect(0);
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o755;
    // A new directory shows the effect of the umask.
    let probe = tempfile::tempdir().unwrap();
    let allowed = mode(probe.path());
    for (name, content, wanted) in expected {
        let path = directory.join(name);
        assert_eq!(fs::read(&path).unwrap(), *content, "{name}");
        assert_eq!(mode(&path) & allowed, wanted & allowed, "{name}");
    }
}

/// Runs every check of this module on one recording.
pub fn assert_all(recording: &Path) {
    let files = files(recording);
    let directory = files.join("hub");
    // This compares each stored value with its history, before a node can replace it.
    on(&directory, &["verify"]).expect(0);
    mark_as_original(&directory);
    let tokens = file(&files, "declared-tokens.json");
    let flags = ["--name", "hub", "--http", "127.0.0.1:0", "--behind-proxy", "--declared-tokens", &tokens];
    let hub = Node::start(&directory, &flags);
    contents::assert_same(&directory, &json(&files, "hub.json"));
    assert_merges(&hub);
    assert_eq!(ask(&hub, "get stale"), json!({"n": 3}));

    // The new host receives no stored values, so it derives the merges from the signed history.
    let new = Node::start(&files.join("new"), &["--name", "new"]);
    new.run(&["join", hub.run(&["invite"]).expect(0).line(), "--wait"]).expect(0);
    until("the new host has every change", TIMEOUT, || {
        column(&ask(&new, "ls"), "heads") == column(&ask(&hub, "ls"), "heads")
    });
    assert_merges(&new);

    assert_writes_replace_stored_values(&hub);
    assert_bundle_directory_continues(&hub, &files);
    assert_transaction_is_undone_by_its_unit(&hub, &files);
    assert_rules_refuse_and_accept(&hub);
    assert_declared_tokens_keep_their_scope(&hub, &files);
    all(&hub, &["verify"]);
}

fn assert_merges(node: &Node) {
    for (doc, value) in merged_values() {
        assert_eq!(ask(node, &format!("get {doc}")), value, "{doc}");
    }
    let conflicts = ask(node, "conflicts");
    assert_eq!(column(&conflicts, "doc"), ["merge/resolved", "merge/restored"]);
    assert_eq!(column(&conflicts, "pointer"), ["/l", ""]);
}

fn assert_writes_replace_stored_values(hub: &Node) {
    all(hub, &["inc merge/undone /n 1", "resolve merge/resolved /l"]);
    assert_eq!(ask(hub, "get merge/undone"), json!({"n": {"$counter": 11}}));
    assert_eq!(ask(hub, "conflicts")["doc"], "merge/restored");
}

/// The command replaces, removes and makes public only the files that its record lists.
fn assert_bundle_directory_continues(hub: &Node, files: &Path) {
    sync_bundle(hub, &files.join("new-web"), &RECORDED_BUNDLE);
    apply_bundle(hub, &NEXT_BUNDLE);
    sync_bundle(hub, &files.join("web"), &NEXT_BUNDLE);
    assert!(!files.join("web/bin").exists());
    assert_eq!(fs::read_to_string(files.join("web/local.conf")).unwrap(), "local\n");
}

fn assert_transaction_is_undone_by_its_unit(hub: &Node, files: &Path) {
    assert_eq!(ask(hub, "get stock/tea"), json!({"n": {"$counter": 9}}));
    assert_eq!(ask(hub, "get orders/17"), json!({"sku": "tea"}));
    hub.run(&["undo", &fs::read_to_string(files.join("unit")).unwrap()]).expect(0);
    assert_eq!(ask(hub, "get stock/tea"), json!({"n": {"$counter": 10}}));
    hub.run(&["get", "orders/17"]).expect(3);
}

fn assert_rules_refuse_and_accept(hub: &Node) {
    for command in
        ["inc stock/tea /n -11", r#"put prices/tea {"cents":9}"#, r#"put prices/tea {"cents":"10"}"#]
    {
        let refusal = hub.run(&Vec::from_iter(command.split(' '))).expect(2).stderr;
        assert!(refusal.contains("the rule for"), "{refusal}");
    }
    all(hub, &["inc stock/tea /n -10", r#"put prices/tea {"cents":10}"#]);
    assert_eq!(ask(hub, "get stock/tea"), json!({"n": {"$counter": 0}}));
    assert_eq!(ask(hub, "get prices/tea"), json!({"cents": 10}));
}

fn assert_declared_tokens_keep_their_scope(hub: &Node, files: &Path) {
    let url = http_url(hub);
    all(hub, &["space create other"]);
    for (token, command, exit) in [
        ("writer.token", r#"--space shop put orders/18 {"sku":"jam"}"#, 0),
        ("writer.token", "--space shop get stock/tea", 4),
        ("writer.token", "--space other put orders/18 {}", 4),
        ("reader.token", "--space shop get stock/tea", 0),
        ("reader.token", "--space shop put orders/18 {}", 4),
        ("revoked.token", "--space shop get stock/tea", 4),
    ] {
        let token = file(files, token);
        run(["--node", &url, "--token-file", &token].into_iter().chain(command.split(' '))).expect(exit);
    }
    assert_eq!(ask(hub, "--space shop get orders/18"), json!({"sku": "jam"}));
}

#[test]
fn stored_values_marked_merges_a_bundle_rules_and_declared_tokens_keep_their_effect() {
    for release in releases_since("0.6.0") {
        assert_all(release.path());
    }
}
