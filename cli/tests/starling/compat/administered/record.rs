//! Records the administered space, and asserts that each feature is in the recording.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use starling_crdt::store::backup::{BackupReader, Part};
use starling_crdt::store::{KeyRange, Row, StoreRead, Table};
use starling_store::{RedbStore, StoreOptions};

use super::{files, scenario};
use crate::compat::nodes::{ask, assert_only_loopback, column, text};
use crate::compat::record::{copy_store, save};
use crate::compat::{contents, file};
use crate::support::Node;
use crate::support::directories::stop;

pub fn record(recording: &Path) {
    let scratch = tempfile::tempdir().unwrap();
    let out = files(recording);
    fs::create_dir(&out).unwrap();
    let hub = scenario::play(scratch.path(), &out.join("secrets"));
    credentials(&hub, &out);
    let answers = answers(&hub);
    assert_membership(&answers);
    assert_documents(&answers);
    assert_only_loopback(&hub);
    save(&out, "answers.json", &answers);
    hub.run(&["backup", "--with-identity", &file(&out, "backup")]).expect(0);

    let directory = hub.directory.clone();
    stop(hub);
    copy_store(&directory, &out.join("stopped"));
    fs::copy(directory.join("tokens.json"), out.join("stopped/tokens.json")).unwrap();
    assert_rows(&directory, &out.join("backup"));
}

/// The ticket is issued after the rotation, which would end it even if it were not closed.
fn credentials(hub: &Node, out: &Path) {
    let invite = ask(hub, "invite --expires never");
    fs::write(out.join("closed-ticket"), text(&invite["ticket"])).unwrap();
    // The other members have stopped.
    hub.run(&["invite", "close", text(&invite["invite"]), "--allow-stale"]).expect(6);
    for token in ["reader", "revoked", "writer --role writer --prefix sales/"] {
        let token = ask(hub, &format!("token create {token} --expires never"));
        fs::write(out.join(format!("{}.token", text(&token["name"]))), text(&token["secret"])).unwrap();
    }
    hub.run(&["token", "revoke", "revoked"]).expect(0);
}

fn answers(hub: &Node) -> Value {
    let late = format!("get price --at {}", text(&ask(hub, "quarantine price")["change"]));
    assert_eq!(ask(hub, &late), json!({"eur": 0}));
    let mut answers =
        contents::answers(&hub.directory, &["charter", "invite list", "token list", "members", &late]);
    // The other fields depend on the time, the connections and the running version.
    for member in answers["members"]["items"].as_array_mut().unwrap() {
        let is_stored = |field: &str| ["name", "key", "role", "prefix"].contains(&field);
        member.as_object_mut().unwrap().retain(|field, _| is_stored(field));
    }
    answers
}

fn assert_membership(answers: &Value) {
    let kinds = column(&answers["charter"], "kind");
    for kind in ["grant", "join", "close", "revoke", "rotate"] {
        assert!(kinds.contains(&kind.into()), "no {kind} in {kinds:?}");
    }
    assert_eq!(column(&answers["members"], "name"), ["hub", "till"]);
    assert_eq!(column(&answers["invite list"], "state"), ["open", "closed", "closed", "closed"]);
    assert_eq!(column(&answers["token list"], "name"), ["reader", "writer"]);
    for list in ["invite list", "token list"] {
        assert!(column(&answers[list], "expires").iter().all(Value::is_null), "{}", answers[list]);
    }
}

fn assert_documents(answers: &Value) {
    let expected = json!({
        "long": {"n": scenario::REWRITES},
        "merge/deleted": {"a": 1, "b": 2},
        "merge/discarded": {},
        "merge/equal": {"l": [1, 2], "n": {"$counter": 6}},
        "merge/kept": {"a": 1, "b": 2},
        "price": {"eur": 5},
        "sales/1": {"by": "the-new-key"},
        "tide": {"seen": true},
    });
    assert_eq!(answers["export"], expected);
    let conflict = &answers["conflicts"];
    assert!(conflict["doc"] == "merge/deleted" && conflict["pointer"] == "", "{conflict}");
    let codes = column(&answers["quarantine"], "code");
    for code in ["revoked", "forked", "reissued"] {
        assert!(codes.contains(&code.into()), "no {code} in {codes:?}");
    }
}

/// No command shows snapshots or the tags of changes, so this reads the rows.
fn assert_rows(directory: &Path, backup: &Path) {
    let store = RedbStore::open(&directory.join("store.redb"), StoreOptions::existing()).unwrap();
    assert_snapshot_and_tags(|table| store.rows(table, KeyRange::ALL, usize::MAX).unwrap());
    let parts = BackupReader::new().take(&fs::read(backup).unwrap()).unwrap();
    assert_snapshot_and_tags(|wanted| {
        let rows = parts.iter().filter_map(|part| match part {
            Part::Rows(table, rows) if *table == wanted => Some(rows.clone()),
            _ => None,
        });
        rows.flatten().collect()
    });
}

fn assert_snapshot_and_tags(rows: impl Fn(Table) -> Vec<Row>) {
    let contains = |bytes: &[u8], part: &str| bytes.windows(part.len()).any(|it| it == part.as_bytes());
    // The key has the kind of cache row, 3 for a snapshot, before the document's name.
    let is_snapshot = |(key, _): &Row| key.starts_with(b"cache/") && contains(key, "\x03long\0");
    assert!(rows(Table::Meta).iter().any(is_snapshot), "no snapshot");
    let deltas = rows(Table::Deltas);
    for message in ["~set", "~inc", "reissue "] {
        assert!(deltas.iter().any(|(_, delta)| contains(delta, message)), "no change with {message:?}");
    }
}
