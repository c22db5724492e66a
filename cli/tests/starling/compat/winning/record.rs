//! Records the space. `till` writes the winners. It is the keeper, until `hub` replaces it during a partition.

use std::fs;
use std::path::Path;

use super::files;
use crate::compat::contents;
use crate::compat::nodes::{TIMEOUT, all, ask, assert_only_loopback, heal, hub_and_till, partition};
use crate::compat::record::save;
use crate::compat::sync_record::copy_host;
use crate::support::directories::stop;
use crate::support::{Node, until};

pub fn record(recording: &Path) {
    let scratch = tempfile::tempdir().unwrap();
    let out = files(recording);
    fs::create_dir(&out).unwrap();
    let [hub, till] = hub_and_till(scratch.path());
    race_a_winner(&hub, &till, "wins/pruned");
    withdraw_a_prune(&hub, &till);
    race_a_winner(&hub, &till, "wins/whole");

    for (name, node) in [("hub", &hub), ("till", &till)] {
        assert_only_loopback(node);
        save(&out, &format!("{name}.json"), &contents::answers(&node.directory, &[]));
    }
    for (name, node) in [("till", till), ("hub", hub)] {
        stop(node);
        copy_host(&scratch.path().join(name), &out.join(name));
    }
}

/// The hub writes twice, so it would beat an ordinary write.
fn race_a_winner(hub: &Node, till: &Node, doc: &str) {
    all(hub, &[&format!(r#"put {doc} {{"n":10}}"#)]);
    partition(hub, till);
    all(till, &[&format!("set {doc} /n 0 --wins")]);
    all(hub, &[&format!("set {doc} /n 25"), &format!("set {doc} /n 50")]);
    heal(hub, till);
}

/// Leaves two rows in the quarantine of `till`: the version that it pruned alone, and an edit of that version.
fn withdraw_a_prune(hub: &Node, till: &Node) {
    all(hub, &[r#"put withdrawn {"list":[]}"#, r#"insert withdrawn /list/- "first""#]);
    all(hub, &["space retention 5s --grace 5s --keeper till --yes"]);
    until_pruned(hub);
    partition(hub, till);
    all(till, &[r#"insert withdrawn /list/- "a""#]);
    all(hub, &["space retention 30d --keeper hub --yes --allow-stale"]);
    until_pruned(till);
    until("the hub has signed a baseline", TIMEOUT, || {
        ask(hub, "space retention")["last_prune"]["keeper"] == ask(hub, "id")["key"]
    });
    // The till would prune this edit too after five seconds.
    all(till, &[r#"insert withdrawn /list/- "b""#]);
    heal(hub, till);
    until("the till warns of its withdrawn prune", TIMEOUT, || {
        ask(till, "status")["warnings"].to_string().contains("prune-withdrawn")
    });
}

fn until_pruned(node: &Node) {
    until("the history is pruned", TIMEOUT, || node.run(&["history"]).expect(0).stdout.is_empty());
}
