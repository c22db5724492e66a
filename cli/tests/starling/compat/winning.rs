//! Opens the recordings of a space with winning writes and a withdrawn prune.
//!
//! Releases before 0.7.0 had neither priorities nor the heads of a withdrawn prune, so their recordings have no such space.

mod record;

use std::path::{Path, PathBuf};

use serde_json::json;

use super::nodes::{TIMEOUT, address, all, ask, column};
use super::sync_record::mark_as_original;
use super::{contents, json, releases_since};
use crate::support::directories::on;
use crate::support::{Node, until};

pub use self::record::record;

/// The space's files within a recording.
fn files(recording: &Path) -> PathBuf {
    recording.join("winning")
}

/// Runs the checks that every recording must pass.
pub fn assert_all(recording: &Path) {
    open(recording);
}

fn open(recording: &Path) -> [Node; 2] {
    let files = files(recording);
    let start = |name: &str| {
        let directory = files.join(name);
        on(&directory, &["verify"]).expect(0);
        mark_as_original(&directory);
        let node = Node::start(&directory, &["--name", name]);
        contents::assert_same(&directory, &json(&files, &format!("{name}.json")));
        node
    };
    let hub = start("hub");
    let till = start("till");
    all(&till, &[&format!("peers add {}", address(&hub))]);
    assert_winners_outlast_a_write(&hub);
    [hub, till]
}

/// A write replaces the stored value with one that is built from the history.
fn assert_winners_outlast_a_write(hub: &Node) {
    for doc in ["wins/pruned", "wins/whole"] {
        all(hub, &[&format!("set {doc} /other 1")]);
        assert_eq!(ask(hub, &format!("get {doc}")), json!({"n": 0, "other": 1}));
        let conflict = hub.run(&["conflicts", doc]).expect(0).stdout;
        assert!(conflict.contains("shown\t0\ttill\twins"), "{conflict}");
    }
}

fn assert_withdrawn_version_is_readmitted(hub: &Node, till: &Node) {
    assert_eq!(ask(till, "get withdrawn"), json!({"list": ["first"]}));
    assert_eq!(column(&ask(till, "quarantine"), "doc"), ["withdrawn", "withdrawn"]);
    until("the till is current", TIMEOUT, || ask(till, "status")["freshness"][0]["this_run"] == true);
    all(till, &["readmit --all --force"]);
    until("the hub has the withdrawn version and the edit on it", TIMEOUT, || {
        ask(hub, "get withdrawn") == json!({"list": ["first", "a", "b"]})
    });
}

#[test]
fn winning_writes_and_a_withdrawn_prune_keep_their_effect() {
    for (rank, release) in releases_since("0.7.0").enumerate() {
        let [hub, till] = open(release.path());
        // After 0.8.0, a change of keepers withdraws nothing.
        if rank < 2 {
            assert_withdrawn_version_is_readmitted(&hub, &till);
        }
    }
}
