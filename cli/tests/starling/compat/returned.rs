//! Opens the recordings of a space whose host has returned after a prune: saved edits, write-offs and a SQLite copy.
//!
//! Releases before 0.4.0 had none of these, so their recordings have no such space.

mod record;

use std::path::{Path, PathBuf};

use rusqlite::Connection;
use serde_json::json;

pub use self::record::record;
use super::nodes::{TIMEOUT, address, all, ask};
use super::sync_record::mark_as_original;
use super::{contents, file, json, releases_since};
use crate::support::{Node, until};

/// The space's files within a recording.
fn files(recording: &Path) -> PathBuf {
    recording.join("returned")
}

/// Updates the SQLite copy, and returns the command's messages.
fn sync_sqlite(hub: &Node, files: &Path) -> String {
    let to = file(files, "sales.db");
    hub.run(&["sync", "sales/", "--to", &to, "--sqlite", "--index", "/sku", "--once"]).expect(0).stderr
}

/// Runs every check of this module on one recording.
pub fn assert_all(recording: &Path) {
    let files = files(recording);
    contents::assert_same(&files.join("till"), &json(&files, "till.json"));
    for host in ["hub", "till"] {
        mark_as_original(&files.join(host));
    }
    let hub = Node::start(&files.join("hub"), &["--name", "hub"]);
    let till = Node::start(&files.join("till"), &["--name", "till", "--join", &address(&hub)]);
    assert_sqlite_copy_continues(&hub, &files);

    let written_off = json(&files, "written-off.json");
    let members = ask(&hub, "members");
    for key in written_off.as_object().unwrap().values() {
        let member = members["items"].as_array().unwrap().iter().find(|member| member["key"] == *key);
        assert_eq!(member.unwrap()["state"], "left", "{members}");
    }
    assert_saved_edits_are_written(&hub, &till);
}

fn assert_sqlite_copy_continues(hub: &Node, files: &Path) {
    all(hub, &[r#"put sales/2 {"sku":"milk"}"#]);
    sync_sqlite(hub, files);
    let query = "select group_concat(sku) from (select sku from mine order by name)";
    let copy = Connection::open(files.join("sales.db")).unwrap();
    assert_eq!(copy.query_row(query, [], |row| row.get::<_, String>(0)).unwrap(), "tea,milk");
}

fn assert_saved_edits_are_written(hub: &Node, till: &Node) {
    let merged = json!({"a": 2, "hub": 1, "l": [1, 2], "n": {"$counter": 105}, "t": {"$text": "abc"}});
    until("the edits are written", TIMEOUT, || ask(hub, "get saved/every-kind") == merged);
    assert_eq!(ask(hub, "get saved/clash /hub"), 1);
    let refusal = till.run(&["wait", "--timeout", "50s"]).expect(6).stderr;
    assert!(refusal.contains("starling quarantine"), "{refusal}");
    assert_eq!(ask(till, "quarantine")["doc"], "saved/clash");
    assert_eq!(ask(hub, "get saved/undone /n"), json!({"$counter": 100}));
    assert_eq!(ask(hub, "get saved/first-undone /sold"), json!({"$counter": 7}));
}

#[test]
fn saved_edits_write_offs_and_a_sqlite_copy_keep_their_effect() {
    for release in releases_since("0.4.0") {
        assert_all(release.path());
    }
}
