//! Records and opens `sync.json` in each state that release 0.4.0 added.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use serde_json::{Value, json};

use super::nodes::{TIMEOUT, address, all, ask, assert_only_loopback};
use super::record::copy_store;
use super::{file, json, releases_since};
use crate::membership::freshness::is_ready_at;
use crate::support::directories::stop;
use crate::support::{Node, run, until};

/// Each host, the fields that its file must have, and the state of its copy when it starts alone.
const HOSTS: [(&str, &[&str], Option<&str>); 4] = [
    ("first", &[], Some("unconfirmed")),
    ("ready", &["ready", "confirmed_at"], Some("confirmed")),
    ("lost", &["lost", "joining"], Some("waiting")),
    ("left", &["left"], None),
];

pub fn record(recording: &Path) {
    let scratch = tempfile::tempdir().unwrap();
    let out = recording.join("freshness");
    fs::create_dir(&out).unwrap();
    run(["space", "init", "shop", "--out", &file(&out, "secrets")]).expect(0);
    let secret = file(&out, "secrets/bootstrap");
    let start = |name, more: &[&str]| {
        Node::start(&scratch.path().join(name), &[&["--bootstrap", &secret], more].concat())
    };
    let keep = |name, node| {
        stop(node);
        copy_host(&scratch.path().join(name), &out.join(name));
    };
    let first = start("first", &[]);
    all(&first, &["dismiss not-synced"]);
    keep("first", first);

    let first = start("first", &[]);
    all(&first, &["put a {}"]);
    let ready = start("ready", &["--join", &address(&first)]);
    until("the second host is ready", TIMEOUT, || is_ready_at(ready.directory.join("api.sock")));
    until("it is confirmed", TIMEOUT, || ask(&ready, "status")["freshness"][0]["this_run"] == true);
    assert_only_loopback(&ready);
    keep("ready", ready);

    stop(start("lost", &[]));
    fs::remove_file(scratch.path().join("lost/store.redb")).unwrap();
    keep("lost", start("lost", &[]));

    let left = start("left", &[]);
    all(&left, &["space leave shop --force --yes"]);
    keep("left", left);
}

/// Runs every check of this module on one recording.
pub fn assert_all(recording: &Path) {
    let files = recording.join("freshness");
    for (host, fields, state) in HOSTS {
        let directory = files.join(host);
        let stored = json(&directory, "sync.json").to_string();
        assert!(fields.iter().all(|field| stored.contains(&format!("\"{field}\":"))), "{host}: {stored}");
        mark_as_original(&directory);
        let node = Node::start(&directory, &["--bootstrap", &file(&files, "secrets/bootstrap")]);
        assert_eq!(ask(&node, "status")["freshness"][0]["state"], Value::from(state), "{host}");
        if host == "first" {
            until("the first host is ready", TIMEOUT, || is_ready_at(directory.join("api.sock")));
            all(&node, &["ls"]);
        } else {
            assert_eq!(is_ready_at(directory.join("api.sock")), host == "ready", "{host}");
        }
    }
}

/// Copies a stopped node's store with its `sync.json`.
pub fn copy_host(from: &Path, to: &Path) {
    copy_store(from, to);
    fs::copy(from.join("sync.json"), to.join("sync.json")).unwrap();
}

/// Puts the file's new inode into `sync.json`. A node treats a copied file like one that it cannot parse.
pub fn mark_as_original(directory: &Path) {
    let path = directory.join("sync.json");
    let mut record = json(directory, "sync.json");
    let metadata = fs::metadata(&path).unwrap();
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    record["file"]["inode"] = metadata.ino().into();
    record["file"]["created"] = json!(created.map(|time| (time.as_secs(), time.subsec_nanos())));
    fs::write(path, record.to_string()).unwrap();
}

#[test]
fn each_state_of_a_copy_is_kept() {
    for release in releases_since("0.4.0") {
        assert_all(release.path());
    }
}
