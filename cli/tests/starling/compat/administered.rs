//! Opens the recordings of an administered space: removals, merges, a snapshot and credentials.
//!
//! Release 0.1.0 had none of these, so its recording has no such space.

mod record;
mod scenario;

use std::fs;
use std::path::{Path, PathBuf};

use super::nodes::{TIMEOUT, address, ask, http_url};
use super::{contents, file, json, releases_since};
use crate::support::directories::on;
use crate::support::{Node, run, until};

pub use self::record::record;

/// The space's files within a recording.
fn files(recording: impl AsRef<Path>) -> PathBuf {
    recording.as_ref().join("administered")
}

/// Starts the recorded node, with a listener that requires tokens.
fn start_hub(files: &Path, store: &str) -> Node {
    Node::start(&files.join(store), &["--name", "hub", "--http", "127.0.0.1:0", "--behind-proxy"])
}

/// Runs every check of this module on one store.
pub fn assert_all(recording: &Path, store: &str) {
    let files = files(recording);
    on(&files.join(store), &["verify"]).expect(0);
    let hub = start_hub(&files, store);
    contents::assert_same(&hub.directory, &json(&files, "answers.json"));
    assert_closed_ticket_is_refused(&hub, &files);
    assert_bootstrap_secret_admits_a_host(&hub, &files);
    assert_tokens_keep_their_scope(&hub, &files);
    assert_admin_key_signs(&hub, &files);
    hub.run(&["set", "long", "/n", "-1"]).expect(0);
    assert_eq!(ask(&hub, "get long /n"), -1);
    hub.run(&["verify"]).expect(0);
}

fn assert_closed_ticket_is_refused(hub: &Node, files: &Path) {
    let node = Node::start(&files.join("refused"), &["--join", &address(hub)]);
    let ticket = fs::read_to_string(files.join("closed-ticket")).unwrap();
    let refusal = node.run(&["join", ticket.trim()]).expect(4).stderr;
    assert!(refusal.contains("closed"), "{refusal}");
}

/// The new host has no stored verdicts or snapshots, so it derives the recorded values from the signed history.
fn assert_bootstrap_secret_admits_a_host(hub: &Node, files: &Path) {
    let flags = ["--name", "new", "--bootstrap", &file(files, "secrets/bootstrap"), "--join", &address(hub)];
    let node = Node::start(&files.join("new"), &flags);
    let recorded = json(files, "answers.json");
    until("the new host shows the recorded values", TIMEOUT, || ask(&node, "export") == recorded["export"]);
    node.run(&["put", "from-new", "{}"]).expect(0);
    until("its write is accepted", TIMEOUT, || hub.run(&["get", "from-new"]).code == Some(0));
}

fn assert_tokens_keep_their_scope(hub: &Node, files: &Path) {
    let url = http_url(hub);
    for (token, command, exit) in [
        ("writer.token", "put sales/2 {}", 0),
        ("writer.token", "get price", 4),
        ("reader.token", "get price", 0),
        ("reader.token", "put sales/3 {}", 4),
        ("revoked.token", "get price", 4),
    ] {
        let token = file(files, token);
        run(["--node", &url, "--token-file", &token].into_iter().chain(command.split(' '))).expect(exit);
    }
}

fn assert_admin_key_signs(hub: &Node, files: &Path) {
    let key = file(files, "secrets/admin.pem");
    // No other recorded member runs, so the hub can neither sync nor have the removal confirmed.
    hub.run(&["revoke", "till", "--yes", "--keep-invite", "--allow-stale", "--admin-key", &key]).expect(6);
    let charter = ask(hub, "charter");
    let statements = charter["items"].as_array().unwrap();
    let revocation = statements.iter().find(|it| it["kind"] == "revoke" && it["member"]["name"] == "till");
    let revocation = revocation.unwrap_or_else(|| panic!("{charter}"));
    assert_eq!(revocation["stands"], true);
    assert_eq!(revocation["issuer"], statements[0]["issuer"], "the founder signed it");
}

#[test]
fn a_stopped_store_opens_whole_and_its_credentials_work() {
    for release in releases_since("0.2.0") {
        assert_all(release.path(), "stopped");
    }
}

#[test]
fn a_backup_restores_whole_and_its_credentials_work() {
    for release in releases_since("0.2.0") {
        let files = files(&release);
        on(&files.join("restored"), &["restore", &file(&files, "backup")]).expect(0);
        // Backups before 0.3.0 leave tokens out.
        let set_aside = files.join("restored/tokens.json.restored");
        let tokens = if set_aside.exists() { set_aside } else { files.join("stopped/tokens.json") };
        fs::copy(tokens, files.join("restored/tokens.json")).unwrap();
        assert_all(release.path(), "restored");
    }
}
