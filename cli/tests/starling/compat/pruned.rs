//! Opens the recordings of a pruned space: an erasure, overdue edits, an undone unit and the hosts' other files.
//!
//! Releases before 0.3.0 had none of these, so their recordings have no such space.

mod record;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use starling_crdt::base::id::SpaceId;
use starling_crdt::protocol::entry::Saved;

use super::nodes::{TIMEOUT, address, all, ask, text};
use super::sync_record::mark_as_original;
use super::{contents, file, json, releases_since, unpack};
use crate::support::directories::on;
use crate::support::{Node, until};

pub use self::record::record;

const HOSTS: [&str; 2] = ["hub", "till"];
/// The files in the hub's backup.
const HOST_FILES: [&str; 5] = ["bootstrap", "starling.toml", "tls/api.crt", "tls/api.key", "tokens.json"];
/// The documents whose overdue edit conflicts with a write of the hub.
const CONFLICTING: [&str; 2] = ["overdue/deleted", "overdue/same-field"];
const ERASED_PASSWORD: &str = "q7Zk-4f1e-Xw93";

/// The other documents with an overdue edit, and their values once it is applied.
fn mergeable() -> [(&'static str, Value); 3] {
    [
        ("overdue/counter", json!({"n": {"$counter": 111}})),
        ("overdue/list", json!({"a": 2, "l": [1, 2]})),
        ("overdue/other-field", json!({"a": 2, "b": 3})),
    ]
}

/// The space's files within a recording.
fn files(recording: impl AsRef<Path>) -> PathBuf {
    recording.as_ref().join("pruned")
}

/// The hash of each document's overdue edit.
fn overdue(directory: &Path) -> BTreeMap<String, String> {
    let listed = on(directory, &["--output", "json", "quarantine"]).expect(0).stdout;
    let changes = listed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    changes
        .filter(|it| it["code"] == "overdue")
        .map(|it| (text(&it["doc"]).to_owned(), text(&it["change"]).to_owned()))
        .collect()
}

fn lists_conflicting_edits(till: &Node) -> bool {
    let listed = overdue(&till.directory);
    CONFLICTING.iter().all(|doc| listed.contains_key(*doc))
}

fn awaits_sync(node: &Node) -> bool {
    let status = node.run(&["--output", "json", "status"]).json();
    status["warnings"].as_array().unwrap().iter().any(|it| it["code"] == "not-synced")
}

/// Runs every check of this module on one recording.
pub fn assert_all(recording: &Path) {
    let files = files(recording);
    assert_stores_and_backups_are_whole(&files);
    assert_entries_decode(&files.join("till"));

    mark_as_original(&files.join("hub"));
    let hub = Node::start(&files.join("hub"), &["--name", "hub"]);
    assert!(!awaits_sync(&hub), "sync.json was not understood");
    contents::assert_same(&hub.directory, &json(&files, "hub.json"));
    assert_history_is_gone(&hub, &files);
    assert_secrets_admit_hosts(&hub, &files);
    assert_unit_stays_undone(&hub);

    let till = Node::start(&files.join("till"), &["--name", "till", "--join", &address(&hub)]);
    assert_overdue_edits_apply_once(&hub, &till);
    for node in [hub, till] {
        all(&node, &["verify"]);
    }
}

/// No node runs here, because a later release may apply overdue edits as soon as it starts.
fn assert_stores_and_backups_are_whole(files: &Path) {
    for host in HOSTS {
        let restored = files.join(format!("{host}-restored"));
        on(&restored, &["restore", &file(files, &format!("{host}.backup"))]).expect(0);
        for directory in [files.join(host), restored] {
            on(&directory, &["verify"]).expect(0);
            contents::assert_same(&directory, &json(files, &format!("{host}.json")));
        }
    }
    for name in HOST_FILES {
        let read = |directory, name| fs::read_to_string(files.join(directory).join(name)).expect(name);
        let restored = if name == "tokens.json" { "tokens.json.restored" } else { name };
        assert_eq!(read("hub-restored", restored), read("host-files", name), "{name}");
    }
}

/// An entry lives for a day at most, so no node can show a recorded one.
fn assert_entries_decode(directory: &Path) {
    #[derive(minicbor::Decode)]
    #[cbor(map)]
    struct EntryFile {
        #[n(1)]
        spaces: BTreeMap<SpaceId, Vec<Saved>>,
    }
    let saved: EntryFile = minicbor::decode(&fs::read(directory.join("entries.cbor")).unwrap()).unwrap();
    let versions = saved.spaces.values().flatten();
    let is_live =
        versions.map(|it| (it.name_and_ttl().unwrap().0.as_str().to_owned(), it.expiry().is_some()));
    assert_eq!(Value::from_iter(is_live), json!({"svc/live": true, "svc/removed": false}));
}

fn assert_history_is_gone(hub: &Node, files: &Path) {
    let lost = contents::lost("retention", &json(files, "retention.json"), &ask(hub, "space retention"));
    assert_eq!(lost, Vec::<String>::new());
    for (doc, heads) in json(files, "dropped.json").as_object().unwrap() {
        hub.run(&["get", doc, "--at", text(heads)]).expect(3);
    }
    let store = fs::read(hub.directory.join("store.redb")).unwrap();
    assert!(!String::from_utf8_lossy(&store).contains(ERASED_PASSWORD));
}

/// The new hosts get the recorded values from the baseline.
fn assert_secrets_admit_hosts(hub: &Node, files: &Path) {
    let recorded = json(files, "hub.json");
    for (name, write_exit) in [("reader", 4), ("replacement", 0)] {
        let secret = file(files, &format!("secrets/{name}"));
        assert!(fs::read_to_string(&secret).unwrap().starts_with("starling-bootstrap-2"), "{name}");
        let flags = ["--name", name, "--bootstrap", &secret, "--join", &address(hub)];
        let node = Node::start(&files.join(name), &flags);
        until("the new host has the values", TIMEOUT, || ask(&node, "export") == recorded["export"]);
        node.run(&["put", name, "{}", "--confirm", "1", "--timeout", "50s"]).expect(write_exit);
    }
}

/// The unit is not undone twice, and its undo can be undone.
fn assert_unit_stays_undone(hub: &Node) {
    let history = ask(hub, "history stock");
    let unit = |message: &str| {
        let change = history["items"].as_array().unwrap().iter().find(|it| it["message"] == message);
        text(&change.unwrap_or_else(|| panic!("{history}"))["unit"])
    };
    let again = hub.run(&["undo", unit("delivery")]).expect(0).stdout;
    assert!(again.contains("stock\talready-undone"), "{again}");
    assert_eq!(ask(hub, "get stock /n"), json!({"$counter": 1}));
    hub.run(&["get", "receipt"]).expect(3);
    hub.run(&["undo", unit("mistake")]).expect(0);
    assert_eq!(ask(hub, "get stock /n"), json!({"$counter": 6}));
    assert_eq!(ask(hub, "get receipt"), json!({"n": 5}));
}

fn assert_overdue_edits_apply_once(hub: &Node, till: &Node) {
    until("the till has synced", TIMEOUT, || !awaits_sync(till));
    assert!(lists_conflicting_edits(till));
    let listed = overdue(&till.directory);
    for (doc, value) in mergeable() {
        // A later release may apply the edit by itself at any moment, so only the value counts.
        let readmit = listed.get(doc).map(|change| till.run(&["readmit", doc, change]));
        until(&format!("{doc} is {value} after {readmit:?}"), TIMEOUT, || {
            [till, hub].iter().all(|node| ask(node, &format!("get {doc}")) == value)
        });
    }
    assert_clashing_edits_wait_for_a_decision(till, &listed);
}

fn assert_clashing_edits_wait_for_a_decision(till: &Node, listed: &BTreeMap<String, String>) {
    let values = || CONFLICTING.map(|doc| ask(till, &format!("get {doc}")));
    let before = values();
    let doc = CONFLICTING[1];
    let refusal = till.run(&["readmit", "--all"]).expect(5).stderr;
    assert!(refusal.contains("--force"), "{refusal}");
    assert_eq!(ask(till, "readmit --all --dry-run")["differences"], Value::Null);
    let preview = &ask(till, "readmit --all --dry-run --force")["differences"];
    assert_eq!((&preview[0]["effect"], &values()), (&json!("deleted"), &before));

    till.run(&["readmit", doc, &listed[doc], "--force"]).expect(0);
    let change = &preview[1]["patch"][0];
    assert_eq!(ask(till, &format!("get {doc} {}", text(&change["path"]))), change["value"]);
    till.run(&["readmit", CONFLICTING[0], &listed[CONFLICTING[0]], "--discard"]).expect(0);
    assert_eq!(overdue(&till.directory), BTreeMap::new());
    assert_eq!(values()[0], before[0]);
}

#[test]
fn stores_and_backups_open_whole_and_overdue_edits_can_be_readmitted() {
    for release in releases_since("0.3.0") {
        assert_all(release.path());
    }
}

#[test]
fn every_kind_of_overdue_edit_of_0_3_0_is_listed() {
    let release = unpack("0.3.0");
    let listed = overdue(&files(&release).join("till"));
    for doc in mergeable().map(|(doc, _)| doc).into_iter().chain(CONFLICTING) {
        assert!(listed.contains_key(doc), "no {doc} in {listed:?}");
    }
}
