//! Records the space. `till` writes the winners.

use std::fs;
use std::path::Path;

use super::files;
use crate::compat::contents;
use crate::compat::nodes::{TIMEOUT, all, assert_only_loopback, heal, hub_and_till, partition};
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
    all(&hub, &["space retention 5s --yes"]);
    until("the history is pruned", TIMEOUT, || hub.run(&["history"]).expect(0).stdout.is_empty());
    all(&hub, &["space retention 30d --yes"]);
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
