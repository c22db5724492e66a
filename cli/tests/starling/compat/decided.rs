//! Opens the recordings of a space with decisions about overdue edits, texts that merge by line and an ephemeral secret.
//!
//! Releases before 0.5.0 had none of these, so their recordings have no such space.

mod record;

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::nodes::{TIMEOUT, address, all, ask, column, member, text};
use super::sync_record::mark_as_original;
use super::{contents, file, json, releases_since};
use crate::support::directories::{on, stop};
use crate::support::{Node, until};

pub use self::record::record;

/// The space's files within a recording.
fn files(recording: &Path) -> PathBuf {
    recording.join("decided")
}

fn with_text(lines: &str) -> Value {
    json!({"t": {"$text": lines}})
}

fn put_text(node: &Node, doc: &str, lines: &str) {
    node.run(&["put", doc, &with_text(lines).to_string()]).expect(0);
}

fn sync_texts(hub: &Node, files: &Path) {
    hub.run(&["sync", "texts/", "--to", &file(files, "texts"), "--once"]).expect(0);
}

/// Admits a host with the ephemeral secret, lets it write, and stops it. It must then be gone.
fn run_ephemeral_host(hub: &Node, files: &Path, name: &str) {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--name", name, "--bootstrap", &file(files, "ephemeral"), "--join", &address(hub)];
    let host = Node::start(&directory.path().join(name), &flags);
    until("the host has joined", TIMEOUT, || {
        member(hub, name)["state"] == "alive" && ask(&host, "export") == ask(hub, "export")
    });
    all(&host, &[&format!("put {name} {{}} --confirm 1 --timeout 50s")]);
    stop(host);
    until("the host is gone", TIMEOUT, || member(hub, name)["gone"] == true);
}

/// Runs every check of this module on one recording.
pub fn assert_all(recording: &Path) {
    let files = files(recording);
    contents::assert_same(&files.join("till"), &json(&files, "till.json"));
    mark_as_original(&files.join("hub"));
    let hub = Node::start(&files.join("hub"), &["--name", "hub"]);
    contents::assert_same(&hub.directory, &json(&files, "hub.json"));

    assert_eq!(member(&hub, "drained")["gone"], true);
    assert_ne!(member(&hub, "till")["gone"], true);
    run_ephemeral_host(&hub, &files, "worker");

    assert_line_stays_disputed(&hub);
    assert_merged_text_takes_a_write_and_an_undo(&hub);
    // The command replaces only the files that its record lists.
    sync_texts(&hub, &files);
    assert_eq!(json(&files, "texts/merged.json"), ask(&hub, "get texts/merged"));

    assert_decisions_outlast_a_restore(&hub, &files);
    all(&hub, &["verify"]);
}

/// A merge by word would show `A B`. Which side is shown depends on the keys, so `hub.json` has that.
fn assert_line_stays_disputed(hub: &Node) {
    let mut sides = column(&ask(hub, "conflicts texts/disputed")["values"], "value");
    assert!(sides.contains(&ask(hub, "get texts/disputed /t")), "{sides:?}");
    sides.sort_by_key(Value::to_string);
    assert_eq!(sides, [json!({"$text": "A b\nc d\ne F\n"}), json!({"$text": "a B\nc d\ne F\n"})]);
}

fn assert_merged_text_takes_a_write_and_an_undo(hub: &Node) {
    assert_eq!(ask(hub, "get texts/merged"), with_text("A b\nc D\ne f\n"));
    put_text(hub, "texts/merged", "A b\nc D\ne f\ng h\n");
    let history = ask(hub, "history texts/merged");
    let edit = history["items"].as_array().unwrap().iter().find(|it| it["author_name"] == "till");
    hub.run(&["undo", text(&edit.unwrap()["change"])]).expect(0);
    assert_eq!(ask(hub, "get texts/merged"), with_text("A b\nc d\ne f\ng h\n"));
    assert_eq!(ask(hub, "conflicts texts/merged"), json!([]));
}

/// The backup predates the decisions, and nothing clashes any more. Without them, the host would write both edits.
fn assert_decisions_outlast_a_restore(hub: &Node, files: &Path) {
    let directory = files.join("till-restored");
    on(&directory, &["restore", &file(files, "till.backup")]).expect(0);
    let till = Node::start(&directory, &["--name", "till", "--join", &address(hub)]);
    until("the till is current and lists only the held edit", TIMEOUT, || {
        ask(&till, "status")["freshness"][0]["state"] == "confirmed"
            && ask(&till, "quarantine")["doc"] == "overdue/held"
    });
    let refusal = till.run(&["wait", "--timeout", "50s"]).expect(6).stderr;
    assert!(refusal.contains("starling quarantine"), "{refusal}");
    assert_eq!(ask(&till, "get overdue/held"), json!({}));

    all(&till, &["readmit --all", "wait --nodes 2 --timeout 50s"]);
    assert_eq!(ask(hub, "get overdue/held"), json!({"a": 3}));
    assert_eq!(ask(hub, "get overdue/discarded"), json!({}));
}

#[test]
fn decisions_line_merges_and_an_ephemeral_secret_keep_their_effect() {
    for release in releases_since("0.5.0") {
        assert_all(release.path());
    }
}
