//! Records the space. `hub` is its keeper. `till` is cut off twice: during a prune, and while both edit the texts.

use std::fs;
use std::path::Path;

use super::{files, put_text, run_ephemeral_host, sync_texts};
use crate::compat::nodes::{TIMEOUT, all, ask, assert_only_loopback, heal, hub_and_till, partition, text};
use crate::compat::record::save;
use crate::compat::sync_record::copy_host;
use crate::compat::{contents, file};
use crate::support::directories::stop;
use crate::support::{Node, until};

pub fn record(recording: &Path) {
    let scratch = tempfile::tempdir().unwrap();
    let out = files(recording);
    fs::create_dir(&out).unwrap();
    let [hub, till] = hub_and_till(scratch.path());
    hold_and_discard(&hub, &till, &out);
    edit_texts_apart(&hub, &till);
    issue_ephemeral_secret(&hub, &out);
    assert_only_loopback(&till);
    stop(till);

    run_ephemeral_host(&hub, &out, "drained");
    sync_texts(&hub, &out);
    assert_only_loopback(&hub);
    save(&out, "hub.json", &contents::answers(&hub.directory, &["blame texts/merged"]));
    stop(hub);
    for host in ["hub", "till"] {
        copy_host(&scratch.path().join(host), &out.join(host));
    }
    save(&out, "till.json", &contents::offline_answers(&out.join("till"), &[]));
}

fn hold_and_discard(hub: &Node, till: &Node, out: &Path) {
    all(hub, &["put overdue/held {}", "put overdue/discarded {}"]);
    partition(hub, till);
    all(hub, &["set overdue/held /a 2", "set overdue/discarded /a 2"]);
    all(till, &["set overdue/held /a 3", "set overdue/discarded /a 4"]);
    till.run(&["backup", "--with-identity", &file(out, "till.backup")]).expect(0);
    all(hub, &["space retention 5s --grace 5s --yes"]);
    until("the history is pruned", TIMEOUT, || {
        hub.run(&["history", "--prefix", "overdue/"]).expect(0).stdout.is_empty()
    });
    all(hub, &["space retention 30d --yes"]);
    heal(hub, till);
    until("the hub has the holds", TIMEOUT, || hub.run(&["history", ".starling-decisions"]).code == Some(0));
    let edit = ask(till, "quarantine overdue/discarded");
    till.run(&["readmit", "overdue/discarded", text(&edit["change"]), "--discard"]).expect(0);
    // With the clashes removed, only the decisions keep the edits out.
    all(hub, &[r#"patch overdue/held {"a":null}"#, r#"patch overdue/discarded {"a":null}"#]);
}

fn edit_texts_apart(hub: &Node, till: &Node) {
    for doc in ["texts/merged", "texts/disputed"] {
        put_text(hub, doc, "a b\nc d\ne f\n");
    }
    partition(hub, till);
    put_text(hub, "texts/merged", "A b\nc d\ne f\n");
    put_text(till, "texts/merged", "a b\nc D\ne f\n");
    put_text(hub, "texts/disputed", "A b\nc d\ne f\n");
    put_text(till, "texts/disputed", "a B\nc d\ne F\n");
    heal(hub, till);
}

/// The period is a century, so that a host is gone because it has drained, and never because the recording is old.
fn issue_ephemeral_secret(hub: &Node, out: &Path) {
    let key = file(&hub.directory, "identity.pem");
    let secret = file(out, "ephemeral");
    hub.run(&["space", "bootstrap", "--ephemeral=36500d", "--admin-key", &key, "--out", &secret]).expect(0);
}
